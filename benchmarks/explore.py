"""Benchmarks `kube.explore` against an ordinary test of the same scenario: `make bench-explore`.

    python -m benchmarks.explore [PAIRS [OPERATOR…]]

An ordinary test resets the cluster, starts the operator, runs the scenario and kills the operator. Each pair compares it
with the runs of one exploration with all faults, and that exploration with one of two jobs. The operators are "kopf" and
"minimal". The results are written to results/explore.json, and to the table in README.md.
"""

from __future__ import annotations

import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from apiserver import LocalCluster
from benchmarks.pairs import write, write_table

EXAMPLES = Path(__file__).resolve().parents[1] / "examples"
ORDINARY_TESTS = 5
"""The number of ordinary tests in each pair, whose median counts."""


class Operator(NamedTuple):
    """An operator of Sites: its directory in examples/, the arguments of Python, and what it creates for a Site."""

    directory: Path
    arguments: Sequence[str | Path]
    child: str

    @property
    def command(self) -> list[str | Path]:
        return [sys.executable, *self.arguments]

    def scenario(self, kube: LocalCluster) -> None:
        kube.apply(MINIMAL / "site.yaml")
        kube.wait("site/blog", lambda site: "status" in site)
        kube.wait(self.child)
        kube.delete("site/blog")
        kube.wait(self.child, "deleted")


KOPF, MINIMAL = EXAMPLES / "kopf_operator", EXAMPLES / "faulty_operators"
OPERATORS = {
    "kopf": Operator(
        KOPF, ["-m", "kopf", "run", "--standalone", "--namespace=default", KOPF / "sites.py"], "deploy/blog"
    ),
    "minimal": Operator(MINIMAL, [MINIMAL / "server_error.py", "corrected"], "configmap/blog"),
}
ROWS = {
    "runs": "runs with a fault",
    "test_s": "an ordinary test, s",
    "run_s": "the median run with a fault, s",
    "run_ratio": "**the median run, relative to the test**",
    "mean_ratio": "the mean run, with waits for retry timers, relative to the test",
    "one_job_s": "the exploration with one job, s",
    "two_jobs_s": "the exploration with two jobs, s",
    "speedup": "**the speed with two jobs, relative to one**",
}


def time_ordinary_test(kube: LocalCluster, operator: Operator) -> float:
    """Returns the duration of the scenario as a test without faults, in seconds."""
    started_s = time.perf_counter()
    kube.reset()
    with kube.env(), subprocess.Popen(operator.command, stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT) as process:
        try:
            operator.scenario(kube)
        finally:
            process.kill()
    return time.perf_counter() - started_s


def measure(operator: Operator) -> dict[str, float]:
    """Measures one pair, and returns a figure for each row. Raises AssertionError if there is an alarm."""
    with LocalCluster(nodes=1, tls=True, apply=[operator.directory / "site-crd.yaml"]) as kube:
        test_s = statistics.median(time_ordinary_test(kube, operator) for _ in range(ORDINARY_TESTS))
        kube.reset()
        one, two = (kube.explore(operator.scenario, operator=operator.command, jobs=jobs) for jobs in (1, 2))
    runs_s = [run.duration_s for run in one.runs]
    return {
        "runs": len(runs_s),
        "test_s": test_s,
        "run_s": statistics.median(runs_s),
        "run_ratio": statistics.median(runs_s) / test_s,
        "mean_ratio": statistics.mean(runs_s) / test_s,
        "one_job_s": one.duration_s,
        "two_jobs_s": two.duration_s,
        "speedup": one.duration_s / two.duration_s,
    }


def main(pairs: str = "3", *names: str) -> None:
    if not pairs.isdecimal() or not int(pairs) or not set(names) <= set(OPERATORS):
        sys.exit(f"usage: python -m benchmarks.explore [PAIRS [{'|'.join(OPERATORS)}]…]")
    results = {}
    for name in names or OPERATORS:
        measured = [measure(OPERATORS[name]) for _ in range(int(pairs))]
        results[name] = {row: round(statistics.median(each[row] for each in measured), 2) for row in ROWS}
    lines = [f"| pairs: {pairs} | {' | '.join(results)} |", "|---|" + "---|" * len(results)]
    lines += [
        f"| {title} | {' | '.join(f'{each[row]:g}' for each in results.values())} |" for row, title in ROWS.items()
    ]
    write("explore", {"work": "explore", "python": platform.python_version(), "pairs": int(pairs), **results})
    write_table("explore", "\n".join(lines))
    print("\n".join(lines))


if __name__ == "__main__":
    main(*sys.argv[1:])
