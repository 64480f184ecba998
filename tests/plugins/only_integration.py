"""The pytest plugin with which `make integration` does not import the files that have no integration test.

These are half of all files, and each worker would collect them.
"""

from __future__ import annotations

from collections.abc import Generator
from pathlib import Path

import pytest

from tests.plugins.integration_files import has_only_integration_tests, may_have_integration_tests


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    if collection_path.match("test_*.py") and not may_have_integration_tests(collection_path):
        return True
    return None  # pytest's own rules decide


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Fails for a file with ordinary tests that `make test` would not find."""
    report = yield
    tests = [node for node in report.result if isinstance(node, pytest.Item)]
    if not all(test.get_closest_marker("integration") for test in tests) and has_only_integration_tests(collector.path):
        report.outcome = "failed"
        report.longrepr = (
            "`make test` ignores this file because of a line with `pytestmark`, but not all tests have that marker."
        )
    return report
