"""The objects of a client's load test: copies of one sample, which are written directly to the store.

The API server admits the sample once, with its defaults, its validation and its webhooks. Doing that again for each copy
and each change would cost more than most clients need for the event. The API server learns of our writes through its watch
of the store, as it would learn of the writes of a second API server.

A change starts from the object as it is stored now, and succeeds only if the object still has that revision. So it never
overwrites what the client has written.
"""

from __future__ import annotations

import asyncio
import re
import textwrap
import uuid
from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

import orjson

from apiserver.client import Client, ManifestError, Manifests, Object, ResourceName, load_manifests
from apiserver.errors import StatusError
from apiserver.load.client.settings import FieldChange
from apiserver.objects.kinds import Resource
from apiserver.server.http import parse_selection
from apiserver.server.storage import Stored, WatchCache, encode_value
from kvcluster.bench import LoadError, PlanError
from kvcluster.bench.result import STOPPED_BY_USER

if TYPE_CHECKING:
    from apiserver.testing.aio import AsyncLocalCluster

ANNOTATION = "load.kvcluster.io/change"
"""The annotation that has the number of an object's last change."""
_ANNOTATION_KEY = f'"{ANNOTATION}":"'.encode()
MAX_COPIES_BYTES = 1024**3
HISTORY_BYTES = 512 * 1024**2
"""The largest size of all copies, and the size of the changes that the store keeps. Together they fit its quota of 2 GiB."""
RING_CHANGES = 100 * 1024
"""The recent changes from which a watch can start: the most that kube-apiserver keeps (defaultUpperBoundCapacity).

With the usual limit of a fake cluster, a client that needs 5 s for a list at 2,000 changes per second could never watch.
"""
CREATE_BATCH = 200
"""The copies that are created at once. They share one turn of the store."""
MAX_MESSAGE_CHARS = 500
"""The length to which a rejection is cut: five lines of a terminal."""
_QUOTED_OBJECT = re.compile(r'.*Invalid value: "\{.*\}": ')
USER_AGENT = "load/kvcluster"


def read_sample(source: Manifests) -> Object:
    """Returns the only object of a manifest. Raises PlanError."""
    try:
        objects = load_manifests(source)
    except ManifestError as error:
        raise PlanError(f"the sample cannot be read: {error}") from None
    if len(objects) != 1:
        raise PlanError(f"the sample must be one object, but it has {len(objects)}; put all others into the setup")
    sample = objects[0]
    # We read these fields before the API server validates the sample.
    metadata = sample.get("metadata") or {}
    if not isinstance(metadata, Mapping) or not isinstance(metadata.get("annotations") or {}, Mapping):
        raise PlanError("the sample's metadata and annotations must be mappings")
    if sample["kind"] == "Pod" and not isinstance(sample.get("spec") or {}, Mapping):
        raise PlanError("the sample's spec must be a mapping")
    return sample


class Copies:
    """The copies of a sample, which are named NAME-000000, NAME-000001, and so on. Call `admit`, and then `create`.

    Attributes:
        resource: The resource of the sample.
        namespace: The namespace of all copies; "" if the resource is cluster-scoped.
        count: The number of copies.
        size_bytes: The size of a copy in JSON, after `admit`.

    Raises:
        PlanError: The cluster does not serve the sample's kind.
    """

    def __init__(self, cluster: AsyncLocalCluster, sample: Object, count: int, change: FieldChange | None) -> None:
        resource = cluster.registry.find_kind(sample["apiVersion"], sample["kind"])
        if resource is None:
            kind = f"{sample['kind']} of {sample['apiVersion']}"
            raise PlanError(f"the sample is a {kind}, which the cluster does not serve; add its CRD to the setup")
        metadata = sample.get("metadata") or {}
        self.resource: Resource = resource
        self.namespace: str = (metadata.get("namespace") or "default") if resource.namespaced else ""
        self.count = count
        self.size_bytes = 0
        self._cluster = cluster
        self._sample = sample
        self._change = change
        self._prefix = f"{metadata['name']}-" if metadata.get("name") else metadata.get("generateName") or "load-"
        self._name_pattern = re.compile(re.escape(self._prefix) + r"(\d{6})")
        self._store = cluster.registry.store(resource)
        self._cache: WatchCache | None = None
        self._template: Object = {}
        self._raises_generation = resource.is_custom
        self._changes = 0
        self._last_changed: Sequence[int] = ()
        self._next_index = 0
        self._compacted_revision = 0

    def name_of(self, index: int) -> str:
        return f"{self._prefix}{index:06d}"

    def find_index(self, name: str) -> int | None:
        """Returns the index of the copy that a name refers to: "blog-000012" and "blog-000012-config" both give 12."""
        match = self._name_pattern.search(name)
        return None if match is None else int(match[1])

    @property
    def cache(self) -> WatchCache:
        assert self._cache is not None, "the sample has not been admitted"
        return self._cache

    def are_selected(self, namespace: str, name: str, query: Mapping[str, str]) -> bool:
        """Returns whether a list or a watch of the resource selects the copies, judging by the first and the last one."""
        try:
            accepts = parse_selection(self.resource, namespace, name, query).accepts
        except StatusError:
            return False
        if accepts is None:
            return True
        ends = [self._build_copy(0), self._build_copy(self.count - 1)]
        return all(accepts(Stored(key, value, 1)) for key, value in ends)

    # ---- before the client starts ----

    async def admit(self) -> None:
        """Creates the first copy through the API server, and checks each value of the change. Raises PlanError."""
        client = self._cluster.client(user_agent=USER_AGENT)
        resource, namespace, name = self.resource, self.namespace or None, self.name_of(0)
        resource_name = ResourceName(resource.group, resource.version, resource.plural)
        self._cache = await self._cluster.registry.cache(resource)
        self._cache.limits = self._cache.limits._replace(ring=RING_CHANGES, ring_bytes=HISTORY_BYTES)
        # Compressing old objects saves memory, but takes a quarter of the CPU time of a change.
        self._cache.store_watch.current.is_enabled = False
        self._cache.store_watch.replaced.is_enabled = False

        # The sample may be the output of `kubectl get`, so it may have fields that only the server can set.
        written = self._sample.get("metadata") or {}
        metadata = {key: written[key] for key in ("labels", "finalizers", "ownerReferences") if key in written}
        metadata |= {"name": name, "annotations": {**(written.get("annotations") or {}), ANNOTATION: "0"}}
        try:
            if namespace:
                await self._prepare_namespace(client)
            obj = await client.create(resource_name, {**self._sample, "metadata": metadata}, namespace, strict=True)
            if self._sample.get("status") and resource.has_status:
                status = {"status": self._sample["status"]}
                obj = await client.patch(resource_name, name, status, namespace, subresource="status", strict=True)
        except StatusError as error:
            raise PlanError(f"the API server rejects the sample: {_shorten(error)}") from None

        # The response has the sample's API version, but the store may have another one.
        key = self._store.key(self.namespace, name)
        stored = (await self._store.kv.get(key, revision=int(obj["metadata"]["resourceVersion"]))).kv
        assert stored is not None
        self._template = orjson.loads(stored.value)
        self.size_bytes = len(stored.value)
        if self.size_bytes * self.count > MAX_COPIES_BYTES:
            most = MAX_COPIES_BYTES // self.size_bytes
            raise PlanError(f"the store holds at most {most:,} objects of {self.size_bytes:,} bytes")
        if self._change is not None:
            await self._admit_change(client, resource_name, obj, self._change)

    async def _prepare_namespace(self, client: Client) -> None:
        """Creates the namespace, and the ServiceAccounts that pods need, unless the setup or a controller has done so."""
        accounts = ["default"]
        if self.resource.kind == "Pod":
            accounts.append((self._sample.get("spec") or {}).get("serviceAccountName") or "default")
        wanted = [
            ("namespaces", self.namespace, None),
            *(("serviceaccounts", name, self.namespace) for name in accounts),
        ]
        for resource, name, namespace in wanted:
            try:
                await client.create(resource, {"metadata": {"name": name}}, namespace)
            except StatusError as error:
                if error.code != HTTPStatus.CONFLICT:
                    raise

    async def _admit_change(self, client: Client, resource: ResourceName, obj: Object, change: FieldChange) -> None:
        """Tries each value in a dry run, which also shows whether the field raises the generation."""
        field = ".".join(map(str, change.path))
        if obj["apiVersion"] != self._template["apiVersion"]:
            raise PlanError(
                f"to change {field}, the sample must have the storage version {self._template['apiVersion']}"
            )
        operation = "replace" if isinstance(change.path[-1], int) else "add"
        pointer = "".join(f"/{name}" for name in change.path)
        subresource = "status" if change.path[0] == "status" and self.resource.has_status else ""
        self._raises_generation = False
        for value in change.values:
            try:
                changed = await client.patch(
                    resource, self.name_of(0), [{"op": operation, "path": pointer, "value": value}],
                    self.namespace or None, patch_type="json", subresource=subresource, dry_run=True, strict=True,
                )  # fmt: skip
            except StatusError as error:
                message = f"the API server rejects the change of {field} to {value!r}: {_shorten(error)}"
                raise PlanError(message) from None
            if changed["metadata"].get("generation") != obj["metadata"].get("generation"):
                self._raises_generation = True

    async def create(self, stop: asyncio.Event | None = None) -> None:
        """Stores all copies, and waits until the API server has them.

        Raises:
            LoadError: `stop` is set meanwhile.
            PlanError: An object of the setup has the name of a copy.
        """
        kv = self._store.kv
        await kv.put(*self._build_copy(0))  # `admit` has created this one
        for start in range(1, self.count, CREATE_BATCH):
            if stop is not None and stop.is_set():
                raise LoadError(STOPPED_BY_USER)
            indexes = range(start, min(start + CREATE_BATCH, self.count))
            results = await asyncio.gather(*(kv.put_if(*self._build_copy(index), mod_revision=0) for index in indexes))
            for index, result in zip(indexes, results, strict=True):
                if not result.succeeded:
                    name = self.name_of(index)
                    raise PlanError(f"the setup has the {self.resource.kind} {name} already; rename the sample")
        await self._cluster.registry.catch_up()

    def _build_copy(self, index: int) -> tuple[bytes, bytes]:
        """Returns the key and the value of a new copy."""
        name = self.name_of(index)
        metadata = {**self._template["metadata"], "name": name, "uid": str(uuid.uuid4())}
        return self._store.key(self.namespace, name), encode_value({**self._template, "metadata": metadata})

    # ---- while the client runs ----

    def take_turn(self) -> int:
        """Returns the index of the copy that changes next."""
        index = self._next_index
        self._next_index = (index + 1) % self.count
        return index

    async def change(self, indexes: Sequence[int]) -> list[int]:
        """Changes different copies, and returns the revisions of the changes in ascending order.

        A copy that the client has deleted is created again.
        """
        self.drop_decoded(self._last_changed)  # their events have been encoded by now
        self._last_changed = indexes
        return sorted(await asyncio.gather(*map(self._change_one, indexes)))

    def drop_decoded(self, indexes: Iterable[int]) -> None:
        """Frees the objects that the API server has decoded to send them in protobuf.

        It would keep thousands of them, and the garbage collector has paused for 0.7 s to visit those.
        """
        for index in indexes:
            if (stored := self.cache.find(self.namespace, self.name_of(index))) is not None:
                stored.drop_obj()

    async def _change_one(self, index: int) -> int:
        self._changes += 1
        number = self._changes
        name = self.name_of(index)
        key = self._store.key(self.namespace, name)
        stored = self.cache.find(self.namespace, name)
        while True:
            if stored is None:
                result = await self._store.kv.put_if(key, self._build_copy(index)[1], mod_revision=0)
            else:
                result = await self._store.kv.put_if(key, self._edit(stored, number), mod_revision=stored.revision)
            if result.succeeded:
                return result.revision
            # The client has written the object meanwhile. The store has returned what the client has written.
            stored = None if result.kv is None else self._store.read(result.kv)

    def _edit(self, stored: Stored, number: int) -> bytes:
        """Returns the value of an object after a change."""
        # Replacing the number in the bytes takes a tenth of the time of decoding and encoding them.
        if self._change is None and not self._raises_generation:
            before, key, rest = stored.value.partition(_ANNOTATION_KEY)
            if key and b'"annotations":{' in before:  # otherwise the client has removed the annotation
                return b"%b%b%d%b" % (before, key, number, rest[rest.index(b'"') :])

        obj = stored.decode()
        metadata = obj["metadata"]
        metadata.setdefault("annotations", {})[ANNOTATION] = str(number)
        if self._raises_generation:
            metadata["generation"] = metadata.get("generation", 0) + 1
        if self._change is not None:
            _set_next_value(obj, self._change)
        return encode_value(obj)

    async def compact(self) -> None:
        """Discards the oldest changes in the store if there are too many. Call it about once a second."""
        # The number of changes is limited too, because small objects cost more memory than their bytes.
        kept = min(HISTORY_BYTES // self.size_bytes, 2 * RING_CHANGES)
        oldest = self.cache.revision - kept
        if oldest - self._compacted_revision > kept // 4:  # each compaction visits all keys, so it should be rare
            self._compacted_revision = oldest
            await self._store.kv.compact(oldest)


def _shorten(error: StatusError) -> str:
    """Returns the server's message as one line. The message may quote the whole object, or end with a diff."""
    line = _QUOTED_OBJECT.sub("", str(error).partition("\n")[0]).strip()
    return textwrap.shorten(line, MAX_MESSAGE_CHARS, placeholder=" …")


def _set_next_value(obj: Object, change: FieldChange) -> None:
    """Sets a field to the value after its present one. It does nothing if the client has removed the field's parent."""
    *parents, name = change.path
    parent: Any = obj
    try:
        for step in parents:
            parent = parent[step]
        present = parent.get(name) if isinstance(parent, dict) else parent[name]
        position = change.values.index(present) + 1 if present in change.values else 0
        parent[name] = change.values[position % len(change.values)]
    except (LookupError, TypeError):
        return
