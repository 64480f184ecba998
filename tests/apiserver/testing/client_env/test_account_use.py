"""A block of `env(service_account=…)` fails if that ServiceAccount sent no request, although another client did."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from apiserver import AsyncLocalCluster, LocalCluster, StatusError
from apiserver.client import Client, HttpTransport, load_kubeconfig
from kvcluster.errors import UnusedFaultError
from tests.helpers.builders import pod
from tests.helpers.waiting import WAIT_S

ACCOUNT = "default/default"
MESSAGE = "that ServiceAccount sent no request, but another client did: GET /api/v1/secrets by operator"


@pytest.fixture
def kube() -> Iterator[LocalCluster]:
    with LocalCluster(authorization="RBAC") as kube:
        yield kube


def list_secrets(kubeconfig: Path) -> None:
    async def send() -> None:
        async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig)), user_agent="operator") as client:
            with suppress(StatusError):
                await client.list("secrets")

    asyncio.run(send())


@pytest.mark.integration
def test_a_client_from_before_the_block_fails_it(kube: LocalCluster):
    administrator = kube.kubeconfig_path
    with pytest.raises(UnusedFaultError, match=MESSAGE), kube.env(service_account=ACCOUNT):
        list_secrets(administrator)
    assert kube.kubeconfig_path == administrator


@pytest.mark.integration
def test_a_reset_or_an_empty_request_log_does_not_hide_that_client(kube: LocalCluster):
    administrator = kube.kubeconfig_path
    with pytest.raises(UnusedFaultError, match=MESSAGE), kube.env(service_account=ACCOUNT):
        kube.reset()
        list_secrets(administrator)
        kube.requests.clear()


def test_without_a_block_the_end_of_the_test_fails():
    with pytest.raises(UnusedFaultError, match=MESSAGE), LocalCluster(nodes=0, authorization="RBAC") as kube:
        administrator = kube.kubeconfig_path
        kube.env(service_account=ACCOUNT)
        list_secrets(administrator)


@pytest.mark.integration
async def test_a_client_in_process_counts_too():
    async with AsyncLocalCluster(nodes=0, authorization="RBAC") as cluster:
        client = cluster.client()
        with pytest.raises(UnusedFaultError, match="another client did"):
            async with cluster.env(service_account=ACCOUNT):
                await client.list("secrets")


@pytest.mark.integration
def test_ordinary_uses_pass(kube: LocalCluster):
    administrator = kube.kubeconfig_path
    list_secrets(administrator)

    # The commands of `kube`, the controllers, the scheduler and the nodes are no clients.
    with kube.env(service_account=ACCOUNT):
        kube.apply(pod("web"))
        kube.wait("pod/web", "Ready", timeout_s=WAIT_S)
        kube.why(), kube.history(), kube.logs("web"), kube.node("node-0").drain(force=True), kube.reset()

    # The ServiceAccount has sent a request, before or after the other client. It may have been denied.
    with kube.env(service_account=ACCOUNT) as account:
        list_secrets(administrator)
        list_secrets(account)
    with kube.env(service_account=ACCOUNT) as account:
        list_secrets(account)
        list_secrets(administrator)

    # The ServiceAccount's token has been revoked.
    kube.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "gone"}})
    with kube.env(service_account="default/gone") as account:
        kube.delete("serviceaccount/gone")
        list_secrets(account)

    with kube.env(service_account=ACCOUNT, optional=True):
        list_secrets(administrator)
    list_secrets(administrator)
