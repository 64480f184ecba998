"""Measures the store inside the process of its client, without sockets: `python -m benchmarks.embedded`

put_per_s, get_per_s   operations of 100 tasks on a store with one member: 1,000 keys, values of 256 bytes
turn_per_s             the same tasks with `asyncio.sleep(0)` instead of an operation: the limit that asyncio sets
three_ready_ms         the start of a store with three members
import_ms              `import kvcluster` in a new process

All but the last are measured on uvloop and on asyncio's own event loop, alternately, so that other load on the host
slows both down alike.
"""

from __future__ import annotations

import asyncio
import gc
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Any

import uvloop

from benchmarks.pairs import write
from kvcluster import AsyncCluster

TASKS, OPERATIONS, KEYS, ROUNDS, TURNS = 100, 500, 1000, 3, 3
LOOPS: tuple[tuple[str, Callable[[], asyncio.AbstractEventLoop]], ...] = (
    ("uvloop", uvloop.new_event_loop),
    ("asyncio", asyncio.new_event_loop),
)


async def _per_s(operation: Callable[[bytes], Awaitable[object]]) -> float:
    """Returns the operations per second, as the median of ROUNDS rounds."""
    keys = [b"key/%04d" % number for number in range(KEYS)]

    async def task(first: int) -> None:
        for number in range(first, first + OPERATIONS):
            await operation(keys[number % KEYS])

    rates = []
    for _ in range(ROUNDS):
        started = time.perf_counter()
        async with asyncio.TaskGroup() as group:
            for number in range(TASKS):
                group.create_task(task(number * 7))
        rates.append(TASKS * OPERATIONS / (time.perf_counter() - started))
    return statistics.median(rates)


async def _measure() -> dict[str, float]:
    value = b"x" * 256
    async with AsyncCluster(members=1, tune_gc=True) as cluster:
        client = cluster.client()
        found = {
            "put_per_s": await _per_s(lambda key: client.put(key, value)),
            "get_per_s": await _per_s(client.get),
            "turn_per_s": await _per_s(lambda key: asyncio.sleep(0)),
        }
    gc.collect()  # so that the members do not pay for the garbage of the first store
    started = time.perf_counter()
    async with AsyncCluster(members=3):
        found["three_ready_ms"] = (time.perf_counter() - started) * 1e3
    return found


def _import_ms() -> float:
    """Returns the time that `import kvcluster` takes in a new process."""
    code = "import time; t = time.perf_counter(); import kvcluster; print((time.perf_counter() - t) * 1e3)"
    return statistics.median(
        float(subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout)
        for _ in range(ROUNDS)
    )


def main() -> dict[str, Any]:
    summary: dict[str, Any] = {"work": "embedded", "python": platform.python_version(), "import_ms": _import_ms()}
    turns: dict[str, list[dict[str, float]]] = {name: [] for name, _ in LOOPS}
    for _ in range(TURNS):
        for name, loop in LOOPS:
            with asyncio.Runner(loop_factory=loop) as runner:
                turns[name].append(runner.run(_measure()))
    for name, measured in turns.items():
        found = summary[name] = {figure: statistics.median(turn[figure] for turn in measured) for figure in measured[0]}
        print(
            f"embedded on {name}: {found['put_per_s']:,.0f} puts/s, {found['get_per_s']:,.0f} gets/s, "
            f"three members ready in {found['three_ready_ms']:.1f} ms",
            flush=True,
        )
    write("embedded", summary)
    return summary


def table_rows(summary: dict[str, Any] | None) -> list[str]:
    """Returns the table rows for benchmarks/README.md."""
    if summary is None:
        return []
    rows = []
    for name, _ in LOOPS:
        found = summary[name]
        for title, figure in (("puts", "put_per_s"), ("gets", "get_per_s")):
            rows.append(f"| embedded, 1 member, 100 tasks on {name}: {title} | {found[figure]:,.0f}/s | | |")
    ready = summary["uvloop"]["three_ready_ms"]
    rows.append(f"| embedded, startup time, 3 members | {ready:.1f} ms | | |")
    import_ms = summary["import_ms"]
    rows.append(f"| `import kvcluster` | {import_ms:.1f} ms | | |")
    return rows


if __name__ == "__main__":
    main()
