"""Watch responses have the headers, the events and the HTTP chunks that were recorded from etcd 3.7 (watch_responses.py)."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.helpers.processes import find_binary
from tests.kvcluster.differential.watch_responses import RECORDED, play

pytestmark = pytest.mark.skipif(find_binary("etcd") is None, reason="etcd is not installed")


@pytest.mark.integration
async def test_watch_responses_equal_those_of_etcd(tmp_path: Path):
    assert await play("native", tmp_path) == RECORDED.read_text().splitlines()
