"""The pytest plugin that gives the marker `integration` to each test in a file whose name ends with `_integration`."""

from __future__ import annotations

from pathlib import Path

import pytest


def is_integration_file(path: Path) -> bool:
    return path.name.endswith("_integration.py")


def pytest_itemcollected(item: pytest.Item) -> None:
    if is_integration_file(item.path):
        item.add_marker(pytest.mark.integration)
