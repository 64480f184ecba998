"""`kube.aio` and `etcd.aio` leave the test's event loop free, and a cluster in that loop has the same methods."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from typing import get_type_hints

import pytest

from apiserver import AsyncFault, AsyncLocalCluster, AsyncRule, LocalCluster, StatusError, User
from kvcluster import Cluster
from kvcluster.errors import UnusedFaultError
from tests.helpers.builders import pod
from tests.helpers.waiting import WAIT_S

ACCOUNT = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "operator"}}


@pytest.fixture(params=["in a thread", "in this loop"])
async def cluster(request: pytest.FixtureRequest) -> AsyncIterator[AsyncLocalCluster]:
    if request.param == "in a thread":
        async with LocalCluster(authorization="RBAC") as kube:
            yield kube.aio
    else:
        async with AsyncLocalCluster(authorization="RBAC") as cluster:
            yield cluster


@pytest.mark.integration
async def test_a_client_in_the_tests_loop_can_send_what_the_test_waits_for(cluster: AsyncLocalCluster):
    async with cluster.client(user_agent="operator") as client:
        fault = await cluster.hang(verb="list", resource="secrets")
        assert isinstance(fault, AsyncFault)
        listing = asyncio.create_task(client.list("secrets"))
        await fault.wait(timeout_s=WAIT_S)
        await fault.end()
        (request,) = await cluster.requests.wait(verb="list", resource="secrets", timeout_s=WAIT_S)
        await listing
    assert list(cluster.requests) == [request] and "secrets" in str(cluster.requests)


@pytest.mark.integration
async def test_rules_for_pods_and_nodes_are_asynchronous(cluster: AsyncLocalCluster):
    async with await cluster.pods(name="web").hold() as rule:
        assert isinstance(rule, AsyncRule)
        await cluster.apply(pod("web"))
        await cluster.wait("pod/web", "Ready=False", timeout_s=WAIT_S)
    await cluster.wait("pod/web", "Ready", timeout_s=WAIT_S)
    await cluster.node("node-0").drain(force=True, timeout_s=WAIT_S)
    assert await cluster.get("pod/web") is None
    with pytest.raises(ValueError, match="node-7"):
        await cluster.node("node-7").fail()


@pytest.mark.integration
async def test_an_unused_fault_fails_its_block_unless_an_exception_is_being_handled(cluster: AsyncLocalCluster):
    with pytest.raises(UnusedFaultError):
        async with await cluster.fail(verb="delete"):
            pass
    fault = await cluster.fail(verb="delete")
    with pytest.raises(ZeroDivisionError):
        try:
            _ = 1 / 0
        finally:
            await fault.end()
    with pytest.raises(UnusedFaultError):
        await cluster.end_faults()


async def test_a_plain_with_block_leaves_the_check_to_the_end_of_the_test():
    with pytest.raises(UnusedFaultError):
        async with LocalCluster(nodes=0) as kube:
            with await kube.aio.fail(verb="list"):
                pass
            async with kube.client() as client:
                await client.list("secrets")  # the fault has ended


@pytest.mark.integration
async def test_env_selects_a_service_account_without_blocking(cluster: AsyncLocalCluster):
    before = os.environ.get("KUBECONFIG")
    await cluster.apply(ACCOUNT)
    hang = await cluster.hang(user_agent="test/kvcluster", verb="create", resource="serviceaccounts/token")

    async def release() -> None:
        await hang.wait(timeout_s=WAIT_S)
        await hang.end()

    releasing = asyncio.create_task(release())
    async with cluster.env(service_account="default/operator") as path, cluster.client() as client:
        assert os.environ["KUBECONFIG"] == str(path) == str(cluster.kubeconfig_path)
        with pytest.raises(StatusError, match="forbidden"):
            await client.list("secrets")
    await releasing
    assert os.environ.get("KUBECONFIG") == before


async def test_env_with_a_service_account_fails_the_test_unless_it_is_entered():
    before = os.environ.get("KUBECONFIG")
    with pytest.raises(AssertionError, match=r"env\(service_account=…\) was never entered"):
        async with LocalCluster(nodes=0, authorization="RBAC") as kube:
            kube.aio.env(service_account="default/default")
            assert os.environ["KUBECONFIG"] == str(kube.kubeconfig_path)  # and not the user's own
    assert os.environ.get("KUBECONFIG") == before


async def test_a_forgotten_await_of_a_handle_fails_the_test():
    with pytest.raises(AssertionError, match=r"cordon\(…\) was never awaited"):
        async with LocalCluster() as kube:
            kube.aio.node("node-0").cordon()


async def test_a_method_has_the_type_hints_of_its_definition():
    async with LocalCluster(nodes=0) as kube:
        assert get_type_hints(kube.aio.now_s) == {"return": float}


async def test_only_a_cluster_in_a_thread_has_a_virtual_clock():
    async with LocalCluster(nodes=0, time="manual") as kube:
        before_s = await kube.aio.now_s()
        await kube.aio.advance(minutes=1)
        assert await kube.aio.now_s() >= before_s + 60
    async with AsyncLocalCluster(nodes=0) as cluster:
        with pytest.raises(RuntimeError, match=r"use `async with LocalCluster\(\) as kube`"):
            await cluster.advance(minutes=1)


async def test_the_store_and_the_failure_of_kube_aio_belong_to_the_tests_loop():
    async with LocalCluster(nodes=0, store_port=0) as kube:
        assert "/registry/namespaces/default" in await kube.aio.store.keys()
        async with kube.aio.store.client() as client:
            assert (await client.get(b"/registry/namespaces/default")).kv
        failed = kube.aio.failed
        assert failed is not None and not failed.done()
        with pytest.raises(ValueError, match="kubeconfig"):
            kube.aio.client(User("alice"))
    await asyncio.wait([failed], timeout=WAIT_S)
    assert failed.cancelled()


async def test_etcd_aio_returns_a_client_and_handles_for_the_tests_loop():
    async with Cluster(members=3) as etcd, etcd.aio.client() as client:
        async with await etcd.aio.hang(method="Put") as fault:
            putting = asyncio.create_task(client.put(b"greeting", b"hello"))
            await fault.wait(timeout_s=WAIT_S)
            await etcd.aio.requests.wait(method="Put", timeout_s=WAIT_S)
        await putting
        assert await etcd.aio.get("greeting") == "hello"
        assert etcd.aio.leader() == await etcd.aio.wait_leader()
        assert len(etcd.aio.requests) == 1
