"""Locks, elections, STM, namespaces, administration and authentication with every client, and the blocking client."""

from __future__ import annotations

import asyncio
import hashlib
import inspect
from collections.abc import AsyncIterator
from typing import Any
from unittest import mock

import pytest

from kvcluster import AsyncCluster
from kvcluster.client import Compare, PutOp, RangeOp, RemoteClient, connect, prefix_end
from kvcluster.client.admin import READWRITE, Permission
from kvcluster.client.concurrency import Election, ElectionNoLeader, ElectionNotLeader, Lock, Session
from kvcluster.client.interface import TxnOp
from kvcluster.client.namespace import Namespaced
from kvcluster.client.stm import Stm, run_stm
from kvcluster.client.sync import SyncClient
from kvcluster.client.sync import connect as connect_sync
from kvcluster.errors import (
    AuthFailedError,
    ConnectionLostError,
    EmptyKeyError,
    MemberNotFoundError,
    PermissionDeniedError,
    RoleNotFoundError,
    UserNotFoundError,
)
from tests.helpers.waiting import WAIT_S

from .conftest import Key
from .proxy import Proxy


class LosingClient:
    """A client that loses the responses of one method."""

    def __init__(self, client: Any, method: str) -> None:
        self.client = client
        self.method = method

    def __getattr__(self, name: str) -> Any:
        call = getattr(self.client, name)

        async def lose_response(*arguments: Any, **options: Any) -> None:
            await call(*arguments, **options)
            raise ConnectionLostError

        return lose_response if name == self.method else call


class DelayingClient:
    """A client that delays the first call of one method, until `proceed` is set."""

    def __init__(self, client: Any, method: str) -> None:
        self.client = client
        self.method = method
        self.is_held, self.proceed = asyncio.Event(), asyncio.Event()

    def __getattr__(self, name: str) -> Any:
        call = getattr(self.client, name)

        async def hold(*arguments: Any, **options: Any) -> Any:
            self.is_held.set()
            await self.proceed.wait()
            return await call(*arguments, **options)

        return hold if name == self.method and not self.is_held.is_set() else call


async def let_other_tasks_finish(client: Any) -> None:
    """Makes more round trips to the member than any operation of a lock needs."""
    for _ in range(10):
        await client.put(b"k", b"")


# ---- locks ----


async def test_lock_is_held_by_one_session_at_a_time(client: Any, key: Key):
    order: list[int] = []

    async def work(number: int) -> None:
        async with Session(client) as session, Lock(session, key("lock")):
            order.append(number)
            await asyncio.sleep(0)
            order.append(number)

    await asyncio.gather(*(work(number) for number in range(5)))
    assert order[::2] == order[1::2] and sorted(order[::2]) == list(range(5))


async def test_try_acquire_does_not_wait(client: Any, key: Key):
    async with Session(client) as one, Session(client) as other:
        first, second = Lock(one, key("lock")), Lock(other, key("lock"))
        assert await first.try_acquire()
        assert not await second.try_acquire()
        await first.release()
        assert await second.try_acquire()


async def test_a_free_lock_costs_one_read_and_one_transaction(client: Any, key: Key):
    spy = mock.Mock(wraps=client)
    async with Session(client) as session:
        session.client = spy
        await Lock(session, key("lock")).acquire()
        assert [name for name, _, _ in spy.method_calls] == ["get", "txn"]


async def test_failed_try_acquire_leaves_no_key(client: Any, key: Key):
    async with Session(LosingClient(client, "txn")) as one, Session(client) as other:
        with pytest.raises(ConnectionLostError):
            await Lock(one, key("lock")).try_acquire()
        assert await Lock(other, key("lock")).try_acquire()


async def test_end_of_the_session_releases_its_locks(client: Any, key: Key):
    async with Session(client) as session:
        await Lock(session, key("lock")).acquire()
    assert (await client.range(key("lock"), prefix_end(key("lock")))).kvs == []


async def test_cancelled_acquire_removes_its_key(client: Any, key: Key):
    async with Session(client) as one, Session(client) as other, Lock(one, key("lock")):
        waiting = asyncio.ensure_future(Lock(other, key("lock")).acquire())
        while (await client.range(key("lock"), prefix_end(key("lock")))).count < 2:
            pass
        waiting.cancel()
        await asyncio.gather(waiting, return_exceptions=True)
        assert (await client.range(key("lock"), prefix_end(key("lock")))).count == 1


async def test_try_acquire_fails_if_the_lock_is_taken_meanwhile(client: Any, key: Key):
    held = DelayingClient(client, "txn")
    async with Session(held) as one, Session(client) as other:
        trying = asyncio.create_task(Lock(one, key("lock")).try_acquire())
        await held.is_held.wait()
        async with Lock(other, key("lock")):
            held.proceed.set()
            assert not await trying


async def test_waiter_whose_key_was_created_again_waits_at_its_new_place():
    async with AsyncCluster(members=1) as cluster:
        client = cluster.client()
        held = DelayingClient(client, "range")
        async with Session(held) as one, Session(client) as other:
            async with Lock(other, b"lock"):
                waiting = asyncio.create_task(Lock(one, b"lock").acquire())
                await held.is_held.wait()
            own_key = b"lock/%x" % one.lease
            await client.delete(own_key)  # as by a cancelled task of the same session
            async with Lock(other, b"lock"):
                await client.put(own_key, b"", lease=one.lease)
                held.method = "watch"
                held.is_held.clear()
                held.proceed.set()
                watching = asyncio.create_task(held.is_held.wait())
                await asyncio.wait([waiting, watching], return_when=asyncio.FIRST_COMPLETED)
                assert not waiting.done()
            await waiting


async def test_interrupted_cleanup_does_not_unlock_a_later_acquisition():
    async with AsyncCluster(members=1) as cluster:
        client = cluster.client()
        held = DelayingClient(client, "delete_if")
        async with Session(held) as one, Session(client) as other:
            lock = Lock(one, b"lock")
            await lock.acquire()
            leaving = asyncio.create_task(lock.__aexit__(asyncio.CancelledError, None, None))
            await held.is_held.wait()
            leaving.cancel()
            acquiring = asyncio.create_task(lock.acquire())
            await let_other_tasks_finish(client)
            held.proceed.set()
            await acquiring
            await let_other_tasks_finish(client)
            assert not await Lock(other, b"lock").try_acquire()


# ---- elections ----


async def test_failed_campaign_leaves_no_candidate(client: Any, key: Key):
    """This holds even if the response to its first request is lost."""
    async with Session(LosingClient(client, "txn")) as session:
        election = Election(session, key("election"))
        with pytest.raises(ConnectionLostError):
            await election.campaign(b"one")
        with pytest.raises(ElectionNoLeader):
            await election.leader()


async def test_next_candidate_leads_when_the_first_resigns(client: Any, key: Key):
    async with Session(client) as one, Session(client) as other:
        first, second = Election(one, key("e")), Election(other, key("e"))
        with pytest.raises(ElectionNoLeader):
            await first.leader()
        await first.campaign(b"one")
        waiting = asyncio.ensure_future(second.campaign(b"two"))
        await first.proclaim(b"more")
        assert (await second.leader()).value == b"more"
        await first.resign()
        await waiting
        assert (await first.leader()).value == b"two"
        with pytest.raises(ElectionNotLeader):
            await first.proclaim(b"late")


async def test_observer_sees_each_leader_and_value(client: Any, key: Key):
    async with Session(client) as session:
        election = Election(session, key("e"))
        await election.campaign(b"one")
        seen = []
        async for kv in election.observe():
            seen.append(kv.value)
            if kv.value == b"one":
                await election.proclaim(b"two")
            elif kv.value == b"two":
                await election.resign()
                await election.campaign(b"three")
            else:
                break
        assert seen == [b"one", b"two", b"three"]


# ---- software transactional memory: transactions that are retried after a conflict ----


async def test_concurrent_stm_updates_are_not_lost(client: Any, key: Key):
    async def add(stm: Stm) -> int:
        total = int(await stm.get(key("n")) or b"0") + 1
        stm.put(key("n"), b"%d" % total)
        assert await stm.get(key("n")) == b"%d" % total
        return total

    totals = await asyncio.gather(*(run_stm(client, add) for _ in range(10)))
    assert sorted(totals) == list(range(1, 11))


async def test_stm_moves_a_value_to_another_key(client: Any, key: Key):
    await client.put(key("a"), b"5")

    async def move(stm: Stm) -> None:
        value = await stm.get(key("a"))
        assert value is not None
        stm.delete(key("a"))
        stm.put(key("b"), value)

    await run_stm(client, move)
    assert [kv.value for kv in (await client.range(key("a"), key("c"))).kvs] == [b"5"]


# ---- namespaces ----


async def test_namespace_adds_and_removes_its_prefix(client: Any, key: Key):
    space = Namespaced(client, key(""))
    await client.put(key("a"), b"1")
    assert (await space.get(b"a")).kv.key == b"a"
    await space.put(b"b", b"2")
    assert (await client.get(key("b"))).kv.value == b"2"
    assert [kv.key for kv in (await space.range(b"\0", b"\0")).kvs] == [b"a", b"b"]
    assert [kv.key for kv in (await space.range(b"b", b"\0")).kvs] == [b"b"]
    result = await space.txn(
        [Compare(b"a", "value", "==", b"1")],
        [PutOp(b"c", b"3", prev_kv=True), RangeOp(b"a", b"z"), TxnOp(success=[RangeOp(b"c")])],
    )
    assert [kv.key for kv in result.results[1].kvs] == [b"a", b"b", b"c"]
    assert result.results[2].results[0].kvs[0].key == b"c"
    deleted = await space.delete(b"a", b"\0", prev_kv=True)
    assert [kv.key for kv in deleted.prev_kvs] == [b"a", b"b", b"c"]
    with pytest.raises(EmptyKeyError):
        await space.get(b"")


async def test_watches_and_leases_in_a_namespace(client: Any, key: Key):
    space = Namespaced(client, key(""))
    watcher = await space.watch(b"\0", b"\0", prev_kv=True)
    lease = await space.grant(1000)
    await space.put(b"a", b"1", lease=lease.id)
    await client.put(key("")[:-1] + b"-other", b"1", lease=lease.id)
    await space.put(b"a", b"2")
    events = []
    async for batch in watcher:
        events += batch.events
        if len(events) >= 2:
            break
    assert [(event.kv.key, event.kv.value) for event in events] == [(b"a", b"1"), (b"a", b"2")]
    assert events[1].prev_kv.key == b"a"
    await space.put(b"b", b"1", lease=lease.id)
    assert (await space.time_to_live(lease.id, keys=True)).keys == [b"b"]
    await watcher.close()
    await space.revoke(lease.id)


# ---- administration ----


async def test_users_and_roles(client: Any, key: Key):
    name = key("").decode().strip("/")
    await client.role_add(name)
    await client.role_grant(name, READWRITE, b"a", b"b")
    await client.user_add(name, "secret")
    await client.user_grant_role(name, name)
    assert name in await client.users() and name in await client.roles()
    assert await client.user_roles(name) == [name]
    assert await client.role_permissions(name) == [Permission(READWRITE, b"a", b"b")]
    await client.role_revoke(name, b"a", b"b")
    await client.user_change_password(name, "other")
    await client.user_revoke_role(name, name)
    await client.user_delete(name)
    await client.role_delete(name)
    with pytest.raises(UserNotFoundError):
        await client.user_roles(name)
    with pytest.raises(RoleNotFoundError):
        await client.role_permissions(name)
    assert not await client.auth_is_enabled()


async def test_maintenance_and_members(client: Any, key: Key):
    assert await client.alarms() == []
    await client.defragment()
    before = await client.hash_kv()
    await client.put(key("a"), b"1")
    assert await client.hash_kv() != before
    (member,) = await client.members()
    await client.move_leader(member.id)
    with pytest.raises(MemberNotFoundError):
        await client.member_remove(99)


# ---- authentication ----


@pytest.fixture
async def proxy(guarded: Any) -> AsyncIterator[Proxy]:
    proxy = Proxy(guarded[1])
    await proxy.start()
    yield proxy
    await proxy.stop()


@pytest.fixture
async def guarded() -> Any:
    """(cluster, URL) of a server with authentication, and the users root and alice. alice may read and write [a, b)."""
    async with AsyncCluster(members=1) as cluster:
        admin = cluster.client()
        for user in ("root", "alice"):
            await admin.user_add(user, f"{user}'s")
        await admin.user_grant_role("root", "root")
        await admin.role_add("some")
        await admin.role_grant("some", READWRITE, b"a", b"b")
        await admin.user_grant_role("alice", "some")
        await admin.auth_enable()
        yield cluster, await cluster.listen()


async def test_user_logs_in_with_a_password(guarded: Any):
    _, url = guarded
    with pytest.raises(AuthFailedError):
        await connect(url, user="alice", password="wrong")
    async with await connect(url, user="alice", password="alice's") as alice:
        await alice.put(b"a1", b"v")
        with pytest.raises(PermissionDeniedError):
            await alice.get(b"q")
        watcher = await alice.watch(b"a1", start_revision=1)
        async for batch in watcher:
            assert batch.events[0].kv.value == b"v"
            break
        await watcher.close()


async def test_expired_token_is_replaced(guarded: Any):
    cluster, url = guarded
    async with await connect(url, user="alice", password="alice's") as alice:
        await alice.put(b"a1", b"v")
        cluster.inspect_member(0).auth.tokens.clear()
        assert (await alice.get(b"a1")).kv is not None


async def test_expired_token_is_replaced_for_a_snapshot(guarded: Any):
    cluster, url = guarded
    async with await connect(url, user="root", password="root's") as root:
        cluster.inspect_member(0).auth.tokens.clear()
        file = b"".join([chunk async for chunk in root.snapshot()])
    assert hashlib.sha256(file[:-32]).digest() == file[-32:]


async def test_expired_token_is_replaced_for_watches(guarded: Any, proxy: Proxy):
    """It covers a new watch on an open stream, and then both watches on a new stream."""
    cluster, _ = guarded
    admin = cluster.client()
    async with asyncio.timeout(WAIT_S), await connect(proxy.url, user="alice", password="alice's") as alice:
        watchers = [await alice.watch(b"a1")]
        cluster.inspect_member(0).auth.tokens.clear()
        watchers.append(await alice.watch(b"a1"))
        cluster.inspect_member(0).auth.tokens.clear()
        proxy.cut()
        await admin.put(b"a1", b"v")
        for watcher in watchers:
            assert (await anext(watcher)).events[0].kv.value == b"v"


async def test_watch_fails_if_its_user_cannot_log_in_again(guarded: Any, proxy: Proxy):
    cluster, _ = guarded
    async with asyncio.timeout(WAIT_S), await connect(proxy.url, user="alice", password="alice's") as alice:
        watcher = await alice.watch(b"a1")
        await cluster.client().user_change_password("alice", "another")
        proxy.cut()
        with pytest.raises(AuthFailedError):
            await anext(watcher)


async def test_embedded_client_needs_no_login(guarded: Any):
    cluster, _ = guarded
    client = cluster.client()
    await client.put(b"q", b"v")
    assert (await client.get(b"q")).kv is not None
    await client.compact(2)
    lease = await client.grant(100)
    await client.put(b"q", b"w", lease=lease.id)
    await client.revoke(lease.id)


async def test_password_is_ignored_if_authentication_is_disabled(etcd_url: str):
    async with await connect(etcd_url, user="nobody", password="x") as client:
        await client.get(b"a")


# ---- without an event loop ----


def test_blocking_client(etcd_url: str, key: Key):
    with connect_sync(etcd_url) as client:
        client.put(key("a"), b"1")
        assert client.get(key("a")).kv.value == b"1"
        with client.watch(key("a"), start_revision=client.get(key("a")).kv.mod_revision) as watcher:
            assert watcher.next().events[0].kv.value == b"1"
            with pytest.raises(TimeoutError):
                watcher.next(timeout_s=0.01)
            client.put(key("a"), b"2")
            assert next(iter(watcher)).events[0].kv.value == b"2"
        assert list(watcher) == []
        with pytest.raises(TypeError, match="put\\(\\) has no argument 'leese'; did you mean 'lease'"):
            client.put(key("a"), b"3", leese=1)
    client.close()


def test_the_blocking_client_has_all_calls():
    calls = {name for name, _ in inspect.getmembers(RemoteClient, inspect.iscoroutinefunction) if name[0] != "_"}
    assert calls <= {*dir(SyncClient)}
    assert inspect.signature(connect_sync).parameters == inspect.signature(connect).parameters


# ---- fencing ----


async def holds(client: Any, condition: Compare) -> bool:
    return (await client.txn([condition])).succeeded


@pytest.mark.parametrize("method", ["acquire", "try_acquire"])
async def test_the_condition_of_a_lock_holds_for_one_acquisition(client: Any, key: Key, method: str):
    async with Session(client) as session:
        lock = Lock(session, key("lock"))
        assert lock.revision == 0 and not await holds(client, lock.compare_owner())

        await getattr(lock, method)()
        first, first_revision = lock.compare_owner(), lock.revision
        assert first_revision == (await client.get(lock.key)).kv.create_revision
        assert await holds(client, first)

        await lock.release()
        assert lock.revision == 0 and not await holds(client, lock.compare_owner())

        await getattr(lock, method)()
        assert lock.revision > first_revision
        assert await holds(client, lock.compare_owner()) and not await holds(client, first)

        await client.delete(lock.key)
        assert not await holds(client, lock.compare_owner())


async def test_the_condition_of_an_election_does_not_hold_for_a_waiting_candidate(client: Any, key: Key):
    client = Namespaced(client, key(""))
    async with Session(client) as first_session, Session(client) as second_session:
        first, second = Election(first_session, b"leader"), Election(second_session, b"leader")
        await first.campaign(b"first")
        deposed, first_revision = first.compare_leader(), first.revision
        assert (first.key, first.revision) == ((leader := await first.leader()).key, leader.create_revision)

        campaign = asyncio.create_task(second.campaign(b"second"))
        await let_other_tasks_finish(client)
        assert (second.key, second.revision) == (b"", 0)
        assert await holds(client, deposed) and not await holds(client, second.compare_leader())

        await first.resign()
        await asyncio.wait_for(campaign, WAIT_S)
        assert first.revision == 0 and second.revision > first_revision
        assert await holds(client, second.compare_leader())
        assert not await holds(client, deposed) and not await holds(client, first.compare_leader())
