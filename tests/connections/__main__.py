"""The command line: `python -m tests.connections`. It prints the result of each round, and exits with 1 if one failed."""

from __future__ import annotations

import argparse
import asyncio
import multiprocessing
import random
import sys
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from kvcluster.support.sockets.listening import raise_open_files_limit
from tests.connections.plan import draw_lasting_plan, draw_plan
from tests.connections.run import run_and_report
from tests.helpers.processes import find_binary
from tests.histories.processes import CHECKOUT, Binaries


def _absolute(path: str) -> Path:
    return Path(path).resolve()


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.connections",
        description="Breaks the connections of members and clients, and checks that they recover and lose nothing.",
    )
    parser.add_argument("--rounds", type=int, default=20, metavar="N", help="number of rounds (default: 20)")
    parser.add_argument("--seed", type=int, metavar="S", help="seed of the first round (default: a random one)")
    parser.add_argument("--parallel", type=int, default=6, metavar="N", help="rounds at the same time (default: 6)")
    parser.add_argument(
        "--checkout", type=_absolute, default=CHECKOUT, help="start the processes from another checkout"
    )
    parser.add_argument("--lasting", action="store_true", help="break one member until the end of each round")
    parser.add_argument("--etcd", type=_absolute, help="with --lasting: an etcd binary, to run instead of our store")
    parser.add_argument("--kubernetes", type=_absolute, help="with --lasting: a directory with kube-apiserver")
    parser.add_argument("--etcdctl", default="etcdctl", help="with --lasting: another etcdctl binary")
    return parser


async def run_seeds(seeds: Sequence[int], arguments: argparse.Namespace) -> list[bool]:
    draw = draw_lasting_plan if arguments.lasting else draw_plan
    binaries = Binaries(arguments.checkout, arguments.etcd, arguments.kubernetes)
    etcdctl = find_binary(arguments.etcdctl)
    loop = asyncio.get_running_loop()
    slots = asyncio.Semaphore(arguments.parallel)  # a round in the pool's queue would still start after Ctrl-C

    async def run_seed(seed: int) -> bool:
        async with slots:
            return await loop.run_in_executor(pool, run_and_report, seed, draw(seed), binaries, etcdctl)

    # On a busy host, one process with the relays of all rounds would delay heartbeats until members lose their leader.
    with ProcessPoolExecutor(arguments.parallel, multiprocessing.get_context("spawn")) as pool:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(run_seed(seed)) for seed in seeds]
    return [task.result() for task in tasks]


def main(argv: Sequence[str] | None = None) -> int:
    parser = build_parser()
    arguments = parser.parse_args(argv)
    if arguments.rounds < 1 or arguments.parallel < 1:
        parser.error("--rounds and --parallel must be at least 1")
    if not (arguments.checkout / "kvcluster").is_dir():  # the processes would import the installed packages instead
        parser.error(f"--checkout: {arguments.checkout} has no directory kvcluster")
    if (arguments.etcd or arguments.kubernetes) and not arguments.lasting:
        parser.error("--etcd and --kubernetes need --lasting")
    if arguments.lasting and find_binary(arguments.etcdctl) is None:
        parser.error(f"{arguments.etcdctl} was not found; `make test` installs etcdctl")
    first = random.randrange(1_000_000) if arguments.seed is None else arguments.seed
    seeds = range(first, first + arguments.rounds)
    raise_open_files_limit()  # each watch of a component takes two sockets of a relay
    try:
        results = asyncio.run(run_seeds(seeds, arguments))
    except KeyboardInterrupt:
        return 130
    print(f"{sum(results)} of {len(results)} rounds passed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
