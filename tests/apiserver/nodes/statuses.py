"""How both recordings of a kubelet keep the statuses and the events of a pod. differences.py compares them."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Any

NUMBERED_FIELDS = {
    "containerID": "CONTAINER",
    "imageID": "IMAGE",
    "hostIP": "ADDRESS",
    "podIP": "ADDRESS",
    "ip": "ADDRESS",
}
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ")


class Numbering:
    """Replaces what changes from run to run in the successive statuses of one pod.

    IDs and addresses are numbered in the order of their appearance, so equal values stay equal: CONTAINER-1, ADDRESS-2.
    The number of a timestamp only counts the changes of its own field, because it is chance whether two fields have the
    same second.
    """

    def __init__(self) -> None:
        self._seen: dict[str, list[str]] = defaultdict(list)

    def apply(self, value: Any, path: str = "") -> Any:
        """Returns a copy of a status, or of its part at `path`."""
        if isinstance(value, dict):
            return {key: self.apply(value[key], f"{path}.{key}") for key in sorted(value)}
        if isinstance(value, list):
            return [self.apply(item, f"{path}.{key_of(item, position)}") for position, item in enumerate(value)]
        if not isinstance(value, str) or not value:
            return value
        if word := NUMBERED_FIELDS.get(path.rpartition(".")[2]):
            if value not in self._seen[word]:
                self._seen[word].append(value)
            return f"{word}-{self._seen[word].index(value) + 1}"
        if _TIMESTAMP.fullmatch(value):
            if self._seen[path][-1:] != [value]:
                self._seen[path].append(value)
            return f"TIME-{len(self._seen[path])}"
        return value


def key_of(item: Any, position: int) -> str:
    """Returns what identifies an item of a list: the name of a container, the type of a condition, or its position."""
    if isinstance(item, dict) and "mountPath" not in item:
        return str(item.get("name") or item.get("type") or position)
    return str(position)


def is_from_kubelet(event: dict[str, Any]) -> bool:
    return event["source"].get("component") == "kubelet"


def describe_events(events: Iterable[dict[str, Any]]) -> list[str]:
    """Returns the distinct events that a kubelet has recorded, without their counts."""
    return sorted({describe_pod_event(event) for event in events if is_from_kubelet(event)})


def describe_pod_event(event: dict[str, Any]) -> str:
    words = [event["type"], event["reason"], event["involvedObject"].get("fieldPath")]
    return f"{' '.join(filter(None, words))}: {event['message']}"


def format_recording(value: Any, indent: str = "") -> str:
    """Returns JSON with a line for each observation, condition and container status, which keeps a diff readable."""
    items = value.values() if isinstance(value, dict) else value
    is_item_of_status = isinstance(value, dict) and ("restartCount" in value or "lastTransitionTime" in value)
    if not isinstance(value, (dict, list)) or is_item_of_status or not items or len(json.dumps(value)) < 60:
        return json.dumps(value)
    inner = indent + " "
    if isinstance(value, list):
        lines = [inner + format_recording(item, inner) for item in value]
        return "[\n" + ",\n".join(lines) + f"\n{indent}]"
    lines = [f"{inner}{json.dumps(key)}: {format_recording(item, inner)}" for key, item in value.items()]
    return "{\n" + ",\n".join(lines) + f"\n{indent}}}"
