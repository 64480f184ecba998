"""Mirror pods for the control plane in kube-system, where tools look for them to check a cluster's health.

    etcd-m0  kube-apiserver-node-0  kube-controller-manager-node-0  kube-scheduler-node-0  kube-dns-node-0 (if it runs)

They look like kubeadm's static pods, but have no containers: kubelets and `kubectl drain` ignore them. They request no
resources, so that the scheduler treats their node like the others. The pod of a killed or paused component is not
Ready.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

from apiserver.client import MIRROR, Client, Object, ServerUnreachableError, is_deleting
from apiserver.errors import StatusError, ignoring
from apiserver.nodes.reports.pod_conditions import build_pod_conditions, preserve_timestamps
from apiserver.objects import api
from apiserver.objects.meta import format_time
from apiserver.objects.semantics.nodes import is_external_node
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

NAMESPACE = "kube-system"
CHECK_S = 5.0
"""The interval at which the pods are reconciled with the components.

Each check queries all members of the store, so a shorter one makes an idle cluster use more CPU.
"""
MIRROR_VALUE = "kvcluster"
"""The value of the mirror pod annotation that distinguishes these pods from the mirror pods of kubelets."""
HEALTHY_ROLES = ("leader", "follower", "learner")
DNS = "kube-dns"
CONTROL_PLANE_ROLE = "node-role.kubernetes.io/control-plane"


class SystemPod(NamedTuple):
    """A desired mirror pod. `component` is the name of its container, and `labels` follow kubeadm."""

    name: str
    component: str
    labels: dict[str, str]
    is_ready: bool


async def find_system_pods(client: Client, node_object: Object) -> list[SystemPod]:
    """Returns a desired pod for each current component. Raises StatusError."""
    state = await client.raw("/kvcluster/members")
    states = [(f"etcd-{member['name']}", "etcd", member["role"] in HEALTHY_ROLES) for member in state["members"]]
    node = node_object["metadata"]["name"]
    if len(states) == 1 and _is_control_plane(node_object):
        states = [(f"etcd-{node}", *states[0][1:])]  # as with kubeadm, which has one member on each such node
    components = {"kube-apiserver": "", "kube-controller-manager": "controllers", "kube-scheduler": "scheduler"}
    states += [(f"{name}-{node}", name, component not in state["stopped"]) for name, component in components.items()]
    pods = [
        SystemPod(name, component, {"component": component, "tier": "control-plane"}, is_healthy)
        for name, component, is_healthy in states
    ]
    with ignoring("NotFound"):
        service = await client.get("services", DNS, NAMESPACE)
        if not service["spec"].get("selector"):  # with a selector, it is the user's own DNS server, which has real pods
            pods.append(SystemPod(f"{DNS}-{node}", DNS, {"k8s-app": DNS}, is_ready=True))
    return pods


@asynccontextmanager
async def keep_system_pods(client: Client) -> AsyncIterator[None]:
    """Creates the mirror pods, and reconciles them periodically inside the block."""

    async def update() -> None:
        try:
            await update_system_pods(client)
        except (StatusError, ServerUnreachableError, OSError) as error:
            log.info("the pods of the control plane are not up to date: %s", error)

    async def update_periodically() -> None:
        while True:
            await unpatched.sleep(CHECK_S)
            await update()

    await update()
    async with Nursery() as nursery:
        nursery.start(update_periodically(), "pods of the control plane", is_daemon=True)
        yield


async def update_system_pods(client: Client) -> None:
    """Reconciles the mirror pods with the cluster's components once. Raises StatusError."""
    stored, _ = await client.list_all(api.PODS, NAMESPACE)
    existing = {
        pod["metadata"]["name"]: pod
        for pod in stored
        if (pod["metadata"].get("annotations") or {}).get(MIRROR) == MIRROR_VALUE
    }
    node = await _find_node(client, {pod["spec"]["nodeName"] for pod in existing.values()})
    if node is None:
        return  # the garbage collector deletes the pods with their node
    desired = await find_system_pods(client, node)
    for name, old in existing.items():
        if is_deleting(old) or name not in [wanted.name for wanted in desired]:
            with ignoring("NotFound"):
                await client.delete(api.PODS, name, NAMESPACE, grace_period_s=0)
    for system_pod in desired:
        pod = existing.get(system_pod.name)
        if pod is None or is_deleting(pod):
            pod = await client.create(api.PODS, _build(system_pod, node))
        before = pod.get("status") or {}
        status = _build_status(system_pod, pod, node)
        preserve_timestamps(status, before)
        if any(before.get(field) != value for field, value in status.items()):
            await client.patch_status(api.PODS, system_pod.name, {"status": status}, NAMESPACE, patch_type="merge")


async def _find_node(client: Client, present: set[str]) -> Object | None:
    """Returns one of the `present` nodes if it still exists. Otherwise lists all nodes, and returns the first.

    Nodes with the role of the control plane come before the others.
    """
    for name in present:
        with ignoring("NotFound"):
            return await client.get("nodes", name)
    nodes, _ = await client.list_all("nodes")
    # Skip external nodes, because a kubelet deletes mirror pods that it has not created.
    nodes = [node for node in nodes if not is_external_node(node)]
    nodes = list(filter(_is_control_plane, nodes)) or nodes
    return min(nodes, key=lambda node: (len(node["metadata"]["name"]), node["metadata"]["name"]), default=None)


def _is_control_plane(node: Object) -> bool:
    return CONTROL_PLANE_ROLE in (node["metadata"].get("labels") or {})


def _build(system_pod: SystemPod, node: Object) -> Object:
    owner = {"apiVersion": "v1", "kind": "Node", "name": node["metadata"]["name"], "uid": node["metadata"]["uid"]}
    container = {
        "name": system_pod.component,
        "image": MIRROR_VALUE,
        "resources": {"requests": {"cpu": "0", "memory": "0"}},
    }
    return {
        "metadata": {
            "name": system_pod.name,
            "namespace": NAMESPACE,
            "labels": system_pod.labels,
            "annotations": {MIRROR: MIRROR_VALUE},
            "ownerReferences": [{**owner, "controller": True}],
        },
        "spec": {
            "nodeName": node["metadata"]["name"],
            "hostNetwork": True,
            "priorityClassName": "system-node-critical",
            "tolerations": [{"operator": "Exists", "effect": "NoExecute"}],
            "containers": [container],
        },
    }


def _build_status(system_pod: SystemPod, pod: api.Pod, node: Object) -> api.PodStatus:
    created = pod["metadata"]["creationTimestamp"]
    stopped: api.ContainerState = {"waiting": {"reason": "Stopped", "message": "`apiserver start` starts it again"}}
    container: api.ContainerStatus = {
        "name": system_pod.component,
        "image": MIRROR_VALUE,
        "imageID": "",
        "ready": system_pod.is_ready,
        "started": system_pod.is_ready,
        "restartCount": 0,
        "state": {"running": {"startedAt": created}} if system_pod.is_ready else stopped,
    }
    unready = () if system_pod.is_ready else (system_pod.component,)
    addresses = [
        address["address"] for address in node["status"].get("addresses") or () if address["type"] == "InternalIP"
    ]
    ip_fields: api.PodStatus = (
        {"hostIP": addresses[0], "podIP": addresses[0], "podIPs": [{"ip": addresses[0]}]} if addresses else {}
    )
    now = format_time(unpatched.time())
    conditions = build_pod_conditions(pod, "Running", now, uninitialized=(), unready=unready)
    return {
        "phase": "Running",
        "startTime": created,
        "conditions": conditions,
        "containerStatuses": [container],
        **ip_fields,
    }
