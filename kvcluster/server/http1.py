"""HTTP/1.1 on the client port: routes requests to the JSON gateway, health checks and metrics. Uses aiohttp.

    /v3/…                        gateway.py    the RPCs as JSON
    /health, /livez, /readyz     health.py
    /version, /metrics, /debug/vars

aiohttp and the handlers are imported when the first HTTP/1.1 connection arrives, so a server used only over gRPC never loads
them. The import takes up to a second; it runs on a thread while the connection waits. --listen-metrics-urls serves the same
without the gateway: `Http1(…, serves_gateway=False)`.

origin_check.py rejects cross-origin browser requests. metering.py limits the requests that are still being received.

Upstream: server/etcdserver/api/etcdhttp.
"""

# ruff: noqa: PLC0415 - aiohttp is slow to load, and most clients use only gRPC

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Callable, Iterator
from importlib import import_module
from typing import Any, cast

from kvcluster.rpc import CLUSTER_VERSION, SERVER_VERSION
from kvcluster.server.driver import Driver
from kvcluster.server.metering import RequestMeter
from kvcluster.server.origin_check import OriginPolicy
from kvcluster.support.process.listening import open_files_limit
from kvcluster.wire import CallCounts, Methods, ServerBacklog, ServerIntake

FIRST_REQUEST_S = 30.0
"""Timeout for the headers of a connection's first request.

It equals SNIFF_S (connections.py), and also keeps silent connections from piling up.
"""
BODY_S = 30.0
"""Timeout for receiving the body of a unary request. A body of 2 MiB must arrive at 70 kB/s. A slower request fails."""
IDLE_S = 75.0
"""Idle timeout between two requests of a connection.

It is nginx's default, and above a scrape interval of a minute. Then the connection is closed.
"""


class Http1:
    """The protocol factory for HTTP/1.1 connections.

    Args:
        backlog: The unsent responses of the server.
        intake: The unfinished requests of the server.
        counts: The call counters of the server.
        serves_gateway: etcd's --enable-grpc-gateway.
        max_message_bytes: The maximum size of a gateway request as protobuf.
    """

    def __init__(
        self,
        driver: Driver,
        methods: Methods,
        metrics: Callable[[], tuple[bytes, str]],
        origin_policy: OriginPolicy = OriginPolicy(),  # noqa: B008 - an immutable value
        *,
        backlog: ServerBacklog,
        intake: ServerIntake,
        counts: CallCounts,
        serves_gateway: bool = True,
        max_message_bytes: int = 2 * 1024 * 1024,
    ) -> None:
        self._driver = driver
        self._methods = methods
        self._metrics = metrics
        self._backlog = backlog
        self._intake = intake
        self._meters: dict[Any, RequestMeter] = {}
        """The meter of each connection, by aiohttp's protocol."""
        self._counts = counts
        self._origin_policy = origin_policy
        self._serves_gateway = serves_gateway
        self._max_message_bytes = max_message_bytes
        self.first_request_s = FIRST_REQUEST_S
        self.body_s = BODY_S
        self._server: Any = None
        self.first_request_timers: dict[Any, asyncio.TimerHandle] = {}
        """Connections that have not sent a request yet, with the timer that will close them."""
        self._health: Any = None
        self._gateway: Any = None

    def __call__(self) -> asyncio.Protocol:
        return _PendingConnection(self) if self._server is None else self.build_protocol()

    def build_protocol(self) -> asyncio.Protocol:
        """Returns the protocol for a connection, once aiohttp is loaded."""
        protocol: asyncio.Protocol = self._server()
        timer = asyncio.get_running_loop().call_later(self.first_request_s, self._close_idle, protocol)
        self.first_request_timers[protocol] = timer
        meter = self._meters[protocol] = RequestMeter(protocol, self._intake, self._max_message_bytes)
        return meter

    def _close_idle(self, protocol: Any) -> None:
        del self.first_request_timers[protocol]
        protocol.force_close()

    def _stop_timer(self, protocol: Any) -> None:
        """Cancels the first-request timer of a connection that has sent a request, or has closed."""
        timer = self.first_request_timers.pop(protocol, None)
        if timer is not None:
            timer.cancel()

    def transports(self) -> list[asyncio.Transport]:
        """Returns the transports of all connections that have sent a request."""
        handlers = () if self._server is None else self._server.connections
        return [handler.transport for handler in handlers if handler.transport is not None]

    def clients(self) -> Iterator[tuple[asyncio.Transport, int, int]]:
        """Yields (transport, unsent bytes, a count that changes while the client reads) for each connection."""
        calls = {} if self._gateway is None else self._gateway.calls
        for transport in self.transports():
            buffered_bytes = transport.get_write_buffer_size()
            call = calls.get(transport)
            if call is None:
                yield transport, buffered_bytes, -buffered_bytes
            else:
                yield transport, buffered_bytes + call.unread_bytes, call.written_pieces - buffered_bytes

    async def load(self) -> None:
        """Loads aiohttp. Returns when requests can be handled."""
        if self._server is None:
            await asyncio.to_thread(import_module, "kvcluster.server.gateway")
            await asyncio.to_thread(import_module, "kvcluster.server.health")
        if self._server is None:
            self._build()

    def _build(self) -> None:
        from aiohttp import web

        from kvcluster.server.gateway import Gateway
        from kvcluster.server.health import HealthChecks

        self._health = HealthChecks(self._driver)
        if self._serves_gateway:
            self._gateway = Gateway(
                self._driver, self._methods, self._max_message_bytes, self._backlog, self._counts, body_s=self.body_s
            )
        stop_timer, meters = self._stop_timer, self._meters

        class Server(web.Server):
            def connection_lost(self, handler: web.RequestHandler, exc: BaseException | None = None) -> None:
                stop_timer(handler)
                meters.pop(handler, None)
                super().connection_lost(handler, exc)

        self._server = Server(
            self._handle, access_log=None, handler_cancellation=True, keepalive_timeout=IDLE_S, auto_decompress=False
        )

    async def stop(self) -> None:
        for timer in self.first_request_timers.values():
            timer.cancel()
        self.first_request_timers.clear()
        if self._server is not None:
            await self._server.shutdown(0.5)

    async def _handle(self, request: Any) -> Any:
        self._stop_timer(request.protocol)
        meter = self._meters.get(request.protocol)
        if meter is None:  # the client has disconnected
            raise asyncio.CancelledError
        try:
            response = await self._route(request, meter)
            # A paused member stands for a frozen process, which does not even report its status. Only the response
            # waits, because etcd can apply a write whose client has given up during the freeze.
            await self._driver.wait_resumed()
            return response
        finally:
            meter.finish_request()

    async def _route(self, request: Any, meter: RequestMeter) -> Any:
        from aiohttp import web

        from kvcluster.server.gateway import text_response

        rejection = self._origin_policy.reject(request)
        if rejection is not None:
            return text_response(*rejection)
        cors = self._origin_policy.cors_headers(request)
        if request.method == "OPTIONS":
            return web.Response(headers=cors)
        path = request.path
        if self._gateway is not None and self._gateway.handles(path):
            response = await self._gateway.handle(request, cors, meter)
        elif path != "/version" and path not in ("/metrics", "/debug/vars") and not self._health.handles(path):
            response = text_response(404, "404 page not found")
        elif request.method != "GET" and (request.method, path) != ("HEAD", "/metrics"):
            response = text_response(405, "Method Not Allowed", {"Allow": "GET"})
        elif self._health.handles(path):
            response = await self._health.handle(request)
        else:
            response = await self._serve_info(path)
        if not response.prepared:
            response.headers.update(cors)
        return response

    async def _serve_info(self, path: str) -> Any:
        from aiohttp import web

        if path == "/version":
            versions = {"etcdserver": SERVER_VERSION, "etcdcluster": CLUSTER_VERSION, "storage": CLUSTER_VERSION}
            return web.Response(
                body=json.dumps(versions, separators=(",", ":")).encode(), content_type="application/json"
            )
        if path == "/metrics":
            await asyncio.to_thread(import_module, "kvcluster.server.metrics")
            body, content_type = self._metrics()
            return web.Response(body=body, headers={"Content-Type": content_type})
        return web.Response(
            text=json.dumps(self._debug_vars(), indent=1), content_type="application/json", charset="utf-8"
        )

    def _debug_vars(self) -> dict[str, Any]:
        """Returns the fields of etcd's /debug/vars that exist here too."""
        member = self._driver.member
        return {
            "cmdline": sys.argv,
            "file_descriptor_limit": open_files_limit(),
            "raft.status": {
                "id": f"{member.id:x}",
                "term": member.term,
                "commit": member.commit_index,
                "lead": f"{member.leader:x}",
                "raftState": f"State{member.role.name.capitalize()}",
                "applied": member.applied_index,
            },
        }


class _PendingConnection(asyncio.Protocol):
    """A connection that arrived before aiohttp was loaded: reading is paused until then."""

    def __init__(self, http1: Http1) -> None:
        self._http1 = http1
        self._first = b""
        self._loading: asyncio.Task[None] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._loading = asyncio.ensure_future(self._hand_over(cast(asyncio.Transport, transport)))

    def data_received(self, data: bytes) -> None:
        self._first += data

    def connection_lost(self, error: Exception | None) -> None:
        if self._loading is not None:
            self._loading.cancel()

    async def _hand_over(self, transport: asyncio.Transport) -> None:
        transport.pause_reading()
        await self._http1.load()
        if transport.is_closing():
            return
        protocol = self._http1.build_protocol()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        if self._first:
            protocol.data_received(self._first)
        transport.resume_reading()
