"""The pytest plugin which enforces that `slow` means more seeds or a larger size of a test that CI runs.

A slow test must either have parameters that are not slow, or name its smaller form: `@pytest.mark.slow(of="test_small")`
for a test in the same file, and `of="PATH::test_small"` for one in another file. Otherwise its file
fails to be collected.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence

import pytest


def runs_in_ci(test: pytest.Function) -> bool:
    return not test.get_closest_marker("slow") and not test.get_closest_marker("third_party")


def list_tests(nodes: Sequence[object]) -> list[pytest.Function]:
    return [node for node in nodes if isinstance(node, pytest.Function)]


def find_violations(collector: pytest.Collector, tests: list[pytest.Function]) -> list[str]:
    """Returns the names of the slow tests among `tests`, the contents of `collector`, that have no form which CI runs."""
    violations = set()
    for test in tests:
        marker = test.get_closest_marker("slow")
        if marker is None or test.get_closest_marker("third_party"):
            continue
        file, _, smaller_test = marker.kwargs.get("of", test.originalname).rpartition("::")
        candidates = tests
        if file:
            module = pytest.Module.from_parent(collector.session, path=collector.config.rootpath / file)
            candidates = list_tests(list(module.collect()))
        if not any(candidate.originalname == smaller_test and runs_in_ci(candidate) for candidate in candidates):
            violations.add(test.originalname)
    return sorted(violations)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    if violations := find_violations(collector, list_tests(report.result)):
        report.outcome = "failed"
        report.longrepr = (
            f"CI runs no smaller form of these slow tests (see tests/plugins/slow_tests.py): {', '.join(violations)}"
        )
    return report
