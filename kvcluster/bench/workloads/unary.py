"""Runs every workload that consists of unary requests; each workload only supplies the requests and a check.

`source(caller number)` returns the path and the bytes of the next request. `check(caller number, response)` returns an error
message for an invalid response, or None.
"""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache, partial
from itertools import count
from random import Random

from kvcluster import pb
from kvcluster.bench.channels.connections import (
    PUT,
    RANGE,
    BenchChannel,
    LoadError,
    RevisionReader,
    UnaryConnection,
    open_channels,
)
from kvcluster.bench.channels.dialing import connect_to_any
from kvcluster.bench.channels.reconnecting import ReconnectingChannel
from kvcluster.bench.driver import make_tasks
from kvcluster.bench.engine.phases import PhaseRunner
from kvcluster.bench.observer import observe_member
from kvcluster.bench.ownership import MARK, check_overwrites
from kvcluster.bench.plan import Plan
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.workload import BenchWorkload, WorkerContext
from kvcluster.support.concurrency.tasks import race
from kvcluster.wire import Outcome

Source = Callable[[int], tuple[str, bytes]]
Check = Callable[[int, bytes], str | None]

TXN = "/etcdserverpb.KV/Txn"
CACHED_KEYS = 16_384
"""Number of keys, or requests without a value, that a worker keeps. It builds the others each time.

It covers the default key space (1,000) many times, and bounds the memory for millions of keys.
"""
MAX_IN_FLIGHT = 100_000
"""As in engine/phases.py, for the higher rates of these workloads: ten seconds of 10,000 requests per second."""
FILL_AHEAD = 256
"""Enough concurrent puts to share the server's fsyncs, and few enough that none of them times out in its queue."""


class Unary(BenchWorkload):
    """A workload of unary requests.

    Args:
        fill: The puts that worker 0 sends once before the run.
        series: For a workload with several kinds of requests: the name of the series of each method path.
    """

    def __init__(
        self,
        context: WorkerContext,
        unit: str,
        source: Source,
        *,
        check: Check | None = None,
        fill: Iterable[bytes] = (),
        series: Mapping[str, str] | None = None,
    ) -> None:
        self.unit = unit
        self._context = context
        self._source = source
        self._check = check
        self._fill = fill
        self._series = {}
        if series:
            context.recorder.headline = tuple(series.values())
            self._series = {path: context.recorder.series(name) for path, name in series.items()}
        self._channels: list[ReconnectingChannel] = []
        self._tasks = make_tasks(context.interrupt)
        self._revisions = RevisionReader()
        self._durability = context.durability
        self._linearizable_paths = (PUT, TXN) if context.plan.consistency == "s" else (PUT, TXN, RANGE)
        self._is_behind = False
        """Whether the last response on another path was below its floor. That is a follower's lag, or a loss."""
        self._succeeded: defaultdict[str, list[int]] = defaultdict(list)
        """The due times of the requests that the current read from a socket has completed, by method path."""
        plan = context.plan
        clients = max(plan.worker_share(plan.clients, context.index), 1)
        self._idle_callers = deque(range(clients), maxlen=clients)
        # In an open loop, each request has a caller of its own.
        self._take_caller = partial(next, count()) if plan.rate else self._idle_callers.popleft
        self._runner = PhaseRunner(
            context,
            context.recorder,
            self._send,
            rate=plan.rate / plan.workers,
            clients=clients,
            offset_s=context.index / plan.rate if plan.rate else 0.0,
            max_in_flight=MAX_IN_FLIGHT,
            draw_series=self._draw_series,
        )

    async def prepare(self) -> None:
        plan, index = self._context.plan, self._context.index
        # Each worker opens its share of the connections, at least one; together they are spread over all endpoints.
        counts = [max(plan.worker_share(plan.conns, worker), 1) for worker in range(plan.workers)]
        for channel in await open_channels(plan, counts[index], offset=sum(counts[:index])):
            self._channels.append(ReconnectingChannel(self._context, channel, self._on_connected, self._on_left))
        if index == 0:  # the other workers write nothing until all are ready
            await check_overwrites(plan)
            tls_context = self._channels[0].current.tls_context
            for endpoint in range(sum(counts), len(plan.endpoints)):
                self._tasks.start(observe_member(self._context, endpoint, tls_context), "observer of a member")
            filling = fill(self._channels[0], self._fill, on_success=self._durability.record_write)
            self._durability.acknowledge(await race(filling, self._fail_when_stopped()))

    async def _fail_when_stopped(self) -> int:
        await self._context.stop.wait()
        raise LoadError(self._context.interrupted or "the run was stopped before it began")

    async def run(self) -> None:
        context, plan = self._context, self._context.plan
        if plan.warm_up_s:
            end_s = context.now() + plan.warm_up_s
            await self._runner.run(seconds=plan.warm_up_s)
            # An open loop ends with its last response. The workers must begin together, to take turns.
            await race(asyncio.sleep(end_s - context.now()), context.stop.wait())
            if context.stop.is_set():  # the errors of the warm-up say why the run has stopped
                return
            context.begin_measurement()
        total = plan.worker_share(plan.total, context.index)
        await self._runner.run(total=total or math.inf, seconds=plan.limit_s or math.inf)
        try:
            await race(self._check_recovery(), context.stop.wait())
        except LoadError as error:
            context.interrupt(str(error))

    async def _check_recovery(self) -> None:
        """After a final outage or old revision, waits for a new connection, which shows lost writes. Raises LoadError."""
        if self._context.recorder.ends_with_errors():
            channel = await connect_to_any(self._context, "the last request failed")
            channel.close()
        elif self._is_behind:
            channel = await connect_to_any(self._context, "the last response had an old revision")
            channel.close()
        for reconnecting in self._channels:
            await reconnecting.wait_until_ready()

    def _on_left(self, channel: BenchChannel) -> None:
        """Ends the streams of a connection that gets no more calls."""

    def _on_connected(self, channel: BenchChannel) -> None:
        channel.channel.after_read = self._report_successes

    def _draw_series(self) -> Recorder | None:
        if not self._series:
            return None
        path, _ = self._source(0)
        return self._series[path]

    def _send(self, due_times_ns: range) -> None:
        channels = self._channels
        for due_ns in due_times_ns:
            caller = self._take_caller()
            path, payload = self._source(caller)
            done = partial(self._on_outcome, caller, due_ns, path, payload, self._durability.floor)
            channels[caller % len(channels)].call_unary(path, payload, done)

    def _check_revision(self, path: str, revision: int, floor: int) -> None:
        """Checks every response, because a proxy keeps our connections while the store behind it restarts."""
        if path in self._linearizable_paths:
            if loss := self._durability.check(revision, floor):
                self._context.interrupt(loss)
        elif not floor:  # a workload without writes relies on the data that it has found
            self._durability.acknowledge(revision)
        else:
            self._is_behind = 0 < revision < floor

    def _on_outcome(self, caller: int, due_ns: int, path: str, request: bytes, floor: int, outcome: Outcome) -> None:
        self._idle_callers.append(caller)
        error = None
        if outcome.code:
            error = f"{outcome.details or 'no message'} (code {outcome.code})"
        else:
            revision = self._revisions.read(outcome.payload)
            self._check_revision(path, revision, floor)
            if self._check is not None:
                error = self._check(caller, outcome.payload)
            # A transaction whose comparison was false has written nothing, and its check returns an error.
            if error is None and path in (PUT, TXN):
                self._durability.record_write(revision, path, request)
        if error is None:
            self._context.recorder.moved_bytes += len(request) + len(outcome.payload)
            self._succeeded[path].append(due_ns)
        else:
            self._report_successes()  # only the errors after the last success are final
            self._runner.fail(error, due_ns, series=self._series.get(path))

    def _report_successes(self) -> None:
        while self._succeeded:
            path, due_times_ns = self._succeeded.popitem()
            self._runner.succeed(due_times_ns, self._series.get(path))

    async def close(self) -> None:
        for channel in self._channels:
            channel.close()
        await self._tasks.stop()


async def fill(
    connection: UnaryConnection,
    requests: Iterable[bytes],
    path: str = PUT,
    *,
    on_success: Callable[[int, str, bytes], object] = lambda revision, path, request: None,
) -> int:
    """Sends each request once, FILL_AHEAD at a time, and returns the highest revision. Raises LoadError if one fails.

    `on_success` gets the revision, the path and the bytes of each request that has succeeded.
    """
    finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    remaining = iter(requests)
    reader = RevisionReader()
    in_flight = revision = 0

    def send() -> None:
        nonlocal in_flight
        request = next(remaining, None)
        if request is not None:
            in_flight += 1
            connection.call_unary(path, request, partial(done, request))
        elif not in_flight and not finished.done():
            finished.set_result(None)

    def done(request: bytes, outcome: Outcome) -> None:
        nonlocal in_flight, revision
        in_flight -= 1
        if finished.done():
            return
        if outcome.code:
            finished.set_exception(LoadError(f"preparing keys: {outcome.details} (code {outcome.code})"))
        else:
            request_revision = reader.read(outcome.payload)
            on_success(request_revision, path, request)
            revision = max(revision, request_revision)
            send()

    for _ in range(FILL_AHEAD):
        send()
    await finished
    return revision


def make_key(plan: Plan, number: int) -> bytes:
    """Builds a key from plan.prefix and a number, zero-padded to key_size."""
    return b"%s%0*d" % (plan.prefix.encode(), plan.count_key_digits(plan.key_space_size), number)


def draw_keys(plan: Plan, index: int, build: Callable[[Plan, int], bytes] = make_key) -> Iterator[bytes]:
    """Returns an endless iterator over the keys of a worker's requests, or over what `build` makes of their numbers."""
    return map(lru_cache(CACHED_KEYS)(partial(build, plan)), _key_numbers(plan, index))


def _key_numbers(plan: Plan, index: int) -> Iterator[int]:
    """Returns numbers from the whole key space: in order from the worker's own offset, or seeded random."""
    size = plan.key_space_size
    if plan.sequential_keys:
        return (number % size for number in count(index * size // plan.workers))
    random = Random(f"{plan.seed} {index}").random
    return (int(random() * size) for _ in count())


def make_value(plan: Plan) -> bytes:
    """Returns random bytes and the mark of a load test. The value is never shorter than that mark."""
    return Random(plan.seed).randbytes(max(plan.val_size - len(MARK), 0)) + MARK


class Template:
    """Builds requests that differ only in the key, by inserting it into a serialized request. Keys have a fixed length."""

    def __init__(self, build: Callable[[bytes], bytes], key_bytes: int) -> None:
        sample = b"\x01" * key_bytes
        self._chunks = build(sample).split(sample)
        if len(self._chunks) < 2:
            raise ValueError("the request does not contain its key")

    def fill(self, key: bytes) -> bytes:
        return key.join(self._chunks)


def put_template(plan: Plan) -> Template:
    """Returns the template of puts, which all have the same value."""
    value = make_value(plan)
    return Template(lambda key: pb.PutRequest(key=key, value=value).SerializeToString(), len(make_key(plan, 0)))
