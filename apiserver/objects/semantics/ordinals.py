"""The ordinals of a StatefulSet's pods, for the controller and for diagnoses. Pure functions.

Upstream: pkg/controller/statefulset/stateful_set_utils.go.
"""

from __future__ import annotations

from apiserver.objects import api

ENDLESS_ROLLOUT = "EndlessRollout"
"""The reason of our Event about a rollout of a StatefulSet that ends here, but may not on Kubernetes."""


def parent_and_ordinal(name: str) -> tuple[str, int]:
    """Splits "web-3" into ("web", 3). Returns ("", -1) for a name of another form."""
    parent, dash, ordinal = name.rpartition("-")
    if not dash or not (ordinal.isascii() and ordinal.isdigit()) or (len(ordinal) > 1 and ordinal[0] == "0"):
        return "", -1
    return parent, int(ordinal)


def ordinal_of(pod: api.Pod) -> int:
    return parent_and_ordinal(pod["metadata"]["name"])[1]


def first_ordinal(owner: api.StatefulSet) -> int:
    return int((owner["spec"].get("ordinals") or {}).get("start") or 0)


def replicas_of(owner: api.StatefulSet) -> int:
    return int(owner["spec"].get("replicas", 1))


def is_in_range(owner: api.StatefulSet, ordinal: int) -> bool:
    start = first_ordinal(owner)
    return start <= ordinal < start + replicas_of(owner)
