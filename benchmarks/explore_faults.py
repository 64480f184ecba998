"""Benchmarks the runs with faults of `apiserver explore` against an older commit: `make bench NAME=explore-faults`.

    python -m benchmarks.explore_faults [--before COMMIT] [--pairs N]
    python -m benchmarks.explore_faults --name JobSet -- --setup config/crd --steps steps.yaml -- ./bin/manager

Both versions get the same steps, and try the faults that both of them plan. Without arguments for `explore`, the operator is the
corrected examples/website_operator. Each operator has a row in results/explore-faults.json, and in the table in README.md.
It needs Linux.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.pairs import describe_run, read, write, write_table
from benchmarks.resets import ROOT, find_packages

BEFORE = "977b393b"
"""The last commit in which each fault had a run of its own."""
RESULT = "explore-faults"
WEBSITE_OPERATOR = ROOT / "examples/website_operator"
WEBSITE_STEPS = [
    {"apply": str(WEBSITE_OPERATOR / "config/samples/website.yaml")},
    {"wait": "deployment/blog", "until": "Available"},
    {"patch": "website/blog", "with": {"spec": {"replicas": 3}}},
    {"wait": "deployment/blog", "until": {"status": {"readyReplicas": 3}}},
    {"delete": "website/blog"},
]
COLUMNS = {"wall_s": "wall time", "own_cpu_s": "CPU time of `explore`", "all_cpu_s": "CPU time with the operator"}


class Costs(NamedTuple):
    """The result of one exploration.

    Attributes:
        wall_s: The time until the command exits.
        own_cpu_s: The CPU time of the command's process, which contains the clusters.
        all_cpu_s: That time, and the CPU time of all processes that the command has waited for.
        verdicts: The number of faults with each verdict.
    """

    wall_s: float
    own_cpu_s: float
    all_cpu_s: float
    verdicts: dict[str, int]


def start_explore(packages: Path, arguments: Sequence[str]) -> subprocess.Popen[str]:
    """Starts `apiserver explore` from the packages in a directory. Its standard output is the report, in JSON."""
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    environment = {**os.environ, "PYTHONPATH": str(packages), "PATH": path}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has its bytecode
    command = [sys.executable, "-P", "-m", "apiserver", "explore", "--output=json", *arguments]
    return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True)


def list_faults(packages: Path, arguments: Sequence[str]) -> set[str]:
    """Returns the ids of the faults that a version plans."""
    with start_explore(packages, ["--list", *arguments]) as process:
        report = json.loads(process.communicate()[0])
    if process.returncode != 0:
        raise RuntimeError(f"explore has no plan: {report['error']}")
    return {fault["id"] for fault in report["planned"]}


def measure(packages: Path, arguments: Sequence[str]) -> Costs:
    """Runs one exploration. Raises RuntimeError if it ends without a verdict."""
    started_s = time.perf_counter()
    with start_explore(packages, arguments) as process:
        assert process.stdout is not None
        report = json.load(process.stdout)
        # The rusage of a process includes its children. /proc has the two apart, until the process is reaped.
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        wall_s = time.perf_counter() - started_s
        fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    # A fault that misses its point is an error, because `--only` names it. The verdicts show how many have.
    has_ended_early = any(fault["reason"] == "interrupted" for fault in report.get("left_out", ()))
    if has_ended_early or not report.get("runs"):
        raise RuntimeError(f"explore has ended without a verdict: {report['error']}")
    user_s, system_s, children_user_s, children_system_s = (int(n) / os.sysconf("SC_CLK_TCK") for n in fields[11:15])
    own_cpu_s = user_s + system_s
    all_cpu_s = own_cpu_s + children_user_s + children_system_s
    verdicts = Counter(run["verdict"] for run in report["runs"])
    return Costs(round(wall_s, 1), round(own_cpu_s, 1), round(all_cpu_s, 1), dict(verdicts))


def measure_pairs(before: Path, arguments: Sequence[str], count: int) -> dict[str, Any]:
    """Returns the row of one operator."""
    versions = {"before": before, "now": ROOT}
    # Which writes an operator makes can depend on a race, so two plans need not be equal.
    faults = sorted(list_faults(before, arguments) & list_faults(ROOT, arguments))
    arguments = [*(f"--only={fault}" for fault in faults), *arguments]
    pairs = []
    for number in range(count):
        pair = {}
        for name in sorted(versions, reverse=bool(number % 2)):
            pair[name] = measure(versions[name], arguments)._asdict()
            print(f"  pair {number + 1}, {name}: {pair[name]}", flush=True)
        pairs.append(pair)
    return {"run": describe_run(), "faults": len(faults), "pairs": pairs}


def format_table(rows: dict[str, Any]) -> str:
    """Returns the medians of both versions, and the median of the ratios, as a Markdown table."""
    titles = ["operator", "faults", "pairs", *(f"{title}, s: now / before | ratio" for title in COLUMNS.values())]
    lines = [f"| {' | '.join(titles)} |", "|---" * (3 + 2 * len(COLUMNS)) + "|"]
    for name, row in rows.items():
        pairs = row["pairs"]
        cells = [name, str(row["faults"]), str(len(pairs))]
        for column in COLUMNS:
            now_s = statistics.median(pair["now"][column] for pair in pairs)
            before_s = statistics.median(pair["before"][column] for pair in pairs)
            ratio = statistics.median(pair["now"][column] / pair["before"][column] for pair in pairs)
            cells += [f"{now_s:.1f} / {before_s:.1f}", f"**{ratio:.2f}**"]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the wall time and the CPU time of runs with faults.")
    parser.add_argument("--before", default=BEFORE, help="a commit, or the directory of a checkout")
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--name", help="the name of the row, for another operator")
    parser.add_argument("arguments", nargs="*", help="the arguments of `apiserver explore` for that operator")
    options = parser.parse_args()
    if bool(options.name) != bool(options.arguments):
        parser.error("another operator needs both --name and the arguments of `apiserver explore`")

    with tempfile.TemporaryDirectory() as directory:
        before = find_packages(options.before, Path(directory, "before"))
        packages = [root / package for root in (before, ROOT) for package in ("apiserver", "kvcluster")]
        subprocess.run([sys.executable, "-m", "compileall", "-q", *packages], check=True)
        steps = Path(directory, "steps.yaml")
        steps.write_text(json.dumps(WEBSITE_STEPS))
        website = [
            f"--setup={WEBSITE_OPERATOR}/config/default",
            f"--steps={steps}",
            "--",
            f"{WEBSITE_OPERATOR}/manager.py",
        ]
        row = measure_pairs(before, options.arguments or website, options.pairs)

    name = options.name or "`examples/website_operator`"
    print(format_table({name: row}))
    if options.before == BEFORE:
        rows = (read(RESULT) or {}).get("rows", {}) | {name: row}
        write(RESULT, {"work": RESULT, "before": BEFORE, "rows": rows})
        write_table(RESULT, format_table(rows))


if __name__ == "__main__":
    main()
