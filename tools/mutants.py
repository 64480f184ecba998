"""Checks the tests with a random sample of mutants of the newest code, or of given paths: `make mutants`.

    python tools/mutants.py COSMIC_RAY [--since COMMIT | --path PATH ...] [--guards] [--count N] [--seed N] [NUMBER ...]

Cosmic Ray finds and applies the mutations. This script draws the sample, and runs the nearest tests that CI runs on each mutant.
Running all tests would take many hours, so a test that is further away may still catch a survivor. Read each survivor: either the
change makes no difference, or a test is missing. Give its number as an argument to try it again.
To run only the tests of `make test`, set PYTEST_ADDOPTS='-p tests.plugins.without_integration'.

The mutants are made in a copy of the checkout, with an empty home directory. But a mutant may signal the wrong process, or
delete the wrong file, so prefer a container or a virtual machine.
"""

from __future__ import annotations

import argparse
import ast
import difflib
import json
import math
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[1]
SOURCES = ("kvcluster/*.py", "apiserver/*.py", ":!kvcluster/pb")
TEST_TIMEOUT_S = 120
"""A mutant may loop forever. The slowest tests of CI take about a minute."""

Span = tuple[tuple[int, int], tuple[int, int]]
"""The line and column at which an expression starts, and those behind its end."""


class Mutant(NamedTuple):
    """One mutation. `operator` and `occurrence` are the arguments of `cosmic-ray apply`."""

    path: str
    line: int
    operator: str
    occurrence: int


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True)


# ---- the sample ----


def find_added_lines(since: str) -> dict[str, set[int]]:
    """Returns the numbers of the lines that were added to the product since a commit, by file."""
    added: dict[str, set[int]] = {}
    path = ""
    for line in git("diff", "--unified=0", "--find-renames", since, "--", *SOURCES).splitlines():
        if line.startswith("+++ "):
            path = line.removeprefix("+++ b/")
        elif hunk := re.match(r"@@ \S+ \+(\d+)(?:,(\d+))? @@", line):
            first, count = int(hunk[1]), int(hunk[2] or 1)
            if count:
                added.setdefault(path, set()).update(range(first, first + count))
    return added


def find_all_lines(paths: list[str]) -> dict[str, set[int]]:
    """Returns the numbers of all lines of the Python files at or below some paths, by file."""
    lines = {}
    for path in git("ls-files", "--", *paths).splitlines():
        if path.endswith(".py") and (count := len((ROOT / path).read_text().splitlines())):
            lines[path] = set(range(1, count + 1))
    return lines


def find_guards(source: str) -> list[Span]:
    """Returns where the conditions are: those of branches, loops and filters, and all comparisons and Boolean operations."""
    guards: list[ast.expr] = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.If | ast.IfExp | ast.While):
            guards.append(node.test)
        elif isinstance(node, ast.comprehension):
            guards.extend(node.ifs)
        elif isinstance(node, ast.Compare | ast.BoolOp):
            guards.append(node)
    return [((guard.lineno, guard.col_offset), (guard.end_lineno or 0, guard.end_col_offset or 0)) for guard in guards]


def find_annotations(source: str) -> set[tuple[int, int]]:
    """Returns each line and column that is part of a type annotation. Python does not evaluate those."""
    positions: set[tuple[int, int]] = set()
    for node in ast.walk(ast.parse(source)):
        annotation = getattr(node, "annotation", None) or getattr(node, "returns", None)
        if annotation is not None:
            positions.update(
                (annotation.lineno, column) for column in range(annotation.col_offset, annotation.end_col_offset)
            )
    return positions


def list_mutants(cosmic_ray: str, path: str, lines: set[int], only_guards: bool) -> list[list[Mutant]]:
    """Returns the mutants of some lines of a file, grouped by the place that they change."""
    with tempfile.TemporaryDirectory() as directory:
        configuration, session = Path(directory, "config.toml"), Path(directory, "session.sqlite")
        configuration.write_text(
            f'[cosmic-ray]\nmodule-path = "{path}"\ntimeout = 1\nexcluded-modules = []\ntest-command = "true"\n'
            'distributor.name = "local"\n'
        )
        subprocess.run([cosmic_ray, "init", configuration, session], cwd=ROOT, check=True)
        dump = subprocess.check_output([cosmic_ray, "dump", session], text=True)

    source = (ROOT / path).read_text()
    annotations, guards = find_annotations(source), find_guards(source)
    by_place: dict[tuple[int, int], list[Mutant]] = {}
    for entry in dump.splitlines():
        work_item, _ = json.loads(entry)
        (mutation,) = work_item["mutations"]
        line, column = mutation["start_pos"]
        if only_guards and not any(start <= (line, column) < end for start, end in guards):
            continue
        if line in lines and (line, column) not in annotations:
            mutant = Mutant(path, line, mutation["operator_name"], mutation["occurrence"])
            by_place.setdefault((line, column), []).append(mutant)
    return [sorted(by_place[place]) for place in sorted(by_place)]


def draw_mutants(
    cosmic_ray: str, lines_by_file: dict[str, set[int]], only_guards: bool, rng: Random
) -> Iterator[Mutant]:
    """Yields random mutants: a file in proportion to its lines, then a place in these lines, then a mutation.

    Cosmic Ray has eleven mutations for each arithmetic operator, which would fill a sample of all mutants.
    """
    remaining = dict(lines_by_file)
    places: dict[str, list[list[Mutant]]] = {}
    while remaining:
        (path,) = rng.choices(list(remaining), [len(lines) for lines in remaining.values()])
        if path not in places:
            places[path] = list_mutants(cosmic_ray, path, remaining[path], only_guards)
        if places[path]:
            place = places[path].pop(rng.randrange(len(places[path])))
            yield rng.choice(place)
        else:
            del remaining[path]


# ---- the nearest tests ----


def find_words(text: str) -> set[str]:
    return set(re.findall(r"[a-z_]{4,}", text.lower()))


def find_nearest_tests(mutant: Mutant, words_of_tests: dict[str, set[str]], count: int) -> list[str]:
    """Returns the test files that share the most rare words with the mutant's file name and the lines around it.

    tests/ mirrors the packages, so a file counts more for each directory that it shares with the mutant.
    """
    lines = (ROOT / mutant.path).read_text().splitlines()
    words = find_words("\n".join([mutant.path, *lines[max(mutant.line - 20, 0) : mutant.line + 10]]))
    frequencies = Counter(word for known in words_of_tests.values() for word in known & words)

    def nearness(test: str) -> float:
        shared_words = words & words_of_tests[test]
        rarity = sum(math.log(len(words_of_tests) / frequencies[word]) for word in shared_words)
        shared_directories = len(Path(os.path.commonpath([f"tests/{mutant.path}", test])).parts)
        is_named_after_module = Path(mutant.path).stem in Path(test).stem
        return rarity * (shared_directories + is_named_after_module) ** 2

    return sorted(words_of_tests, key=nearness, reverse=True)[:count]


# ---- running ----


def run_tests(copy: Path, tests: list[str], timeout_s: int) -> tuple[bool, str]:
    """Runs tests up to the first failure. Returns whether they passed, and the id of the test that failed, if known."""
    environment = {**os.environ, "PYTHONPATH": str(copy), "HOME": str(copy / "home")}
    command = [sys.executable, "-m", "pytest", "--exitfirst", "--tb=no", "-rfE", f"--timeout={timeout_s}", *tests]
    result = subprocess.run(
        command, cwd=copy, env=environment, capture_output=True, text=True, start_new_session=True, check=False
    )
    failure = re.search(r"^(?:FAILED|ERROR) (.+?)(?: - .*)?$", result.stdout, re.MULTILINE)
    return result.returncode == 0, failure[1] if failure else ""


def try_mutant(cosmic_ray: str, copy: Path, mutant: Mutant, tests: list[str], timeout_s: int) -> tuple[str, list[str]]:
    """Returns "killed", "survived" or "inconclusive", and the lines of a report."""
    file = copy / mutant.path
    original = file.read_text()
    subprocess.run([cosmic_ray, "apply", mutant.path, mutant.operator, str(mutant.occurrence)], cwd=copy, check=True)
    difference = difflib.unified_diff(original.splitlines(), file.read_text().splitlines(), n=0, lineterm="")
    report = list(difference)[3:]
    has_passed, failed_test = run_tests(copy, tests, timeout_s)
    file.write_text(original)
    if has_passed:
        return "survived", [*report, *tests]

    # A test that also fails without the mutation has not caught it.
    passes_otherwise, _ = run_tests(copy, [failed_test] if failed_test else tests, timeout_s)
    return "killed" if passes_otherwise else "inconclusive", [*report, failed_test or "pytest ended early"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("cosmic_ray", type=os.path.abspath, help="the path of the command cosmic-ray")
    parser.add_argument("numbers", nargs="*", type=int, help="try only these mutants of the sample")
    scope = parser.add_mutually_exclusive_group()
    scope.add_argument("--since", default="977b393b", help="mutate the lines added since this commit (%(default)s)")
    scope.add_argument("--path", action="append", help="mutate all lines of this file or directory; may be repeated")
    parser.add_argument("--guards", action="store_true", help="mutate only conditions")
    parser.add_argument("--count", type=int, default=60, help="the size of the sample (%(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="the same seed and code give the same sample (%(default)s)")
    parser.add_argument("--test-files", type=int, default=6, help="the number of nearest test files (%(default)s)")
    parser.add_argument("--timeout", type=int, default=TEST_TIMEOUT_S, help="the seconds for one test (%(default)s)")
    arguments = parser.parse_intermixed_args()
    if arguments.path:
        for path in arguments.path:
            if not find_all_lines([path]):
                parser.error(f"--path: Git knows no Python file in {path}")
        lines_by_file = find_all_lines(arguments.path)
    else:
        try:
            git("rev-parse", "--verify", "--quiet", f"{arguments.since}^{{commit}}")
        except subprocess.CalledProcessError:
            parser.error(f"--since: this checkout has no commit {arguments.since}")
        lines_by_file = find_added_lines(arguments.since)

    test_files = git("ls-files", "tests/*/test_*.py").splitlines()
    words_of_tests = {path: find_words((ROOT / path).read_text()) for path in test_files}
    mutants = draw_mutants(arguments.cosmic_ray, lines_by_file, arguments.guards, Random(arguments.seed))
    last_number = max(arguments.numbers, default=arguments.count)
    outcomes: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory)
        (copy / "home").mkdir()
        for path in git("ls-files").splitlines():
            (copy / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / path, copy / path)

        for number, mutant in zip(range(1, last_number + 1), mutants, strict=False):
            if arguments.numbers and number not in arguments.numbers:
                continue
            tests = find_nearest_tests(mutant, words_of_tests, arguments.test_files)
            outcome, report = try_mutant(arguments.cosmic_ray, copy, mutant, tests, arguments.timeout)
            outcomes[outcome] += 1
            print(f"{number}. {outcome}: {mutant.path}:{mutant.line}", *report, sep="\n    ", flush=True)
    print(", ".join(f"{outcomes[outcome]} {outcome}" for outcome in ("killed", "survived", "inconclusive")))


if __name__ == "__main__":
    main()
