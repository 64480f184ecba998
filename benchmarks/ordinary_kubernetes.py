"""Measures ordinary work on this checkout, an older commit and Kubernetes' control plane: `make bench NAME=kubernetes`.

    python -m benchmarks.ordinary_kubernetes [SCENARIO or PHASE ...] [--pairs N] [--sides now before Kubernetes] [--no-write]

This is the main benchmark of the API server and the scheduler. The workload (ordinary_kubernetes.go) has hundreds of different
applications, and uses client-go with protobuf, as most controllers do. Each scenario starts new servers.
simulate.py measures the scheduler alone.

A run of whole scenarios on all sides replaces their results in results/kubernetes.json, and writes the tables in
benchmarks/README.md and README.md. A run of single phases, or of some sides, only prints its table.

It needs Linux, etcd 3.5.13 or newer, and Kubernetes' binaries (control_planes.py). The client is built with the packages of
Debian 13:

    apt-get install golang-go golang-k8s-client-go-dev etcd-server

PATH and GOPATH (default: /usr/share/gocode) can point to another installation.
"""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.control_planes import ControlPlane, find_binary, kubernetes, serve, up
from benchmarks.pairs import describe_run, read, write, write_table
from benchmarks.phases import (
    BEFORE,
    Figures,
    build_client,
    format_medians,
    format_phases,
    format_ratios,
    measure_pairs,
    run_phases,
)
from benchmarks.resets import ROOT, find_packages
from benchmarks.servers import etcd_name
from benchmarks.summary import Row, list_phase_rows, write_summary

NAME = "kubernetes"
ORIGINAL = "Kubernetes"
SIDES = ("before", "now", ORIGINAL)
"""This checkout is in the middle, so that it runs next to both sides that it is compared with."""
OUR_FLAGS = ("--tls", "--authorization-mode=Node,RBAC", "--kubernetes-version=1.34")
OLDEST_ETCD = (3, 5, 13)
"""With an older etcd, kube-apiserver serves no watch-lists, and reads consistent lists from etcd instead of its cache."""


class Scenario(NamedTuple):
    """A sequence of phases on one control plane.

    Attributes:
        title: The line above its table.
        phases: The titles of its phases, in their order. The first phase creates the objects that the others need.
    """

    title: str
    phases: Mapping[str, str]


SCENARIOS = {
    "api": Scenario(
        "The API server, with 1,500 different pods and one watcher",
        {
            "create-pod": "create a pod",
            "update-pod": "update a pod",
            "patch-status": "patch the status of a pod",
            "get-pod": "get a pod",
            "list-by-label": "list 30 of 1,500 pods by label",
            "list-all": "list 1,500 pods",
            "list-as-table": "list 1,500 pods as a Table",
            "apply-new-deployment": "apply a new Deployment",
            "apply-changed-deployment": "apply a changed Deployment",
            "delete-pod": "delete a pod",
        },
    ),
    "selectors": Scenario(
        "The API server, with 4,000 small pods, each on its own node",
        {
            "create-small-pod": "create a small pod",
            "list-of-node": "list the pod of one node, among 4,000",
            "watch-list-of-node": "watch-list the pod of one node",
            "resume-of-node": "resume the watch of one node, 4,000 changes behind",
            "open-watch": "open one of 2,000 watches with different label selectors",
            "patch-under-watches": "patch a pod under 2,000 watches with different label selectors",
        },
    ),
    "watches": Scenario(
        "The API server, with 1,000 watches of one client",
        {
            "open-watch-in-turn": "open one of 1,000 watches of one client, one after the other",
            "event-for-each-watch": "send an event to one of 1,000 watches of one client",
        },
    ),
    "scheduler": Scenario(
        "The API server and the scheduler, with 1,000 nodes",
        {
            "create-node": "create a node, and remove its taint",
            "schedule-300-apps": "create and schedule a pod: 300 applications of three replicas on 1,000 nodes",
            "schedule-300-spread-apps": "create and schedule a pod: 300 applications with spreading over zones and hosts",
        },
    ),
}
NEEDS = {"apply-changed-deployment": "apply-new-deployment", "patch-under-watches": "open-watch"}
"""The phases that need an earlier phase, besides the first one of their scenario."""


def select_phases(names: Collection[str]) -> dict[str, list[str]]:
    """Returns the phases that must run in each scenario, for names of scenarios and phases. No name selects all."""
    wanted = {*names, *(NEEDS[name] for name in names if name in NEEDS)}
    selected = {}
    for name, scenario in SCENARIOS.items():
        first, *others = scenario.phases
        if not names or name in names:
            selected[name] = [first, *others]
        elif not wanted.isdisjoint(scenario.phases):
            selected[name] = [first, *(phase for phase in others if phase in wanted)]
    return selected


def start_control_plane(scenario: str, packages: Path | None) -> AbstractContextManager[ControlPlane]:
    """Starts our control plane from a directory of packages, or Kubernetes' own for None. No controllers run."""
    if packages is None:
        return kubernetes("--feature-gates=WatchList=true", only_api=scenario != "scheduler", controllers=False)
    if scenario == "scheduler":
        return up(0, "--controllers=", *OUR_FLAGS, packages=packages)
    return serve(*OUR_FLAGS, packages=packages)


def measure(client: Path, scenario: str, phases: Collection[str], packages: Path | None) -> Figures:
    """Runs some phases of a scenario on a new control plane. Raises RuntimeError if the client fails."""
    all_phases = SCENARIOS[scenario].phases
    skipped = [phase for phase in all_phases if phase not in phases]
    with start_control_plane(scenario, packages) as plane:
        command = [str(client), scenario, str(plane.kubeconfig)]
        return run_phases(command, all_phases, str(packages or ORIGINAL), plane.pids(), skipped)


def describe_original() -> str:
    """Returns the versions of Kubernetes and its store. Raises RuntimeError if one is missing, or etcd is too old."""
    etcd = etcd_name()
    if tuple(int(number) for number in etcd.split()[1].split("-")[0].split(".")) < OLDEST_ETCD:
        oldest = ".".join(map(str, OLDEST_ETCD))
        raise RuntimeError(f"{etcd} would slow kube-apiserver down: set ETCD to a binary of version {oldest} or newer")
    output = subprocess.run([find_binary("kube-apiserver"), "--version"], capture_output=True, text=True, check=True)
    return f"{ORIGINAL} {output.stdout.split()[-1].removeprefix('v')} on {etcd}"


def build_table(results: Mapping[str, Any]) -> str:
    """Builds the tables of benchmarks/README.md from the content of results/kubernetes.json."""
    sections = []
    for name, scenario in SCENARIOS.items():
        if name not in results:
            continue
        result = results[name]
        figures = result["figures"]
        titles = {phase: title for phase, title in scenario.phases.items() if f"{phase} per_s" in figures}
        versions = "; ".join(filter(None, (result["run"], result["original"])))
        lines = [
            f"**{scenario.title}** (`{name}`). {versions}. *Before* is {result['before']}.",
            "",
            *format_phases(figures, titles, ORIGINAL),
            "",
            f"Peak memory, now / before / {ORIGINAL}: {format_medians(figures['peak_mb'], ORIGINAL)} MB.",
        ]
        if memory_kb := figures.get("open-watch-in-turn memory_kb"):
            lines.append(
                f"Memory of one watch, now / before / {ORIGINAL}: {format_medians(memory_kb, ORIGINAL)} KB; "
                f"now / before: {format_ratios(memory_kb, 'before')}."
            )
        sections.append("\n".join(lines))
    return "\n\n".join(sections)


def list_rows(results: Mapping[str, Any]) -> list[Row]:
    """Returns the throughput of each phase relative to Kubernetes, for the project's README.md."""
    rows = []
    for name, scenario in SCENARIOS.items():
        if name in results:
            rows += list_phase_rows(results[name]["figures"], scenario.phases, ORIGINAL, results[name]["original"])
    return rows


def main(argv: Sequence[str] | None = None) -> int:
    known = [*SCENARIOS, *(phase for scenario in SCENARIOS.values() for phase in scenario.phases)]
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"any of: {', '.join(dict.fromkeys(known))}")
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--before", default=BEFORE, help="a commit, or the directory of a checkout (%(default)s)")
    parser.add_argument("--sides", nargs="+", choices=SIDES, default=SIDES, help="measure only these, and `now`")
    parser.add_argument("--client", type=Path, help="your own build of ordinary_kubernetes.go and phases.go")
    parser.add_argument("--no-write", action="store_true", help="only print the tables")
    arguments = parser.parse_args(argv)
    for name in arguments.names:
        if name not in known:
            parser.error(f"{name} is neither a scenario nor a phase; --help lists them")
    if arguments.pairs < 1:
        parser.error("--pairs must be at least 1")
    selected = select_phases(arguments.names)
    sides = [side for side in SIDES if side == "now" or side in arguments.sides]
    if arguments.client is None and shutil.which("go") is None:
        parser.error("the client needs a Go compiler: apt-get install golang-go golang-k8s-client-go-dev")
    try:
        original = describe_original() if ORIGINAL in sides else ""
    except RuntimeError as error:
        parser.error(str(error))

    results = {}
    with tempfile.TemporaryDirectory(prefix="bench-kubernetes-") as directory:
        packages = {"now": ROOT, "before": find_packages(arguments.before, Path(directory, "before"))}
        for path in packages.values():  # or a phase would include the compilation of the modules that it imports
            subprocess.run([sys.executable, "-m", "compileall", "-q", "apiserver", "kvcluster"], cwd=path, check=True)
        client = arguments.client or build_client(Path(__file__).with_suffix(".go"), Path(directory))
        for scenario, phases in selected.items():
            print(f"{scenario}: {', '.join(phases)}", flush=True)
            runs = {side: partial(measure, client.resolve(), scenario, phases, packages.get(side)) for side in sides}
            results[scenario] = {
                "run": describe_run(),
                "original": original,
                "before": Path(arguments.before).name,
                "figures": measure_pairs(runs, arguments.pairs),
            }
            print(f"\n{build_table({scenario: results[scenario]})}\n", flush=True)
            # Each scenario is written at once, so that a later failure does not lose it.
            is_complete = phases == list(SCENARIOS[scenario].phases) and sides == list(SIDES)
            if is_complete and not arguments.no_write:
                publish(scenario, results[scenario])
    return 0


def publish(scenario: str, result: Mapping[str, Any]) -> None:
    """Replaces the result of one scenario in results/kubernetes.json, and writes both tables."""
    results = {**(read(NAME) or {}), scenario: result}
    write(NAME, results)
    write_table(NAME, build_table(results))
    write_summary()


if __name__ == "__main__":
    sys.exit(main())
