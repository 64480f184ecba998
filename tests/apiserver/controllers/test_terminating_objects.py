"""Objects that are being deleted, and that controllers still reconcile, as those of Kubernetes 1.34.3 do."""

from __future__ import annotations

import pytest

from apiserver.client import find_condition
from tests.apiserver.controllers.conftest import World, owned_by

SLICES = "discovery.k8s.io/v1/endpointslices"
CLUSTER_ROLES = "rbac.authorization.k8s.io/v1/clusterroles"
RESOURCE_CLAIMS = "resource.k8s.io/v1/resourceclaims"
ATTACHMENTS = "storage.k8s.io/v1/volumeattachments"
HOLD = "example.com/hold"


async def add_terminating(
    world: World, resource: str, name: str, namespace: str | None = "default", metadata: dict | None = None, **fields
) -> None:
    """Creates an object with a finalizer, lets the controllers see it, and deletes it."""
    metadata = {"name": name, "finalizers": [HOLD], **(metadata or {})}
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


@pytest.mark.parametrize(
    ("in_metadata", "in_spec"),
    [([HOLD], ["kubernetes"]), ([], ["kubernetes", HOLD]), ([], [HOLD])],
    ids=["metadata", "spec", "only spec"],
)
async def test_a_namespace_that_a_finalizer_holds_is_emptied_and_reports_it(world, in_metadata, in_spec):
    async def wait_content(expected: str) -> None:
        async def holds() -> bool:
            condition = find_condition(await world.one("namespaces", "team", None), "NamespaceContentRemaining") or {}
            return condition.get("status") == expected

        await world.until(holds, step_s=0.05)

    await world.run("namespace-controller")
    namespace = await world.client.create("namespaces", {"metadata": {"name": "team", "finalizers": in_metadata}})
    await world.client.finalize({**namespace, "spec": {"finalizers": in_spec}})
    await world.client.create("configmaps", {"metadata": {"name": "c", "namespace": "team", "finalizers": [HOLD]}})
    await world.client.delete("namespaces", "team", None)
    await wait_content("True")
    await world.client.patch("configmaps", "c", {"metadata": {"finalizers": None}}, "team")
    await wait_content("False")
    await world.settle()
    spec = (await world.one("namespaces", "team", None))["spec"]
    assert (spec.get("finalizers") or []) == ([] if in_metadata else [HOLD])


async def test_a_generated_resource_claim_is_replaced_only_when_it_is_gone(world):
    devices = {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]}
    template = {"metadata": {"name": "gpu", "namespace": "default"}, "spec": {"spec": {"devices": devices}}}
    await world.client.create("resource.k8s.io/v1/resourceclaimtemplates", template)
    await world.add_pod("p", resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "gpu"}])
    # An earlier controller has created this claim, but stopped before it could write the pod's status.
    metadata = {
        **owned_by(await world.one("pods", "p"), controller=True),
        "annotations": {"resource.kubernetes.io/pod-claim-name": "gpu"},
    }
    await add_terminating(world, RESOURCE_CLAIMS, "first", metadata=metadata, spec={"devices": devices})
    await world.run("resourceclaim-controller")
    await world.settle()
    assert await world.names(RESOURCE_CLAIMS) == ["first"]
    await world.client.patch(RESOURCE_CLAIMS, "first", {"metadata": {"finalizers": None}}, "default")
    await world.settle()
    (second,) = await world.names(RESOURCE_CLAIMS)
    assert second != "first"


async def test_a_pod_keeps_its_volume_attached_only_while_a_container_runs(world):
    async def report(state: dict) -> None:
        container = {"name": "c", "image": "i", "imageID": "", "ready": False, "restartCount": 0, "state": state}
        await world.set_status("p", {"containerStatuses": [container]})
        await world.settle()

    await world.run("persistentvolume-attach-detach-controller", "persistentvolume-binder-controller")
    annotations = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}
    await world.client.create("nodes", {"metadata": {"name": "node-0", "annotations": annotations}})
    modes, size = {"accessModes": ["ReadWriteOnce"]}, {"storage": "1Gi"}
    volume = {**modes, "capacity": size, "csi": {"driver": "example.com", "volumeHandle": "data"}}
    await world.client.create("persistentvolumes", {"metadata": {"name": "data"}, "spec": volume})
    claim = {**modes, "resources": {"requests": size}, "volumeName": "data"}
    await world.client.create(
        "persistentvolumeclaims", {"metadata": {"name": "data", "namespace": "default"}, "spec": claim}
    )
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    await world.add_pod("p", nodeName="node-0", volumes=volumes)
    await report({"running": {}})
    await world.client.delete("pods", "p", "default")
    await world.settle()
    assert len(await world.all(ATTACHMENTS, None)) == 1
    await report({"terminated": {"exitCode": 0}})
    assert not await world.all(ATTACHMENTS, None)
