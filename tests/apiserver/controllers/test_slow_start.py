"""The batches in which controllers create pods."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from apiserver.controllers.workload.pod_control import slow_start
from apiserver.errors import ServerUnreachableError


@pytest.mark.logs_errors("planted")
async def test_an_ordinary_error_does_not_hide_a_bug_in_the_same_batch(caplog):
    outage = ServerUnreachableError("down")
    create = AsyncMock(side_effect=[None, outage, KeyError("planted")])
    assert await slow_start(range(7), create) == (1, outage)
    assert "a bug in kvcluster" in caplog.text
