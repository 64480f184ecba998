"""Why a pod is on its node: the result of `simulate`, `kube.placement` and `apiserver why --node`."""

from __future__ import annotations

from typing import NamedTuple, TypedDict

from apiserver.objects import api
from apiserver.objects.meta import Object

UNKNOWN = "the decision is not known"
"""The beginning of `Placement.why` if there is no explanation."""


class Placement(NamedTuple):
    """The scheduler's decision for one pod. As a string, it names the node and says why.

    Attributes:
        pod: The pod, as "namespace/name".
        node: The chosen node, or "" if the pod is unschedulable.
        why: A human-readable explanation. It names the plugin without which the pod would have gone elsewhere, and the
            filters that have rejected other nodes.
        scores: The weighted scores by node and plugin, of the chosen node and the node that you asked about. In a
            simulation, the other nodes are the runners-up.
        devices: In a simulation, the devices allocated to the pod's ResourceClaims, as "pool/device".
    """

    pod: str
    node: str
    why: str
    scores: dict[str, dict[str, int]]
    devices: tuple[str, ...] = ()

    def __str__(self) -> str:
        place = f"is on {self.node}" if self.node else "has no node"
        return f"pod {self.pod} {place}: {self.why}"


class Explanation(TypedDict, total=False):
    """What a scheduler knows of a pod. It can be sent as JSON, and is empty if no scheduler runs.

    Attributes:
        profiles: The names of the scheduler's profiles.
        node: The node of the last decision, or "" if no node fitted. It is missing if the scheduler has no such decision.
        why: As in `Placement`.
        setback: Why the pod has not been bound to the chosen node, or "".
        scores: As in `Placement`.
    """

    profiles: list[str]
    node: str
    why: str
    setback: str
    scores: dict[str, dict[str, int]]


def build_placement(pod: api.Pod | Object, explanation: Explanation) -> Placement:
    """Returns the placement of a pod as it is stored now. It uses the explanation only if that is about the pod's node."""
    name = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
    node = pod["spec"].get("nodeName") or ""
    scheduler_name = pod["spec"].get("schedulerName")
    chosen = explanation.get("node")

    if chosen == node:
        return Placement(name, node, explanation["why"], explanation["scores"])
    if chosen and not node:
        reasons = "; ".join(filter(None, (explanation.get("setback"), explanation["why"])))
        why = f"{chosen} was chosen, but the pod is not bound to it: {reasons}"
        return Placement(name, node, why, explanation["scores"])

    conditions = (pod.get("status") or {}).get("conditions") or ()
    if not explanation:
        reason = "the cluster runs no scheduler of kvcluster, or has not needed one since its start or its last restore"
    elif scheduler_name not in explanation["profiles"]:
        reason = f"the pod belongs to another scheduler, {scheduler_name}"
    elif chosen is not None:
        reason = "another client has bound the pod"
    elif not node and not any(condition.get("reason") == "Unschedulable" for condition in conditions):
        reason = "the scheduler has not tried the pod yet"
    elif not node:
        reason = "the scheduler no longer remembers it"
    else:
        reason = (
            "the pod was created with a nodeName or bound by another client, or the scheduler no longer remembers it"
        )
    return Placement(name, node, f"{UNKNOWN}: {reason}", {})
