"""Plays a scenario on kube-apiserver and kube-scheduler, and records each decision with the state that it was based on.

A recording is a row [name, configuration, objects, events]. The events are, in their order:

    ["schedule", pod, decision]    see `Decision`
    ["set", node or pod]           the object was added or changed
    ["delete", pod]

Only one pod is pending at a time, and it is created when kube-scheduler has seen all earlier changes. No controllers or
kubelets run. The recorder gives each bound pod its own start time, so that no choice of victims is left to chance.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterable
from copy import deepcopy
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from apiserver.client import Client, Object, find_condition
from benchmarks.control_planes import kubernetes
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.scheduler.decisions import Decision
from tests.apiserver.differential.scheduler.kube_scheduler import LINE_TIMEOUT_S, Line, Log, kube_scheduler
from tests.apiserver.differential.scheduler.pods import LABELS, NAMESPACES
from tests.apiserver.differential.scheduler.scenarios import Scenario

MAX_ATTEMPTS = 5
"""How often a scenario is played if kube-scheduler reports an error.

If two pods in a row share an unbound PVC, the second binding may fail with a conflict. kube-scheduler then removes the
assumed pod from its node at an unknown time, so the recording is useless.
"""
_API_FLAGS = (
    # These plugins would need other objects or controllers, or would reject a priority or an overhead in a pod.
    "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition,Priority,RuntimeClass,"
    "StorageObjectInUseProtection,DefaultTolerationSeconds,ResourceQuota,LimitRanger,PodSecurity",
    "--enable-priority-and-fairness=false",
)
_SCHEDULER_FLAGS = [
    "--vmodule=schedule_one=10,default_preemption=5,preemption=5,executor=2,eventhandlers=4,binder=4",
    # Without these gates, a pod is not retried before its backoff has passed, and the victims are deleted before the pod's
    # condition is written. ../scheduler_queue compares the schedulers with the default gates.
    "--feature-gates=SchedulerPopFromBackoffQ=false,SchedulerAsyncPreemption=false",
]
_NO_RETRY = {"podInitialBackoffSeconds": 3600, "podMaxBackoffSeconds": 3600}
_BOUND = "Successfully bound pod to node"
_BINDING_VOLUMES = "BindPodVolumes"
_FAILED = "Updating pod condition and nominated node name"
_POLL_S = 0.005
_BARRIER = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"namespace": "default", "name": "barrier"},
    "spec": {"nodeName": "no-such-node", "containers": [{"name": "main", "image": "other"}]},
}
"""A pod that affects no decision. When kube-scheduler logs a change of it, it has seen all earlier changes of bound pods."""


async def record(scenarios: Iterable[Scenario]) -> AsyncIterator[list[Any]]:
    """Yields the recording of each scenario."""
    with kubernetes(*_API_FLAGS, only_api=True) as plane:
        async with plane.connect() as client:
            namespaces = []
            for name, labels in NAMESPACES.items():
                namespace = await client.create("namespaces", {"metadata": {"name": name, "labels": labels}})
                namespaces.append(_trimmed(namespace))
            await client.create("pods", _BARRIER, "default")
            for scenario in scenarios:
                for _ in range(MAX_ATTEMPTS):
                    recorder = Recorder(client, scenario)
                    objects, events = await recorder.play(plane.kubeconfig)
                    if not recorder.has_error:
                        break
                else:
                    raise RuntimeError(f"kube-scheduler reports an error for a pod in scenario {scenario.name}")
                yield [scenario.name, scenario.configuration, namespaces + objects, events]


def _resource_of(obj: Object) -> str:
    kind = obj["kind"].lower()
    plural = {"storageclass": "storageclasses", "csistoragecapacity": "csistoragecapacities"}.get(kind, f"{kind}s")
    return f"{obj['apiVersion']}/{plural}" if "/" in obj["apiVersion"] else plural


def _key(pod: Object) -> str:
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"


def _trimmed(obj: Object) -> Object:
    obj["metadata"].pop("managedFields", None)
    return obj


class Recorder:
    """Plays one scenario, and deletes its objects afterward."""

    def __init__(self, client: Client, scenario: Scenario) -> None:
        self._client = client
        self._scenario = scenario
        self._choices = Choices(f"changes in {scenario.name}")
        self._start_times = self._choices.sample(range(100_000), 1000)
        self._events: list[list[Any]] = []
        self._node_names = {obj["metadata"]["name"] for obj in scenario.objects if obj["kind"] == "Node"}
        self._pods: dict[str, Object] = {}  # those that are bound or nominated, by "namespace/name"
        self._is_barrier_needed = False
        self._log: Log

    @property
    def has_error(self) -> bool:
        return self._log.has_error

    async def play(self, kubeconfig: Path) -> tuple[list[Object], list[list[Any]]]:
        """Returns the objects at the start, and the events."""
        objects = [await self._create(obj) for obj in self._scenario.objects]
        async with kube_scheduler(kubeconfig, self._scenario.configuration | _NO_RETRY, _SCHEDULER_FLAGS) as self._log:
            await self._log.read_until("Add event for scheduled pod", pod=_key(_BARRIER))
            for step in self._scenario.steps:
                if step["kind"] == "Node":
                    await self._set_node(step)
                    continue
                decision = await self._schedule(step)
                if decision.victims and self._choices.chance(0.7):
                    await self._retry_preemptor(step, decision)
                if self._choices.chance(0.15):
                    await self._change_a_pod()
        everything = [*self._scenario.objects, *self._scenario.steps]
        collections = {(_resource_of(obj), obj["metadata"].get("namespace")) for obj in everything}
        for resource, namespace in collections:
            await self._client.delete_collection(resource, namespace, grace_period_s=0, propagation_policy="Background")
        return objects, self._events

    async def _create(self, obj: Object) -> Object:
        resource, metadata = _resource_of(obj), obj["metadata"]
        created = await self._client.create(resource, obj, metadata.get("namespace"))
        if obj["kind"] == "Pod":
            return await self._start(created)
        if "status" in obj and obj["kind"] != "Node":
            patch = {"status": obj["status"]}
            created = await self._client.patch_status(resource, metadata["name"], patch, metadata.get("namespace"))
        return _trimmed(created)

    # ---- changes ----

    async def _start(self, pod: Object) -> Object:
        """Sets the start time of a bound pod, as its kubelet would. Returns the changed pod."""
        start = datetime(2020, 1, 1, tzinfo=UTC) + timedelta(seconds=self._start_times.pop())
        patch = {"status": {"phase": "Running", "startTime": start.strftime("%Y-%m-%dT%H:%M:%SZ")}}
        started = await self._client.patch_status("pods", pod["metadata"]["name"], patch, pod["metadata"]["namespace"])
        self._pods[_key(pod)] = _trimmed(started)
        return started

    def _note_change(self, pod: Object) -> None:
        self._pods[_key(pod)] = _trimmed(pod)
        self._events.append(["set", pod])
        self._is_barrier_needed = True

    async def _delete(self, key: str) -> None:
        pod = self._pods.pop(key)
        await self._client.delete("pods", pod["metadata"]["name"], pod["metadata"]["namespace"], grace_period_s=0)
        self._events.append(["delete", pod])
        self._is_barrier_needed = True

    async def _change_a_pod(self) -> None:
        """Deletes a bound pod at once or gracefully, or changes a label."""
        bound = [pod for pod in self._pods.values() if pod["spec"].get("nodeName")]
        if not bound:
            return
        pod = self._choices.choice(bound)
        name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        change = self._choices.weighted({"delete": 3, "terminate": 1, "label": 1})
        if change == "delete":
            await self._delete(_key(pod))
        elif change == "terminate":
            await self._client.delete("pods", name, namespace)
            self._note_change(await self._client.get("pods", name, namespace))
        elif "ownerReferences" not in pod["metadata"]:  # the pods of one controller keep equal labels
            patch = {"metadata": {"labels": {"app": self._choices.choice(LABELS["app"])}}}
            self._note_change(await self._client.patch("pods", name, patch, namespace))

    async def _set_node(self, node: Object) -> None:
        """Adds the node, or gives its labels and spec to the existing node of that name."""
        name = node["metadata"]["name"]
        if name in self._node_names:
            current = await self._client.get("nodes", name)
            current["metadata"] |= {
                "labels": node["metadata"]["labels"],
                "annotations": {"step": str(len(self._events))},
            }
            stored = await self._client.update("nodes", current | {"spec": node["spec"]})
        else:
            self._node_names.add(name)
            stored = await self._client.create("nodes", node)
        self._events.append(["set", _trimmed(stored)])
        await self._log.read_until("Add event for node", "Update event for node", node=name)

    # ---- decisions ----

    async def _retry_preemptor(self, pod: Object, decision: Decision) -> None:
        """Lets a nominated pod try again, mostly after its victims are gone. It is created again, to skip its backoff."""
        await self._delete(_key(pod))
        if self._choices.chance(0.75):
            for victim in decision.victims:
                await self._delete(victim)
        again = deepcopy(pod)
        again["metadata"]["name"] += "-again"
        await self._schedule(again, decision.nominated)

    async def _schedule(self, pod: Object, nominated: str = "") -> Decision:
        client, name, namespace = self._client, pod["metadata"]["name"], pod["metadata"]["namespace"]
        if self._is_barrier_needed:
            self._is_barrier_needed = False
            patch: Object = {"metadata": {"annotations": {"step": f"{self._scenario.name} {len(self._events)}"}}}
            await client.patch("pods", "barrier", patch, "default")
            await self._log.read_until("Update event for scheduled pod", pod=_key(_BARRIER))

        # The status of a new pod is dropped, so a gate holds the pod until it has its nomination.
        if nominated:
            pod["spec"]["schedulingGates"] = [{"name": "example.com/nomination"}]
        created = await client.create("pods", pod, namespace)
        if nominated:
            await client.patch_status("pods", name, {"status": {"nominatedNodeName": nominated}}, namespace)
            created = await client.patch("pods", name, {"spec": {"schedulingGates": None}}, namespace)

        lines = await self._log.read_until(_BOUND, _BINDING_VOLUMES, _FAILED, pod=_key(pod))
        # kube-scheduler 1.37 logs the same message without a condition when it nominates a node before it binds volumes.
        if lines[-1].message == _FAILED and "conditionType" not in lines[-1].values:
            lines += await self._log.read_until(_BOUND, _BINDING_VOLUMES, _FAILED, pod=_key(pod))
        if lines[-1].message == _FAILED:
            decision = await self._read_failure(created, lines)
        else:
            decision = Decision(node=lines[-1].values["node"], scores=_scores(lines))
        self._events.append(["schedule", _trimmed(created), decision._asdict()])

        if lines[-1].message == _BOUND:
            self._note_change(await self._start(created))
        elif decision.nominated:
            await self._note_preemption(_key(pod))
        elif not decision.node:
            await client.delete("pods", name, namespace)
            self._events.append(["delete", created])
        return decision

    async def _read_failure(self, pod: Object, lines: list[Line]) -> Decision:
        async with asyncio.timeout(LINE_TIMEOUT_S):
            while True:
                current = await self._client.get("pods", pod["metadata"]["name"], pod["metadata"]["namespace"])
                condition = find_condition(current, "PodScheduled")
                if condition is not None and condition["reason"] != "SchedulingGated":
                    break
                await asyncio.sleep(_POLL_S)
        candidates: dict[str, list[str]] = {}
        victims = []
        for message, values in lines:
            if message == "Pod is a potential preemption victim on node":
                candidates.setdefault(values["node"], []).append(values["pod"])
            elif message == "Pods are potential preemption victims on node":  # 1.37 lists them in one line
                names = [
                    f"{pod['namespace']}/{pod['name']}" if isinstance(pod, dict) else pod
                    for pod in json.loads(values["pods"])
                ]
                candidates.setdefault(values["node"], []).extend(names)
            elif message == "Preemptor Pod preempted victim Pod":
                victims.append(values["victim"])
        return Decision(
            message=condition["message"],
            nominated=current["status"].get("nominatedNodeName", ""),
            victims=sorted(victims),
            candidates={node: sorted(pods) for node, pods in candidates.items()},
        )

    async def _note_preemption(self, preemptor: str) -> None:
        """Records the nomination, the terminating victims, and the pods of lower priority that lost their nominations."""
        for pod in (await self._client.list("pods"))["items"]:
            known = self._pods.get(_key(pod))
            is_changed = (
                known is not None and known["metadata"]["resourceVersion"] != pod["metadata"]["resourceVersion"]
            )
            if is_changed or _key(pod) == preemptor:
                self._note_change(pod | {"kind": "Pod"})


def _scores(lines: list[Line]) -> dict[str, dict[str, int]]:
    scores: dict[str, dict[str, int]] = {}
    for message, values in lines:
        if message == "Plugin scored node for pod":
            scores.setdefault(values["node"], {})[values["plugin"]] = int(values["score"])
    return scores
