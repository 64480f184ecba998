"""Runs the sides of a case in alternating pairs, and records the result.

Other work on the host changes the figures of a run, but it changes those of the next run in much the same way. So each run is
compared only with the other runs of its pair.
"""

from __future__ import annotations

import datetime
import json
import platform
import subprocess
import sys
import sysconfig
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import NamedTuple

from benchmarks.case import ROOT, Case, Figures, Side
from benchmarks.lockstep import measure_in_lockstep
from benchmarks.meters import INSTRUCTIONS

PACKAGES = ("apiserver", "kvcluster")
NOW, BEFORE, PEER = "now", "before", "peer"
"""The names of the sides: this checkout, the commit of `--before`, and etcd or Kubernetes."""
COUNT_UNITS = {"s": "billion instructions", "ms": "million instructions", "µs": "thousand instructions"}
"""What the unit of a CPU time becomes if the meter reads billions of instructions instead of seconds."""

Samples = dict[str, list[float]]
"""The values of one figure by side, with one value for each pair."""


class Version(NamedTuple):
    """A version of kvcluster: its name in the tables, and the directory with its packages."""

    name: str
    packages: Path


@dataclass(frozen=True)
class Result:
    """The measurements of one case, as its file in results/ has them.

    Attributes:
        date: The day of the run, such as "2026-12-29".
        host: The CPUs, the build of Python, and the version of the kernel.
        versions: The commit, or the peer's name and version, of each side that was measured.
        figures: The samples of each figure.
    """

    date: str
    host: str
    versions: dict[str, str]
    figures: dict[str, Samples]

    @classmethod
    def read(cls, path: Path) -> Result:
        return cls(**json.loads(path.read_text()))

    def write(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self), indent=1, ensure_ascii=False) + "\n")


def run_case(
    case: Case, now: Version, before: Version | None, pairs: int, *, is_quick: bool = False, is_lockstep: bool = False
) -> Result:
    """Measures each side once per pair. The sides are `now`, and `before` and the case's peer if they exist."""
    # `now` is in the middle, so that it runs next to both sides that it is compared with.
    sides = {}
    versions = {}
    if before is not None:
        sides[BEFORE] = Side(before.packages, is_quick)
        versions[BEFORE] = before.name
    sides[NOW] = Side(now.packages, is_quick)
    versions[NOW] = now.name
    if case.describe_peer is not None:
        sides[PEER] = Side(None, is_quick)
        versions[PEER] = case.describe_peer()

    figures: dict[str, Samples] = {}
    order = list(sides)
    for number in range(1, pairs + 1):
        if is_lockstep:
            print(f"{case.name}, pair {number} of {pairs}: in lockstep", flush=True)
            runs = measure_in_lockstep(case, sides)
        else:
            runs = {}
            for side in order:
                print(f"{case.name}, pair {number} of {pairs}: {versions[side]}", flush=True)
                runs[side] = case.measure(sides[side])
        for side, run in runs.items():
            for figure, value in run.items():
                samples = figures.setdefault(figure, {})
                samples.setdefault(side, []).append(round(value, 3))
        order.reverse()  # so that a host that becomes slower or faster favors no side
    return Result(datetime.date.today().isoformat(), _describe_host(), versions, figures)


def with_instruction_counts(case: Case) -> Case:
    """Returns a variant of a case that counts instructions, in one pair. Raises ValueError if the case cannot count them.

    The variant has no peer: an instruction of Python and one of Go differ too much in their time.
    """
    if not case.metered_rows:
        raise ValueError(f"{case.name} cannot count instructions; `--help` marks the cases that can")

    def measure(side: Side) -> Figures:
        return case.measure(side._replace(meter=INSTRUCTIONS))

    rows = [row._replace(unit=COUNT_UNITS[row.unit]) for row in case.metered_rows]
    return replace(case, measure=measure, describe_peer=None, rows=rows, curves=(), pairs=1)


def for_lockstep(case: Case) -> Case:
    """Returns a case without its peer, and with only the rows that it reads from the meter. Raises ValueError if it has none."""
    if not case.metered_rows:
        raise ValueError(f"{case.name} cannot run in lockstep; `--help` marks the cases that can")
    return replace(case, describe_peer=None, rows=case.metered_rows, curves=(), pairs=1)


def find_checkout() -> Version:
    """Returns the version in this checkout. Its name is the commit, and says if the packages differ from that commit."""
    try:
        commit = _git("rev-parse", "--short=8", "HEAD").decode().strip()
    except OSError, subprocess.CalledProcessError:
        return Version("without a commit", ROOT)
    if _git("status", "--porcelain", *PACKAGES):
        return Version(f"{commit} with changes", ROOT)
    return Version(commit, ROOT)


def find_before(name: str, directory: Path) -> Version:
    """Returns the version that `--before` names.

    Args:
        name: A commit, or a directory that contains both packages.
        directory: An empty directory, into which the packages of a commit are written.

    Raises:
        ValueError: `name` is neither of the two.
    """
    if all(Path(name, package).is_dir() for package in PACKAGES):
        packages = Path(name).resolve()
        return Version(packages.name, packages)
    try:
        commit = _git("rev-parse", "--short=8", "--verify", f"{name}^{{commit}}").decode().strip()
        archive = _git("archive", commit, *PACKAGES)
    except subprocess.CalledProcessError:
        raise ValueError(f"{name} is neither a commit nor a directory with {' and '.join(PACKAGES)}") from None
    subprocess.run(["tar", "--extract", "--directory", directory], input=archive, check=True)
    return Version(commit, directory)


def _git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=True).stdout


def _describe_host() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
    cpus = f"{len(models)} × {models[0]}" if models else platform.machine()
    kernel = platform.release().partition("-")[0]
    return f"{cpus}, CPython {platform.python_version()} {_describe_python_build()}, Linux {kernel}"


def _describe_python_build() -> str:
    """Says who has built this Python, or else how. Builds of one version differ in speed by a tenth or more."""
    if "conda-forge" in sys.version:
        return "of conda-forge"
    # The flags say nothing about a distribution's Python: on Debian they are those of the shared library, which it does not use.
    if sys.base_prefix == "/usr":
        return f"of {platform.freedesktop_os_release()['PRETTY_NAME']}"
    if "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or ""):
        return "with profile-guided optimization"
    return "without profile-guided optimization"
