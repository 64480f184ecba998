"""A mirror and a registration under faults, and the errors that say that a retry may succeed. All run in virtual time."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from random import Random

import pytest

from kvcluster import AsyncCluster, DeleteOp, PutOp, TransientError, connect, errors
from kvcluster.client.mirrored_keys import MirroredKeys
from kvcluster.client.watch import RemoteWatcher
from kvcluster.support.concurrency.tasks import cancel_tasks
from tests.helpers.repetitions import integration_after
from tests.kvcluster.failover.virtual import in_virtual_time

PATIENCE_S = 60
"""In virtual time."""


@asynccontextmanager
async def open_store(members, **options):
    async with (
        AsyncCluster(members=members, port=0, intercept_requests=True, **options) as cluster,
        connect(cluster.urls) as client,
    ):
        yield cluster, client


class Model:
    """The only writer. It knows each state that the store has had, in any of its histories."""

    def __init__(self, cluster, random):
        self.cluster, self.random = cluster, random
        self.revision, self.keys = 1, {}
        self.states = [(1, {})]

    async def write(self, count):
        for _ in range(count):
            operations, self.keys = [], dict(self.keys)
            for key in self.random.sample([b"in/%d" % n for n in range(8)] + [b"out/1", b"out/2"], 2):
                if self.random.random() < 0.3:
                    operations.append(DeleteOp(key))
                    self.keys.pop(key, None)
                else:
                    operations.append(PutOp(key, value := self.random.randbytes(4)))
                    self.keys |= {key: value} if key.startswith(b"in/") else {}
            self.revision = (await self.cluster.client().txn(success=operations)).revision
            self.states.append((self.revision, self.keys))


async def check_against_the_model(seed):
    random = Random(seed)
    async with open_store(3, seed=seed) as (cluster, client), client.mirror(b"in/") as mirror:
        model = Model(cluster, random)
        observed, replayed = [], {}

        async def replay_slowly():
            async for changes in mirror.changes():
                for key, old, new in changes:
                    assert replayed.pop(key, None) == old != new
                    replayed.update({} if new is None else {key: new})
                await asyncio.sleep(0.5)

        readers = [
            asyncio.create_task(replay_slowly()),
            asyncio.create_task(mirror.wait(lambda keys: observed.append((keys.revision, keys.copy())))),
        ]
        try:
            for fault in random.sample(["kill", "partition", "compact", "restore", "silence"] * 2, 10):
                await model.write(3)
                member = random.randrange(3)
                if fault == "kill":
                    await cluster.member(member).kill()
                    await cluster.wait_leader(other_than=member)
                    await model.write(3)
                    await cluster.compact()
                    await cluster.member(member).start()
                elif fault == "partition":
                    await cluster.partition(member)
                    await cluster.wait_leader(other_than=member)
                    await model.write(3)
                    await asyncio.sleep(random.uniform(0, 0.5))
                    await cluster.heal()
                elif fault == "restore":
                    snapshot, keys = await cluster.snapshot(), model.keys
                    await model.write(3)
                    await mirror.sync()
                    await cluster.restore(snapshot)
                    model.keys = keys
                    await cluster.wait_leader()
                    await model.write(random.choice([1, 3, 6]))  # behind the mirror's revision, at it, or beyond it
                else:
                    async with await cluster.silence_watches(optional=True):
                        await model.write(3)
                        await (cluster.compact() if fault == "compact" else mirror.sync())
                await cluster.wait_leader()
                await mirror.sync()
                assert mirror == model.keys, f"after the fault {fault}"

            await asyncio.sleep(1)
            assert replayed == model.keys, "the changes add up to another state"
            assert [state for state in observed if state not in model.states] == [], "states that the store never had"
            assert not any(reader.done() for reader in readers)
        finally:
            await cancel_tasks(readers)


@pytest.mark.parametrize("seed", integration_after(1, range(4)))
def test_a_mirror_always_equals_the_store_at_one_revision(seed):
    in_virtual_time(check_against_the_model(seed))


@pytest.mark.integration
@pytest.mark.pure
@pytest.mark.parametrize("bug", ["resumes its watch after a restore", "keeps deleted keys after a list"])
def test_the_model_finds_a_planted_bug(monkeypatch, bug):
    if bug.startswith("resumes"):
        monkeypatch.setattr(RemoteWatcher, "was_interrupted", False)
    else:
        replace = MirroredKeys.replace
        monkeypatch.setattr(MirroredKeys, "replace", lambda keys, new, at: replace(keys, keys.values | new, at))
    with pytest.raises(AssertionError, match="after the fault|states that the store never had"):
        for seed in range(4):
            in_virtual_time(check_against_the_model(seed))


@pytest.mark.parametrize("is_remote", [False, True], ids=["embedded", "remote"])
def test_a_mirror_notices_a_restore_that_has_reached_the_same_revision(is_remote):
    async def main():
        async with (
            open_store(1) as (cluster, remote),
            (remote if is_remote else cluster.client()).mirror(b"") as mirror,
        ):
            snapshot = await cluster.snapshot()
            await cluster.put("color", "lost")
            await mirror.sync()
            await cluster.restore(snapshot)
            await cluster.put("color", "blue")
            await mirror.wait(lambda keys: keys == {b"color": b"blue"}, timeout_s=PATIENCE_S)

    in_virtual_time(main())


def test_an_idle_mirror_stays_current_with_one_request_every_two_seconds():
    async def main():
        async with open_store(1) as (cluster, client), client.mirror(b"in/") as mirror:
            before = await cluster.requests.count()
            await asyncio.sleep(21)
            assert await cluster.requests.count() - before == 10
            assert mirror.age_s < 2

    in_virtual_time(main())


@pytest.mark.parametrize("error", [errors.NoLeaderError, errors.WatchCanceledError])
def test_the_waits_of_a_mirror_end_if_the_store_answers_reads_and_serves_no_watch(error):
    async def main():
        async with open_store(1) as (cluster, client), client.mirror(b"") as mirror, asyncio.timeout(5 * PATIENCE_S):
            async with await cluster.fail(error, method="Watch", times=10_000):
                await cluster.member(0).restart()
                await cluster.put("color", "blue")
                with pytest.raises(TransientError, match="cannot watch and list"):
                    await mirror.sync()
                with pytest.raises(TransientError):
                    await client.mirror(b"").__aenter__()
            await mirror.sync()
            assert mirror == {b"color": b"blue"}

    in_virtual_time(main())


def test_a_mirror_and_a_registration_outlast_an_outage_that_is_longer_than_the_ttl():
    async def main():
        async with open_store(1) as (cluster, client):
            async with client.register(b"a", b"up", ttl_s=3), client.mirror(b"") as mirror:
                lease = (await client.get(b"a")).kv.lease
                await cluster.member(0).kill()
                with pytest.raises(TransientError):
                    await mirror.sync()
                assert mirror == {b"a": b"up"} and mirror.age_s >= 7

                await cluster.member(0).start()
                await asyncio.sleep(10)
                assert (await client.get(b"a")).kv.lease != lease
                assert mirror == {b"a": b"up"} and mirror.age_s < 3
            assert await client.leases() == []

    in_virtual_time(main())


def test_the_end_of_a_registration_deletes_a_key_that_has_outlasted_an_outage_with_its_old_lease():
    async def main():
        async with open_store(1) as (cluster, client):
            async with client.register(b"a", b"up", ttl_s=20):
                created = (await client.get(b"a")).kv.create_revision
                await cluster.member(0).kill()
                await asyncio.sleep(PATIENCE_S)  # the client gives up the lease, and then its revocation
                await cluster.member(0).start()  # the store gives the lease its whole TTL again
                await asyncio.sleep(10)
                assert (await client.get(b"a")).kv.create_revision == created
            assert not await client.get(b"a")

    in_virtual_time(main())


@pytest.mark.parametrize(
    ("fault", "error_class", "may_be_applied"),
    [
        (lambda cluster: cluster.member(0).kill(), ConnectionError, False),
        (lambda cluster: cluster.lose_response(method="Put"), errors.KvClusterError, True),
        (lambda cluster: cluster.delay(60, method="Put"), TimeoutError, True),
        (lambda cluster: cluster.fail(errors.NoLeaderError, method="Put"), errors.NoLeaderError, False),
        (lambda cluster: cluster.fail(errors.TooManyRequestsError, method="Put"), errors.TooManyRequestsError, False),
    ],
    ids=["down", "lost response", "timeout", "no leader", "overloaded"],
)
def test_an_error_of_an_outage_says_whether_the_write_may_be_applied(fault, error_class, may_be_applied):
    async def main():
        async with open_store(1) as (cluster, client):
            await fault(cluster)
            await asyncio.sleep(0.1)  # the client notices a closed connection
            with pytest.raises(TransientError) as raised:
                await client.put(b"a", b"1")
            assert isinstance(raised.value, error_class) and raised.value.may_be_applied is may_be_applied

    in_virtual_time(main())


def test_a_timeout_of_the_client_is_still_no_error_of_etcd():
    assert not issubclass(errors.CallTimeoutError, errors.KvClusterError)
    assert not issubclass(errors.PermissionDeniedError, TransientError)
