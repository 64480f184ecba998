"""Objects that are being deleted, and that controllers still reconcile, as those of Kubernetes 1.34.3 do."""

from __future__ import annotations

from tests.apiserver.controllers.conftest import World

SLICES = "discovery.k8s.io/v1/endpointslices"
CLUSTER_ROLES = "rbac.authorization.k8s.io/v1/clusterroles"


async def add_terminating(
    world: World, resource: str, name: str, namespace: str | None = "default", metadata: dict | None = None, **fields
) -> None:
    """Creates an object with a finalizer, lets the controllers see it, and deletes it."""
    metadata = {"name": name, "finalizers": ["example.com/hold"], **(metadata or {})}
    if namespace:
        metadata["namespace"] = namespace
    await world.client.create(resource, {"metadata": metadata, **fields})
    await world.settle()
    await world.client.delete(resource, name, namespace)
    await world.settle()


async def web_slices(world: World) -> list[dict]:
    return await world.all(SLICES, selector="kubernetes.io/service-name=web")


async def test_a_service_loses_dead_endpoints_but_gets_no_new_slice(world):
    await world.run("endpointslice-controller", "endpoints-controller")
    await world.add_node("node-0")
    await world.add_pod("p", ip="10.128.0.2")
    await add_terminating(world, "services", "web", spec={"selector": {"app": "web"}, "ports": [{"port": 80}]})
    await world.client.delete("pods", "p", "default", grace_period_s=0)
    await world.settle()
    (found,) = await web_slices(world)
    assert not found.get("endpoints") and not (await world.one("endpoints", "web")).get("subsets")
    await world.client.delete(SLICES, found["metadata"]["name"], "default")
    await world.settle()
    assert not await web_slices(world)


async def test_the_orphaned_slice_of_a_service_stays(world):
    await world.run("endpointslice-controller")
    await add_terminating(world, "services", "web", spec={"selector": {"app": "web"}, "ports": [{"port": 80}]})
    (found,) = await web_slices(world)
    await world.client.patch(SLICES, found["metadata"]["name"], {"metadata": {"ownerReferences": None}}, "default")
    await world.settle()
    assert len(await web_slices(world)) == 1


async def test_endpoints_are_mirrored_until_they_are_gone(world):
    await world.run("endpointslice-mirroring-controller")
    service = {"metadata": {"name": "web", "namespace": "default"}, "spec": {"ports": [{"port": 80}]}}
    await world.client.create("services", service)
    await add_terminating(world, "endpoints", "web", subsets=[{"addresses": [{"ip": "10.2.0.1"}]}])
    await world.client.patch("endpoints", "web", {"subsets": [{"addresses": [{"ip": "10.2.0.9"}]}]}, "default")
    await world.settle()
    (found,) = await web_slices(world)
    assert [endpoint["addresses"] for endpoint in found["endpoints"]] == [["10.2.0.9"]]
    await world.client.patch("endpoints", "web", {"metadata": {"finalizers": None}}, "default")
    await world.settle()
    assert not await web_slices(world), "although no garbage collector runs"


async def test_a_node_gets_taints(world):
    await world.run("node-lifecycle-controller")
    await add_terminating(world, "nodes", "node-0", None)
    await world.client.patch("nodes", "node-0", {"spec": {"unschedulable": True}})
    await world.settle()
    taints = (await world.one("nodes", "node-0", None))["spec"].get("taints") or ()
    assert "node.kubernetes.io/unschedulable" in [taint["key"] for taint in taints]


async def test_a_pod_is_marked_as_disrupted_by_a_taint(world):
    await world.run("taint-eviction-controller")
    await world.add_node("node-0")
    await add_terminating(world, "pods", "p", spec={"nodeName": "node-0", "containers": [{"name": "c", "image": "i"}]})
    await world.client.patch("nodes", "node-0", {"spec": {"taints": [{"key": "broken", "effect": "NoExecute"}]}})
    await world.settle()
    (condition,) = (await world.one("pods", "p"))["status"]["conditions"]
    assert condition["reason"] == "DeletionByTaintManager"


async def test_a_cluster_role_is_aggregated(world):
    await world.run("clusterrole-aggregation-controller")
    selectors = [{"matchLabels": {"part-of": "all"}}]
    await add_terminating(world, CLUSTER_ROLES, "all", None, aggregationRule={"clusterRoleSelectors": selectors})
    rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]
    await world.client.create(
        CLUSTER_ROLES, {"metadata": {"name": "part", "labels": {"part-of": "all"}}, "rules": rules}
    )
    await world.settle()
    assert (await world.one(CLUSTER_ROLES, "all", None))["rules"] == rules


async def test_a_token_secret_gets_only_what_is_missing(world):
    await world.run("serviceaccount-token-controller", sign_account_token=lambda account, name: "token")
    await world.client.create("serviceaccounts", {"metadata": {"name": "robot", "namespace": "default"}})
    metadata = {"annotations": {"kubernetes.io/service-account.name": "robot"}}
    await add_terminating(world, "secrets", "robot", metadata=metadata, type="kubernetes.io/service-account-token")
    await world.client.patch("secrets", "robot", {"data": {"token": None, "namespace": "eA=="}}, "default")
    await world.settle()
    assert (await world.one("secrets", "robot"))["data"] == {"token": "dG9rZW4=", "namespace": "eA=="}
    without_uid = {"metadata": {"annotations": {"kubernetes.io/service-account.uid": None}}}
    await world.client.patch("secrets", "robot", without_uid, "default")
    await world.settle()
    assert (await world.one("secrets", "robot"))["metadata"]["annotations"] == metadata["annotations"]


async def test_the_root_ca_of_a_namespace_gets_its_description_back(world):
    await world.run("root-ca-certificate-publisher-controller", root_ca="PEM")
    await add_terminating(world, "namespaces", "team", None)
    await world.client.patch("configmaps", "kube-root-ca.crt", {"metadata": {"annotations": None}}, "team")
    await world.settle()
    restored = await world.one("configmaps", "kube-root-ca.crt", "team")
    assert list(restored["metadata"]["annotations"]) == ["kubernetes.io/description"]
