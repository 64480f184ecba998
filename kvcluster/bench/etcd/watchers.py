"""The connections of one worker's watchers. If a member fails, its streams resume on the next connection."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial

from kvcluster.bench.channels.connections import BenchChannel, LoadError, open_channels
from kvcluster.bench.channels.dialing import connect_to_any
from kvcluster.bench.channels.reconnecting import ReconnectingChannel
from kvcluster.bench.driver import Deliveries, DriverContext, Watcher, make_tasks
from kvcluster.bench.etcd.codec import Codec
from kvcluster.bench.etcd.stream import StreamContext, WatchStream
from kvcluster.bench.model import Watchers
from kvcluster.support.concurrency.tasks import run_all
from kvcluster.wire import CLIENT_LIMITS, Outcome, Pipeline, codes

SLOW_WINDOW_BYTES = 256 * 1024
"""The HTTP/2 window of a slow stream. It is small, so that the backlog is in the server and not in the load tester."""
REOPEN_S = 0.1
"""The backoff after the server has ended a slow stream, so that a server that ends each one causes no busy loop."""
RESUMABLE_CODES = (codes.UNAVAILABLE, codes.INTERNAL)
"""As in clientv3 (isHaltErr). An etcd with TLS that shuts down ends its streams without trailers, which is INTERNAL."""
CONFIRMATIONS_PER_S = 1000
"""A server may take longer than the plan's timeout for many watchers, if it confirms at least this many in a second."""


class EtcdWatchers:
    """A driver.WatchGroup. `read_revision` returns the server's current revision.

    Attributes:
        channels: The open connections, by their number in the whole group.
    """

    def __init__(
        self,
        context: DriverContext,
        group: Watchers,
        watchers: Sequence[Watcher],
        deliveries: Deliveries,
        codec: Codec,
        read_revision: Callable[[], Awaitable[int]],
    ) -> None:
        self.channels: dict[int, ReconnectingChannel] = {}
        self._context = context
        self._group = group
        self._watchers = watchers
        self._read_revision = read_revision
        self._shared = StreamContext(
            group=group, codec=codec, deliveries=deliveries, on_confirmed=self._on_confirmed, on_error=self._on_error
        )
        self._layout: dict[int, list[Sequence[Watcher]]] = {}
        """The watchers of each stream, by the number of its connection."""
        for first in range(0, len(watchers), group.per_stream):
            stream_number = watchers[first].number // group.per_stream
            number = stream_number * min(group.conns, group.streams) // group.streams
            self._layout.setdefault(number, []).append(watchers[first : first + group.per_stream])
        self._streams: dict[int, list[WatchStream]] = {}
        self._is_preparing = group.connected
        """Whether `connect` runs before the test. An unreachable member then is an error, and not an outage."""
        self._read_rate: float | None = None
        self._tasks = make_tasks(context.interrupt)
        self._confirmed: asyncio.Future[None] | None = None
        """It exists while `connect` waits for the confirmations."""
        self._awaited: list[Watcher] = []
        """The watchers that `connect` has not found confirmed yet."""

    async def connect(self) -> None:
        plan = self._context.plan
        # The watchers name their first revision, because the header of a proxy's confirmation need not have the store's.
        if not self._watchers[0].revision:
            revision = await self._read_revision()
            for watcher in self._watchers:
                watcher.start_after(revision)

        self._awaited = []
        self._confirmed = confirmed = asyncio.get_running_loop().create_future()
        try:
            await run_all(*map(self._open_connection, self._layout))
        except LoadError:
            confirmed.cancel()
            raise
        self._is_preparing = False
        if self._group.progress_request_s:
            self._tasks.start(self._request_progress(), "progress requests")
        if self._read_rate is not None:  # a slow stream reads its confirmations slowly, too
            confirmed.cancel()
            return
        try:
            async with asyncio.timeout(max(plan.timeout_s, len(self._watchers) / CONFIRMATIONS_PER_S)):
                await confirmed
        except TimeoutError:
            count = sum(1 for watcher in self._watchers if watcher.is_confirmed)
            raise LoadError(f"{count} of {len(self._watchers)} watchers were confirmed in time") from None

    def disconnect(self, *, relist: bool = False) -> None:
        self._tasks.cancel()
        for number in list(self.channels):
            self._close_connection(number)

    def throttle(self, read_rate: float | None) -> None:
        self._read_rate = read_rate
        for stream in self._all_streams():
            stream.throttle(read_rate)

    def _all_streams(self) -> list[WatchStream]:
        return [stream for streams in self._streams.values() for stream in streams]

    async def _open_connection(self, number: int) -> None:
        actions = {incident.action for incident in self._context.model.incidents if incident.affects(self._group)}
        limits = CLIENT_LIMITS
        if self._group.read_rate is not None or "slow" in actions:
            limits = replace(CLIENT_LIMITS, stream_window_bytes=SLOW_WINDOW_BYTES)
        try:
            (channel,) = await open_channels(self._context.plan, 1, offset=number, limits=limits)
        except LoadError as error:
            if self._is_preparing:
                raise
            channel = await connect_to_any(self._context, str(error), limits=limits)
        self.channels[number] = ReconnectingChannel(
            self._context,
            channel,
            partial(self._open_streams, number),
            lambda previous: self._close_streams(number),
            returns=False,  # moving a healthy watch would add to the latency of its events
        )

    def _open_streams(self, number: int, channel: BenchChannel) -> None:
        Pipeline(channel.channel.connection)
        channel.channel.after_read = self._shared.deliveries.end_turn
        streams = self._streams[number] = []
        endpoint = str(channel.channel.endpoint)
        for watchers in self._layout[number]:
            try:
                streams.append(WatchStream(self._shared, channel, watchers, partial(self._on_end, number)))
            except ConnectionError as error:
                raise LoadError(f"{channel.channel.endpoint}: {error}") from error
            streams[-1].throttle(self._read_rate)
            for watcher in watchers:
                watcher.endpoint = endpoint

    def _close_streams(self, number: int) -> None:
        for stream in self._streams.pop(number, ()):
            stream.close()
        for watchers in self._layout[number]:
            for watcher in watchers:
                watcher.is_confirmed = False

    def _close_connection(self, number: int) -> None:
        self._close_streams(number)
        self.channels.pop(number).close()

    async def _request_progress(self) -> None:
        while True:
            await asyncio.sleep(self._group.progress_request_s)
            for stream in self._all_streams():
                stream.request_progress()

    def _on_confirmed(self) -> None:
        if self._confirmed is None or self._confirmed.done():
            return
        while self._awaited and self._awaited[-1].is_confirmed:
            self._awaited.pop()
        if not self._awaited:  # a stream may have ended since its confirmation
            self._awaited = [watcher for watcher in self._watchers if not watcher.is_confirmed]
        if not self._awaited:
            self._confirmed.set_result(None)

    def _fail_connect(self, message: str) -> bool:
        """Lets `connect` fail, if it is waiting. Returns whether it was."""
        if self._confirmed is None or self._confirmed.done():
            return False
        self._confirmed.set_exception(LoadError(message))
        return True

    def _on_error(self, message: str) -> None:
        if not self._fail_connect(message):
            self._context.fail(message)

    def _on_end(self, number: int, outcome: Outcome) -> None:
        reason = f"a watch stream ended: {outcome.details} (code {outcome.code})"
        if outcome.code in RESUMABLE_CODES:
            channel = self.channels[number]
            channel.leave(f"{channel.current.channel.endpoint}: {outcome.details}")
        elif self._read_rate is not None:  # etcd's grpc-proxy ends the stream of a slow watcher
            self._context.count("terminated")
            self._close_connection(number)
            self._tasks.start(self._reopen(number), "reconnection of the watchers")
        elif not self._fail_connect(reason):
            self._context.interrupt(reason)

    async def _reopen(self, number: int) -> None:
        await asyncio.sleep(REOPEN_S)
        try:
            await self._open_connection(number)
        except LoadError as error:
            self._context.interrupt(str(error))
