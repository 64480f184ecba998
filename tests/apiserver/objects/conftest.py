"""The tests of this directory call internal functions directly, so no server or component sets a version for them."""

import pytest


@pytest.fixture(autouse=True)
def _version(default_version: None) -> None:
    pass
