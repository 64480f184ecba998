"""The gRPC channel of all writers, readers and watchers. It follows outage_rule.py.

CONNECTED ──lost, GOAWAY──▶ WAITING (new calls are queued) ──an endpoint serves a read──▶ CONNECTED
    │                          └──the timeout──▶ the run is interrupted
    ├──silent, and another endpoint serves a read──▶ CONNECTED
    └──away from its own endpoint, which serves a read again──▶ CONNECTED (no call waits or fails)
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from functools import partial

from kvcluster.bench.channels.connections import BenchChannel, LoadError, UnaryConnection
from kvcluster.bench.channels.dialing import (
    RunContext,
    check_member,
    connect_once,
    connect_to_any,
    connect_when_serving,
)
from kvcluster.bench.channels.tokens import Done
from kvcluster.bench.driver import make_tasks
from kvcluster.bench.outage_rule import MIN_BACKOFF_S, SILENT_CHECKS, find_check_interval_s
from kvcluster.support.concurrency.tasks import race, run_all
from kvcluster.wire import Outcome

Adapter = Callable[[BenchChannel], UnaryConnection]
"""Returns what sends a call that is not an ordinary unary call over a connection."""


class ReconnectingChannel:
    """Takes over the connection `first`, and replaces it whenever its member fails. No server processes a call twice.

    Args:
        on_connected: Called with each connection before it gets calls, including `first`. It may raise LoadError.
        on_left: Called with a connection when the channel stops using it, except in `close`.
        returns: Whether the channel returns to the endpoint of `first` when that serves again.

    Attributes:
        current: The newest connection, which may be closed.
    """

    def __init__(
        self,
        context: RunContext,
        first: BenchChannel,
        on_connected: Callable[[BenchChannel], object] = lambda channel: None,
        on_left: Callable[[BenchChannel], object] = lambda channel: None,
        *,
        returns: bool = True,
    ) -> None:
        self.current = first
        self._context = context
        self._on_connected = on_connected
        self._on_left = on_left
        self._own_endpoint = first.endpoint_index
        self._returns = returns
        self._waiting: list[Callable[[], object]] | None = None
        """The calls that wait for a connection or a leader. They count as in flight, which bounds them."""
        self._draining: list[BenchChannel] = []
        self._left = asyncio.Event()
        self._reason = ""
        self._has_left_gracefully = False
        self._is_closed = False
        self._tasks = make_tasks(context.interrupt)
        self._use(first)
        self._tasks.start(self._stay_connected(), "reconnection")

    def call_unary(self, path: str, payload: bytes, done: Done, adapter: Adapter | None = None) -> None:
        """Starts a call as soon as there is a connection, and again if a GOAWAY refuses it."""
        if not self.is_ready():
            self.defer(partial(self.call_unary, path, payload, done, adapter))
            return
        channel = self.current

        def on_outcome(outcome: Outcome) -> None:
            if outcome.code and self.should_resend(channel, outcome):
                self.call_unary(path, payload, done, adapter)
            else:
                done(outcome)

        connection = channel.connection if adapter is None else adapter(channel)
        connection.call_unary(path, payload, on_outcome)

    async def call(self, path: str, payload: bytes) -> Outcome:
        """Sends one request and returns its outcome. Raises LoadError if no response arrives within the plan's timeout."""
        return await self.current.wait_for(partial(self.call_unary, path, payload), self._context.plan.timeout_s)

    def should_resend(self, channel: BenchChannel, outcome: Outcome) -> bool:
        """Returns whether a call that has failed on this connection belongs on the next one."""
        return channel.has_refused(outcome) and not self._is_closed

    async def wait_until_ready(self) -> None:
        """Returns when a reconnection that is under way has succeeded. If that fails, the run is interrupted instead."""
        if not self.is_ready():
            ready = asyncio.Event()
            self.defer(ready.set)
            await ready.wait()

    def is_ready(self) -> bool:
        """Returns whether calls may be started on `current`. If its server is shutting down, the channel leaves it."""
        if self.current.channel.connection.is_draining:
            self.leave(f"{self.current.channel.endpoint}: the server is going away")
        return self._waiting is None

    def defer(self, start_call: Callable[[], object]) -> None:
        """Calls a function when the channel is ready again."""
        assert self._waiting is not None
        self._waiting.append(start_call)

    def leave(self, reason: str) -> None:
        """Begins to reconnect. The member has failed, unless it sent a graceful GOAWAY and serves the next connection."""
        if self._left.is_set() or self._is_closed:
            return
        self._left.set()
        self._reason = reason
        self._waiting = self._waiting or []
        self._has_left_gracefully = self.current.ends_gracefully
        if not self._has_left_gracefully:
            self._context.member_failed(self.current.endpoint_index, reason)
        self._drain_current()

    def _drain_current(self) -> None:
        self._on_left(self.current)
        self.current.channel.on_lost = None
        # A server that shuts down still responds to the calls that it has accepted.
        self.current.channel.drain()
        self._draining = [old for old in (*self._draining, self.current) if not old.channel.is_closed]

    def wait_for_leader(self) -> None:
        """Queues new calls until a read has ended. Call it when another member has failed, which may have been the leader."""
        if self._waiting is None and not self._is_closed:
            self._waiting = []
            self._tasks.start(self._resume_after_read(self.current), "wait for a leader")

    def close(self) -> None:
        """Closes the connections. All calls fail."""
        self._is_closed = True
        self._tasks.cancel()
        for channel in (*self._draining, self.current):
            channel.close()
        self._resume()

    def _use(self, channel: BenchChannel) -> None:
        if self._is_closed:  # the cancellation reaches the tasks of a race a turn later
            channel.close()
            return
        self.current = channel
        self._left.clear()
        channel.channel.on_lost = self.leave
        try:
            if channel.channel.is_closed:
                raise LoadError(f"{channel.channel.endpoint}: connection lost")
            self._on_connected(channel)
        except LoadError as error:
            self.leave(str(error))
        else:
            self._resume()

    def _resume(self) -> None:
        waiting, self._waiting = self._waiting or [], None
        for start_call in waiting:
            start_call()

    async def _resume_after_read(self, channel: BenchChannel) -> None:
        with contextlib.suppress(LoadError):
            await check_member(self._context, channel)
        if channel is self.current and not self._left.is_set():
            self._resume()

    async def _stay_connected(self) -> None:
        plan = self._context.plan
        while True:
            waits = [self._wait_until_left()]
            if len(plan.endpoints) > 1:
                waits.append(self._leave_if_silent())
            if self._returns and self.current.endpoint_index != self._own_endpoint:
                waits.append(self._return_to_own_endpoint())
            await race(*waits)
            if not self._left.is_set():
                continue

            if self._has_left_gracefully:
                previous = self.current
                await race(self._renew(), self._wait_for_faster_endpoint())
                if self.current is not previous:
                    continue
                age_s = asyncio.get_running_loop().time() - previous.opened_s
                self._context.member_failed(previous.endpoint_index, self._reason, age_s)

            order = [*self._list_other_endpoints(), self.current.endpoint_index]
            try:
                self._use(await self._connect(self._reason, order))
            except LoadError as error:
                self._context.interrupt(str(error))
                return
            await asyncio.sleep(MIN_BACKOFF_S)  # a server that ends each stream at once must cause no busy loop

    async def _wait_until_left(self) -> None:
        await self._left.wait()

    async def _renew(self) -> None:
        """Tries the same endpoint, only once: a second attempt could reach a member that has restarted."""
        previous = self.current
        limits = previous.channel.connection.limits
        with contextlib.suppress(LoadError):
            channel = await connect_once(
                self._context, previous.endpoint_index, limits, tls_context=previous.tls_context
            )
            self._use(channel)

    async def _wait_for_faster_endpoint(self) -> None:
        """Applies the rule for a silent member to `_renew`. A server that shuts down may accept a connection and ignore it."""
        endpoint = self.current.endpoint_index
        while True:
            await asyncio.sleep(SILENT_CHECKS * find_check_interval_s(self._context.plan.timeout_s))
            if self._list_other_endpoints() and await self._has_alternative():
                self._abandon_calls(endpoint)
                return

    async def _return_to_own_endpoint(self) -> None:
        """Switches when the new connection is ready. The calls in flight end on the old one."""
        channel = await connect_when_serving(self._context, self._own_endpoint, self.current.tls_context)
        if self._left.is_set():
            channel.close()
            return
        self._drain_current()
        if self.current.channel.connection.call_count:
            self._tasks.start(self._close_if_silent(self.current), "check of the previous connection")
        self._use(channel)

    async def _close_if_silent(self, previous: BenchChannel) -> None:
        interval_s = find_check_interval_s(self._context.plan.timeout_s)
        while not previous.channel.is_closed:
            # If the current member is silent too, the calls may yet succeed.
            responds, current_responds = await run_all(
                previous.channel.probe(interval_s), self.current.channel.probe(interval_s)
            )
            if current_responds and not responds:
                previous.close()

    def _abandon_calls(self, endpoint: int) -> None:
        """Fails the calls that a silent member still has. A closed loop would wait for them until the timeout."""
        for previous in self._draining:
            if previous.endpoint_index == endpoint:
                previous.close()

    async def _leave_if_silent(self) -> None:
        """Returns when the member is silent while another one works. Leaving sooner would fail calls that may yet succeed."""
        channel, endpoint = self.current.channel, self.current.endpoint_index
        interval_s = find_check_interval_s(self._context.plan.timeout_s)
        while True:
            if await channel.probe(interval_s):
                continue
            if await race(channel.wait_responsive(), self._has_alternative()):
                if channel is self.current.channel:  # it may have returned to its own endpoint in this turn
                    self.leave(f"{channel.endpoint} stopped responding")
                self._abandon_calls(endpoint)
                return
            self.is_ready()  # a connection that is draining cannot be probed

    async def _has_alternative(self) -> bool:
        try:
            other = await self._connect("no response", self._list_other_endpoints())
        except LoadError:
            return False
        other.close()
        return True

    async def _connect(self, reason: str, endpoints: Sequence[int]) -> BenchChannel:
        limits = self.current.channel.connection.limits
        return await connect_to_any(self._context, reason, endpoints, limits, tls_context=self.current.tls_context)

    def _list_other_endpoints(self) -> list[int]:
        index = self.current.endpoint_index
        return [*range(index + 1, len(self._context.plan.endpoints)), *range(index)]
