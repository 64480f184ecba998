"""Locks as an ordinary service uses them: from many tasks and threads, with cancellations and lost leases."""

from __future__ import annotations

import asyncio
import contextvars
import gc
import itertools
import shutil
import signal
import sys
import threading
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, nullcontext, suppress
from functools import wraps
from random import Random
from typing import Any
from unittest import mock

import anyio
import pytest

from kvcluster import (
    AsyncCluster,
    Election,
    ElectionNotLeader,
    LeaseLost,
    Lock,
    Namespaced,
    PutOp,
    Session,
    SessionExpired,
    connect,
)
from kvcluster.client import sync
from kvcluster.client.ownership import CLEANUP_TIMEOUT_S, SHORT_CLEANUP_TIMEOUT_S
from kvcluster.errors import ConnectionLostError, LeaseNotFoundError, PermissionDeniedError, StoppedError
from tests.helpers.repetitions import divide_seeds
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.failover.virtual import block_loop, in_virtual_time

from .conftest import Key

NAME = b"jobs"
TTL_S = 3
Hold = Callable[[], AbstractAsyncContextManager[Any]]
STYLES = ["lock", "lead", "namespaced", "shared session", "shared lock"]


def with_virtual_store(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Runs a test in virtual time. It gets an embedded client as its argument `store`."""

    @wraps(test)
    def run(**arguments: Any) -> None:
        async def main() -> None:
            async with AsyncCluster(members=1) as cluster, asyncio.timeout(600):
                await test(**{**arguments, "store": cluster.client()})
                assert asyncio.current_task().cancelling() == 0

        in_virtual_time(main())

    return run


@pytest.fixture
def store() -> None:
    """`with_virtual_store` replaces it, because the client must be created in the virtual loop."""


@asynccontextmanager
async def open_style(client: Any, style: str) -> AsyncIterator[Hold]:
    """Gives a way to hold the lock NAME. A shared session is open in another task, like that of a web app's lifespan."""
    if style == "lock":
        yield lambda: client.lock(NAME, ttl_s=TTL_S)
    elif style == "lead":
        yield lambda: client.lead(NAME, b"me", ttl_s=TTL_S)
    elif style == "namespaced":
        yield lambda: Namespaced(client, NAME[:1]).lock(NAME[1:], ttl_s=TTL_S)
    else:
        opened, is_over = asyncio.Future(), asyncio.Event()

        async def lifespan() -> None:
            with suppress(LeaseLost):
                async with Session(client, ttl_s=TTL_S) as session:
                    opened.set_result(session)
                    await is_over.wait()

        task = asyncio.create_task(lifespan())
        session = await opened
        lock = Lock(session, NAME)
        try:
            yield (lambda: lock) if style == "shared lock" else (lambda: Lock(session, NAME))
        finally:
            is_over.set()
            await task


def lease_of(held: Any) -> int:
    return int(held.key.rpartition(b"/")[2], 16)


async def list_queue(client: Any, name: bytes = NAME) -> list[bytes]:
    return [kv.key for kv in (await client.range(prefix=name + b"/")).kvs]


async def hold_for(hold: Hold, duration_s: float) -> None:
    async with hold():
        await asyncio.sleep(duration_s)


async def hang(*_: object, **__: object) -> None:
    await asyncio.Event().wait()


class SlowClient(Namespaced):
    """Each request takes a random moment before and after its effect, so that cancellations arrive in the middle of it."""

    def __init__(self, client: Any, random: Random) -> None:
        super().__init__(client, b"slow/")
        for name in ("get", "range", "put", "txn", "delete_if", "grant", "revoke", "time_to_live"):
            setattr(self, name, self._delay(getattr(self, name), random))

    @staticmethod
    def _delay(call: Callable[..., Awaitable[Any]], random: Random) -> Callable[..., Awaitable[Any]]:
        async def delayed(*arguments: Any, **options: Any) -> Any:
            await asyncio.sleep(random.random() / 1000)
            result = await call(*arguments, **options)
            await asyncio.sleep(random.random() / 1000)
            return result

        return delayed


# ---- exclusion ----


@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=3, total=40))
@pytest.mark.parametrize("style", STYLES)
@with_virtual_store
async def test_random_uses_never_overlap_and_leave_no_key(store: Any, style: str, seed: int):
    """Each use may be cancelled at any moment, in one of three ways. The last uses revoke their leases."""
    random, loop = Random(seed), asyncio.get_running_loop()
    client = SlowClient(store, random)
    inside, revoked, faults, increments = [], set(), [], []

    async def increment(hold: Hold, revokes: bool) -> None:
        async with hold() as held:
            lease = lease_of(held)
            if lease not in revoked and set(inside) - revoked:
                faults.append("two holders")
            inside.append(lease)
            try:
                read = await client.get(b"count")
                if revokes:
                    revoked.add(lease)
                    await client.revoke(lease)
                is_holder = held.compare_leader() if style == "lead" else held.compare_owner()
                count = b"%d" % (int(read.kv.value) + 1 if read else 1)
                if style == "namespaced":
                    is_holder = is_holder._replace(key=NAME[:1] + is_holder.key)
                if await client.txn([is_holder], [PutOp(b"count", count)]):
                    increments.append(count)
            finally:
                inside.remove(lease)
        if revokes:
            faults.append("the holder was not told of its loss")

    async def use(hold: Hold, revokes: bool) -> None:
        how = random.choice(["none", "none", "timeout", "cancel", "scope"])
        delay_s = random.random() * random.choice([0.01, 0.08])
        if how == "cancel":
            loop.call_later(delay_s, asyncio.current_task().cancel)
        with suppress(LeaseLost, TimeoutError), anyio.move_on_after(delay_s if how == "scope" else None):
            async with asyncio.timeout(delay_s if how == "timeout" else None):
                await increment(hold, revokes)

    async def work(hold: Hold, uses: int, revokes: bool) -> None:
        for _ in range(uses):
            await asyncio.wait([task := asyncio.create_task(use(hold, revokes))])
            assert task.cancelled() or task.result() is None

    async with open_style(client, style) as hold:
        await asyncio.gather(*(work(hold, 10, revokes=False) for _ in range(4)))
        assert not await list_queue(client)
        await asyncio.gather(*(work(hold, 2, revokes=True) for _ in range(4)))
    assert not faults and not await list_queue(client)
    assert len(increments) == len(set(increments)) > 10


async def test_the_short_forms_exclude_each_other_with_every_client(client: Any, key: Key):
    async def increment(holding: AbstractAsyncContextManager[Any]) -> None:
        async with holding as held:
            assert held.key == key("lock") + b"/%x" % (await client.get(held.key)).kv.lease
            read = await client.get(key("count"))
            await asyncio.sleep(0)
            await client.put(key("count"), read.kv.value + b"." if read else b".")

    reused = client.lock(key("lock"))
    await asyncio.gather(*map(increment, [reused, reused, reused, client.lead(key("lock"), b"me")]))
    assert (await client.get(key("count"))).kv.value == b"...."
    assert not await list_queue(client, key("lock"))


@pytest.mark.parametrize("command", [["lock", "jobs"], ["elect", "jobs", "etcdctl"]], ids=["lock", "elect"])
async def test_the_short_forms_and_etcdctl_take_turns(command: list[str]):
    if (etcdctl := shutil.which("etcdctl")) is None:
        pytest.skip("needs etcdctl")
    async with AsyncCluster(members=1) as cluster, asyncio.timeout(WAIT_S):
        client, endpoint = cluster.client(), await cluster.listen()
        holding = client.lock(NAME) if command[0] == "lock" else client.lead(NAME, b"me")
        async with holding, client.watch(prefix=NAME) as queue:
            process = await asyncio.create_subprocess_exec(
                etcdctl, "--endpoints", endpoint, *command, stdout=asyncio.subprocess.PIPE
            )
            their_key = (await anext(queue)).events[0].kv.key
        try:
            assert await process.stdout.readline() == their_key + b"\n"
            async with client.watch(prefix=NAME) as queue:
                entering = asyncio.create_task(hold_for(lambda: holding, 0))
                await anext(queue)
            assert len(await list_queue(client)) == 2 and not entering.done()
        finally:
            process.terminate()
            await process.communicate()
        await entering


@pytest.mark.parametrize("style", STYLES)
@with_virtual_store
async def test_a_task_cannot_wait_for_itself_but_its_child_can_wait(store: Any, style: str):
    async with open_style(store, style) as hold:
        async with hold() as held:
            with pytest.raises(RuntimeError, match="would wait for itself"):
                await hold_for(hold, 0)
            assert held.key and await list_queue(store) == [NAME + b"/%x" % lease_of(held)]
            child = asyncio.create_task(hold_for(hold, 0))
            await asyncio.sleep(1)
            assert not child.done()
        await child


@pytest.mark.parametrize("style", STYLES)
@with_virtual_store
async def test_a_task_may_wait_for_the_lock_of_a_generator_that_it_dropped(store: Any, style: str):
    async def stream() -> AsyncIterator[None]:
        async with hold():
            yield

    async with open_style(store, style) as hold:
        async for _ in stream():
            break
        await hold_for(hold, 0)


@with_virtual_store
async def test_only_a_wait_that_cannot_end_is_rejected(store: Any):
    async with Namespaced(store, b"app/").lock(b"a/b"):
        for name in (b"app/a/b", b"app/a"):  # the key of a/b is also in the queue of a
            with pytest.raises(RuntimeError, match="would wait for itself"):
                await hold_for(lambda name=name: store.lock(name), 0)
        await hold_for(lambda: store.lock(b"a/b"), 0)
        async with Session(store) as other:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(1):
                    await Lock(other, b"app/a/b").acquire()


@pytest.mark.parametrize("style", STYLES)
@with_virtual_store
async def test_a_holder_whose_key_is_gone_blocks_nobody_and_frees_nobody(store: Any, style: str):
    async with open_style(store, style) as hold:
        async with hold() as held:
            revision = held.revision
            successor = asyncio.create_task(hold_for(hold, 10))
            await asyncio.sleep(1)
            await store.delete(NAME + b"/%x" % lease_of(held))
            await asyncio.sleep(1)
            assert held.revision == revision  # so its fenced writes fail
        assert len(await list_queue(store)) == 1
        await asyncio.wait_for(successor, 9.5)

        async with hold():
            await store.delete(prefix=NAME)
            await hold_for(hold, 0)


@with_virtual_store
async def test_try_acquire_never_waits_for_a_task_of_its_session(store: Any):
    async with Session(store) as session, asyncio.timeout(0.5):
        first, second = Lock(session, NAME), Lock(session, NAME)
        assert sorted(await asyncio.gather(first.try_acquire(), second.try_acquire())) == [False, True]
        assert not await first.try_acquire() and not await second.try_acquire()
        await store.delete(first.key)
        assert await second.try_acquire()
        assert not await second.try_acquire()
        await first.release()
        assert await list_queue(store) == [second.key]


@with_virtual_store
async def test_one_task_may_acquire_and_another_release(store: Any):
    async with Session(store) as session:
        lock = Lock(session, NAME)
        for _ in range(2):
            await lock.acquire()
            releasing = asyncio.create_task(lock.release())
        await releasing
        await asyncio.create_task(lock.acquire())
        await lock.release()
        assert not await list_queue(store)


@with_virtual_store
async def test_the_end_of_a_block_releases_a_lock_that_the_block_acquired_again(store: Any):
    async with Session(store) as session:
        async with Lock(session, NAME) as lock:
            await lock.release()
            await lock.acquire()
        assert not await list_queue(store)


@pytest.mark.parametrize("recipe", [Lock, Election])
@pytest.mark.parametrize("delay_s", [0, 1])
@with_virtual_store
async def test_a_second_release_does_not_free_the_next_task(store: Any, recipe: type, delay_s: float):
    async with Session(store) as session:
        shared = recipe(session, NAME)
        enter = shared.acquire if recipe is Lock else lambda: shared.campaign(b"me")
        leave = shared.release if recipe is Lock else shared.resign

        async def take_turn() -> None:
            await enter()
            await asyncio.sleep(5)
            assert await list_queue(store) == [shared.key]

        await enter()
        successor = asyncio.create_task(take_turn())
        await asyncio.sleep(1)
        assert not successor.done()
        await leave()
        await asyncio.sleep(delay_s)
        await leave()
        assert shared.key == b""
        await successor


@with_virtual_store
async def test_a_campaign_with_a_string_as_its_value_is_rejected_before_it_queues(store: Any):
    async with Session(store) as session:
        with pytest.raises(TypeError, match="value 'me': expected bytes"):
            await Election(session, NAME).campaign("me")
        assert await list_queue(store) == []


@with_virtual_store
async def test_the_next_task_gets_a_new_fencing_token_after_a_failed_release(store: Any):
    client = mock.Mock(wraps=store)
    client.delete_if = mock.AsyncMock(wraps=store.delete_if, side_effect=[TimeoutError, mock.DEFAULT])
    async with Session(client) as session:
        async with Lock(session, NAME) as former:
            is_former_owner = former.compare_owner()
        await asyncio.create_task(Lock(session, NAME).acquire())
        assert not await store.txn([is_former_owner])


@with_virtual_store
async def test_a_waiting_candidate_cannot_proclaim_but_can_be_withdrawn(store: Any):
    async with Session(store) as session:
        election = Election(session, NAME)
        await election.campaign(b"earlier")
        await election.resign()
        async with store.lead(NAME, b"leader") as leader:
            campaign = asyncio.create_task(election.campaign(b"standby"))
            await asyncio.sleep(1)
            with pytest.raises(ElectionNotLeader):
                await election.proclaim(b"too early")
            await election.resign()
            assert await list_queue(store) == [leader.key]
            with pytest.raises(SessionExpired):
                await campaign


@with_virtual_store
async def test_a_deadlock_is_found_among_several_locks_and_is_named(store: Any):
    async with store.lock(b"other"), store.lock(NAME):
        with pytest.raises(RuntimeError, match="this task would wait for itself, because it holds b'jobs'"):
            await hold_for(lambda: store.lock(NAME), 0)


@pytest.mark.parametrize("obstacle", ["waiter", "cleanup"])
@with_virtual_store
async def test_try_acquire_does_not_share_the_key_with_a_waiter_or_a_cleanup(store: Any, obstacle: str):
    client = mock.Mock(wraps=store)
    async with Session(client) as session:
        await (holder := Lock(session, NAME)).acquire()
        if obstacle == "waiter":
            task = asyncio.create_task(hold_for(lambda: Lock(session, NAME), 0))
        else:
            client.delete_if = hang
            task = asyncio.create_task(holder.release())
        await asyncio.sleep(1)
        assert not await Lock(session, NAME).try_acquire()
    await asyncio.gather(task, return_exceptions=True)


@with_virtual_store
async def test_a_waiter_notices_a_deletion_that_arrives_together_with_a_put(store: Any):
    async with store.lead(NAME, b"first") as leader:

        async def watch_late(*arguments: Any, **options: Any) -> Any:
            await leader.proclaim(b"second")
            await store.delete(leader.key)
            return await store.watch(*arguments, **options)

        async with Session(mock.Mock(wraps=store, watch=watch_late)) as session, asyncio.timeout(1):
            await Lock(session, NAME).acquire()


@with_virtual_store
async def test_a_block_of_a_shared_lock_releases_its_own_key_while_a_former_holder_is_inside(store: Any):
    async with Session(store) as session:
        shared = Lock(session, NAME)
        async with shared:
            await store.delete(shared.key)
            await asyncio.create_task(hold_for(lambda: shared, 0))
            assert not await list_queue(store)


@with_virtual_store
async def test_a_leader_whose_key_is_gone_cannot_proclaim(store: Any):
    async with store.lead(NAME, b"first") as leader:
        await store.delete(leader.key)
        with pytest.raises(ElectionNotLeader):
            await leader.proclaim(b"second")
        assert not await list_queue(store)


@with_virtual_store
async def test_resigning_for_another_task_does_not_withdraw_the_next_candidate(store: Any):
    async with Session(store) as session:
        election = Election(session, NAME)
        await election.campaign(b"first")
        campaign = asyncio.create_task(election.campaign(b"second"))
        await asyncio.sleep(1)
        await asyncio.create_task(election.resign())
        await campaign
        assert (await election.leader()).value == b"second"


@with_virtual_store
async def test_tasks_that_hand_a_lock_around_may_each_release_for_the_other(store: Any):
    async def release_and_acquire() -> None:
        await lock.release()
        await lock.acquire()
        await asyncio.sleep(2)

    async with Session(store) as session:
        await (lock := Lock(session, NAME)).acquire()
        other = asyncio.create_task(release_and_acquire())
        await asyncio.sleep(1)
        await lock.release()
        assert not await list_queue(store)
        await other


@with_virtual_store
async def test_a_slow_observer_misses_no_value(store: Any):
    async with store.lead(NAME, b"first") as leader, aclosing(Election(Session(store), NAME).observe()) as observed:
        assert (await anext(observed)).value == b"first"
        await leader.proclaim(b"second")
        await leader.proclaim(b"third")
        assert [(await anext(observed)).value for _ in range(2)] == [b"second", b"third"]


# ---- leases ----


@with_virtual_store
async def test_the_end_of_a_session_interrupts_a_holder_at_once(store: Any):
    async with Session(store, lease=(await store.grant(600)).id) as session:
        holder = asyncio.create_task(hold_for(lambda: Lock(session, NAME), 60))
        await asyncio.sleep(1)
    with pytest.raises(LeaseLost, match="its session has ended"):
        await asyncio.wait_for(holder, 1)


@pytest.mark.parametrize("is_given", [False, True])
@with_virtual_store
async def test_the_end_of_a_session_ends_only_its_own_lease_and_its_locks(store: Any, is_given: bool):
    lease = (await store.grant(60)).id if is_given else 0
    async with Session(store, ttl_s=1, lease=lease) as session:
        await (lock := Lock(session, NAME)).acquire()
    assert bool(lock.key) == bool(await list_queue(store)) == is_given


@pytest.mark.parametrize(("age_s", "is_renewed"), [(2, False), (6, True)])
@with_virtual_store
async def test_a_session_renews_a_lease_first_if_half_of_its_ttl_has_passed(store: Any, age_s: int, is_renewed: bool):
    lease = await store.grant(9)
    await asyncio.sleep(age_s)
    client = mock.Mock(wraps=store)
    async with Session(client, lease=lease.id):
        assert client.keep_alive_once.called == is_renewed


@with_virtual_store
async def test_a_session_does_not_begin_if_its_lease_ends_before_the_first_renewal(store: Any):
    lease = await store.grant(9)
    await asyncio.sleep(6)
    client = mock.Mock(wraps=store, keep_alive_once=mock.AsyncMock(side_effect=LeaseNotFoundError))
    with pytest.raises(LeaseLost):
        await Session(client, lease=lease.id).__aenter__()


@with_virtual_store
async def test_acquiring_needs_a_lease(store: Any):
    session = Session(store)
    for _ in ("before the block", "after the block"):
        with pytest.raises(RuntimeError, match="async with Session"):
            await Lock(session, NAME).acquire()
        async with session:
            pass
    with pytest.raises(ValueError, match="ttl_s"):
        store.lock(NAME, ttl_s=0)
    with pytest.raises(LeaseLost):
        await Session(store, lease=session.lease).__aenter__()

    given = Session(store, lease=(await store.grant(60)).id)
    await hold_for(lambda: Lock(given, NAME), 0)
    await store.revoke(given.lease)
    with pytest.raises(SessionExpired):
        await Lock(given, NAME).acquire()


@pytest.mark.parametrize("age_s", [0, 8])
@with_virtual_store
async def test_a_session_resumes_a_lease_with_its_ttl_and_its_key(store: Any, age_s: float):
    lease = await store.grant(9)
    await (before := Lock(Session(store, lease=lease.id), NAME)).acquire()
    await asyncio.sleep(age_s)
    client = mock.Mock(wraps=store)
    with pytest.raises(LeaseLost, match="for 9 s"):
        async with Session(client, lease=lease.id) as session, Lock(session, NAME) as resumed:
            assert resumed.revision == before.revision
            client.keep_alive_once = hang
            await asyncio.sleep(7)
            assert not session.is_lost
            await asyncio.sleep(3)


@with_virtual_store
async def test_a_session_that_leaves_its_key_to_a_given_lease_is_freed(store: Any):
    async with Session(store, lease=(await store.grant(60)).id) as session:
        await Lock(session, NAME).acquire()
    reference = weakref.ref(session)
    del session
    gc.collect()
    assert reference() is None


@pytest.mark.parametrize("style", STYLES)
@with_virtual_store
async def test_the_loss_interrupts_the_holder_but_no_former_holder(store: Any, style: str):
    async def leave_and_go_on() -> None:
        await hold_for(hold, 0)
        await asyncio.sleep(60)

    async with open_style(store, style) as hold:
        former = asyncio.create_task(leave_and_go_on())
        await asyncio.sleep(1)
        with pytest.raises(LeaseLost, match="revoked"):
            async with asyncio.timeout(TTL_S), hold() as held:
                await store.revoke(lease_of(held))
                await hang()
        await former


@pytest.mark.parametrize("loss", ["revoked", "loop blocked", "interruption suppressed"])
@pytest.mark.parametrize("raised", [None, KeyError])
@pytest.mark.parametrize("style", ["lock", "shared session"])
@with_virtual_store
async def test_the_end_of_a_block_reports_the_loss_and_hides_no_error(store: Any, style: str, loss: str, raised: Any):
    async with open_style(store, style) as hold:
        with pytest.raises(raised or LeaseLost):
            async with store.lock(b"outer", ttl_s=TTL_S), hold() as held:
                if loss == "loop blocked":
                    block_loop(TTL_S)
                    assert held.is_lost
                else:
                    await store.revoke(lease_of(held))
                if loss == "interruption suppressed":
                    with suppress(asyncio.CancelledError):
                        await hang()
                if raised:
                    raise raised


@pytest.mark.parametrize("is_revoked", [False, True])
@with_virtual_store
async def test_a_block_that_ends_together_with_its_session_learns_the_truth(store: Any, is_revoked: bool):
    client = mock.Mock(wraps=store)
    with suppress(LeaseLost):
        async with Session(client) as session:
            holder = asyncio.create_task(hold_for(lambda: Lock(session, NAME), 2))
            await asyncio.sleep(1)
            if is_revoked:
                await store.revoke(session.lease)
            client.get = hang
            await asyncio.sleep(2)
            client.get = store.get
    (result,) = await asyncio.gather(holder, return_exceptions=True)
    assert isinstance(result, LeaseLost) == is_revoked


@with_virtual_store
async def test_the_end_of_a_session_interrupts_its_holders_and_waiters(store: Any):
    async with Session(store) as session:
        tasks = [asyncio.create_task(hold_for(lambda: Lock(session, NAME), 60)) for _ in range(2)]
        await asyncio.sleep(1)
    assert [type(error) for error in await asyncio.gather(*tasks, return_exceptions=True)] == [
        LeaseLost,
        SessionExpired,
    ]


@pytest.mark.parametrize("is_applied", [False, True])
@with_virtual_store
async def test_a_failed_revocation_is_retried_and_is_no_loss(store: Any, is_applied: bool):
    revoke = store.revoke

    async def fail_once(lease: int) -> None:
        store.revoke = revoke
        if is_applied:
            await revoke(lease)
        raise ConnectionLostError(maybe_sent=True)

    async with store.lock(NAME):
        store.revoke = fail_once
    assert not await list_queue(store)


@pytest.mark.parametrize(
    ("step", "error", "is_retried"),
    [
        ("confirm_leader", ConnectionLostError(maybe_sent=True), True),
        ("confirm_leader", StoppedError(), False),
        ("revoke", ConnectionLostError(maybe_sent=False), True),
        ("revoke", PermissionDeniedError(), False),
    ],
)
@with_virtual_store
async def test_a_revocation_without_an_effect_is_retried_only_if_a_member_failed(
    store: Any, step: str, error: Exception, is_retried: bool, monkeypatch: pytest.MonkeyPatch
):
    """Only a retry finds that the lease is gone. The first attempt cannot have revoked it, so that is a loss."""
    client = mock.Mock(wraps=store)
    with pytest.raises(LeaseLost) if is_retried else nullcontext():
        async with Session(client) as session:
            await store.revoke(session.lease)
            if step == "revoke":
                client.revoke = mock.AsyncMock(wraps=store.revoke, side_effect=[error, mock.DEFAULT])
            else:
                confirm_leader = mock.AsyncMock(side_effect=[error, None])
                monkeypatch.setattr("kvcluster.client.ownership.confirm_leader", confirm_leader)


# ---- cancellation ----


@pytest.mark.parametrize("leave", ["lock", "session", "release", "resign"])
async def test_cleanup_outlasts_a_cancel_scope_around_the_client(leave: str):
    async with AsyncCluster(members=1) as cluster:
        lease = await cluster.client().grant(600)
        with anyio.CancelScope() as scope:
            async with connect(await cluster.listen()) as client:
                if leave == "lock":
                    async with client.lock(NAME):
                        scope.cancel()
                elif leave == "session":
                    async with Session(client) as session, Lock(session, NAME):
                        scope.cancel()
                else:
                    session = Session(client, lease=lease.id)
                    lock, election = Lock(session, NAME), Election(session, NAME)
                    await (lock.acquire() if leave == "release" else election.campaign(b"me"))
                    scope.cancel()
                    await (lock.release() if leave == "release" else election.resign())
                await hang()
        assert scope.cancelled_caught and not await list_queue(cluster.client())
        with pytest.raises(Exception, match="the client is closed"):
            await client.get(NAME)


@pytest.mark.parametrize("leave", ["block", "release"])
@with_virtual_store
async def test_cleanup_in_a_cancel_scope_has_a_deadline_and_does_not_spin(store: Any, leave: str):
    """Virtual time passes only while the loop is idle, so this test would never end if the loop were spinning."""
    loop = asyncio.get_running_loop()
    with anyio.CancelScope() as scope:
        async with store.lock(NAME) as lock:
            store.revoke = store.delete_if = hang
            scope.cancel()
            started_s = loop.time()
            if leave == "release":
                await lock.release()
    assert round(loop.time() - started_s) == CLEANUP_TIMEOUT_S + (SHORT_CLEANUP_TIMEOUT_S if leave == "release" else 0)


def test_an_error_that_a_cancellation_replaces_is_logged(caplog: pytest.LogCaptureFixture):
    @with_virtual_store
    async def fail(store: Any) -> None:
        with anyio.CancelScope() as scope:
            async with store.lock(NAME):
                scope.cancel()
                raise KeyError("of the block")

    fail()
    assert "KeyError: 'of the block'" in caplog.text


# ---- the blocking client ----


def test_threads_exclude_each_other(etcd_url: str, key: Key):
    with sync.connect(etcd_url) as client, ThreadPoolExecutor(3) as pool:
        reused = client.lock(key("lock"))

        def increment(_: int) -> None:
            with reused as lock:
                read = client.get(key("count"))
                assert client.txn([lock.compare_owner()], [PutOp(key("count"), read.kv.value + b"." if read else b".")])

        list(pool.map(increment, range(9)))
        assert len(client.get(key("count")).kv.value) == 9

        with client.lead(key("lock"), b"starting") as election:
            election.proclaim(b"ready")
            assert (election.leader().value, election.leader().create_revision) == (b"ready", election.revision)
            assert client.txn([election.compare_leader()])
            with pytest.raises(RuntimeError, match="this thread would wait for itself"), reused:
                pass


def test_a_pooled_thread_may_wait_for_a_block_that_it_entered_for_another_request(etcd_url: str, key: Key):
    with sync.connect(etcd_url) as client, ThreadPoolExecutor(1) as pool:
        first, second = client.lock(key("lock")), client.lock(key("lock"))
        pool.submit(contextvars.Context().run, first.__enter__).result(WAIT_S)
        with client.watch(prefix=key("lock")) as queue:
            entering = pool.submit(contextvars.Context().run, second.__enter__)
            entering.add_done_callback(lambda _: queue.close())
            queue.next(WAIT_S)
        first.__exit__(None, None, None)
        entering.result(WAIT_S)
        second.__exit__(None, None, None)


def test_a_thread_keeps_its_lease_and_can_ask_for_its_loss(etcd_url: str, key: Key):
    with sync.connect(etcd_url) as client:
        renewals, keep_alive_once = threading.Semaphore(0), client._inner.keep_alive_once

        async def renew(lease: int) -> Any:
            try:
                return (await keep_alive_once(lease))._replace(ttl_s=TTL_S)
            finally:
                asyncio.get_running_loop().call_soon(renewals.release)

        client._inner.keep_alive_once = renew
        with pytest.raises(LeaseLost), client.lock(key("lock"), ttl_s=600) as lock:
            client._thread.run(
                lock._held._session._keep_alive._start_renewing
            )  # without waiting for a third of the TTL
            assert renewals.acquire(timeout=WAIT_S)
            assert not lock.is_lost
            client.revoke(lease_of(lock))
            while not lock.is_lost:
                assert renewals.acquire(timeout=WAIT_S)

        with pytest.raises(KeyError), client.lock(key("lock")) as lock:
            client.revoke(lease_of(lock))
            raise KeyError
        with pytest.raises(LeaseLost, match="closed"), client.lock(key("lock")) as lock:
            client.close()
            assert lock.is_lost


@pytest.fixture
def ctrl_c_interrupts() -> Iterator[None]:
    """A command that an earlier test ran in this process may have left its own handler."""
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, previous)


@pytest.mark.usefixtures("ctrl_c_interrupts")
@pytest.mark.parametrize("moment", ["waiting", "leaving"])
def test_ctrl_c_leaves_no_key_although_the_client_closes_next(etcd_url: str, key: Key, moment: str):
    def press_ctrl_c_at_next(method: str) -> None:
        async def interrupted(*arguments: Any, **options: Any) -> Any:
            delattr(client._inner, method)
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            return await getattr(client._inner, method)(*arguments, **options)

        setattr(client._inner, method, interrupted)

    with sync.connect(etcd_url) as other, other.lock(key("taken")) as taken:
        with pytest.raises(KeyboardInterrupt), sync.connect(etcd_url) as client:
            if moment == "waiting":
                press_ctrl_c_at_next("watch")
            with client.lock(key("taken" if moment == "waiting" else "free")):
                press_ctrl_c_at_next("get")
        assert [kv.key for kv in other.range(prefix=key("taken")).kvs] == [taken.key]
        assert not other.range(prefix=key("free"))


def test_ctrl_c_at_any_step_of_leaving_a_block_frees_its_lock(etcd_url: str, key: Key):
    def press_ctrl_c_in_call(number: int) -> None:
        """Python handles signals at the start of a function. Call 0 is `__exit__`, at whose start no code can catch one."""
        calls = itertools.count()

        def interrupt(frame: Any, event: str, argument: Any) -> None:
            if event == "call" and frame.f_globals["__name__"].startswith("kvcluster.") and next(calls) == number:
                raise KeyboardInterrupt

        sys.setprofile(interrupt)

    with sync.connect(etcd_url) as client:
        for number in itertools.count(1):
            try:
                with client.lock(key("lock"), ttl_s=600):
                    press_ctrl_c_in_call(number)
            except KeyboardInterrupt:
                assert not client.range(prefix=key("lock")), f"after Ctrl-C in call {number}"
            else:
                break
            finally:
                sys.setprofile(None)
    assert number > 3


def test_a_generator_that_is_collected_in_the_clients_thread_frees_its_lock(etcd_url: str, key: Key):
    with sync.connect(etcd_url) as client:

        def stream() -> Any:
            with client.lock(key("lock"), ttl_s=600) as lock:
                yield lock.key

        generator = stream()
        with client.watch(next(generator)) as watcher:
            client._thread.run(generator.close)
            assert watcher.next(WAIT_S).events[0].is_delete
