"""An ordered stream of object changes from any Kubernetes API server: the recent past, then live changes.

    async with Changes(client, {"Pod": "pods", "Node": "nodes"}) as changes:
        changes.past                                 # what the watch cache still holds
        async for batch in changes:
            break                                    # after the next changes

Each kind has its own watch, so changes are buffered briefly and sorted by resourceVersion.

An API server's watch cache keeps recent events. It rejects a watch that starts too early, and the error names the
oldest available revision. Our server also reports the author and time of each change (records.py).
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Mapping
from functools import partial
from typing import Any, NamedTuple

from apiserver.client import Client, Informer, InformerFactory, Object, Objects, key_of
from apiserver.client.informer import is_behind, retry_now
from apiserver.diagnosis.authors import API_SERVER, ETCD_CLIENT, author_name, find_author
from apiserver.diagnosis.kinds import (
    KubeObject,
)
from apiserver.errors import ORDINARY_ERRORS, ServerUnreachableError, StatusError, ignoring
from apiserver.objects.meta import parse_time
from kvcluster.support.concurrency.tasks import run_all
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.timeouts import response_timeout

BATCH_S = 0.05
"""How long changes are collected, so that those of different kinds can be sorted by revision.

It delays each line by less than a person notices.
"""
QUIET_S = 0.1
"""How long to wait for more replayed events after the newest change of an existing object.

Only deletions can follow that change, and they arrive together with it.
"""
REPLAY_TIMEOUT_S = 10.0
"""The timeout for a server that does not replay its cached events.

The past changes of that kind are then missing, so it is long enough for a busy server.
"""
_OLDEST = re.compile(r"too old resource version: \d+ \((\d+)\)")


class ObjectChange(NamedTuple):
    """One change of an object.

    Attributes:
        old: None if the object was created.
        new: None if the object was deleted.
        revision: The store revision of the change.
        author: Who made the change (authors.py); "" if the server does not report it.
        time_s: The best known time, in seconds since the epoch.
    """

    kind: str
    old: Object | None
    new: Object | None
    revision: int
    author: str = ""
    time_s: float = 0.0

    @property
    def object(self) -> Object:
        """The newest version of the object."""
        newest = self.new or self.old
        assert newest is not None
        return newest


class Changes:
    """Follows the changes of several resources.

    Args:
        resources: The resource names, by kind.
        namespace: None means all namespaces. It is ignored for nodes.

    Attributes:
        rejected: The errors for kinds that do not exist, or that this user may not read.
        present: The objects of the readable kinds, as they are after `past` and before the first live change.
    """

    def __init__(self, client: Client, resources: Mapping[str, str], namespace: str | None = None) -> None:
        self._client = client
        self._resources = resources
        self._namespace = namespace
        self._informers = InformerFactory(client)
        self._buffer: list[ObjectChange] = []
        self._has_changes = asyncio.Event()
        self._has_started = False
        self._has_authors_endpoint = True
        self.rejected: dict[str, StatusError] = {}
        self.present: dict[str, Objects] = {}
        self.past: list[ObjectChange] = []

    async def __aenter__(self) -> Changes:
        """Loads `present` and `past`. Raises the server's error if no resource is readable."""
        self.rejected = await find_unreadable_kinds(self._client, self._resources, self._namespace)
        if len(self.rejected) == len(self._resources):
            raise next(iter(self.rejected.values()))
        targets = {
            kind: (name, _namespace_of(kind, self._namespace))
            for kind, name in self._resources.items()
            if kind not in self.rejected
        }
        informers = {
            kind: self._informers.informer(name, namespace=namespace) for kind, (name, namespace) in targets.items()
        }
        self._informers.start()
        try:
            await self._informers.synced()
            self.present = {kind: informer.list() for kind, informer in informers.items()}
            revisions = {kind: int(informer.resource_version or 0) for kind, informer in informers.items()}
            for kind, informer in informers.items():
                receive = partial(self._receive, kind, informer)
                informer.add_handler(on_add=partial(receive, None), on_update=receive, on_delete=receive)
            self._buffer.clear()  # drops the initial adds
            pasts = await run_all(
                *(
                    _read_past(self._client, kind, *target, self.present[kind], revisions[kind])
                    for kind, target in targets.items()
                    if kind != "Event"  # Events carry their own timestamps
                ),
                expected=ORDINARY_ERRORS,
            )
            self.past = await self._add_authors([change for past in pasts for change in past])
        except BaseException:
            await self._informers.stop()
            raise
        self._has_started = True
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._informers.stop()

    @property
    def is_live(self) -> bool:
        """Whether the present is loaded, and every kind has its watch. Otherwise changes may be missing."""
        return self._has_started and not any(map(is_behind, self._informers))

    def retry_now(self) -> None:
        """Reopens the failed watches without waiting for their backoff, which lasts up to a minute."""
        for informer in self._informers:
            retry_now(informer)

    async def __aiter__(self) -> AsyncIterator[list[ObjectChange]]:
        """Yields each new batch of changes."""
        while True:
            await self._has_changes.wait()
            await unpatched.sleep(BATCH_S)
            self._has_changes.clear()
            changes, self._buffer = self._buffer, []
            yield await self._add_authors(changes, now_s=unpatched.time())

    async def _add_authors(self, changes: list[ObjectChange], now_s: float = 0.0) -> list[ObjectChange]:
        """Sorts the changes, and adds authors and times. `now_s` is 0 for past changes."""
        changes.sort(key=lambda change: change.revision)
        # After an outage, one kind may catch up later than the others, with older revisions.
        can_query = changes and self._has_authors_endpoint
        first, writes = await self._query_authors(changes[0].revision - 1) if can_query else (0, {})
        attributed: list[ObjectChange] = []
        last_s = 0.0
        for change in changes:
            if change.time_s:
                attributed.append(change)
                continue
            write = dict(writes.get(str(change.revision)) or {})
            last_s = write.pop("time", 0.0) or now_s or max(last_s, _time_of(change.object))
            author = author_name(kind=change.kind, obj=change.object, **write) if write else ""
            if not write and change.new is None and 0 < first < change.revision:  # the deletion bypassed the API server
                author = API_SERVER if change.kind == "Event" else ETCD_CLIENT  # events expire
            attributed.append(change._replace(author=change.author or author, time_s=last_s))
        return attributed

    async def _query_authors(self, after: int) -> tuple[int, dict[str, Any]]:
        """Returns the first revision with a known author, and the authors by revision.

        Only our server reports authors, and only to administrators.
        """
        try:
            response = await self._client.raw("/kvcluster/authors", query={"after": str(after)})
        except (StatusError, ServerUnreachableError) as error:
            self._has_authors_endpoint = not isinstance(error, StatusError) or error.code not in (403, 404, 405)
            return 0, {}
        return response["first"], response["writes"]

    def _receive(self, kind: str, informer: Informer, old: Object | None, new: Object | None = None) -> None:
        newest = new or old
        assert newest is not None
        if new is None and is_behind(informer):
            # A new list lacks the object. Who deleted it, and when, is unknown; its revision is that of its last update.
            change = ObjectChange(kind, old, None, int(informer.resource_version or 0), time_s=unpatched.time())
        elif old is None and is_behind(informer):
            # A new list has the object at its last update, whose author need not be its creator.
            manager = find_author(newest, "spec").get("manager")
            creator = author_name(manager, kind, newest) if manager else ""
            change = ObjectChange(kind, None, new, _revision_of(newest), creator)
        else:
            change = ObjectChange(kind, old, new, _revision_of(newest))
        self._buffer.append(change)
        self._has_changes.set()


async def query_server(client: Client, path: str, **query: str) -> Object:
    """Queries a /kvcluster endpoint. Returns {} for other API servers, or if the user is not authorized."""
    with ignoring("Forbidden", "NotFound", "MethodNotAllowed"):
        return await client.raw(path, query=query)
    return {}


async def find_unreadable_kinds(
    client: Client, resources: Mapping[str, str], namespace: str | None
) -> dict[str, StatusError]:
    """Returns the errors for kinds that do not exist, or that this user may not read."""

    async def read(kind: str, resource: str) -> StatusError | None:
        try:
            await client.list(resource, _namespace_of(kind, namespace), limit=1)
        except StatusError as error:
            if error.code not in (403, 404):
                raise
            return error
        return None

    errors = await run_all(*(read(*item) for item in resources.items()), expected=ORDINARY_ERRORS)
    return {kind: error for kind, error in zip(resources, errors, strict=True) if error is not None}


def _namespace_of(kind: str, namespace: str | None) -> str | None:
    return None if kind == "Node" else namespace


async def _read_past(
    client: Client, kind: str, resource: str, namespace: str | None, present: Objects, until: int
) -> list[ObjectChange]:
    """Returns the changes that led to the present objects, up to the revision `until`.

    An object's oldest cached event is skipped unless it is a creation or deletion, because the previous version is
    unknown.
    """
    newest = max(map(_revision_of, present), default=0)
    past: list[ObjectChange] = []
    latest: dict[str, Object] = {}
    async for event_type, obj in _read_recent(client, resource, namespace, newest):
        revision, key = _revision_of(obj), key_of(obj)
        if revision > until:
            break
        old = latest.pop(key, None)
        if event_type == "DELETED":
            past.append(ObjectChange(kind, obj, None, revision))
            continue
        if old is not None or event_type == "ADDED":
            past.append(ObjectChange(kind, old, obj, revision))
        latest[key] = obj
    return past


async def _read_recent(
    client: Client, resource: str, namespace: str | None, newest: int
) -> AsyncIterator[tuple[str, Object]]:
    """Yields the events in the server's watch cache, up to the revision `newest`, and the deletions that follow it."""
    after = "1"
    while True:
        seen = 0
        stream = await client.watch(resource, namespace, resource_version=after, bookmarks=False)
        try:
            events = aiter(stream)
            while True:
                async with response_timeout(QUIET_S if seen >= newest or newest <= int(after) else REPLAY_TIMEOUT_S):
                    event = await anext(events)
                seen = _revision_of(event.object)
                yield event
        except TimeoutError, StopAsyncIteration, ServerUnreachableError:
            return
        except StatusError as error:
            oldest = _OLDEST.search(error.message)
            if oldest is None or oldest[1] == after:
                return
            after = oldest[1]
        finally:
            await stream.close()


def _time_of(obj: KubeObject) -> float:
    """Returns the time of the object's last change, according to its own fields."""
    metadata = obj["metadata"]
    times = find_author(obj, "").get("time"), metadata.get("deletionTimestamp"), metadata.get("creationTimestamp")
    return parse_time(next(filter(None, times), "1970-01-01T00:00:00Z"))


def _revision_of(obj: KubeObject) -> int:
    return int(obj["metadata"].get("resourceVersion") or 0)
