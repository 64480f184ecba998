"""The gRPC channel of all writers, readers and watchers. It follows outage_rule.py.

    CONNECTED ──lost, GOAWAY──▶ WAITING (new calls are queued) ──an endpoint serves a read──▶ CONNECTED
        │                          └──the timeout──▶ the run is interrupted
        └──silent, and another endpoint serves a read──▶ CONNECTED

A read shows that there is a leader. A follower would forward writes to a dead one, and fail them only after 7 s.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from kvcluster import pb
from kvcluster.bench.connections import RANGE, BenchChannel, LoadError, build_tls_context, open_channels
from kvcluster.bench.driver import make_tasks
from kvcluster.bench.outage_rule import MIN_BACKOFF_S, Outage, find_check_interval_s
from kvcluster.bench.plan import Plan
from kvcluster.bench.tokens import Done
from kvcluster.support.process.tasks import race
from kvcluster.wire import CLIENT_LIMITS, WireLimits, codes

HEAD_START_S = 0.25
"""How long an endpoint is tried before the next one is tried too, as in Happy Eyeballs (RFC 8305)."""


class RunContext(Protocol):
    """What a channel needs from a DriverContext or a WorkerContext."""

    @property
    def plan(self) -> Plan: ...
    @property
    def interrupt(self) -> Callable[[str], object]: ...
    @property
    def member_failed(self) -> Callable[[int, str], object]: ...


class ReconnectingChannel:
    """Takes over the connection `first`, and replaces it whenever its member fails. It never sends a call twice.

    Args:
        on_connected: Called with each connection before it gets calls, including `first`. It may raise LoadError.
        on_left: Called when the channel stops using a connection, except in `close`.

    Attributes:
        current: The newest connection, which may be closed.
    """

    def __init__(
        self,
        context: RunContext,
        first: BenchChannel,
        on_connected: Callable[[BenchChannel], object] = lambda channel: None,
        on_left: Callable[[], object] = lambda: None,
    ) -> None:
        self.current = first
        self._context = context
        self._on_connected = on_connected
        self._on_left = on_left
        self._waiting: list[Callable[[], object]] | None = None
        """The calls that wait for a connection or a leader. They count as in flight, which bounds them."""
        self._draining: list[BenchChannel] = []
        self._left = asyncio.Event()
        self._reason = ""
        self._is_closed = False
        self._tasks = make_tasks(context.interrupt)
        self._use(first)
        self._tasks.start(self._stay_connected(), "reconnection")

    def call_unary(self, path: str, payload: bytes, done: Done) -> None:
        """Starts a call as soon as there is a connection."""
        if self.is_ready():
            self.current.connection.call_unary(path, payload, done)
        else:
            self.defer(partial(self.call_unary, path, payload, done))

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
        """Reports that the current member has failed, and begins to reconnect."""
        if self._left.is_set() or self._is_closed:
            return
        self._left.set()
        self._reason = reason
        self._waiting = self._waiting or []
        self._context.member_failed(self.current.endpoint_index, reason)
        self._on_left()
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
            await _read(self._context.plan, channel)
        if channel is self.current and not self._left.is_set():
            self._resume()

    async def _stay_connected(self) -> None:
        plan = self._context.plan
        while True:
            if len(plan.endpoints) > 1:
                await race(self._left.wait(), self._leave_if_silent())
            await self._left.wait()
            order = [*self._list_other_endpoints(), self.current.endpoint_index]
            try:
                self._use(await self._connect(self._reason, order))
            except LoadError as error:
                self._context.interrupt(str(error))
                return
            await asyncio.sleep(MIN_BACKOFF_S)  # a server that ends each stream at once must cause no busy loop

    async def _leave_if_silent(self) -> None:
        """Returns when the member is silent while another one works. Leaving sooner would fail calls that may yet succeed."""
        channel = self.current.channel
        interval_s = find_check_interval_s(self._context.plan.timeout_s)
        while True:
            if await channel.probe(interval_s):
                continue
            if await race(channel.wait_responsive(), self._has_alternative()):
                self.leave(f"{channel.endpoint} stopped responding")
                channel.close()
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
        return await connect_to_any(self._context.plan, reason, endpoints, limits, tls_context=self.current.tls_context)

    def _list_other_endpoints(self) -> list[int]:
        index = self.current.endpoint_index
        return [*range(index + 1, len(self._context.plan.endpoints)), *range(index)]


async def connect_to_any(
    plan: Plan,
    reason: str,
    endpoints: Sequence[int] = (),
    limits: WireLimits = CLIENT_LIMITS,
    *,
    tls_context: ssl.SSLContext | None = None,
) -> BenchChannel:
    """Returns a connection to the first endpoint that serves a read.

    Args:
        reason: Why a connection is needed, for the error.
        endpoints: The indexes of the endpoints, in the order of preference. By default, all.
        tls_context: That of an earlier connection. By default, a new one.

    Raises:
        LoadError: No endpoint has worked within the plan's timeout.
    """
    tls_context = tls_context or build_tls_context(plan)
    now = asyncio.get_running_loop().time
    outage = Outage(reason=reason, began_s=now(), timeout_s=plan.timeout_s)
    opened: dict[int, BenchChannel] = {}
    last_error = "no response"

    async def keep_trying(rank: int, index: int) -> int:
        nonlocal last_error
        await asyncio.sleep(rank * min(HEAD_START_S, find_check_interval_s(plan.timeout_s)))
        while True:
            try:
                (opened[index],) = await open_channels(plan, 1, offset=index, limits=limits, tls_context=tls_context)
                await _read(plan, opened[index])
            except LoadError as error:
                last_error = str(error)
            else:
                return index
            if index in opened:
                opened.pop(index).close()
            await asyncio.sleep(outage.find_backoff_s(now()))

    attempts = [keep_trying(rank, index) for rank, index in enumerate(endpoints or range(len(plan.endpoints)))]
    try:
        async with asyncio.timeout(outage.find_remaining_s(now())):
            winner = await race(*attempts)
        return opened.pop(winner)
    except TimeoutError:
        raise LoadError(outage.describe_timeout(last_error)) from None
    finally:
        for channel in opened.values():
            channel.close()


async def _read(plan: Plan, channel: BenchChannel) -> None:
    """Raises LoadError if the member is unavailable. Other errors will do, because the user may be allowed only to write."""
    request = pb.RangeRequest(key=plan.prefix.encode(), count_only=True, serializable=plan.consistency == "s")
    outcome = await channel.call(RANGE, request.SerializeToString(), plan.timeout_s)
    if outcome.code == codes.UNAVAILABLE:
        raise LoadError(f"{channel.channel.endpoint}: {outcome.details}")
