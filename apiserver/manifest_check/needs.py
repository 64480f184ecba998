"""What workloads need of a cluster beyond the check's own nodes, such as a node pool, a GPU or another scheduler.

Such a need is no mistake of a manifest, so it is a warning. The check adds a node that meets it, as a cluster autoscaler would.
The pods then run, and their other mistakes show. A pod that fits not even on its own node stays a problem.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import batched
from typing import Any

from apiserver.client import Client, Object, find_condition
from apiserver.diagnosis.loading import diagnose_object
from apiserver.diagnosis.verdicts import Problem, Severity
from apiserver.errors import StatusError
from apiserver.objects import api

DEFAULT_SCHEDULER = "default-scheduler"
MAX_ADDED_NODES = 100
"""Beyond this many, pods stay pending, with the same warning."""
PODS_PER_NODE = 100
"""A node has room for 110, of which DaemonSets take some."""
PLENTY = "100T"
"""The amount of each resource on an added node."""
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_LABELS = re.compile("didn't match Pod's node affinity/selector")
_RESOURCE = re.compile(r"Insufficient ([\w./-]*\w)")
_APART = re.compile("anti-affinity rules|topology spread constraints|have free ports")
_ROOM = re.compile("Too many pods")
_NEEDS = (_LABELS, _RESOURCE, _APART, _ROOM)

AddNode = Callable[..., Awaitable[object]]
"""The signature of `LocalBackend.add_node`."""


class Needs:
    """The needs that the pods of one check have shown."""

    def __init__(self, client: Client, add_node: AddNode) -> None:
        self._client = client
        self._add_node = add_node
        self._added_nodes: list[tuple[str, dict[str, str]]] = []  # the UID of each node's workload, and its labels
        self._seen: set[str] = set()  # the UIDs of pods
        self._served: set[str] = set()  # those that have got a node of their own
        self._needs: defaultdict[str, dict[str, None]] = defaultdict(dict)  # by the UID of each pod and of its owners

    def describe(self, uid: str) -> str:
        """Returns the warning for a pod or a workload, or ""."""
        needs = self._needs.get(uid)
        return f"it needs {', and '.join(needs)}" if needs else ""

    async def leave_out(self, problems: Iterable[Problem]) -> list[Problem]:
        """Returns the problems that are not just needs. A need must not hide what is wrong with a pod that has found a node."""
        kept = []
        for problem in problems:
            if not self._explains(problem):
                kept.append(problem)
            elif placed := next((pod for pod in problem.pods if pod["spec"].get("nodeName")), None):
                diagnosis = await diagnose_object(self._client, "Pod", placed)
                kept += [
                    problem._replace(obstacle=cause.obstacle.inherited(problem.obstacle.summary))
                    for cause in diagnosis.select(Severity.PROBLEM)
                ]
        return kept

    def _explains(self, problem: Problem) -> bool:
        """Returns whether a problem is only a need for which no node was added."""
        if not self.describe(problem.object["metadata"]["uid"]):
            return False
        if not _is_need(problem.message, problem.obstacle.source):
            return False
        return not any(
            pod["metadata"]["uid"] in self._served for pod in (*problem.obstacle.pods, problem.obstacle.source)
        )

    async def provide(self) -> None:
        """Notes the needs of the new pods, and adds nodes for them."""
        pods: list[Object] = (await self._client.list_all("pods", field_selector="spec.nodeName="))[0]
        pods += (
            await self._client.list_all(
                "pods", field_selector=f"spec.schedulerName!={DEFAULT_SCHEDULER},spec.nodeName!="
            )
        )[0]
        groups: defaultdict[str, list[Object]] = defaultdict(list)
        for pod in pods:
            uid = pod["metadata"]["uid"]
            if uid not in self._seen and any(_list_needs(pod)):
                groups[next(_list_owners(pod), uid)].append(pod)
        if not groups:
            return

        owners: dict[str, Any] = {}
        for resource in (api.REPLICA_SETS, api.JOBS):
            owners |= {obj["metadata"]["uid"]: obj for obj in (await self._client.list_all(resource))[0]}
        for owner, group in groups.items():
            for uid in (owner, *(_list_owners(owners[owner]) if owner in owners else ())):
                self._needs[uid] |= dict.fromkeys(_list_needs(group[0]))
            pending = [pod for pod in group if _is_need(_find_rejection(pod), pod)]
            self._seen.update(pod["metadata"]["uid"] for pod in pending)
            # The pods of a DaemonSet cannot move. It gets one node, so that one more pod of it runs there.
            movable = [pod for pod in pending if not _is_pinned(pod)]
            has_node = any(uid == owner for uid, _ in self._added_nodes)
            await self._add_nodes(owner, movable if movable or has_node else pending[:1])

    async def _add_nodes(self, owner: str, pods: list[Object]) -> None:
        """Adds nodes for pods of one workload."""
        if not pods:
            return
        for batch in batched(pods, 1 if _must_be_apart(pods[0]) else PODS_PER_NODE, strict=False):
            if len(self._added_nodes) == MAX_ADDED_NODES:
                return
            name = f"added-{len(self._added_nodes) + 1}"
            labels = self._spread_labels(owner, batch[0], name)
            self._added_nodes.append((owner, labels))
            capacity = dict.fromkeys({"cpu", "memory", *_list_resources(batch[0])}, PLENTY)
            with suppress(StatusError, ValueError):  # a policy of the manifests may reject the node
                await self._add_node(name, labels=labels, capacity=capacity, taints=None)
                self._served.update(pod["metadata"]["uid"] for pod in batch if not _is_pinned(pod))

    def _spread_labels(self, owner: str, pod: Object, node_name: str) -> dict[str, str]:
        """Returns the labels of a pod's new node. For example, pods that need a zone each take the allowed zones in turn."""
        labels, allowed = _choose_labels(pod), _find_allowed_values(pod)
        for key in _list_topology_keys(pod):
            of_owner = Counter(added.get(key) for uid, added in self._added_nodes if uid == owner)
            of_all = Counter(added.get(key) for _, added in self._added_nodes)
            values = allowed.get(key) or [labels.get(key, node_name)]
            labels[key] = min(values, key=lambda value: (of_owner[value], of_all[value]))  # noqa: B023 - called at once
        return labels


def list_schedulers(value: Any) -> Iterator[str]:
    """Yields the schedulers that the pods and pod templates in a manifest name."""
    if isinstance(value, dict):
        if isinstance(name := value.get("schedulerName"), str) and name and "containers" in value:
            yield name
        value = list(value.values())
    if isinstance(value, list):
        for member in value:
            yield from list_schedulers(member)


def _find_rejection(pod: Object) -> str:
    """Returns why the scheduler has found no node for a pod, or ""."""
    scheduled = find_condition(pod, "PodScheduled") or {}
    return str(scheduled.get("message", "")) if scheduled.get("status") == "False" else ""


def _is_need(message: str, source: Mapping[str, Any]) -> bool:
    """Returns whether other nodes would remove a rejection.

    A DaemonSet has a pod on every node. So more nodes do not resolve its conflict with another pod, such as one over a hostPort.
    """
    if _APART.search(message) and _is_pinned(source):
        return False
    return any(need.search(message) for need in _NEEDS)


def _list_needs(pod: Object) -> Iterator[str]:
    rejection = _find_rejection(pod)
    if (scheduler := pod["spec"].get("schedulerName", DEFAULT_SCHEDULER)) != DEFAULT_SCHEDULER:
        yield f"the scheduler {scheduler}"
    if _LABELS.search(rejection) and not _is_pinned(pod):
        labels = ",".join(f"{key}={value}" for key, value in _choose_labels(pod).items())
        yield f"a node with the labels {labels}" if labels else "a node that matches its node affinity"
    if resources := sorted(set(_RESOURCE.findall(rejection))):
        yield f"nodes with more {' and '.join(resources)}"
    if _APART.search(rejection) and not _is_pinned(pod):
        yield "more nodes, to keep pods apart"
    if _ROOM.search(rejection):
        yield "more nodes, for the number of its pods"


def _list_owners(obj: Object) -> Iterator[str]:
    return (owner["uid"] for owner in obj["metadata"].get("ownerReferences") or ())


def _list_node_terms(pod: Mapping[str, Any]) -> list[Object]:
    affinity = (pod["spec"].get("affinity") or {}).get("nodeAffinity") or {}
    return (affinity.get(_REQUIRED) or {}).get("nodeSelectorTerms") or []


def _is_pinned(pod: Mapping[str, Any]) -> bool:
    """Returns whether a pod names its node, as that of a DaemonSet does."""
    return any(term.get("matchFields") for term in _list_node_terms(pod))


def _choose_labels(pod: Object) -> dict[str, str]:
    """Returns labels that satisfy the pod's nodeSelector, and the first term of its node affinity."""
    labels = {}
    for term in _list_node_terms(pod)[:1]:
        for expression in term.get("matchExpressions") or ():
            key, operator, value = expression["key"], expression["operator"], (expression.get("values") or ["true"])[0]
            if operator in ("In", "Exists"):
                labels[key] = value
            elif operator == "NotIn":
                labels.setdefault(key, "other")
            elif operator in ("Gt", "Lt") and value.isdecimal():
                labels[key] = str(int(value) + (1 if operator == "Gt" else -1))
    labels |= {key: values[0] for key, values in _find_allowed_values(pod).items() if values}
    return labels | dict(pod["spec"].get("nodeSelector") or {})


def _find_allowed_values(pod: Object) -> dict[str, list[str]]:
    """Returns the values that a node may have, for each label in the pod's nodeSelector or in an `In` of its first term."""
    expressions = [each for term in _list_node_terms(pod)[:1] for each in term.get("matchExpressions") or ()]
    allowed = {key: [value] for key, value in (pod["spec"].get("nodeSelector") or {}).items()}
    for expression in expressions:
        if expression["operator"] == "In":
            key, values = expression["key"], expression["values"]
            allowed[key] = [value for value in allowed.get(key, values) if value in values]
    for expression in expressions:
        if expression["operator"] == "NotIn" and (key := expression["key"]) in allowed:
            allowed[key] = [value for value in allowed[key] if value not in expression["values"]]
    return allowed


def _list_topology_keys(pod: Object) -> list[str]:
    terms = ((pod["spec"].get("affinity") or {}).get("podAntiAffinity") or {}).get(_REQUIRED) or []
    constraints = pod["spec"].get("topologySpreadConstraints") or []
    return [each["topologyKey"] for each in (*terms, *constraints) if each.get("whenUnsatisfiable") != "ScheduleAnyway"]


def _list_containers(pod: Object) -> Iterable[Object]:
    return *pod["spec"]["containers"], *(pod["spec"].get("initContainers") or ())


def _must_be_apart(pod: Object) -> bool:
    has_host_port = any(port.get("hostPort") for each in _list_containers(pod) for port in each.get("ports") or ())
    return has_host_port or bool(_list_topology_keys(pod))


def _list_resources(pod: Object) -> Iterator[str]:
    for container in _list_containers(pod):
        yield from (container.get("resources") or {}).get("requests") or {}
