"""The torture test, which kills, freezes and replaces real member processes under load, and its checks of leases and watches."""

from __future__ import annotations

import asyncio
from random import Random

import pytest

from kvcluster import AsyncCluster
from tests.simulation import ChangeHistory, KeyChange, Violation
from tests.torture import torture
from tests.torture.faults import DISK_FAULTS
from tests.torture.leases import check_lease
from tests.torture.load import Observer
from tests.waiting import WAIT_S


@pytest.mark.process
@pytest.mark.timeout(600)
async def test_members_without_disks_are_replaced_without_a_violation():
    """The faults of this seed begin with a killed leader and a slow snapshot."""
    report = await torture(2, seed=34)
    assert report.acknowledged > 20 and report.events > report.revisions and report.snapshots, report


@pytest.mark.process
@pytest.mark.timeout(600)
async def test_no_fault_causes_a_violation_on_members_with_disks():
    report = await torture(len(DISK_FAULTS), seed=20, disks=True)
    assert report.leases and report.cold_keys and report.snapshots, report
    assert report.power_cuts == 4 and report.failed_writes, report


@pytest.mark.slow
@pytest.mark.process
async def test_a_run_that_does_not_reach_the_cold_tier_fails(monkeypatch):
    monkeypatch.setattr("tests.torture.load.NEW_KEY_SHARE", 0)
    monkeypatch.setattr("tests.torture.run.HOLDERS_PER_MEMBER", 0)
    with pytest.raises(Violation, match="did not reach the cold tier"):
        await torture(1)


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
