"""Differential testing of the scheduler: generated pods are scheduled by kube-scheduler, and then by our scheduler.

python -m tests.apiserver.differential.scheduler.run [--pods 5000] [--seed N] [--save FILE]
python -m tests.apiserver.differential.scheduler.run --replay FILE       needs no binaries

The samples in testdata/ are scenarios from files that --save has written. Those of the seeds 1 and 2 were picked because
they exercise rare rules.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import sys
from collections import Counter
from pathlib import Path
from typing import Any

from tests.apiserver.differential import recordings
from tests.apiserver.differential.scheduler.coverage import count_decisions, count_dependent_decisions
from tests.apiserver.differential.scheduler.recorder import record
from tests.apiserver.differential.scheduler.replay import replay
from tests.apiserver.differential.scheduler.scenarios import PODS, generate


async def record_all(seed: int, pods: int, path: Path | None) -> list[Any]:
    recorded = []
    async for recording in record(generate(seed, number) for number in range(math.ceil(pods / PODS))):
        if path is not None:  # at once, so that an interrupted run keeps what it has
            recordings.save(path, [recording], append=bool(recorded), preset=6)
        recorded.append(recording)
        print(f"recorded scenario {recording[0]}", file=sys.stderr)
    return recorded


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pods", type=int, default=5000, help="number of pods to generate")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--save", type=Path, metavar="FILE", help="write the recording to this file")
    parser.add_argument("--replay", type=Path, metavar="FILE", nargs="+", help="replay saved recordings instead")
    parser.add_argument("--inputs", action="store_true", help="also count the decisions that depend on each input")
    arguments = parser.parse_args()
    recordings.select_version(arguments.replay[0] if arguments.replay else None)
    if arguments.replay:
        recorded = [recording for path in arguments.replay for recording in recordings.load(path)]
    else:
        recorded = asyncio.run(record_all(arguments.seed, arguments.pods, arguments.save))

    differences = []
    counts: Counter[str] = Counter()
    for recording in recorded:
        differences += replay(recording)
        counts += count_decisions(recording)
        if arguments.inputs:
            counts += count_dependent_decisions(recording)
    for difference in differences:
        print(difference)
    for what, count in sorted(counts.items()):
        print(f"{count:7,}  {what}")
    print(f"{len(differences):,} of {counts['decisions']:,} decisions differ")
    return 1 if differences else 0


if __name__ == "__main__":
    sys.exit(main())
