"""Random operations, including watches, on a real etcd and on our server: the same responses, errors and events.

A failure prints the shortest sequence that differs. Longer runs: `make slow`, and `make differential OPERATIONS=200000`.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from tests.helpers.processes import find_binary
from tests.kvcluster.differential.run import LENGTH, Comparison
from tests.kvcluster.differential.sides import connect, serving

FIRST_SEED = int(os.environ.get("DIFFERENTIAL_SEED", "1"))

pytestmark = pytest.mark.skipif(find_binary("etcd") is None, reason="etcd is not installed")


@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("transport", "operations"),
    [
        ("native", 200),
        pytest.param("native", 700, marks=pytest.mark.integration),
        pytest.param("grpcio", 200, marks=pytest.mark.integration),
        pytest.param("grpcio", 2_000, marks=pytest.mark.slow),
        pytest.param("native", 20_000, marks=pytest.mark.slow),
    ],
)
async def test_responses_and_events_equal_those_of_etcd(tmp_path: Path, transport: str, operations: int):
    async with serving("etcd", tmp_path) as etcd, serving(transport, tmp_path) as ours:
        comparison = Comparison(*await asyncio.gather(connect(etcd), connect(ours)))
        for seed in range(FIRST_SEED, FIRST_SEED + operations // LENGTH + 1):
            await comparison.check(seed)
    assert comparison.operations >= operations
