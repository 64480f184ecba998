"""The pytest plugin with which `make test` leaves out the tests that have the marker `integration`.

`make integration` runs exactly these, so each test that is not slow belongs to one of the two targets.

A file whose name ends with `_integration` is not even imported. Such a file may therefore import libraries that only
`make integration` installs, such as Playwright, and it costs `make test` no time.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.plugins.integration_files import is_integration_file


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    if is_integration_file(collection_path):
        return True
    return None  # pytest's own rules decide


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected, deselected = [], []
    for item in items:
        if item.get_closest_marker("integration"):
            deselected.append(item)
        else:
            selected.append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected
