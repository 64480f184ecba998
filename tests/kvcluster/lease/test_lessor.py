"""The lessor: granting, expiring, renewing and revoking leases, their keys, and snapshots."""

from __future__ import annotations

import struct
import zlib

import pytest

from kvcluster.errors import (
    CorruptSnapshotError,
    LeaseExistsError,
    LeaseNotFoundError,
    LeaseTtlTooLargeError,
    NotLeaderError,
)
from kvcluster.lease import MAX_TTL_S, RETRY_S, Lessor

TICKS = 10  # per second


def _new_primary() -> Lessor:
    """A lessor on a leader, where leases expire."""
    lessor = Lessor(ticks_per_second=TICKS, min_ttl_s=2)
    lessor.promote()
    return lessor


def _advance(lessor: Lessor, ticks: int) -> None:
    for _ in range(ticks):
        lessor.tick()


# -- grant ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("requested", "granted"), [(5, 5), (2, 2), (1, 2), (0, 2), (-7, 2), (MAX_TTL_S, MAX_TTL_S)])
def test_short_ttls_are_raised_to_the_minimum(requested: int, granted: int):
    lessor = _new_primary()
    assert lessor.grant(7, requested) == granted
    assert lessor.get(7).ttl_s == granted


def test_invalid_grants_are_rejected():
    lessor = _new_primary()
    lessor.grant(7, 5)
    with pytest.raises(LeaseExistsError, match="^etcdserver: lease already exists$"):
        lessor.grant(7, 5)
    with pytest.raises(LeaseTtlTooLargeError, match="^etcdserver: too large lease TTL$"):
        lessor.grant(8, MAX_TTL_S + 1)
    with pytest.raises(LeaseNotFoundError):
        lessor.grant(0, 5)
    assert [lease.id for lease in lessor.leases()] == [7] and len(lessor) == 1


def test_unknown_leases_raise_not_found():
    lessor = _new_primary()
    for call in (lessor.get, lessor.revoke, lessor.renew, lessor.remaining_s, lessor.is_expired):
        with pytest.raises(LeaseNotFoundError, match="^etcdserver: requested lease not found$"):
            call(5)
    with pytest.raises(LeaseNotFoundError):
        lessor.attach(b"a", 5)
    assert lessor.find(5) is None


@pytest.mark.parametrize(("ticks_per_second", "min_ttl_s"), [(0, 2), (10, 0), (-1, 5), (10, MAX_TTL_S + 1)])
def test_invalid_settings_are_rejected(ticks_per_second: int, min_ttl_s: int):
    with pytest.raises(ValueError, match="must be at least 1"):
        Lessor(ticks_per_second=ticks_per_second, min_ttl_s=min_ttl_s)


# -- keys -------------------------------------------------------------------------------------------------------------


def test_revoke_returns_the_keys_sorted():
    lessor = _new_primary()
    lessor.grant(7, 5)
    for key in (b"c", b"a", b"b", b"a"):
        lessor.attach(key, 7)
    assert lessor.get(7).keys == [b"a", b"b", b"c"]
    lessor.detach(b"b")
    assert lessor.revoke(7) == [b"a", b"c"]
    assert lessor.lease_of(b"a") == 0 and lessor.find(7) is None
    lessor.check_invariants()


def test_a_key_is_attached_to_one_lease_only():
    lessor = _new_primary()
    lessor.grant(7, 5)
    lessor.grant(8, 5)
    lessor.attach(b"a", 7)
    lessor.attach(b"a", 8)
    assert (lessor.get(7).keys, lessor.get(8).keys, lessor.lease_of(b"a")) == ([], [b"a"], 8)
    lessor.detach(b"a", 7)
    assert lessor.lease_of(b"a") == 8, "the key was detached from another lease than the given one"
    lessor.detach(b"a", 8)
    lessor.detach(b"never attached")
    assert lessor.lease_of(b"a") == 0
    lessor.check_invariants()


# -- time -------------------------------------------------------------------------------------------------------------


def test_a_lease_expires_after_its_ttl():
    lessor = _new_primary()
    lessor.grant(7, 5)
    _advance(lessor, 5 * TICKS - 1)
    assert lessor.expired() == [] and lessor.remaining_s(7) == 0 and not lessor.is_expired(7)
    lessor.tick()
    assert lessor.expired() == [7] and lessor.is_expired(7)
    assert lessor.find(7) is not None, "the expired lease was removed before it was revoked"


def test_remaining_seconds_are_rounded_down():
    lessor = _new_primary()
    lessor.grant(7, 5)
    assert lessor.remaining_s(7) == 4, "etcd reports 4 s, because it rounds 4.999 s down"
    lessor.tick()
    assert lessor.remaining_s(7) == 4
    _advance(lessor, 1000)
    assert lessor.remaining_s(7) == 0


def test_a_lease_that_begins_between_two_ticks_ends_between_two_ticks():
    lessor = _new_primary()
    lessor.since_tick_us = lambda: 30_000
    lessor.grant(7, 2)
    _advance(lessor, 2 * TICKS)
    lessor.since_tick_us = lambda: 29_999
    assert not lessor.is_expired(7) and lessor.next_due_us() == 1
    lessor.since_tick_us = lambda: 30_000
    assert lessor.is_expired(7) and lessor.expired() == [7]


def test_an_expired_lease_is_reported_again_until_it_is_revoked():
    lessor = _new_primary()
    lessor.grant(7, 2)
    _advance(lessor, 2 * TICKS)
    assert lessor.expired() == [7]
    assert lessor.expired() == []
    _advance(lessor, RETRY_S * TICKS - 1)
    assert lessor.expired() == []
    lessor.tick()
    assert lessor.expired() == [7], "the expired lease was not reported again"
    lessor.revoke(7)
    _advance(lessor, 100)
    assert lessor.expired() == []
    lessor.check_invariants()


def test_renewing_restarts_the_ttl():
    lessor = _new_primary()
    lessor.grant(7, 5)
    for _ in range(10):
        _advance(lessor, 4 * TICKS)
        assert lessor.renew(7) == 5
        assert lessor.expired() == []
        lessor.check_invariants()
    _advance(lessor, 5 * TICKS)
    with pytest.raises(LeaseNotFoundError):
        lessor.renew(7)  # it has expired, although `expired` has not been called yet
    assert lessor.expired() == [7]


def test_expired_returns_a_limited_number_in_order_of_expiry():
    lessor = _new_primary()
    for id, ttl_s in ((3, 9), (1, 4), (2, 4), (5, 2), (4, 100)):
        lessor.grant(id, ttl_s)
    _advance(lessor, 20 * TICKS)
    assert lessor.expired(2) == [5, 1]
    assert lessor.expired(2) == [2, 3]
    assert lessor.expired(2) == []


def test_leases_are_listed_in_order_of_expiry_and_of_their_grants():
    lessor = _new_primary()
    for id, ttl_s in ((3, 9), (2, 4), (1, 4)):
        lessor.grant(id, ttl_s)
    assert [lease.id for lease in lessor.leases()] == [2, 1, 3]
    _advance(lessor, TICKS)
    lessor.renew(2)
    assert [lease.id for lease in lessor.leases()] == [1, 2, 3]


# -- leader and follower ----------------------------------------------------------------------------------------------


def test_leases_never_expire_on_a_follower():
    lessor = Lessor(ticks_per_second=TICKS, min_ttl_s=2)
    lessor.grant(7, 2)
    _advance(lessor, 1000)
    assert lessor.expired() == [] and lessor.remaining_s(7) == 2 and not lessor.is_expired(7)
    with pytest.raises(NotLeaderError):
        lessor.renew(7)


def test_promotion_extends_all_leases():
    lessor = Lessor(ticks_per_second=TICKS, min_ttl_s=2)
    lessor.grant(7, 5)
    _advance(lessor, 1000)
    lessor.promote(extend_ticks=10)
    _advance(lessor, 5 * TICKS + 9)
    assert lessor.expired() == []
    lessor.tick()
    assert lessor.expired() == [7]
    lessor.promote(extend_ticks=0)
    assert lessor.expired() == [] and lessor.remaining_s(7) == 4
    lessor.demote()
    _advance(lessor, 1000)
    assert lessor.expired() == []
    lessor.check_invariants()


def test_renewing_ends_the_extension_of_a_new_leader():
    """The extension is for clients that cannot renew while there is no leader. After a renewal the TTL alone counts."""
    lessor = Lessor(ticks_per_second=TICKS, min_ttl_s=2)
    lessor.grant(7, 2)
    lessor.promote(extend_ticks=100)
    assert lessor.renew(7) == 2
    _advance(lessor, 2 * TICKS)
    assert lessor.expired() == [7]
    lessor.check_invariants()


def test_the_heap_does_not_keep_renewed_and_revoked_leases():
    lessor = _new_primary()
    lessor.grant(1, 1000)
    for id in range(2, 3000):
        lessor.grant(id, 100_000)
        lessor.renew(1)
        lessor.revoke(id)
        if id % 200 == 0:
            lessor.check_invariants()


def test_a_revoked_id_can_be_granted_again():
    """The heap still has the expiry of the revoked lease, which must not expire the new one."""
    lessor = _new_primary()
    lessor.grant(7, 2)
    lessor.revoke(7)
    lessor.grant(7, 50)
    _advance(lessor, 3 * TICKS)
    assert lessor.expired() == []
    lessor.check_invariants()


# -- snapshots --------------------------------------------------------------------------------------------------------


def test_a_snapshot_contains_leases_and_keys_but_no_times():
    lessor, other = _new_primary(), Lessor(ticks_per_second=TICKS, min_ttl_s=2)
    for id in (9, -3, 7):
        lessor.grant(id, 5 + abs(id))
        lessor.attach(b"k%d" % id, id)
    lessor.attach(b"", 9)
    _advance(lessor, 13)
    other.grant(1, 5)
    other.restore(lessor.snapshot())
    assert other.snapshot() == lessor.snapshot()
    assert [(lease.id, lease.ttl_s, lease.keys) for lease in other.leases()] == [
        (-3, 8, [b"k-3"]),
        (7, 12, [b"k7"]),
        (9, 14, [b"", b"k9"]),
    ]
    assert other.lease_of(b"k7") == 7 and not other.is_primary
    lessor.restore(lessor.snapshot())
    assert lessor.is_primary and lessor.remaining_s(7) == 11
    other.check_invariants()
    lessor.check_invariants()


@pytest.mark.parametrize("position", [0, 4, 8, 12, 20, 30, -1])
def test_a_corrupt_snapshot_changes_nothing(position: int):
    lessor = _new_primary()
    lessor.grant(7, 5)
    lessor.attach(b"key", 7)
    before = lessor.snapshot()
    corrupt = bytearray(before)
    corrupt[position] ^= 1
    for wrong in (bytes(corrupt), before[:-1], b""):
        with pytest.raises(CorruptSnapshotError, match="snapshot"):
            lessor.restore(wrong)
    assert lessor.snapshot() == before


@pytest.mark.parametrize(
    "body",
    [
        b"",
        struct.pack("<Q", 1),
        struct.pack("<QqqI", 1, 7, 5, 1),
        struct.pack("<QqqII", 1, 7, 5, 1, 100) + b"short",
        struct.pack("<Q", 0) + b"left over",
    ],
)
def test_invalid_data_with_a_valid_checksum_is_rejected(body: bytes):
    header = struct.pack("<4sHHIQ", b"kvls", 1, 0, zlib.crc32(body), len(body))
    with pytest.raises(CorruptSnapshotError):
        Lessor().restore(header + body)
