"""Cluster IPs and node ports of Services: allocated to one Service at a time, also by several API servers."""

from __future__ import annotations

import asyncio
import itertools
import json
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

import pytest

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.errors import StatusError
from apiserver.server import ApiServer
from apiserver.server.allocation.node_ports import KEY
from kvcluster import AsyncCluster
from kvcluster.support.timing.timers import LoopClock
from tests.apiserver.servers import running
from tests.helpers.builders import service
from tests.helpers.clocks import ManualTimerClock
from tests.helpers.waiting import WAIT_S

Object = dict[str, Any]

IP_ADDRESSES = "networking.k8s.io/v1/ipaddresses"
SERVICE_KEY = b"/registry/services/specs/default/s"
IDLE = b'apiserver_current_inflight_requests{request_kind="mutating"} 0.0'


class OneHourLater(LoopClock):
    """A clock that is past the grace period after which addresses without a Service are released."""

    def now_s(self) -> float:
        return super().now_s() + 3600


@pytest.fixture
async def servers() -> AsyncIterator[tuple[Client, Client]]:
    """Clients of two API servers that share a store, 64 addresses and 30 node ports."""
    config = ApiServerConfig(service_networks=("10.96.0.0/26",), node_ports=(30000, 30029))
    async with (
        AsyncCluster(members=1) as store,
        running(ApiServer(config, store.client())) as first,
        running(ApiServer(config, store.client())) as second,
    ):
        yield Client(first.in_process_transport()), Client(second.in_process_transport())


async def rejected(awaitable: Any) -> StatusError:
    with pytest.raises(StatusError) as caught:
        await awaitable
    return caught.value


async def addresses(client: Client) -> dict[str, str]:
    """Maps each allocated address to the name of its Service."""
    items = (await client.list(IP_ADDRESSES))["items"]
    return {item["metadata"]["name"]: item["spec"]["parentRef"]["name"] for item in items}


async def test_two_servers_never_allocate_the_same_address_or_port(servers):
    created = await asyncio.gather(
        *(servers[n % 2].create("services", service(f"s{n}", type="NodePort")) for n in range(30))
    )
    cluster_ips = [each["spec"]["clusterIP"] for each in created]
    ports = [each["spec"]["ports"][0]["nodePort"] for each in created]
    assert len(set(cluster_ips)) == len(set(ports)) == 30
    holders = await addresses(servers[0])
    assert {holders[address] for address in cluster_ips} == {f"s{n}" for n in range(30)}
    full = await rejected(servers[1].create("services", service("more", type="NodePort")))
    assert (full.code, "range is full" in full.message) == (500, True)
    assert "more" not in (await addresses(servers[0])).values()
    await servers[0].delete("services", "s3", "default")
    next_service = await servers[1].create("services", service("again", type="NodePort"))
    assert next_service["spec"]["ports"][0]["nodePort"] == ports[3]


@pytest.mark.parametrize("sent", [{"clusterIP": "10.96.0.9"}, {"clusterIP": "None"}, {"clusterIP": ""}, {}], ids=str)
async def test_a_service_can_be_replaced_with_its_own_manifest(servers, sent: Object):
    client, _ = servers
    created = await client.create("services", service("s", **sent))
    for again in (sent, {"clusterIP": created["spec"]["clusterIP"]}):
        assert (await client.update("services", service("s", **again)))["spec"] == created["spec"]


async def test_an_update_of_only_the_annotations_is_validated(servers):
    client, _ = servers
    created = await client.create("services", service("s"))
    created["metadata"]["annotations"] = {"service.beta.kubernetes.io/load-balancer-source-ranges": "10.0.0.0/8"}
    assert (
        "may only be used when `type` is 'LoadBalancer'" in (await rejected(client.update("services", created))).message
    )


async def test_an_ip_address_object_refers_to_its_service(servers):
    client, _ = servers
    created = await client.create("services", service("s", clusterIP="10.96.0.9"))
    assert created["spec"]["clusterIPs"] == ["10.96.0.9"]
    found = await client.get(IP_ADDRESSES, "10.96.0.9")
    assert found["metadata"]["labels"] == {
        "ipaddress.kubernetes.io/ip-family": "IPv4",
        "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io",
    }
    assert found["spec"]["parentRef"] == {"resource": "services", "namespace": "default", "name": "s"}
    await client.delete("services", "s", "default")
    assert "10.96.0.9" not in await addresses(client)


async def test_unavailable_addresses_and_ports_are_rejected_with_the_reason(servers):
    client, _ = servers
    await client.create(
        "services", service("s", {"port": 80, "nodePort": 30001}, type="NodePort", clusterIP="10.96.0.9")
    )
    for wanted, text in (
        (service("x", clusterIP="10.96.0.9"), "failed to allocate IP 10.96.0.9: provided IP is already allocated"),
        (service("x", clusterIP="1.2.3.4"), "the provided network does not match the current range"),
        (
            service("x", {"port": 80, "nodePort": 30001}, type="NodePort"),
            "spec.ports[0].nodePort: Invalid value: 30001: provided port is already allocated",
        ),
        (
            service("x", {"port": 80, "nodePort": 80}, type="NodePort"),
            "provided port is not in the valid range. The range of valid ports is 30000-30029",
        ),
        (
            service("x", ipFamilies=["IPv6"]),
            'spec.ipFamilies[0]: Invalid value: "IPv6": not configured on this cluster',
        ),
        (service("x", ipFamilyPolicy="RequireDualStack"), "this cluster is not configured for dual-stack services"),
    ):
        assert text in (await rejected(client.create("services", wanted))).message
    assert "x" not in (await addresses(client)).values()


async def test_a_rejected_service_releases_its_address_and_ports(servers):
    client, _ = servers
    invalid = service("bad", {"port": 80}, {"port": 81}, type="NodePort")  # ports without names
    assert (await rejected(client.create("services", invalid))).reason == "Invalid"
    await client.create("services", service("s", type="NodePort"))
    assert (await rejected(client.create("services", service("s", type="NodePort")))).reason == "AlreadyExists"
    assert sorted((await addresses(client)).values()) == ["kubernetes", "s"]
    created = [await client.create("services", service(f"p{n}", type="NodePort")) for n in range(29)]
    assert len(created) == 29, "the rejected Services have kept node ports"


async def test_changing_the_type_releases_and_allocates(servers):
    client, _ = servers
    created = await client.create("services", service("s", type="NodePort"))
    port = created["spec"]["ports"][0]["nodePort"]
    plain = await client.patch("services", "s", {"spec": {"type": "ClusterIP"}}, "default")
    assert "nodePort" not in plain["spec"]["ports"][0]
    other = await client.create("services", service("o", {"port": 80, "nodePort": port}, type="NodePort"))
    assert other["spec"]["ports"][0]["nodePort"] == port
    name = {"spec": {"type": "ExternalName", "externalName": "example.com", "ports": None}}
    outside = await client.patch("services", "s", name, "default")
    assert "clusterIP" not in outside["spec"]
    assert "s" not in (await addresses(client)).values()
    back = await client.patch(
        "services", "s", {"spec": {"type": "ClusterIP", "externalName": None, "ports": [{"port": 1}]}}, "default"
    )
    assert (await addresses(client))[back["spec"]["clusterIP"]] == "s"


async def test_changing_the_type_removes_fields_that_only_the_old_type_has(servers):
    client, _ = servers
    await client.create("services", service("s", type="LoadBalancer", externalTrafficPolicy="Local"))
    cluster = await client.patch("services", "s", {"spec": {"externalTrafficPolicy": "Cluster"}}, "default")
    assert "healthCheckNodePort" not in cluster["spec"]
    plain = await client.patch("services", "s", {"spec": {"type": "ClusterIP", "externalIPs": ["1.2.3.4"]}}, "default")
    assert plain["spec"]["externalTrafficPolicy"] == "Cluster"
    assert "allocateLoadBalancerNodePorts" not in plain["spec"]
    inside = await client.patch("services", "s", {"spec": {"externalIPs": None}}, "default")
    assert "externalTrafficPolicy" not in inside["spec"]
    rejection = await rejected(client.patch("services", "s", {"spec": {"clusterIP": "None"}}, "default"))
    assert 'spec.clusterIPs[0]: Invalid value: ["None"]: may not change once set' in rejection.message


@pytest.mark.parametrize(("tcp", "udp"), list(itertools.product([{}, {"nodePort": 30001}], repeat=2)))
async def test_a_port_of_two_protocols_has_one_node_port(servers, tcp: Object, udp: Object):
    client, _ = servers
    ports = [{"name": "t", "port": 53, "protocol": "TCP", **tcp}, {"name": "u", "port": 53, "protocol": "UDP", **udp}]
    created = await client.create("services", service("dns", *ports, type="NodePort"))
    assert created["spec"]["ports"][0]["nodePort"] == created["spec"]["ports"][1]["nodePort"]


async def test_load_balancers_have_a_health_check_port_and_optional_node_ports(servers):
    client, _ = servers
    local = service("lb", type="LoadBalancer", externalTrafficPolicy="Local")
    created = await client.create("services", local)
    assert 30000 <= created["spec"]["healthCheckNodePort"] <= 30029
    without = service("q", type="LoadBalancer", allocateLoadBalancerNodePorts=False)
    assert "nodePort" not in (await client.create("services", without))["spec"]["ports"][0]


async def test_a_dry_run_allocates_nothing(servers):
    client, _ = servers
    created = await client.create("services", service("s", type="NodePort"), dry_run=True)
    assert created["spec"]["clusterIP"] == "10.96.0.0"
    assert created["spec"]["ports"][0]["nodePort"] == 32769
    assert list((await addresses(client)).values()) == ["kubernetes"]


async def test_a_service_cidr_adds_addresses(servers):
    client, _ = servers
    service_cidr = {"metadata": {"name": "more"}, "spec": {"cidrs": ["10.97.0.0/28"]}}
    wanted = service("s", clusterIP="10.97.0.3")
    assert "does not match the current range" in (await rejected(client.create("services", wanted))).message
    await client.create("networking.k8s.io/v1/servicecidrs", service_cidr)
    assert (await client.create("services", wanted))["spec"]["clusterIP"] == "10.97.0.3"
    other = service("x", clusterIP="10.97.0.3")
    assert "already allocated" in (await rejected(client.create("services", other))).message


@pytest.mark.parametrize("address", ["10.96.0.0", "10.96.0.63"])
async def test_the_first_and_the_last_address_of_a_network_are_rejected(servers, address):
    create = partial(servers[0].create, "services", service("s", clusterIP=address))
    assert (await rejected(create())).message.endswith("the provided network does not match the current range")
    assert (await rejected(create(dry_run=True))).message.endswith("The range of valid IPs is 10.96.0.0/26")


async def test_the_static_band_is_used_last(servers):
    created = [await servers[0].create("services", service(f"s{n}")) for n in range(47)]
    offsets = [int(each["spec"]["clusterIP"].rpartition(".")[2]) for each in created]
    assert (sorted(offsets[:-1]), offsets[-1]) == ([*range(17, 63)], 2)


async def test_a_terminating_default_service_cidr_gives_no_addresses(servers):
    client, _ = servers
    await client.delete("networking.k8s.io/v1/servicecidrs", "kubernetes")
    await client.list("networking.k8s.io/v1/servicecidrs")  # waits for the watch cache
    assert (await rejected(client.create("services", service("s")))).message.endswith("range is full")


async def test_ip_addresses_are_repaired_while_the_server_runs(servers):
    client, _ = servers
    await client.create("services", service("s", clusterIP="10.96.0.5"))
    await client.delete(IP_ADDRESSES, "10.96.0.5")
    managed = {"ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io"}
    for offset, labels, parent in ((6, {}, "s"), (7, managed, "pending"), (8, managed, "s")):
        reference = {"resource": "services", "namespace": "default", "name": parent}
        address = {"metadata": {"name": f"10.96.0.{offset}", "labels": labels}, "spec": {"parentRef": reference}}
        await client.create(IP_ADDRESSES, address)
    repaired = {"10.96.0.1": "kubernetes", "10.96.0.5": "s", "10.96.0.6": "s", "10.96.0.7": "pending"}
    async with asyncio.timeout(WAIT_S), await client.watch(IP_ADDRESSES) as events:
        async for _ in events:
            if await addresses(client) == repaired:
                break


async def run_next_timer(clock: ManualTimerClock) -> None:
    """Waits until the repair loop has a timer, and advances the clock to it."""
    async with asyncio.timeout(WAIT_S):
        while (due_s := clock.next_due_s()) is None:  # noqa: ASYNC110 - the clock has no notification
            await asyncio.sleep(0)
    clock.advance(due_s)


@pytest.fixture
async def repaired(clock: ManualTimerClock) -> AsyncIterator[Client]:
    """A client of a server whose repair loop follows `clock`."""
    async with AsyncCluster(members=1) as store, running(ApiServer(ApiServerConfig(), store.client(), clock)) as server:
        yield Client(server.in_process_transport())


@pytest.mark.parametrize("resource", ["services", "endpoints", "discovery.k8s.io/v1/endpointslices"])
async def test_the_service_of_the_api_server_is_recreated(repaired: Client, clock: ManualTimerClock, resource):
    await run_next_timer(clock)  # the first repair
    await run_next_timer(clock)  # the end of the grace period of IPAddresses
    await repaired.list("services")
    assert clock.next_due_s() is None, "an idle server has no timer"
    await repaired.delete(resource, "kubernetes", "default")
    deleted_s = clock.monotonic_s()
    await run_next_timer(clock)
    async with asyncio.timeout(WAIT_S), await repaired.watch(resource, "default") as events:
        assert await anext(event.type async for event in events if event.type != "BOOKMARK") == "ADDED"
    assert clock.monotonic_s() - deleted_s == 10
    assert await addresses(repaired) == {"10.96.0.1": "kubernetes"}


async def test_an_address_without_a_service_is_deleted_after_a_minute(repaired: Client, clock: ManualTimerClock):
    labels = {"ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io", "ipaddress.kubernetes.io/ip-family": "IPv4"}
    reference = {"resource": "services", "namespace": "default", "name": "never"}
    await repaired.create(
        IP_ADDRESSES, {"metadata": {"name": "10.96.0.7", "labels": labels}, "spec": {"parentRef": reference}}
    )
    created_s = clock.monotonic_s()
    async with asyncio.timeout(WAIT_S):
        while "10.96.0.7" in await addresses(repaired):
            clock.advance(1)
            await asyncio.sleep(0)
    assert clock.monotonic_s() - created_s > 60


async def test_headless_services_have_no_address(servers):
    client, _ = servers
    created = await client.create("services", service("h", clusterIP="None"))
    assert created["spec"]["clusterIPs"] == ["None"]
    assert (created["spec"]["ipFamilies"], created["spec"]["ipFamilyPolicy"]) == (["IPv4", "IPv6"], "RequireDualStack")
    selecting = await client.create("services", service("o", clusterIP="None", selector={"a": "b"}))
    assert (selecting["spec"]["ipFamilies"], selecting["spec"]["ipFamilyPolicy"]) == (["IPv4"], "SingleStack")
    assert list((await addresses(client)).values()) == ["kubernetes"]


async def test_a_starting_server_repairs_the_allocations_of_services():
    async with AsyncCluster(members=1) as store:
        kv = store.client()
        async with running(ApiServer(ApiServerConfig(), kv)) as server:
            client = Client(server.in_process_transport())
            created = await client.create("services", service("s", type="NodePort"))
            deleted = await client.create("services", service("deleted"))
        await kv.delete(b"/registry/ipaddresses/" + created["spec"]["clusterIP"].encode())
        await kv.delete(b"/registry/ranges/servicenodeports")
        await kv.delete(b"/registry/services/specs/default/deleted")
        async with running(ApiServer(ApiServerConfig(), kv, OneHourLater())) as server:
            client = Client(server.in_process_transport())
            holders = await addresses(client)
            assert holders[created["spec"]["clusterIP"]] == "s"
            assert deleted["spec"]["clusterIP"] not in holders
            port = created["spec"]["ports"][0]["nodePort"]
            other = service("o", {"port": 1, "nodePort": port}, type="NodePort")
            assert "already allocated" in (await rejected(client.create("services", other))).message


async def test_a_starting_server_repairs_the_node_ports_although_all_ip_addresses_are_missing():
    async with AsyncCluster(members=1) as store:
        kv = store.client()
        async with running(ApiServer(ApiServerConfig(), kv)) as server:
            await Client(server.in_process_transport()).create("services", service("s", type="NodePort"))
        bitmap = (await kv.get(KEY)).kv.value
        await kv.delete(KEY)
        await kv.delete(b"/registry/ipaddresses/", b"/registry/ipaddresses0")
        async with running(ApiServer(ApiServerConfig(), kv)):
            assert (await kv.get(KEY)).kv.value == bitmap


async def test_dual_stack_services_have_an_address_of_each_family():
    config = ApiServerConfig(service_networks=("10.96.0.0/16", "fd00:10::/112"))
    async with AsyncCluster(members=1) as store, running(ApiServer(config, store.client())) as server:
        client = Client(server.in_process_transport())
        dual = await client.create("services", service("b", ipFamilyPolicy="PreferDualStack"))
        assert dual["spec"]["ipFamilies"] == ["IPv4", "IPv6"]
        assert len(dual["spec"]["clusterIPs"]) == 2 and dual["spec"]["clusterIPs"][1].startswith("fd00:10::")
        six = await client.create("services", service("six", ipFamilies=["IPv6"]))
        assert ":" in six["spec"]["clusterIP"]
        one = await client.patch("services", "b", {"spec": {"ipFamilyPolicy": "SingleStack"}}, "default")
        assert (one["spec"]["ipFamilies"], len(one["spec"]["clusterIPs"])) == (["IPv4"], 1)
        assert dual["spec"]["clusterIPs"][1] not in await addresses(client)


class SlowStore:
    """A client of the store. It acknowledges a write of the Service when the test sets the event that it puts into `written`."""

    def __init__(self, kv: Any) -> None:
        self._kv = kv
        self.written: asyncio.Queue[asyncio.Event] = asyncio.Queue()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._kv, name)

    async def txn(self, compare: Any, *branches: Any) -> Any:
        result = await self._kv.txn(compare, *branches)
        if any(condition.key == SERVICE_KEY for condition in compare):
            may_respond = asyncio.Event()
            self.written.put_nowait(may_respond)
            await may_respond.wait()
        return result


async def disconnect_during_write(kv: SlowStore, server: ApiServer, request: str) -> None:
    """Sends a request, and aborts its connection before the store has responded. Returns when the server has finished."""
    _, wire = await asyncio.open_connection("127.0.0.1", int(server.url.rsplit(":", 1)[1]))
    wire.write(request.encode())
    async with asyncio.timeout(WAIT_S):
        may_respond = await kv.written.get()
        wire.transport.abort()
        while server.web and server.web.connections:  # noqa: ASYNC110 - the server has no event for this
            await asyncio.sleep(0)
        may_respond.set()
        metrics = server.in_process_transport()
        while IDLE not in (await metrics.request("GET", "/metrics")).body:  # noqa: ASYNC110
            await asyncio.sleep(0)


async def test_a_request_is_finished_even_if_its_client_disconnects():
    """A Service and its address are always created and deleted together, and before 1.37 also its Endpoints."""
    async with AsyncCluster(members=1) as store:
        kv, slow = store.client(), SlowStore(store.client())
        async with running(ApiServer(ApiServerConfig(version="1.36"), slow)) as server:  # type: ignore[arg-type]
            client = Client(server.in_process_transport())
            path, text = "/api/v1/namespaces/default/services", json.dumps(service("s"))
            head = f"Host: h\r\nContent-Type: application/json\r\nContent-Length: {len(text)}\r\n\r\n"
            await disconnect_during_write(slow, server, f"POST {path} HTTP/1.1\r\n{head}{text}")
            assert (await kv.get(SERVICE_KEY)).kv is not None
            assert "s" in (await addresses(client)).values()
            await client.create("endpoints", {"metadata": {"name": "s", "namespace": "default"}})
            await disconnect_during_write(slow, server, f"DELETE {path}/s HTTP/1.1\r\nHost: h\r\n\r\n")
            assert (await kv.get(SERVICE_KEY)).kv is None
            assert "s" not in (await addresses(client)).values()
            assert (await rejected(client.get("endpoints", "s", "default"))).reason == "NotFound"


async def test_a_service_with_many_families_takes_no_addresses(servers):
    client, _ = servers
    greedy = service("greedy", ipFamilies=["IPv4"] * 100, ipFamilyPolicy="PreferDualStack")
    error = await rejected(client.create("services", greedy))
    assert (error.reason, "spec.ipFamilies" in error.message) == ("Invalid", True)
