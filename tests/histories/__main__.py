"""The command line of the chaos test of the Kubernetes API: `python -m tests.histories`.

It prints a line per fault and a summary, and exits with 1 on a violation.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
from functools import partial
from pathlib import Path

from tests.histories.failovers import run_failovers
from tests.histories.processes import CHECKOUT, Binaries, run_processes
from tests.histories.reads.run import ReadReport, run_control_plane, run_reads
from tests.histories.run import Report, run_faults
from tests.kvcluster.failover.virtual import in_virtual_time

log = partial(print, flush=True)


def _absolute(path: str) -> Path:
    return Path(path).absolute()


def build_parser() -> argparse.ArgumentParser:
    seeded = argparse.ArgumentParser(add_help=False)
    seeded.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="default: a random one")
    common = argparse.ArgumentParser(add_help=False, parents=[seeded])
    common.add_argument("--checkout", type=_absolute, default=CHECKOUT, help="test the code of another checkout")
    parser = argparse.ArgumentParser(prog="python -m tests.histories", description=__doc__)
    scenarios = parser.add_subparsers(dest="scenario", required=True)

    faults = scenarios.add_parser("faults", parents=[common], help="inject kills, freezes, lost responses, late writes")
    faults.add_argument("--requests", type=int, default=20_000, help="number of requests to check (default: 20000)")
    faults.add_argument("--servers", type=int, choices=(1, 2), default=2, help="number of API servers (default: 2)")
    faults.add_argument("--etcd", type=_absolute, help="an etcd binary, to run instead of our store")
    faults.add_argument(
        "--kubernetes", type=_absolute, help="directory of kube-apiserver and kube-controller-manager, to run instead"
    )

    failovers = scenarios.add_parser("failovers", parents=[common], help="kill the leader of `apiserver up`")
    failovers.add_argument("--kills", type=int, default=10, help="default: 10")
    failovers.add_argument("--processes", action="store_true", help="pass --processes to `apiserver up`")

    reads = scenarios.add_parser("reads", parents=[seeded], help="check lists, watches and authorizers under faults")
    reads.add_argument("--changes", type=int, default=20_000, help="number of changes to watch (default: 20000)")
    return parser


async def run(arguments: argparse.Namespace) -> Report | ReadReport:
    if arguments.scenario == "reads":
        async with run_control_plane(arguments.seed) as plane:
            return await run_reads(plane, arguments.changes, arguments.seed, log)
    if arguments.scenario == "failovers":
        flags = ["--processes"] if arguments.processes else []
        return await run_failovers(Binaries(arguments.checkout), flags, arguments.kills, arguments.seed, log)
    binaries = Binaries(arguments.checkout, arguments.etcd, arguments.kubernetes)
    async with run_processes(arguments.servers, arguments.seed, binaries) as plane:
        return await run_faults(plane, arguments.requests, arguments.seed, log)


def main() -> int:
    arguments = build_parser().parse_args()
    log(f"seed {arguments.seed}")
    try:
        report = in_virtual_time(run(arguments)) if arguments.scenario == "reads" else asyncio.run(run(arguments))
    except KeyboardInterrupt:
        return 130
    log(report)
    return 1 if report.violations else 0


if __name__ == "__main__":
    sys.exit(main())
