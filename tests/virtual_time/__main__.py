"""The command line: `python -m tests.virtual_time`. It prints each seed that breaks a promise, and then exits with 1."""

from __future__ import annotations

import argparse
import random
import sys

from tests.virtual_time.plan import draw_plans
from tests.virtual_time.run import BrokenPromiseError, check


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.virtual_time", description="Plays random tests, and checks the promises of virtual time."
    )
    parser.add_argument("--rounds", type=int, default=100, metavar="N", help="number of rounds (default: 100)")
    parser.add_argument("--seed", type=int, metavar="S", help="seed of the first round (default: a random one)")
    arguments = parser.parse_args()
    first_seed = random.randrange(1_000_000) if arguments.seed is None else arguments.seed

    failures = 0
    for seed in range(first_seed, first_seed + arguments.rounds):
        plans = draw_plans(seed)
        try:
            check(plans)
        except BrokenPromiseError as error:
            failures += 1
            print(f"seed {seed}: {error}", *plans, sep="\n    ", flush=True)
        except BaseException as error:
            error.add_note(f"in the round with seed {seed}")
            raise
    print(f"{failures} of {arguments.rounds} rounds broke a promise; the first seed was {first_seed}")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
