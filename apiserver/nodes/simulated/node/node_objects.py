"""Builds the Node objects of simulated nodes. Pure functions.

Upstream: pkg/kubelet/kubelet_node_status.go.
"""

from __future__ import annotations

from collections.abc import Mapping

from apiserver.nodes.reports.node_conditions import build_node_conditions, kubelet_version
from apiserver.objects import api
from apiserver.objects.semantics.node_features import declared_features_status

CAPACITY = {
    "cpu": "8",
    "memory": "32Gi",
    "pods": "110",
    "ephemeral-storage": "100Gi",
    "hugepages-1Gi": "0",
    "hugepages-2Mi": "0",
}
ARCHITECTURE = "amd64"
ZONES = ("zone-a", "zone-b", "zone-c")


def build_node(name: str, index: int, labels: Mapping[str, str], pod_cidr: str) -> api.Node:
    """Builds the Node to register, without its status. `labels` are added to the default labels."""
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "annotations": {"node.alpha.kubernetes.io/ttl": "0"},
            "labels": {
                "beta.kubernetes.io/arch": ARCHITECTURE,
                "beta.kubernetes.io/os": "linux",
                "kubernetes.io/arch": ARCHITECTURE,
                "kubernetes.io/hostname": name,
                "kubernetes.io/os": "linux",
                "node.kubernetes.io/instance-type": "simulated",
                "topology.kubernetes.io/region": "region-1",
                "topology.kubernetes.io/zone": ZONES[index % len(ZONES)],
                **labels,
            },
        },
        "spec": {"podCIDR": pod_cidr, "podCIDRs": [pod_cidr]},
    }


def build_addresses(name: str, address: str) -> list[api.NodeAddress]:
    return [{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}]


def build_boot_id(index: int, reboots: int) -> str:
    return f"{reboots:016x}{index:016x}"


def build_status(
    name: str, index: int, capacity: Mapping[str, str], address: str, now_s: float, reboots: int = 0
) -> api.NodeStatus:
    """Builds the Node's status. `capacity` overrides and extends CAPACITY."""
    resources = {**CAPACITY, **capacity}
    handler: api.NodeRuntimeHandler = {"features": {"recursiveReadOnlyMounts": True, "userNamespaces": True}}
    # The IDs are derived from the node's index, so that they are the same in each run.
    identity = f"{index:032x}"
    return {
        "capacity": resources,
        "allocatable": dict(resources),
        "conditions": build_node_conditions(now_s),
        "addresses": build_addresses(name, address),
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
        "nodeInfo": {
            "machineID": identity,
            "systemUUID": f"{identity[:8]}-{identity[8:12]}-{identity[12:16]}-{identity[16:20]}-{identity[20:]}",
            "bootID": build_boot_id(index, reboots),
            "kernelVersion": "6.12.0-simulated",
            "osImage": "Simulated Linux",
            "containerRuntimeVersion": "simulated://1.0.0",
            "kubeletVersion": kubelet_version(),
            "kubeProxyVersion": "",
            "operatingSystem": "linux",
            "architecture": ARCHITECTURE,
        },
        "images": [{"names": ["registry.k8s.io/pause:3.10.1"], "sizeBytes": 318731}],
        "runtimeHandlers": [{"name": "", **handler}, {"name": "runc", **handler}],
        "features": {"supplementalGroupsPolicy": True},
        **declared_features_status(),
    }
