"""Rare histories of workloads, in which a controller could lose data, stall, or hide a risk that Kubernetes has.

Each expectation for 1.34 was run on kube-controller-manager 1.34.3. The recorded histories in tests/apiserver/differential
are generated; these are the cases that the generator reaches seldom or never.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from tests.helpers import builders

CONTROLLERS = ["*", "-node-lifecycle-controller"]  # the nodes are plain objects, which send no heartbeats
HOLD = ["example.com/hold"]


@pytest.fixture
def kube(request: pytest.FixtureRequest) -> Iterator[LocalCluster]:
    """A cluster without kubelets, so that the test sets the status of each pod."""
    version = getattr(request, "param", "1.34")
    with LocalCluster(version=version, nodes=0, time="manual", controllers=CONTROLLERS, scheduler=None) as cluster:
        yield cluster


def create(kube: LocalCluster, kind: str, **arguments: Any) -> None:
    kube.create(builders.workload(kind, image="v1", **arguments))
    kube.advance(2)


def change(kube: LocalCluster, reference: str, **spec: Any) -> None:
    kube.patch(reference, {"spec": spec})
    kube.advance(2)


def template(image: str, **spec: Any) -> Object:
    return {"spec": {"containers": [{"name": "web", "image": image}], **spec}}


def images(kube: LocalCluster) -> dict[str, str]:
    """Returns the image of each pod that is not being deleted, by name."""
    pods = [pod for pod in kube.list("pods") if "deletionTimestamp" not in pod["metadata"]]
    return {pod["metadata"]["name"]: pod["spec"]["containers"][0]["image"] for pod in pods}


def set_ready(kube: LocalCluster, *names: str, is_ready: bool = True) -> None:
    for name in names:
        kube.set_status(f"pod/{name}", {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]})
        kube.advance(2)


def set_finalizers(kube: LocalCluster, pod: str, finalizers: list[str] | None) -> None:
    kube.patch(f"pod/{pod}", {"metadata": {"finalizers": finalizers}}, patch_type="merge")
    kube.advance(2)


def claim_templates(**metadata: Any) -> list[Object]:
    return [{"metadata": {"name": "data", **metadata}, "spec": builders.pvc("data", storageClassName="")["spec"]}]


def create_other_controller(kube: LocalCluster) -> list[Object]:
    (owner,) = kube.create(builders.config_map("owner"))
    uid = owner["metadata"]["uid"]
    return [{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid, "controller": True}]


def owner_kinds(kube: LocalCluster, claim: str) -> list[str]:
    return [owner["kind"] for owner in kube.get(f"pvc/{claim}")["metadata"].get("ownerReferences", [])]


# ---------------------------------------------------------------------------------------------------- StatefulSets


@pytest.mark.parametrize("policy", ["OrderedReady", "Parallel"])
def test_a_pvc_survives_a_scale_down_that_is_undone_in_time(kube: LocalCluster, policy: str):
    kube.create(builders.node("n"))
    spec = {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}
    spec["template_spec"] = {"nodeName": "n", "terminationGracePeriodSeconds": 0}
    create(kube, "StatefulSet", replicas=2, podManagementPolicy=policy, volumeClaimTemplates=claim_templates(), **spec)
    set_ready(kube, "web-0", "web-1")
    set_ready(kube, "web-0", is_ready=False)
    uid = kube.get("pvc/data-web-1")["metadata"]["uid"]

    set_finalizers(kube, "web-1", HOLD)
    change(kube, "statefulset/web", replicas=1)
    change(kube, "statefulset/web", replicas=2)
    kube.delete("pod/web-1", wait=False)
    set_finalizers(kube, "web-1", None)
    metadata = kube.get("pvc/data-web-1")["metadata"]
    assert (metadata["uid"], metadata.get("deletionTimestamp")) == (uid, None)

    set_ready(kube, "web-0")
    change(kube, "statefulset/web", replicas=1)
    assert kube.get("pvc/data-web-1") is None


def test_a_successor_does_not_start_on_the_pvc_that_goes_with_its_predecessor(kube: LocalCluster):
    kube.create(builders.node("n"))
    spec = {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}
    spec["template_spec"] = {"nodeName": "n", "terminationGracePeriodSeconds": 0}
    create(kube, "StatefulSet", replicas=1, volumeClaimTemplates=claim_templates(), **spec)
    uid = kube.get("pvc/data-web-0")["metadata"]["uid"]

    set_finalizers(kube, "web-0", HOLD)
    change(kube, "statefulset/web", replicas=0)
    change(kube, "statefulset/web", replicas=1)
    set_finalizers(kube, "web-0", None)
    metadata = kube.get("pvc/data-web-0")["metadata"]
    assert metadata["uid"] != uid and "deletionTimestamp" not in metadata
    assert list(images(kube)) == ["web-0"]


def test_with_parallel_only_the_successor_waits_for_the_pvc_of_its_predecessor(kube: LocalCluster):
    spec = {"podManagementPolicy": "Parallel", "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}
    create(kube, "StatefulSet", replicas=1, volumeClaimTemplates=claim_templates(finalizers=HOLD), **spec)
    change(kube, "statefulset/web", replicas=0)
    change(kube, "statefulset/web", replicas=2)
    assert list(images(kube)) == ["web-1"]

    kube.patch("pvc/data-web-0", {"metadata": {"finalizers": None}}, patch_type="merge")
    kube.advance(60)
    assert list(images(kube)) == ["web-0", "web-1"]


def test_pvcs_get_the_owners_and_finalizers_of_their_template(kube: LocalCluster):
    templates = claim_templates(ownerReferences=create_other_controller(kube), finalizers=HOLD)
    retention = {"whenDeleted": "Delete"}
    create(kube, "StatefulSet", volumeClaimTemplates=templates, persistentVolumeClaimRetentionPolicy=retention)
    assert list(images(kube)) == ["web-0"]
    assert HOLD[0] in kube.get("pvc/data-web-0")["metadata"]["finalizers"]
    assert owner_kinds(kube, "data-web-0") == ["ConfigMap"]


def test_a_pvc_of_another_controller_is_left_alone_and_stalls_nothing(kube: LocalCluster):
    kube.create(builders.pvc("data-web-0", metadata={"ownerReferences": create_other_controller(kube)}))
    retention = {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}
    create(kube, "StatefulSet", replicas=2, volumeClaimTemplates=claim_templates(), **retention)
    set_ready(kube, "web-0")
    assert list(images(kube)) == ["web-0", "web-1"]
    assert (owner_kinds(kube, "data-web-0"), owner_kinds(kube, "data-web-1")) == (["ConfigMap"], ["StatefulSet"])
    assert "ConflictingController" in {event["reason"] for event in kube.list("events")}


@pytest.mark.parametrize(("kube", "image"), [("1.34", "v2"), ("1.37", "v1")], indirect=["kube"])
def test_only_the_gate_keeps_a_parallel_rollout_from_taking_a_second_pod_down(kube: LocalCluster, image: str):
    create(kube, "StatefulSet", replicas=3, podManagementPolicy="Parallel")
    set_ready(kube, "web-1", "web-2")
    change(kube, "statefulset/web", template=template("v2"))
    assert images(kube)["web-2"] == image


@pytest.mark.parametrize(("strategy", "image"), [({}, "bad"), ({"type": "RollingUpdate"}, "v1")])
def test_under_a_bare_strategy_a_pod_that_was_not_updated_keeps_its_revision(
    kube: LocalCluster, strategy: Object, image: str
):
    create(kube, "StatefulSet", replicas=3, updateStrategy=strategy)
    set_ready(kube, "web-0", "web-1", "web-2")
    set_finalizers(kube, "web-2", HOLD)
    change(kube, "statefulset/web", template=template("bad"))
    set_finalizers(kube, "web-2", None)
    kube.delete("pod/web-0", wait=False)
    kube.advance(2)
    assert images(kube) == {"web-0": image, "web-1": "v1", "web-2": "bad"}


@pytest.mark.parametrize("kube", ["1.37"], indirect=True)
def test_a_rollout_does_not_replace_an_unready_pod_with_one_of_the_same_revision(kube: LocalCluster):
    create(kube, "StatefulSet", replicas=3, podManagementPolicy="Parallel", updateStrategy={"type": "RollingUpdate"})
    set_ready(kube, "web-1", "web-2")
    set_finalizers(kube, "web-0", HOLD)  # so that a wrong deletion fails the test, and does not repeat forever
    change(kube, "statefulset/web", template=template("v2"))
    assert images(kube) == {"web-0": "v1", "web-1": "v1", "web-2": "v1"}

    set_finalizers(kube, "web-0", None)
    set_ready(kube, "web-0", "web-2", "web-1", "web-0")
    assert images(kube) == {"web-0": "v2", "web-1": "v2", "web-2": "v2"}


@pytest.mark.parametrize("kube", ["1.37"], indirect=True)
def test_under_a_bare_strategy_the_gate_replaces_all_pods_if_none_is_ready(kube: LocalCluster):
    create(kube, "StatefulSet", replicas=3, podManagementPolicy="Parallel", updateStrategy={"type": "RollingUpdate"})
    change(kube, "statefulset/web", template=template("v2"))
    assert images(kube) == {"web-0": "v2", "web-1": "v2", "web-2": "v2"}


# ---------------------------------------------------------------------------------------------------- Deployments


def test_a_replica_set_may_grow_while_its_deployment_shrinks(kube: LocalCluster):
    create(kube, "Deployment", replicas=10, strategy={"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 5}})
    set_ready(kube, *images(kube))
    change(kube, "deployment/web", template=template("v2"))
    assert sorted(images(kube).values()) == ["v1"] * 5 + ["v2"] * 10
    change(kube, "deployment/web", paused=True, replicas=8)
    assert sorted(images(kube).values()) == ["v1"] * 4 + ["v2"] * 12


@pytest.mark.parametrize(("crowded", "kept"), ["ab", "ba"])
def test_a_rollout_first_deletes_the_old_pod_that_shares_its_node_with_a_new_one(
    kube: LocalCluster, crowded: str, kept: str
):
    create(kube, "Deployment", replicas=2)
    old_pods = dict(zip("ab", images(kube), strict=True))
    for node, pod in old_pods.items():
        kube.create(builders.node(node))
        kube.create(
            {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod}, "target": {"kind": "Node", "name": node}}
        )
        set_ready(kube, pod)
    change(kube, "deployment/web", template=template("v2", nodeName=crowded))
    set_ready(kube, *images(kube).keys() - old_pods.values())
    assert images(kube).keys() & old_pods.values() == {old_pods[kept]}


# ---------------------------------------------------------------------------------------------------- others


def test_a_pdb_without_a_number_allows_no_eviction(kube: LocalCluster):
    create(kube, "Deployment", replicas=2)
    set_ready(kube, *images(kube))
    spec = {"selector": {"matchLabels": {"app": "web"}}, "minAvailable": 0}
    kube.create({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": spec})
    kube.advance(2)
    assert kube.get("pdb/web")["status"]["disruptionsAllowed"] == 2
    change(kube, "pdb/web", minAvailable=None)
    assert kube.get("pdb/web")["status"]["disruptionsAllowed"] == 0


def test_a_namespace_names_the_apis_that_keep_it_from_being_deleted(kube: LocalCluster):
    groups = ["a.example.com", "b.example.com"]
    for group in groups:
        spec = {"group": group, "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 1}
        spec["service"] = {"name": "gone", "namespace": "default"}
        metadata = {"name": f"v1.{group}"}
        kube.create(
            {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": metadata, "spec": spec}
        )
    kube.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
    kube.advance(10)
    kube.delete("namespace/shop", wait=False)
    kube.advance(10)
    conditions = kube.get("namespace/shop")["status"]["conditions"]
    assert [condition["message"] for condition in conditions if condition["reason"] == "DiscoveryFailed"] == [
        "Discovery failed for some groups, 2 failing: unable to retrieve the complete list of server APIs: "
        + ", ".join(f"{group}/v1: stale GroupVersion discovery: {group}/v1" for group in groups)
    ]


@pytest.mark.parametrize("kube", ["1.34", "1.37"], indirect=True)  # the newer one clears the start time on suspension
def test_a_fail_job_rule_matches_a_suspended_pod_that_still_exists(kube: LocalCluster):
    policy = {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [143]}}]}
    kube.create(builders.node("n"))
    kube.create(
        builders.job(podFailurePolicy=policy, template={"spec": builders.pod_spec(restartPolicy="Never", nodeName="n")})
    )
    kube.advance(2)
    (pod,) = images(kube)
    change(kube, "job/work", suspend=True)
    container = {"name": "c", "image": "i", "state": {"terminated": {"exitCode": 143}}}
    kube.set_status(f"pod/{pod}", {"phase": "Failed", "containerStatuses": [container]})
    kube.advance(4)
    assert "Failed" in [condition["type"] for condition in kube.get("job/work")["status"]["conditions"]]


def test_a_simulated_node_removes_a_suspended_pod_before_a_fail_job_rule_can_match():
    """This is the usual outcome of that race with a real kubelet."""
    policy = {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [1]}}]}
    spec = builders.pod_spec(restartPolicy="Never", containers=[builders.container(command=["sleep", "1000"])])
    with LocalCluster(nodes=1, time="manual") as kube:
        kube.create(builders.job(podFailurePolicy=policy, template={"spec": spec}))
        kube.advance(5)
        kube.patch("job/work", {"spec": {"suspend": True}})
        kube.advance(60)
        assert not kube.list("pods")
        assert [condition["type"] for condition in kube.get("job/work")["status"]["conditions"]] == ["Suspended"]


@pytest.mark.parametrize("kube", ["1.37"], indirect=True)  # it clears the start time on suspension
def test_a_suspended_job_completes_when_it_needs_no_further_index(kube: LocalCluster):
    kube.create(builders.job(completionMode="Indexed", completions=2, parallelism=2))
    kube.advance(2)
    kube.set_status(f"pod/{min(images(kube))}", {"phase": "Succeeded"})
    change(kube, "job/work", suspend=True)
    change(kube, "job/work", completions=1, parallelism=1)
    assert "Complete" in [condition["type"] for condition in kube.get("job/work")["status"]["conditions"]]


def test_a_job_stays_suspended_if_each_pod_stops_when_the_wait_for_the_previous_one_ends():
    policy = {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [1]}}]}
    spec = builders.pod_spec(restartPolicy="Never", containers=[builders.container(command=["sleep", "infinity"])])
    with LocalCluster(nodes=1, time="auto") as kube:
        kube.create(builders.job(parallelism=6, podFailurePolicy=policy, template={"spec": spec}))
        kube.advance(5)
        for seconds, pod in enumerate(images(kube), start=1):
            annotations = {"nodes.kvcluster/terminate-after-seconds": str(seconds)}
            kube.patch(f"pod/{pod}", {"metadata": {"annotations": annotations}})
        kube.patch("job/work", {"spec": {"suspend": True}})
        kube.advance(60)
        assert not kube.list("pods")
        assert [condition["type"] for condition in kube.get("job/work")["status"]["conditions"]] == ["Suspended"]


# ---------------------------------------------------------------------------------------------------- Quotas


def test_the_status_counts_a_pod_that_was_created_before_the_next_one_was_denied(kube: LocalCluster):
    kube.create({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": {"hard": {"pods": 1}}})
    create(kube, "ReplicaSet", replicas=5)
    kube.advance(minutes=5)  # the backoff is now minutes long

    kube.patch("resourcequota/q", {"spec": {"hard": {"pods": 2}}})
    kube.settle()
    kube.patch("replicaset/web", {"metadata": {"annotations": {"retry": "now"}}})
    kube.advance(2)
    assert len(images(kube)) == kube.get("replicaset/web")["status"]["replicas"] == 2
