"""Deployment rollout arithmetic as pure functions: the next size of each ReplicaSet, and pod template hashes.

`new` is the ReplicaSet of the current template, and `old` lists the rest. `desired` reads spec.replicas, and
`available` reads status.availableReplicas.

Upstream: pkg/controller/deployment (rolling.go, sync.go) and deployment/util.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from typing import NamedTuple

from apiserver.client import Object, is_deleting
from apiserver.controllers.workload.pods import annotation_int, oldest_first, without_zeros
from apiserver.objects import api
from apiserver.objects.meta import MAX_SUBDOMAIN, NAME_ALPHABET, deep_copy

TEMPLATE_HASH = "pod-template-hash"
REVISION = "deployment.kubernetes.io/revision"
REVISION_HISTORY = "deployment.kubernetes.io/revision-history"
DESIRED_REPLICAS = "deployment.kubernetes.io/desired-replicas"
MAX_REPLICAS = "deployment.kubernetes.io/max-replicas"


class Resize(NamedTuple):
    """The number of replicas that a ReplicaSet should get."""

    replica_set: api.ReplicaSet
    replicas: int


# ------------------------------------------------------------------------------------------------ templates


def template_hash(template: api.PodTemplateSpec, collisions: int = 0) -> str:
    """Returns the 32-bit FNV-1a hash of the template as canonical JSON, in Kubernetes' alphabet for names.

    kube-controller-manager hashes a dump of the Go struct instead. The difference is harmless: the values are never compared.
    """
    encoded = json.dumps(template, sort_keys=True, separators=(",", ":")) + (str(collisions) if collisions else "")
    value = 2166136261
    for byte in encoded.encode():
        value = ((value ^ byte) * 16777619) & 0xFFFFFFFF
    return "".join(NAME_ALPHABET[ord(digit) % len(NAME_ALPHABET)] for digit in str(value))


def replica_set_name(deployment_name: str, hash_value: str) -> str:
    """Returns "NAME-HASH", with the Deployment's name cut to fit. As upstream, a cut after a dot gives an invalid name."""
    suffix = f"-{hash_value}"
    return deployment_name[: MAX_SUBDOMAIN - len(suffix)] + suffix


def same_template(left: api.PodTemplateSpec, right: api.PodTemplateSpec) -> bool:
    """Returns whether two templates are equal, apart from the label pod-template-hash and empty fields."""
    return _normalized(left) == _normalized(right)


def _normalized(template: api.PodTemplateSpec) -> Object:
    metadata = (template.get("metadata") or {}).copy()
    metadata["labels"] = {key: value for key, value in (metadata.get("labels") or {}).items() if key != TEMPLATE_HASH}
    metadata.pop("creationTimestamp", None)
    return {"metadata": without_zeros(metadata), "spec": template.get("spec")}


def with_hash(template: api.PodTemplateSpec, value: str) -> api.PodTemplateSpec:
    """Returns a copy of the template with the hash in its labels."""
    labeled = deep_copy(template)
    metadata = labeled.setdefault("metadata", {})
    metadata["labels"] = {**(metadata.get("labels") or {}), TEMPLATE_HASH: value}
    return labeled


# ------------------------------------------------------------------------------------------------ sizes


def desired(workload: api.Deployment | api.ReplicaSet) -> int:
    return int(workload["spec"].get("replicas") or 0)


def available(replica_set: api.ReplicaSet) -> int:
    return int((replica_set.get("status") or {}).get("availableReplicas") or 0)


def is_recreate(deployment: api.Deployment) -> bool:
    """Returns whether all old pods are deleted before new ones are created (strategy Recreate)."""
    return (deployment["spec"].get("strategy") or {}).get("type") == "Recreate"


def resolve_limits(deployment: api.Deployment) -> tuple[int, int]:
    """Returns (maxSurge, maxUnavailable) in pods, or (0, 0) for the strategy Recreate.

    Percentages are rounded up for maxSurge and down for maxUnavailable. If both are 0, maxUnavailable becomes 1.
    """
    if is_recreate(deployment):
        return 0, 0
    rolling = (deployment["spec"].get("strategy") or {}).get("rollingUpdate") or {}
    replicas = desired(deployment)
    surge = resolve_int_or_percent(rolling.get("maxSurge", "25%"), replicas, math.ceil)
    unavailable = resolve_int_or_percent(rolling.get("maxUnavailable", "25%"), replicas, math.floor)
    if surge == 0 and unavailable == 0:
        unavailable = 1
    return surge, min(unavailable, replicas)


def resolve_int_or_percent(value: int | str | None, replicas: int, rounded: Callable[[float], int]) -> int:
    """Resolves an integer or a percentage of `replicas` to a number of pods. `rounded` is math.ceil or math.floor."""
    if isinstance(value, str) and value.endswith("%"):
        return rounded(min(float(value[:-1]), 2**31) * replicas / 100)
    return int(value or 0)


# ------------------------------------------------------------------------------------------------ rolling update


def next_new_size(deployment: api.Deployment, replica_sets: list[api.ReplicaSet], new: api.ReplicaSet) -> int:
    """Returns the size that the new ReplicaSet may have now: up to spec.replicas, within maxSurge."""
    replicas = desired(deployment)
    if desired(new) >= replicas or is_recreate(deployment):
        return replicas
    surge, _ = resolve_limits(deployment)
    headroom = replicas + surge - sum(map(desired, replica_sets))
    return desired(new) + max(min(headroom, replicas - desired(new)), 0)


def scale_down_old(
    deployment: api.Deployment, replica_sets: list[api.ReplicaSet], old: list[api.ReplicaSet], new: api.ReplicaSet
) -> list[Resize]:
    """Plans the scale-down of old ReplicaSets: unavailable replicas first, then as far as maxUnavailable allows.

    Unavailable replicas of the new ReplicaSet count too, so that a faulty template cannot stop the whole Deployment.
    """
    if sum(map(desired, old)) == 0:
        return []
    _, max_unavailable = resolve_limits(deployment)
    min_available = desired(deployment) - max_unavailable
    headroom = sum(map(desired, replica_sets)) - min_available - (desired(new) - available(new))
    if headroom <= 0:
        return []
    sizes = {replica_set["metadata"]["uid"]: desired(replica_set) for replica_set in old}
    ordered = oldest_first(old)
    for replica_set in ordered:
        uid = replica_set["metadata"]["uid"]
        unhealthy = min(headroom, max(sizes[uid] - available(replica_set), 0))
        sizes[uid] -= unhealthy
        headroom -= unhealthy
    spare = min(headroom, sum(map(available, replica_sets)) - min_available)
    for replica_set in ordered:
        uid = replica_set["metadata"]["uid"]
        healthy = min(max(spare, 0), sizes[uid])
        sizes[uid] -= healthy
        spare -= healthy
    resizes = [Resize(replica_set, sizes[replica_set["metadata"]["uid"]]) for replica_set in ordered]
    return [resize for resize in resizes if resize.replicas != desired(resize.replica_set)]


# ------------------------------------------------------------------------------------------------ scaling


def is_scaling(deployment: api.Deployment, replica_sets: list[api.ReplicaSet]) -> bool:
    """Returns whether spec.replicas has changed since an active ReplicaSet was last resized."""
    return any(
        desired(replica_set)
        and DESIRED_REPLICAS in (replica_set["metadata"].get("annotations") or {})
        and annotation_int(replica_set, DESIRED_REPLICAS) != desired(deployment)
        for replica_set in replica_sets
    )


def scale(deployment: api.Deployment, new: api.ReplicaSet | None, old: list[api.ReplicaSet]) -> list[Resize]:
    """Returns the new sizes after spec.replicas has changed.

    If only one ReplicaSet has replicas, it gets all of them. After a finished rollout, the old ReplicaSets get 0.
    During a rollout, each ReplicaSet changes in proportion to its size, and the largest gets the rounding remainder.
    """
    replica_sets = [*old, *([new] if new is not None else [])]
    active = [replica_set for replica_set in replica_sets if desired(replica_set) > 0]
    replicas = desired(deployment)
    if len(active) <= 1:
        # A paused Deployment may have no ReplicaSet of its template. The youngest one then gets the replicas.
        chosen = active[0] if active else new or next(reversed(oldest_first(old)), None)
        return [Resize(chosen, replicas)] if chosen is not None else []
    if new is not None and _is_saturated(deployment, new):
        return [Resize(replica_set, 0) for replica_set in old if desired(replica_set)]
    if is_recreate(deployment):
        return []
    surge, _ = resolve_limits(deployment)
    allowed = replicas + surge if replicas else 0
    missing = allowed - sum(map(desired, active))
    # Sort the largest first. Ties go to the newest when scaling up, and to the oldest when scaling down.
    ordered = oldest_first(active)
    if missing > 0:
        ordered.reverse()
    ordered.sort(key=desired, reverse=True)
    sizes: list[int] = []
    left = missing
    for replica_set in ordered:
        share = _proportion(replica_set, allowed, replicas) if left else 0
        share = min(share, left) if missing > 0 else max(share, left)  # one may shrink although the total grows
        sizes.append(desired(replica_set) + share)
        left -= share
    sizes[0] = max(sizes[0] + left, 0)
    return [Resize(replica_set, size) for replica_set, size in zip(ordered, sizes, strict=True)]


def _proportion(replica_set: api.ReplicaSet, allowed: int, replicas: int) -> int:
    """Returns the ReplicaSet's proportional size change, based on the Deployment's maximum at its last resize."""
    if replicas == 0:
        return -desired(replica_set)
    before = annotation_int(replica_set, MAX_REPLICAS) or allowed
    return math.floor(desired(replica_set) * allowed / before + 0.5) - desired(replica_set)


def _is_saturated(deployment: api.Deployment, new: api.ReplicaSet) -> bool:
    replicas = desired(deployment)
    return desired(new) == replicas and annotation_int(new, DESIRED_REPLICAS) == replicas and available(new) == replicas


# ------------------------------------------------------------------------------------------------ history


def expired_history(deployment: api.Deployment, old: list[api.ReplicaSet]) -> list[api.ReplicaSet]:
    """Returns the empty old ReplicaSets beyond revisionHistoryLimit, lowest revision first."""
    limit = deployment["spec"].get("revisionHistoryLimit")
    if limit is None:
        return []
    kept = [replica_set for replica_set in old if not is_deleting(replica_set)]
    kept.sort(
        key=lambda replica_set: (
            annotation_int(replica_set, REVISION),
            replica_set["metadata"].get("creationTimestamp") or "",
        )
    )
    surplus = kept[: max(len(kept) - limit, 0)]
    return [replica_set for replica_set in surplus if _is_settled_empty(replica_set)]


def _is_settled_empty(replica_set: api.ReplicaSet) -> bool:
    status = replica_set.get("status") or {}
    is_observed = status.get("observedGeneration", 0) >= replica_set["metadata"].get("generation", 0)
    return desired(replica_set) == 0 and not status.get("replicas") and is_observed
