"""The conditions of the tolerances that can be decided from one field or one difference. The table is in tolerances.py.

No predicate interprets a name that a user may have chosen. The key of a map counts only if Kubernetes defines that very
key. A guess from the name of an API field can lead to a warning or to an alarm, but never to a pass.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from apiserver.client import Object, is_deleting
from apiserver.explore import kopf
from apiserver.explore.differences import POD, VOLUMES, Difference, DifferenceContent, ObjectName
from apiserver.explore.paths import ANNOTATIONS, LABELS, STATUS, UNNAMED_ITEM, Path, Role, fields, is_within
from apiserver.objects.kinds.index import KINDS
from apiserver.objects.semantics.nodes import TOPOLOGY_LABELS

# ---- fields that are never compared ----

_BOOKKEEPING_FIELDS = frozenset(
    fields("metadata", name)
    for name in ("uid", "resourceVersion", "generateName", "generation", "managedFields", "deletionGracePeriodSeconds")
)
_BOOKKEEPING_ANNOTATIONS = (
    "control-plane.alpha.kubernetes.io/leader",
    "deployment.kubernetes.io/revision",
    "deployment.kubernetes.io/revision-history",
    "deprecated.daemonset.template.generation",
    "endpoints.kubernetes.io/last-change-trigger-time",
    "kubectl.kubernetes.io/last-applied-configuration",
)
_BUILT_IN_GROUPS = frozenset(name.split()[0].rpartition("/")[0] for name in KINDS)
_COLLISION_COUNT = fields("status", "collisionCount")
_POOL_GENERATION = fields("spec", "pool", "generation")
_CONTAINER_ID = fields("containerID")
_MESSAGE = fields("message")
_REASON = fields("reason")
_ENDPOINT = (*fields("endpoints"), UNNAMED_ITEM)
_INCIDENTAL_FIELDS = {
    # These depend on the nodes that the scheduler has chosen.
    ("", "Node"): [fields("status", "images"), fields("status", "volumesInUse"), fields("status", "volumesAttached")],
    ("discovery.k8s.io", "EndpointSlice"): [_ENDPOINT + fields("zone"), _ENDPOINT + fields("hints")],
    # This lags behind each start and kill of an operator that serves the API.
    ("apiregistration.k8s.io", "APIService"): [STATUS],
}
_API_SERVER_ENDPOINTS = (
    ObjectName("Endpoints", "default", "kubernetes"),
    ObjectName("EndpointSlice", "default", "kubernetes", "discovery.k8s.io"),
)
_OWN_ANNOTATION_PREFIXES = ("nodes.kvcluster/kubelet-", "nodes.kvcluster/local-")


def is_bookkeeping(name: ObjectName, path: Path) -> bool:
    """Returns whether Kubernetes uses a field to identify a version of an object, or to record writes."""
    if path[:-1] == ANNOTATIONS:
        return path[-1].label in _BOOKKEEPING_ANNOTATIONS
    if path[:-1] == LABELS:
        return name.group_kind == POD and path[-1].label == "pod-template-generation"
    if path == _POOL_GENERATION:
        return name.group == "resource.k8s.io"
    return path in _BOOKKEEPING_FIELDS or path == _COLLISION_COUNT


def is_incidental(name: ObjectName, path: Path) -> bool:
    """Returns whether a field or an object depends on the placement of pods, or on the copy of the cluster."""
    if not path:
        return name in _API_SERVER_ENDPOINTS
    if path[:-1] == ANNOTATIONS:
        return path[-1].label.startswith(_OWN_ANNOTATION_PREFIXES)
    if path[:-1] == LABELS:
        return name.group_kind == POD and path[-1].label in TOPOLOGY_LABELS
    if path[-1:] == _CONTAINER_ID:
        return name.group_kind == POD
    return path in _INCIDENTAL_FIELDS.get(name.group_kind, ())


def is_built_in_condition_message(name: ObjectName, path: Path) -> bool:
    """Returns whether a field is the message of a condition of a built-in kind. Kubernetes writes those messages."""
    return name.group in _BUILT_IN_GROUPS and is_condition_message(path)


def is_condition_message(path: Path) -> bool:
    return len(path) > 1 and path[-1:] == _MESSAGE and path[-2].role is Role.CONDITION


def is_terminating_pod(name: ObjectName, obj: Object) -> bool:
    """Returns whether a pod only waits for its grace period. It counts as deleted, since runs vary in duration."""
    return name.group_kind == POD and is_deleting(obj) and not obj["metadata"].get("finalizers")


def is_kopf_attempt(_: ObjectName, path: Path) -> bool:
    return kopf.records_attempts(path)


# ---- differences ----


class CheckContext(NamedTuple):
    """The facts about a check that the tolerances need to judge one difference.

    A check takes other steps than its references, so more may differ than in a run with a fault.

    Attributes:
        is_own: Whether the operator writes objects of the resource in which the difference is.
        is_affected: Whether the differing field depends on the field that the check has changed, as a Deployment's
            image depends on `spec.image`. Such a field is no record of history, and must follow each change.
        is_stale: Whether such a field still has the value that it had before the latest change.
        has_changed_spec: Whether the check may have changed the sample, and thus its generation.
        has_restarted: Whether the check has only restarted the operator.
        has_second_object: Whether the check has added a second object, which must not disturb the sample.
    """

    is_own: bool
    is_affected: bool = False
    is_stale: bool = False
    has_changed_spec: bool = False
    has_restarted: bool = False
    has_second_object: bool = False


_BUILT_IN_HISTORY = frozenset(fields("restartCount", "lastState", "terminating", "terminatingReplicas"))
_MEASURING_WORDS = frozenset(["duration", "elapsed", "generation"])
_PAST_WORDS = ("last", "previous")
_COUNTING_WORD = re.compile(
    r"attempts?|retry|retries|(re)?starts?|fail(ed|ures?)|succe(eded|ss|sses)|errors?|reconcil\w+|syncs?|updates?|changes"
    r"|rollouts|upgrades|runs|created|deleted|replaced|revision|version|epoch|serial|sequence|index|id|port"
    r"|(up)?time|timestamp|seconds|terminating"
)
"""A word in the name of a number that counts events or time, or is allocated. Any other number describes the present."""
_PRESENT_WORDS = frozenset(["replicas", "active", "ready", "available", "pending", "running"])
"""Words that show that a number describes the present, even beside a counting word. `activeRuns` is no counter."""
_FAILURE_WORDS = frozenset(
    ["degraded", "fail", "failed", "failing", "failure", "error", "errors", "errored", "stalled"]
)
_TOTAL_WORDS = frozenset(["count", "attempts", "retries", "total"])


def is_kopf_record(difference: Difference, check: CheckContext | None) -> bool:
    return check is not None and kopf.is_record(difference.field)


def is_order(difference: Difference, check: CheckContext | None) -> bool:
    return check is not None and difference.kind == "order"


def is_transient(difference: Difference, _: CheckContext | None) -> bool:
    return difference.kind == "transient"


def is_wording(difference: Difference, check: CheckContext | None) -> bool:
    """Returns whether a difference is only in a `message` or a `reason` of a status.

    Kubernetes' API conventions reserve these two fields for explanations. In a run with a fault, only the `message` of
    a condition qualifies.

    An operator may use such a field for anything. If the references show that it follows the spec, its name does not count.
    """
    path = difference.field
    if check is None:
        return is_condition_message(path)
    if check.is_affected and difference.name.group not in _BUILT_IN_GROUPS:
        return False
    return is_within(path, STATUS) and path[-1:] in (_MESSAGE, _REASON)


def is_managed_by_kubernetes(difference: Difference, check: CheckContext | None) -> bool:
    """Returns whether a check may ignore a difference because Kubernetes, and not the operator, manages the object.

    Examples are a ReplicaSet, an EndpointSlice, and a PVC that remains after a scale-down.
    """
    if check is None or check.is_own:
        return False
    if difference.name.group_kind in VOLUMES:
        return difference.kind == "surplus"
    # A Service that also selects the pods of a second object shows only in its endpoints.
    return difference.is_derived and difference.name.group_kind != POD and not check.has_second_object


def is_added_record(difference: Difference, check: CheckContext | None) -> bool:
    """Returns whether a check has only added a record of past events, such as a `restartCount` or an annotation with a time."""
    path = difference.field
    if check is None or check.is_affected:
        return False
    if not is_within(path, STATUS):
        if check.has_restarted and not is_within(path, ANNOTATIONS):
            return False  # a new annotation in a pod template replaces the pods
        return (
            difference.is_excess and difference.content is DifferenceContent.TIME and _is_in_metadata(path, ANNOTATIONS)
        )
    if difference.name.group in ("", "apps", "batch") and not _BUILT_IN_HISTORY.isdisjoint(path):
        return True
    # What the operator adds may describe the present, such as a condition that is stuck.
    return difference.is_excess and not check.is_own and not _reports_failure(difference)


def may_record_history(difference: Difference, check: CheckContext | None) -> bool:
    """Guesses from its name whether a field records the past, and so may rightly differ.

    Examples are `status.syncDuration`, and in a check also `status.retries` or `status.lastBackup`.
    """
    path = difference.field
    if not is_within(path, STATUS):
        # Operators copy the generation of the sample into the annotations and labels of its dependents.
        if check is None or check.is_affected or not check.has_changed_spec:
            return False
        is_in_metadata = _is_in_metadata(path, ANNOTATIONS) or _is_in_metadata(path, LABELS)
        return is_in_metadata and difference.content is DifferenceContent.LARGER_NUMERAL

    names = [_split_words(segment.label) for segment in path if segment.role is Role.FIELD]
    words = names[-1]
    if check is not None and check.is_affected:
        # "Scaled to 4" may stand where a direct create has "Created 4 replicas", but "Created 3 replicas" may not.
        return words[-1] in ("message", "reason") and not check.is_stale and not _reports_failure(difference)
    if words != ["observed", "generation"] and not _MEASURING_WORDS.isdisjoint(words):
        return True

    # A run with a fault has taken the same steps as its references, so nothing else may differ.
    if check is None or _reports_failure(difference):
        return False
    if any(len(name) > 1 and name[0] in _PAST_WORDS for name in names):
        return True
    if difference.is_number:
        is_counter = _PRESENT_WORDS.isdisjoint(words) and any(map(_COUNTING_WORD.fullmatch, words))
        return is_counter or path[-1].role is Role.UNDECLARED
    if difference.is_excess and check.is_own:
        return True
    return (len(words) > 1 and words[-1] in ("message", "reason")) or _is_undeclared_sentence(difference)


def _reports_failure(difference: Difference) -> bool:
    """Guesses whether an additional field or condition reports a present failure, and does not count past ones."""
    labels = [segment.label for segment in difference.field if segment.role in (Role.FIELD, Role.CONDITION)]
    words = _split_words(labels[-1])
    if not difference.is_excess or _FAILURE_WORDS.isdisjoint(words):
        return False
    return words[0] not in _PAST_WORDS and _TOTAL_WORDS.isdisjoint(words)


def _is_undeclared_sentence(difference: Difference) -> bool:
    """Returns whether a differing value is a sentence in a field that no schema declares.

    Such a sentence may be a harmless message or an error. The field's name tells nothing, because a user may have
    chosen it.
    """
    return difference.field[-1].role is Role.UNDECLARED and difference.content is DifferenceContent.SENTENCE


def _is_in_metadata(path: Path, part: Path) -> bool:
    """Returns whether a path leads to one of the ANNOTATIONS or LABELS of an object, or of a template in it."""
    return path[-3:-1] == part


def _split_words(name: str) -> list[str]:
    """Returns ["last", "sync", "id"] for "lastSyncID" and for "last_sync_id"."""
    return [word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", name)]
