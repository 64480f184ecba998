"""The torture test, which kills, freezes and replaces real member processes under load, and its checks of leases and watches."""

from __future__ import annotations

import asyncio
from random import Random

import pytest

from kvcluster import AsyncCluster
from tests.simulation import ChangeHistory, KeyChange, Violation
from tests.torture import torture
from tests.torture.leases import check_lease
from tests.torture.load import Observer
from tests.waiting import WAIT_S


@pytest.mark.process
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("rounds", "seed", "disks"), [(5, 3, False), (10, 20, True)])
async def test_faults_cause_no_violation(rounds: int, seed: int, disks: bool):
    """Without disks, a killed member is replaced by a new one. The faults of seed 3 begin with two killed members."""
    report = await torture(rounds, seed=seed, disks=disks)
    assert report.acknowledged > 20 and report.events > report.revisions and report.leases, report


def test_a_lease_that_ends_early_is_a_violation():
    check_lease(b"k", ttl_s=2, renewed_s=10.0, deleted_s=12.0)
    with pytest.raises(Violation, match="2 s expired 1.0 ms early"):
        check_lease(b"k", ttl_s=2, renewed_s=10.0, deleted_s=11.999)


async def test_a_watch_with_events_of_another_history_is_a_violation():
    history = ChangeHistory()
    history.record("m2", 2, (KeyChange(b"k", b"other", 2, 1, 0),))
    async with asyncio.timeout(WAIT_S), AsyncCluster(members=1) as cluster:
        await cluster.client().put(b"k", b"v")
        with pytest.raises(Violation, match="revision 2 is .*b'v'.* at m1, but was .*b'other'"):
            await Observer("m1", await cluster.listen(), history, Random(0)).run()
