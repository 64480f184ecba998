"""How the costs of the store grow with the number of keys and of watchers.

The CPU time of an operation should be constant, or grow with the logarithm of the number, which is a straight line in the plot.
"""

from __future__ import annotations

import asyncio
import os

from benchmarks.case import Case, Curve, Figures, Side
from benchmarks.load import PUTS, STRIDE, call_all, run_load
from benchmarks.servers import Server, etcd_name, rss_mb, start_store
from kvcluster import PutOp, connect
from kvcluster.bench import Plan

CPU = "µs of CPU"
RANGE_KEYS = 100
KEYS = (1_000, 10_000, 100_000, 1_000_000)
PUT = Curve("put", CPU, "keys", KEYS)
GET = Curve("get", CPU, "keys", KEYS)
RANGE = Curve(f"range of {RANGE_KEYS} keys", CPU, "keys", KEYS)
MEMORY = Curve("memory", "MB", "keys", KEYS)
WATCHED_PUT = Curve("put that one watcher receives", CPU, "watchers", (50, 500, 5_000, 50_000))

OPERATIONS = 10_000
PUTS_PER_TXN = 100
MAX_STREAMS = 100


def build_key(number: int) -> bytes:
    return b"/growth/%08d" % number


async def measure_keys(server: Server, keys: int, existing: int, operations: int) -> Figures:
    """Raises the number of keys from `existing` to `keys`, and measures the operations at that size."""
    value = os.urandom(PUTS.val_size)
    async with await connect(f"http://{server.endpoint}") as client:

        async def fill(first: int) -> None:
            await client.txn(success=[PutOp(build_key(first + offset), value) for offset in range(PUTS_PER_TXN)])

        async def get(number: int) -> None:
            response = await client.get(build_key(number * STRIDE % keys))
            assert response.kv is not None

        async def get_range(number: int) -> None:
            first = number * STRIDE % (keys - RANGE_KEYS)
            response = await client.range(build_key(first), build_key(first + RANGE_KEYS))
            assert response.count == RANGE_KEYS

        async def put(number: int) -> None:
            await client.put(build_key(number * STRIDE % keys), value)

        await call_all(fill, range(existing, keys, PUTS_PER_TXN), server.pids)
        return {
            MEMORY.figure(keys): rss_mb(server.pids),
            GET.figure(keys): await call_all(get, range(operations), server.pids),
            RANGE.figure(keys): await call_all(get_range, range(operations // 5), server.pids),
            PUT.figure(keys): await call_all(put, range(operations), server.pids),
        }


def measure(side: Side) -> Figures:
    points = 1 if side.is_quick else len(KEYS)
    operations = 200 if side.is_quick else OPERATIONS
    figures: Figures = {}

    # One store grows from size to size.
    with start_store(side.packages) as server:
        existing = 0
        for keys in KEYS[:points]:
            figures |= asyncio.run(measure_keys(server, keys, existing, operations))
            existing = keys

    # Each watcher has its own key. So a put is one event, and the cost of an event is that of a put.
    with start_store(side.packages) as server:
        for watchers in WATCHED_PUT.sizes[:points]:
            streams = min(watchers, MAX_STREAMS)
            plan = Plan(
                workload="watch",
                conns=PUTS.conns,
                clients=PUTS.clients,
                streams=streams,
                watch_per_stream=watchers // streams,
                watched="key",
                watched_keys=watchers,
                put_total=operations,
                warm_up_s=0,
            )
            figures[WATCHED_PUT.figure(watchers)] = run_load(server, plan).cpu_us
    return figures


CASE = Case(
    "growth-store",
    "How do the costs of the store grow with keys and watchers?",
    measure,
    etcd_name,
    curves=[PUT, GET, RANGE, WATCHED_PUT, MEMORY],
    pairs=1,
)
