"""The objects that controllers write when a cluster starts.

The controllers call these functions. So does a fake cluster, whose controllers are dormant at its start
(apiserver/cluster/initial_state.py). This module therefore imports no controller.
"""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.semantics.volumes import LOCAL_PROVISIONER

ROOT_CA = "kube-root-ca.crt"
IS_DEFAULT = "storageclass.kubernetes.io/is-default-class"
KIND_PROVISIONER = "rancher.io/local-path"
"""The provisioner of kind's StorageClass. In its place, volume/local_provisioner.py rejects the same PVCs."""
CLASS_NAME = "standard"
NODE_CONTROLLER = "node-controller"
"""The component that reports the Events of the node lifecycle controller."""


def build_root_ca(namespace: str, certificate: str) -> api.ConfigMap:
    """Builds the ConfigMap with the CA certificate (PEM) for a namespace."""
    description = "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes clusters."  # noqa: E501
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {
            "name": ROOT_CA,
            "namespace": namespace,
            "annotations": {"kubernetes.io/description": description},
        },
        "data": {"ca.crt": certificate},
    }


def build_default_class() -> api.StorageClass:
    """Builds the default StorageClass, whose volumes volume/local_provisioner.py provisions."""
    return {
        "metadata": {"name": CLASS_NAME, "annotations": {IS_DEFAULT: "true"}},
        "provisioner": LOCAL_PROVISIONER,
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": True,
    }


def describe_registration(node: api.Node) -> tuple[str, str, str]:
    """Returns the type, reason and message of the Event that the node lifecycle controller has seen a node."""
    name = node["metadata"]["name"]
    return "Normal", "RegisteredNode", f"Node {name} event: Registered Node {name} in Controller"
