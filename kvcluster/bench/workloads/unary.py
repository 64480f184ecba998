"""Runs every workload that consists of unary requests; each workload only supplies the requests and a check.

`source(caller number)` returns the path and the bytes of the next request. `check(caller number, response)` returns an error
message for an invalid response, or None.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from itertools import count
from random import Random

from kvcluster import pb
from kvcluster.bench.arrivals import Arrivals, Check, ClosedLoop, OpenLoop, Source, UnaryConnection
from kvcluster.bench.connections import BenchChannel, LoadError, open_channels
from kvcluster.bench.ownership import MARK, check_overwrites
from kvcluster.bench.plan import Plan
from kvcluster.bench.workload import BenchWorkload, WorkerContext
from kvcluster.support.process.tasks import race
from kvcluster.wire import Outcome

PUT = "/etcdserverpb.KV/Put"
RANGE = "/etcdserverpb.KV/Range"
TXN = "/etcdserverpb.KV/Txn"
CACHED_KEYS = 16_384
"""Number of keys, or requests without a value, that a worker keeps. It builds the others each time.

It covers the default key space (1,000) many times, and bounds the memory for millions of keys.
"""
FILL_AHEAD = 256
"""Enough concurrent puts to share the server's fsyncs, and few enough that none of them times out in its queue."""


class Unary(BenchWorkload):
    """A workload of unary requests.

    Args:
        fill: The puts that worker 0 sends once before the run.
        series: For a workload with several kinds of requests: the name of the series of each method path.
    """

    is_timed = True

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
        self._channels: list[BenchChannel] = []
        self._arrivals: Arrivals | None = None
        self._limit = 0
        """Number of operations to count; set when the warm-up is over."""

    async def prepare(self) -> None:
        plan, index = self._context.plan, self._context.index
        # Each worker opens its share of the connections, at least one; together they are spread over all endpoints.
        counts = [max(plan.worker_share(plan.conns, worker), 1) for worker in range(plan.workers)]
        self._channels = await open_channels(plan, counts[index], offset=sum(counts[:index]))
        if index == 0:  # the other workers write nothing until all are ready
            await check_overwrites(plan)
            await fill(self._channels[0].connection, self._fill)

    def connections(self) -> Sequence[UnaryConnection]:
        """Returns the connections that requests are sent on, one for each channel, in order."""
        return [channel.connection for channel in self._channels]

    async def run(self) -> None:
        context = self._context
        plan = self._context.plan
        connections = self.connections()
        if plan.rate:
            arrivals: Arrivals = OpenLoop(
                connections, self._source, context.recorder, rate=plan.rate / plan.workers, now=context.now,
                later=asyncio.get_running_loop().call_later, check=self._check, offset_s=context.index / plan.rate,
            )  # fmt: skip
        else:
            arrivals = ClosedLoop(
                connections, self._source, context.recorder, clients=max(plan.worker_share(plan.clients, context.index), 1),
                now=context.now, check=self._check,
            )  # fmt: skip
        self._arrivals = arrivals
        for channel, connection in zip(self._channels, connections, strict=True):
            channel.channel.on_lost = partial(arrivals.on_connection_lost, connection)
        arrivals.series = self._series
        arrivals.on_dead = context.interrupt
        arrivals.begin(self._limit)
        arrivals.start()
        await race(arrivals.finished.wait(), context.stop.wait())
        arrivals.stop()

    def begin(self) -> None:
        self._limit = self._context.plan.worker_share(self._context.plan.total, self._context.index)
        if self._arrivals is not None:
            self._arrivals.begin(self._limit)

    def finish(self) -> None:
        if self._arrivals is not None:
            self._arrivals.finish()
            asyncio.get_running_loop().call_later(self._context.plan.timeout_s, self._arrivals.abandon)

    async def close(self) -> None:
        for channel in self._channels:
            channel.close()


async def fill(connection: UnaryConnection, requests: Iterable[bytes], path: str = PUT) -> None:
    """Sends each request once, FILL_AHEAD at a time. Raises LoadError for the first that fails."""
    finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    remaining = iter(requests)
    in_flight = 0

    def send() -> None:
        nonlocal in_flight
        request = next(remaining, None)
        if request is not None:
            in_flight += 1
            connection.call_unary(path, request, done)
        elif not in_flight and not finished.done():
            finished.set_result(None)

    def done(outcome: Outcome) -> None:
        nonlocal in_flight
        in_flight -= 1
        if finished.done():
            return
        if outcome.code:
            finished.set_exception(LoadError(f"preparing keys: {outcome.details} (code {outcome.code})"))
        else:
            send()

    for _ in range(FILL_AHEAD):
        send()
    await finished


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
