"""`python -m tests.simulation`: runs many seeds, prints a line for each, and exits with 1 at the first violation.

An even seed injects faults into a cluster that is set up correctly. An odd seed adds an administrator's mistakes.
"""

from __future__ import annotations

import argparse
import logging
import sys
from collections import Counter
from collections.abc import Sequence

from tests.simulation.mistakes import MIN_MEMBERS, Administrator, MistakeReport, Outcome, format_outcomes
from tests.simulation.simulation import Simulation, SimulationOptions, SimulationReport
from tests.simulation.swarm import draw_options, draw_options_for_mistakes


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulation",
        description="Simulate whole clusters in virtual time, with faults, and check their guarantees.",
    )
    parser.add_argument("--seeds", type=int, default=10, metavar="N", help="run seeds S, S+1, … (default: 10 of them)")
    parser.add_argument("--seed", type=int, metavar="S", help="the first seed; without --seeds, the only one")
    parser.add_argument(
        "--steps",
        type=int,
        default=SimulationOptions.steps,
        help="number of steps with faults, before all faults are healed",
    )
    parser.add_argument("--members", type=int, default=SimulationOptions.members)
    parser.add_argument("--trace", action="store_true", help="print every line of the trace")
    return parser


def build_run(seed: int, arguments: argparse.Namespace) -> Simulation | Administrator:
    trace = print if arguments.trace else None
    if seed % 2 and arguments.members >= MIN_MEMBERS:
        options = draw_options_for_mistakes(seed, members=arguments.members, steps=arguments.steps)
        return Administrator(seed, options, trace)
    return Simulation(seed, draw_options(seed, members=arguments.members, steps=arguments.steps), trace)


def run_seed(seed: int, arguments: argparse.Namespace) -> SimulationReport | MistakeReport | None:
    """Simulates a seed, and prints and returns its report. Returns None for a violation."""
    simulation = build_run(seed, arguments)
    try:
        report = simulation.run()
    except Exception as error:
        # This catches any exception, not only a Violation: a member that raises is a bug too, and the seed reproduces
        # it.
        print(f"seed {seed}: step {simulation.now}: {type(error).__name__}: {error}", flush=True)
        flags = f"--seed {seed} --steps {arguments.steps} --members {arguments.members}"
        print(f"reproduce with: python -m tests.simulation {flags} --trace", flush=True)
        return None
    print(report, flush=True)
    return report


def main(argv: Sequence[str] | None = None) -> int:
    parser = build_parser()
    arguments = parser.parse_args(argv)
    if arguments.members < 1 or arguments.steps < 0 or arguments.seeds < 1:
        parser.error("members and seeds must be at least 1, steps at least 0")
    first = arguments.seed or 0
    count = 1 if arguments.seed is not None and "--seeds" not in (argv or sys.argv[1:]) else arguments.seeds
    outcomes: Counter[tuple[str, Outcome]] = Counter()
    for seed in range(first, first + count):
        report = run_seed(seed, arguments)
        if report is None:
            return 1
        if isinstance(report, MistakeReport):
            outcomes += report.outcomes
    if outcomes:
        print(format_outcomes(outcomes))
    return 0


if __name__ == "__main__":
    logging.disable()  # the members log their full disks, and the peers that they reject
    sys.exit(main())
