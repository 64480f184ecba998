"""The player's cluster as the members of the fixture, in an event loop that skips every wait.

Clients use Unix sockets, whose data can be read as soon as it is written. So the time never passes a message in flight.
"""

from __future__ import annotations

import asyncio
import contextlib
import selectors
import tempfile
from collections.abc import AsyncIterator, Coroutine, Mapping
from typing import Any

import grpc

from kvcluster import AsyncCluster
from kvcluster.client.channel import Channel, open_channel
from kvcluster.client.endpoints import parse_endpoints
from kvcluster.wire import ClientConnection, ClientStream, Outcome, parse_timeout
from tests.kvcluster.failover.player import StatusError
from tests.kvcluster.failover.table import CONNECTION_LOST, Fault, Role, Scenario

CODE_NAMES = {code.value[0]: code.name for code in grpc.StatusCode}


class _SkippingSelector(selectors.DefaultSelector):
    now_s = 0.0
    waits_for_thread = False

    def select(self, timeout: float | None = None) -> list[Any]:
        if self.waits_for_thread:
            return super().select(timeout)
        events = super().select(0)
        if not events:
            assert timeout is not None, "the test waits for something that cannot happen"
            self.now_s += timeout
        return events


class _VirtualLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._skipper = _SkippingSelector()
        super().__init__(self._skipper)

    def time(self) -> float:
        return self._skipper.now_s

    async def shutdown_default_executor(self, *args: Any, **kwargs: Any) -> None:
        """asyncio does this in a thread when the test has ended, and that thread needs real time."""
        self._skipper.waits_for_thread = True
        await super().shutdown_default_executor(*args, **kwargs)


def block_loop(duration_s: float) -> None:
    """Lets the time pass while the event loop runs nothing, as in a frozen process."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, _VirtualLoop)
    loop._skipper.now_s += duration_s


def in_virtual_time[T](main: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine. Computing takes no time, so durations do not depend on the host."""
    with asyncio.Runner(loop_factory=_VirtualLoop) as runner:
        return runner.run(main)


class WireStream:
    def __init__(self, connection: ClientConnection, path: str, metadata: Mapping[str, str]) -> None:
        self._connection = connection
        self._received: asyncio.Queue[bytes | StatusError] = asyncio.Queue()
        metadata = dict(metadata)
        timeout = metadata.pop("grpc-timeout", None)  # our client rejects this name, and has an argument instead
        timeout_s = None if timeout is None else parse_timeout(timeout.encode())
        try:
            self.wire: ClientStream = connection.open_stream(
                path, self._received.put_nowait, self._on_end, metadata, timeout_s=timeout_s
            )
        except ConnectionError:
            raise StatusError("UNAVAILABLE", CONNECTION_LOST) from None

    def _on_end(self, outcome: Outcome) -> None:
        message = CONNECTION_LOST if self._connection.is_closed else outcome.details
        self._received.put_nowait(StatusError(CODE_NAMES[outcome.code], message))

    async def write(self, request: bytes) -> None:
        if self.wire.is_open:
            self.wire.send(request)

    async def read(self) -> bytes:
        received = await self._received.get()
        if isinstance(received, StatusError):
            raise received
        return received


class WireConnection:
    """Our own gRPC client, because the threads of grpcio keep the real time."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel

    async def call(self, path: str, request: bytes, metadata: Mapping[str, str]) -> bytes:
        stream = self.open_stream(path, metadata)
        await stream.write(request)
        stream.wire.half_close()
        try:
            return await stream.read()
        finally:
            stream.wire.cancel()

    def open_stream(self, path: str, metadata: Mapping[str, str]) -> WireStream:
        return WireStream(self._channel.connection, path, metadata)


class Cluster:
    """The members of an AsyncCluster, by their roles. The faults are those that a user's test calls."""

    def __init__(self, etcd: AsyncCluster, leader: int) -> None:
        self.etcd = etcd
        self.numbers = {role: (leader + offset) % 3 for offset, role in enumerate(Role)}
        self._stops: list[asyncio.Task[None]] = []

    @contextlib.asynccontextmanager
    async def connect(self, role: Role) -> AsyncIterator[WireConnection]:
        (endpoint,) = parse_endpoints(self.etcd.urls[self.numbers[role]])
        with contextlib.closing(await open_channel(endpoint)) as channel:
            # The recording's client sends no pings, so it stays connected to a frozen member.
            channel._keepalive_timer.cancel()
            yield WireConnection(channel)

    async def inject(self, scenario: Scenario) -> None:
        for role in scenario.victims:
            member = self.numbers[role]
            match scenario.fault:
                case Fault.KILL:
                    await self.etcd.member(member).kill()
                case Fault.FREEZE:
                    await self.etcd.member(member).pause()
                case Fault.PARTITION:
                    await self.etcd.partition(member)
                case Fault.STOP:
                    # Like a signal, it returns before the member has stopped.
                    self._stops.append(asyncio.create_task(self.etcd.member(member).stop()))

    @contextlib.asynccontextmanager
    async def cutting_link(self, a: Role, b: Role) -> AsyncIterator[None]:
        (third,) = (number for role, number in self.numbers.items() if role not in (a, b))
        await self.etcd.partition([self.numbers[a], third], [third, self.numbers[b]])
        yield
        await self.etcd.heal()

    async def heal(self, scenario: Scenario) -> None:
        await asyncio.gather(*self._stops)
        for role in scenario.victims:
            member = self.numbers[role]
            match scenario.fault:
                case Fault.KILL | Fault.STOP:
                    await self.etcd.member(member).start()
                case Fault.FREEZE:
                    await self.etcd.member(member).resume()
                case Fault.PARTITION:
                    await self.etcd.heal()


@contextlib.asynccontextmanager
async def run_cluster(seed: int, *, fast_elections: bool = False) -> AsyncIterator[Cluster]:
    """Runs three members, by default with etcd's timeouts."""
    with tempfile.TemporaryDirectory() as directory:
        async with AsyncCluster(members=3, seed=seed, fast_elections=fast_elections) as etcd:
            for member in range(3):
                await etcd.listen(member, path=f"{directory}/{member}")
            yield Cluster(etcd, await etcd.wait_leader())
