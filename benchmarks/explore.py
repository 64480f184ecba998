"""Benchmarks `apiserver explore` against an older commit: `make bench NAME=explore`.

    python -m benchmarks.explore [--before COMMIT] [--pairs N] [--rows ROW…]

Each version runs the same command with its own defaults, on a terminal. An exploration counts until the command exits.
The first alarm counts until the progress bar shows a failed run. The results are written to results/explore.json, and to
the table in README.md.

The row "properties" needs no older commit. It compares the two halves of an exploration from a sample, in a table of its own.
"""

from __future__ import annotations

import argparse
import json
import os
import pty
import re
import statistics
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.pairs import describe_run, write, write_table
from benchmarks.resets import ROOT, find_packages

BEFORE = "184bbf75"
"""The last commit that compared only end states, and had no faster clock."""
FASTER_CLOCK = "--clock-rate=10"
FAULTY, KOPF_OPERATOR = ROOT / "examples/faulty_operators", ROOT / "examples/kopf_operator"
WEBSITE_OPERATOR = ROOT / "examples/website_operator"
PROPERTIES = "properties"
HALVES = {"properties": "--faults=none", "faults": "--properties=none"}
"""The flag that leaves only this half of an exploration."""
RUN_KOPF = ("-m", "kopf", "run", "--standalone", "--namespace=default")
FAULTY_PATIENCE = "--patience=3"
"""As in the tests of these examples. No version can raise an alarm for a wrong state before the patience is over."""

CREATE = [{"apply": str(FAULTY / "site.yaml")}, {"wait": "site/blog", "until": "Ready"}]
DELETE = [*CREATE, {"delete": "site/blog"}]
UPGRADE = [
    *CREATE,
    {"patch": "site/blog", "with": {"spec": {"image": "nginx:1.29"}}},
    {"wait": "site/blog", "until": {"status": {"observedGeneration": 2}}},
]
FAULTY_STEPS: dict[str, Sequence[Any]] = {
    "crash": CREATE,
    "lost_response": CREATE,
    "server_error": DELETE,
    "rate_limit": CREATE,
    "conflict": CREATE,
    "downtime": DELETE,
    "expired_watch": CREATE,
    "stale_restart": UPGRADE,
}
"""The scenarios of examples/faulty_operators/test_faulty_operators.py. The bug of stale_cache.py is only a warning."""
ROWS = {
    "kopf-operator": "`examples/kopf_operator`, the whole exploration",
    "kopf-example": "kopf's example 02, the whole exploration",
    "first-alarm": "the first alarm, mean of the eight faulty examples",
}


class Work(NamedTuple):
    """An exploration: the operator's CRD, the steps, the arguments of Python, and whether to stop at the first alarm."""

    crd: Path
    steps: Sequence[Any]
    arguments: Sequence[str | Path]
    until_first_alarm: bool = False


class Result(NamedTuple):
    """The wall time of an exploration, and its exit code: 0 without alarms, 1 with alarms."""

    duration_s: float
    exit_code: int


def download_kopf_examples(directory: Path) -> Path:
    """Returns the examples of the installed version of kopf, which only its source distribution has."""
    release = f"kopf=={version('kopf')}"
    pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--no-binary=kopf", f"--dest={directory}"]
    subprocess.run([*pip, release], check=True)
    with tarfile.open(next(directory.glob("kopf-*.tar.gz"))) as archive:
        archive.extractall(directory, filter="data")
    return next(directory.glob("kopf-*/examples"))


def list_work(row: str, directory: Path) -> list[Work]:
    """Returns the explorations of a row."""
    steps: list[Any]
    if row == "kopf-operator":
        steps = [
            {"apply": str(FAULTY / "site.yaml")},
            {"wait": "deployment/blog", "until": "Available"},
            {"patch": "site/blog", "with": {"spec": {"servers": 3}}},
            {"wait": "site/blog", "until": {"status": {"servers": 3}}},
        ]
        return [Work(KOPF_OPERATOR / "site-crd.yaml", steps, [*RUN_KOPF, KOPF_OPERATOR / "sites.py"])]
    if row == "kopf-example":
        examples, name = download_kopf_examples(directory), "kopfexample/kopf-example-1"
        steps = [{"apply": str(examples / "obj.yaml")}, {"wait": name, "until": {"status": {"create_fn": {}}}}]
        return [Work(examples / "crd.yaml", steps, [*RUN_KOPF, examples / "02-children/example.py"])]
    return [
        Work(FAULTY / "site-crd.yaml", steps, [FAULTY / f"{module}.py", "faulty"], until_first_alarm=True)
        for module, steps in FAULTY_STEPS.items()
    ]


def read_terminal(descriptor: int) -> Iterator[bytes]:
    """Yields what a process writes to its terminal, until it exits."""
    with suppress(OSError):  # Linux reports the end as EIO
        yield from iter(partial(os.read, descriptor, 65536), b"")


def measure(packages: Path, flags: Sequence[str], work: Work) -> Result:
    """Runs one exploration with the packages in a directory. Raises RuntimeError if it ends without a verdict."""
    environment = {**os.environ, "PYTHONPATH": str(packages), "TERM": "xterm", "COLUMNS": "120"}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has its bytecode
    screen, terminal = pty.openpty()
    output, alarm_s = b"", None
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "steps.yaml").write_text(json.dumps(work.steps))
        command = [sys.executable, "-m", "apiserver", "explore", f"--setup={work.crd}", "--steps=steps.yaml", *flags]
        command += [FAULTY_PATIENCE] if work.until_first_alarm else []
        command += ["--", sys.executable, *map(str, work.arguments)]
        started_s = time.perf_counter()
        with subprocess.Popen(command, cwd=directory, env=environment, stdout=terminal, stderr=terminal) as process:
            os.close(terminal)
            for chunk in read_terminal(screen):
                output = output[-4000:] + chunk
                if work.until_first_alarm and alarm_s is None and re.search(rb"runs, \d+ failed", output):
                    alarm_s = time.perf_counter() - started_s
                    process.terminate()  # a shell's background job ignores SIGINT
        duration_s = time.perf_counter() - started_s
    os.close(screen)
    if alarm_s is not None:
        return Result(alarm_s, 1)
    if process.returncode not in ((1,) if work.until_first_alarm else (0, 1)):
        raise RuntimeError(f"{command} has exited with {process.returncode}:\n{output.decode(errors='replace')}")
    return Result(duration_s, process.returncode)


def measure_pair(work: Sequence[Work], before: Path, *, is_reversed: bool) -> dict[str, list[float]]:
    """Returns the durations of each version. Raises RuntimeError if only some versions have an alarm."""
    versions = [("before", before, []), ("now", ROOT, []), ("faster clock", ROOT, [FASTER_CLOCK])]
    results = {}
    for name, packages, flags in reversed(versions) if is_reversed else versions:
        results[name] = [measure(packages, flags, exploration) for exploration in work]
        print(f"  {name}: {', '.join(f'{result.duration_s:.1f} s' for result in results[name])}", flush=True)
    if len({tuple(result.exit_code for result in version) for version in results.values()}) > 1:
        raise RuntimeError(f"the versions have different verdicts: {results}")
    return {name: [round(result.duration_s, 1) for result in version] for name, version in results.items()}


def format_table(pairs_by_row: dict[str, list[dict[str, list[float]]]], title: str) -> str:
    """Returns the medians of the pairs, and of their ratios, as a Markdown table."""
    lines = [f"| {title} | before, s | now, s | ratio | with `{FASTER_CLOCK}`, s | ratio |", "|---" * 6 + "|"]
    for row, pairs in pairs_by_row.items():
        means_s = [{name: statistics.mean(durations_s) for name, durations_s in pair.items()} for pair in pairs]
        cells = [ROWS[row], f"{statistics.median(pair['before'] for pair in means_s):.0f}"]
        for name in ("now", "faster clock"):
            cells.append(f"{statistics.median(pair[name] for pair in means_s):.0f}")
            cells.append(f"**{statistics.median(pair[name] / pair['before'] for pair in means_s):.2f}**")
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def measure_half(flag: str) -> float:
    """Returns the seconds that the corrected Website operator takes. Raises CalledProcessError unless it passes."""
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "PATH": path}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    command = [sys.executable, "-m", "apiserver", "explore", "--setup=config/default", "--sample=config/samples", flag]
    started_s = time.perf_counter()
    subprocess.run([*command, "--", "./manager.py"], cwd=WEBSITE_OPERATOR, env=environment, check=True)
    return round(time.perf_counter() - started_s, 1)


def compare_halves(count: int) -> None:
    """Measures the properties and the faults in pairs, and writes their table."""
    pairs = [{name: measure_half(flag) for name, flag in HALVES.items()} for _ in range(count)]
    properties_s, faults_s = (statistics.median(pair[name] for pair in pairs) for name in HALVES)
    ratio = statistics.median(pair["properties"] / pair["faults"] for pair in pairs)
    table = (
        f"| pairs: {count} | properties, s | faults, s | ratio |\n|---|---|---|---|\n"
        f"| `examples/website_operator` | {properties_s:.0f} | {faults_s:.0f} | **{ratio:.2f}** |"
    )
    print(table)
    write("explore-properties", {"work": "explore-properties", "run": describe_run(), "durations_s": pairs})
    write_table("explore-properties", table)


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the wall time of `apiserver explore`.")
    parser.add_argument("--before", default=BEFORE, help="a commit, or the directory of a checkout")
    parser.add_argument("--pairs", type=int, default=1)
    parser.add_argument("--rows", nargs="+", choices=[*ROWS, PROPERTIES], default=[*ROWS, PROPERTIES])
    options = parser.parse_args()
    if PROPERTIES in options.rows:
        options.rows.remove(PROPERTIES)
        compare_halves(options.pairs)
    if not options.rows:
        return
    pairs_by_row = {}
    with tempfile.TemporaryDirectory() as name:
        before = find_packages(options.before, Path(name, "before"))
        subprocess.run(
            [sys.executable, "-m", "compileall", "-q", before / "apiserver", before / "kvcluster"], check=True
        )
        for row in options.rows:
            print(ROWS[row], flush=True)
            work = list_work(row, Path(name))
            pairs_by_row[row] = [measure_pair(work, before, is_reversed=bool(n % 2)) for n in range(options.pairs)]
    table = format_table(pairs_by_row, f"pairs: {options.pairs}")
    print(table)
    if options.before == BEFORE and options.rows == list(ROWS):
        write("explore", {"work": "explore", "run": describe_run(), "before": BEFORE, "durations_s": pairs_by_row})
        write_table("explore", table)


if __name__ == "__main__":
    main()
