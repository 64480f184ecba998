"""Leases with every kind of client, and keep_alive, which renews a lease during a block."""

from __future__ import annotations

import asyncio

import pytest

from kvcluster import errors
from kvcluster.client import Client
from kvcluster.client.interface import LeaseInfo
from kvcluster.client.keepalive import keep_alive
from kvcluster.errors import LeaseLost

from .conftest import Key


async def test_revoked_lease_deletes_its_keys(client: Client, key: Key):
    lease = await client.grant(600)
    assert lease.id > 0 and lease.ttl_s == lease.granted_ttl_s == 600
    put = await client.put(key("a"), b"1", lease=lease.id)
    await client.put(key("b"), b"1", lease=lease.id)
    found = await client.time_to_live(lease.id, keys=True)
    assert found.granted_ttl_s == 600 and 500 <= found.ttl_s <= 600
    assert sorted(found.keys) == [key("a"), key("b")]
    assert (await client.time_to_live(lease.id)).keys == []
    assert lease.id in await client.leases()
    await client.revoke(lease.id)
    after = await client.get(key("a"))
    assert after.kv is None and after.revision == put.revision + 2, "the keys were deleted in several revisions"
    assert lease.id not in await client.leases()


async def test_unknown_lease_has_no_ttl_and_cannot_be_renewed(client: Client):
    missing = 987_654_321
    assert (await client.time_to_live(missing)) == LeaseInfo(missing, -1)
    with pytest.raises(errors.LeaseNotFoundError):
        await client.revoke(missing)
    with pytest.raises(errors.LeaseNotFoundError):
        await client.keep_alive_once(missing)


async def test_grant_with_a_chosen_id(client: Client):
    lease = await client.grant(60, id=4711)
    try:
        assert lease.id == 4711
        with pytest.raises(errors.LeaseExistsError):
            await client.grant(60, id=4711)
        with pytest.raises(errors.LeaseTtlTooLargeError):
            await client.grant(10_000_000_000)
    finally:
        await client.revoke(4711)


async def test_keep_alive_once_renews_the_lease(client: Client):
    lease = await client.grant(60)
    assert await client.keep_alive_once(lease.id) == LeaseInfo(lease.id, 60, 60)
    await client.revoke(lease.id)


async def test_expired_lease_deletes_its_keys(client: Client, key: Key):
    watcher = await client.watch(key("a"))
    lease = await client.grant(2)
    await client.put(key("a"), b"1", lease=lease.id)
    events = [(await anext(watcher)).events[0] for _ in range(2)]
    assert [event.is_delete for event in events] == [False, True]
    await watcher.close()


class FakeLease:
    """A client whose keep_alive_once returns or raises these results in order, the last one again and again."""

    def __init__(self, *results: LeaseInfo | Exception) -> None:
        self._results = list(results)
        self.renewals = 0
        self.renewed = asyncio.Event()
        self.renewed_twice = asyncio.Event()

    async def keep_alive_once(self, id: int) -> LeaseInfo:
        self.renewals += 1
        self.renewed.set()
        if self.renewals == 2:
            self.renewed_twice.set()
        result = self._results.pop(0) if len(self._results) > 1 else self._results[0]
        if isinstance(result, Exception):
            raise result
        return result


async def test_keep_alive_renews_until_the_block_ends():
    fake = FakeLease(LeaseInfo(1, 60, 60))
    async with keep_alive(fake, LeaseInfo(1, 60, 60)) as kept:  # type: ignore[arg-type]
        await fake.renewed.wait()
        assert not kept.is_lost
    assert fake.renewals == 1
    assert not kept.is_lost


def test_lease_results_do_not_share_their_keys():
    LeaseInfo(1, 60).keys.append(b"mine")
    assert LeaseInfo(2, 60).keys == []


async def test_failed_renewal_is_retried():
    fake = FakeLease(errors.ConnectionLostError("for a moment"), LeaseInfo(1, 5, 5))
    async with keep_alive(fake, 1, ttl_s=5):  # type: ignore[arg-type]
        await fake.renewed_twice.wait()


async def test_lost_lease_interrupts_the_block():
    fake = FakeLease(errors.LeaseNotFoundError())
    with pytest.raises(LeaseLost, match="expired or was revoked"):
        async with keep_alive(fake, 1, ttl_s=60):  # type: ignore[arg-type]
            await asyncio.Event().wait()
    current = asyncio.current_task()
    assert current is not None and not current.cancelling(), "the task is still being cancelled"


async def test_lost_lease_can_be_awaited_instead():
    fake = FakeLease(errors.LeaseNotFoundError())
    async with keep_alive(fake, 0xABC, ttl_s=60, interrupt=False) as kept:  # type: ignore[arg-type]
        assert "abc is gone" in str(await kept.lost())
        assert kept.is_lost
    assert kept.is_lost


@pytest.mark.parametrize(
    ("error", "reason"),
    [(errors.ConnectionLostError("connection refused"), "connection refused"), (TimeoutError(), "no response")],
)
async def test_lease_is_lost_if_no_renewal_succeeds_for_its_ttl(error: Exception, reason: str):
    fake = FakeLease(error)
    with pytest.raises(LeaseLost, match=f"could not be renewed for 1 s: {reason}"):
        async with keep_alive(fake, 1, ttl_s=1):  # type: ignore[arg-type]
            await asyncio.Event().wait()


async def test_cancelled_block_raises_cancelled_error():
    fake = FakeLease(LeaseInfo(1, 60, 60))

    async def work() -> None:
        async with keep_alive(fake, 1, ttl_s=60):  # type: ignore[arg-type]
            await asyncio.Event().wait()

    task = asyncio.ensure_future(work())
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_error_in_the_block_is_raised_unchanged():
    with pytest.raises(KeyError):
        async with keep_alive(FakeLease(LeaseInfo(1, 60, 60)), 1, ttl_s=60):  # type: ignore[arg-type]
            raise KeyError("mine")


def test_keep_alive_needs_the_ttl():
    with pytest.raises(ValueError, match="needs the TTL"):
        keep_alive(FakeLease(LeaseInfo(1, 1)), 7)  # type: ignore[arg-type]


async def test_revoked_lease_interrupts_the_block(client: Client, key: Key):
    """It is noticed at the next renewal, after a third of the TTL."""
    lease = await client.grant(5)
    await client.put(key("a"), b"1", lease=lease.id)
    watcher = await client.watch(key("a"))
    with pytest.raises(LeaseLost, match="expired or was revoked"):
        async with keep_alive(client, lease):
            await client.revoke(lease.id)
            await asyncio.Event().wait()
    assert (await anext(watcher)).events[0].is_delete
    await watcher.close()
