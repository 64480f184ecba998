"""Root cause analysis: explains why an object is not ready by following its dependencies.

    Ingress ─► Service ───────────────┐
    HorizontalPodAutoscaler ─┐        │
                     Job ────┤        ▼
    Deployment ─► ReplicaSet ┴─────► Pod ─► Node, PersistentVolumeClaim

The reported cause is that of the deepest dependency with a known reason. Its message comes from the scheduler, a
kubelet, a controller or an Event.

`kube.wait`, test failure reports and `apiserver why`, `top`, `try` and `up` all use this module.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping

from apiserver.client import Client, Object, controller_of, is_deleting, is_finished, resource_name
from apiserver.diagnosis.checks import CHECKS
from apiserver.diagnosis.conditions import explain_staleness, match_condition
from apiserver.diagnosis.dependents import EXPLAIN
from apiserver.diagnosis.known_objects import RESOURCES, WORKLOADS, KnownObjects
from apiserver.diagnosis.readiness import describe_unready_state, explain_pod
from apiserver.diagnosis.verdicts import NOT_OBSERVED, Diagnosis, Obstacle, Problem, Severity
from apiserver.errors import ServerUnreachableError, StatusError, ignoring
from apiserver.objects.meta import split_api_version
from apiserver.scheduler import Simulation

DEVICE_OBJECTS = ("resourceslices", "deviceclasses", "devicetaintrules", "resourceclaims")


class ReadinessExplainer:
    """Explains why objects are not ready. `objects` is keyed by kind as in RESOURCES; missing kinds are skipped."""

    def __init__(self, objects: Mapping[str, Collection[Object]]) -> None:
        self._known = KnownObjects(objects)

    def diagnose(self, uids: Collection[str] | None = None) -> Diagnosis:
        """Returns the problems and warnings. Omits Services and other dependents whose root cause is already reported.

        `uids` selects the objects to check. The default is all objects that no workload owns.
        """
        found, sources = [], set()
        for kind, obj in self._known:
            owner = controller_of(obj)
            is_created = owner is not None and owner["kind"] in WORKLOADS
            if is_created if uids is None else obj["metadata"]["uid"] not in uids:
                continue
            obstacle = self.explain(kind, obj)
            if obstacle is not None and (kind not in EXPLAIN or obstacle.source["metadata"]["uid"] not in sources):
                sources.add(obstacle.source["metadata"]["uid"])
                found.append(Problem(kind, obj, obstacle))
            found += [Problem(kind, obj, warning) for warning in self._check(kind, obj, Severity.WARNING)]
        return Diagnosis(found)

    def find_unready(self, uids: Collection[str] | None = None) -> list[Problem]:
        """Returns the objects of `diagnose` that are not ready."""
        return self.diagnose(uids).select(Severity.PROBLEM)

    def explain(self, kind: str, obj: Object) -> Obstacle | None:
        """Returns why an object is not ready; None if it is ready, or if nothing is known about it."""
        return self._explain_status(kind, obj) or next(iter(self._check(kind, obj, Severity.PROBLEM)), None)

    def _check(self, kind: str, obj: Object, severity: Severity) -> list[Obstacle]:
        if not _is_builtin_kind(kind, obj):
            return []
        return [each for check in CHECKS for each in check(self._known, kind, obj) if each.severity is severity]

    def _explain_status(self, kind: str, obj: Object) -> Obstacle | None:
        finalizers = obj["metadata"].get("finalizers")
        if is_deleting(obj) and finalizers:
            return Obstacle("it is being deleted", f"finalizers remain: {', '.join(finalizers)}", obj)
        if not _is_builtin_kind(kind, obj):
            return _explain_by_convention(obj)
        if kind == "Pod":
            obstacle = self._explain_pod(obj)
            return obstacle and obstacle._replace(pods=(obj,))
        if kind in EXPLAIN:
            return EXPLAIN[kind](self._known, self.explain, obj)
        return self._explain_workload(kind, obj)

    def _explain_workload(self, kind: str, obj: Object) -> Obstacle | None:
        state, metadata = describe_unready_state(kind, obj), obj["metadata"]
        if not state:
            return None
        cause = [found for each in self._known.children(obj) if (found := self.explain(*each)) and found.explanation]
        if cause:
            return cause[-1]._replace(state=state, pods=tuple(pod for each in cause for pod in each.pods))
        explanation = self._known.last_event(obj)
        observed = (obj.get("status") or {}).get("observedGeneration", 0)
        if not explanation and kind != "Job" and observed < metadata.get("generation", 0):
            explanation = NOT_OBSERVED
        return Obstacle(state, explanation, obj)

    def _explain_pod(self, pod: Object) -> Obstacle | None:
        state, namespace = describe_unready_state("Pod", pod), pod["metadata"]["namespace"]
        if not state:
            return None
        node = self._known.find("Node", "", pod["spec"].get("nodeName", ""))
        if node is not None and not is_finished(pod) and (cause := self.explain("Node", node)):
            return cause._replace(state=state, explanation=f"node/{node['metadata']['name']} is {cause}")
        explanation = explain_pod(pod, self._known.warnings(pod))
        for volume in pod["spec"].get("volumes") or ():
            name = (volume.get("persistentVolumeClaim") or {}).get("claimName", "")
            claim = self._known.find("PersistentVolumeClaim", namespace, name)
            if claim is not None and (cause := self.explain("PersistentVolumeClaim", claim)):
                return cause._replace(state=state, explanation=f"{explanation} persistentvolumeclaim/{name} is {cause}")
        return Obstacle(state, explanation, pod)


def _is_builtin_kind(kind: str, obj: Object) -> bool:
    """Whether the object's kind is in RESOURCES, and not a custom kind of the same name, such as Knative's Service."""
    if kind not in RESOURCES:
        return False
    return "apiVersion" not in obj or split_api_version(obj["apiVersion"])[0] == resource_name(RESOURCES[kind]).group


def _explain_by_convention(obj: Object) -> Obstacle | None:
    """Evaluates any object by its Ready and Available conditions, and by its observedGeneration."""
    conditions = [found for name in ("Ready", "Available") if (found := match_condition(obj, name))]
    for condition in conditions or [{}]:
        if stale := explain_staleness(obj, condition):
            return Obstacle(stale, "", obj)
        if condition and condition["status"].lower() != "true":
            return Obstacle(
                f"not {condition['type']}", str(condition.get("message") or condition.get("reason") or ""), obj
            )
    return None


async def load_explainer(client: Client, namespace: str | None = None) -> ReadinessExplainer:
    """Lists the objects of a cluster, or of one namespace plus the nodes. Skips resources that are not readable."""

    async def read(kind: str, resource: str) -> Collection[Object] | None:
        try:
            return (await client.list_all(resource, None if kind == "Node" else namespace))[0]
        except StatusError as error:
            if error.code not in (403, 404):
                raise
            return None

    found = await asyncio.gather(*(read(*item) for item in RESOURCES.items()))
    return ReadinessExplainer(
        {kind: objects for kind, objects in zip(RESOURCES, found, strict=True) if objects is not None}
    )


async def find_unready(
    client: Client, uids: Collection[str] | None = None, namespace: str | None = None
) -> list[Problem]:
    """Returns the unready objects, like ReadinessExplainer.find_unready, plus the devices that pods could not get."""
    found = (await load_explainer(client, namespace)).find_unready(uids)
    return [each._replace(obstacle=await _add_devices(client, each.obstacle)) for each in found]


async def explain(client: Client, kind: str, obj: Object) -> Obstacle | None:
    """Returns why one object is not ready; None if it is ready, or if nothing is known about it."""
    if kind == "Node" or kind not in EXPLAIN:
        obstacle_without_listing = ReadinessExplainer({}).explain(kind, obj)
        if obstacle_without_listing is None or kind == "Node":
            return obstacle_without_listing  # skips listing the other objects, which cannot change the result
    obstacle = (await load_explainer(client, obj["metadata"].get("namespace"))).explain(kind, obj)
    return obstacle and await _add_devices(client, obstacle)


async def _add_devices(client: Client, obstacle: Obstacle) -> Obstacle:
    devices = await explain_devices(client, obstacle.source)
    return (
        obstacle._replace(explanation=f"{obstacle.explanation}; {devices}")
        if devices and devices not in obstacle.explanation
        else obstacle
    )


async def explain_devices(client: Client, pod: Object) -> str:
    """Explains why an unscheduled pod's ResourceClaims are missing or cannot be allocated; "" for any other object."""
    spec = pod.get("spec") or {}
    if "containers" not in spec or "resourceClaims" not in spec or spec.get("nodeName"):
        return ""
    try:
        nodes, _ = await client.list_all("nodes")
        others: list[Object] = []
        for name in DEVICE_OBJECTS:
            with ignoring("NotFound"):  # older versions of Kubernetes lack DeviceTaintRules
                others += (await client.list_all(f"resource.k8s.io/v1/{name}"))[0]
    except (StatusError, ServerUnreachableError):
        return ""
    (placement,) = Simulation(nodes, [pod], others=others).run()
    message, *details = placement.why.split("\n")
    return "" if placement.node else "; ".join(details or [message])
