"""Fails a test that passes although one of its faults has had no effect, or one of its calls has never started.

It also fails a test in whose callback a check has failed, and issues the warnings of a passed test's clusters.

The check is part of the test's call, so pytest reports a failure, and not an error in a teardown. A test that fails or
is skipped is not checked, not even when its fixtures end their faults.

This module is a pytest plugin, which the first test with a cluster registers. It has no assertions: PYTEST_DONT_REWRITE.
"""

from __future__ import annotations

import sys
from collections.abc import Generator

import pytest

from kvcluster.errors import UnusedFaultError
from kvcluster.support.faults.handles import issue_warnings, take_unstarted_calls, with_fault_rules
from kvcluster.support.faults.rules import FaultRules
from kvcluster.support.process.loop_thread import SyncFacade

CLUSTERS = pytest.StashKey[list[SyncFacade]]()
"""The stash key for the clusters of a test."""


def register(config: pytest.Config) -> None:
    plugins, plugin = config.pluginmanager, sys.modules[__name__]
    if not plugins.is_registered(plugin):
        plugins.register(plugin)


def check_faults_of(test: pytest.Item, cluster: SyncFacade) -> None:
    """Checks the faults of a cluster at the end of the test."""
    register(test.config)
    cluster._thread.failed_checks.expect()
    test.stash.setdefault(CLUSTERS, []).append(cluster)


def _list_clusters(test: pytest.Item) -> list[SyncFacade]:
    """Returns the clusters of our fixtures, and those that the user's own fixtures provide."""
    clusters = list(test.stash.get(CLUSTERS, ()))
    for value in (getattr(test, "funcargs", None) or {}).values():
        if isinstance(value, SyncFacade):
            clusters.append(value)
    return clusters


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    for cluster in _list_clusters(item):
        cluster._thread.failed_checks.expect()
    try:
        yield
    except BaseException as error:
        for cluster in _list_clusters(item):
            cluster._thread.failed_checks.add_to(error)
        raise
    for cluster in _list_clusters(item):
        cluster._thread.failed_checks.check()

    messages = []
    for cluster in _list_clusters(item):
        messages += take_unstarted_calls(cluster)
    for cluster in item.stash.get(CLUSTERS, ()):
        try:
            with_fault_rules(cluster, FaultRules.check)
        except UnusedFaultError as error:
            messages.append(str(error))
    if messages:
        pytest.fail("\n".join(messages), pytrace=False)  # no line of the test has raised it

    for cluster in _list_clusters(item):
        issue_warnings(cluster)


def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    if call.excinfo is not None:
        # The user's own fixtures check their clusters when they leave the `with` block.
        for cluster in _list_clusters(item):
            with_fault_rules(cluster, FaultRules.waive)
            take_unstarted_calls(cluster)
            cluster._thread.failed_checks.waive()
            cluster._take_warnings()
    if call.when == "teardown" and CLUSTERS in item.stash:
        del item.stash[CLUSTERS]  # pytest keeps all items, which would keep their clusters in memory
