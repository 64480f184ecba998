"""A server returns the memory of what it has freed, although other objects lie in between."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from kvcluster import AsyncCluster

VALUE_BYTES, VALUES = 100_000, 1_500


def resident_bytes() -> int:
    status = Path("/proc/self/status").read_text()
    return next(int(line.split()[1]) * 1024 for line in status.splitlines() if line.startswith("VmRSS"))


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
async def test_memory_of_compacted_values_is_returned():
    async with AsyncCluster(members=1) as cluster:
        client = cluster.client()
        for number in range(VALUES):
            await client.put(b"dropped/%d" % number, bytes(VALUE_BYTES))
            await client.put(b"kept/%d" % number, bytes(1_000))
        most = resident_bytes()
        await client.delete(b"dropped/", b"dropped0")
        await client.compact((await client.get(b"x")).revision, physical=True)
        assert most - resident_bytes() > VALUES * VALUE_BYTES / 2
