"""Tracks the activity of one client: whether it is idle, and which Leases it holds.

    activity = injector.track("operator-1")
    if await activity.idle_s() > 0.1:
        ...                              # it has received every event, and has been quiet for 100 ms
    await activity.release_leases()      # after it was killed: its successor becomes the leader at once

Durations are in real time, because the client is another process.
"""

from __future__ import annotations

from contextlib import suppress

from apiserver.errors import StatusError
from apiserver.features import using_features
from apiserver.objects.meta import Object
from apiserver.server.fault_injection.contents import sent_name
from apiserver.server.fault_injection.streams import OpenStream
from apiserver.server.fault_injection.watches import WatchFaults
from apiserver.server.http import Request, Response, Serve
from apiserver.server.registry import Registry, Write, as_change
from kvcluster.support.timing.unpatched import monotonic

ROUTINE_RESOURCES = ("events", "leases")
"""The resources that clients write even when they are idle."""
LEASE_GROUP = "coordination.k8s.io"


class ClientActivity:
    """An Interceptor for the requests of one process. Requests and watch events for ROUTINE_RESOURCES do not count as activity.

    Attributes:
        process: Its name, as in `Match.process`.
        requests: The number of requests that have arrived, including those for ROUTINE_RESOURCES.
    """

    def __init__(self, process: str, registry: Registry, watches: WatchFaults) -> None:
        self.process = process
        self.requests = 0
        self._registry = registry
        self._watches = watches
        self._in_flight = 0
        self._active_s = self._changed_s = monotonic()
        self._leases: dict[tuple[str, str], None] = {}  # (namespace, name) of each Lease that it has written

    async def __call__(self, request: Request, serve: Serve) -> Response:
        self.requests += 1
        info = request.info
        if info.resource in ROUTINE_RESOURCES:
            response = await serve(request)
            if info.group == LEASE_GROUP and request.method != "GET" and 200 <= response.status < 300:
                self._leases[info.namespace, sent_name(request)] = None
            return response
        self._in_flight += 1
        try:
            response = await serve(request)
        finally:
            self._in_flight -= 1
            self._active_s = monotonic()
            if request.method != "GET":
                self._record_change()
        if isinstance(response.stream, OpenStream) and response.stream.is_watch:
            response.stream.on_delivery = self._record_change
        return response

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

    async def release_leases(self) -> None:
        """Clears the holder of the Leases that the process has written, as a leader does on graceful shutdown.

        The next candidate then need not wait for the lease duration. Call it after the process has exited.
        """
        resource = self._registry.catalog.find(LEASE_GROUP, "v1", "leases")
        assert resource is not None
        leases, self._leases = self._leases, {}
        for namespace, name in leases:
            with using_features(self._registry.features), suppress(StatusError):  # the Lease was deleted
                await self._registry.update(Write(resource, namespace, name, as_change(_release), is_internal=True))


def _release(lease: Object) -> None:
    lease.setdefault("spec", {}).update(holderIdentity="", leaseDurationSeconds=1)
