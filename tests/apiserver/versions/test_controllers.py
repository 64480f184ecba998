"""Changes of the controllers, the scheduler and the nodes appear in the release that made them (release_notes.tsv)."""

from __future__ import annotations

import json
from urllib.request import Request, urlopen

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from tests.helpers.builders import container, deployment, node, pod, pv, pvc, requesting, service, workload


def autoscaler(replicas: int) -> Object:
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    return {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web"},
        "spec": {"scaleTargetRef": target, "minReplicas": replicas, "maxReplicas": replicas},
    }


def replicas_of_web(kube: LocalCluster) -> int:
    return kube.get("deployment/web")["spec"]["replicas"]


@pytest.mark.parametrize(("version", "completes"), [("1.36", False), ("1.37", True)])
def test_an_update_on_delete_completes_since_1_37(version, completes):
    with LocalCluster(version=version, time="manual") as kube:
        for image in "web:1", "web:2":
            kube.apply(workload("StatefulSet", image=image, replicas=2, updateStrategy={"type": "OnDelete"}))
            kube.advance(10)
        for name, expected in ("web-0", False), ("web-1", completes):
            kube.delete(f"pod/{name}", wait=False)
            kube.advance(60)
            status = kube.get("statefulset/web")["status"]
            assert (status["currentRevision"] == status["updateRevision"]) == expected


@pytest.mark.parametrize(("version", "expected"), [("1.36", [1, 2]), ("1.37", [2, 3])])
def test_a_new_or_edited_hpa_acts_at_once_since_1_37(version, expected):
    with LocalCluster(version=version, time="manual") as kube:
        kube.apply(deployment())
        seen = []
        for replicas in 2, 3:
            kube.apply(autoscaler(replicas))
            kube.advance(2)
            seen.append(replicas_of_web(kube))
            kube.advance(3600)  # its idle polls are skipped
        assert seen == expected


def test_a_restore_does_not_make_an_hpa_miss_its_metrics():
    with LocalCluster(nodes=1, time="manual") as kube:
        web = deployment()
        web["spec"]["template"]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "100m"}}
        kube.apply(web)
        kube.advance(60)
        kube.apply(autoscaler(1))
        kube.advance(1)
        kube.restore(kube.snapshot())
        kube.advance(20)
        assert [event["reason"] for event in kube.events("hpa/web")] == []


def test_the_conditions_of_an_hpa_have_no_generation():
    """1.37 has the field, but its controller does not fill it."""
    with LocalCluster(time="manual") as kube:
        kube.apply([deployment(), autoscaler(2)])
        kube.advance(40)
        assert {each.get("observedGeneration") for each in kube.get("hpa/web")["status"]["conditions"]} == {None}


@pytest.mark.parametrize(("version", "expected"), [("1.34", False), ("1.35", True)])
def test_a_container_metric_fails_if_a_pod_lacks_the_container_since_1_35(version, expected):
    containers = [container(name, resources={"requests": {"memory": "100Mi"}}) for name in ("main", "side")]
    source = {"name": "memory", "container": "side", "target": {"type": "Utilization", "averageUtilization": 100}}
    hpa = autoscaler(1)
    hpa["spec"]["metrics"] = [{"type": "ContainerResource", "containerResource": source}]
    with LocalCluster(version=version, time="manual") as kube:
        old = pod("old", metadata={"labels": {"app": "web"}}, containers=containers[:1])
        kube.apply([deployment(template_spec={"containers": containers}), old, hpa])
        kube.advance(60)
        assert ("container side not found in Pod old" in str(kube.get("hpa/web")["status"])) == expected


@pytest.mark.parametrize("version", ["1.36", "1.37"])
def test_the_endpoints_of_a_deleted_service_go_even_if_a_user_wrote_them(version):
    with LocalCluster(version=version, time="manual") as kube:
        kube.apply([service("db"), {"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "db"}}])
        kube.advance(1)
        kube.delete("service/db")
        kube.advance(1)
        assert [each["metadata"]["name"] for each in kube.list("endpoints")] == ["kubernetes"]


@pytest.mark.parametrize(("version", "words"), [("1.36", "no new claims to deallocate, "), ("1.37", "")])
def test_an_unschedulable_pod_without_claims_is_told_of_none_since_1_37(version, words):
    with LocalCluster(version=version, time="manual") as kube:
        kube.apply(pod(containers=requesting(cpu="9999")))
        kube.advance(1)
        assert f"Insufficient cpu. {words}preemption: " in kube.get("pod/p")["status"]["conditions"][0]["message"]


@pytest.mark.parametrize(("rolling", "count"), [({}, 1), ({"rollingUpdate": {}}, 0)])
def test_a_rollout_that_may_hang_on_kubernetes_gives_a_warning(rolling, count, recwarn):
    strategy = {"type": "RollingUpdate", **rolling}
    spec = {"replicas": 3, "podManagementPolicy": "Parallel", "minReadySeconds": 5, "updateStrategy": strategy}
    with LocalCluster(time="manual") as kube:
        kube.apply(workload("StatefulSet", image="web:1", **spec))
        kube.advance(30)
        kube.delete("pod/web-0", wait=False)
        kube.advance(2)
        kube.apply(workload("StatefulSet", image="web:2", **spec))
        kube.advance(120)
        assert kube.get("statefulset/web")["status"]["updatedReplicas"] == 3
    assert sum("StatefulSet default/web: On Kubernetes, this rollout" in str(each.message) for each in recwarn) == count


@pytest.mark.parametrize(("conflicts", "reason"), [(4, "SuccessfulRescale"), (5, "FailedRescale")])
def test_an_hpa_tries_five_times_to_write_the_scale(conflicts, reason):
    with LocalCluster(version="1.34", time="manual") as kube:
        kube.fail(409, verb="update", resource="deployments/scale", user_agent="*", times=conflicts)
        kube.apply([deployment(), autoscaler(2)])
        kube.advance(20)
        assert [event["reason"] for event in kube.events("hpa/web") if "Rescale" in event["reason"]] == [reason]


@pytest.mark.parametrize(("version", "is_named"), [("1.36", False), ("1.37", True)])
def test_a_preemption_names_its_node_since_1_37(version, is_named):
    containers = [container(ports=[{"containerPort": 80, "hostPort": 80}])]
    with LocalCluster(version=version, time="manual") as kube:
        kube.apply(pod("low", containers=containers))
        kube.advance(5)
        kube.apply(pod("high", containers=containers, priorityClassName="system-cluster-critical"))
        kube.advance(5)
        message = next(event["message"] for event in kube.events("pod/high") if event["reason"] == "FailedScheduling")
        found = " preemption: found a potential placement for pod on node node-0, preempting 1 victims"
        assert message.endswith(found) == is_named


@pytest.mark.parametrize(
    ("version", "code", "times", "fails"),
    [("1.36", 503, 1, True), ("1.37", 503, 3, False), ("1.37", 500, 4, True), ("1.37", 409, 1, True)],
)
def test_a_binding_is_retried_since_1_37(version, code, times, fails):
    with LocalCluster(version=version, time="manual") as kube:
        kube.fail(code, verb="create", resource="pods/binding", user_agent="*", times=times)
        kube.apply(pod())
        kube.advance(20)
        assert kube.get("pod/p")["spec"]["nodeName"]
        assert any(event["reason"] == "FailedScheduling" for event in kube.events("pod/p")) == fails


@pytest.mark.parametrize(
    ("version", "expected"), [("1.34", ["ResizeCompleted"]), ("1.35", ["ResizeStarted", "ResizeCompleted"])]
)
def test_the_start_of_a_resize_is_an_event_since_1_35(version, expected):
    with LocalCluster(version=version, time="manual") as kube:
        kube.apply(pod(containers=requesting(cpu="100m")))
        kube.advance(5)
        patch = json.dumps({"spec": {"containers": requesting(cpu="200m")}}).encode()
        headers = {"Content-Type": "application/strategic-merge-patch+json"}
        urlopen(Request(f"{kube.url}/api/v1/namespaces/default/pods/p/resize", patch, headers, method="PATCH")).close()
        kube.advance(5)
        assert [event["reason"] for event in kube.events("pod/p") if "Resize" in event["reason"]] == expected


@pytest.mark.parametrize(("version", "expected"), [("1.34", "a"), ("1.35", "b")])
def test_the_node_with_the_first_device_alternative_wins_since_1_35(version, expected):
    def resource(kind: str, name: str, **spec: object) -> Object:
        return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}

    with LocalCluster(version=version, time="manual") as kube:
        for name, cpus in ("a", "8"), ("b", "4"):  # by their free CPU alone, "a" wins
            kube.add_node(name, capacity={"cpu": cpus})
            driver, pool = f"{name}.example.com", {"name": name, "resourceSliceCount": 1}
            kube.create(
                resource("DeviceClass", name, selectors=[{"cel": {"expression": f"device.driver == '{driver}'"}}])
            )
            kube.create(
                resource("ResourceSlice", name, driver=driver, pool=pool, nodeName=name, devices=[{"name": "d"}])
            )
        alternatives = [{"name": name, "deviceClassName": name} for name in ("b", "a")]
        kube.create(
            resource("ResourceClaim", "c", devices={"requests": [{"name": "r", "firstAvailable": alternatives}]})
        )
        kube.advance(5)
        kube.create(pod(containers=requesting(cpu="1"), resourceClaims=[{"name": "c", "resourceClaimName": "c"}]))
        kube.advance(5)
        assert kube.get("pod/p")["spec"]["nodeName"] == expected


@pytest.mark.parametrize(("version", "left"), [("1.35", 1), ("1.36", 0)])
def test_an_attachment_that_is_no_longer_required_is_deleted_since_1_36(version, left):
    controllers = ["*", "persistentvolume-attach-detach-controller"]
    managed = {"annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}
    volume = pv("a", csi={"driver": "disk.example", "volumeHandle": "a"})
    user = pod(
        nodeName="n",
        terminationGracePeriodSeconds=0,
        volumes=[{"name": "a", "persistentVolumeClaim": {"claimName": "a"}}],
    )
    driver = {"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": "disk.example"}}
    with LocalCluster(version=version, time="manual", controllers=controllers) as kube:
        kube.create([node("n", metadata=managed), volume, pvc("a", volumeName="a", storageClassName=""), user])
        kube.advance(5)
        assert len(kube.list("volumeattachments")) == 1
        kube.create({**driver, "spec": {"attachRequired": False}})
        kube.advance(1)
        kube.delete("pod/p", wait=False)
        kube.advance(5)
        assert len(kube.list("volumeattachments")) == left
