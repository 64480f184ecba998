"""The differences that may rightly depend on how a state was reached.

A run with a fault has the same steps as its references. A check has others, so more may differ than masks.py allows.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from apiserver.explore.differences import Difference

BOOKKEEPING = "a framework records in it what it has handled"
CONSEQUENCE = "it follows from objects that are compared"
GROWTH = "a status may count or record what has happened"
WORDING = "it says how the state was reached"
KEPT_VOLUME = "Kubernetes keeps volumes"
ORDER = "the order of a list may depend on when its items were added"
MARK = "it marks the time of an action"

_BOOKKEEPING = re.compile(
    r"metadata\.annotations\[[^\]]*(kopf|last-handled|last-applied)[^\]]*\].*|status\.kopf\b.*", re.IGNORECASE
)
_WORDING = re.compile(r"status\b.*\.\w*(message|reason)", re.IGNORECASE)
_PAST = re.compile(r"status\b.*\.(last|previous)\w+(\..*)?", re.IGNORECASE)
_COUNTING = re.compile(
    r"attempts?|retry|retries|(re)?starts?|fail(ed|ures?)|succe(eded|ss|sses)|errors?|reconcil\w+|syncs?|updates?|changes"
    r"|rollouts|upgrades|runs|created|deleted|replaced|revision|version|generation|epoch|serial|sequence|index|id|port"
    r"|(up)?time|timestamp|seconds"
)
"""A word in the name of a number that counts events or time, or is allocated. Any other number describes the present."""
_PRESENT = frozenset(["replicas", "active", "ready", "available", "pending", "running"])
"""The words that outweigh those, as in `activeRuns`."""
_FAILURE = re.compile(
    r"[.\[](?!last|previous)\w*(degraded|fail|error|stalled)(?!\w*(count|attempts|retries|total|ures))\w*(\]|\[\])?$",
    re.IGNORECASE,
)
"""A field or a condition that reports a present failure, and does not count past ones."""
_MIRRORS = ("ReplicaSet", "Endpoints", "EndpointSlice", "IPAddress")
_VOLUMES = ("PersistentVolumeClaim", "PersistentVolume", "VolumeAttachment")


def find_excuse(difference: Difference, own_resources: Collection[str], *, is_affected: bool = False) -> str:
    """Returns why a difference violates no property; "" if it does.

    Args:
        difference: The difference.
        own_resources: The resources that the operator writes.
        is_affected: Whether the field depends on the changed one. It is then no counter, and must follow each change.
    """
    path, kind, is_own = difference.path, difference.name.kind, difference.resource in own_resources
    is_failure = difference.is_excess and bool(_FAILURE.search(path))
    is_gauge = difference.is_number and is_own and not _is_counter(path)
    is_growth = difference.is_excess and not is_affected and not is_gauge
    is_past = bool(_PAST.fullmatch(path)) and not is_affected
    excuses = {
        BOOKKEEPING: bool(_BOOKKEEPING.fullmatch(path)),
        CONSEQUENCE: kind in _MIRRORS and not is_own,
        KEPT_VOLUME: kind in _VOLUMES and not is_own and difference.kind == "surplus",
        ORDER: difference.kind == "order",
        WORDING: (is_past or bool(_WORDING.fullmatch(path))) and not is_failure,
        GROWTH: is_growth and path.startswith("status") and not is_failure,
        MARK: is_growth and "annotations" in path and "<time>" in difference.text,
    }
    return next((excuse for excuse, applies in excuses.items() if applies), "")


def _is_counter(path: str) -> bool:
    words = {word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", path.rpartition(".")[2])}
    if "terminating" in words:  # a pod in its grace period counts as deleted
        return True
    return words.isdisjoint(_PRESENT) and any(map(_COUNTING.fullmatch, words))
