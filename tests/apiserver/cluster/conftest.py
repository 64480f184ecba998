"""A cluster that the tests of a module share."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster


@pytest.fixture
def kube(running: LocalCluster) -> LocalCluster:
    """The test module's cluster `running`, reset to its baseline."""
    running.reset()
    return running
