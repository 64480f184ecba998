"""Differential testing of extenders: kube-scheduler, and then our scheduler, get generated responses to filter and prioritize.

python -m tests.apiserver.differential.scheduler_extenders.run [--scenarios 30] [--seed N] [--save FILE]
python -m tests.apiserver.differential.scheduler_extenders.run --replay FILE       needs no binaries

testdata/sample.jsonl.xz was written with --seed 0 --scenarios 24 --save.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import sys
from collections import Counter
from pathlib import Path
from typing import Any

from benchmarks.control_planes import ControlPlane, kubernetes
from tests.apiserver.differential import recordings
from tests.apiserver.differential.scheduler.kube_scheduler import kube_scheduler
from tests.apiserver.differential.scheduler_extenders.player import (
    FEATURE_GATES,
    NO_RETRY_S,
    Outcome,
    adds_a_node,
    create_objects,
    play,
    replay,
    serve_extenders,
)
from tests.apiserver.differential.scheduler_extenders.scenarios import Case, Scenario, configuration, generate
from tests.apiserver.differential.scheduler_queue.player import NAMESPACE
from tests.apiserver.differential.scheduler_queue.run import API_FLAGS

_FLAGS = [
    "--vmodule=schedule_one=3",
    *(f"--feature-gates={name}={is_enabled}" for name, is_enabled in FEATURE_GATES.items()),
]


async def record(plane: ControlPlane, scenario: Scenario) -> list[Any]:
    """Plays one scenario, deletes its objects, and returns the recording."""
    outcomes = []
    async with plane.connect() as client, serve_extenders() as extenders:
        await create_objects(client, scenario)
        config = configuration(scenario.extenders, extenders.url, NO_RETRY_S)
        async with kube_scheduler(plane.kubeconfig, config, _FLAGS) as log:
            for case in scenario.cases:
                outcomes.append(await play(client, extenders, case))
                # kube-scheduler would block if nobody read its log.
                await log.read_until("Attempting to schedule pod", pod=f"{NAMESPACE}/{case.pod['metadata']['name']}")
        await client.delete_collection("pods", NAMESPACE, grace_period_s=0)
        await client.delete_collection("nodes")
    print(f"recorded scenario {scenario.name}", file=sys.stderr)
    return [*scenario, outcomes]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scenarios", type=int, default=30, help="number of scenarios to generate")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--save", type=Path, metavar="FILE", help="write the recording to this file")
    parser.add_argument("--replay", type=Path, metavar="FILE", help="replay a saved recording instead")
    arguments = parser.parse_args()
    recordings.select_version(arguments.replay)
    if arguments.replay:
        recorded = list(recordings.load(arguments.replay))
    else:
        scenarios = [generate(f"{arguments.seed}-{number}") for number in range(arguments.scenarios)]
        with kubernetes(*API_FLAGS, only_api=True) as plane:
            recorded = [asyncio.run(record(plane, scenario)) for scenario in scenarios]
    if arguments.save:
        recordings.save(arguments.save, recorded)

    logging.disable(logging.WARNING)  # our scheduler warns of each failed request
    differences = []
    counts: Counter[str] = Counter()
    for recording in recorded:
        differences += asyncio.run(replay(recording))
        scenario = Scenario(*recording[:-1])
        for case, row in zip(scenario.cases, recording[-1], strict=True):
            real = Outcome(*row)
            counts["not compared" if adds_a_node(scenario, Case(*case), real) else real.reason or "bound"] += 1
    for difference in differences:
        print(difference)
    print(f"{len(differences)} differences in {counts.total():,} pods: {dict(counts)}")
    return 1 if differences else 0


if __name__ == "__main__":
    sys.exit(main())
