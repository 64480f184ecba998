"""The effects of requests: names, conflicts, status, deletion, binding, allocation and dry runs."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.errors import StatusError
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.meta import LARGE_BYTES
from apiserver.objects.protobuf import encode_object
from apiserver.server import ApiServer
from apiserver.server.registry.registry import NAME_ATTEMPTS
from kvcluster import AsyncCluster
from tests.apiserver.server.registry.conftest import APPLY, CONFIGMAPS, DEPLOYMENTS, MERGE, PODS, Api
from tests.apiserver.servers import running
from tests.helpers import builders
from tests.helpers.builders import config_map, pod
from tests.helpers.call_counter import CountedCalls


@pytest.fixture
def client(api: Api) -> Client:
    return Client(api.server.in_process_transport())


async def error_of(awaitable: Any) -> StatusError:
    """The error of a request that must fail."""
    with pytest.raises(StatusError) as caught:
        await awaitable
    return caught.value


async def test_generated_names(client):
    obj = config_map("")
    obj["metadata"] = {"generateName": "web-", "namespace": "default"}
    names = {(await client.create("configmaps", obj))["metadata"]["name"] for _ in range(20)}
    assert len(names) == 20
    assert all(name.startswith("web-") and len(name) == 9 for name in names)


async def test_creating_fails_if_all_generated_names_are_taken(api):
    body = {"metadata": {"generateName": "web-"}}
    names = [(await api.ok("POST", CONFIGMAPS, body))["metadata"]["name"] for _ in range(NAME_ATTEMPTS)]
    api.server.registry.identities.restore({})  # a server with a seed then generates the same names again
    status, error = await api.call("POST", CONFIGMAPS, body)
    assert (status, error["reason"]) == (409, "AlreadyExists")
    assert error["message"] == (
        f'configmaps "{names[-1]}" already exists, the server was not able to generate a unique name for the object'
    )
    assert error["details"]["retryAfterSeconds"] == 1


@pytest.mark.parametrize(
    ("collection", "obj"),
    [
        ("/apis/batch/v1/namespaces/default/jobs", builders.job()),
        ("/api/v1/namespaces/default/services", builders.service("", type="NodePort")),
    ],
    ids=["its name and UID are in its labels", "its name determines its allocations"],
)
@pytest.mark.pure
async def test_an_attempt_whose_generated_name_is_taken_leaves_no_trace(api, monkeypatch, collection: str, obj: dict):
    identities, body = api.server.registry.identities, {**obj, "metadata": {"generateName": "a-"}}
    names = iter(["taken", "free", "taken", "taken", "free"])
    monkeypatch.setattr(identities, "generate_name", lambda *arguments: next(names))
    monkeypatch.setattr(identities, "uid", lambda resource, namespace, name: f"uid-of-{name}")
    await api.ok("POST", collection, body)
    results = []
    for _ in range(2):
        created = await api.ok("POST", collection, body)
        for field in ("resourceVersion", "creationTimestamp", "managedFields"):
            del created["metadata"][field]
        results.append(created)
        await api.ok("DELETE", f"{collection}/free?propagationPolicy=Background")
    assert results[0] == results[1]


@pytest.mark.parametrize(
    ("sent", "status"), [("0", 201), ("", 201), ("new", 201), ("-3", 201), ("7", 500), ("07", 500)]
)
async def test_new_objects_cannot_have_the_revision_of_another(api, sent, status):
    """Clients that copy objects clear the resourceVersion in several ways. kube-apiserver rejects only numbers."""
    obj = config_map("c")
    obj["metadata"]["resourceVersion"] = sent
    _, before = await api.call("GET", CONFIGMAPS)
    code, response = await api.call("POST", CONFIGMAPS, obj)
    assert code == status, response
    if status == 201:
        assert int(response["metadata"]["resourceVersion"]) > int(before["metadata"]["resourceVersion"])


async def test_updates_may_leave_out_the_revision(api):
    """In the same ways. Some kinds, such as Leases, reject an update without it, also one by a patch."""
    leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
    await api.ok("POST", CONFIGMAPS, config_map("c"))
    await api.ok("POST", leases, {"metadata": {"name": "c"}})
    for sent in ("0", "", "00"):
        body = {"metadata": {"name": "c", "resourceVersion": sent}}
        for method in ("PUT", "PATCH"):
            await api.ok(method, f"{CONFIGMAPS}/c", body, type=MERGE if method == "PATCH" else "application/json")
            status, error = await api.call(
                method, f"{leases}/c", body, type=MERGE if method == "PATCH" else "application/json"
            )
            assert status == 422 and "Invalid value: 0: must be specified for an update" in error["message"]


async def test_concurrent_patches_are_all_stored(client):
    await client.create("configmaps", config_map("c"))
    patches = [client.patch("configmaps", "c", {"data": {f"k{n}": "v"}}, "default") for n in range(150)]
    await asyncio.gather(*patches)
    assert len((await client.get("configmaps", "c", "default"))["data"]) == 150


async def test_updates_with_an_old_or_missing_resource_version_are_rejected(client):
    old = await client.create("configmaps", config_map("c"))
    await client.patch("configmaps", "c", {"data": {"k": "1"}}, "default")
    assert (await error_of(client.update("configmaps", {**old, "data": {"k": "2"}}))).reason == "Conflict"
    lease = {"metadata": {"name": "l", "namespace": "default"}, "spec": {"holderIdentity": "me"}}
    made = await client.create("coordination.k8s.io/v1/leases", lease)
    error = await error_of(client.update("coordination.k8s.io/v1/leases", {**lease, "spec": {"holderIdentity": "you"}}))
    assert "metadata.resourceVersion: Invalid value" in error.message
    made["spec"]["holderIdentity"] = "you"
    await client.update("coordination.k8s.io/v1/leases", made)


async def test_updates_cannot_change_metadata_that_the_server_sets(client):
    made = await client.create("configmaps", config_map("c"))
    changed = {**made, "metadata": {**made["metadata"], "creationTimestamp": "2001-01-01T00:00:00Z", "generation": 7}}
    now = await client.update("configmaps", changed)
    assert now == made


async def test_the_status_changes_only_through_its_subresource(client):
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    deployment = {"metadata": {"name": "d", "namespace": "default"}, "spec": spec, "status": {"replicas": 7}}
    made = await client.create("apps/v1/deployments", deployment)
    assert "replicas" not in made.get("status", {})
    made["status"] = {"replicas": 3}
    kept = await client.update("apps/v1/deployments", made)
    assert "replicas" not in kept.get("status", {})
    kept["status"], kept["spec"]["replicas"] = {"replicas": 3}, 9
    updated = await client.update_status("apps/v1/deployments", kept)
    assert updated["status"]["replicas"] == 3
    assert updated["spec"]["replicas"] == 1
    assert updated["metadata"]["generation"] == 1
    scaled = await client.scale("apps/v1/deployments", "d", "default", 4)
    assert scaled["spec"]["replicas"] == 4
    assert (await client.get("apps/v1/deployments", "d", "default"))["metadata"]["generation"] == 2


async def test_pods_on_a_node_are_deleted_with_a_grace_period(client):
    await client.create("pods", pod("p", nodeName="n", terminationGracePeriodSeconds=20))
    marked = await client.delete("pods", "p", "default")
    assert marked["metadata"]["deletionGracePeriodSeconds"] == 20
    longer = await client.delete("pods", "p", "default", grace_period_s=60)
    assert longer["metadata"]["deletionGracePeriodSeconds"] == 20, "the second delete extended the grace period"
    shorter = await client.delete("pods", "p", "default", grace_period_s=5)
    assert shorter["metadata"]["deletionGracePeriodSeconds"] == 5
    await client.delete("pods", "p", "default", grace_period_s=0)
    assert (await error_of(client.get("pods", "p", "default"))).reason == "NotFound"


async def test_quantities_and_precise_times_are_read_as_by_kubernetes(api):
    typed = {
        "requests.cpu": "00012",
        "requests.memory": "1e03",
        "pods": "+5",
        "limits.cpu": "5.",
        "limits.memory": "1024Mi",
    }
    quotas = "/api/v1/namespaces/default/resourcequotas"
    made = await api.ok("POST", quotas, {"metadata": {"name": "a"}, "spec": {"hard": typed}})
    assert made["spec"]["hard"] == {**typed, "limits.memory": "1Gi"}
    leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
    body = {"metadata": {"name": "a"}, "spec": {"renewTime": "2026-01-01T00:00:00Z"}}
    status, error = await api.call("POST", leases, body)
    assert status == 400
    assert error["message"].endswith('cannot parse "Z" as ".000000"')


async def test_preconditions(client):
    made = await client.create("configmaps", config_map("c"))
    assert (await error_of(client.delete("configmaps", "c", "default", uid="another"))).reason == "Conflict"
    assert (await error_of(client.delete("configmaps", "c", "default", resource_version="1"))).reason == "Conflict"
    await client.delete("configmaps", "c", "default", uid=made["metadata"]["uid"])


async def test_collections_can_be_deleted_by_selector(client):
    for name, label in (("a", "x"), ("b", "y"), ("c", "x")):
        await client.create("configmaps", config_map(name, metadata={"labels": {"l": label}}))
    await client.delete_collection("configmaps", "default", label_selector="l=x")
    items, _ = await client.list_all("configmaps", "default")
    assert [item["metadata"]["name"] for item in items] == ["b"]


async def test_terminating_namespaces_accept_no_objects_and_wait_for_finalize(client):
    await client.create("namespaces", {"metadata": {"name": "team"}})
    marked = await client.delete("namespaces", "team")
    assert marked["status"]["phase"] == "Terminating"
    error = await error_of(client.create("configmaps", {"metadata": {"name": "c", "namespace": "team"}}))
    assert error.reason == "Forbidden"
    assert error.details["causes"][0]["reason"] == "NamespaceTerminating"
    marked["spec"]["finalizers"] = []
    await client.finalize(marked)
    assert (await error_of(client.get("namespaces", "team"))).reason == "NotFound"
    for name in ("default", "kube-system", "kube-public"):
        assert (await error_of(client.delete("namespaces", name))).reason == "Forbidden"
    error = await error_of(client.create("configmaps", {"metadata": {"name": "c", "namespace": "nowhere"}}))
    assert error.message == 'namespaces "nowhere" not found'


async def test_pods_can_be_bound_only_once(client):
    made = await client.create("pods", pod("p"))
    assert (await error_of(client.bind("p", "default", "n", uid="another"))).reason == "Conflict"
    await client.bind("p", "default", "n", uid=made["metadata"]["uid"])
    bound = await client.get("pods", "p", "default")
    assert bound["spec"]["nodeName"] == "n"
    assert [c["type"] for c in bound["status"]["conditions"]] == ["PodScheduled"]
    error = await error_of(client.bind("p", "default", "m"))
    assert 'pod p is already assigned to node "n"' in error.message


async def test_evictions_delete_the_pod(client):
    await client.create("pods", pod("p"))
    await client.evict("p", "default")
    assert (await error_of(client.get("pods", "p", "default"))).reason == "NotFound"


async def test_services_get_unique_addresses_and_node_ports(client):
    services = []
    for number in range(30):
        spec = {"type": "NodePort", "ports": [{"port": 80}]}
        services.append({"metadata": {"name": f"s{number}", "namespace": "default"}, "spec": spec})
    made = await asyncio.gather(*(client.create("services", service) for service in services))
    addresses = [service["spec"]["clusterIP"] for service in made]
    ports = [service["spec"]["ports"][0]["nodePort"] for service in made]
    assert len(set(addresses)) == len(set(ports)) == 30
    assert all(address.startswith("10.96.") for address in addresses)
    assert all(30_000 <= port <= 32_767 for port in ports)
    headless = {
        "metadata": {"name": "h", "namespace": "default"},
        "spec": {"clusterIP": "None", "ports": [{"port": 80}]},
    }
    assert (await client.create("services", headless))["spec"]["clusterIP"] == "None"
    taken = {
        "metadata": {"name": "t", "namespace": "default"},
        "spec": {"clusterIP": addresses[0], "ports": [{"port": 80}]},
    }
    assert "already allocated" in (await error_of(client.create("services", taken))).message


async def test_dry_runs_store_nothing(client):
    made = await client.create("configmaps", config_map("c"), dry_run=True)
    assert made["metadata"]["uid"]
    assert (await error_of(client.get("configmaps", "c", "default"))).reason == "NotFound"
    real = await client.create("configmaps", config_map("c"))
    await client.patch("configmaps", "c", {"data": {"k": "v"}}, "default", dry_run=True)
    assert await client.get("configmaps", "c", "default") == real
    assert (await error_of(client.create("configmaps", config_map("c"), dry_run=True))).reason == "AlreadyExists"


async def test_servers_with_the_same_store_see_each_others_writes():
    async with AsyncCluster(members=1) as store:
        servers = [ApiServer(ApiServerConfig(), store.client()) for _ in range(2)]
        for server in servers:
            await server.start()
        one, other = (Client(server.in_process_transport()) for server in servers)
        version = (await other.list("configmaps"))["metadata"]["resourceVersion"]
        watch = await other.watch("configmaps", resource_version=version)
        await one.create("configmaps", config_map("c"))
        async for event in watch:
            if event.type == "ADDED":
                assert event.object["metadata"]["name"] == "c"
                break
        await watch.close()
        for server in servers:
            await server.stop()


@pytest.mark.pure
async def test_long_computations_run_in_a_thread(client):
    """`CountedCalls` counts those of this thread."""
    await client.create("configmaps", {**config_map("long"), "data": {"a": "x" * LARGE_BYTES}})
    await client.create("configmaps", config_map("short"))
    for name, is_here in (("short", True), ("long", False)):
        with CountedCalls("apiserver.objects.meta") as calls:
            await client.patch("configmaps", name, {"data": {"b": "y"}}, "default")
        assert ("merge_patch" in calls.names) is is_here
    for name, count, is_here in (("few", 10, True), ("many", 2000, False)):
        labels = {f"k{number}": "" for number in range(count)}
        with CountedCalls("apiserver.objects.kinds") as calls:
            await client.create("configmaps", config_map(name, metadata={"labels": labels}))
        assert ("validate_labels" in calls.names) is is_here


CONTAINERS = {"containers": [{"name": "c", "image": "i"}]}
SELECTED = {
    "selector": {"matchLabels": {"a": "b"}},
    "template": {"metadata": {"labels": {"a": "b"}}, "spec": CONTAINERS},
}
OLD_BLOCK = {"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": "10.1.2.3/24"}}]}]}
NETWORK_POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
STATEFUL_SETS = "/apis/apps/v1/namespaces/default/statefulsets"


@pytest.mark.parametrize(
    ("path", "kind", "name", "spec", "change"),
    [
        (PODS, "Pod", "p", CONTAINERS, {"activeDeadlineSeconds": 9}),
        (DEPLOYMENTS, "Deployment", "d", SELECTED, {"replicas": 2}),
        (STATEFUL_SETS, "StatefulSet", "name.with.dots", SELECTED, {"replicas": 2}),
        (NETWORK_POLICIES, "NetworkPolicy", "n", OLD_BLOCK, {"policyTypes": ["Ingress"]}),
    ],
    ids=["pod", "deployment", "stateful set", "network policy"],
)
async def test_objects_that_an_older_kubernetes_has_stored_can_be_changed(path, kind, name, spec, change):
    """They lack newer defaults, and may have a name or an address that is rejected today."""
    api_version = "v1" if path == PODS else "/".join(path.split("/")[2:4])
    metadata = {"name": name, "namespace": "default", "uid": "u"}
    stored = {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}
    key = f"/registry/{path.rpartition('/')[2]}/default/{name}"
    async with AsyncCluster(members=1) as store:
        await store.client().put(key.encode(), json.dumps(stored).encode())
        async with running(ApiServer(ApiServerConfig(seed=1), store.client())) as server:
            api = Api(server)
            await api.ok("PATCH", f"{path}/{name}", {"metadata": {"labels": {"a": "b"}}}, type=MERGE)
            await api.ok("PATCH", f"{path}/{name}", {"spec": change}, type=MERGE)
            if kind != "NetworkPolicy":
                await api.ok("PATCH", f"{path}/{name}/status", {"status": {}}, type=MERGE)


@pytest.mark.usefixtures("default_version")
async def test_objects_in_protobuf_get_the_defaults_that_are_newer():
    stored = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default"}, "spec": CONTAINERS}
    async with AsyncCluster(members=1) as store:
        await store.client().put(b"/registry/pods/default/p", encode_object("core.v1.Pod", stored))
        async with running(ApiServer(ApiServerConfig(seed=1), store.client())) as server:
            found = await Api(server).ok("GET", f"{PODS}/p")
    assert found["spec"]["enableServiceLinks"] is True


with using_features(find_features(DEFAULT_VERSION)):
    EMPTY_POD = encode_object("core.v1.Pod", {"apiVersion": "v1", "kind": "Pod"})


@pytest.mark.parametrize(
    "value",
    [b"{}", b'{"metadata":null}', EMPTY_POD],
    ids=["empty", "null", "protobuf"],
)
async def test_a_stored_object_without_metadata_breaks_no_list_and_can_be_deleted(value):
    async with AsyncCluster(members=1) as store:
        await store.client().put(b"/registry/pods/default/broken", value)
        async with running(ApiServer(ApiServerConfig(seed=1), store.client())) as server:
            api = Api(server)
            await api.ok("POST", PODS, pod("p"))
            assert len((await api.ok("GET", PODS))["items"]) == 2
            await api.ok("DELETE", f"{PODS}/broken")
            assert len((await api.ok("GET", PODS))["items"]) == 1


async def test_names_of_new_stateful_sets_have_no_dots(api):
    status, error = await api.call("POST", STATEFUL_SETS, {"metadata": {"name": "name.with.dots"}, "spec": SELECTED})
    assert (status, error["details"]["causes"][0]["field"]) == (422, "metadata.name")


@pytest.mark.parametrize(
    ("data", "codes"),
    [(b'{"a":1,"b":2}', [200, 200, 200]), (b'{"b":2,"a":1}', [200, 200, 422]), (b'{"a": 1}', [200, 422, 422])],
    ids=["as Go writes it", "unsorted", "with a space"],
)
async def test_the_data_of_a_controller_revision_is_compared_as_text(api, data: bytes, codes: list[int]):
    """The codes are kube-apiserver's for a PUT of the same text, a merge patch and a strategic merge patch."""
    path, labels = "/apis/apps/v1/namespaces/default/controllerrevisions", {"metadata": {"labels": {"a": "b"}}}
    body = b'{"metadata":{"name":"r"},"data":%s,"revision":1}' % data
    await api.ok("POST", path, body)
    responses = [await api.call("PUT", f"{path}/r", body)]
    for patch_type in ("merge-patch", "strategic-merge-patch"):
        responses.append(await api.call("PATCH", f"{path}/r", labels, type=f"application/{patch_type}+json"))
    assert [code for code, _ in responses] == codes


SPACED_CONFIG = [{"opaque": {"driver": "a.example.com", "parameters": {"b": [1, "}"], "a": 1}}}]


async def test_only_a_component_may_respell_the_device_parameters_of_a_claim(api):
    path, labels = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims", {"metadata": {"labels": {"a": "b"}}}
    body = json.dumps({"metadata": {"name": "c"}, "spec": {"devices": {"config": SPACED_CONFIG * 2}}}).encode()
    await api.ok("POST", path, body)
    code, status = await api.call("PATCH", f"{path}/c", labels, type=MERGE)
    assert (code, status["details"]["causes"][0]["field"]) == (422, "spec")
    applied = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"name": "c"}}
    for more, code in (({}, 200), ({"status": {"allocation": {}}}, 422)):  # a change counts even if it is discarded
        assert (await api.call("PATCH", f"{path}/c?fieldManager=me", applied | more, type=APPLY))[0] == code
    await api.ok("PATCH", f"{path}/c/status", labels, type=MERGE)
    await api.ok("PATCH", f"{path}/c", labels, type=MERGE, agent="kube-scheduler/v1")
    await api.ok("PUT", f"{path}/c", body)  # the text is still the first one


async def test_a_new_spelling_of_its_parameters_changes_a_device_class(api):
    path = "/apis/resource.k8s.io/v1/deviceclasses"
    await api.ok("POST", path, json.dumps({"metadata": {"name": "c"}, "spec": {"config": SPACED_CONFIG}}).encode())
    for _ in range(2):
        metadata = (await api.ok("PATCH", f"{path}/c", {}, type=MERGE, agent="patcher"))["metadata"]
        assert metadata["generation"] == 2
        assert [entry["manager"] for entry in metadata["managedFields"]] == ["patcher"]


async def test_a_dry_run_repeats_an_invalid_resource_version(api):
    created = await api.ok("POST", f"{CONFIGMAPS}?dryRun=All", {"metadata": {"name": "c", "resourceVersion": "x"}})
    assert created["metadata"]["resourceVersion"] == "x"


async def test_a_list_of_events_at_any_version_keeps_to_its_limit(api):
    path = "/api/v1/namespaces/default/events"
    for name in "ab":
        await api.ok("POST", path, {"metadata": {"name": name}})
    assert len((await api.ok("GET", f"{path}?resourceVersion=0&limit=1"))["items"]) == 1


@pytest.mark.parametrize("options", [{"apiVersion": "apps/"}, {"Kind": 1}])
async def test_a_delete_fails_if_the_type_of_its_options_is_unreadable(api, options: dict[str, Any]):
    await api.ok("POST", CONFIGMAPS, {"metadata": {"name": "c"}})
    assert (await api.call("DELETE", f"{CONFIGMAPS}/c", options))[0] == 400  # 500 before 1.35


async def test_a_watch_by_its_path_ignores_an_invalid_timeout(api):
    assert (await api.call("GET", "/api/v1/unknown?timeout=x"))[0] == 400
    assert (await api.call("GET", "/api/v1/watch/unknown?timeout=x"))[0] == 404


async def test_an_update_validates_a_new_generate_name(api):
    created = await api.ok("POST", "/api/v1/namespaces/default/configmaps", {"metadata": {"name": "c"}})
    created["metadata"]["generateName"] = "A_b"
    code, status = await api.call("PUT", "/api/v1/namespaces/default/configmaps/c", created)
    assert (code, status["details"]["causes"][0]["field"]) == (422, "metadata.generateName")


@pytest.mark.parametrize("version", ["0", "x"])
async def test_a_create_with_an_ignored_resource_version_is_validated_as_a_create(api: Api, version: str):
    await api.ok("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "app"}})
    spec = {
        "serviceAccountName": "app",
        "containers": [{"name": "c", "image": "x"}],
        "ephemeralContainers": [{"name": "debug", "image": "x"}],
    }
    status, error = await api.call("POST", PODS, {"metadata": {"name": "a", "resourceVersion": version}, "spec": spec})
    assert status == 422
    assert "spec.ephemeralContainers: Forbidden: cannot be set on create" in error["message"]
