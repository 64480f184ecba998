"""The client owns the leases of its locks: what happens in an outage, at `close`, at a loss, and at the limit of a wait."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import anyio
import pytest

from kvcluster import AsyncCluster, Lock, Namespaced, Session, connect
from kvcluster.client import sync
from kvcluster.client.errors import ClientClosedError
from kvcluster.errors import ConnectionLostError, LeaseLost, StoppedError
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.failover.virtual import in_virtual_time

from .conftest import Key
from .test_locks import NAME, TTL_S, hang, hold_for, lease_of, list_queue, with_virtual_store

LEFT_BEHIND = "was not revoked, so its locks may stay held"


@pytest.fixture
def store() -> None:
    """`with_virtual_store` replaces it, because the client must be created in the virtual loop."""


def now_s() -> float:
    return asyncio.get_running_loop().time()


def with_two_clients(test: Callable[[Any, Any], Awaitable[None]]) -> None:
    """Runs a function in virtual time, with a client to close and a client that looks on."""

    async def main() -> None:
        async with AsyncCluster(members=1) as cluster, asyncio.timeout(600):
            await test(cluster.client(), cluster.client())

    in_virtual_time(main())


async def be_unreachable(*_: object, **__: object) -> None:
    raise ConnectionLostError(maybe_sent=True)


# ---- revocations ----


@pytest.mark.parametrize("outage", [hang, be_unreachable])
@with_virtual_store
async def test_a_revocation_goes_on_after_the_block_has_ended(store: Any, outage: Any, caplog: Any):
    revoke = store.revoke
    async with store.lock(NAME):
        store.revoke, ended_s = outage, now_s()
    assert round(now_s() - ended_s) == 5
    await asyncio.sleep(20)
    store.revoke = revoke
    async with store.lock(NAME, timeout_s=3):
        assert LEFT_BEHIND not in caplog.text


@pytest.mark.parametrize("slow_part", ["request", "response"])
@with_virtual_store
async def test_a_slow_revocation_is_neither_given_up_nor_taken_for_a_loss(store: Any, slow_part: str):
    revoke = store.revoke

    async def revoke_slowly(lease: int) -> None:
        await asyncio.sleep(3 if slow_part == "request" else 0)
        await revoke(lease)
        await asyncio.sleep(3 if slow_part == "response" else 0)

    async with store.lock(NAME):
        store.revoke = revoke_slowly
    assert not await list_queue(store)


@with_virtual_store
async def test_a_revocation_ends_with_the_ttl_and_logs_its_lease(store: Any, caplog: Any):
    tasks_before = asyncio.all_tasks()
    async with store.lock(NAME, ttl_s=10) as lock:
        store.revoke, lease = be_unreachable, lease_of(lock)
    await asyncio.sleep(6)
    assert f"lease {lease:x} {LEFT_BEHIND}" in caplog.text and "connection lost" in caplog.text
    assert asyncio.all_tasks() == tasks_before


@pytest.mark.parametrize(("outage", "times_s"), [(hang, [0, 2, 4]), (be_unreachable, [0, 1, 2, 3, 4])])
@with_virtual_store
async def test_a_revocation_is_retried_after_a_backoff_or_a_silence(store: Any, outage: Any, times_s: list[int]):
    attempts_s: list[int] = []

    async def revoke(lease: int) -> None:
        attempts_s.append(round(now_s() - ended_s))
        await outage(lease)

    async with store.lock(NAME, ttl_s=5):
        store.revoke, ended_s = revoke, now_s()
    await asyncio.sleep(10)
    assert attempts_s in (times_s, [*times_s, 5])  # the last backoff ends together with the TTL


def test_close_waits_only_briefly_for_a_revocation_that_is_overdue(caplog: Any):
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        tasks_before = asyncio.all_tasks()
        async with client, client.lock(NAME):
            client.revoke, ended_s = hang, now_s()
        assert round(now_s() - ended_s) == 6
        assert asyncio.all_tasks() == tasks_before

    assert caplog.text.count(LEFT_BEHIND) == 1


# ---- close ----


def test_close_interrupts_holders_and_waiters_and_frees_their_locks(caplog: Any):
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        forms = [lambda: client.lock(NAME), lambda: client.lead(NAME, b"me"), lambda: client.lead(b"other", b"me")]
        tasks = [asyncio.create_task(hold_for(form, 600)) for form in forms]
        await asyncio.sleep(1)
        await client.close()
        assert not await other.leases()
        for error in await asyncio.gather(*tasks, return_exceptions=True):
            assert isinstance(error, LeaseLost) and "the client is closed" in str(error)

    assert LEFT_BEHIND not in caplog.text


def test_a_holder_keeps_its_lock_and_its_client_during_its_cleanup():
    """The cleanup outlasts the TTL, so the lease must still be renewed."""

    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        async def hold() -> None:
            async with client.lock(NAME, ttl_s=2) as lock:
                try:
                    await hang()
                finally:
                    await asyncio.sleep(4)
                    assert await client.txn([lock.compare_owner()])

        holder = asyncio.create_task(hold())
        await asyncio.sleep(1)
        await client.close()
        assert not await list_queue(other)
        with pytest.raises(LeaseLost):
            await holder


@pytest.mark.parametrize("delay_s", [0, 0.5])
def test_close_does_not_cut_short_the_cleanup_of_a_cancelled_holder(delay_s: float):
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        has_cleaned_up = asyncio.Event()

        async def hold() -> None:
            async with client.lock(NAME):
                try:
                    await hang()
                finally:
                    await asyncio.sleep(3)
                    has_cleaned_up.set()

        holder = asyncio.create_task(hold())
        await asyncio.sleep(1)
        holder.cancel()
        if delay_s:
            await asyncio.sleep(delay_s)
        await client.close()
        assert has_cleaned_up.is_set() and not await other.leases()
        await asyncio.wait([holder])
        assert holder.cancelled()


def test_close_frees_the_lock_of_a_holder_that_only_seems_cancelled():
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        async def hold() -> None:
            async with client.lock(NAME):
                await fail_a_task_group()
                await hang()

        holder = asyncio.create_task(hold())
        await asyncio.sleep(1)
        await client.close()
        assert not await other.leases()
        with pytest.raises(LeaseLost):
            await holder


def test_close_leaves_the_lock_of_a_holder_that_does_not_stop(caplog: Any):
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        async def hold() -> None:
            async with client.lock(NAME):
                for _ in range(3):
                    with suppress(asyncio.CancelledError):
                        await hang()

        holder = asyncio.create_task(hold())
        await asyncio.sleep(1)
        started_s = now_s()
        await client.close()
        assert round(now_s() - started_s) == 5 and await list_queue(other)
        with pytest.raises(LeaseLost):
            await holder

    assert caplog.text.count(LEFT_BEHIND) == 1


@pytest.mark.parametrize("call", [lambda close: close, lambda close: asyncio.wait_for(close, 60), asyncio.gather])
def test_close_inside_a_block_does_not_wait_for_that_block(call: Any, caplog: Any):
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        with pytest.raises(LeaseLost, match="closed"):
            async with client.lock(NAME):
                started_s = now_s()
                await call(client.close())
                await hang()
        assert now_s() == started_s and await list_queue(other)

    assert caplog.text.count(LEFT_BEHIND) == 1


def test_a_task_that_a_holder_has_started_can_close_the_client_and_free_the_lock():
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        with pytest.raises(LeaseLost):
            async with client.lock(NAME):
                shutdown = asyncio.create_task(client.close())
                await hang()
        await shutdown
        assert not await list_queue(other)


def test_a_loop_that_campaigns_again_after_each_loss_ends_at_close():
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        async def lead_forever() -> None:
            while True:
                with suppress(LeaseLost):
                    await hold_for(lambda: client.lead(NAME, b"me"), 600)

        leader = asyncio.create_task(lead_forever())
        await asyncio.sleep(1)
        await client.close()
        with pytest.raises(ClientClosedError):
            await leader
        assert not await other.leases()


CALLS: dict[str, Callable[[Any], Awaitable[object]]] = {
    "get": lambda client: client.get(b"key"),
    "range": lambda client: client.range(prefix=b"key"),
    "put": lambda client: client.put(b"key", b"value"),
    "put_if": lambda client: client.put_if(b"key", b"value", mod_revision=0),
    "delete": lambda client: client.delete(b"key"),
    "grant": lambda client: client.grant(60),
    "revoke": lambda client: client.revoke(1),
    "keep_alive_once": lambda client: client.keep_alive_once(1),
    "leases": lambda client: client.leases(),
    "status": lambda client: client.status(),
    "watch": lambda client: client.watch(b"key"),
    "lock": lambda client: client.lock(NAME).__aenter__(),
    "lead": lambda client: client.lead(NAME, b"me").__aenter__(),
    "session": lambda client: Session(client).__aenter__(),
}


async def list_calls_that_do_not_yield(client: Any, expected: type[Exception]) -> list[str]:
    """Returns the calls that raise `expected` before the event loop has run anything else."""
    names = []
    for name, call in CALLS.items():
        others_ran = asyncio.Event()
        asyncio.get_running_loop().call_soon(others_ran.set)
        with pytest.raises(expected):
            await call(client)
        if not others_ran.is_set():
            names.append(name)
    return names


async def test_each_call_yields_before_it_raises_so_that_a_loop_of_retries_cannot_hang_the_process():
    async with AsyncCluster(members=1) as cluster:
        for client in (cluster.client(), await connect(await cluster.listen())):
            await client.close()
            assert await list_calls_that_do_not_yield(client, ClientClosedError) == []
        outliving_client = cluster.client()
    assert await list_calls_that_do_not_yield(outliving_client, StoppedError) == []


@pytest.mark.parametrize("is_cancelled", [True, False])
def test_close_waits_for_a_session_only_if_it_is_ending(is_cancelled: bool, caplog: Any):
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        task = asyncio.create_task(hold_for(lambda: Session(client), 2))
        await asyncio.sleep(1)
        if is_cancelled:
            task.cancel()
        await client.close()
        assert bool(await other.leases()) != is_cancelled
        await asyncio.wait([task])
        assert task.cancelled() or task.result() is None

    assert (LEFT_BEHIND in caplog.text) != is_cancelled


def test_close_waits_for_a_session_around_an_interrupted_lock():
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        async def hold() -> None:
            async with Session(client) as session, Lock(session, b"outer"), client.lock(NAME):
                await hang()

        holder = asyncio.create_task(hold())
        await asyncio.sleep(1)
        await client.close()
        assert not await other.leases()
        with pytest.raises(LeaseLost):
            await holder


@pytest.mark.parametrize("turns", range(4))
def test_a_session_that_ends_during_close_is_revoked_or_logged(turns: int, caplog: Any):
    @with_two_clients
    async def _(client: Any, other: Any) -> None:
        async with Session(client):
            closing = asyncio.create_task(client.close())
            for _ in range(turns):
                await asyncio.sleep(0)
        await closing
        assert caplog.text.count(LEFT_BEHIND) == len(await other.leases())


def test_close_frees_the_place_of_a_waiting_thread_but_not_the_lock_of_one_inside(etcd_url: str, key: Key, caplog: Any):
    with sync.connect(etcd_url) as other, ThreadPoolExecutor(1) as pool:
        client = sync.connect(etcd_url)
        with pytest.raises(LeaseLost), client.lock(key("lock")) as lock, other.watch(prefix=key("lock")) as queue:
            waiter = pool.submit(client.lock(key("lock")).__enter__)
            queue.next(WAIT_S)
            client.close()
            assert isinstance(waiter.exception(WAIT_S), ClientClosedError)
            assert [kv.key for kv in other.range(prefix=key("lock")).kvs] == [lock.key]
    assert caplog.text.count(LEFT_BEHIND) == 1


# ---- the loss of the lease ----


async def fail_a_task_group() -> None:
    """The group cancels the calling task, and then takes that cancellation back."""

    async def fail() -> None:
        raise ValueError

    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())


@pytest.mark.parametrize("group_fails", ["never", "before the block", "in the block"])
@pytest.mark.parametrize("cancel", ["never", "long before", "just before", "while ready", "just after", "long after"])
@with_virtual_store
async def test_a_loss_raises_lease_lost_unless_the_task_is_cancelled(store: Any, group_fails: str, cancel: str):
    wake_up = asyncio.Event()

    async def hold() -> None:
        if group_fails == "before the block":
            await fail_a_task_group()
        async with store.lock(NAME) as lock:
            entered.set_result(lock)
            if group_fails == "in the block":
                await fail_a_task_group()
            try:
                await wake_up.wait()
            finally:
                await asyncio.sleep(2)

    entered = asyncio.get_running_loop().create_future()
    holder = asyncio.create_task(hold())
    lock = await entered
    await asyncio.sleep(1)
    if cancel == "while ready":
        wake_up.set()
    if cancel in ("long before", "just before", "while ready"):
        holder.cancel()
    if cancel == "long before":
        await asyncio.sleep(1)
    lock._session._record_gone()  # no public call can place the loss in a given turn of the event loop
    if cancel == "long after":
        await asyncio.sleep(1)
    if cancel in ("just after", "long after"):
        holder.cancel()
    await asyncio.wait([holder])
    assert isinstance(holder.exception(), LeaseLost) if cancel == "never" else holder.cancelled()


@with_virtual_store
async def test_a_cancellation_wins_although_a_task_group_of_anyio_has_replaced_it(store: Any):
    async def clean_up_slowly() -> None:
        try:
            await hang()
        finally:
            with anyio.CancelScope(shield=True):
                await asyncio.sleep(TTL_S)  # long enough for the holder to notice the loss

    async def hold() -> None:
        async with store.lock(NAME, ttl_s=TTL_S) as lock, anyio.create_task_group() as group:
            group.start_soon(clean_up_slowly)
            entered.set_result(lock)

    entered = asyncio.get_running_loop().create_future()
    holder = asyncio.create_task(hold())
    lock = await entered
    await asyncio.sleep(0.1)
    holder.cancel()
    await store.revoke(lease_of(lock))
    await asyncio.wait([holder])
    assert holder.cancelled(), holder.exception()


@pytest.mark.parametrize("depth", [1, 2])
@with_virtual_store
async def test_a_block_that_swallows_its_interruption_is_cancelled_every_five_seconds(store: Any, depth: int):
    cancelled_at_s = []

    async def work(locks: list[Any]) -> None:
        if len(locks) < depth:
            async with store.lock(b"%d" % len(locks), ttl_s=TTL_S) as lock:
                await work([*locks, lock])
            return
        for lock in locks:
            await store.revoke(lease_of(lock))
        while len(cancelled_at_s) < 3:
            with suppress(asyncio.CancelledError):
                await hang()
            cancelled_at_s.append(now_s())
        await hang()

    with pytest.raises(LeaseLost):
        await work([])
    assert round(cancelled_at_s[2] - cancelled_at_s[1]) == 5
    await asyncio.sleep(20)  # no cancellation follows the block


@with_virtual_store
async def test_waits_that_time_out_do_not_delay_the_next_cancellation(store: Any):
    holder = asyncio.create_task(hold_for(lambda: store.lock(b"busy"), 60))
    with pytest.raises(LeaseLost):
        async with store.lock(NAME, ttl_s=TTL_S) as lock:
            await store.revoke(lease_of(lock))
            with suppress(asyncio.CancelledError):
                await hang()
            swallowed_s = now_s()
            for _ in range(10):
                with suppress(TimeoutError):
                    await hold_for(lambda: store.lock(b"busy", timeout_s=2), 0)
    assert round(now_s() - swallowed_s) == 5
    await holder


# ---- the limit of a wait ----


@pytest.mark.parametrize("timeout_s", [0, 0.001, 3])
@pytest.mark.parametrize("form", ["lock", "lead", "namespaced"])
@with_virtual_store
async def test_a_wait_ends_at_its_limit_and_leaves_nothing(store: Any, form: str, timeout_s: float):
    hold = {
        "lock": lambda: store.lock(NAME, timeout_s=timeout_s),
        "lead": lambda: store.lead(NAME, b"me", timeout_s=timeout_s),
        "namespaced": lambda: Namespaced(store, NAME[:1]).lock(NAME[1:], timeout_s=timeout_s),
    }[form]
    holder = asyncio.create_task(hold_for(hold, 10))  # the limit does not apply to the block
    await asyncio.sleep(1)
    started_s = now_s()
    with pytest.raises(TimeoutError, match="another contender holds it"):
        await hold_for(hold, 0)
    assert now_s() - started_s == pytest.approx(timeout_s)
    assert len(await list_queue(store)) == len(await store.leases()) == 1
    await holder


@with_virtual_store
async def test_a_wait_with_a_limit_gets_a_lock_that_is_released_in_time(store: Any):
    holder = asyncio.create_task(hold_for(lambda: store.lock(NAME), 2))
    await asyncio.sleep(1)
    await hold_for(lambda: store.lock(NAME, timeout_s=2), 5)
    await holder


@with_virtual_store
async def test_the_limit_of_a_wait_holds_in_an_outage_and_after_a_failed_task_group(store: Any):
    async def wait() -> None:
        await fail_a_task_group()
        await hold_for(lambda: store.lock(NAME, timeout_s=2), 0)

    store.grant = hang
    with pytest.raises(TimeoutError, match="within 2 s: the store did not respond"):
        await asyncio.create_task(wait())


@pytest.mark.parametrize("timeout_s", [-1, float("nan")])
@with_virtual_store
async def test_an_invalid_limit_is_rejected(store: Any, timeout_s: float):
    with pytest.raises(ValueError, match="timeout_s"):
        store.lock(NAME, timeout_s=timeout_s)


def test_a_thread_can_limit_its_wait(etcd_url: str, key: Key):
    with sync.connect(etcd_url) as client, sync.connect(etcd_url) as other, other.lock(key("lock"), timeout_s=0):
        for timeout_s in (0, 0.05):
            with pytest.raises(TimeoutError), client.lock(key("lock"), timeout_s=timeout_s):
                pass
        assert len(client.range(prefix=key("lock")).kvs) == 1


# ---- logins ----


async def test_calls_and_watches_share_one_login_that_outlasts_a_cancelled_caller():
    async with AsyncCluster(members=1, intercept_requests=True) as cluster:
        admin = cluster.client()
        await admin.user_add("root", "example")
        await admin.user_grant_role("root", "root")
        await admin.auth_enable()
        async with connect(await cluster.listen(), user="root", password="example", timeout_s=WAIT_S) as client:
            cluster.inspect_member(0).auth.tokens.clear()
            held_login = await cluster.hang(method="Authenticate", times=1)
            first = asyncio.create_task(client.get(b"key"))
            await held_login.wait()
            others = asyncio.gather(client.watch(b"key"), *(client.get(b"key") for _ in range(30)))
            first.cancel()
            await asyncio.wait([first])
            await held_login.end()
            await others
        assert await cluster.requests.count(method="Authenticate") == 2
