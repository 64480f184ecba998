"""The end state of a run: the objects that exist, and how often each object was created and deleted.

    async with StateRecorder(cluster) as recorder:
        ...  # the scenario
        state = await recorder.read()

The recorder watches the store, so it sees the writes of all clients, and no fault or compaction hides one from it.
"""

from __future__ import annotations

import asyncio
import base64
import json
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from apiserver.client import Object
from apiserver.diagnosis.verdicts import name_of
from kvcluster.client import Event, Watcher

if TYPE_CHECKING:
    from apiserver.cluster.in_process import InProcessCluster

IGNORED_KINDS = frozenset(["Event", "Lease", "LeaseCandidate", "KopfPeering", "ClusterKopfPeering"])
"""The kinds that only record activity or liveness. They are not part of the end state."""
MIN_SECRET_CHARS = 4
"""Shorter values of Secrets are not redacted in other strings, where they would match by chance."""
LONG_SECRET_CHARS = 8
"""A value or line of this length is redacted even inside a word."""
REDACTED = "<secret>"


class ObjectName(NamedTuple):
    """The kind, namespace and name of an object. `namespace` is "" for a cluster-scoped object."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return name_of({"metadata": {"name": self.name, "namespace": self.namespace or "default"}}, self.kind)


@dataclass(repr=False)  # pytest prints the arguments of failed calls, and the objects include Secrets
class EndState:
    """The state of a cluster at the end of a run.

    Attributes:
        objects: The objects that exist.
        deleted: The last version of each object that was deleted during the run, oldest first.
        written: The objects that were created, changed or deleted during the run.
        creates: How often each object was created during the run.
        versions: The resourceVersions that objects have had.
        secrets: The values that Secrets have had, both decoded and in base64.
    """

    objects: dict[ObjectName, Object] = field(default_factory=dict)
    deleted: list[tuple[ObjectName, Object]] = field(default_factory=list)
    written: set[ObjectName] = field(default_factory=set)
    creates: Counter[ObjectName] = field(default_factory=Counter)
    versions: set[str] = field(default_factory=set)
    secrets: set[str] = field(default_factory=set)

    def all_objects(self) -> Iterator[tuple[ObjectName, Object]]:
        """Yields the deleted objects, then those that exist."""
        yield from self.deleted
        yield from self.objects.items()

    def redact(self, text: str) -> str:
        """Replaces the values of this run's Secrets in a string. A short value must be a whole word.

        A value that is also the name of an object, as the name of a database often is, is not treated as a secret.
        """
        names = {name.name for name, _ in self.all_objects()}
        for secret in sorted((secret for secret in self.secrets - names if secret in text), key=len, reverse=True):
            pattern = re.escape(secret)
            text = re.sub(pattern if len(secret) >= LONG_SECRET_CHARS else rf"(?<!\w){pattern}(?!\w)", REDACTED, text)
        return text


def decode_secret(value: str) -> str:
    """Decodes a value in the `data` of a Secret."""
    return base64.b64decode(value).decode(errors="backslashreplace")


class StateRecorder:
    """Records the writes to a cluster inside an `async with` block, which must not contain a reset."""

    def __init__(self, cluster: InProcessCluster) -> None:
        self._store = cluster.store.client()
        self._state = EndState()
        self._revision = 0
        self._has_progressed = asyncio.Event()

    async def __aenter__(self) -> StateRecorder:
        initial = await self._store.range(b"\0", b"\0")
        for kv in initial.kvs:
            if decoded := _decode(kv.value):
                self._put(*decoded, kv.mod_revision)
        self._revision = initial.revision
        self._watcher = await self._store.watch(b"\0", b"\0", start_revision=initial.revision + 1, prev_kv=True)
        self._following = asyncio.create_task(self._follow(self._watcher))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._following.cancel()
        await asyncio.gather(self._following, return_exceptions=True)
        await self._watcher.close()
        await self._store.close()

    async def read(self) -> EndState:
        """Returns the current state. Later writes do not change the result.

        Raises:
            RuntimeError: The cluster was reset or restored.
        """
        newest = (await self._store.get(b"\0")).revision
        while self._revision < newest and not self._following.done():
            self._has_progressed.clear()
            await self._has_progressed.wait()
        if self._following.done():
            raise RuntimeError("the scenario must not reset or restore the cluster") from self._following.exception()
        return EndState(**{name: value.copy() for name, value in vars(self._state).items()})

    async def _follow(self, watcher: Watcher) -> None:
        try:
            async for batch in watcher:
                for event in batch.events:
                    self._record(event)
                    self._revision = event.kv.mod_revision
                self._has_progressed.set()
        finally:
            self._has_progressed.set()

    def _record(self, event: Event) -> None:
        kv = event.prev_kv if event.is_delete else event.kv
        decoded = None if kv is None else _decode(kv.value)
        if decoded is None:
            return
        name, obj = decoded
        state = self._state
        state.written.add(name)
        if event.is_delete:
            state.objects.pop(name, None)
            state.deleted.append(decoded)
            return
        if event.kv.version == 1:
            state.creates[name] += 1
        self._put(name, obj, event.kv.mod_revision)

    def _put(self, name: ObjectName, obj: Object, revision: int) -> None:
        self._state.objects[name] = obj
        self._state.versions.add(str(revision))
        if is_secret(obj):
            for encoded in (obj.get("data") or {}).values():
                if len(value := decode_secret(encoded).strip()) >= MIN_SECRET_CHARS:
                    lines = [line for line in value.splitlines() if len(line) >= LONG_SECRET_CHARS]
                    self._state.secrets.update([encoded, value, *lines])


def is_secret(obj: Object) -> bool:
    """Returns whether an object is a Secret, and not a custom resource of that name."""
    return bool(obj["kind"] == "Secret" and obj.get("apiVersion") == "v1")


def _decode(value: bytes) -> tuple[ObjectName, Object] | None:
    """Decodes a stored value. Returns None if it is not an object, or if its kind is ignored."""
    with suppress(ValueError, LookupError, TypeError):
        obj = json.loads(value)
        if obj["kind"] not in IGNORED_KINDS:
            return ObjectName(obj["kind"], obj["metadata"].get("namespace", ""), obj["metadata"]["name"]), obj
    return None
