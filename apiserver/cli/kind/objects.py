"""Makes the nodes and the initial objects of a fake cluster look like those of a kind cluster.

The workloads have the names, labels, tolerations and requests that tests look for. They run nothing: the fake cluster does
the work of CoreDNS, kube-proxy, kindnet and the provisioner itself, as far as it does it at all.

Upstream: pkg/build/nodeimage (const_cni.go, const_storage.go) and pkg/cluster/internal/create/actions in kind, and the phases
mark-control-plane and addon of kubeadm.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_network

from apiserver.cli.kind.config import CONTROL_PLANE, ClusterConfig, KindError, Node
from apiserver.cli.options import UpOptions
from apiserver.client import Client, Object, wait_for
from apiserver.cluster.system_pods import CONTROL_PLANE_ROLE
from apiserver.cluster.system_pods import NAMESPACE as SYSTEM
from apiserver.controllers.initial_objects import (
    CLASS_NAME,
    IS_DEFAULT,
    KIND_PROVISIONER,
)
from apiserver.diagnosis.readiness import describe_unready_state
from apiserver.errors import ignoring
from apiserver.features import RELEASES
from apiserver.nodes.simulated.annotations import SIMULATE
from apiserver.nodes.simulated.containers.node_images import add_loaded_images
from apiserver.objects import api
from apiserver.objects.semantics.volumes import IS_PROVISIONED_LOCALLY

STORAGE = "local-path-storage"
DEPLOYMENTS, DAEMON_SETS = "apps/v1/deployments", "apps/v1/daemonsets"
NO_LOAD_BALANCERS = "node.kubernetes.io/exclude-from-external-load-balancers"
CLOUD_LABELS = (
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "node.kubernetes.io/instance-type",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "beta.kubernetes.io/instance-type",
)
"""The labels that our nodes have, and that kind's nodes lack, because kind has no cloud provider."""
CONTROL_PLANE_TAINT = {"key": CONTROL_PLANE_ROLE, "effect": "NoSchedule"}
KIND_IMAGE_TAG = "v20251212-v0.29.0-alpha-105-g20ccfc88"
COREDNS_IMAGE = "registry.k8s.io/coredns/coredns:v1.12.1"
"""That of kubeadm 1.34."""
PAUSE_IMAGE = "registry.k8s.io/pause:3.10"
"""The sandbox image, which every node of kind has before any `kind load`."""
DNS_ADDRESS_INDEX = 10
"""kubeadm gives the Service kube-dns the tenth address of the Services' network."""
NODE_NAME = re.compile(r"(?=.{1,63}$)([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.|$))+")
"""A DNS subdomain that is also a valid value of the label kubernetes.io/hostname."""


def check_nodes(config: ClusterConfig) -> None:
    """Raises KindError for a cluster name that kind accepts, but with which its nodes could never register."""
    for node in config.nodes:
        if not NODE_NAME.fullmatch(node.name):
            raise KindError(f'"{node.name}" is no valid node name: it must be a DNS name of at most 63 characters')


async def imitate_kind(client: Client, config: ClusterConfig, options: UpOptions) -> None:
    """Labels and taints the registered nodes, and creates kind's objects."""
    client = client.with_user_agent("kubeadm/kvcluster")
    for node in config.nodes:
        await _mark_node(client, node, config)
        if options.runtime.kind == "simulated":
            await add_loaded_images(client, node.name, [PAUSE_IMAGE])

    # The controller for volumes creates a StorageClass of this name once, before or after this point.
    while True:
        with ignoring("AlreadyExists"):
            await client.create(api.STORAGE_CLASSES, _build_storage_class())
            break
        await client.delete(api.STORAGE_CLASSES, CLASS_NAME)

    await client.create("namespaces", {"metadata": {"name": STORAGE}})
    if options.runtime.kind == "simulated":  # real nodes create this Service for their own DNS server
        await client.create("services", _build_dns_service(options.server.service_networks[0]))
    if options.runtime.kind == "cri":
        return  # these nodes would run the images, and the real kube-proxy and kindnet would change the host's network
    for resource, workload in _build_workloads(RELEASES[options.server.version]):
        spec = workload["spec"]["template"]["spec"]
        if options.runtime.kind == "process":
            spec["containers"][0]["command"] = ["sleep", "infinity"]
        account = {"name": spec["serviceAccountName"], "namespace": workload["metadata"]["namespace"]}
        await client.create("serviceaccounts", {"metadata": account})
        await client.create(resource, workload)


async def wait_ready(client: Client) -> None:
    """Waits until kind's workloads have all their pods."""
    for kind, resource in (("Deployment", DEPLOYMENTS), ("DaemonSet", DAEMON_SETS)):

        def are_ready(workloads: Collection[Object], kind: str = kind) -> bool:
            own = [workload for workload in workloads if workload["metadata"]["namespace"] in (SYSTEM, STORAGE)]
            return not any(describe_unready_state(kind, workload) for workload in own)

        await wait_for(client, resource, are_ready)


async def _mark_node(client: Client, node: Node, config: ClusterConfig) -> None:
    labels: dict[str, str | None] = dict.fromkeys(CLOUD_LABELS)
    spec: Object = {}
    if node.role == CONTROL_PLANE:
        labels[CONTROL_PLANE_ROLE] = ""
        if len(config.nodes) > 1:  # kind removes both from the only node of a cluster
            labels[NO_LOAD_BALANCERS] = ""
            spec["taints"] = [CONTROL_PLANE_TAINT]
    if not (await client.get("nodes", node.name))["spec"].get("providerID"):  # real nodes have one, which is immutable
        spec["providerID"] = f"kind://docker/{config.name}/{node.name}"
    patch = {"metadata": {"labels": {**labels, **node.labels}}, "spec": spec}
    await client.patch("nodes", node.name, patch, patch_type="merge")


def _build_storage_class() -> Object:
    return {
        "metadata": {"name": CLASS_NAME, "annotations": {IS_DEFAULT: "true", IS_PROVISIONED_LOCALLY: "true"}},
        "provisioner": KIND_PROVISIONER,
        "volumeBindingMode": "WaitForFirstConsumer",
        "reclaimPolicy": "Delete",
    }


def _build_dns_service(network: str) -> Object:
    labels = {"k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS"}
    return {
        "metadata": {"name": "kube-dns", "namespace": SYSTEM, "labels": labels},
        "spec": {
            "clusterIP": str(ip_network(network, strict=False)[DNS_ADDRESS_INDEX]),
            "selector": {"k8s-app": "kube-dns"},
            "ports": [
                {"name": "dns", "port": 53, "protocol": "UDP"},
                {"name": "dns-tcp", "port": 53, "protocol": "TCP"},
                {"name": "metrics", "port": 9153, "protocol": "TCP"},
            ],
        },
    }


def _build_workloads(release: str) -> Iterator[tuple[str, Object]]:
    """Yields each workload with its resource. `release` is that of Kubernetes, such as "1.34.3"."""
    on_every_node = {
        "hostNetwork": True,
        "priorityClassName": "system-node-critical",
        "tolerations": [{"operator": "Exists"}],
    }
    proxy = {"name": "kube-proxy", "image": f"registry.k8s.io/kube-proxy:v{release}"}
    yield DAEMON_SETS, _build_workload("kube-proxy", SYSTEM, {"k8s-app": "kube-proxy"}, proxy, on_every_node)

    limits = {"cpu": "100m", "memory": "50Mi"}
    network = {
        "name": "kindnet-cni",
        "image": f"docker.io/kindest/kindnetd:{KIND_IMAGE_TAG}",
        "resources": {"requests": limits, "limits": limits},
    }
    labels = {"app": "kindnet", "k8s-app": "kindnet", "tier": "node"}
    kindnet = _build_workload("kindnet", SYSTEM, labels, network, on_every_node)
    kindnet["spec"]["selector"] = {"matchLabels": {"app": "kindnet"}}
    yield DAEMON_SETS, kindnet

    dns = {
        "name": "coredns",
        "image": COREDNS_IMAGE,
        "resources": {"requests": {"cpu": "100m", "memory": "70Mi"}, "limits": {"memory": "170Mi"}},
        "ports": [
            {"name": "dns", "containerPort": 53, "protocol": "UDP"},
            {"name": "dns-tcp", "containerPort": 53, "protocol": "TCP"},
            {"name": "metrics", "containerPort": 9153, "protocol": "TCP"},
        ],
    }
    critical = {
        "priorityClassName": "system-cluster-critical",
        "tolerations": [{"key": "CriticalAddonsOnly", "operator": "Exists"}, CONTROL_PLANE_TAINT],
    }
    coredns = _build_workload("coredns", SYSTEM, {"k8s-app": "kube-dns"}, dns, critical)
    coredns["spec"]["replicas"] = 2
    yield DEPLOYMENTS, coredns

    name = "local-path-provisioner"
    provisioner = {"name": name, "image": f"docker.io/kindest/{name}:{KIND_IMAGE_TAG}"}
    spec = {"serviceAccountName": f"{name}-service-account", "tolerations": [CONTROL_PLANE_TAINT]}
    yield DEPLOYMENTS, _build_workload(name, STORAGE, {"app": name}, provisioner, spec)


def _build_workload(name: str, namespace: str, labels: Mapping[str, str], container: Object, spec: Object) -> Object:
    """Builds a Deployment or a DaemonSet with one container. `spec` has further fields of its pods."""
    pod_spec = {
        "containers": [container],
        "nodeSelector": {"kubernetes.io/os": "linux"},
        "serviceAccountName": name,
        **spec,
    }
    # The annotation states the outcome, so that the record of assumptions has only the user's own pods.
    pod_metadata = {"labels": labels, "annotations": {SIMULATE: "keep-running"}}
    return {
        "metadata": {"name": name, "namespace": namespace, "labels": labels},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": pod_metadata, "spec": pod_spec}},
    }
