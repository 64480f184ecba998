"""Differential testing of the scheduling queue: generated scenarios run on kube-scheduler, and then on our scheduler.

python -m tests.apiserver.differential.scheduler_queue.run [--scenarios 30] [--seed N] [--save FILE]
python -m tests.apiserver.differential.scheduler_queue.run --replay FILE       needs no binaries

testdata/sample.jsonl.xz was written with --seed 2 --save, and testdata/batch.jsonl.xz with --batch --attempts 1 --save.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

from benchmarks.control_planes import ControlPlane, kubernetes
from tests.apiserver.differential import recordings
from tests.apiserver.differential.scheduler_queue.player import DISABLED_ADMISSION, replay
from tests.apiserver.differential.scheduler_queue.recorder import record
from tests.apiserver.differential.scheduler_queue.scenarios import BATCH_SCENARIOS
from tests.apiserver.differential.versions import compared_version, set_compared_version

CONTROL_PLANES = 5
"""The number of scenarios that are recorded at once. A recorder spends most of its time waiting for backoffs."""
API_FLAGS = (
    f"--disable-admission-plugins={','.join(DISABLED_ADMISSION)}",
    "--enable-priority-and-fairness=false",
)


def record_all(names: list[str], attempts: int) -> list[Any]:
    """Records scenarios on one control plane, each at most `attempts` times, until our scheduler agrees with it.

    kube-scheduler deletes victims and clears nominations while it schedules the next pod, so a step may have several outcomes.
    """
    recorded = []
    with kubernetes(*API_FLAGS, only_api=True) as plane:
        for name in names:
            for attempt in range(1, attempts + 1):
                recording = asyncio.run(_record(plane, name))
                differences = replay(recording)
                print(f"recorded scenario {name}, attempt {attempt}", *differences, sep="\n  ", file=sys.stderr)
                if not differences:
                    break
            recorded.append(recording)
    return recorded


async def _record(plane: ControlPlane, name: str) -> list[Any]:
    async with plane.connect() as client:
        return await record(client, plane.kubeconfig, name)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scenarios", type=int, default=30, help="number of scenarios to generate")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--batch", action="store_true", help="record the batch queues instead")
    parser.add_argument("--attempts", type=int, default=3, help="how often a scenario that differs is recorded")
    parser.add_argument("--save", type=Path, metavar="FILE", help="write the recording to this file")
    parser.add_argument("--replay", type=Path, metavar="FILE", help="replay a saved recording instead")
    arguments = parser.parse_args()
    recordings.select_version(arguments.replay)
    if arguments.replay:
        recorded = list(recordings.load(arguments.replay))
    else:
        names = [f"{arguments.seed}-{number}" for number in range(arguments.scenarios)]
        if arguments.batch:
            names = list(BATCH_SCENARIOS)
        shares = [names[first::CONTROL_PLANES] for first in range(min(CONTROL_PLANES, len(names)))]
        with ProcessPoolExecutor(
            CONTROL_PLANES, initializer=set_compared_version, initargs=(compared_version(),)
        ) as pool:
            futures = [pool.submit(record_all, share, arguments.attempts) for share in shares]
            recorded = [recording for future in futures for recording in future.result()]
    if arguments.save:
        recordings.save(arguments.save, recorded)

    different = 0
    for recording in recorded:
        if differences := replay(recording):
            print(*differences, sep="\n")
            different += 1
    steps = sum(len(steps) for _, steps, _ in recorded)
    preemptions = sum(len(preemptions) for _, _, preemptions in recorded)
    print(f"{different} of {len(recorded)} scenarios differ; they have {steps:,} steps and {preemptions} preemptions")
    return 1 if different else 0


if __name__ == "__main__":
    sys.exit(main())
