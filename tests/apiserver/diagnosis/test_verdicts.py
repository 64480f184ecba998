"""The three verdicts: the rules for custom resources, owner references, and what could not be examined."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial

import pytest
from click.testing import CliRunner

from apiserver import LocalCluster
from apiserver.cli.app import app
from apiserver.client import Object
from apiserver.diagnosis.progress import ReadinessExplainer
from apiserver.diagnosis.readiness import describe_unready_state
from tests.apiserver.cli.processes import strip_waiting_notice
from tests.helpers.builders import config_map, container, deployment, job, pod, pod_spec, service

SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
CRD = {
    "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
    "metadata": {"name": "caches.example.com"},
    "spec": {
        "group": "example.com", "scope": "Namespaced", "names": {"plural": "caches", "kind": "Cache"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": SCHEMA}],
    },
}  # fmt: skip


@pytest.fixture(scope="module")
def running() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, time="manual") as cluster:
        yield cluster


def cache(name: str = "c", status: object = None, **metadata: object) -> Object:
    obj = {"apiVersion": "example.com/v1", "kind": "Cache", "metadata": {"name": name, **metadata}}
    return obj if status is None else {**obj, "status": status}


def conditions(**statuses: str) -> Object:
    return {"conditions": [{"type": name, "status": status} for name, status in statuses.items()]}


def owned_by(owner: Object) -> Object:
    names = {"name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]}
    return {"ownerReferences": [{"apiVersion": owner["apiVersion"], "kind": owner["kind"], **names}]}


def why(kube: LocalCluster, *arguments: str) -> tuple[int, list[str]]:
    result = CliRunner().invoke(app, ["why", *arguments, "--kubeconfig", str(kube.kubeconfig_path)])
    return result.exit_code, strip_waiting_notice(result.output).splitlines()


@pytest.mark.parametrize(
    ("status", "verdict"),
    [
        (conditions(Ready="True"), "ready"),
        (conditions(Ready="True", Stalled="False", Degraded="True"), "ready"),
        ({"observedGeneration": 2}, "ready"),
        ({"observedGeneration": 2, **conditions(Reconciling="False")}, "ready"),
        ({"phase": "Running"}, "ready"),
        (conditions(Ready="Unknown"), "not ready"),
        (conditions(Ready="True", Reconciling="True"), "not ready"),
        (conditions(Ready="True", Stalled="True"), "not ready"),
        ({"observedGeneration": 1, **conditions(Ready="True")}, "not ready"),
        (conditions(Accepted="False"), "not ready"),
        ({"observedGeneration": 2, **conditions(Failed="True")}, "not ready"),
        ({"observedGeneration": 2, "phase": "Failed"}, "not ready"),
        (None, "unknown"),
        ("Ready", "unknown"),
        ({"size": 3}, "unknown"),
        ({"observedGeneration": 2, "phase": "Warming"}, "unknown"),
        ({"observedGeneration": 2, **conditions(Warm="False")}, "unknown"),
    ],
    ids=str,
)
def test_a_custom_resource_is_evaluated_by_the_conventions(status: object, verdict: str):
    assert ReadinessExplainer({}, [cache("c", status, uid="1", generation=2)]).diagnose().verdict == verdict


@pytest.mark.integration
def test_wait_names_the_pod_that_a_custom_resource_owns_through_other_kinds(kube: LocalCluster):
    _, owner = kube.apply([CRD, cache()])
    (between,) = kube.apply(config_map(metadata=owned_by(owner)))
    workload = deployment(image="web:404")
    workload["metadata"] |= owned_by(between)
    kube.apply(workload)
    kube.advance(minutes=1)
    with pytest.raises(TimeoutError, match="deployment/web: 0 of 1 pods are ready: ImagePullBackOff"):
        kube.wait("cache/c", "Ready", timeout_s=0)
    assert [line.partition(":")[0] for line in kube.why().splitlines()] == ["deployment/web", "cache/c"]


@pytest.mark.integration
def test_a_failed_pod_does_not_affect_an_owner_that_is_ready(kube: LocalCluster):
    _, owner = kube.apply([CRD, cache(status=conditions(Ready="True"))])
    failing = [container(command=["sh", "-c", "exit 5"])]
    kube.apply(pod(metadata=owned_by(owner), restartPolicy="Never", containers=failing))
    kube.advance(seconds=10)
    assert kube.why("cache/c") == ""
    kube.apply(cache(status=conditions(Ready="False")))
    assert kube.why("cache/c") == "not Ready: pod/p: Error: exit code 5"


@pytest.mark.integration
def test_a_long_ownership_cycle_terminates():
    ring = [cache(f"c{index}", conditions(Ready="True"), uid=str(index)) for index in range(2000)]
    for index, each in enumerate(ring):
        each["metadata"] |= owned_by(ring[index - 1])
    assert ReadinessExplainer({}, ring).diagnose().verdict == "ready"
    ring[7]["status"] = conditions(Stalled="True")
    messages = {each.message for each in ReadinessExplainer({}, ring).diagnose().problems}
    assert messages == {"Stalled", "an object that it owns is not ready: cache/c7: Stalled"}


@pytest.mark.integration
def test_why_says_what_it_has_not_examined(kube: LocalCluster):
    kube.apply([CRD, config_map()])
    assert why(kube) == (0, ["everything is ready"])
    assert why(kube, "configmap/c") == (0, ["configmap/c is ready"])
    assert why(kube, "--namespace", "shpo")[0] == 1
    kube.apply([cache(f"c{index}") for index in range(5)])
    assert why(kube, "cache/c0") == (3, ["cache/c0: unknown: it has no status: no controller has reported on it"])
    code, lines = why(kube)
    assert (code, lines[3:]) == (
        3,
        ["unknown: 2 more of the kind Cache", "no problem was found, but not everything could be examined"],
    )


def test_a_kind_that_cannot_be_listed_is_unknown_unless_it_has_no_readiness(kube: LocalCluster):
    kube.apply([CRD, service("web", selector={"app": "web"})])
    fail_list = partial(kube.fail, verb="list", user_agent="test*")
    with fail_list(403, resource="pods"), fail_list(500, resource="caches"):
        assert kube.why("service/web") == "unknown: it was not examined: could not list pods"
        with fail_list(403, resource="secrets"):
            assert kube.why().splitlines()[-1] == "unknown: could not list caches.example.com, pods"


@pytest.mark.integration
def test_the_pods_of_a_deleted_node_are_not_ready():
    with LocalCluster(nodes=1, time="manual") as kube:
        kube.apply([pod(), deployment()])
        kube.advance(seconds=10)
        kube.delete("node/node-0")
        assert kube.why().splitlines() == [
            "deployment/web: a pod is lost: node/node-0 does not exist",
            "pod/p: it is lost: node/node-0 does not exist",
        ]


@pytest.mark.integration
def test_a_running_job_is_reported_as_in_progress(kube: LocalCluster):
    spec = pod_spec(restartPolicy="Never", containers=[container(command=["sleep", "3600"])])
    kube.apply(job(template={"spec": spec}))
    kube.advance(seconds=10)
    assert why(kube) == (0, ["no problem was found; still in progress: job/work"])


def test_a_deployment_that_is_paused_from_the_start_says_so(kube: LocalCluster):
    kube.apply(deployment(paused=True))
    kube.settle()
    assert kube.why() == "deployment/web: 0 of 1 pods are ready: its rollout is paused"


def test_a_pvc_that_is_being_deleted_names_the_pod_that_uses_it(kube: LocalCluster):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    kube.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec})
    kube.apply(pod(nodeName="node-0", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]))
    kube.settle()
    with pytest.raises(TimeoutError, match="finalizers remain: kubernetes.io/pvc-protection; pod/p uses it"):
        kube.delete("pvc/data", timeout_s=0)


@pytest.mark.parametrize(("count", "rest"), [(2, ""), (4, "; 1 more object remains"), (5, "; 2 more objects remain")])
def test_a_terminating_namespace_names_or_counts_every_object_in_it(count: int, rest: str):
    deleted = {"deletionTimestamp": "2026-01-01T00:00:00Z"}
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "old", "uid": "old", **deleted}}
    objects = [cache(f"c{i}", uid=str(i), namespace="old", finalizers=["a/b"], **deleted) for i in range(count)]
    (problem,) = ReadinessExplainer({}, [namespace, *objects]).examine("Namespace", namespace)
    named = "; ".join(f"cache/c{i} has the finalizers a/b" for i in range(min(count, 3)))
    assert problem.message == f"it is being deleted: {named}{rest}"


def warning_event(obj: Object, reason: str, message: str) -> Object:
    involved = {"kind": obj["kind"], **{field: obj["metadata"][field] for field in ("namespace", "name", "uid")}}
    fields = {"type": "Warning", "reason": reason, "message": message, "involvedObject": involved}
    return {"apiVersion": "v1", "kind": "Event", "metadata": {"name": reason.lower()}, **fields}


def test_an_outdated_or_unrelated_event_does_not_explain_a_pod(kube: LocalCluster):
    (gated,) = kube.apply(pod(readinessGates=[{"conditionType": "example.com/lb"}]))
    kube.advance(seconds=10)
    reasons = ("FailedScheduling", "FailedMount", "MultiplePodDisruptionBudgets")
    kube.apply([warning_event(gated, reason, "not the cause") for reason in reasons])
    assert 'readiness gate "example.com/lb"' in kube.why("pod/p")


def test_an_ingress_is_ready_only_with_an_address(kube: LocalCluster):
    spec = {"ingressClassName": "alb", "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}
    type_meta = {"apiVersion": "networking.k8s.io/v1", "metadata": {"name": "alb"}}
    ingress, *_ = kube.apply([
        {**type_meta, "kind": "Ingress", "spec": spec},
        {**type_meta, "kind": "IngressClass", "spec": {"controller": "example.com/alb"}},
        service("web"),
    ])  # fmt: skip
    assert kube.why("ingress/alb") == "unknown: it has no address: no ingress controller has reported on it"
    kube.apply(warning_event(ingress, "FailedBuildModel", "no subnet was found"))
    assert kube.why("ingress/alb") == "it has no address: no subnet was found"
    kube.set_status("ingress/alb", {"loadBalancer": {"ingress": [{"hostname": "lb.example.com"}]}})
    assert kube.why("ingress/alb") == ""


def test_an_undeclared_probe_port_is_not_suspect_once_a_real_kubelet_has_probed_it(kube: LocalCluster):
    probed = container(ports=[{"containerPort": 53}], readinessProbe={"httpGet": {"port": 8181}})
    kube.apply(pod(containers=[probed]))
    kube.advance(seconds=10)
    assert kube.why("pod/p").endswith("may have the wrong port: no container declares port 8181, only 53")
    on_real_node = json.loads(json.dumps(kube.get("pod/p")).replace("simulated://", "containerd://"))
    assert ReadinessExplainer({"Pod": [on_real_node]}).diagnose().problems == []


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
def test_a_custom_kind_with_the_name_of_a_workload_may_have_null_fields(kind: str):
    workload = {"metadata": {"name": "web"}, "spec": None, "status": None}
    assert describe_unready_state(kind, workload) == "0 of 1 pods are ready"
