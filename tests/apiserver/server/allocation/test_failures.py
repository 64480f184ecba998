"""The allocations always equal the Services, whatever happens to a write. The repair loop corrects what others have written."""

from __future__ import annotations

import asyncio
import json
from base64 import b64decode, b64encode
from collections.abc import Awaitable
from typing import Any

import pytest

from apiserver.config import ApiServerConfig
from apiserver.errors import StatusError
from apiserver.server.allocation.node_ports import KEY, NodePortAllocator
from kvcluster import AsyncCluster
from kvcluster.errors import RequestTimeoutError
from tests.apiserver.server.stores import Setup, run_servers, virtual_time
from tests.helpers.builders import service

PORT, ADDRESS = 30050, "10.96.0.50"
WRITES = {"method": "Txn", "prefix": "/registry/services/specs/default/web"}
FAULTS = ["lost request", "lost response", "late write"]


def explicit(name: str) -> dict[str, Any]:
    return service(name, {"port": 80, "nodePort": PORT}, type="NodePort", clusterIP=ADDRESS)


def inject(etcd: AsyncCluster, fault: str) -> Awaitable[Any]:
    """Makes the next write of the Service "web" fail."""
    if fault == "lost request":
        return etcd.fail(RequestTimeoutError, **WRITES, times=1)
    if fault == "lost response":
        return etcd.lose_response(**WRITES, times=1)
    return etcd.apply_late(**WRITES, times=1)


async def status_of(request: Awaitable[object]) -> int:
    """Returns the code of a request's error, or 200."""
    try:
        await request
    except StatusError as error:
        return error.code
    return 200


async def read_ports(etcd: AsyncCluster) -> list[int]:
    """Returns the ports that the bitmap has allocated."""
    stored = (await etcd.client().get(KEY)).kv
    bits = 0 if stored is None else int.from_bytes(b64decode(json.loads(stored.value)["data"]))
    return [30000 + offset for offset in range(bits.bit_length()) if bits >> offset & 1]


async def write_ports(etcd: AsyncCluster, *ports: int, port_range: str = "30000-32767") -> None:
    bits = sum(1 << (port - 30000) for port in ports)
    record = {"kind": "RangeAllocation", "range": port_range, "data": b64encode(bits.to_bytes(346)).decode()}
    await etcd.client().put(KEY, json.dumps(record).encode())


async def assert_allocations_equal_services(setup: Setup) -> None:
    specs = [each["spec"] for each in (await setup.client.list("services"))["items"]]
    addresses = (await setup.client.list("networking.k8s.io/v1/ipaddresses"))["items"]
    assert sorted(each["metadata"]["name"] for each in addresses) == sorted(spec["clusterIP"] for spec in specs)
    ports = [port["nodePort"] for spec in specs for port in spec["ports"] if "nodePort" in port]
    assert await read_ports(setup.etcd) == sorted(ports)


@pytest.mark.parametrize("verb", ["create", "add a port", "remove a port", "delete"])
@pytest.mark.parametrize("fault", FAULTS)
@virtual_time
async def test_a_failed_write_leaves_nothing_behind(fault: str, verb: str):
    async with run_servers() as setup:
        client = setup.client
        if verb == "create":
            request = client.create("services", explicit("web"))
        elif verb == "add a port":
            await client.create("services", service("web"))
            request = client.patch("services", "web", {"spec": {"type": "NodePort"}}, "default")
        elif verb == "remove a port":
            await client.create("services", explicit("web"))
            request = client.patch("services", "web", {"spec": {"type": "ClusterIP"}}, "default")
        else:
            await client.create("services", explicit("web"))
            request = client.delete("services", "web", "default")
        async with await inject(setup.etcd, fault):
            assert await status_of(request) == 500
            await assert_allocations_equal_services(setup)
        await assert_allocations_equal_services(setup)


@pytest.mark.parametrize(("fault", "status"), [("lost request", 200), ("lost response", 409), ("late write", 200)])
@virtual_time
async def test_a_failed_create_can_be_repeated_at_once(fault: str, status: int):
    async with run_servers() as setup:
        async with await inject(setup.etcd, fault):
            assert await status_of(setup.client.create("services", explicit("web"))) == 500
            assert await status_of(setup.client.create("services", explicit("web"))) == status
        await assert_allocations_equal_services(setup)


@pytest.mark.parametrize(
    ("fault", "holder"), [("lost request", "rival"), ("lost response", "web"), ("late write", "rival")]
)
@virtual_time
async def test_two_services_never_share_what_a_failed_create_has_asked_for(fault: str, holder: str):
    async with run_servers() as setup:
        async with await inject(setup.etcd, fault):
            assert await status_of(setup.client.create("services", explicit("web"))) == 500
            await status_of(setup.other_client.create("services", explicit("rival")))
        services = (await setup.client.list("services", "default"))["items"]
        assert {each["metadata"]["name"] for each in services} == {"kubernetes", holder}
        await assert_allocations_equal_services(setup)


@virtual_time
async def test_a_chosen_port_and_address_that_another_server_takes_first_are_chosen_again():
    async with run_servers() as setup:
        chosen = (await setup.client.create("services", service("web", type="NodePort")))["spec"]
        await setup.client.delete("services", "web", "default")
        rival = service("rival", *chosen["ports"], type="NodePort", clusterIP=chosen["clusterIP"])
        async with await setup.etcd.hang(**WRITES, times=1) as held:
            creating = asyncio.create_task(setup.client.create("services", service("web", type="NodePort")))
            await held.wait()
            await setup.other_client.create("services", rival)
        await creating
        await assert_allocations_equal_services(setup)


@pytest.mark.parametrize("fault", ["lost response", "late write"])
@virtual_time
async def test_endpoints_go_with_their_service_even_if_its_deletion_fails(fault: str):
    async with run_servers(config=ApiServerConfig(version="1.36")) as setup:
        await setup.client.create("services", service("web"))
        await setup.client.create("endpoints", {"metadata": {"name": "web"}}, "default")
        async with await inject(setup.etcd, fault):
            assert await status_of(setup.client.delete("services", "web", "default")) == 500
        assert await status_of(setup.client.get("services", "web", "default")) == 404
        assert await status_of(setup.client.get("endpoints", "web", "default")) == 404


@virtual_time
async def test_a_slow_deletion_spares_the_endpoints_of_the_next_service():
    async with run_servers(config=ApiServerConfig(version="1.36")) as setup:
        await setup.client.create("services", service("web"))
        # The first read precedes the removal of the Service, and the second one follows it.
        async with await setup.etcd.hang(
            method="Range", prefix="/registry/services/endpoints/default/web", nth=2
        ) as held:
            deleting = asyncio.create_task(setup.client.delete("services", "web", "default"))
            await held.wait()
            await setup.other_client.create("services", service("web"))
            endpoints = await setup.other_client.create("endpoints", {"metadata": {"name": "web"}}, "default")
        await deleting
        assert await setup.client.get("endpoints", "web", "default") == endpoints


@virtual_time
async def test_endpoints_with_a_finalizer_are_marked_as_deleted():
    async with run_servers(config=ApiServerConfig(version="1.36")) as setup:
        await setup.client.create("services", service("web"))
        await setup.client.create("endpoints", {"metadata": {"name": "web", "finalizers": ["a.io/b"]}}, "default")
        await setup.client.delete("services", "web", "default")
        assert (await setup.client.get("endpoints", "web", "default"))["metadata"]["deletionTimestamp"]


@virtual_time
async def test_an_address_is_never_free_while_the_repair_corrects_its_object():
    resource = "networking.k8s.io/v1/ipaddresses"
    async with run_servers() as setup:
        await setup.client.create("services", explicit("web"))
        async with await setup.client.watch(resource, field_selector=f"metadata.name={ADDRESS}") as events:
            await setup.client.patch(resource, ADDRESS, {"metadata": {"labels": None}})
            stream = aiter(events)
            changes = [await anext(stream) for _ in range(3)]
        assert [change.type for change in changes] == ["ADDED", "MODIFIED", "MODIFIED"]
        assert (await setup.client.get(resource, ADDRESS))["metadata"]["labels"]


@virtual_time
async def test_a_port_is_released_by_a_server_that_has_not_allocated_it():
    async with run_servers() as setup:
        await setup.client.create("services", explicit("web"))
        await setup.other_client.delete("services", "web", "default")
        await setup.client.create("services", explicit("next"))


@pytest.mark.integration
@virtual_time
async def test_more_concurrent_writes_than_one_write_has_attempts_all_succeed():
    async with run_servers() as setup:
        names = [f"s{number}" for number in range(120)]
        await asyncio.gather(*(setup.client.create("services", service(name, type="NodePort")) for name in names))
        await assert_allocations_equal_services(setup)
        await asyncio.gather(*(setup.client.delete("services", name, "default") for name in names))
        assert await read_ports(setup.etcd) == []


@virtual_time
async def test_the_repair_marks_used_ports_soon_and_releases_unused_ones_after_a_minute():
    async with run_servers() as setup:
        await setup.client.create("services", explicit("web"))
        await asyncio.sleep(100)  # the repair loops are idle
        await write_ports(setup.etcd, PORT + 1)
        await asyncio.sleep(60)
        assert await read_ports(setup.etcd) == [PORT, PORT + 1]
        await asyncio.sleep(40)
        assert await read_ports(setup.etcd) == [PORT]


@virtual_time
async def test_the_repair_releases_the_port_of_a_service_that_was_deleted_in_the_store():
    """The port has a whole grace period again when that happens a second time."""
    async with run_servers() as setup:
        for _ in range(2):
            await setup.client.create("services", service("web", {"port": 80, "nodePort": PORT}, type="NodePort"))
            await setup.etcd.client().delete(b"/registry/services/specs/default/web")
            await asyncio.sleep(55)
            assert await read_ports(setup.etcd) == [PORT]
            await asyncio.sleep(45)
            assert await read_ports(setup.etcd) == []


@virtual_time
async def test_the_bitmap_of_another_range_is_not_believed():
    async with run_servers() as setup:
        await setup.client.create("services", explicit("web"))
        await write_ports(setup.etcd, PORT + 1, port_range="29999-32767")
        rival = service("rival", {"port": 80, "nodePort": PORT}, type="NodePort")
        assert await status_of(setup.client.create("services", rival)) == 422


@virtual_time
async def test_a_deletion_that_waited_beyond_its_deadline_for_the_ports_is_not_applied():
    async with run_servers() as setup:
        await setup.client.create("services", explicit("web"))
        async with await setup.etcd.hang(method="Range", prefix=KEY.decode()):
            assert await status_of(setup.client.delete("services", "web", "default")) == 504
        await asyncio.sleep(10)
        assert await status_of(setup.client.get("services", "web", "default")) == 200


@virtual_time
async def test_a_create_with_an_unknown_outcome_changes_no_error_for_other_services():
    async with run_servers() as setup:
        await setup.client.create("services", explicit("other"))
        async with await inject(setup.etcd, "lost response"):
            assert await status_of(setup.client.create("services", service("web"))) == 500
        assert await status_of(setup.client.create("services", explicit("other"))) == 422


async def test_the_repair_keeps_a_port_that_is_allocated_after_it_read_the_services():
    async with AsyncCluster(members=1) as etcd:

        async def find_used() -> list[int]:
            await write_ports(etcd, PORT + 1)
            return [PORT]

        await write_ports(etcd)
        await NodePortAllocator(etcd.client(), range(30000, 32768), find_used).repair(0)
        assert PORT + 1 in await read_ports(etcd)


async def test_the_repair_does_not_allocate_a_port_that_is_released_after_it_read_the_services():
    async with AsyncCluster(members=1) as etcd:

        async def find_used() -> list[int]:
            await write_ports(etcd)
            return [PORT]

        await write_ports(etcd, PORT)
        await NodePortAllocator(etcd.client(), range(30000, 32768), find_used).repair(0)
        assert await read_ports(etcd) == []


@virtual_time
async def test_the_repair_writes_nothing_for_a_service_that_is_created_after_it_read_the_addresses():
    """Such a write would leak the address if the Service were deleted just before it."""
    async with run_servers() as setup:
        await asyncio.sleep(100)  # the repair loops are idle
        async with await setup.etcd.hang(method="Range", prefix="/registry/services/specs/", times=1) as held:
            # Any write of an IPAddress starts a repair.
            patch = {"metadata": {"annotations": {"a": "b"}}}
            await setup.client.patch("networking.k8s.io/v1/ipaddresses", "10.96.0.1", patch)
            await held.wait()
            await setup.other_client.create("services", explicit("web"))
            await setup.etcd.requests.clear()
        await asyncio.sleep(1)
        assert await setup.etcd.requests.count(method="Txn", prefix="/registry/ipaddresses/") == 0
