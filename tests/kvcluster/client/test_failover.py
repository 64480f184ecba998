"""A client with several endpoints fails over when its member suffers one of the faults of `cluster.faults`."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from typing import Any

import pytest

from kvcluster import AsyncCluster, Election, Lock, RangeOp, Session, connect, errors, keep_alive
from kvcluster.client import RemoteClient, Watcher
from kvcluster.client.concurrency import SessionExpired
from kvcluster.client.interface import LeaseInfo
from kvcluster.client.sync import connect as connect_sync
from kvcluster.support.concurrency.tasks import cancel_tasks
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.failover.virtual import in_virtual_time

SHORT_S = 0.2
"""The timeout of calls that are allowed to fail."""
FAILURES = (errors.EtcdError, OSError)

OUTAGES = ["kill", "pause", "partition"]
FAULTS: dict[str, Callable[[Any, int], Awaitable[None]]] = {
    "kill": lambda cluster, member: cluster.member(member).kill(),
    "pause": lambda cluster, member: cluster.member(member).pause(),
    "partition": lambda cluster, member: cluster.partition(member),
    "latency": lambda cluster, member: cluster.member(member).delay(2 * SHORT_S),
    "loss": lambda cluster, member: cluster.member(member).drop(0.7),
}
each_role = pytest.mark.parametrize("role", integration_after(1, ["leader", "follower"]))


@pytest.fixture
async def cluster(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[AsyncCluster]:
    monkeypatch.setattr("kvcluster.client.channel.PROBE_INTERVAL_S", 0.1)
    async with AsyncCluster(members=3, port=0) as cluster:
        yield cluster


async def choose(cluster: AsyncCluster, role: str) -> tuple[int, list[str]]:
    """Returns a member with this role, and all endpoints, beginning with its own."""
    member = (await cluster.wait_leader() + (role == "follower")) % 3
    return member, cluster.urls[member:] + cluster.urls[:member]


async def inject(cluster: AsyncCluster, fault: str, member: int) -> None:
    """Injects a fault. After an outage, it waits until the other members have a leader."""
    await FAULTS[fault](cluster, member)
    if fault in OUTAGES:
        await cluster.wait_leader(other_than=member)


async def until_success[T](call: Callable[[], Awaitable[T]]) -> T:
    """Retries a call with a short timeout of the caller's own."""
    while True:
        with suppress(*FAILURES):
            return await asyncio.wait_for(call(), SHORT_S)


async def read_until(watcher: Watcher, last: bytes) -> list[bytes]:
    values: list[bytes] = []
    while last not in values:
        values += [event.kv.value for event in (await anext(watcher)).events]
    return values


async def wait_watchers(cluster: AsyncCluster, count: int) -> None:
    """Waits until that many contenders watch the key of their predecessor."""
    while sum(len(cluster.inspect_member(member).hub) for member in range(3)) < count:
        await cluster.client().get(b"k")


async def wait_leaderless(client: RemoteClient) -> None:
    while (await client.status()).leader:
        pass


class ShortReadTimeoutClient:
    """A client whose reads time out quickly and are retried, while its writes are sent once and may take long."""

    def __init__(self, client: RemoteClient) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        call = getattr(self._client, name)
        if name not in ("get", "range"):
            return call
        return lambda *arguments, **options: until_success(lambda: call(*arguments, **options))


# -- puts and watches -----------------------------------------------------------------------------------------------


@each_role
@pytest.mark.parametrize("fault", OUTAGES)
async def test_put_after_a_failed_put_succeeds(cluster: AsyncCluster, fault: str, role: str):
    member, urls = await choose(cluster, role)
    async with await connect(urls, timeout_s=WAIT_S) as client:
        await inject(cluster, fault, member)
        client.timeout_s = SHORT_S
        with suppress(*FAILURES):
            await client.put(b"first", b"")
        client.timeout_s = WAIT_S
        await client.put(b"second", b"")


@each_role
@pytest.mark.parametrize("fault", FAULTS)
async def test_puts_resume_and_none_is_applied_twice(cluster: AsyncCluster, fault: str, role: str):
    """The puts go on during the election. A second client only watches, so it has to detect the fault by itself."""
    member, urls = await choose(cluster, role)
    async with await connect(urls, timeout_s=WAIT_S) as writer, await connect(urls, timeout_s=WAIT_S) as reader:
        watcher = await reader.watch(b"k")
        values = (b"%d" % number for number in range(10**6))

        async def put_next() -> bytes:
            await writer.put(b"k", value := next(values))
            return value

        await FAULTS[fault](cluster, member)
        acknowledged = [await until_success(put_next) for _ in range(5)]
        seen = await read_until(watcher, acknowledged[-1])
        assert [value for value in seen if value in acknowledged] == acknowledged
        assert len(set(seen)) == len(seen)


@each_role
@pytest.mark.parametrize("fault", integration_after(1, FAULTS))
async def test_blocking_client_fails_over(cluster: AsyncCluster, fault: str, role: str):
    member, urls = await choose(cluster, role)
    loop = asyncio.get_running_loop()

    def work() -> None:
        with connect_sync(urls, timeout_s=WAIT_S) as client, client.watch(b"k") as watcher:
            lease = client.grant(WAIT_S)
            client._inner.timeout_s = SHORT_S
            asyncio.run_coroutine_threadsafe(inject(cluster, fault, member), loop).result()
            while True:
                with suppress(*FAILURES):
                    client.put(b"k", b"v", lease=lease.id)
                    client.keep_alive_once(lease.id)
                    break
            assert next(watcher).events[0].kv.value == b"v"

    await asyncio.to_thread(work)


async def test_member_without_a_leader_fails_no_write_and_still_serves_local_reads(cluster: AsyncCluster):
    member, urls = await choose(cluster, "follower")
    await cluster.faults.partition(member)
    async with await connect(urls, timeout_s=WAIT_S) as client:
        await wait_leaderless(client)
        await client.get(b"k", serializable=True)
        await client.txn(success=[RangeOp(b"k", serializable=True)])
        assert (await client.status()).member_id == cluster.inspect_member(member).id
        await client.put(b"k", b"v")


async def test_failover_does_not_return_to_a_paused_member(cluster: AsyncCluster):
    """Without a quorum the client tries all endpoints in turn. A write would be lost on the paused member."""
    member, urls = await choose(cluster, "leader")
    async with await connect(urls, timeout_s=WAIT_S) as client:
        await cluster.member(member).pause()
        await cluster.faults.partition([0], [1], [2])
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.put(b"first", b""), SHORT_S)
        for other in {0, 1, 2} - {member}:
            async with await connect(cluster.urls[other], timeout_s=WAIT_S) as pinned:
                await wait_leaderless(pinned)
        writing = asyncio.ensure_future(client.put(b"second", b""))
        await cluster.faults.heal()
        await writing


def test_write_in_flight_does_not_raise_the_error_of_an_earlier_attempt():
    """That error would say that the write was never sent. In virtual time, the timeout cannot expire before the write."""

    async def main(directory: str) -> None:
        async with AsyncCluster(members=3, intercept_requests=True) as etcd:
            for member in range(3):
                await etcd.listen(member, path=f"{directory}/{member}")
            follower, urls = await choose(etcd, "follower")
            async with await connect(urls) as client:
                await etcd.member(follower).kill()
                await asyncio.sleep(SHORT_S)  # the client sees that its connection is closed
                hanging = await etcd.hang(method="Put")
                with pytest.raises(TimeoutError):
                    await client.put(b"k", b"v")
                assert hanging.hits == 1

    with tempfile.TemporaryDirectory() as directory:
        in_virtual_time(main(directory))


async def test_learner_is_skipped(cluster: AsyncCluster):
    learner = await cluster.add_member(learner=True)
    urls = [cluster.urls[learner], cluster.urls[0]]
    async with await connect(urls, timeout_s=WAIT_S) as writer, await connect(urls, timeout_s=WAIT_S) as reader:
        watcher = await reader.watch(b"k")
        await writer.put(b"k", b"v")
        assert await read_until(watcher, b"v") == [b"v"]


async def test_put_after_a_failover_is_not_forwarded_to_the_dead_leader(cluster: AsyncCluster):
    member, urls = await choose(cluster, "leader")
    await cluster.member(member).kill()
    async with await connect(urls, timeout_s=WAIT_S) as client:
        await client.put(b"k", b"v")
        assert (await client.get(b"k")).kv.version == 1


@pytest.mark.parametrize("fault", ["kill", "pause"])
async def test_embedded_client_waits_for_the_election(cluster: AsyncCluster, fault: str):
    client = cluster.client()
    kept, revoked = await client.grant(WAIT_S), await client.grant(WAIT_S)
    await FAULTS[fault](cluster, await cluster.wait_leader())
    await asyncio.gather(
        cluster.put("a", ""),
        client.put_if(b"b", b"", mod_revision=0),
        client.delete(b"c"),
        client.grant(WAIT_S),
        client.revoke(revoked.id),
        client.keep_alive_once(kept.id),
    )
    assert [kv.version for kv in (await client.range(b"a", b"z")).kvs] == [1, 1]


async def test_puts_outlast_a_transfer_of_the_leadership(cluster: AsyncCluster):
    leader, urls = await choose(cluster, "leader")
    transferee = (leader + 2) % 3
    async with await connect(urls, timeout_s=WAIT_S) as remote, await connect(urls, timeout_s=WAIT_S) as admin:
        await cluster.member(transferee).pause()  # so the transfer lasts until the leader gives it up
        transfer = asyncio.ensure_future(admin.move_leader(cluster.inspect_member(transferee).id))
        for _ in range(5):
            await asyncio.gather(remote.put(b"k", b""), cluster.put("k", ""))
        assert (await remote.get(b"k")).kv.version == 10
        await cancel_tasks([transfer])


# -- keep-alives, locks and elections -------------------------------------------------------------------------------


@each_role
@pytest.mark.parametrize("fault", integration_after(1, FAULTS))
async def test_standby_takes_over_a_lock_and_an_election(cluster: AsyncCluster, fault: str, role: str):
    member, urls = await choose(cluster, role)
    async with (
        await connect(urls, timeout_s=WAIT_S) as first,
        await connect(urls, timeout_s=WAIT_S) as second,
        Session(ShortReadTimeoutClient(first), ttl_s=WAIT_S) as active,
        Session(ShortReadTimeoutClient(second), ttl_s=WAIT_S) as standby,
    ):
        lock, election = Lock(active, b"lock"), Election(active, b"election")
        await lock.acquire()
        await election.campaign(b"active")
        waiting = [
            asyncio.ensure_future(Lock(standby, b"lock").acquire()),
            asyncio.ensure_future(Election(standby, b"election").campaign(b"standby")),
        ]
        await wait_watchers(cluster, 2)
        await inject(cluster, fault, member)
        assert not any(task.done() for task in waiting)
        for give_up in (lock.release, election.resign):
            await (give_up() if fault in OUTAGES else until_success(give_up))
        await asyncio.gather(*waiting)
        assert (await election.leader()).value == b"standby"
        await until_success(lambda: first.keep_alive_once(active.lease))
        await cluster.faults.heal()


@pytest.mark.parametrize("step", ["grant", "proclaim", "revoke"])
async def test_session_on_a_follower_outlasts_the_death_of_the_leader(cluster: AsyncCluster, step: str):
    async def kill_leader_before(next_step: str) -> None:
        if next_step == step:
            await cluster.member("leader").kill()

    client = cluster.client("follower")
    await kill_leader_before("grant")
    async with Session(client) as session:
        election = Election(session, b"election")
        await election.campaign(b"old")
        await kill_leader_before("proclaim")
        await election.proclaim(b"new")
        await kill_leader_before("revoke")
    assert await cluster.keys() == []


@pytest.mark.parametrize("failure", [None, errors.StoppedError()], ids=["silent", "stopped"])
async def test_renewal_is_retried_before_the_lease_expires(failure: Exception | None, monkeypatch: pytest.MonkeyPatch):
    loop = asyncio.get_running_loop()
    monkeypatch.setattr(loop, "time", lambda: now_s)
    now_s, renewals = 0.0, 0

    class FailingOnce:
        async def keep_alive_once(self, id: int) -> LeaseInfo:
            nonlocal renewals
            renewals += 1
            if renewals == 1:
                raise failure or await asyncio.Future()
            return LeaseInfo(id, 30, 30)

    async with keep_alive(FailingOnce(), 1, ttl_s=30):  # type: ignore[arg-type]
        while renewals < 2:
            now_s += 1
            await asyncio.sleep(0)


async def test_delayed_release_does_not_unlock_a_later_acquisition(cluster: AsyncCluster):
    client: Any = cluster.client()
    delete_if, delayed = client.delete_if, []

    async def time_out(key: bytes, *, mod_revision: int) -> None:
        delayed.append(lambda: delete_if(key, mod_revision=mod_revision))
        raise TimeoutError

    async with Session(client) as one, Session(cluster.client()) as other:
        lock = Lock(one, b"lock")
        await lock.acquire()
        client.delete_if = time_out
        with pytest.raises(TimeoutError):
            await lock.release()
        assert len(delayed) == 1, "a write with an unknown outcome was retried"
        await lock.acquire()
        await delayed[0]()
        assert not await Lock(other, b"lock").try_acquire()


async def test_candidate_without_a_key_is_not_elected(cluster: AsyncCluster):
    client = cluster.client()
    async with Session(client) as one, Session(client, ttl_s=WAIT_S) as other:
        election = Election(one, b"election")
        await election.campaign(b"one")
        waiting = asyncio.ensure_future(Election(other, b"election").campaign(b"other"))
        await wait_watchers(cluster, 1)
        await client.delete(b"election/%x" % other.lease)
        await election.resign()
        with pytest.raises(SessionExpired):
            await waiting


async def test_waiter_survives_a_failover_after_a_compaction(cluster: AsyncCluster):
    member, urls = await choose(cluster, "follower")
    direct = cluster.client()
    async with await connect(urls, timeout_s=WAIT_S) as client, Session(direct) as one, Session(client) as other:
        lock = Lock(one, b"lock")
        await lock.acquire()
        waiting = asyncio.ensure_future(Lock(other, b"lock").acquire())
        await wait_watchers(cluster, 1)
        for _ in range(3):
            await direct.put(b"k", b"")
        await cluster.faults.compact()
        await cluster.member(member).kill()
        await lock.release()
        await waiting


async def test_an_embedded_watch_leaves_a_paused_member_unless_it_is_pinned_to_it():
    async with AsyncCluster(members=3) as cluster:
        leader = await cluster.wait_leader()
        following, pinned = await cluster.client().watch(b"k"), await cluster.client(leader).watch(b"k")
        await cluster.member(leader).pause()
        await cluster.client().put(b"k", b"1")
        async with asyncio.timeout(WAIT_S):
            assert [event.kv.value for event in (await anext(aiter(following))).events] == [b"1"]
            await cluster.member(leader).resume()
            assert [event.kv.value for event in (await anext(aiter(pinned))).events] == [b"1"]
