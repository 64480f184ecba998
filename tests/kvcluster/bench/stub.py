"""A stub of etcd with a known delay and a known capacity, and an event loop that runs load tests on it in virtual time."""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any
from unittest import mock

from kvcluster import pb
from kvcluster.bench import Plan, Result, build_result
from kvcluster.bench.engine.preparation import prepared
from kvcluster.bench.worker import run_worker
from kvcluster.bench.workloads import count_processes
from kvcluster.support.concurrency.tasks import cancel_tasks
from kvcluster.wire.method import BIDI, UNARY, RpcMethod, ServiceCall
from kvcluster.wire.server import ServerConnection


@dataclass
class Queue:
    """Serves `capacity` items per second in order, and passes each on `delay_s` later.

    Attributes:
        pause: The start and the end of a time in which it serves nothing, in seconds after its first item.
        jitter_s: Returns a further delay of an item.
    """

    delay_s: float
    capacity: float = float("inf")
    pause: tuple[float, float] = (0.0, 0.0)
    jitter_s: Callable[[], float] = float
    _free_s: float = 0.0
    _first_s: float | None = None

    @property
    def latency_ms(self) -> float:
        """The latency of an item that does not wait."""
        return (self.delay_s + 1 / self.capacity) * 1e3

    def add(self, callback: Callable[[], object]) -> None:
        loop = asyncio.get_running_loop()
        if self._first_s is None:
            self._first_s = loop.time()
        start_s = max(self._free_s, loop.time())
        if self.pause[0] <= start_s - self._first_s < self.pause[1]:
            start_s = self._first_s + self.pause[1]
        self._free_s = start_s + max(1 / self.capacity, 1e-8)  # timers with the same time have no order
        loop.call_at(self._free_s + self.delay_s + self.jitter_s(), callback)


class Stub:
    """Puts, reads and keep-alives pass the queue `requests`. The event of a put then passes `events`, if there is one.

    Every watcher gets every event.
    """

    def __init__(self, requests: Queue, events: Queue | None = None) -> None:
        self._requests, self._events = requests, events
        self._revision = 1
        self._watch_ids = count()
        self._watchers: list[tuple[ServiceCall, int]] = []
        header = pb.ResponseHeader(revision=1)
        self._methods = {
            b"/etcdserverpb.KV/Put": RpcMethod(UNARY, self._put),
            b"/etcdserverpb.KV/Range": RpcMethod(UNARY, self._range),
            b"/etcdserverpb.KV/Txn": RpcMethod(UNARY, partial(self._respond, pb.TxnResponse(header=header, succeeded=True))),
            b"/etcdserverpb.Lease/LeaseGrant": RpcMethod(UNARY, partial(self._respond, pb.LeaseGrantResponse(ID=1))),
            b"/etcdserverpb.Lease/LeaseKeepAlive": RpcMethod(BIDI, partial(_stream, self._keep_alive)),
            b"/etcdserverpb.Watch/Watch": RpcMethod(BIDI, partial(_stream, self._watch)),
        }  # fmt: skip

    def accept(self, port: int = 0) -> asyncio.Protocol:
        """The protocol factory of the stub's server."""
        return _Connection(self._methods)

    def _respond(self, response: Any, call: ServiceCall, payload: bytes) -> None:
        self._requests.add(partial(call.respond, response.SerializeToString()))

    def _range(self, call: ServiceCall, payload: bytes) -> None:
        header = pb.ResponseHeader(revision=self._revision)
        self._respond(pb.RangeResponse(header=header, kvs=[pb.KeyValue(key=b"k")]), call, payload)

    def _keep_alive(self, call: ServiceCall, payload: bytes) -> None:
        self._requests.add(partial(call.send, pb.LeaseKeepAliveResponse(TTL=1).SerializeToString()))

    def _watch(self, call: ServiceCall, payload: bytes) -> None:
        watch_id = next(self._watch_ids)
        self._watchers = [(call, watch_id), *(watcher for watcher in self._watchers if watcher[0].is_active)]
        header = pb.ResponseHeader(revision=self._revision)
        call.send(pb.WatchResponse(header=header, watch_id=watch_id, created=True).SerializeToString())

    def _put(self, call: ServiceCall, payload: bytes) -> None:
        self._requests.add(partial(self._apply, call, pb.PutRequest.FromString(payload)))

    def _apply(self, call: ServiceCall, put: Any) -> None:
        self._revision += 1
        call.respond(pb.PutResponse(header=pb.ResponseHeader(revision=self._revision)).SerializeToString())
        publish = partial(self._publish, pb.KeyValue(key=put.key, value=put.value, mod_revision=self._revision))
        if self._events is None:
            publish()
        else:
            self._events.add(publish)

    def _publish(self, kv: Any) -> None:
        header = pb.ResponseHeader(revision=kv.mod_revision)
        for call, watch_id in self._watchers:
            call.send(pb.WatchResponse(header=header, watch_id=watch_id, events=[{"kv": kv}]).SerializeToString())


def _stream(on_message: Callable[[ServiceCall, bytes], None], call: ServiceCall) -> Any:
    ignore = dict.fromkeys(("on_half_close", "on_cancel", "on_drain"), lambda: None)
    return SimpleNamespace(on_message=partial(on_message, call), **ignore)


class _Connection(asyncio.Protocol):
    def __init__(self, methods: Any) -> None:
        self._grpc = ServerConnection(methods, on_output=partial(asyncio.get_running_loop().call_soon, self._flush))

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        self._flush()

    def data_received(self, data: bytes) -> None:
        self._grpc.receive(data)

    def connection_lost(self, error: Exception | None) -> None:
        self._grpc.connection_lost()

    def _flush(self) -> None:
        if output := self._grpc.take_output():
            self._transport.write(b"".join(output))


class _Pipe(asyncio.Transport):
    """One direction of a connection in memory."""

    def __init__(self, sender: asyncio.Protocol, receiver: asyncio.Protocol) -> None:
        super().__init__()
        self._ends = [sender, receiver]
        self._receiver = receiver

    def write(self, data: Any) -> None:
        asyncio.get_running_loop().call_soon(self._receiver.data_received, data)

    def is_closing(self) -> bool:
        return not self._ends

    def abort(self) -> None:
        while self._ends:
            asyncio.get_running_loop().call_soon(self._ends.pop().connection_lost, None)


class _SkippingSelector(selectors.SelectSelector):
    now_s = 1000.0

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "the load test waits for something that cannot happen"
        self.now_s += timeout
        return []


class _VirtualLoop(asyncio.SelectorEventLoop):
    """Skips every wait, and connects every client to the stub."""

    def __init__(self, stub: Stub) -> None:
        self._stub, self._skipper = stub, _SkippingSelector()
        super().__init__(self._skipper)

    def time(self) -> float:
        return self._skipper.now_s

    async def create_connection(self, protocol_factory: Any, *address: Any, **options: Any) -> Any:
        client, server = protocol_factory(), self._stub.accept(address[1])
        transport = _Pipe(client, server)
        client.connection_made(transport)
        server.connection_made(_Pipe(server, client))
        return transport, client


def in_virtual_time[T](stub: Stub, main: Awaitable[T]) -> T:
    """Runs a coroutine that uses `run_workers`. Computing takes no time, so the figures do not depend on the host."""
    loop = _VirtualLoop(stub)
    clock = SimpleNamespace(perf_counter=loop.time, perf_counter_ns=lambda: round(loop.time() * 1e9))
    with mock.patch("kvcluster.bench.workload.time", clock), asyncio.Runner(loop_factory=lambda: loop) as runner:
        return runner.run(main)  # type: ignore[arg-type]


class LocalChannel:
    """A WorkerChannel for workers that share one event loop. `progress` has the worker's reports."""

    def __init__(self, peers: list[LocalChannel]) -> None:
        self.is_ready = False
        self.progress: list[dict[str, float]] = []
        self._peers = peers
        self._inbox: asyncio.Queue[tuple[str, Any]] = asyncio.Queue()

    def send(self, kind: str, data: Any = None) -> None:
        if kind == "progress":
            self.progress.append(data)
        self.is_ready = self.is_ready or kind == "ready"
        for peer in self._peers:
            if kind == "broadcast" and peer is not self:
                peer._inbox.put_nowait(("message", data))
            elif kind == "ready" and all(other.is_ready for other in self._peers):
                peer._inbox.put_nowait(("go", 0.0))

    async def receive(self) -> tuple[str, Any]:
        return await self._inbox.get()


async def run_workers(plan: Plan, channels: list[LocalChannel] | None = None) -> Result:
    """Like `run_plan`, with all workers in this event loop. Their CPU time and throttling mean nothing, and are left out."""
    channels = [] if channels is None else channels
    channels += [LocalChannel(channels) for _ in range(count_processes(plan))]
    async with prepared(plan) as ready:
        workers = [asyncio.ensure_future(run_worker(ready, index, channel)) for index, channel in enumerate(channels)]
        try:
            results = await asyncio.gather(*workers)
        finally:  # if one worker cannot start, the others would wait for it for ever
            await cancel_tasks(workers)
    return build_result(plan, [replace(result, cpu_share=0.0, waited_share=0.0, cpu_quotas=()) for result in results])
