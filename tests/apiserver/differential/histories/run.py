"""Differential testing of the workload controllers: generated histories run on kube-controller-manager, and then on ours.

python -m tests.apiserver.differential.histories.run [--histories 100] [--seed N] [--save FILE]
python -m tests.apiserver.differential.histories.run --replay FILE [--only SEED ...]      needs no binaries

Messages, deadlines, backoff times and CronJobs are not compared.
"""

from __future__ import annotations

import argparse
import logging
import sys
from pathlib import Path

from tests.apiserver.differential import recordings
from tests.apiserver.differential.histories.recorder import Recording, record
from tests.apiserver.differential.histories.replay import replay

SEEDS_PER_RUN = 10_000
"""The histories of `--seed 3` have the seeds from 30,000 on."""
COPIES, COPIES_TO_CONFIRM = 2, 6


def record_and_confirm(seeds: list[int]) -> list[Recording]:
    """Records histories. Those that differ are recorded again with more copies, because two may lose the same race."""
    recorded = {recording["seed"]: recording for recording in record(seeds, COPIES)}
    suspects = [outcome.recording["seed"] for outcome in replay(list(recorded.values())) if outcome.differences]
    if suspects:
        print(f"recording the seeds {suspects} again", file=sys.stderr)
        recorded |= {recording["seed"]: recording for recording in record(suspects, COPIES_TO_CONFIRM)}
    return list(recorded.values())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--histories", type=int, default=100, help="number of histories to generate")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", type=int, nargs="+", metavar="SEED", help="the seeds of single histories")
    parser.add_argument("--save", type=Path, metavar="FILE", help="write the recording to this file")
    parser.add_argument("--replay", type=Path, metavar="FILE", help="replay a saved recording instead")
    arguments = parser.parse_args()
    recordings.select_version(arguments.replay)
    logging.getLogger("apiserver").setLevel(logging.ERROR)  # the controllers would log each pod that a quota denies
    if arguments.replay:
        recorded = list(recordings.load(arguments.replay))
        if arguments.only:
            recorded = [recording for recording in recorded if recording["seed"] in arguments.only]
    else:
        first = arguments.seed * SEEDS_PER_RUN
        recorded = record_and_confirm(arguments.only or list(range(first, first + arguments.histories)))
    if arguments.save:
        recordings.save(arguments.save, recorded)

    outcomes = replay(recorded)
    different = [outcome for outcome in outcomes if outcome.differences]
    for outcome in different:
        print(outcome)
    compared = sum(outcome.steps for outcome in outcomes)
    total = sum(len(recording["steps"]) for recording in recorded)
    print(f"{len(different)} of {len(outcomes)} histories differ; {compared:,} of {total:,} steps were compared")
    return 1 if different or not compared else 0


if __name__ == "__main__":
    sys.exit(main())
