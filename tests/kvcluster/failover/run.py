"""Plays the table of faults on processes: compares a server with the recording, or records it anew.

    python -m tests.kvcluster.failover.run compare [--etcd PATH]   `kvcluster serve`, or an etcd
    python -m tests.kvcluster.failover.run record --etcd PATH      replaces the rows of the scenarios that it plays
    python -m tests.kvcluster.failover.run mark --etcd PATH        marks the rows in which this version of etcd differs

`--etcd installed` is the etcd of the test environment. A run of one scenario takes up to 30 s, most of which it waits.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from random import Random

from tests.helpers.processes import find_binary
from tests.kvcluster.failover.player import DisturbedError, play
from tests.kvcluster.failover.processes import OUR_COMMAND, run_cluster
from tests.kvcluster.failover.table import (
    SCENARIOS,
    Recorded,
    Recording,
    Result,
    Scenario,
    rows_of,
    summarize,
)

RUNS = {"compare": 3, "mark": 5, "record": 24}
"""How often each scenario is played. The recording needs many runs, because it must show the rarer results too."""

ATTEMPTS = 5
"""How often a run may be disturbed by a busy host."""

START_INTERVAL_S = 1.0
"""Clusters start one after another: a start needs a core for up to a second, and must not delay the other clusters."""


@dataclass
class Observations:
    """The results of all runs on one server."""

    version: str = ""
    results: dict[str, list[Result]] = field(default_factory=lambda: defaultdict(list))
    """By the name of the row."""


async def observe(command: Sequence[str], scenarios: Sequence[Scenario], runs: int, parallel: int) -> Observations:
    """Plays each scenario several times, on at most `parallel` clusters at once."""
    observations = Observations()
    slots = asyncio.Semaphore(parallel)
    starting = asyncio.Lock()

    async def run_once(scenario: Scenario) -> None:
        async with starting:
            await asyncio.sleep(START_INTERVAL_S)
        async with run_cluster(command, scenario.fault) as cluster:
            observations.version = cluster.version
            for row, result in (await play(cluster, scenario, rows_of(scenario), Random())).items():
                observations.results[row.name].append(result)

    async def run_undisturbed(scenario: Scenario) -> None:
        async with slots:
            for _ in range(ATTEMPTS):
                try:
                    return await run_once(scenario)
                except DisturbedError as error:
                    print(f"{scenario.name} is played again: {error}", flush=True)
        raise DisturbedError(f"{scenario.name} was disturbed {ATTEMPTS} times; try a smaller --parallel")

    async with asyncio.TaskGroup() as group:
        for scenario in [*scenarios] * runs:
            group.create_task(run_undisturbed(scenario))
    return observations


def differs(recorded: Recorded, results: Sequence[Result]) -> bool:
    """Whether at least half of the runs disagree. One run can have a result that is too rare to be in the recording."""
    disagreeing = [result for result in results if not recorded.agrees(result)]
    return 2 * len(disagreeing) >= len(results)


def compare(recording: Recording, observations: Observations, *, is_etcd: bool) -> int:
    """Prints the rows that differ, and returns their number. Rows that are known to differ do not count."""
    differing = known = 0
    for name, results in observations.results.items():
        recorded = recording.rows[name]
        if not differs(recorded, results):
            continue
        if is_etcd and observations.version in recorded.differs_in:
            known += 1
            continue
        differing += 1
        print(f"{name}\n    recorded {recorded}\n    observed {Recorded(summarize(results))}")
    summary = f"{len(observations.results)} rows, {differing} differ from etcd {recording.version}"
    if known:
        summary += f"; {known} more are known to differ"
    print(summary)
    return differing


def record(recording: Recording, observations: Observations) -> Recording:
    """Returns the recording with the observed rows. Rows and marks of the same version are kept, and others are dropped."""
    old_rows = recording.rows if recording.version == observations.version else {}
    rows = {}
    for scenario in SCENARIOS:
        for row in rows_of(scenario):
            recorded = old_rows.get(row.name, Recorded(()))
            if row.name in observations.results:
                recorded = replace(recorded, outcomes=summarize(observations.results[row.name]))
            if not recorded.outcomes:
                raise SystemExit(f"{row.name} has no results of etcd {observations.version}: record its scenario too")
            rows[row.name] = recorded
    return Recording(observations.version, rows)


def mark(recording: Recording, observations: Observations) -> Recording:
    """Returns the recording with marks on the rows in which the observed version has other results."""
    rows = dict(recording.rows)
    for name, results in observations.results.items():
        versions = set(rows[name].differs_in) - {observations.version}
        if differs(rows[name], results):
            versions.add(observations.version)
        rows[name] = replace(rows[name], differs_in=tuple(sorted(versions)))
    return replace(recording, rows=rows)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=RUNS)
    parser.add_argument("--etcd", metavar="PATH")
    parser.add_argument("--scenario", action="append", choices=[scenario.name for scenario in SCENARIOS])
    parser.add_argument("--runs", type=int, help="of each scenario")
    parser.add_argument("--parallel", type=int, default=8, help="clusters at once")
    arguments = parser.parse_args()

    command: Sequence[str] = OUR_COMMAND
    if arguments.etcd == "installed":
        command = [find_binary("etcd") or parser.error("etcd is not installed; `make test` installs it")]
    elif arguments.etcd:
        command = [arguments.etcd]
    elif arguments.action != "compare":
        parser.error(f"{arguments.action} needs --etcd")
    scenarios = [scenario for scenario in SCENARIOS if not arguments.scenario or scenario.name in arguments.scenario]

    recording = Recording.load()
    runs = arguments.runs or RUNS[arguments.action]
    observations = asyncio.run(observe(command, scenarios, runs, arguments.parallel))
    if arguments.action == "record":
        record(recording, observations).save()
    elif arguments.action == "mark":
        mark(recording, observations).save()
    elif compare(recording, observations, is_etcd=bool(arguments.etcd)):
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
