"""Shows clients what kube-apiserver does when its store loses the quorum: it drops its watch caches.

    ready ──the quorum is lost: watches end without an error──▶ dropped: 429 for watches and most lists
      ▲                                                            │
      └── the quorum is back: 410 for a watch from an earlier revision

Our caches keep their objects, because they also stand for upstream's informers, from which authentication and admission
read during the outage. The cluster's own clients in this process keep their watches too. They would otherwise back off on the
cluster's clock, which a test may have stopped.

Upstream: apiserver/pkg/storage/cacher (startCaching, ResilientWatchCacheInitialization).
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from weakref import WeakKeyDictionary

from apiserver.errors import StatusError, internal_error
from apiserver.objects.kinds.resource import Resource
from apiserver.server.http.encoding.media import watch_content_type
from apiserver.server.http.handlers.objects import Handler
from apiserver.server.http.requests import Request, RequestTarget, is_from_client
from apiserver.server.http.responses import Responder, Response
from apiserver.server.http.watches.cold_caches import cache_not_ready, has_cache, needs_cache
from apiserver.server.http.watches.converted_watch import ConvertedWatch
from apiserver.server.http.watches.watch_events import encode_error
from apiserver.server.http.watches.watching import WatchBodyStream
from apiserver.server.registry import Registry
from apiserver.server.storage import wait_for_lost_quorum, wait_for_quorum
from kvcluster.client import Client
from kvcluster.errors import NoLeaderError
from kvcluster.support.errors import STORE_ERRORS

log = logging.getLogger(__name__)

_Watch = WatchBodyStream | ConvertedWatch


class DroppedCaches:
    """The state of the watch caches of one server, as its clients see it."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self.dropped_at_s: float | None = None
        """The time of the event loop at which the caches were dropped; None while they are ready."""
        self._watches: WeakKeyDictionary[_Watch, Resource] = WeakKeyDictionary()

    async def run(self, kv: Client) -> None:
        """Follows the quorum of the store until cancelled."""
        while True:
            await wait_for_lost_quorum(kv)
            log.warning("the store has no quorum; ending the watches of clients")
            self.dropped_at_s = asyncio.get_running_loop().time()
            for watch, resource in list(self._watches.items()):
                watch.end(None if has_cache(resource) else _no_leader())

            await wait_for_quorum(kv)
            # In Kubernetes, Leases are renewed before the caches have listed again. So even the newest revision expires.
            with suppress(*STORE_ERRORS):  # a store that is full must still serve reads
                await self._registry.bump_revision()
            self._registry.forget_history()
            self.dropped_at_s = None
            log.info("the store has a quorum again")

    async def serve(self, handler: Handler, request: Request, target: RequestTarget) -> Response:
        """Serves a watch, or any request while the caches are dropped. Raises TooManyRequests, and the handler's errors."""
        resource = target.resource
        if not is_from_client(request) or resource.is_virtual:
            return await handler(self._registry, request, target)

        if self.dropped_at_s is not None:
            if has_cache(resource) and needs_cache(request):
                outage_s = asyncio.get_running_loop().time() - self.dropped_at_s
                raise cache_not_ready(outage_s)
            if request.info.verb == "watch":
                return self._fail_watch(request, resource, _no_leader())
            if request.method == "GET":  # upstream reads from the store, even with resourceVersion=0
                await self._registry.catch_up()

        response = await handler(self._registry, request, target)
        if isinstance(response.stream, _Watch):
            self._watches[response.stream] = resource
        return response

    def _fail_watch(self, request: Request, resource: Resource, error: StatusError) -> Response:
        """Returns a response whose only event is an error."""
        format = Responder(self._registry, request, resource, is_watch=True).format
        headers = {"Content-Type": watch_content_type(format)}
        return Response(200, headers, encode_error(error, format), is_upgradable=True)


def _no_leader() -> StatusError:
    """Returns the error of a watch that upstream passes on to etcd."""
    return internal_error(str(NoLeaderError()))
