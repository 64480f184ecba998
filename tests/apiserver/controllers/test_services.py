"""Services: their EndpointSlices and Endpoints."""

from __future__ import annotations

import pytest

from apiserver.errors import forbidden

SLICES = "discovery.k8s.io/v1/endpointslices"


@pytest.fixture
async def world(world):
    """Adds the node of the pods to the `world` fixture."""
    await world.add_node("node-0")
    return world


async def add_service(world, **spec) -> None:
    metadata = {"name": "web", "namespace": "default", "labels": {"team": "a"}}
    spec = {"selector": {"app": "web"}, "ports": [{"name": "http", "port": 80, "targetPort": "web"}], **spec}
    await world.client.create("services", {"metadata": metadata, "spec": spec})


async def slices(world) -> list[dict]:
    """Returns the EndpointSlices of the Service."""
    return await world.all(SLICES, selector="kubernetes.io/service-name=web")


async def test_endpoints_have_traffic_distribution_hints(world):
    await world.run("endpointslice-controller")
    await world.client.create("nodes", {"metadata": {"name": "n", "labels": {"topology.kubernetes.io/zone": "a"}}})
    await world.add_pod("one", ip="10.128.0.2", nodeName="n")
    await add_service(world)
    zone, node = {"forZones": [{"name": "a"}]}, {"forNodes": [{"name": "n"}]}
    for distribution, hints in (("PreferSameNode", {**zone, **node}), ("PreferSameZone", zone), (None, None)):
        patch = {"spec": {"trafficDistribution": distribution}}
        await world.client.patch("services", "web", patch, "default")
        await world.settle()
        (found,) = await slices(world)
        assert found["endpoints"][0].get("hints") == hints


async def test_each_zone_gets_its_share_of_the_endpoints(world):
    """The Service has the annotation that trafficDistribution supersedes."""
    await world.run("endpointslice-controller")

    async def add_zone(zone: str) -> None:
        await world.add_node(zone, {"topology.kubernetes.io/zone": zone})
        ready = {"type": "Ready", "status": "True"}
        await world.client.patch_status("nodes", zone, {"status": {"allocatable": {"cpu": "4"}, "conditions": [ready]}})

    async def served_zones() -> list[str]:
        await world.settle()
        (found,) = await slices(world)
        return [each["hints"]["forZones"][0]["name"] for each in found["endpoints"] if "hints" in each]

    async def set_mode(mode: str | None) -> None:
        patch = {"metadata": {"annotations": {"service.kubernetes.io/topology-mode": mode}}}
        await world.client.patch("services", "web", patch, "default")

    await add_zone("a")
    await add_zone("b")
    await world.add_pod("pod-0", ip="10.128.0.2", nodeName="a")
    await add_service(world)
    await set_mode("Auto")
    assert await served_zones() == []
    for number in (1, 2, 3):
        await world.add_pod(f"pod-{number}", ip=f"10.128.0.{number + 2}", nodeName="a")
    assert await served_zones() == ["b", "b", "a", "a"], "although all of them are in a"
    await set_mode(None)
    assert await served_zones() == []
    await set_mode("Auto")
    assert await served_zones() == ["b", "b", "a", "a"]

    for zone in ("c", "d", "e"):
        await add_zone(zone)
    world.clock.advance(2.0)
    assert await served_zones() == []
    disabled = "TopologyAwareHintsDisabled"
    assert set(await world.events()) >= {
        (disabled, "Insufficient number of endpoints (1 endpoints, 2 zones), addressType: IPv4"),
        ("TopologyAwareHintsEnabled", "Topology Aware Hints has been enabled, addressType: IPv4"),
        (disabled, "Topology Aware Hints has been disabled, addressType: IPv4"),
        (disabled, "Insufficient number of endpoints (4 endpoints, 5 zones), addressType: IPv4"),
    }


async def test_ready_and_unready_pods_become_endpoints(world):
    await world.run("endpointslice-controller", "endpoints-controller")
    await world.client.create("nodes", {"metadata": {"name": "n", "labels": {"topology.kubernetes.io/zone": "a"}}})
    await add_service(world, clusterIP="10.96.0.7")
    await world.settle()
    (found,) = await slices(world)
    assert not found.get("endpoints")
    await world.add_pod("one", ip="10.128.0.2", nodeName="n")
    await world.add_pod("two", ip="10.128.0.3", ready=False)
    await world.add_pod("other", ip="10.128.0.4", metadata={"labels": {"app": "db"}})
    await world.settle()
    (found,) = await slices(world)
    assert found["ports"] == [{"name": "http", "port": 8080, "protocol": "TCP"}]
    ready = {endpoint["addresses"][0]: endpoint["conditions"]["ready"] for endpoint in found["endpoints"]}
    assert ready == {"10.128.0.2": True, "10.128.0.3": False}
    assert found["endpoints"][0]["zone"] == "a"
    (subset,) = (await world.one("endpoints", "web"))["subsets"]
    assert [address["ip"] for address in subset["addresses"]] == ["10.128.0.2"]
    assert [address["ip"] for address in subset["notReadyAddresses"]] == ["10.128.0.3"]

    await world.client.delete("pods", "one", "default")  # it keeps running for its grace period
    await world.settle()
    (found,) = await slices(world)
    assert found["endpoints"][0]["conditions"] == {"ready": False, "serving": True, "terminating": True}
    await world.client.delete("services", "web", "default")
    await world.settle()
    assert "web" not in await world.names("endpoints")


async def test_a_pod_of_a_missing_node_gets_no_traffic(world):
    await world.run("endpointslice-controller")
    await add_service(world)
    await world.add_pod("one", ip="10.128.0.2", nodeName="late")
    await world.settle()
    (found,) = await slices(world)
    assert not found.get("endpoints")
    reason = "skipping Pod one for Service default/web: Node late Not Found"
    message = f"Error updating Endpoint Slices for Service default/web: {reason}"
    assert set(await world.events()) == {("FailedToUpdateEndpointSlices", message)}

    await world.add_node("late")
    world.clock.advance(1000)
    await world.settle()
    (found,) = await slices(world)
    assert [endpoint["nodeName"] for endpoint in found["endpoints"]] == ["late"]


async def test_addresses_of_another_family_are_left_out(world):
    await world.run("endpointslice-controller", "endpoints-controller")
    await add_service(world)
    await world.add_pod("one", ip="10.128.0.2")
    await world.add_pod("two", ip="fd00::2")
    await world.settle()
    (found,) = await slices(world)
    assert [endpoint["addresses"] for endpoint in found["endpoints"]] == [["10.128.0.2"]]


async def test_a_slice_holds_at_most_100_endpoints_which_stay_in_it(world):
    await add_service(world)
    for number in range(150):
        await world.add_pod(f"pod-{number:03d}", ip=f"10.128.1.{number + 2}")
    await world.run("endpointslice-controller")
    await world.until(lambda: slices(world))
    await world.settle()
    small, full = sorted(await slices(world), key=lambda each: len(each["endpoints"]))
    assert (len(small["endpoints"]), len(full["endpoints"])) == (50, 100)

    await world.client.delete("pods", full["endpoints"][0]["targetRef"]["name"], "default", grace_period_s=0)
    await world.settle()
    assert await world.one(SLICES, small["metadata"]["name"]) == small
    assert (await world.one(SLICES, full["metadata"]["name"]))["endpoints"] == full["endpoints"][1:]


async def test_an_endpoint_gets_no_second_slice_while_the_cache_of_slices_is_stale(world):
    await world.run("endpointslice-controller", delays="realistic")  # informers lag by 50 ms
    await add_service(world)
    await world.add_pod("one", ip="10.128.0.2")
    await world.settle()
    await world.client.patch("services", "web", {"metadata": {"labels": {"team": "b"}}}, "default")
    seen = set()
    for _ in range(20):
        await world.settle()
        seen |= {each["metadata"]["name"] for each in await slices(world)}
    (found,) = await slices(world)
    assert found["metadata"]["labels"]["team"] == "b"
    assert seen == {found["metadata"]["name"]}


async def test_endpoints_of_a_headless_service_have_host_names(world):
    await world.run("endpointslice-controller", "endpoints-controller")
    await add_service(world, clusterIP="None")
    await world.add_pod("one", ip="10.128.0.2", hostname="one", subdomain="web")
    await world.add_pod("other", ip="10.128.0.3", hostname="other", subdomain="elsewhere")
    await world.settle()
    (found,) = await slices(world)
    labels = found["metadata"]["labels"]
    assert labels["service.kubernetes.io/headless"] == "" and labels["team"] == "a"
    assert labels["endpointslice.kubernetes.io/managed-by"] == "endpointslice-controller.k8s.io"
    assert [endpoint.get("hostname") for endpoint in found["endpoints"]] == ["one", None]
    addresses = (await world.one("endpoints", "web"))["subsets"][0]["addresses"]
    assert [address.get("hostname") for address in addresses] == ["one", None]


async def test_endpoints_written_by_users_are_mirrored_to_slices(world):
    await world.run("endpointslice-mirroring-controller", "endpoints-controller", "endpointslice-controller")
    await add_service(world, selector=None)
    ports, addresses = [{"name": "http", "port": 5432}], [{"ip": "10.1.0.1"}, {"ip": "fd00::1"}]
    subset = {"addresses": addresses, "notReadyAddresses": [{"ip": "10.1.0.2", "hostname": "b"}], "ports": ports}
    metadata = {"name": "web", "namespace": "default", "labels": {"team": "a"}}
    endpoints = await world.client.create("endpoints", {"metadata": metadata, "subsets": [subset]})
    await world.settle()
    found = {each["addressType"]: each for each in await slices(world)}
    assert found.keys() == {"IPv4", "IPv6"}
    assert found["IPv4"]["endpoints"] == [
        {"addresses": ["10.1.0.1"], "conditions": {"ready": True}},
        {"addresses": ["10.1.0.2"], "conditions": {"ready": False}, "hostname": "b"},
    ]
    assert found["IPv4"]["ports"] == [{"name": "http", "port": 5432, "protocol": "TCP"}]
    assert found["IPv4"]["metadata"]["generateName"] == "web-"
    labels = found["IPv4"]["metadata"]["labels"]
    assert labels["endpointslice.kubernetes.io/managed-by"] == "endpointslicemirroring-controller.k8s.io"
    assert labels["team"] == "a"

    del subset["notReadyAddresses"], addresses[1]
    await world.client.update("endpoints", {**endpoints, "subsets": [subset]})
    await world.settle()
    (left,) = await slices(world)
    assert [each["addresses"] for each in left["endpoints"]] == [["10.1.0.1"]]
    skip = {"metadata": {"labels": {"endpointslice.kubernetes.io/skip-mirror": "true"}}}
    await world.client.patch("endpoints", "web", skip, "default")
    await world.settle()
    assert await slices(world) == []


async def test_unready_pods_are_ready_with_publish_not_ready_addresses(world):
    await world.run("endpointslice-controller", "endpoints-controller")
    await add_service(world, publishNotReadyAddresses=True)
    await world.add_pod("one", ip="10.128.0.2", ready=False)
    await world.settle()
    (found,) = await slices(world)
    assert found["endpoints"][0]["conditions"] == {"ready": True, "serving": False, "terminating": False}
    assert (await world.one("endpoints", "web"))["subsets"][0]["addresses"]


async def test_ports_are_resolved_and_unknown_names_left_out(world):
    await world.run("endpointslice-controller")
    ports = [
        {"name": "http", "port": 80, "targetPort": "web"},
        {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 5353},
        {"name": "missing", "port": 81, "targetPort": "nowhere"},
    ]
    await add_service(world, ports=ports)
    await world.add_pod("one", ip="10.128.0.2")
    await world.settle()
    (found,) = await slices(world)
    assert [(port["name"], port["port"], port["protocol"]) for port in found["ports"]] == [
        ("http", 8080, "TCP"),
        ("dns", 5353, "UDP"),
    ]


async def test_slices_stay_when_those_of_other_ports_are_added_and_removed(world):
    """Otherwise proxies would replace all their rules for pods that have not changed."""
    await world.run("endpointslice-controller")
    await add_service(world)
    ports = {"one": 8080, "two": 9090, "three": 7070}

    async def settled() -> dict[int, str]:
        await world.settle()
        return {each["ports"][0]["port"]: each["metadata"]["name"] for each in await slices(world)}

    for name, port in ports.items():
        container = {"name": "c", "image": "i", "ports": [{"name": "web", "containerPort": port}]}
        await world.add_pod(name, ip=f"10.128.0.{port // 1000}", containers=[container])
    before = await settled()
    assert before.keys() == {8080, 9090, 7070}
    await world.client.delete("pods", "one", "default", grace_period_s=0)
    assert await settled() == {port: name for port, name in before.items() if port != 8080}
    container = {"name": "c", "image": "i", "ports": [{"name": "web", "containerPort": 6060}]}
    await world.add_pod("four", ip="10.128.0.6", containers=[container])
    after = await settled()
    assert after.pop(6060) not in after.values()
    assert after == {port: name for port, name in before.items() if port != 8080}


async def test_a_pod_without_the_only_port_of_a_service_is_in_its_slice_but_not_in_its_endpoints(world):
    await world.run("endpointslice-controller", "endpoints-controller")
    await add_service(world, ports=[{"port": 80, "targetPort": "nowhere"}])
    await world.add_pod("one", ip="10.128.0.2")
    await world.settle()
    (found,) = await slices(world)
    assert (found["endpoints"][0]["addresses"], found["ports"]) == (["10.128.0.2"], None)
    assert not (await world.one("endpoints", "web")).get("subsets")


async def test_endpoints_are_grouped_by_port(world):
    await world.run("endpoints-controller")
    await add_service(world, ports=[{"name": "a", "port": 80, "targetPort": "web"}, {"name": "b", "port": 81}])
    for number, port in enumerate((8080, 8080, 9090)):
        containers = [{"name": "c", "image": "i", "ports": [{"name": "web", "containerPort": port}]}]
        await world.add_pod(f"p{number}", ip=f"10.128.0.{number}", containers=containers)
    await world.settle()
    subsets = (await world.one("endpoints", "web"))["subsets"]
    found = {tuple(port["port"] for port in subset["ports"]): len(subset["addresses"]) for subset in subsets}
    assert found == {(8080,): 2, (81,): 3, (9090,): 1}


async def test_endpoints_have_the_last_change_trigger_time(world):
    await world.run("endpointslice-controller", "endpoints-controller")

    async def times() -> set[str | None]:
        await world.settle()
        found = [*await slices(world), await world.one("endpoints", "web")]
        name = "endpoints.kubernetes.io/last-change-trigger-time"
        return {(each["metadata"].get("annotations") or {}).get(name) for each in found}

    await add_service(world)
    assert await times() == {(await world.one("services", "web"))["metadata"]["creationTimestamp"]}
    world.clock.advance(60.0)
    await world.add_pod("one", ip="10.128.0.2")
    since = (await world.one("pods", "one"))["status"]["conditions"][0]["lastTransitionTime"]
    world.clock.advance(60.0)
    assert await times() == {since}
    await world.client.delete("pods", "one", "default", grace_period_s=0)
    assert await times() == {None}, "the time of a deletion is not known"


async def test_a_deleted_slice_is_created_again(world):
    await world.run("endpointslice-controller")
    await add_service(world)
    await world.add_pod("one", ip="10.128.0.2")
    await world.settle()
    (found,) = await slices(world)
    await world.client.delete(SLICES, found["metadata"]["name"], "default")
    await world.settle()
    assert [endpoint["addresses"] for s in await slices(world) for endpoint in s["endpoints"]] == [["10.128.0.2"]]


async def test_rejected_objects_are_created_later(api, client, run, eventually):
    """A quota may reject them, for example. Only a terminating namespace rejects them permanently."""
    run(
        "endpointslice-controller", "endpoints-controller", "serviceaccount-controller",
        "root-ca-certificate-publisher-controller",
    )  # fmt: skip
    resources = ("endpointslices", "endpoints", "serviceaccounts", "configmaps")
    for resource in resources:
        api.fail(f"/namespaces/shop/{resource}", forbidden("", resource, "x", "exceeded quota: small"))
    await client.create("namespaces", {"metadata": {"name": "shop"}})
    spec = {"selector": {"app": "web"}, "ports": [{"port": 80}]}
    await client.create("services", {"metadata": {"name": "web", "namespace": "shop"}, "spec": spec})
    await eventually(lambda: not api.failures)
    await eventually(lambda: all(api.all(resource, "shop") for resource in resources), turns=500)


async def add_endpoints(world, *subsets: dict) -> None:
    await world.client.create(
        "endpoints", {"metadata": {"name": "web", "namespace": "default"}, "subsets": list(subsets)}
    )
    await world.settle()


async def test_subsets_with_the_same_addresses_are_mirrored_to_one_slice(world):
    await world.run("endpointslice-mirroring-controller")
    await add_service(world, selector=None)
    address, ports = {"ip": "10.2.0.1"}, [{"name": "a", "port": 8080}, {"name": "b", "port": 8081}]
    await add_endpoints(
        world,
        {"addresses": [address], "ports": ports},
        {"notReadyAddresses": [address], "ports": ports[:1]},
        {"notReadyAddresses": [address], "ports": ports[1:]},
    )
    (found,) = await slices(world)
    assert [port["name"] for port in found["ports"]] == ["a", "b"]
    assert found["endpoints"] == [{"addresses": ["10.2.0.1"], "conditions": {"ready": False}}]


async def test_an_external_name_with_a_selector_is_not_mirrored(world):
    await world.run("endpointslice-mirroring-controller")
    await add_service(world, type="ExternalName", externalName="example.com")
    await add_endpoints(world, {"addresses": [{"ip": "10.2.0.1"}]})
    assert not await slices(world)
    await world.client.patch("services", "web", {"spec": {"selector": None}}, "default")
    await world.settle()
    assert len(await slices(world)) == 1
