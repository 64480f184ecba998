"""Sends the steps of a history to an API server, and plays the kubelet of its pods.

Each history has its own namespace, so many of them take their steps together. The kubelet backdates its timestamps, so that no
history waits for minReadySeconds or for the backoff of a Job.
"""

from __future__ import annotations

import copy
import itertools
import json
from collections import defaultdict
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from typing import Any

from apiserver.client import Client, Object, controller_of, is_deleting, is_finished
from apiserver.client.resources import path_of
from tests.apiserver.differential.histories.scenarios import Step
from tests.apiserver.differential.histories.states import (
    LABELS,
    ObjectsByKind,
    Observation,
    describe_pod,
    image_of,
    name_of,
    node_of_daemon,
    observe,
    reported_state,
    restarts_of,
)

CONTROLLERS = ("*", "-node-lifecycle-controller")
"""The nodes send no heartbeats."""
RESOURCES = {
    "Deployment": "apps/v1/deployments",
    "ReplicaSet": "apps/v1/replicasets",
    "StatefulSet": "apps/v1/statefulsets",
    "DaemonSet": "apps/v1/daemonsets",
    "ControllerRevision": "apps/v1/controllerrevisions",
    "Job": "batch/v1/jobs",
    "PodDisruptionBudget": "policy/v1/poddisruptionbudgets",
    "EndpointSlice": "discovery.k8s.io/v1/endpointslices",
    "Endpoints": "endpoints",
    "Service": "services",
    "Pod": "pods",
    "PersistentVolumeClaim": "persistentvolumeclaims",
    "ResourceQuota": "resourcequotas",
    "Event": "events",
    "Node": "nodes",
    "PersistentVolume": "persistentvolumes",
}
NAME = "w"
"""The name of the workload, and of its PDB, Service and quota."""
_LONG_AGO = "2020-01-01T00:00:00Z"
_EXIT_CODES = {"succeeded": 0, "failed": 1, "failed42": 42}
_VOLUME_SOURCES = {
    "hostPath": {"path": "/tmp/kvcluster-histories-no-such-directory"},  # kube-controller-manager really deletes it
    "nfs": {"server": "nfs.example.com", "path": "/"},
    "csi": {"driver": "csi.example.com", "volumeHandle": "a"},
}


class History:
    """One history in its namespace. The names of its nodes and PVs begin with that namespace and a dot.

    Attributes:
        spec: The workload's spec when it was last seen.
        seen: The observation after the last step.
        seen_before: The observation before that step.
        has_lost_a_pod: Whether any pod has vanished or finished so far.
        has_had_a_taken_name: Whether `has_a_taken_name` has been true after any step.
        verbs: The verbs of all steps so far.
    """

    def __init__(
        self, client: Client, now_s: Callable[[], float], namespace: str, kind: str, setup: dict[str, Any]
    ) -> None:
        self.namespace = namespace
        self.kind = kind
        self.setup = setup
        self.spec: Object = copy.deepcopy(setup[kind])
        self.seen = self.seen_before = Observation()
        self.has_lost_a_pod = False
        self.has_had_a_taken_name = False
        self.verbs: set[str] = set()
        self._client = client
        self._now_s = now_s
        self._response: int | None = None
        self._serials = itertools.count(1)

    async def prepare(self) -> None:
        """Creates everything but the workload."""
        await self._client.create("namespaces", {"metadata": {"name": self.namespace}})
        for number in range(3 if self.kind == "DaemonSet" else 1):
            name = f"{self.namespace}.{number}"
            await self._client.create("nodes", {"metadata": {"name": name}})
            await self._set_node(name, "plain")
        if self.kind == "DaemonSet":
            self.spec["template"]["spec"]["nodeSelector"] = {"for": self.namespace}
        else:
            self.spec["template"]["spec"]["nodeName"] = f"{self.namespace}.0"
        for template in self.spec.get("volumeClaimTemplates", ()):
            template["spec"]["selector"] = {"matchLabels": {"for": self.namespace}}
        for kind in ("PodDisruptionBudget", "Service", "ResourceQuota"):
            if kind in self.setup:
                await self._create(kind, self.setup[kind])
        for arguments in self.setup.get("PersistentVolume", ()):
            await self._add_volume(*arguments)

    def see(self, objects: ObjectsByKind) -> None:
        self.seen_before, self.seen = self.seen, observe(self.kind, objects, self._response)
        remaining = {pod["metadata"]["uid"] for pod in objects["Pod"] if not is_finished(pod)}
        if any(pod["metadata"]["uid"] not in remaining for pod in self.seen_before.objects["Pod"]):
            self.has_lost_a_pod = True
        if self.seen.workload:
            self.spec = self.seen.workload["spec"]
        self.has_had_a_taken_name = self.has_had_a_taken_name or self.has_a_taken_name

    @property
    def has_a_taken_name(self) -> bool:
        """Whether the workload is a StatefulSet, and a pod that it does not control has the name of one of its pods."""
        if self.kind != "StatefulSet" or not self.seen.workload:
            return False
        first = (self.spec.get("ordinals") or {}).get("start", 0)
        names = {f"{NAME}-{first + number}" for number in range(self.spec["replicas"])}
        for pod in self.seen.objects["Pod"]:
            owner_uid = (controller_of(pod) or {}).get("uid")
            if name_of(pod) in names and owner_uid != self.seen.workload["metadata"]["uid"]:
                return True
        return False

    async def play(self, step: Step) -> None:
        self._response = None
        self.verbs.add(step[0])
        match step:
            case ["create"]:
                spec = copy.deepcopy(self.spec)
                if self.kind == "Job":  # the server has generated these for the previous Job
                    spec.pop("selector", None)
                    spec["template"]["metadata"] = {"labels": LABELS}
                await self._create(self.kind, spec)
            case ["patch", spec]:
                self._response = await self._send("PATCH", self.kind, NAME, {"spec": spec})
            case ["remove", policy]:
                self._response = await self._send("DELETE", self.kind, NAME, {"propagationPolicy": policy})
            case ["progress"]:
                await self._progress()
            case ["kubelet", description, state]:
                await self._report(self.seen.pods[description], state)
            case ["relabel", description]:
                pod = self.seen.pods[description]
                labels = {"app": "other"} if pod["metadata"]["labels"]["app"] == LABELS["app"] else LABELS
                await self._send("PATCH", "Pod", name_of(pod), {"metadata": {"labels": labels}})
            case ["delete" | "evict" as verb, description]:
                self._response = await self._remove_pod(self.seen.pods[description], is_eviction=verb == "evict")
            case ["node", description, state]:
                await self._set_node(self.seen.nodes[description], state)
            case ["quota", pods]:
                self._response = await self._send("PATCH", "ResourceQuota", NAME, {"spec": {"hard": {"pods": pods}}})
            case ["add-volume", *arguments]:
                await self._add_volume(*arguments)
            case ["patch-volume", name, spec]:
                self._response = await self._send("PATCH", "PersistentVolume", name, {"spec": spec})
            case ["delete-volume", name]:
                self._response = await self._send("DELETE", "PersistentVolume", name)
            case ["delete-claim", name]:
                self._response = await self._send("DELETE", "PersistentVolumeClaim", name)
            case _:
                raise ValueError(f"unknown step {step}")

    async def end_backoffs(self, step: Step) -> None:
        """Wakes a workload that may have been denied a pod. Its controller retries ever more slowly, here as upstream."""
        has_quota = "ResourceQuota" in self.setup
        # A StatefulSet's pod also waits for a terminating PVC, and for an orphan that has its name.
        may_wait = "PersistentVolume" in self.setup or (self.kind == "StatefulSet" and self.mentions(step, "orphan"))
        if has_quota and self.kind == "Deployment":
            for replica_set in (await self._client.list(RESOURCES["ReplicaSet"], self.namespace))["items"]:
                await self.wake("ReplicaSet", name_of(replica_set))
        elif has_quota or may_wait:
            await self.wake(self.kind)

    def mentions(self, step: Step, word: str) -> bool:
        """Returns whether a word is in the step that was just played, or in the description of a pod before it."""
        return any(word in str(each) for each in (*step, *self.seen.pods))

    async def wake(self, kind: str, name: str = NAME) -> None:
        """Makes a controller reconcile an object, if that exists."""
        serial = str(next(self._serials))
        await self._send("PATCH", kind, name, {"metadata": {"annotations": {"wake": serial}}})

    async def recount_quota(self) -> None:
        """Makes the quota controller count again, as it does every five minutes. It reacts only to a change of a limit."""
        hard = {"services.nodeports": next(self._serials)}
        await self._send("PATCH", "ResourceQuota", NAME, {"spec": {"hard": hard}})

    async def _send(self, method: str, kind: str, name: str, body: Object | None = None, subresource: str = "") -> int:
        """Sends a request without retries, and returns its status code."""
        if kind == "PersistentVolume":
            path = path_of(RESOURCES[kind], None, f"{self.namespace}.{name}")
        else:
            path = path_of(RESOURCES[kind], self.namespace, name, subresource)
        headers = [("Content-Type", "application/merge-patch+json" if method == "PATCH" else "application/json")]
        payload = json.dumps(body).encode() if body else b""
        return (await self._client.transport.request(method, path, headers=headers, body=payload)).status

    async def _create(self, kind: str, spec: Object) -> None:
        await self._client.create(RESOURCES[kind], {"metadata": {"name": NAME}, "spec": spec}, self.namespace)

    async def _add_volume(self, name: str, size: str, policy: str, source: str) -> None:
        metadata = {"name": f"{self.namespace}.{name}", "labels": {"for": self.namespace}}
        spec = {
            "capacity": {"storage": size},
            "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": policy,
            source: _VOLUME_SOURCES[source],
        }
        await self._client.create(RESOURCES["PersistentVolume"], {"metadata": metadata, "spec": spec})

    async def _set_node(self, name: str, state: str) -> None:
        """Makes a node "plain", "unselected" by the DaemonSet, or tainted with "NoSchedule"."""
        labels = {"state": state, "for": None if state == "unselected" else self.namespace}
        taints = [{"key": "k", "effect": state}] if state == "NoSchedule" else None
        await self._client.patch("nodes", name, {"metadata": {"labels": labels}, "spec": {"taints": taints}})

    async def _remove_pod(self, pod: Object, is_eviction: bool) -> int:
        if self.kind == "Job":
            if not is_finished(pod):
                await self._report(pod, "unready")  # backdates the failure
        elif is_eviction:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name_of(pod)}}
            return await self._send("POST", "Pod", name_of(pod), eviction, "eviction")
        return await self._send("DELETE", "Pod", name_of(pod))

    # The kubelet ------------------------------------------------------------------------------------------------------

    async def _progress(self) -> None:
        """Does what healthy kubelets would do next: they remove terminating pods, or else make pods available.

        The controllers react between these writes, at random. So one step changes only pods of one image, in one way.
        """
        all_pods = sorted(self.seen.objects["Pod"], key=describe_pod)
        terminating = [pod for pod in all_pods if is_deleting(pod)]
        pods = terminating or [pod for pod in all_pods if reported_state(pod) in ("pending", "ready")]
        image = max(map(image_of, pods), default="")
        for pod in pods:
            if image_of(pod) != image:
                continue
            if not terminating:
                await self._report(pod, "available")
                continue
            if self.kind == "Job" and not is_finished(pod):
                await self._report(pod, "failed")
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
            await self._send("DELETE", "Pod", name_of(pod), options)

    async def _report(self, pod: Object, state: str) -> None:
        """Writes a pod's status. A "ready" pod has just become ready, and an "available" one has been ready for years."""
        identity = {"name": name_of(pod), "uid": pod["metadata"]["uid"]}  # a successor may have the same name
        if not pod["spec"].get("nodeName"):
            binding = {"apiVersion": "v1", "kind": "Binding", "metadata": identity}
            await self._send(
                "POST", "Pod", name_of(pod), binding | {"target": {"name": node_of_daemon(pod)}}, "binding"
            )

        is_ready = state in ("ready", "available")
        container = {"name": "c", "image": image_of(pod), "ready": is_ready, "restartCount": restarts_of(pod)}
        if state == "restarted":
            container["restartCount"] += 1
        if state in _EXIT_CODES:
            phase = "Succeeded" if state == "succeeded" else "Failed"
            container["state"] = {"terminated": {"exitCode": _EXIT_CODES[state], "finishedAt": _LONG_AGO}}
        else:
            phase = "Running"
            container["state"] = {"running": {}}
        since = _LONG_AGO
        if state == "ready":
            since = datetime.fromtimestamp(self._now_s(), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        address = pod["status"].get("podIP") or "10.200.{}.{}".format(*divmod(next(self._serials), 256))
        status = {
            "phase": phase,
            "message": state,
            "podIP": address,
            "podIPs": [{"ip": address}],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": since}],
            "containerStatuses": [container],
        }
        await self._send("PATCH", "Pod", name_of(pod), {"metadata": identity, "status": status}, "status")


async def observe_all(client: Client, histories: Iterable[History]) -> None:
    """Lists each kind once, and shows each history its objects. Of the Events, only warnings are read."""
    by_namespace: defaultdict[str, ObjectsByKind] = defaultdict(lambda: defaultdict(list))
    for kind, resource in RESOURCES.items():
        for obj in (await client.list(resource, field_selector="type=Warning" if kind == "Event" else ""))["items"]:
            subject = obj["involvedObject"] if kind == "Event" else obj["metadata"]
            namespace = subject.get("namespace") or subject["name"].partition(".")[0]
            by_namespace[namespace][kind].append(obj)
    for history in histories:
        history.see(by_namespace[history.namespace])
