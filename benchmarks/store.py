"""Measures the store under its heaviest loads, against etcd: `make bench NAME=store`.

    python -m benchmarks.store [--pairs N] [ROW ...]

Updates results/store.json and the table in benchmarks/README.md after each row. Rows that are not selected, or that
fail, keep their last results. All rows with five pairs take over twenty minutes on two idle cores.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from benchmarks import catch_up, knee, memory, restart, workloads
from benchmarks.pairs import describe_run, format_doubts, measure_on, read, write, write_table
from benchmarks.servers import Server, etcd_name, etcd_server, kvcluster_server

NAME = "store"
WORKLOADS = {work.name: work for work in workloads.WORKLOADS}


class Figure(NamedTuple):
    """The result of one server in one pair. It is a lower bound if the load tester could not find the server's limit."""

    value: float
    is_lower_bound: bool = False
    doubts: Sequence[str] = ()
    puts_per_s: float = 0.0
    """The load under which it was measured, if that differs between the servers."""


Pairs = Iterator[tuple[Figure, Figure]]
"""The figures of kvcluster and etcd in each pair."""


class Row(NamedTuple):
    """A row of the table. `measure` takes the number of pairs."""

    title: str
    unit: str
    measure: Callable[[int], Pairs]


def _on_new_servers(measure: Callable[[Server], Awaitable[Figure]], pairs: int, members: int = 1) -> Pairs:
    ours, etcd = partial(kvcluster_server, members), partial(etcd_server, members)
    for _ in range(pairs):
        yield measure_on(ours, measure), measure_on(etcd, measure)


def _restart_ms(pairs: int) -> Pairs:
    for ours, etcd in restart.measure_pairs(pairs):
        yield Figure(ours.ms), Figure(etcd.ms)


def _catch_up_ms(pairs: int) -> Pairs:
    for pair in catch_up.measure_pairs(pairs):
        ours, etcd = (Figure(run.ms, doubts=run.doubts, puts_per_s=run.puts_per_s) for run in pair)
        yield ours, etcd


async def _memory_mb(server: Server) -> Figure:
    return Figure(await memory.measure_keys(server))


async def _watched_puts_per_s(server: Server) -> Figure:
    figures = await workloads.measure(WORKLOADS["watch_keys"], server)
    return Figure(figures.throughput, doubts=figures.doubts)


async def _put_cpu_us(server: Server) -> Figure:
    figures = await workloads.measure(WORKLOADS["put_3"], server)
    return Figure(figures.server_cpu_us, doubts=figures.doubts)


async def _knee_puts_per_s(server: Server) -> Figure:
    curve = await knee.find_knee(server)
    return Figure(curve.knee or 0, curve.is_lower_bound, curve.doubts)


ROWS = {
    "restart": Row("restart with 1,000,000 keys, to the first response", "ms", _restart_ms),
    "catch_up": Row("a follower fetches 1,000,000 keys, under half the highest load", "ms", _catch_up_ms),
    "memory": Row("memory with 1,000,000 keys of 256 bytes", "MB", partial(_on_new_servers, _memory_mb)),
    "watched_puts": Row(
        "puts under 10,000 watchers of distinct keys", "puts/s", partial(_on_new_servers, _watched_puts_per_s)
    ),
    "three_members": Row("server CPU for a put, three members", "µs", partial(_on_new_servers, _put_cpu_us, members=3)),
    "knee": Row(knee.TITLE, "puts/s", partial(_on_new_servers, _knee_puts_per_s)),
}


def measure_row(row: Row, pairs: int) -> dict[str, Any]:
    """Measures a row, prints a line for each pair, and returns the row's entry of results/store.json."""
    print(f"{row.title}: {pairs} pairs with {etcd_name()}", flush=True)
    started_s = time.monotonic()
    figures = []
    for ours, etcd in row.measure(pairs):
        figures.append((ours, etcd))
        print(
            f"  after {time.monotonic() - started_s:.0f} s: ours {_format_median([ours], row.unit)}, "
            f"etcd {_format_median([etcd], row.unit)}, ratio {_format_ratio([(ours, etcd)])}",
            flush=True,
        )
    return {"run": f"{describe_run()}; {etcd_name()}", "pairs": figures}


def build_table(results: dict[str, Any]) -> str:
    """Builds the table of the rows that have results. Rows of different runs are grouped by date, host and etcd."""
    tables: dict[str, list[str]] = {}
    for name, row in ROWS.items():
        if name in results:
            tables.setdefault(results[name]["run"], []).append(_format_row(name, row, results[name]["pairs"]))
    header = ["| row | measurement | kvcluster | etcd | median ratio | pair ratios |", "|---|---|---|---|---|---|"]
    return "\n\n".join("\n".join([f"{run}.", "", *header, *lines]) for run, lines in tables.items())


def _format_row(name: str, row: Row, stored: list[list[Any]]) -> str:
    pairs = [(Figure(*ours), Figure(*etcd)) for ours, etcd in stored]
    ours, etcd = (_format_median(figures, row.unit) for figures in zip(*pairs, strict=True))
    doubts = format_doubts(doubt for pair in pairs for figure in pair for doubt in figure.doubts)
    return (
        f"| `{name}` | {row.title} | {ours} | {etcd} "
        f"| **{_format_ratio(pairs)}**{doubts} | {', '.join(_format_ratio([pair]) for pair in pairs)} |"
    )


def _format_median(figures: Sequence[Figure], unit: str) -> str:
    sign = "≥ " if any(figure.is_lower_bound for figure in figures) else ""
    puts_per_s = statistics.median(figure.puts_per_s for figure in figures)
    load = f" at {puts_per_s:,.0f} puts/s" if puts_per_s else ""
    return f"{sign}{statistics.median(figure.value for figure in figures):,.0f} {unit}{load}"


def _format_ratio(pairs: Sequence[tuple[Figure, Figure]]) -> str:
    """Formats the median of the pairs' ratios. A lower bound is a limit of the load tester, so it gives no ratio."""
    if any(figure.is_lower_bound for pair in pairs for figure in pair):
        return "no ratio"
    return f"{statistics.median(ours.value / etcd.value for ours, etcd in pairs):.2f}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"default: {' '.join(ROWS)}")
    parser.add_argument("--pairs", type=int, default=5)
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.rows if name not in ROWS]:
        parser.error(f"unknown row {unknown[0]}; the rows are {', '.join(ROWS)}")
    if arguments.pairs < 1:
        parser.error("--pairs must be at least 1")
    try:
        etcd_name()
    except RuntimeError as error:
        parser.error(str(error))
    results, failed = read(NAME) or {}, []
    for name in arguments.rows or ROWS:
        try:
            results[name] = measure_row(ROWS[name], arguments.pairs)
        except Exception:
            traceback.print_exc()
            failed.append(name)
            continue
        write(NAME, results)
        write_table(NAME, build_table(results))
    print(f"\n{build_table(results)}")
    if failed:
        print(f"failed: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
