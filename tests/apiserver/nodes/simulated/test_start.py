"""A pod that a kubelet or kind cannot start does not start. The messages of the kubelet are those of 1.34.3."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.controllers.initial_objects import KIND_PROVISIONER
from apiserver.nodes.simulated.containers.node_images import LOADED_IMAGES
from apiserver.objects.semantics.volumes import IS_PROVISIONED_LOCALLY
from tests.helpers.repetitions import integration_after_rows

MOUNT = {"volumeMounts": [{"name": "v", "mountPath": "/v"}]}


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=2, time="manual") as kube:
        yield kube


def create_pod(kube: LocalCluster, name: str, container: Mapping[str, object] = {}, **spec: object) -> None:
    spec = {"nodeName": "node-0", "containers": [{"name": "c", "image": "app:v1", **container}], **spec}
    kube.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    kube.settle()


def phase_of(kube: LocalCluster, name: str) -> str:
    kube.settle()
    return kube.get(f"pod/{name}")["status"]["phase"]


def events_of(kube: LocalCluster, reference: str) -> list[tuple[str, str]]:
    return [(event["reason"], event["message"]) for event in kube.events(reference)]


def load(kube: LocalCluster, node: str, images: str) -> None:
    kube.patch(f"node/{node}", {"metadata": {"annotations": {LOADED_IMAGES: images}}})
    kube.settle()


def test_an_image_that_is_never_pulled_must_be_on_the_node(cluster: LocalCluster) -> None:
    create_pod(cluster, "default", {"imagePullPolicy": "Never"})
    assert phase_of(cluster, "default") == "Running", "without the annotation, a node has every image"

    load(cluster, "node-0", "app:v2")
    load(cluster, "node-1", "app:v1")
    create_pod(cluster, "main", {"imagePullPolicy": "Never"})
    init = {"name": "init", "image": "docker.io/tool", "imagePullPolicy": "Never"}
    create_pod(cluster, "init", {"image": "web:1"}, initContainers=[init])
    message = 'Container image "app:v1" is not present with pull policy of Never'
    waiting = cluster.get("pod/main")["status"]["containerStatuses"][0]["state"]["waiting"]
    assert waiting == {"reason": "ErrImageNeverPull", "message": message}
    assert {("ErrImageNeverPull", message), ("Failed", "Error: ErrImageNeverPull")} <= set(
        events_of(cluster, "pod/main")
    )
    assert phase_of(cluster, "init") == "Pending"

    load(cluster, "node-0", "docker.io/library/app:v1 tool:latest")
    assert (phase_of(cluster, "main"), phase_of(cluster, "init")) == ("Running", "Running")


def test_an_assumed_pull_loads_nothing_and_a_loaded_one_needs_no_registry(cluster: LocalCluster) -> None:
    load(cluster, "node-0", "registry.invalid/app:v1")
    create_pod(cluster, "never", {"imagePullPolicy": "Never"})
    create_pod(cluster, "pulls")
    create_pod(cluster, "loaded", {"image": "registry.invalid/app:v1"})
    create_pod(cluster, "always", {"image": "registry.invalid/app:v1", "imagePullPolicy": "Always"})
    assert [phase_of(cluster, name) for name in ("never", "loaded", "always")] == ["Pending", "Running", "Pending"]


def test_a_pod_with_an_unsafe_sysctl_is_rejected(cluster: LocalCluster) -> None:
    create_pod(cluster, "safe", securityContext={"sysctls": [{"name": "net/ipv4/tcp_syncookies", "value": "1"}]})
    create_pod(cluster, "unsafe", securityContext={"sysctls": [{"name": "net/core/somaxconn", "value": "1024"}]})
    cluster.advance(2)
    status = cluster.get("pod/unsafe")["status"]
    assert (status["phase"], status["reason"]) == ("Failed", "SysctlForbidden")
    assert status["message"] == 'Pod was rejected: forbidden sysctl: "net.core.somaxconn" not allowlisted'
    assert phase_of(cluster, "safe") == "Running"


def test_a_cluster_settles_although_a_deployment_replaces_its_rejected_pods(cluster: LocalCluster) -> None:
    sysctls = [{"name": "net.core.somaxconn", "value": "1024"}]
    pod = {"securityContext": {"sysctls": sysctls}, "containers": [{"name": "c", "image": "app:v1"}]}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": pod}
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    cluster.create({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec})
    cluster.settle()
    assert sorted(pod["status"]["phase"] for pod in cluster.list("pods")) == ["Failed", "Pending"]


def test_an_inline_volume_waits_for_its_csi_driver(cluster: LocalCluster) -> None:
    for name, container in (("inline", MOUNT), ("persistent", MOUNT), ("unmounted", {})):
        create_pod(cluster, name, container, volumes=[{"name": "v", "csi": {"driver": f"{name}.example.com"}}])
    assert (phase_of(cluster, "inline"), phase_of(cluster, "unmounted")) == ("Pending", "Running")
    message = (
        'MountVolume.SetUp failed for volume "v" : kubernetes.io/csi: mounter.SetUpAt failed to get CSI client: '
        "driver name inline.example.com not found in the list of registered CSI drivers"
    )
    assert ("FailedMount", message) in events_of(cluster, "pod/inline")

    for name, mode in (("inline", "Ephemeral"), ("persistent", "Persistent")):
        driver = {"metadata": {"name": f"{name}.example.com"}, "spec": {"volumeLifecycleModes": [mode]}}
        cluster.create({"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", **driver})
    assert (phase_of(cluster, "inline"), phase_of(cluster, "persistent")) == ("Running", "Pending")


@pytest.mark.parametrize(
    ("fields", "problem"),
    integration_after_rows(
        2,
        [
            ({"accessModes": ["ReadWriteOncePod"]}, ""),
            ({"volumeMode": "Block"}, "rancher.io/local-path does not support block volume provisioning"),
            ({"accessModes": ["ReadWriteOnce", "ReadWriteMany"]}, "NodePath only supports ReadWriteOnce"),
            ({"accessModes": ["ReadOnlyMany"]}, "NodePath only supports ReadWriteOnce"),
            ({"selector": {"matchLabels": {"disk": "fast"}}}, "claim.Spec.Selector is not supported"),
        ],
    ),
)
def test_the_provisioner_of_kind_has_its_limits(cluster: LocalCluster, fields: Object, problem: str) -> None:
    metadata = {"name": "kind", "annotations": {IS_PROVISIONED_LOCALLY: "true"}}
    storage_class = {"kind": "StorageClass", "metadata": metadata, "provisioner": KIND_PROVISIONER}
    cluster.create({"apiVersion": "storage.k8s.io/v1", **storage_class})
    resources = {"requests": {"storage": "1Gi"}}
    spec = {"storageClassName": "kind", "accessModes": ["ReadWriteOnce"], "resources": resources, **fields}
    cluster.create({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec})
    cluster.settle()
    assert cluster.get("pvc/data")["status"]["phase"] == ("Pending" if problem else "Bound")
    assert problem in dict(events_of(cluster, "pvc/data")).get("ProvisioningFailed", "")


def test_only_realistic_delays_have_the_events_of_a_start(cluster: LocalCluster) -> None:
    create_pod(cluster, "web")
    assert events_of(cluster, "pod/web") == []
    with LocalCluster(time="manual", delays="realistic", version="1.34") as kube:
        create_pod(kube, "web")
        kube.advance(2)
        assert set(events_of(kube, "pod/web")) == {
            ("Pulled", 'Container image "app:v1" already present on machine'),
            ("Created", "Created container: c"),
            ("Started", "Started container c"),
        }
