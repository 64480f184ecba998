from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

import pytest


@pytest.fixture(scope="module")
def commands() -> Iterator[Any]:
    """Runs command lines in a home directory of their own."""
    if sys.platform != "linux":
        pytest.skip("needs fork and /dev/full")
    from tests.commands.forking import open_commands  # Unix only

    with open_commands() as opened:
        yield opened
