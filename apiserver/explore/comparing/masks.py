"""Masks: the fields and objects that built-in rules or the user exclude from the comparison.

The built-in rules cover only what the references cannot show: values that agree in all runs without a fault, and that a
fault may rightly change.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

from apiserver.explore.differences import ObjectName

MASKED = "a mask excludes it"
OWN_STATE = "it belongs to this copy of the cluster"
PLACEMENT = "it depends on the node of a pod"
AVAILABILITY = "it depends on when the API server last checked the server of an APIService"
_KOPF_PROGRESS = r"(metadata\.annotations\[[^\]]*kopf[^\]]*\]|status\.kopf\.progress(\.[^.\[]+|\[[^\]]*\]))"
IGNORED_FIELDS = {
    "it identifies the object or its version": r"metadata\.(uid|resourceVersion|generateName)",
    "it counts writes or attempts": (
        r".*[a-z]Generation(?<!observedGeneration) | .*[-./]generation\]? | status\.collisionCount"
        rf"| metadata\.annotations\[deployment\.kubernetes\.io/revision(-history)?\] | {_KOPF_PROGRESS}\.retries"
    ),
    "it records how the state was reached": (
        r"metadata\.(managedFields|deletionGracePeriodSeconds) | status\.kopf\.dummy"
        r"| metadata\.annotations\[("
        r"    kubectl\.kubernetes\.io/last-applied-configuration | endpoints\.kubernetes\.io/last-change-trigger-time"
        r"    | control-plane\.alpha\.kubernetes\.io/leader | [^\]]*/touch-dummy"
        r")\]"
        rf"| .*[cC]onditions\[[^\]]*\]\.message | status\..*(?i:duration|elapsed)\w* | {_KOPF_PROGRESS}\.message"
    ),
    PLACEMENT: (
        r"status\..*\.containerID | status\.(images|volumesInUse|volumesAttached) | endpoints\[\]\.(zone|hints)"
    ),
    OWN_STATE: r"metadata\.annotations\[nodes\.kvcluster/(kubelet|local)-\w+\]",
}
"""The paths of the fields that are never compared, by reason."""
OWN_OBJECTS = frozenset(
    [ObjectName("Endpoints", "default", "kubernetes"), ObjectName("EndpointSlice", "default", "kubernetes", "discovery.k8s.io")]
)  # fmt: skip
"""The objects with the address of the API server."""

_RULES = {reason: re.compile(pattern, re.VERBOSE) for reason, pattern in IGNORED_FIELDS.items()}
_POD_TOPOLOGY = re.compile(r"metadata\.labels\[topology\.kubernetes\.io/\w+\]")
_MASK = re.compile(
    r"(?:(?P<kind>[\w*-]+)(?:\.(?P<group>[\w.*-]+)(?=/))?(?:/(?P<name>[^\s:/]+)(?::|$)|:))?"
    r"(?P<field>(?:[\w*-]+|\.|\[[^\]]*\])*)"
)


def summarize_path(path: str) -> str:
    """Returns one path for all annotations that locate our kubelets, which are of no concern to the user."""
    return re.sub(r"(?<=^metadata\.annotations\[nodes\.kvcluster/kubelet-)\w+", "*", path)


@lru_cache(maxsize=4096)
def _find_rule(kind: str, path: str) -> str:
    if kind == "Pod" and _POD_TOPOLOGY.fullmatch(path):
        return PLACEMENT
    if kind == "APIService" and path == "status":
        return AVAILABILITY
    return next((reason for reason, rule in _RULES.items() if rule.fullmatch(path)), "")


class _Mask(NamedTuple):
    text: str
    kind: re.Pattern[str]
    group: re.Pattern[str]
    name: re.Pattern[str]
    field: re.Pattern[str] | None


class Masks:
    """The user's masks, each of the form `KIND/NAME`, `KIND/NAME:FIELD` or `FIELD`, and the built-in rules.

    Objects and fields are written as in reports, and `*` matches any characters. A mask of a field includes the fields
    below it. Examples: "configmap/scratch-*", "site/*:status.attempts", "metadata.annotations[example.com/run]".

    Raises:
        ValueError: A mask has none of these forms.
    """

    def __init__(self, masks: Iterable[str] = ()) -> None:
        self._masks = [_parse(mask) for mask in ([masks] if isinstance(masks, str) else masks)]
        self._used: set[_Mask] = set()

    def find_reason(self, name: ObjectName, path: str = "") -> str:
        """Returns why a field is not compared, or without `path` the whole object; "" if it is compared."""
        if self._masks and self._covers(name, path):
            return MASKED
        return _find_rule(name.kind, path) if path else OWN_STATE * (name in OWN_OBJECTS)

    def list_notes(self) -> list[str]:
        """Returns a sentence for each mask that has excluded nothing so far. It may be misspelt, or no longer needed."""
        return [f"The mask {mask.text} has matched nothing." for mask in self._masks if mask not in self._used]

    def _covers(self, name: ObjectName, path: str) -> bool:
        kind = name.kind.lower()
        spellings = kind, f"{kind}s", f"{kind}es", f"{kind[:-1]}ies"
        covering = [
            mask
            for mask in self._masks
            if (mask.field is None or (path and mask.field.fullmatch(path)))
            and mask.name.fullmatch(name.name)
            and mask.group.fullmatch(name.group)
            and any(map(mask.kind.fullmatch, spellings))
        ]
        self._used.update(covering)
        return bool(covering)


def _parse(mask: str) -> _Mask:
    match = _MASK.fullmatch(mask) if isinstance(mask, str) else None
    if match is None or not (match["name"] or match["field"].strip(".")):
        raise ValueError(
            f'the mask {mask!r} is invalid: expected KIND/NAME, KIND/NAME:FIELD or FIELD, such as "site/*:status.attempts"'
        )
    field = re.compile(rf"{_to_regex(match['field'].lstrip('.'))}([.\[].*)?") if match["field"] else None
    kind, group, name = (match["kind"] or "*").lower(), match["group"] or "*", match["name"] or "*"
    return _Mask(mask, re.compile(_to_regex(kind)), re.compile(_to_regex(group)), re.compile(_to_regex(name)), field)


def _to_regex(pattern: str) -> str:
    """Translates a pattern in which only `*` is special. fnmatch would misread the brackets of a path."""
    return ".*".join(map(re.escape, pattern.split("*")))
