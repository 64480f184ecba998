"""A reference gRPC transport on grpc.aio, for differential tests of our HTTP/2 transport. It is not built for speed.

Tests run the same calls on both; a difference is a bug. There is no HTTP/1.1 on this port.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from typing import Any

import grpc

from kvcluster.errors import ConfigError, StoppedError
from kvcluster.server.driver import Driver
from kvcluster.server.keepalive import MAX_STRIKES, KeepalivePolicy
from kvcluster.server.queued_call import QueuedCall
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.sockets.listening import is_loopback
from kvcluster.wire import BIDI, UNARY, Methods, RpcMethod, ServerStreamHandler, codes

_STATUS = {code.value[0]: code for code in grpc.StatusCode}
_OPTIONS = [
    ("grpc.max_send_message_length", -1),
    ("grpc.so_reuseport", 0),
    ("grpc.http2.max_ping_strikes", MAX_STRIKES),
    ("grpc.http2.max_pings_without_data", 0),
]

CANNOT_CHECK_OWNER = (
    "--transport: grpcio cannot tell which user a client belongs to, and authentication is not enabled; use native, or "
    "admit all users of the host with --insecure (for `kvcluster serve`: without --only-owner)"
)
CANNOT_DISABLE_AUTH = (
    "disabling authentication would admit all users of the host, because --transport grpcio cannot tell which user a "
    "client belongs to; restart the member with the native transport, or with --insecure"
)
AUTH_DISABLE = "/etcdserverpb.Auth/AuthDisable"


def _to_ms(duration_s: float) -> int:
    """Converts a duration to the value of an option, which is a C int."""
    return min(round(duration_s * 1000), 2**31 - 1)


def _build_call(context: Any) -> QueuedCall:
    names = (context.auth_context() or {}).get("x509_common_name", ())
    common_name = names[0].decode() if names else ""
    return QueuedCall(dict(context.invocation_metadata() or ()), context.peer(), common_name)


class GrpcioTransport:
    """Serves `methods` on a port with grpc.aio. `max_message_bytes` limits the size of a request.

    grpcio does not show a client's socket, so its owner cannot be checked. With `only_owner`, the member therefore fails
    instead of serving a loopback port without credentials. It rejects `auth disable`, and fails if another member accepts it.
    """

    def __init__(
        self,
        driver: Driver,
        methods: Methods,
        *,
        keepalive: KeepalivePolicy,
        max_message_bytes: int,
        only_owner: bool = False,
    ) -> None:
        self._only_owner = only_owner
        self._needs_auth = False
        """Whether only authentication keeps other users away from a port."""
        self._driver = driver
        self._methods = methods
        self._options = [
            *_OPTIONS,
            ("grpc.max_receive_message_length", max_message_bytes),
            ("grpc.http2.min_ping_interval_without_data_ms", _to_ms(keepalive.min_time_s)),
            ("grpc.keepalive_time_ms", _to_ms(keepalive.interval_s)),
            ("grpc.keepalive_timeout_ms", _to_ms(keepalive.timeout_s)),
            ("grpc.http2.ping_timeout_ms", _to_ms(keepalive.timeout_s)),
        ]
        self._servers: list[Any] = []
        self._tasks = Tasks(on_failure=driver.fail)
        self._starts: list[asyncio.Task[None]] = []

    def listen(self, listening: socket.socket) -> None:
        """Serves the port of a listening socket once the start gate opens. Until then, connections wait in its backlog."""
        assert not self._driver.gate.is_open
        self._driver.gate.on_open.append(lambda: self._take_over(listening))
        self._starts.append(self._tasks.start(self._close_at_early_stop(listening), "port of grpcio"))

    async def _close_at_early_stop(self, listening: socket.socket) -> None:
        if not await self._driver.gate.wait():
            listening.close()

    def _take_over(self, listening: socket.socket) -> None:
        # grpcio cannot adopt a socket, so the waiting clients are disconnected, and have to connect again.
        host, port = listening.getsockname()[:2]
        listening.close()
        if self._only_owner and is_loopback(host):
            if not self._driver.member.auth.is_enabled:
                self._fail()
                return
            self._needs_auth = True
            self._driver.on_auth_disabled.append(self._fail)
        server = grpc.aio.server(options=self._options)
        server.add_generic_rpc_handlers((_Table(self),))
        server.add_insecure_port(f"{host}:{port}")
        self._servers.append(server)
        self._starts.append(self._tasks.start(server.start(), "start of grpcio"))

    def _fail(self) -> None:
        self._driver.fail(ConfigError(CANNOT_CHECK_OWNER))

    async def _check_auth(self, context: Any) -> None:
        """Aborts a call that would be served between the end of authentication and that of the server."""
        if self._needs_auth and not self._driver.member.auth.is_enabled:
            await context.abort(grpc.StatusCode.UNAVAILABLE, StoppedError.message)

    async def stop(self) -> None:
        self._driver.gate.close()
        if self._starts:
            await asyncio.wait(self._starts)
        for server in self._servers:
            await server.stop(0.5)

    def handler(self, path: str) -> Any:
        method = self._methods.get(path.encode())
        if method is None:
            return None
        if path == AUTH_DISABLE and self._needs_auth:
            method = RpcMethod(UNARY, lambda call, _: call.fail(codes.FAILED_PRECONDITION, CANNOT_DISABLE_AUTH))
        if method.kind == UNARY:
            return grpc.unary_unary_rpc_method_handler(self._unary(method))
        if method.kind == BIDI:
            return grpc.stream_stream_rpc_method_handler(self._stream(method))
        return grpc.unary_stream_rpc_method_handler(self._server_stream(method))

    def _unary(self, method: RpcMethod) -> Any:
        async def behavior(payload: bytes, context: Any) -> bytes:
            call = _build_call(context)
            method.handler(call, payload)
            self._driver.wake()
            try:
                response = await call.responses.get()
            finally:
                if call.abandon():
                    self._driver.wake()
            if response is None:
                await context.abort(_STATUS[call.status[0]], call.status[1])
            assert response is not None, "abort raises"
            await self._check_auth(context)
            return b"".join(response)

        return behavior

    def _stream(self, method: RpcMethod) -> Any:
        async def behavior(requests: AsyncIterator[bytes], context: Any) -> None:
            call = _build_call(context)
            handler: ServerStreamHandler = method.handler(call)

            def fail(error: Exception) -> None:
                if call.is_active:
                    call.finish(codes.INTERNAL, f"internal error: {type(error).__name__}")
                    handler.on_cancel()

            reading = Tasks(fail, expected=(grpc.aio.BaseError,))
            reading.start(self._read(requests, handler, call), "requests of a gRPC stream")
            try:
                await self._write(call, handler, context)
            finally:
                reading.cancel()

        return behavior

    def _server_stream(self, method: RpcMethod) -> Any:
        async def behavior(payload: bytes, context: Any) -> None:
            call = _build_call(context)
            handler: ServerStreamHandler = method.handler(call)
            if call.is_active:
                handler.on_message(payload)
                handler.on_half_close()
            self._driver.wake()
            await self._write(call, handler, context)

        return behavior

    async def _read(self, requests: AsyncIterator[bytes], handler: ServerStreamHandler, call: QueuedCall) -> None:
        async for payload in requests:
            if not call.is_active:
                return
            handler.on_message(payload)
            self._driver.wake()
        if call.is_active:
            handler.on_half_close()
            self._driver.wake()

    async def _write(self, call: QueuedCall, handler: ServerStreamHandler, context: Any) -> None:
        """Writes responses until the call completes."""
        try:
            while (response := await call.responses.get()) is not None:
                await self._check_auth(context)
                message = b"".join(response)
                await context.write(message)
                if call.record_written(len(message)) and call.is_active:
                    handler.on_drain()
                    self._driver.wake()
        finally:
            if call.abandon(handler):
                self._driver.wake()
        if call.status[0] != codes.OK:
            await context.abort(_STATUS[call.status[0]], call.status[1])


class _Table(grpc.GenericRpcHandler):
    def __init__(self, transport: GrpcioTransport) -> None:
        self._transport = transport

    def service(self, details: Any) -> Any:
        return self._transport.handler(details.method)
