"""Fails a test that passes although one of its faults has had no effect, or one of its calls has never started.

It also fails a test in which the simulation or a check in a callback has failed, or whose marker is that of the other
fixture. And it issues the warnings of a passed
test's clusters.

The check is part of the test's call, so pytest reports a failure, and not an error in a teardown. A test that fails or
is skipped is not checked, not even when its fixtures end their faults. The error of a failed test only gets notes about them.

This module is a pytest plugin, which the first test with a cluster registers. PYTEST_DONT_REWRITE.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Generator
from contextlib import suppress
from typing import Any

import pytest

from kvcluster.harness.faults.checks import Checks, find_checks, judge_test
from kvcluster.testing.ignored_markers import explain_ignored_marker

CHECKS = pytest.StashKey[list[Checks]]()
"""The stash key for the checks of the clusters that our fixtures have given to a test."""


def register(config: pytest.Config) -> None:
    plugins, plugin = config.pluginmanager, sys.modules[__name__]
    if not plugins.is_registered(plugin):
        plugins.register(plugin)


def check_faults_of(test: pytest.Item, cluster: object) -> None:
    """Checks the faults of a cluster at the end of the test."""
    register(test.config)
    checks = find_checks(cluster)
    assert checks is not None
    checks.begin_test()
    test.stash.setdefault(CHECKS, []).append(checks)


def _list_checks(test: pytest.Item) -> list[Checks]:
    """Returns the checks of the clusters of our fixtures, and of those that the user's own fixtures provide."""
    all_checks = list(test.stash.get(CHECKS, ()))
    for value in (getattr(test, "funcargs", None) or {}).values():
        checks = find_checks(value)
        if checks is not None and checks not in all_checks:
            all_checks.append(checks)
    return all_checks


def _explain_markers(test: pytest.Item) -> str:
    """Returns why the markers of the test's function fail it, or ""."""
    markers = {marker.name for marker in test.own_markers if marker.kwargs}
    if not markers or CHECKS not in test.stash or not isinstance(test, pytest.Function):
        return ""
    request: Any = test.funcargs.get("request", test)  # only the request knows what `getfixturevalue` has added
    may_choose = "request" in inspect.signature(test.function).parameters
    return explain_ignored_marker(markers, request.fixturenames, may_choose=may_choose)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    for checks in _list_checks(item):
        checks.begin_test()
    try:
        yield
    except BaseException as error:
        for checks in _list_checks(item):
            checks.add_notes_to(error)
        if ignored := _explain_markers(item):
            with suppress(AttributeError):  # a frozen dataclass takes no note
                error.add_note(f"Besides, {ignored}")
        raise
    test = getattr(item, "function", None)
    if failure := _explain_markers(item) or judge_test(_list_checks(item), item.stash.get(CHECKS, []), test):
        pytest.fail(failure, pytrace=False)  # no line of the test has raised it


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if call.when == "call" and (limits := [limit for checks in _list_checks(item) for limit in checks.limits]):
        # For the summary. Unlike a warning, that fails no run with `-W error`; and pytest-xdist passes reports on.
        vars(report)["kvcluster_limits"] = limits
    if call.excinfo is not None:
        # The user's own fixtures check their clusters when they leave the `with` block.
        for checks in _list_checks(item):
            with suppress(TimeoutError):  # a callback blocks the cluster, which the stop will report
                checks.waive()
    if call.when == "teardown" and CHECKS in item.stash:
        del item.stash[CHECKS]  # pytest keeps all items, which would keep their clusters in memory
    return report
