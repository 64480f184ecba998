"""The blocking client has every method of the asynchronous one, including sessions, leaders and snapshots."""

from __future__ import annotations

import pytest

from kvcluster import Cluster, ElectionNoLeader, LeaseLost, Namespaced
from kvcluster.client.remote import RemoteClient
from kvcluster.client.sync import SyncClient, connect


@pytest.fixture(scope="module")
def etcd():
    with Cluster(members=1) as cluster:
        yield cluster


def test_both_clients_have_the_same_methods():
    blocking, asynchronous = ({name for name in dir(cls) if name[0] != "_"} for cls in (SyncClient, RemoteClient))
    assert blocking == asynchronous


def test_a_session_has_its_lease_until_its_block_ends(etcd):
    with connect(etcd.url) as client:
        with client.session(ttl_s=600) as session:
            client.put(b"workers/a", b"up", lease=session.lease)
            assert (etcd.get("workers/a"), session.is_lost) == ("up", False)
        assert etcd.get("workers/a") is None

        with pytest.raises(LeaseLost), client.session(ttl_s=600) as session:
            client.revoke(session.lease)


def test_a_session_of_a_closed_client_is_lost(etcd):
    client = connect(etcd.url)
    with pytest.raises(LeaseLost), client.session(ttl_s=600) as session:
        client.close()
        assert session.is_lost


def test_any_client_can_ask_who_leads(etcd):
    with connect(etcd.url) as candidate, connect(etcd.url) as observer:
        with Namespaced(candidate, b"shop/").lead(b"scheduler", b"replica-1"):
            assert observer.leader(b"shop/scheduler").value == b"replica-1"
            assert Namespaced(observer, b"shop/").leader(b"scheduler").value == b"replica-1"
        with pytest.raises(ElectionNoLeader):
            observer.leader(b"shop/scheduler")


def test_a_snapshot_is_complete_even_after_one_that_was_dropped(etcd):
    with connect(etcd.url) as client:
        client.put(b"large", b"x" * 200_000 + b"the end")
        next(client.snapshot())
        assert b"the end" in b"".join(client.snapshot())


def test_a_watcher_of_a_namespace_can_request_progress(etcd):
    with connect(etcd.url) as client, Namespaced(client, b"shop/").watch(b"orders") as watcher:
        revision = client.put(b"elsewhere", b"1").revision
        watcher.request_progress()
        batch = watcher.next(timeout_s=60)
        assert (list(batch.events), batch.revision) == ([], revision)
