"""No two objects of a resource share a resourceVersion, although a write and its quotas and allocations are atomic."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable
from typing import Any

import pytest

from apiserver import ApiServerConfig, LocalCluster
from apiserver.client import Client
from apiserver.errors import StatusError
from kvcluster.errors import RequestTimeoutError
from tests.apiserver.server.stores import Setup, run_servers, virtual_time
from tests.helpers.builders import service

DUAL_STACK = ApiServerConfig(service_networks=("10.96.0.0/16", "fd00:10:96::/112"))
ADDRESSES = ["10.96.0.50", "fd00:10:96::50"]
LIMITS = {"first": "9", "second": "2", "third": "9"}


def build_quota(name: str) -> dict[str, Any]:
    spec = {"hard": {"secrets": LIMITS[name]}}
    return {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": name}, "spec": spec}


def test_each_object_of_a_resource_has_its_own_version():
    with LocalCluster(nodes=12, time="manual", server=DUAL_STACK) as kube:  # so that two nodes renew in the same second
        for name in LIMITS:
            kube.apply(build_quota(name))
        kube.advance(11)
        kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "counted"}})
        kube.apply({"apiVersion": "v1", "kind": "Service", **service("web", ipFamilyPolicy="RequireDualStack")})

        listed = [kube.list(resource) for resource in ("resourcequotas", "ipaddresses", "namespaces", "nodes")]
        for objects in (*listed, kube.list("leases", namespace="kube-node-lease")):
            versions = {obj["metadata"]["resourceVersion"] for obj in objects}
            assert len(versions) == len(objects) >= 3
        kube.delete("service/web")
        assert len(kube.list("ipaddresses")) == 1


async def create_quotas(client: Client) -> None:
    for name in LIMITS:
        quota = await client.create("resourcequotas", build_quota(name), "default")
        status = {"status": {**quota["spec"], "used": {"secrets": "0"}}}
        await client.patch("resourcequotas", name, status, "default", subresource="status")


async def create_secret(client: Client, name: str) -> int:
    try:
        await client.create("secrets", {"metadata": {"name": name}}, "default")
    except StatusError as error:
        return error.code
    return 201


async def read_usage(setup: Setup) -> list[int]:
    quotas = await setup.client.list("resourcequotas", "default")
    return [int(quota["status"]["used"]["secrets"]) for quota in quotas["items"]]


async def leave_changes_deferred(setup: Setup) -> None:
    await create_quotas(setup.client)
    await asyncio.sleep(100)  # the repair loops are idle
    async with await setup.etcd.lose_response(method="Txn", prefix="/registry/secrets/", times=1):
        assert await create_secret(setup.client, "unconfirmed") == 500
    assert await read_usage(setup) == [1, 0, 0]


@virtual_time
async def test_a_deferred_usage_counts_for_the_writes_of_all_servers():
    async with run_servers() as setup:
        await leave_changes_deferred(setup)
        clients = [setup.client, setup.other_client] * 3
        codes = await asyncio.gather(*(create_secret(client, f"s{number}") for number, client in enumerate(clients)))
        assert Counter(codes) == {201: 1, 403: 5}
        assert await read_usage(setup) == [2, 2, 2]


@virtual_time
async def test_a_deferred_change_survives_an_update_of_its_object():
    async with run_servers() as setup:
        await leave_changes_deferred(setup)
        await setup.other_client.patch("resourcequotas", "second", {"metadata": {"labels": {"a": "b"}}}, "default")
        assert await read_usage(setup) == [1, 1, 0]


@pytest.mark.parametrize("failures", [1, 3])
@virtual_time
async def test_the_repair_applies_deferred_changes_even_if_it_fails_at_first(failures: int):
    async with run_servers() as setup:
        await leave_changes_deferred(setup)
        async with await setup.etcd.fail(
            RequestTimeoutError, method="Txn", prefix="/registry/deferred/", times=failures
        ):
            await asyncio.sleep(50)
        assert await read_usage(setup) == [1, 1, 1]


async def create_service(client: Client) -> None:
    web = service("web", ipFamilyPolicy="RequireDualStack", clusterIP=ADDRESSES[0], clusterIPs=ADDRESSES)
    await client.create("services", web, "default")


async def lose_response(setup: Setup, write: Awaitable[object]) -> None:
    await asyncio.sleep(100)  # the repair loops are idle
    async with await setup.etcd.lose_response(method="Txn", prefix="/registry/services/specs/", times=1):
        with pytest.raises(StatusError):
            await write


@virtual_time
async def test_an_address_is_free_although_its_release_is_deferred():
    async with run_servers(config=DUAL_STACK) as setup:
        await create_service(setup.client)
        await lose_response(setup, setup.client.delete("services", "web", "default"))
        await create_service(setup.other_client)


@virtual_time
async def test_a_deletion_releases_an_address_whose_allocation_is_deferred():
    async with run_servers(config=DUAL_STACK) as setup:
        await lose_response(setup, create_service(setup.client))
        await setup.other_client.delete("services", "web", "default")
        await create_service(setup.other_client)


def test_the_first_service_is_stored_together_with_its_address():
    """Otherwise, after a crash between the two, the next server would find the address taken and start without the Service."""
    with LocalCluster(nodes=0) as kube:
        (first,) = kube.list("services")
        (address,) = kube.list("ipaddresses")
        assert address["metadata"]["resourceVersion"] == first["metadata"]["resourceVersion"]
