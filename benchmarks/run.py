"""Runs `make bench NAME=basic` and updates the tables in benchmarks/README.md: `python -m benchmarks.run [PAIRS]`

Takes about twelve minutes with the default of 3 pairs. A benchmark that fails keeps its old results, and is named at
the end.
"""

from __future__ import annotations

import sys
import traceback
from collections.abc import Callable

from benchmarks import (
    apiserver,
    embedded,
    isolation,
    list_pods,
    memory,
    restart,
    startup,
    testing,
    workloads,
)
from benchmarks.pairs import describe_run, format_doubts, read, write_table


def build_table() -> str:
    """Builds the tables of benchmarks/README.md from results/*.json."""
    paired = [*(work.name for work in workloads.WORKLOADS), "list_pods"]
    others = {"memory_churn": "MB", "memory_keys": "MB", **dict.fromkeys((*startup.NAMES, restart.NAME), "ms")}
    # There are several versions if a benchmark has failed, and keeps the results of a run with another etcd.
    versions = sorted({result["compared_with"] for name in (*paired, *others) if (result := read(name))})
    lines = [
        f"{describe_run()}; {' and '.join(versions)}.",
        "",
        "| workload | kvcluster ops/s | etcd ops/s | median ratio | pair ratios | CPU/op ratio | p99 ms, kvcluster / etcd |",
        "|---|---|---|---|---|---|---|",
    ]
    for name in paired:
        if result := read(name):
            ours, etcd = result["ours"], result["etcd"]
            lines.append(
                f"| {result['title']} | {ours['throughput']:,.0f} | {etcd['throughput']:,.0f} "
                f"| **{result['ratio']:.2f}**{format_doubts(result.get('doubts', ()))} "
                f"| {', '.join(f'{ratio:.2f}' for ratio in result['ratios'])} "
                f"| {result['cpu_ratio']:.2f} "
                f"| {ours['p99_ms']:.1f} / {etcd['p99_ms']:.1f} |"
            )
    lines += ["", "| other measurements | kvcluster | etcd | ratio |", "|---|---|---|---|"]
    for name, unit in others.items():
        if result := read(name):
            lines.append(
                f"| {result['title']} | {result['ours']:,} {unit} | {result['etcd']:,} {unit} "
                f"| **{result['ratio']:.2f}** |"
            )
    if result := read("isolation"):
        stalled, alone = result["p99_ms"]
        lines.append(f"| {result['title']} | {stalled} ms | baseline: {alone} ms | **{result['ratio']:.2f}** |")
    lines += embedded.table_rows(read("embedded"))
    lines += ["", *apiserver.table_rows(read("apiserver"))]
    lines += ["", *testing.table_rows(read("testing"))]
    return "\n".join(lines)


def main(pairs: int = 3) -> int:
    benchmarks: list[tuple[str, Callable[[], object]]] = [
        *((work.name, lambda work=work: workloads.run(work, pairs)) for work in workloads.WORKLOADS),
        ("list_pods", lambda: list_pods.main(min(pairs, 2))),
        ("memory", memory.main),
        ("startup", lambda: startup.main(pairs)),
        ("restart", lambda: restart.main(pairs)),
        ("embedded", embedded.main),
        ("isolation", lambda: isolation.main(pairs)),
        ("apiserver", lambda: apiserver.main(str(pairs))),
        ("testing", testing.main),
    ]
    failed = []
    for name, run in benchmarks:
        try:
            run()
        except Exception:
            traceback.print_exc()
            failed.append(name)
        write_table("table", build_table())
    if failed:
        print(f"failed: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:2])))
