"""The torture test, which kills, freezes and replaces real member processes under load, and its checks of leases and watches."""

from __future__ import annotations

import asyncio
from random import Random

import pytest

from kvcluster import AsyncCluster
from kvcluster.client import KeyValue
from tests.helpers.waiting import WAIT_S
from tests.simulation import ChangeHistory, KeyChange, Violation
from tests.torture import torture
from tests.torture.faults import DISK_FAULTS
from tests.torture.leases import check_lease
from tests.torture.lists import Listing, check_listing
from tests.torture.load import Compactor, Observer


@pytest.mark.integration
@pytest.mark.timeout(600)
async def test_members_without_disks_are_replaced_without_a_violation():
    """The faults of this seed begin with a killed leader and a slow snapshot."""
    report = await torture(2, seed=2)
    assert report.acknowledged > 20 and report.events > report.revisions and report.snapshots, report


@pytest.mark.integration
@pytest.mark.timeout(600)
async def test_no_fault_causes_a_violation_on_members_with_disks():
    report = await torture(len(DISK_FAULTS), seed=20, disks=True)
    assert report.leases and report.snapshots, report
    assert report.power_cuts == 4 and report.failed_writes, report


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
            await Observer("m1", await cluster.listen(), history, Compactor(), Random(0)).run()


A = KeyValue(b"a", b"1", create_revision=2, mod_revision=2, version=1)
B = KeyValue(b"b", b"2", create_revision=3, mod_revision=3, version=1)


@pytest.mark.parametrize(
    ("listing", "message"),
    [
        (Listing(3, 1, [A]), "lacks b'b'"),
        (Listing(2, 2, [A, B]), "b'b' with mod_revision 3, expected 0"),
        (Listing(4, 2, [A, B]), "b'a' with mod_revision 2, expected 0"),
        (Listing(3, 3, [A, B, B]), "twice or out of order"),
        (Listing(3, 1, [A, B]), "2 keys, but the count 1"),
        (Listing(2, 1, [A._replace(value=b"")]), "never written"),
    ],
)
def test_a_list_that_is_not_the_state_at_its_revision_is_a_violation(listing: Listing, message: str):
    history = ChangeHistory()
    history.record("m1", 2, (KeyChange(b"a", b"1", 2, 1, 0),))
    history.record("m1", 3, (KeyChange(b"b", b"2", 3, 1, 0),))
    history.record("m1", 4, (KeyChange(b"a", None, 0, 0, 0),))
    check_listing("a list", Listing(3, 2, [A, B]), history)
    with pytest.raises(Violation, match=message):
        check_listing("a list", listing, history)
