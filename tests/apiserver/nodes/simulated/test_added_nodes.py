"""Nodes that a test adds to a running cluster."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from apiserver.errors import StatusError
from tests.helpers.builders import pod

TAINT = {"key": "gpu", "value": "a100", "effect": "NoSchedule"}


@pytest.mark.kube(nodes=0, time="manual")
def test_the_first_node_of_a_cluster_has_its_taints_before_a_pod_is_scheduled(kube: LocalCluster):
    kube.apply([pod("plain"), pod("tolerant", tolerations=[{"key": "gpu", "operator": "Exists"}])])
    with pytest.raises(StatusError, match="effect"):
        kube.add_node("gpu", taints=[{"key": "gpu", "effect": "Sometimes"}])
    with pytest.raises(ValueError, match="unknown field 'val'"):
        kube.add_node("gpu", taints=[{"key": "gpu", "val": "a100", "effect": "NoSchedule"}])
    kube.add_node("gpu", taints=[TAINT])
    kube.wait("pod/tolerant", "Ready")
    assert kube.get("node/gpu")["spec"]["taints"] == [TAINT]
    assert "nodeName" not in kube.get("pod/plain")["spec"]


@pytest.mark.kube(nodes=0, time="manual")
def test_volumes_and_load_balancers_come_with_the_first_node(kube: LocalCluster):
    assert not kube.list("storageclasses")
    kube.add_node("first")
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    service = {"type": "LoadBalancer", "ports": [{"port": 80}]}
    kube.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim})
    kube.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": service})
    kube.apply(pod(volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]))
    kube.wait("pod/p", "Ready")
    assert kube.get("service/web")["status"]["loadBalancer"]["ingress"]


@pytest.mark.kube(nodes=0, time="manual")
def test_a_snapshot_keeps_the_first_node_of_a_cluster(kube: LocalCluster):
    empty = kube.snapshot()
    kube.add_node("first")
    kube.restore(kube.snapshot())
    kube.apply(pod())
    kube.wait("pod/p", "Ready")

    kube.restore(empty)
    assert not kube.list("nodes")
    kube.add_node("first")
