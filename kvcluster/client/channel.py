"""A gRPC channel: one HTTP/2 connection to one endpoint, with kvcluster.wire on an asyncio transport.

    open_channel --TCP--> --preface, SETTINGS--> USABLE --GOAWAY, drain()--> DRAINING (calls can finish) --> CLOSED
                                                   '--- lost, broken, silent, close() -------------------->'

All output of one event loop iteration is written to the socket at once. Only a request on an idle connection is written
immediately. Keepalive: if calls are in flight and the server has been silent for two intervals of KEEPALIVE_S, it is pinged.
If it stays silent for `ping_timeout_s`, by default a third interval, the connection is closed. (etcd rejects more than one
ping per 5 s, and pings without calls.)

Upstream: grpc-go's internal/transport/http2_client.go.
"""

from __future__ import annotations

import asyncio
import logging
import os
import ssl
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Protocol, cast

from kvcluster.client.endpoints import Endpoint
from kvcluster.client.errors import INTERNAL, RpcError, error_of
from kvcluster.client.tls_errors import explain_handshake_error, explain_rejection
from kvcluster.errors import ConnectionLostError
from kvcluster.support.sockets.dialing import dial_protocol
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.timeouts import response_timeout
from kvcluster.wire import CLIENT_LIMITS, ClientConnection, ClientStream, Outcome, WireLimits

log = logging.getLogger(__name__)

CONNECT_TIMEOUT_S = 2.0
"""The timeout of a connection attempt, as etcdctl's --dial-timeout."""
KEEPALIVE_S = 5.0
"""etcd's --grpc-keepalive-min-time. A server closes the connection of a client that pings more often."""
SILENT_INTERVALS_TO_PING = 2
"""With two intervals between pings, timer jitter cannot bring them below the server's minimum."""
PROBE_INTERVAL_S = 1.0
"""A member that is alive responds to a ping well within this time, unless it stalls."""
SILENT_PROBE_INTERVALS = 3
"""The number of intervals without data after which a probe fails.

Fewer would take a short stall for a failure; more would delay the failover.
"""
HEALTH_CHECK = "/grpc.health.v1.Health/Check"
AUTHENTICATE = "/etcdserverpb.Auth/Authenticate"

REQUIRE_LEADER = {"hasleader": "true"}
"""The metadata that makes a member without a leader reject a call, or close a stream (clientv3.WithRequireLeader)."""
FRAME_HEADER_BYTES = 9
TLS_ALERT = b"\x15\x03"
"""The first bytes of a TLS server's response to plaintext."""


class StreamReceiver(Protocol):
    """The callbacks for the messages and the end of a stream."""

    def on_message(self, payload: bytes) -> None: ...

    def on_end(self, error: Exception | None) -> None:
        """Called when the server or the connection closes the stream. `error` is None for the status OK."""


async def open_channel(
    endpoint: Endpoint,
    context: Any = None,
    metadata: Mapping[str, str] | None = None,
    *,
    timeout_s: float = CONNECT_TIMEOUT_S,
    limits: WireLimits = CLIENT_LIMITS,
) -> Channel:
    """Connects, and returns once the server has responded in HTTP/2.

    Args:
        endpoint: The server's address.
        context: An ssl.SSLContext for an https endpoint.
        metadata: gRPC metadata for every call. It is read at the time of each call.
        timeout_s: The connection timeout in seconds.
        limits: The limits of the HTTP/2 connection.

    Raises:
        ConnectionLostError: The connection failed or timed out.
    """
    loop = asyncio.get_running_loop()
    channel = Channel(endpoint, metadata, limits)
    try:
        async with response_timeout(timeout_s):
            if endpoint.path:
                await loop.create_unix_connection(lambda: channel, endpoint.path)
            else:
                tls = context if endpoint.is_tls else None
                await dial_protocol(lambda: channel, endpoint.host, endpoint.port, ssl=tls)
            await channel.handshake_done
    except BaseException as error:
        channel.handshake_done.cancel()  # nothing awaits it any more
        channel.close()
        if isinstance(error, TimeoutError):
            raise ConnectionLostError(f"{endpoint} did not respond within {timeout_s:g} s") from error
        if isinstance(error, UnicodeError):  # the host is not a valid domain name
            raise ConnectionLostError(f"{endpoint}: {error}") from error
        if endpoint.is_tls and isinstance(error, ssl.SSLError | ConnectionResetError):
            raise ConnectionLostError(explain_handshake_error(endpoint, context, error)) from error
        if endpoint.is_tls and isinstance(error, ConnectionLostError) and channel.connection.http2.error is None:
            raise ConnectionLostError(explain_rejection(endpoint, context)) from error
        if isinstance(error, OSError) and not isinstance(error, ConnectionLostError):
            # asyncio's own message repeats the address, but omits the cause.
            reason = os.strerror(error.errno) if error.errno and error.errno > 0 else error.strerror or str(error)
            raise ConnectionLostError(f"{endpoint}: {reason}") from error
        raise
    return channel


class Channel(asyncio.Protocol):
    """A connection to one endpoint. Create it with `open_channel`.

    Attributes:
        connection: Starts calls that complete with a callback, without a task or a future.
        after_read: Called once after each read from the socket.
        on_lost: Called with the reason when the connection is lost, but not after `close`.
        ping_timeout_s: How long a server may stay silent after a keepalive ping, before the connection is closed.
    """

    def __init__(
        self, endpoint: Endpoint, metadata: Mapping[str, str] | None = None, limits: WireLimits = CLIENT_LIMITS
    ) -> None:
        self.endpoint = endpoint
        self.metadata: Mapping[str, str] = {} if metadata is None else metadata
        self._loop = asyncio.get_running_loop()
        self.connection = ClientConnection(
            authority=endpoint.authority,
            scheme="https" if endpoint.is_tls else "http",
            limits=limits,
            on_output=self._schedule_flush,
        )
        self.after_read: Callable[[], object] | None = None
        self.on_lost: Callable[[str], object] | None = None
        self.ping_timeout_s = KEEPALIVE_S
        self._transport: asyncio.Transport | None = None
        self._flush_is_scheduled = False
        self._is_draining = False
        self._read_count = 0
        self._read_count_at_keepalive = 0
        self._silent_intervals = 0
        self._keepalive_timer: asyncio.TimerHandle | None = None
        self.handshake_done: asyncio.Future[None] = self._loop.create_future()
        self._preface = b""

    @property
    def is_usable(self) -> bool:
        """Whether new calls are accepted."""
        return not (self._is_draining or self.connection.is_closed or self.connection.is_draining)

    @property
    def is_closed(self) -> bool:
        return self.connection.is_closed

    async def call(self, path: str, payload: bytes, *, require_leader: bool = False) -> bytes:
        """Sends one request and returns the response. Cancelling the task cancels the call.

        Raises the error for a non-zero gRPC status, or ConnectionLostError.
        """
        future: asyncio.Future[bytes] = self._loop.create_future()
        metadata = self.metadata
        if path == AUTHENTICATE:  # the request for a new token must not carry the invalid one
            metadata = {name: value for name, value in metadata.items() if name != "token"}
        if require_leader:
            metadata = {**REQUIRE_LEADER, **metadata}
        # Like Nagle's algorithm: a request on an idle connection does not wait for others, which saves a turn of the loop.
        is_alone = not (self._flush_is_scheduled or self.connection.call_count)
        self._flush_is_scheduled |= is_alone
        try:
            stream = self.connection.call_unary(path, payload, partial(self._settle, future), metadata or None)
        finally:
            if is_alone:
                self._flush()
        try:
            return await future
        except asyncio.CancelledError:
            if stream is not None:
                stream.cancel()
            raise

    def _settle(self, future: asyncio.Future[bytes], outcome: Outcome) -> None:
        if future.done():
            return
        if outcome.ok:
            future.set_result(outcome.payload)
        else:
            future.set_exception(self._error(outcome))

    def _error(self, outcome: Outcome) -> Exception:
        if self.connection.is_closed or not outcome.was_sent:
            return ConnectionLostError(f"{self.endpoint}: {outcome.details}", maybe_sent=outcome.was_sent)
        return error_of(outcome.code, outcome.details)

    def open_stream(self, path: str, handler: StreamReceiver, metadata: Mapping[str, str]) -> ClientStream:
        """Opens a bidirectional stream. Raises ConnectionLostError if the channel accepts no more calls."""

        def on_message(payload: bytes) -> None:
            try:
                handler.on_message(payload)
            except Exception as cause:  # an invalid message must not break the connection's other calls
                log.exception("%s sent a message that cannot be decoded", self.endpoint)
                stream.cancel()
                handler.on_end(RpcError(f"a message that cannot be decoded: {cause!r}", code=INTERNAL))

        def on_end(outcome: Outcome) -> None:
            handler.on_end(None if outcome.ok else self._error(outcome))

        try:
            stream = self.connection.open_stream(path, on_message, on_end, {**metadata, **self.metadata})
        except ConnectionError as cause:
            raise ConnectionLostError(f"{self.endpoint}: {cause}") from cause
        return stream

    async def probe(self, interval_s: float | None = None) -> bool:
        """Returns whether the server sends any data soon. If it is silent for one interval, it is sent a request.

        The request is a gRPC health check, which a client may send more often than a ping. Any response counts.
        """
        read_count = self._read_count
        for silent_intervals in range(SILENT_PROBE_INTERVALS):
            if silent_intervals == 1:
                self.connection.call_unary(HEALTH_CHECK, b"", lambda outcome: None)
            await unpatched.sleep(interval_s or PROBE_INTERVAL_S)
            if self._read_count != read_count:
                return True
        return False

    async def wait_unresponsive(self) -> None:
        """Probes the server again and again, and returns once it has not responded."""
        while await self.probe():
            pass

    async def wait_responsive(self) -> None:
        """Returns when the server has sent any response to a health check, or the connection accepts no calls."""
        ended = asyncio.Event()
        self.connection.call_unary(HEALTH_CHECK, b"", lambda outcome: ended.set())
        await ended.wait()

    def drain(self) -> None:
        """Makes the channel unusable for new calls. It closes within KEEPALIVE_S after its last call has finished."""
        self._is_draining = True
        if not self.connection.call_count:
            self.close()

    def close(self) -> None:
        """Closes the connection immediately. Calls in flight fail."""
        self.on_lost = None
        self._abort()

    def _abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    # -- asyncio.Protocol -------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports are not asyncio.Transport subclasses
        self._keepalive_timer = self._loop.call_later(KEEPALIVE_S, self._keepalive)
        self._flush()

    def data_received(self, data: bytes) -> None:
        self._read_count += 1
        self._flush_is_scheduled = True  # it follows below, so the callbacks' calls need no further turn of the loop
        self.connection.receive(data)
        if self.after_read is not None:
            self.after_read()
        self._flush()
        is_drained = self.connection.is_draining and not self.connection.call_count
        if is_drained or self.connection.is_closed:  # a protocol error closes the connection
            self._abort()
        elif not self.handshake_done.done():
            self._check_preface(data)

    def _check_preface(self, data: bytes) -> None:
        """Detects HTTP/2 by a complete, valid frame. A TLS server's response to plaintext is shorter than a frame."""
        self._preface += data
        if self._preface.startswith(TLS_ALERT):
            self.handshake_done.set_exception(
                ConnectionLostError(f"{self.endpoint} speaks TLS, this connection does not")
            )
        elif len(self._preface) >= FRAME_HEADER_BYTES:
            self.handshake_done.set_result(None)
            self._preface = b""

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None  # calls may have been made in this loop iteration, and uvloop would raise on a write
        if self._keepalive_timer is not None:
            self._keepalive_timer.cancel()
        message = f"connection lost: {error}" if error is not None else "connection lost"
        protocol_error = self.connection.http2.error
        reason = (
            f"{self.endpoint} does not speak gRPC: {protocol_error.details}"
            if protocol_error is not None
            else f"{self.endpoint}: {message}"
        )
        if not self.handshake_done.done():
            may_need_tls = protocol_error is None and not (self.endpoint.is_tls or self.endpoint.path)
            hint = "; if the server uses TLS, use https://" if may_need_tls else ""
            self.handshake_done.set_exception(ConnectionLostError(reason + hint))
        self.connection.connection_lost(message)
        if self.on_lost is not None:
            self.on_lost(reason)

    def pause_writing(self) -> None:
        self.connection.http2.set_writable(False)

    def resume_writing(self) -> None:
        self.connection.http2.set_writable(True)
        self._flush()

    # -- internal ---------------------------------------------------------------------------------------------------

    def _schedule_flush(self) -> None:
        if not self._flush_is_scheduled:
            self._flush_is_scheduled = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_is_scheduled = False
        output = self.connection.take_output()
        if output and self._transport is not None and not self._transport.is_closing():  # uvloop would raise
            self._transport.write(b"".join(output))

    def _keepalive(self) -> None:
        """Pings a silent server, and closes the connection if it stays silent. Runs every KEEPALIVE_S."""
        if self._is_draining and not self.connection.call_count:
            self.close()
            return
        if self._read_count != self._read_count_at_keepalive or not self.connection.call_count:
            self._silent_intervals = 0
        else:
            self._silent_intervals += 1
        self._read_count_at_keepalive = self._read_count
        silent_since_ping_s = (self._silent_intervals - SILENT_INTERVALS_TO_PING) * KEEPALIVE_S
        if silent_since_ping_s >= self.ping_timeout_s:
            log.warning("%s did not respond to a ping; closing the connection", self.endpoint)
            self._abort()
            return
        if self._silent_intervals == SILENT_INTERVALS_TO_PING:
            self.connection.http2.ping(b"kvclient")
            # A server forgives a ping that follows a response. So no --grpc-keepalive-min-time disconnects this client.
            if self.connection.call_count < self.connection.http2.max_peer_streams:
                self.connection.call_unary(HEALTH_CHECK, b"", lambda outcome: None)
        self._keepalive_timer = self._loop.call_later(KEEPALIVE_S, self._keepalive)
