"""Tracks the activity of one client: whether it is idle, and which Leases it holds.

    activity = injector.track("operator-1")
    if await activity.idle_s() > 0.1:
        ...                              # it has received every event, and has been quiet for 100 ms
    await activity.release_leases()      # after it was killed: its successor becomes the leader at once

Durations are in real time, because the client is another process.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from math import inf
from typing import NamedTuple

from apiserver.errors import StatusError
from apiserver.features import using_features
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object
from apiserver.server.fault_injection.contents import find_metadata
from apiserver.server.fault_injection.streams import OpenStream
from apiserver.server.fault_injection.watches import WatchFaults
from apiserver.server.http import Request, Response, Serve
from apiserver.server.registry import Registry, Write, as_change
from kvcluster.support.timing.unpatched import monotonic

ROUTINE_RESOURCES = ("events", "leases")
"""The resources that clients write even when they are idle."""
LEASE_GROUP = "coordination.k8s.io"
CACHE_WAIT_S = 1.0
"""How long the response to a write waits for the watch cache, which needs a few turns of the loop unless the store fails."""
MAX_ELECTION_S = 60
"""A Lease that a process has not renewed counts as its election only if it lasts at most this long. client-go's default is 15 s.

A longer one may be a lock that the process has given to something else, such as a Job.
"""


class _HeldLease(NamedTuple):
    """The holder that a process has written into a Lease, and whether it has renewed the Lease for that holder."""

    holder: str
    is_renewed: bool


class ClientActivity:
    """An Interceptor for the requests of one process. Requests and watch events for ROUTINE_RESOURCES do not count as activity.

    Attributes:
        process: Its name, as in `Match.process`.
        requests: The number of requests that have arrived, including those for ROUTINE_RESOURCES.
        read_leases: The namespace and the name of each Lease that it has asked for, as a candidate of an election does.
    """

    def __init__(self, process: str, registry: Registry, watches: WatchFaults) -> None:
        self.process = process
        self.requests = 0
        self.read_leases: set[tuple[str, str]] = set()
        self._registry = registry
        self._watches = watches
        self._in_flight: set[Request] = set()
        self._told_s = self._written_s = -inf  # when it last got a change, and last began a write
        self._active_s = self._changed_s = monotonic()
        self._leases: dict[tuple[str, str], _HeldLease] = {}  # by namespace and name

    async def __call__(self, request: Request, serve: Serve) -> Response:
        self.requests += 1
        info = request.info
        if info.resource in ROUTINE_RESOURCES:
            if info.group == LEASE_GROUP and info.verb == "get":
                self.read_leases.add((info.namespace, info.name))
            is_lease_write = info.group == LEASE_GROUP and info.verb in ("create", "update", "patch")
            return await (self._write_lease(request, serve) if is_lease_write else serve(request))
        self._in_flight.add(request)
        if request.method != "GET":
            self._written_s = monotonic()
        try:
            response = await serve(request)
        finally:
            self._in_flight.discard(request)
            self._active_s = monotonic()
            if request.method != "GET":
                self._record_change()
        if isinstance(response.stream, OpenStream) and response.stream.is_watch:
            response.stream.on_delivery = self._record_delivery
        return response

    def _record_delivery(self, revision: int) -> None:
        self._record_change()
        if revision:
            self._told_s = self._changed_s

    @property
    def since_change_s(self) -> float:
        """The seconds since a watch of the process was sent a change.

        The process's own changes count too, because a controller reacts to them.
        """
        return monotonic() - self._told_s

    @property
    def since_write_s(self) -> float:
        """The seconds since the process last began a write."""
        return monotonic() - self._written_s

    @property
    def has_open_request(self) -> bool:
        return bool(self._in_flight)

    @property
    def has_held_request(self) -> bool:
        """Whether a fault is holding one of its requests."""
        return any(request.faults for request in self._in_flight)

    def _record_change(self) -> None:
        self._active_s = self._changed_s = monotonic()

    @property
    def watches(self) -> list[OpenStream]:
        """The process's open watches."""
        return [stream for stream in self._watches if stream.is_watch and stream.request.process == self.process]

    @property
    def has_held_events(self) -> bool:
        """Whether a fault is holding back events from the process."""
        return any(watch.has_held_events for watch in self.watches)

    async def idle_s(self, *, ignore_reads: bool = False) -> float:
        """Returns the seconds since its last request or watch event; 0 while a request is in flight.

        The events of all earlier writes are sent first, except those that a fault holds back (`has_held_events`). With
        `ignore_reads`, only writes and events count: a client that polls never stops reading.
        """
        await self._registry.catch_up()
        if self._in_flight:
            return 0.0
        return monotonic() - (self._changed_s if ignore_reads else self._active_s)

    @property
    def _lease_resource(self) -> Resource:
        resource = self._registry.catalog.find(LEASE_GROUP, "v1", "leases")
        assert resource is not None
        return resource

    async def _write_lease(self, request: Request, serve: Serve) -> Response:
        """Serves a write to a Lease, and records what that very write has changed."""
        cache = await self._registry.cache(self._lease_resource)
        revision_before = cache.changed_revision
        response = await serve(request)
        if not 200 <= response.status < 300:
            return response

        metadata = find_metadata(response.whole_body, response.headers.get("Content-Type", ""))
        revision = int(metadata.get("resourceVersion") or 0)
        await self._registry.wait_until_observed(revision, CACHE_WAIT_S)
        # A dry run and a write without an effect respond with an older revision, which is another client's work.
        for change in cache.changes_after(revision_before) or ():
            if change.revision == revision and change.now is not None:
                before = {} if change.before is None else change.before.decode()
                self._record_lease_write(before, change.now.decode())
        return response

    def _record_lease_write(self, before: Object, after: Object) -> None:
        key = after["metadata"]["namespace"], after["metadata"]["name"]
        old, new = before.get("spec") or {}, after.get("spec") or {}
        holder = new.get("holderIdentity") or ""
        if holder != (old.get("holderIdentity") or ""):
            self._leases[key] = _HeldLease(holder, is_renewed=False)
        elif new.get("renewTime") != old.get("renewTime"):
            self._leases[key] = _HeldLease(holder, is_renewed=True)

    async def release_leases(self) -> None:
        """Clears the holder of the Leases with which the process has led an election, as a leader does on graceful shutdown.

        The next candidate then need not wait for the lease duration. Call it after the process has exited.
        """
        leases, self._leases = self._leases, {}
        for (namespace, name), held in leases.items():
            write = Write(self._lease_resource, namespace, name, as_change(partial(_release, held)), is_internal=True)
            with using_features(self._registry.features), suppress(StatusError):  # the Lease was deleted
                await self._registry.update(write)


def _release(held: _HeldLease, lease: Object) -> None:
    spec = lease.get("spec") or {}
    is_election = held.is_renewed or (spec.get("leaseDurationSeconds") or inf) <= MAX_ELECTION_S
    if held.holder and spec.get("holderIdentity") == held.holder and is_election:
        spec.update(holderIdentity="", leaseDurationSeconds=1)
