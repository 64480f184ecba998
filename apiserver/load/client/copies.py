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
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from time import perf_counter
from typing import TYPE_CHECKING, Any, NamedTuple

import orjson

from apiserver.client import Client, ManifestError, Manifests, Object, ResourceName, load_manifests
from apiserver.errors import StatusError
from apiserver.load.client.samples import ANNOTATION, Change, CopyNames
from apiserver.load.client.settings import MAX_OBJECTS, FieldChange
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import format_time
from apiserver.server.interception import Stored, WatchCache, encode_value, parse_selection
from kvcluster.bench import STOPPED_BY_USER, LoadError, PlanError
from kvcluster.support.concurrency.tasks import run_all

if TYPE_CHECKING:
    from apiserver.testing.access import LocalBackend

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


class Turn(NamedTuple):
    """What is to happen to a copy. An update creates a copy that does not exist."""

    copy: int
    is_delete: bool = False


class Written(NamedTuple):
    """A change that is stored, with its revision, and with the copy before and after it, as far as the copy existed."""

    revision: int
    change: Change
    versions: Sequence[Stored]


class Copies:
    """The copies of a sample, which are named NAME-000000, NAME-000001, and so on. Call `admit`, and then `create`.

    Args:
        churn: The share of the turns that create a new copy or delete one.

    Attributes:
        names: How the copies are named.
        resource: The resource of the sample.
        namespace: The namespace of all copies; "" if the resource is cluster-scoped.
        count: The number of copies.
        size_bytes: The size of a copy in JSON, after `admit`.

    Raises:
        PlanError: The cluster does not serve the sample's kind.
    """

    def __init__(
        self, cluster: LocalBackend, sample: Object, count: int, change: FieldChange | None, churn: float = 0.0
    ) -> None:
        resource = cluster.api_server.registry.find_kind(sample["apiVersion"], sample["kind"])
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
        self.names = CopyNames(resource.plural, resource.kind, self._prefix)
        self._store = cluster.api_server.registry.store(resource)
        self._cache: WatchCache | None = None
        self._template: Object = {}
        self._raises_generation = resource.is_custom
        self._changes = 0
        self._last_changed: Sequence[int] = ()
        self._churn = churn
        self._waiting = deque(range(count))  # the copies, in the order of their turns
        self._turns = self._creates = self._deletes = 0
        self._compacted_revision = 0

    def name_of(self, index: int) -> str:
        return self.names.name_of(index)

    @property
    def is_admitted(self) -> bool:
        return bool(self._template)

    @property
    def cache(self) -> WatchCache:
        assert self._cache is not None, "the sample was not admitted"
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
        self._cache = await self._cluster.api_server.registry.cache(resource)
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
        if not stored.value.startswith(b"{"):  # the server has stored it in protobuf
            raise PlanError("the sample is too large for the store in JSON, in which its copies are written")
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
                    resource,
                    self.name_of(0),
                    [{"op": operation, "path": pointer, "value": value}],
                    self.namespace or None,
                    patch_type="json",
                    subresource=subresource,
                    dry_run=True,
                    strict=True,
                )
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
            results = await run_all(*(kv.put_if(*self._build_copy(index), mod_revision=0) for index in indexes))
            for index, result in zip(indexes, results, strict=True):
                if not result.succeeded:
                    name = self.name_of(index)
                    raise PlanError(f"the setup has the {self.resource.kind} {name} already; rename the sample")
        await self._cluster.api_server.registry.catch_up()

    def _build_copy(self, index: int) -> tuple[bytes, bytes]:
        """Returns the key and the value of a new copy."""
        name = self.name_of(index)
        metadata = {**self._template["metadata"], "name": name, "uid": str(uuid.uuid4())}
        return self._store.key(self.namespace, name), encode_value({**self._template, "metadata": metadata})

    # ---- while the client runs ----

    def take_turns(self, count: int) -> list[Turn]:
        """Returns the next turns. If there are at most as many as `self.count`, each has another copy.

        Creates and deletes alternate, so the number of copies stays the same. A new copy has a new name.
        """
        turns = []
        for _ in range(count):
            self._turns += 1
            is_churn = self._creates + self._deletes < int(self._turns * self._churn)
            if is_churn and self._deletes < self._creates:
                self._deletes += 1
                turns.append(Turn(self._waiting.popleft(), is_delete=True))
                continue
            if is_churn:
                index = (self.count + self._creates) % MAX_OBJECTS
                self._creates += 1
            else:
                index = self._waiting.popleft()
            self._waiting.append(index)
            turns.append(Turn(index))
        return turns

    async def change(self, turns: Sequence[Turn]) -> list[Written]:
        """Changes different copies, and returns the changes in the order of their revisions."""
        self.drop_decoded(self._last_changed)  # their events have been encoded by now
        self._last_changed = [turn.copy for turn in turns]
        written_s = perf_counter()
        written = await run_all(*(self._change_one(turn, written_s) for turn in turns))
        return sorted(written, key=lambda change: change.revision)

    def drop_decoded(self, indexes: Iterable[int]) -> None:
        """Frees the objects that the API server has decoded to send them in protobuf.

        It would keep thousands of them, and the garbage collector has paused for 0.7 s to visit those.
        """
        for index in indexes:
            if (stored := self.cache.find(self.namespace, self.name_of(index))) is not None:
                stored.drop_obj()

    async def _change_one(self, turn: Turn, written_s: float) -> Written:
        self._changes += 1
        number = self._changes
        name = self.name_of(turn.copy)
        key = self._store.key(self.namespace, name)
        stored = self.cache.find(self.namespace, name)
        while True:
            value: bytes | None
            if stored is None:  # also if the client has deleted the copy, because every turn must be a change
                value, change = self._build_copy(turn.copy)[1], Change("create", turn.copy, written_s)
            elif turn.is_delete:
                value, change = self._delete(stored, Change("delete", turn.copy, written_s))
            else:
                value, change = self._edit(stored, Change("update", turn.copy, written_s, number))

            revision = 0 if stored is None else stored.revision
            if value is None:
                result = await self._store.kv.delete_if(key, mod_revision=revision)
            else:
                result = await self._store.kv.put_if(key, value, mod_revision=revision)
            if result.succeeded:
                versions = [] if stored is None else [stored]
                if value is not None:
                    versions.append(Stored(key, value, result.revision))
                return Written(result.revision, change._replace(revision=result.revision), versions)
            # The client has written the object meanwhile. The store has returned what the client has written.
            stored = None if result.kv is None else self._store.read(result.kv)

    def _delete(self, stored: Stored, change: Change) -> tuple[bytes | None, Change]:
        """Returns the value of an object after its deletion, which is None unless finalizers keep the object."""
        obj = stored.decode()
        metadata = obj["metadata"]
        if not metadata.get("finalizers"):
            return None, change
        metadata["deletionTimestamp"] = format_time(self._cluster.timers.now_s())
        metadata["deletionGracePeriodSeconds"] = 0
        if metadata.get("generation"):  # as in the API server
            metadata["generation"] += 1
        return encode_value(obj), change._replace(has_finalizers=True, generation=metadata.get("generation", 0))

    def _edit(self, stored: Stored, change: Change) -> tuple[bytes, Change]:
        """Returns the value of an object after an update, and the change with its new generation and value."""
        # Replacing the number in the bytes takes a tenth of the time of decoding and encoding them.
        if self._change is None and not self._raises_generation:
            before, key, rest = stored.value.partition(_ANNOTATION_KEY)
            if key and b'"annotations":{' in before:  # otherwise the client has removed the annotation
                return b"%b%b%d%b" % (before, key, change.number, rest[rest.index(b'"') :]), change

        obj = stored.decode()
        metadata = obj["metadata"]
        metadata.setdefault("annotations", {})[ANNOTATION] = str(change.number)
        if self._raises_generation:
            metadata["generation"] = metadata.get("generation", 0) + 1
            change = change._replace(generation=metadata["generation"])
        if self._change is not None:
            previous_value, value = _set_next_value(obj, self._change)
            change = change._replace(value=value, previous_value=previous_value)
        return encode_value(obj), change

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


def _set_next_value(obj: Object, change: FieldChange) -> tuple[Any, Any]:
    """Sets a field to the value after its present one, and returns both. They are None if the client has removed the parent."""
    *parents, name = change.path
    parent: Any = obj
    try:
        for step in parents:
            parent = parent[step]
        present = parent.get(name) if isinstance(parent, dict) else parent[name]
        position = change.values.index(present) + 1 if present in change.values else 0
        parent[name] = change.values[position % len(change.values)]
    except LookupError, TypeError:
        return None, None
    return present, parent[name]
