"""Compares two servers in paired, interleaved runs: kvcluster, etcd, kvcluster, etcd, …

The result is the median of the ratios of all pairs. Other load on the host changes the figures of a run, but it
changes those of the next run in the same way. Each run starts a new server.
"""

from __future__ import annotations

import asyncio
import datetime
import json
import platform
import statistics
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from benchmarks.servers import Opener, Server, etcd_name
from kvcluster.bench import Plan, run_plan

T = TypeVar("T")

README = Path(__file__).parent / "README.md"
RESULTS = README.with_name("results")


class Figures(NamedTuple):
    """The results of one run. A unit is an operation, or for watches a delivered event.

    Attributes:
        throughput: The units per second.
        server_cpu_us: The server's CPU time per unit.
        generator_share: The share of a core that each worker of the load generator needs. Above 0.9, the generator
            limits the throughput.
        doubts: The load tester's doubts about the run.
    """

    throughput: float
    server_cpu_us: float
    p50_ms: float
    p99_ms: float
    generator_share: float = 0.0
    doubts: Sequence[str] = ()


Measure = Callable[[Server], Awaitable[Figures]]


async def measure_plan(plan: Plan, *, by_puts: bool = False) -> Figures:
    """Runs the load generator. With `by_puts`, the units of a watch workload are puts, not delivered events."""
    result = (await run_plan(plan)).to_json()
    if result["outcome"] != "passed" or result["errors"]:
        raise RuntimeError(f"{plan.workload}: {result['error_messages'] or result['claims']}")
    cpu_s = sum(server["cpu_s"] for server in result["servers"])
    operations, throughput = result["operations"], result["throughput"]
    if by_puts:
        operations, throughput = result["watch"]["puts"], result["watch"]["puts_per_s"]
    latency = result["latency_ms"]
    return Figures(
        throughput,
        cpu_s / operations * 1e6,
        latency["p50"],
        latency["p99"],
        result["generator"]["cpu_share"],
        result["doubts"],
    )


def format_doubts(doubts: Iterable[str]) -> str:
    """Returns the remark that follows a ratio of doubtful runs, or "" if there are no doubts."""
    reasons = "; ".join(sorted(set(doubts)))
    return f" (doubtful: {reasons})" if reasons else ""


def measure_on(opener: Opener, measure: Callable[[Server], Awaitable[T]]) -> T:
    """Starts a server, measures it, and stops it."""
    with opener() as server:
        return asyncio.run(measure(server))  # type: ignore[arg-type]


def run_pairs(
    name: str,
    title: str,
    measure: Measure,
    pairs: int,
    ours: Opener,
    theirs: Opener,
) -> dict[str, Any]:
    """Measures the pairs, prints a line for each, and writes results/<name>.json."""
    rows: list[tuple[Figures, Figures]] = []
    print(f"{title}: {pairs} pairs with {etcd_name()}", flush=True)
    for number in range(1, pairs + 1):
        pair = measure_on(ours, measure), measure_on(theirs, measure)
        rows.append(pair)
        print(
            f"  pair {number}: ours {pair[0].throughput:10,.0f}/s   etcd {pair[1].throughput:10,.0f}/s   "
            f"ratio {pair[0].throughput / pair[1].throughput:.2f}   p99 {pair[0].p99_ms:.1f} / {pair[1].p99_ms:.1f} ms",
            flush=True,
        )
    summary = summarize(name, title, rows)
    write(name, summary)
    doubts = format_doubts(summary["doubts"])
    print(f"  median ratio {summary['ratio']:.2f}{doubts}; server CPU/op ratio {summary['cpu_ratio']:.2f}", flush=True)
    return summary


def read(name: str) -> dict[str, Any] | None:
    """Reads results/<name>.json. Returns None if it does not exist."""
    path = RESULTS / f"{name}.json"
    return json.loads(path.read_text()) if path.exists() else None


def write(name: str, summary: dict[str, Any]) -> None:
    """Writes results/<name>.json."""
    RESULTS.mkdir(exist_ok=True)
    (RESULTS / f"{name}.json").write_text(json.dumps(summary, indent=2) + "\n")


def write_table(name: str, table: str, path: Path | None = None) -> None:
    """Replaces the section of `path` (default: README) that begins with the line `<!-- NAME: begin -->`."""
    begin, end = f"<!-- {name}: begin -->", f"<!-- {name}: end -->"
    path = path or README
    readme = path.read_text()
    path.write_text(f"{readme.split(begin)[0]}{begin}\n{table}\n{end}{readme.split(end)[1]}")


def describe_run() -> str:
    """Returns today's date, the CPUs, and the versions of Python and the operating system."""
    return (
        f"{datetime.date.today().isoformat()}, {_cpu_model()}, CPython {platform.python_version()}, "
        f"{platform.system()} {platform.release().split('-')[0]}"
    )


def _cpu_model() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text().splitlines()
    except OSError:
        return platform.machine()
    names = [line.split(":", 1)[1].strip() for line in lines if line.startswith("model name")]
    return f"{len(names)} × {names[0]}" if names else platform.machine()


def summarize(name: str, title: str, rows: list[tuple[Figures, Figures]]) -> dict[str, Any]:
    def median(index: int, field: str) -> float:
        return statistics.median(getattr(row[index], field) for row in rows)

    fields = [field for field in Figures._fields if field != "doubts"]
    cpu_ratios = [a.server_cpu_us / b.server_cpu_us for a, b in rows if b.server_cpu_us]
    return {
        "work": name,
        "title": title,
        "pairs": len(rows),
        "python": platform.python_version(),
        "compared_with": etcd_name(),
        "ratio": statistics.median(a.throughput / b.throughput for a, b in rows),
        "ratios": [round(a.throughput / b.throughput, 3) for a, b in rows],
        "cpu_ratio": statistics.median(cpu_ratios) if cpu_ratios else 0.0,
        "doubts": sorted({doubt for row in rows for figures in row for doubt in figures.doubts}),
        "ours": {field: round(median(0, field), 3) for field in fields},
        "etcd": {field: round(median(1, field), 3) for field in fields},
    }
