"""The command line of the chaos test: `python -m tests.torture`.

It prints a line per round and a summary, and exits with 1 on a violation.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
from collections.abc import Sequence

from kvcluster.cluster import ClusterError
from tests.simulation import Violation
from tests.torture.run import torture


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.torture",
        description="Kills, pauses and replaces the processes of a three-member store while clients use it, and checks "
        "every response.",
    )
    parser.add_argument("--rounds", type=int, default=20, metavar="N", help="number of faults (default: 20)")
    parser.add_argument(
        "--seed", type=int, metavar="S", help="seed for the order of faults and calls (default: a random one)"
    )
    parser.add_argument("--disks", action="store_true", help="keep the data on disk, and add power cuts and full disks")
    return parser


def main(argv: Sequence[str] | None = None) -> int:
    parser = build_parser()
    arguments = parser.parse_args(argv)
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    seed = random.randrange(1_000_000) if arguments.seed is None else arguments.seed
    print(f"seed {seed}", flush=True)
    try:
        print(asyncio.run(torture(arguments.rounds, seed, lambda line: print(line, flush=True), disks=arguments.disks)))
    except (Violation, ClusterError) as error:
        print(f"violation: {error}" if isinstance(error, Violation) else error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
