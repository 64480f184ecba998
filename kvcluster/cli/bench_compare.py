"""`kvcluster bench compare`: compares the results of two sets of runs, as a table, a page and a gate for CI.

Exit codes: 0 on success; 1 if --fail-if is true, or is given and the second side has broken a guarantee of watches;
2 for invalid flags or files, and for --fail-if on runs that cannot be compared;
3 if --fail-if is inconclusive, because runs are doubtful.
"""

# ruff: noqa: PLC0415 - --help and the other commands start faster without the load tester

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from kvcluster.cli.click_flags import (
    PATH,
    option,
)
from kvcluster.cli.running import fail
from kvcluster.errors import ConfigError
from kvcluster.support.terminal import echo

INCONCLUSIVE = 3
"""The exit code if a busy host or the load generator leaves a result open. Repeating the runs may decide it."""
FAIL_IF_HELP = (
    "Exit with code 1 if this is true: 'throughput < -10%' for the change of the median from A to B, or 'errors > 0' "
    "for any run of B. Exit with 3 if the runs are doubtful. Can be repeated."
)


@click.command("compare")
@click.argument("a", type=PATH, help="The baseline: a result file (--runs 5 --json), or a directory of them.")
@click.argument("b", type=PATH, help="Result file or directory to compare with the baseline.")
@option("--fail-if", multiple=True, help=FAIL_IF_HELP)
@option("--html", type=PATH, help="Write the comparison as an HTML page.")
def compare_command(a: Path, b: Path, fail_if: tuple[str, ...], html: Path | None) -> None:
    """Compare two sets of runs: print the medians, their ratio and the spread of each metric."""
    try:
        code = _compare(a, b, fail_if, html)
    except ConfigError as error:
        code = fail(str(error), 2)
    except OSError as error:
        code = fail(f"{error.filename}: {error.strerror}", 2)
    sys.exit(code)


def _compare(a: Path, b: Path, expressions: Sequence[str], html: Path | None) -> int:
    from kvcluster.bench.report import compare, compare_html, compare_text, parse_gate_condition, read_sides

    if html is not None and (html.suffix == ".json" or html.resolve() in (a.resolve(), b.resolve())):
        raise ConfigError(f"--html {html} could overwrite a result; give the name of an HTML file")
    conditions = [parse_gate_condition(expression) for expression in expressions]
    comparison = compare(*read_sides(a, b))
    echo(compare_text(comparison), end="")
    gate = [] if comparison.validity_errors else [condition.verdict(comparison) for condition in conditions]
    if html is not None:
        html.write_text(compare_html(comparison, gate), encoding="utf-8")
    if conditions and comparison.validity_errors:
        return fail(f"--fail-if has no verdict: {comparison.validity_errors[0]}", 2)
    return report_verdicts(gate)


def report_verdicts(verdicts: Sequence[Any], prog: str = "kvcluster") -> int:
    """Prints the Verdict on each --fail-if condition, and returns the exit code. One failure decides."""
    codes = set()
    for outcome, message in verdicts:
        if outcome == "Passed":
            echo(f"Passed: {message}.")
        elif outcome == "Failed":
            codes.add(fail(message, 1, prog))
        else:
            codes.add(fail(f"inconclusive: {message}", INCONCLUSIVE, prog))
    return min(codes, default=0)
