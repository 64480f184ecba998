"""Runs a scenario against any control plane with two simulated nodes, and summarizes its decisions.

A scenario has a namespace of its own. Its objects are compared at the end, and all events of controllers and the scheduler.
Names of generated objects, hashes and nodes are replaced by placeholders, so that two runs can be equal.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from textwrap import dedent
from typing import Any

import yaml

from apiserver.client import Client, Object, Objects, discover
from apiserver.errors import StatusError

QUIET_S = 4.0
"""How long a scenario goes on after its goal."""
LIMIT_S = 150.0
STEP_S = 0.5
KINDS = (
    "apps/v1/deployments", "apps/v1/replicasets", "apps/v1/statefulsets", "batch/v1/jobs", "pods", "persistentvolumeclaims",
    "endpoints", "policy/v1/poddisruptionbudgets",
)  # fmt: skip
"""What is described of a namespace."""
FIELDS = (
    "phase", "replicas", "readyReplicas", "availableReplicas", "updatedReplicas", "succeeded", "failed", "capacity",
    "accessModes", "expectedPods", "disruptionsAllowed",
)  # fmt: skip
"""What is described of a status, besides the conditions."""
HASH_LABELS = ("pod-template-hash", "controller-revision-hash")


class Player:
    """namespace: of the scenario. wait: lets time pass, in seconds."""

    def __init__(self, client: Client, namespace: str, wait: Callable[[float], Awaitable[Any]]) -> None:
        self.client, self.namespace, self.wait = client, namespace, wait
        self._others: list[tuple[str, str]] = []  # objects without a namespace

    async def create(self, manifests: str) -> None:
        """Creates objects, and reports their status if they have one."""
        discovery = await discover(self.client)
        for obj in yaml.safe_load_all(dedent(manifests)):
            served = discovery.find_kind(obj["apiVersion"].rpartition("/")[0], obj["kind"])
            assert served is not None
            if served.namespaced:
                obj["metadata"]["namespace"] = self.namespace
            else:
                self._others.append((served.name, obj["metadata"]["name"]))
            await self.client.create(served.name, obj)
            if "status" in obj:
                patch = {"status": obj["status"]}
                namespace = self.namespace if served.namespaced else None
                await self.client.patch_status(served.name, obj["metadata"]["name"], patch, namespace)

    async def change(self, resource: str, name: str, **spec: Any) -> None:
        await self.client.patch(resource, name, {"spec": spec}, self.namespace)

    async def delete(self, resource: str, name: str, propagation_policy: str = "Background") -> None:
        await self.client.delete(resource, name, self.namespace, propagation_policy=propagation_policy)

    async def until(self, resource: str, name: str, holds: Callable[[Object], Any]) -> None:
        """Lets time pass until this is true for the object; {} if it does not exist."""
        for _ in range(int(LIMIT_S / STEP_S)):
            found: Object = {}
            with suppress(StatusError):
                found = await self.client.get(resource, name, self.namespace)
            if holds(found):
                return
            await self.wait(STEP_S)
        raise AssertionError(f"{resource}/{name} did not reach the goal: {found}")

    @asynccontextmanager
    async def in_namespace(self) -> AsyncIterator[None]:
        """The namespace exists meanwhile."""
        await self.client.create("namespaces", {"metadata": {"name": self.namespace}})
        await self.until("serviceaccounts", "default", bool)
        try:
            yield
        finally:
            for resource, name in self._others:
                with suppress(StatusError):
                    await self.client.delete(resource, name)
            await self.client.delete("namespaces", self.namespace)

    async def play(self, scenario: Callable[[Player], Awaitable[None]]) -> list[str]:
        """Returns the decisions as sorted lines."""
        async with self.in_namespace():
            await scenario(self)
            await self.wait(QUIET_S)
            return await self._describe()

    async def _describe(self) -> list[str]:
        objects = [(await self.client.list_all(kind, self.namespace))[0] for kind in KINDS]
        events, _ = await self.client.list_all("events", self.namespace)
        text = _placeholders([obj for found in objects for obj in found], [event["involvedObject"] for event in events])
        lines = [text(line) for found in objects for obj in found for line in _lines(obj)]
        for resource, name in self._others:
            with suppress(StatusError):
                lines += _lines(await self.client.get(resource, name))
        lines += map(text, event_lines(events))
        return sorted(set(lines))


def event_lines(events: Objects) -> list[str]:
    """What the control plane says in these events, without those of nodes."""
    deciding = [event for event in events if (event.get("source") or {}).get("component") != "kubelet"]
    return [_event_line(event) for event in deciding if event.get("reportingComponent") != "kubelet"]


def _event_line(event: Object) -> str:
    about = event["involvedObject"]
    return f"{about['kind']} {about['name']}: {event['type']} {event['reason']}: {event['message']}"


def _lines(obj: Object) -> list[str]:
    metadata, status = obj["metadata"], obj.get("status") or {}
    what = f"{obj['kind']} {metadata['name']}"
    lines = [what, *(f"{what}: {field}={status[field]}" for field in FIELDS if status.get(field))]
    if obj["kind"] == "Deployment":
        lines.append(f"{what}: generation={metadata['generation']}")
    # The conditions of a pod are those of our simulated nodes, also in the recording.
    conditions = [] if obj["kind"] == "Pod" else status.get("conditions") or []
    for position, condition in enumerate(conditions):
        summary = f"{condition['type']}={condition['status']} {condition.get('reason', '')}"
        lines.append(f"{what}: conditions[{position}]: {summary}")
    for field in ("labels", "annotations"):
        if list(metadata.get(field, ())) != sorted(metadata.get(field, ())):
            lines.append(f"{what}: the {field} are not sorted")
    for taint in (obj.get("spec") or {}).get("taints") or ():
        lines.append(f"{what}: taint {taint['key']}:{taint['effect']}")
    for subset in obj.get("subsets") or ():
        ports = sorted(port["port"] for port in subset.get("ports") or ())
        lines.append(f"{what}: ports {ports} of {len(subset.get('addresses') or ())} pods")
    return lines


def _placeholders(objects: Objects, mentioned: Objects) -> Callable[[str], str]:
    """A function that replaces what differs in each run. mentioned: what events are about; it may be gone."""
    words: dict[str, str] = {}
    owners = {"HASH": None, **{each["name"]: None for each in mentioned if each["kind"] in ("Job", "ReplicaSet")}}
    for obj in objects:
        metadata = obj["metadata"]
        if metadata.get("generateName") and metadata["name"].startswith(metadata["generateName"]):
            words[metadata["name"]] = f"{metadata['generateName']}*"
        for label in HASH_LABELS:
            if value := (metadata.get("labels") or {}).get(label):
                words[value] = "HASH"
    generated = re.compile("|".join(map(re.escape, sorted(words, key=len, reverse=True))) or "$^")
    gone = re.compile(rf"\b((?:{'|'.join(map(re.escape, owners))})(?:-\d+)?)-[a-z0-9]{{5}}\b")

    def replace(text: str) -> str:
        for _ in range(2):  # a generated name contains a hash
            text = generated.sub(lambda found: words[found[0]], text)
        return re.sub(r"\bnode-\d+", "NODE", gone.sub(r"\1-*", text))

    return replace
