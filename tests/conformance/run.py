"""Runs the test suites of etcd clients on our server and on etcd, and compares the results (`make conformance`).

    python -m tests.conformance.run                      # all suites on both servers; updates docs/compatibility.md
    python -m tests.conformance.run --only etcd3 --server ours --pytest='-k watch -x'

Each run of a suite starts new servers. A test that fails runs a second time, alone, because many of these tests wait
for fixed times and fail on a loaded machine. The command fails if a test passes on etcd but not on our server, unless
suites.py gives a reason.
"""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys
from pathlib import Path

from tests.conformance import fetch, outcomes, report, servers
from tests.conformance.suites import SUITES, Suite

SUITE_TIMEOUT_S = 900.0
TEST_TIMEOUT_S = 60
"""Some suites have tests that hang, also on etcd."""
MAX_RETRIED = 10
"""The maximum number of retried tests for each suite."""
INSIDE = "--inside"
"""The first argument of the process that `run_once` starts in its own namespace."""


def command_of(suite: Suite, urls: list[str], junit: Path, extra: list[str]) -> tuple[list[str], dict[str, str]]:
    """The command that runs a suite, and its environment."""
    values = {"url": urls[0], "urls": ",".join(urls)}
    environment = {
        **{name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "VIRTUAL_ENV")},
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",  # etcdctl
        "CONFORMANCE_URLS": values["urls"],
        **{name: value.format(**values) for name, value in suite.environment},
    }
    if suite.source == "npm":
        environment["NODE_PATH"] = str(fetch.dir_of(suite) / "node_modules")
        reporter = ["--test-reporter=junit", f"--test-reporter-destination={junit}"]
        return ["node", "--test", *reporter, *suite.tests], environment
    environment["PYTHONPATH"] = str(fetch.SMOKE)
    flags = [f"--timeout={TEST_TIMEOUT_S}", f"--junitxml={junit}", "-p", "no:cacheprovider", "-p", "no:randomly"]
    if suite.plugin:
        flags += ["-p", suite.plugin]
    flags += fetch.pytest_settings(suite)
    return [str(fetch.python_of(suite)), "-m", "pytest", "-q", *flags, *suite.tests, *extra], environment


def run_inside(suite: Suite, kind: str, junit: Path, extra: list[str]) -> None:
    """Starts the servers, runs the suite and stops the servers. Raises RuntimeError if they do not start."""
    servers.raise_loopback()
    directory = junit.parent
    with servers.serving(kind, suite.members, directory) as urls, servers.etcdctl_at(suite.etcdctl_path):
        command, environment = command_of(suite, urls, junit, extra)
        with (directory / f"{junit.stem}.log").open("w") as log:
            try:
                subprocess.run(
                    command, cwd=fetch.work_dir(suite), env=environment, stdout=log, stderr=subprocess.STDOUT,
                    stdin=subprocess.DEVNULL, timeout=SUITE_TIMEOUT_S, check=False,
                )  # fmt: skip
            except subprocess.TimeoutExpired:
                print(f"{suite.name} on {kind} did not end within {SUITE_TIMEOUT_S:.0f} s", file=sys.stderr)


def run_once(suite: Suite, kind: str, name: str, extra: list[str]) -> dict[str, outcomes.Outcome]:
    """Runs a suite in a new namespace if the system allows it, and returns the outcome of each test. name: of the log files."""
    directory = fetch.dir_of(suite) / "runs"
    directory.mkdir(exist_ok=True)
    junit = directory / f"{name}.xml"
    junit.unlink(missing_ok=True)
    inside = [sys.executable, "-m", "tests.conformance.run", INSIDE, suite.key, kind, str(junit), *extra]
    subprocess.run([*servers.namespace_prefix(), *inside], cwd=fetch.ROOT, check=False)
    return outcomes.read(junit)


def run_suite(suite: Suite, kind: str, extra: list[str]) -> outcomes.Run:
    """Runs a suite, and then each failed test a second time, unless it is known to fail."""
    first = run_once(suite, kind, kind, extra)
    failed = [test for test, outcome in first.items() if outcome.word == "failed"]
    known = dict(suite.etcd_fails) | (dict(suite.reasons) if kind == "ours" else {})
    reruns: dict[str, outcomes.Outcome] = {}
    if suite.source != "npm":
        names = [name for name in (test.split("::")[-1] for test in failed) if name not in known]
        for number, name in enumerate(names[:MAX_RETRIED]):
            reruns |= run_once(suite, kind, f"{kind}-again-{number}", [*extra, "-k", name.split("[")[0]])
    second = {test: reruns[test] for test in failed if test in reruns}
    retried = tuple(test for test, outcome in second.items() if outcome.word == "passed")
    return outcomes.Run(kind, first | second, retried)


def main(arguments: list[str]) -> int:
    if arguments[:1] == [INSIDE]:
        _, key, kind, junit, *extra = arguments
        run_inside(next(suite for suite in SUITES if suite.key == key), kind, Path(junit), extra)
        return 0
    parser = argparse.ArgumentParser(description="Run the test suites of etcd clients on our server and on etcd.")
    parser.add_argument("--only", action="append", help="name of a suite; can be repeated")
    parser.add_argument("--server", choices=servers.KINDS, action="append", help="default: both")
    parser.add_argument("--pytest", default="", help="more arguments for pytest, in one string")
    options = parser.parse_args(arguments)
    chosen = [suite for suite in SUITES if not options.only or suite.name in options.only or suite.key in options.only]
    unknown = set(options.only or ()) - {suite.name for suite in SUITES} - {suite.key for suite in SUITES}
    if unknown:
        parser.error(
            f"unknown suite {', '.join(sorted(unknown))}; the suites are {', '.join(each.name for each in SUITES)}"
        )
    kinds = options.server or list(servers.KINDS)
    results: list[report.Row] = []
    for suite in chosen:
        try:
            fetch.fetch(suite)
        except fetch.NotFetched as error:
            print(f"{suite.name}: not run: {error}", flush=True)
            results.append(report.Row(suite, {}, str(error)))
            continue
        runs = {kind: run_suite(suite, kind, shlex.split(options.pytest)) for kind in kinds}
        results.append(report.Row(suite, runs, ""))
        print(report.line(results[-1]), flush=True)
    if not options.only and not options.server and not options.pytest:
        report.write(results)
    return 1 if any(report.unexplained(row) for row in results) else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
