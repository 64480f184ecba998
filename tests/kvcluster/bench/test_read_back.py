"""The read-back of an acknowledged write, on a real store. test_reconnecting_integration.py applies it to every workload."""

from __future__ import annotations

from contextlib import closing

import pytest

from kvcluster import AsyncCluster, connect, pb
from kvcluster.bench import Plan
from kvcluster.bench.channels.connections import PUT, open_channels
from kvcluster.bench.channels.read_back import read_back
from kvcluster.bench.durability import Fate, Write
from tests.helpers.waiting import WAIT_S

KEY = b"bench/0"


@pytest.mark.parametrize(
    ("history", "fate"),
    [
        ("acknowledge overwrite", Fate.KEPT),
        ("acknowledge delete", Fate.KEPT),
        ("acknowledge other compact", Fate.KEPT),
        ("acknowledge delete other compact", Fate.UNKNOWN),
        ("acknowledge overwrite compact", Fate.UNKNOWN),
        ("lose", Fate.LOST),
        ("lose other overwrite", Fate.LOST),
        ("overwrite lose other other compact", Fate.LOST),
        ("lose other other compact", Fate.UNKNOWN),
    ],
)
async def test_the_fate_of_a_write(history: str, fate: Fate):
    """`acknowledge` makes the write that is read back, and `lose` pretends that the store has acknowledged it."""
    async with AsyncCluster(members=1) as cluster, connect(url := await cluster.listen(), timeout_s=WAIT_S) as client:
        for step in history.split():
            revision = (await client.get(KEY)).revision
            if step in ("acknowledge", "lose"):
                write = Write(revision + 1, PUT, pb.PutRequest(key=KEY).SerializeToString())
            if step in ("acknowledge", "overwrite"):
                await client.put(KEY, b"value")
            elif step == "other":
                await client.put(b"other", b"value")
            elif step == "delete":
                await client.delete(KEY)
            elif step == "compact":
                await client.compact(revision)

        (channel,) = await open_channels(Plan(workload="put", endpoints=[url], timeout_s=WAIT_S), 1)
        with closing(channel):
            verdict = await read_back(channel, write, WAIT_S, serializable=False)
    assert verdict.fate is fate
