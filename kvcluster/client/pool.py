"""A client's connection pool, with failover between endpoints.

There is one connection per endpoint, opened on demand. All calls use the current endpoint. After a failure,
`fail_over(channel)` moves on to the next endpoint, unless another call has already done so. Calls in flight on the old
connection continue; it is closed with the pool or by the server.

Upstream: client/v3/internal/resolver, with grpc-go's load balancer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from kvcluster.client.channel import Channel, open_channel
from kvcluster.client.endpoints import Endpoint
from kvcluster.client.errors import ClientClosedError
from kvcluster.errors import ConnectionLostError, WrongLoopError
from kvcluster.process.tasks import cancel_tasks


class ChannelPool:
    """The channels of one client. `len(pool)` is the number of endpoints."""

    def __init__(self, endpoints: Sequence[Endpoint], context: Any = None) -> None:
        """Creates a pool that is bound to the running event loop. `context` is an ssl.SSLContext for https endpoints."""
        self.loop = asyncio.get_running_loop()
        self.metadata: dict[str, str] = {}
        """The gRPC metadata of every call, which holds the auth token."""
        self._context = context
        self._endpoints = list(endpoints)
        self._channels: list[Channel | None] = [None] * len(self._endpoints)
        self._draining: list[Channel] = []
        self._connecting: dict[int, asyncio.Task[Channel]] = {}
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
            ConnectionLostError: The endpoint is unreachable. Nothing was sent, and the next endpoint is now current.
            ClientClosedError: The pool is closed.
            WrongLoopError: The pool was created in another event loop.
        """
        if asyncio.get_running_loop() is not self.loop:
            raise WrongLoopError
        if self._closed:
            raise ClientClosedError
        index = self._current
        channel = self._channels[index]
        if channel is not None and channel.is_usable:
            return channel
        connecting = self._connecting.get(index)
        if connecting is None:
            # A separate task: the first caller may be cancelled while others wait for the same connection.
            connecting = self.loop.create_task(open_channel(self._endpoints[index], self._context, self.metadata))
            self._connecting[index] = connecting
            connecting.add_done_callback(lambda task: self._connected(index, task))
        try:
            return await asyncio.shield(connecting)
        except ConnectionLostError:
            self._advance(index)
            raise
        except asyncio.CancelledError:
            if self._closed:
                raise ClientClosedError from None
            raise

    def _connected(self, index: int, task: asyncio.Task[Channel]) -> None:
        self._connecting.pop(index, None)
        if task.cancelled() or task.exception() is not None:
            return
        channel = task.result()
        if self._closed:
            channel.close()
            return
        previous = self._channels[index]
        if previous is not None:  # the server sent GOAWAY; calls in flight may still complete there
            self._draining = [draining for draining in (*self._draining, previous) if not draining.is_closed]
        self._channels[index] = channel

    def fail_over(self, channel: Channel) -> None:
        """Fails over to the next endpoint, unless `channel` no longer belongs to the current endpoint."""
        if self._channels[self._current] is channel:
            self._advance(self._current)

    def _advance(self, index: int) -> None:
        if self._current == index:
            self._current = (index + 1) % len(self._endpoints)

    async def close(self) -> None:
        """Closes all connections; calls in flight fail. Idempotent."""
        self._closed = True
        await cancel_tasks(self._connecting.values())
        for channel in (*self._channels, *self._draining):
            if channel is not None:
                channel.close()
        self._draining.clear()
        self._channels = [None] * len(self._endpoints)
