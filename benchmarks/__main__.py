"""Measures kvcluster beside etcd and Kubernetes, and writes the results into benchmarks/README.md and README.md."""

from __future__ import annotations

import argparse
import compileall
import sys
import tempfile
import time
import traceback
from collections.abc import Sequence
from pathlib import Path

from benchmarks.case import ROOT, Case
from benchmarks.cases import CASES
from benchmarks.meters import INSTRUCTIONS, require_valgrind
from benchmarks.report import build_table, describe_run, publish
from benchmarks.runner import PACKAGES, find_before, find_checkout, for_lockstep, run_case, with_instruction_counts


def build_parser(cases: Sequence[Case]) -> argparse.ArgumentParser:
    epilog = ["cases (* can run in lockstep, and count instructions):"]
    for case in cases:
        mark = "*" if case.metered_rows else " "
        epilog.append(f"  {mark} {case.name:22}{case.question}")
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks",
        description=__doc__,
        epilog="\n".join(epilog),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="+", metavar="NAME", help="a case, the first word of several cases, or `all`")
    parser.add_argument("--pairs", type=int, metavar="N", help="the runs of each side; each case has its own default")
    parser.add_argument("--before", metavar="COMMIT", help="also measure a commit, or a directory with both packages")
    parser.add_argument("--no-write", action="store_true", help="only print the tables")
    parser.add_argument("--quick", action="store_true", help="check the cases with one tiny pair; implies --no-write")
    method = parser.add_mutually_exclusive_group()
    method.add_argument(
        "--lockstep",
        action="store_true",
        help="compare CPU times with --before, running both commits at once on one core; implies --no-write",
    )
    method.add_argument(
        "--instructions",
        action="store_true",
        help="count kvcluster's instructions with valgrind, at a small size and without the peer; implies --no-write",
    )
    return parser


def select_cases(names: Sequence[str], cases: Sequence[Case]) -> list[Case]:
    """Returns the cases that the names on the command line select, each once. Raises ValueError for an unknown name."""
    selected = {}
    for name in names:
        matches = [case for case in cases if name in ("all", case.name, case.name.partition("-")[0])]
        if not matches:
            raise ValueError(f"{name} is not a case. The cases are: {', '.join(case.name for case in cases)}")
        selected.update({case.name: case for case in matches})
    return list(selected.values())


def main(argv: Sequence[str] | None = None, cases: Sequence[Case] = CASES, root: Path = ROOT) -> int:
    """Runs the command, and writes its files into the checkout `root`. Returns 1 if a case has failed, and otherwise 0."""
    parser = build_parser(cases)
    arguments = parser.parse_args(argv)
    if arguments.pairs is not None and arguments.pairs < 1:
        parser.error("--pairs must be at least 1")
    if arguments.lockstep and not arguments.before:
        parser.error("--lockstep needs --before")
    is_metered = arguments.lockstep or arguments.instructions

    with tempfile.TemporaryDirectory(prefix="bench-before-") as directory:
        # A wrong name or a missing peer is reported now, and not after minutes of other cases.
        try:
            selected = select_cases(arguments.names, cases)
            if is_metered and arguments.names == ["all"]:
                selected = [case for case in selected if case.metered_rows]
            if arguments.lockstep:
                selected = [for_lockstep(case) for case in selected]
            if arguments.instructions:
                selected = [with_instruction_counts(case) for case in selected]
                require_valgrind()
            for case in selected:
                if case.describe_peer is not None:
                    case.describe_peer()
            before = find_before(arguments.before, Path(directory)) if arguments.before else None
        except (ValueError, RuntimeError) as error:
            parser.error(str(error))
        now = find_checkout()

        # An installed package has its bytecode. Without it, a run would include the compilation of what it imports.
        if not arguments.quick:
            for version in filter(None, (now, before)):
                for package in PACKAGES:
                    compileall.compile_dir(version.packages / package, quiet=1)

        failed = []
        for case in selected:
            pairs = arguments.pairs or (1 if arguments.quick else case.pairs)
            began_s = time.monotonic()
            try:
                result = run_case(case, now, before, pairs, is_quick=arguments.quick, is_lockstep=arguments.lockstep)
            except Exception:  # the case keeps its old result, and the other cases still run
                traceback.print_exc()
                failed.append(case.name)
                continue
            print(f"\n{describe_run(result)}\n\n{build_table(case, result)}\n")
            if arguments.instructions and not arguments.quick:
                print(f"The case ran at 1/{INSTRUCTIONS.size_divisor} of its size. The titles name the full size.")
            print(f"{case.name} took {time.monotonic() - began_s:.0f} s.\n", flush=True)
            if not (arguments.no_write or arguments.quick or is_metered):
                publish(case, result, cases, root)

    if failed:
        print(f"These cases failed: {', '.join(failed)}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
