"""The objects that `kubeadm join` needs: cluster-info, the kubelet configuration, and the RBAC rules for them.

    cluster-info, in kube-public    the address and the CA; world-readable, and signed with bootstrap tokens
    kubeadm-config, kubelet-config  read with a bootstrap token
    roles and bindings              the section "joining" of auth/bootstrap_policy.json

The objects are those that `kubeadm init phase bootstrap-token` and `upload-config` create, without default values.

Upstream: cmd/kubeadm/app/phases/bootstraptoken and cmd/kubeadm/app/phases/uploadconfig.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Iterator

from apiserver.features import current_features
from apiserver.objects.meta import Object
from apiserver.server.assembly.initial_objects import InitialObject, ServerNetwork, merge

POD_NETWORK = "10.128.0.0/9"


def node_join_objects(network: ServerNetwork, ca: bytes) -> Iterator[InitialObject]:
    """Yields the ConfigMaps that `kubeadm join` reads. `ca` is the CA that signed the serving certificate, in PEM."""
    host = f"[{network.host}]" if ":" in network.host else network.host
    server = {"certificate-authority-data": b64encode(ca).decode(), "server": f"https://{host}:{network.port}"}
    kubeconfig = {"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": server}]}
    networking = {
        "dnsDomain": "cluster.local",
        "podSubnet": POD_NETWORK,
        "serviceSubnet": ",".join(network.service_networks),
    }
    cluster = {
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "ClusterConfiguration",
        "clusterName": "kubernetes",
        "controlPlaneEndpoint": f"{host}:{network.port}",
        "kubernetesVersion": f"v{current_features().release}",
        "networking": networking,
    }
    kubelet = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {
            "anonymous": {"enabled": False},
            "webhook": {"enabled": True},
            "x509": {"clientCAFile": "/etc/kubernetes/pki/ca.crt"},
        },
        "authorization": {"mode": "Webhook"},
        "clusterDNS": [network.dns_address],
        "clusterDomain": "cluster.local",
        "rotateCertificates": True,
        "staticPodPath": "/etc/kubernetes/manifests",
    }
    yield _config_map("kube-public", "cluster-info", "kubeconfig", kubeconfig)
    yield _config_map("kube-system", "kubeadm-config", "ClusterConfiguration", cluster)
    yield _config_map("kube-system", "kubelet-config", "kubelet", kubelet)


def _config_map(namespace: str, name: str, key: str, value: Object) -> InitialObject:
    """Builds a ConfigMap with one key. The value is encoded as JSON, which is valid YAML."""
    obj = {"metadata": {"name": name, "namespace": namespace}, "data": {key: json.dumps(value, indent=2) + "\n"}}
    return InitialObject("", "configmaps", obj, merge)
