"""Measures the store under its hardest loads, beside etcd: `make bench-store`.

    python -m benchmarks.store [--pairs N] [ROW ...]

Updates results/store.json and the table in benchmarks/README.md after each row. Rows that are not selected, or that
fail, keep their last results. All rows with five pairs take about ten minutes on two idle cores.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, NamedTuple

from benchmarks import memory, restart, workloads
from benchmarks.pairs import describe_run, measure_on, read, write, write_table
from benchmarks.servers import Server, etcd_name, etcd_server, kvcluster_server

NAME = "store"
WORKLOADS = {work.name: work for work in workloads.WORKLOADS}

Pairs = Iterator[tuple[float, float]]
"""The figures of kvcluster and etcd in each pair."""


class Row(NamedTuple):
    """A row of the table. `measure` takes the number of pairs."""

    title: str
    unit: str
    measure: Callable[[int], Pairs]


def _on_new_servers(measure: Callable[[Server], Awaitable[float]], pairs: int, members: int = 1) -> Pairs:
    ours, etcd = partial(kvcluster_server, members), partial(etcd_server, members)
    for _ in range(pairs):
        yield measure_on(ours, measure), measure_on(etcd, measure)


def _restart_ms(pairs: int) -> Pairs:
    for ours, etcd in restart.measure_pairs(pairs):
        yield ours.ms, etcd.ms


async def _watched_puts_per_s(server: Server) -> float:
    return (await workloads.measure(WORKLOADS["watch_keys"], server)).throughput


async def _put_cpu_us(server: Server) -> float:
    return (await workloads.measure(WORKLOADS["put_3"], server)).server_cpu_us


ROWS = {
    "restart": Row("restart with 1,000,000 keys, to the first response", "ms", _restart_ms),
    "memory": Row("memory with 1,000,000 keys of 256 bytes", "MB", partial(_on_new_servers, memory.measure_keys)),
    "watched_puts": Row(
        "puts under 10,000 watchers of distinct keys", "puts/s", partial(_on_new_servers, _watched_puts_per_s)
    ),
    "three_members": Row("server CPU for a put, three members", "µs", partial(_on_new_servers, _put_cpu_us, members=3)),
}


def measure_row(row: Row, pairs: int) -> dict[str, Any]:
    """Measures a row, prints a line for each pair, and returns the row's entry of results/store.json."""
    print(f"{row.title}: {pairs} pairs with {etcd_name()}", flush=True)
    started_s = time.monotonic()
    figures = []
    for ours, etcd in row.measure(pairs):
        figures.append([round(ours, 1), round(etcd, 1)])
        elapsed_s = time.monotonic() - started_s
        print(
            f"  {elapsed_s:3.0f} s: ours {ours:,.0f}, etcd {etcd:,.0f} {row.unit}, ratio {ours / etcd:.2f}", flush=True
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


def _format_row(name: str, row: Row, pairs: list[list[float]]) -> str:
    ours, etcd = map(statistics.median, zip(*pairs, strict=True))
    ratios = [pair[0] / pair[1] for pair in pairs]
    return (
        f"| `{name}` | {row.title} | {ours:,.0f} {row.unit} | {etcd:,.0f} {row.unit} "
        f"| **{statistics.median(ratios):.2f}** | {', '.join(f'{ratio:.2f}' for ratio in ratios)} |"
    )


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
