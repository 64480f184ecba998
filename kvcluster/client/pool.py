"""A client's connection pool, with failover between endpoints.

There is one connection per endpoint, opened on demand. All calls use the current endpoint. After a failure,
`fail_over(endpoint)` moves on to the next endpoint, unless another call has already done so. Calls in flight on the old
connection continue.

A frozen member keeps its connections open, and a write that is sent to it has an unknown outcome. So an endpoint that
did not respond loses its connection, and failover skips it until it has completed the handshake of a new one.

A starting member accepts connections, but completes no handshake. After HEAD_START_S, it is skipped in the same way.

A single endpoint keeps its connection after a timeout, unless a probe shows that the connection has gone silent.

Upstream: client/v3/internal/resolver, with grpc-go's load balancer.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import Any

from kvcluster.client.channel import Channel, open_channel
from kvcluster.client.endpoints import Endpoint, TlsConfig, parse_endpoints
from kvcluster.client.errors import ClientClosedError
from kvcluster.errors import ConnectionLostError, WrongLoopError
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.errors import STORE_ERRORS, is_timeout
from kvcluster.support.security.tls import build_grpc_client_context
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.timeouts import response_timeout

log = logging.getLogger(__name__)

HEAD_START_S = 0.25
"""How long a call waits for a handshake if there are other endpoints: the Connection Attempt Delay of RFC 8305.

The handshake continues, so an endpoint that is only slow is used at its next turn.
"""


def build_pool(endpoints: str | Sequence[str], tls: TlsConfig) -> ChannelPool:
    """Returns a pool that has not connected yet. Raises ConfigError if an endpoint or a file is invalid."""
    parsed = parse_endpoints(endpoints, is_tls=any(tls))
    is_tls = any(endpoint.is_tls for endpoint in parsed)
    return ChannelPool(parsed, build_grpc_client_context(**tls._asdict()) if is_tls else None)


class ChannelPool:
    """The channels of one client. `len(pool)` is the number of endpoints."""

    def __init__(self, endpoints: Sequence[Endpoint], context: Any = None) -> None:
        """Creates a pool that is bound to the running event loop. `context` is an ssl.SSLContext for https endpoints."""
        self.loop = asyncio.get_running_loop()
        self.metadata: dict[str, str] = {}
        """The gRPC metadata of every call, which holds the auth token."""
        self.is_leader_in_doubt = False
        """Set by each failover, and cleared once the new endpoint has reached a leader (retry.py)."""
        self.write_timeout_s: float | None = None
        """How long a write that was sent waits for its response; None if it has no timeout of its own."""
        self._context = context
        self._endpoints = list(endpoints)
        self._channels: list[Channel | None] = [None] * len(self._endpoints)
        self._draining: list[Channel] = []
        # `_connected` and `_probed` give up the connection of a task that failed.
        self._tasks = Tasks(on_failure=lambda error: None, expected=STORE_ERRORS)
        self._connecting: dict[int, asyncio.Task[Channel]] = {}
        self._probes: dict[Channel, asyncio.Task[bool]] = {}
        self._unresponsive: set[int] = set()
        self._connect_errors: dict[int, BaseException] = {}
        """Why the last connection attempt failed, for each endpoint that has not connected since."""
        self._current = 0
        self._closed = False

    def __len__(self) -> int:
        return len(self._endpoints)

    @property
    def endpoint(self) -> Endpoint:
        """The current endpoint."""
        return self._endpoints[self._current]

    async def acquire(self) -> Channel:
        """Returns a connected channel to the current endpoint.

        Raises:
            ConnectionLostError: The endpoint is unreachable or slow. Nothing was sent, and the next endpoint is now current.
            ClientClosedError: The pool is closed.
            WrongLoopError: The pool was created in another event loop.
        """
        if asyncio.get_running_loop() is not self.loop:
            raise WrongLoopError
        if self._closed:
            await unpatched.sleep(0)  # a caller that retries at once must not block the event loop
            raise ClientClosedError
        index = self._current
        channel = self._channels[index]
        if channel is not None and channel.is_usable:
            return channel
        connecting = self._connect(index)
        try:
            if len(self._endpoints) > 1:
                await self._wait_head_start(index, connecting)
            return await asyncio.shield(connecting)
        except asyncio.CancelledError:
            if self._closed:
                raise ClientClosedError from None
            raise

    async def _wait_head_start(self, index: int, connecting: asyncio.Task[Channel]) -> None:
        """Waits for a connection attempt to end. After HEAD_START_S, it fails over and raises ConnectionLostError."""
        try:
            async with response_timeout(HEAD_START_S):
                await asyncio.wait([connecting])
        except TimeoutError as error:
            if not connecting.done():
                endpoint = self._endpoints[index]
                self.fail_over(endpoint, is_unresponsive=True)
                reason = self._connect_errors.get(index, f"{endpoint} did not respond")
                raise ConnectionLostError(str(reason)) from error

    def find_timeout(self) -> BaseException | None:
        """Returns the error of an endpoint whose last connection attempt timed out, if there is one."""
        return next(filter(is_timeout, self._connect_errors.values()), None)

    def _connect(self, index: int) -> asyncio.Task[Channel]:
        """Returns the task that connects to an endpoint. Callers share it, and it continues if they are cancelled."""
        connecting = self._connecting.get(index)
        if connecting is None:
            opening = open_channel(self._endpoints[index], self._context, self.metadata)
            connecting = self._tasks.start(opening, "connecting to the store")
            self._connecting[index] = connecting
            connecting.add_done_callback(lambda task: self._connected(index, task))
        return connecting

    def _connected(self, index: int, task: asyncio.Task[Channel]) -> None:
        self._connecting.pop(index, None)
        if task.cancelled():
            return
        if (error := task.exception()) is not None:
            self._connect_errors[index] = error
            if len(self._unresponsive) < len(self._endpoints):
                self.fail_over(self._endpoints[index], is_unresponsive=True)
            elif index == self._current:
                # All endpoints are down. A failover would reconnect to the others, and their failures would cause the next
                # failover, in a busy loop. The callers try them instead, with a backoff.
                self._current = (index + 1) % len(self._endpoints)
            return
        channel = task.result()
        if self._closed:
            channel.close()
            return
        if self.write_timeout_s is not None:  # closing a silent connection would end the wait of a write early
            channel.ping_timeout_s = max(channel.ping_timeout_s, self.write_timeout_s)
        previous = self._channels[index]
        if previous is not None:  # calls in flight may still complete there
            self._draining = [draining for draining in (*self._draining, previous) if not draining.is_closed]
        self._channels[index] = channel
        self._unresponsive.discard(index)
        self._connect_errors.pop(index, None)

    def fail_over(self, endpoint: Endpoint, *, is_unresponsive: bool = False) -> None:
        """Fails over to the next endpoint, if `endpoint` is still the current one.

        Args:
            endpoint: The endpoint that has failed.
            is_unresponsive: It sent no response at all, so it gets no more calls on its present connection.
        """
        if self._closed or len(self._endpoints) == 1:
            return
        index = self._endpoints.index(endpoint)
        if is_unresponsive:
            self._unresponsive.add(index)
            if (channel := self._channels[index]) is not None:
                channel.drain()
        if index == self._current:
            self.is_leader_in_doubt = True
            self._advance()

    def probe(self, endpoint: Endpoint) -> None:
        """Probes an endpoint's connection in the background, after a call was given up. If it is silent, it is replaced.

        The channel's keepalive would not notice that: it may ping only during a call, and the calls may all be short.
        """
        channel = self._channels[self._endpoints.index(endpoint)]
        if self._closed or channel is None or not channel.is_usable or channel in self._probes:
            return
        probing = self._tasks.start(channel.probe(), "probe of the store")
        self._probes[channel] = probing
        probing.add_done_callback(lambda task: self._probed(channel, task))

    def _probed(self, channel: Channel, task: asyncio.Task[bool]) -> None:
        del self._probes[channel]
        if task.cancelled() or (task.exception() is None and task.result()) or not channel.is_usable:
            return
        log.warning("%s did not respond to a health check; reconnecting", channel.endpoint)
        channel.drain()  # the member may only be stalled, and then the writes in flight still get their responses

    def _advance(self) -> None:
        """Moves to the next responsive endpoint, or else to the next one. Reconnects to those that it skips."""
        count = len(self._endpoints)
        others = [(self._current + step) % count for step in range(1, count)]
        for index in others:
            if index not in self._unresponsive:
                self._current = index
                return
            self._connect(index)
        self._current = others[0]

    async def close(self) -> None:
        """Closes all connections; calls in flight fail. Idempotent."""
        self._closed = True
        await self._tasks.stop()
        for channel in (*self._channels, *self._draining):
            if channel is not None:
                channel.close()
        self._draining.clear()
        self._channels = [None] * len(self._endpoints)
