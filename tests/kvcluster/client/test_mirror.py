"""`client.mirror` on a healthy store: on etcd, on our server and with the embedded client."""

from __future__ import annotations

import asyncio
import gc
import threading

import pytest

from kvcluster import READ, AsyncCluster, ClientClosedError, Cluster, DeleteOp, Namespaced, PutOp, RangeOp, connect
from kvcluster.client.sync import connect as connect_sync
from kvcluster.errors import PermissionDeniedError, StoppedError
from tests.helpers.waiting import WAIT_S


async def test_a_mirror_has_the_keys_of_its_prefix(client, key):
    for start in (0, 100):  # more than one page
        await client.txn(success=[PutOp(key(f"in/{n}"), b"%d" % n) for n in range(start, start + 100)])
    await client.put(key("in0"), b"just outside")
    async with client.mirror(key("in/")) as mirror:
        assert mirror == {key(f"in/{n}"): b"%d" % n for n in range(200)}
        assert mirror.get(key("in0")) is None
        with pytest.raises(TypeError, match="expected bytes"):
            mirror.get("in/1")


async def test_a_mirror_that_was_not_entered_does_not_pass_for_an_empty_one(client, key):
    await client.put(key("a"), b"1")
    mirror = client.mirror(key(""))
    for read in (lambda: mirror.get(key("a")), lambda: len(mirror), lambda: mirror.age_s, mirror.items, mirror.changes):
        with pytest.raises(RuntimeError, match="enter it first"):
            read()
    for wait in (mirror.sync, lambda: mirror.wait(lambda _: False)):
        with pytest.raises(RuntimeError, match="enter it first"):
            await wait()
    assert repr(mirror) == "<Mirror of 0 keys at revision 0>"

    async with mirror:
        assert mirror == {key("a"): b"1"}


async def test_sync_waits_for_the_writes_before_it(client, key):
    async with client.mirror(key("in/")) as mirror:
        await client.put(key("in/a"), b"1")
        outside = await client.put(key("out"), b"causes no event")
        await mirror.sync()
        assert dict(mirror) == {key("in/a"): b"1"}
        assert mirror.revision >= outside.revision


async def test_wait_returns_once_its_condition_holds(client, key):
    async with client.mirror(key("")) as mirror:
        with pytest.raises(TimeoutError):
            await mirror.wait(len, timeout_s=0)
        waiting = asyncio.create_task(mirror.wait(lambda keys: len(keys) == 2))
        await client.put(key("a"), b"1")
        await client.put(key("b"), b"2")
        await waiting


async def test_changes_begin_with_all_keys_and_are_merged_for_a_slow_reader(client, key):
    await client.txn(success=[PutOp(key(name), b"0") for name in "abc"])
    async with client.mirror(key("")) as mirror:
        changes = mirror.changes()
        assert await anext(changes) == [(key(name), None, b"0") for name in "abc"]
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(changes), 0.001)

        for name, value in [("a", b"1"), ("a", b"2"), ("b", b"1"), ("b", b"0"), ("brief", b"1")]:
            await client.put(key(name), value)
        await client.txn(success=[DeleteOp(key("brief")), DeleteOp(key("c"))])
        await mirror.sync()
        assert await anext(changes) == [(key("a"), b"0", b"2"), (key("c"), b"0", None)]
    assert [batch async for batch in changes] == []


async def test_a_loop_may_await_while_keys_are_deleted(client, key):
    await client.txn(success=[PutOp(key(name), b"0") for name in "ab"])
    async with client.mirror(key("")) as mirror:
        seen = []
        for name, _ in mirror.items():
            await client.delete(prefix=key(""))
            await mirror.sync()
            seen.append(name)
        assert (seen, len(mirror)) == ([key("a"), key("b")], 0)


async def test_a_mirror_and_a_registration_in_a_namespace(client, key):
    space = Namespaced(client, key("app/"))
    await client.put(key("other"), b"1")
    async with space.mirror(b"") as mirror:
        async with space.register(b"a", b"up"):
            await mirror.sync()
            assert mirror == {b"a": b"up"}
            assert await client.get(key("app/a"))
        await mirror.wait(lambda keys: not keys)


async def test_operations_of_a_transaction_take_a_prefix(client, key):
    await client.txn(success=[PutOp(key(name), b"") for name in ("a/1", "a/2", "b")])
    read, deleted = (await client.txn(success=[RangeOp(prefix=key("a/")), DeleteOp(prefix=key("a/"))])).results
    assert (read.count, deleted.deleted, (await client.range(prefix=key(""))).count) == (2, 2, 1)
    with pytest.raises(ValueError, match="would delete all keys"):
        DeleteOp(prefix=b"")


async def test_a_reader_that_never_reads_keeps_only_the_keys_that_differ():
    async with AsyncCluster(members=1) as cluster, (client := cluster.client()).mirror(b"") as mirror:
        changes = mirror.changes()
        for number in range(50):
            await client.put(b"%d" % number, b"")
            await client.delete(b"%d" % number)
        await mirror.sync()
        assert changes._unread.seen == {}
        del changes
        gc.collect(0)
        assert not mirror._keys._readers


async def test_waits_end_with_the_block_the_client_and_the_cluster():
    async with AsyncCluster(members=1) as cluster:
        async with connect(await cluster.listen()) as client:
            async with client.mirror(b"") as mirror:
                waiting = asyncio.create_task(mirror.wait(len))
            with pytest.raises(ClientClosedError, match="has ended"):
                await waiting

            async with client.mirror(b"") as mirror:
                await client.close()
                with pytest.raises(ClientClosedError):
                    await mirror.wait(len)

        async with cluster.client().mirror(b"") as mirror:
            await cluster.stop()
            with pytest.raises(StoppedError):
                await mirror.wait(len)


@pytest.mark.integration
async def test_a_denied_permission_is_raised_and_not_retried():
    async with AsyncCluster(members=1) as cluster:
        admin = cluster.client()
        await admin.user_add("root", None)
        await admin.user_grant_role("root", "root")
        await admin.user_add("alice", "secret")
        await admin.role_add("apps")
        await admin.role_grant("apps", READ, b"apps/", b"apps0")
        await admin.user_grant_role("alice", "apps")
        await admin.auth_enable()
        async with connect(await cluster.listen(), user="alice", password="secret") as alice:
            for denied in (alice.mirror(b"other/"), alice.register(b"apps/a", b"up")):
                with pytest.raises(PermissionDeniedError):
                    await denied.__aenter__()
            assert await admin.leases() == []

            async with alice.mirror(b"apps/") as mirror:
                await mirror.sync()
                await admin.user_revoke_role("alice", "apps")
                with pytest.raises(PermissionDeniedError):
                    await mirror.wait(len)


def test_the_blocking_client_has_a_mirror_and_registrations():
    with Cluster(members=1) as etcd, connect_sync(etcd.url) as client:
        with Namespaced(client, b"services/").mirror(b"") as services:
            changes = services.changes()
            with pytest.raises(TimeoutError):
                services.wait(len, timeout_s=0.001)
            with client.register(b"services/a", b"up"):
                services.sync()
                assert (services[b"a"], next(changes)) == (b"up", [(b"a", None, b"up")])
                lease = client.get(b"services/a").kv.lease
                etcd.expire(lease)
                services.sync()
                services.wait(len, timeout_s=WAIT_S)
                assert client.get(b"services/a").kv.lease != lease
            services.wait(lambda keys: not keys)
            assert services.age_s >= 0
            reader = threading.Thread(target=list, args=[changes])
            reader.start()
        reader.join()
        assert client.leases() == []
