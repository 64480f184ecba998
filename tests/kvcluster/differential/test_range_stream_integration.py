"""RangeStream responds to generated requests as etcd 3.7 did when it was recorded (range_stream.py)."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.helpers.processes import find_binary
from tests.kvcluster.differential.range_stream import RECORDED, RECORDED_SEED, play
from tests.kvcluster.differential.sides import serving

pytestmark = pytest.mark.skipif(find_binary("etcd") is None, reason="etcd is not installed")


@pytest.mark.parametrize("transport", ["native", "grpcio"])
async def test_errors_and_chunks_equal_those_of_etcd(tmp_path: Path, transport: str):
    async with serving(transport, tmp_path) as port:
        lines = await play(port, RECORDED_SEED)
    for ours, theirs in zip(lines, RECORDED.read_text().splitlines(), strict=True):
        assert ours == theirs
