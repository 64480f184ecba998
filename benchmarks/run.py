"""Runs `make bench` and updates the tables in benchmarks/README.md: `python -m benchmarks.run [PAIRS]`

Takes about twelve minutes with the default of 3 pairs. A benchmark that fails keeps its old results, and is named at
the end.
"""

from __future__ import annotations

import datetime
import json
import platform
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

from benchmarks import (
    apiserver,
    embedded,
    go_client,
    isolation,
    list_pods,
    memory,
    restart,
    startup,
    testing,
    workloads,
)
from benchmarks.pairs import RESULTS, write_table


def _cpu_model() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text().splitlines()
    except OSError:
        return platform.machine()
    names = [line.split(":", 1)[1].strip() for line in lines if line.startswith("model name")]
    return f"{len(names)} × {names[0]}" if names else platform.machine()


def _load(name: str) -> dict[str, Any] | None:
    path = RESULTS / f"{name}.json"
    return json.loads(path.read_text()) if path.exists() else None


def build_table() -> str:
    """Builds the tables of benchmarks/README.md from results/*.json."""
    lines = [
        f"{datetime.date.today().isoformat()}, {_cpu_model()}, CPython {platform.python_version()}, "
        f"{platform.system()} {platform.release().split('-')[0]}; etcd 3.5.1.",
        "",
        "| workload | kvcluster ops/s | etcd ops/s | median ratio | pair ratios | CPU/op ratio | p99 ms, kvcluster / etcd |",
        "|---|---|---|---|---|---|---|",
    ]
    for name in [*(work.name for work in workloads.WORKLOADS), *go_client.NAMES, "list_pods"]:
        if result := _load(name):
            ours, etcd = result["ours"], result["etcd"]
            lines.append(
                f"| {result['title']} | {ours['throughput']:,.0f} | {etcd['throughput']:,.0f} "
                f"| **{result['ratio']:.2f}** "
                f"| {', '.join(f'{ratio:.2f}' for ratio in result['ratios'])} "
                f"| {result['cpu_ratio']:.2f} "
                f"| {ours['p99_ms']:.1f} / {etcd['p99_ms']:.1f} |"
            )
    lines += ["", "| other measurements | kvcluster | etcd | ratio |", "|---|---|---|---|"]
    for name, unit in (
        ("memory_churn", "MB"),
        ("memory_keys", "MB"),
        *((each, "ms") for each in (*startup.NAMES, restart.NAME)),
    ):
        if result := _load(name):
            lines.append(
                f"| {result['title']} | {result['ours']:,} {unit} | {result['etcd']:,} {unit} "
                f"| **{result['ratio']:.2f}** |"
            )
    if result := _load("isolation"):
        stalled, alone = result["p99_ms"]
        lines.append(f"| {result['title']} | {stalled} ms | baseline: {alone} ms | **{result['ratio']:.2f}** |")
    lines += embedded.table_rows(_load("embedded"))
    lines += ["", *apiserver.table_rows(_load("apiserver"))]
    lines += ["", *testing.table_rows(_load("testing"))]
    return "\n".join(lines)


def main(pairs: int = 3) -> int:
    benchmarks: list[tuple[str, Callable[[], object]]] = [
        *((work.name, lambda work=work: workloads.run(work, pairs)) for work in workloads.WORKLOADS),
        ("go_client", lambda: go_client.main(pairs)),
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
