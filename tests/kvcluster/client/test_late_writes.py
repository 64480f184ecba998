"""A write of a lock or an election that has timed out may be applied much later. It then harms nobody."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from unittest import mock

import pytest

from kvcluster import AsyncCluster
from kvcluster.client import connect, prefix_end
from kvcluster.client.admin import READWRITE
from kvcluster.client.concurrency import Election, Lock, Origin, Session
from kvcluster.client.holding import Holding

from .conftest import Key

Enter = Callable[[Session, bytes], Awaitable[object]]

ENTRIES: dict[str, Enter] = {
    "acquire": lambda session, name: Lock(session, name).acquire(),
    "try_acquire": lambda session, name: Lock(session, name).try_acquire(),
    "campaign": lambda session, name: Election(session, name).campaign(b"late"),
}


class LateClient:
    """A client whose next writes time out. `apply` sends them later, as a frozen member does when it resumes."""

    def __init__(self, client: Any) -> None:
        self.client = client
        self.timeouts = 0
        self._late: list[Callable[[], Awaitable[object]]] = []

    async def apply(self) -> None:
        assert self._late
        while self._late:
            await self._late.pop(0)()

    def __getattr__(self, name: str) -> Any:
        call = getattr(self.client, name)

        async def write(*arguments: Any, **options: Any) -> Any:
            if not self.timeouts:
                return await call(*arguments, **options)
            self.timeouts -= 1
            self._late.append(partial(call, *arguments, **options))
            raise TimeoutError

        return write if name in ("put", "txn", "delete_if") else call


async def time_out(late: LateClient, call: Awaitable[object], *, writes: int = 1) -> None:
    late.timeouts = writes
    with pytest.raises(TimeoutError):
        await call
    late.timeouts = 0


@pytest.mark.parametrize("entry", ENTRIES)
async def test_a_late_put_does_not_block_other_contenders(client: Any, key: Key, entry: str):
    late = LateClient(client)
    async with Session(late) as one, Session(client) as other:
        await time_out(late, ENTRIES[entry](one, key("lock")))
        await late.apply()
        assert await Lock(other, key("lock")).try_acquire()


async def test_the_fence_of_a_lock_does_not_block_the_lock_of_its_parent_path(client: Any, key: Key):
    late = LateClient(client)
    async with Session(late) as one, Session(client) as other:
        await time_out(late, Lock(one, key("db/users")).acquire())
        assert await Lock(other, key("db")).try_acquire()


async def test_a_try_that_has_lost_leaves_the_queue_even_if_its_deletion_fails(client: Any, key: Key, monkeypatch):
    monkeypatch.setattr("kvcluster.client.concurrency.contender.CLEANUP_RETRY_S", 0)
    failing = mock.Mock(wraps=client)
    failing.delete_if = mock.AsyncMock(wraps=client.delete_if, side_effect=[TimeoutError, mock.DEFAULT])
    async with Session(client) as holder, Session(failing) as loser, Session(client) as waiter:
        async with Lock(holder, key("lock")):
            assert not await Lock(loser, key("lock")).try_acquire()
        await Lock(waiter, key("lock")).acquire()


@pytest.mark.parametrize("writes", [1, 2], ids=["cleanup succeeds", "cleanup times out"])
async def test_a_late_put_does_not_undo_a_later_release(client: Any, key: Key, writes: int):
    late = LateClient(client)
    async with Session(late) as one, Session(client) as other:
        lock = Lock(one, key("lock"))
        await time_out(late, lock.acquire(), writes=writes)
        await lock.acquire()
        await lock.release()
        await late.apply()
        assert await Lock(other, key("lock")).try_acquire()


async def test_a_cleanup_that_has_failed_is_retried(client: Any, key: Key, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("kvcluster.client.concurrency.contender.CLEANUP_RETRY_S", 0)
    late = LateClient(client)
    async with Session(late) as one, Session(client) as other:
        await time_out(late, Lock(one, key("lock")).acquire(), writes=2)
        await late.apply()
        await Lock(other, key("lock")).acquire()


@pytest.mark.parametrize("method", ["campaign", "proclaim"])
async def test_a_late_put_does_not_overwrite_a_newer_value(client: Any, key: Key, method: str):
    late = LateClient(client)
    async with Session(late) as session:
        election = Election(session, key("election"))
        if method == "proclaim":
            await election.campaign(b"first")
        await time_out(late, getattr(election, method)(b"late"))
        if method == "campaign":
            await election.campaign(b"first")
        await election.proclaim(b"newer")
        await late.apply()
        assert (await election.leader()).value == b"newer"


async def test_no_key_remains_after_a_release_or_after_the_session(client: Any, key: Key):
    late, name, everything = LateClient(client), key("lock"), key("")
    async with Session(late) as session:
        async with Lock(session, name):
            pass
        assert not (await client.range(everything, prefix_end(everything))).kvs
        await time_out(late, Lock(session, name).acquire())
    assert not (await client.range(everything, prefix_end(everything))).kvs


async def test_a_free_lock_needs_no_renewal_and_no_read_of_its_key():
    async with AsyncCluster(members=1) as cluster, connect(await cluster.listen()) as client:
        with mock.patch.object(client, "_call", wraps=client._call) as call:
            async with client.lock(b"lock", ttl_s=6000):
                await client.put(b"work", b"done")
    methods = [each.args[0].rpartition("/")[2] for each in call.call_args_list]
    assert methods == ["Range", "LeaseGrant", "Txn", "Put", "Range", "LeaseRevoke"]


async def test_the_late_first_put_of_the_short_form_is_void_while_its_lease_still_exists(client: Any, key: Key):
    late = LateClient(client)

    async def apply_before_revoking(lease: int) -> None:
        await late.apply()
        keys.extend((await client.range(prefix=key("lock/"))).kvs)
        await client.revoke(lease)

    keys: list[object] = []
    late.revoke = apply_before_revoking
    await time_out(late, Holding(late, Origin(late), Lock, key("lock"), ttl_s=600, timeout_s=None).begin())
    assert not keys and not late._late


async def test_a_permission_for_the_prefix_of_a_lock_is_enough():
    async with AsyncCluster(members=1) as cluster:
        admin = cluster.client()
        for user in ("root", "alice"):
            await admin.user_add(user, "secret")
        await admin.user_grant_role("root", "root")
        await admin.role_add("locks")
        await admin.role_grant("locks", READWRITE, b"lock/", prefix_end(b"lock/"))
        await admin.user_grant_role("alice", "locks")
        await admin.auth_enable()
        async with await connect(await cluster.listen(), user="alice", password="secret") as alice:
            late = LateClient(alice)
            async with Session(late) as session:
                lock = Lock(session, b"lock")
                await time_out(late, lock.acquire())
                assert await lock.try_acquire()
                await lock.release()
