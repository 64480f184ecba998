"""The pytest plugin with which `make test` leaves out the tests that have the marker `integration`.

`make integration` runs exactly these, so each test that is not slow belongs to one of the two targets.

A file whose `pytestmark` contains the marker is not even imported. Such a file may therefore import libraries that only
`make integration` installs, such as Playwright, and it costs `make test` no time.
"""

from __future__ import annotations

from collections.abc import Generator
from pathlib import Path

import pytest

from tests.plugins.integration_files import has_only_integration_tests, may_have_integration_tests


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    if collection_path.match("test_*.py") and has_only_integration_tests(collection_path):
        return True
    return None  # pytest's own rules decide


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Fails for a file with integration tests that `make integration` would not find."""
    report = yield
    tests = [node for node in report.result if isinstance(node, pytest.Item)]
    if any(test.get_closest_marker("integration") for test in tests) and not may_have_integration_tests(collector.path):
        report.outcome = "failed"
        report.longrepr = "`make integration` ignores this file. Add the helper that marks its tests to tests/plugins/integration_files.py."
    return report


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected, deselected = [], []
    for item in items:
        if item.get_closest_marker("integration"):
            deselected.append(item)
        else:
            selected.append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected
