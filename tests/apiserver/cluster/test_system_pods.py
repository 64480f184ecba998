"""The control plane's mirror pods in kube-system, as `apiserver up` creates them."""

from __future__ import annotations

import pytest

from apiserver.client import is_ready
from apiserver.cluster.system_pods import update_system_pods
from apiserver.testing.local_backend import LocalBackend

SYSTEM = "kube-system"
NAMES = ["etcd-m0", "kube-apiserver-node-0", "kube-controller-manager-node-0", "kube-scheduler-node-0"]


async def ready_pods(cluster: LocalBackend) -> list[str]:
    await update_system_pods(cluster.client())
    return [pod["metadata"]["name"] for pod in await cluster.objects.list("pods", namespace=SYSTEM) if is_ready(pod)]


@pytest.mark.integration
async def test_pods_show_which_components_run():
    async with LocalBackend(nodes=2) as cluster:
        await cluster.wait_ready()
        assert await ready_pods(cluster) == NAMES
        await cluster.client().raw("/kvcluster/scheduler/kill", method="POST")
        assert await ready_pods(cluster) == NAMES[:3]
        await cluster.client().raw("/kvcluster/scheduler/start", method="POST")
        assert await ready_pods(cluster) == NAMES
        await cluster.client().delete("pods", "etcd-m0", SYSTEM)
        assert await ready_pods(cluster) == NAMES


async def test_they_disturb_neither_their_node_nor_its_pods():
    async with LocalBackend(nodes=1) as cluster:
        await cluster.wait_ready()
        await update_system_pods(cluster.client())
        before = await cluster.objects.list("pods", namespace=SYSTEM)
        await cluster.fleet.node("node-0").drain()
        await update_system_pods(cluster.client())
        assert await cluster.objects.list("pods", namespace=SYSTEM) == before
