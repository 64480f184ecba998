"""A human-readable, field-by-field diff of two versions of an object.

spec.replicas: 1 → 3
metadata.labels[app.kubernetes.io/name]: (none) → web
spec.template.spec.containers[main].image: web:1 → web:2
status.conditions[Ready]: True → False (ContainersNotReady: containers with unready status: [main])
status.containerStatuses[main].state: running → terminated (exit code 1: Error)
endpoints: + 10.128.1.5
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from apiserver.client.conditions import describe_cause
from apiserver.objects.meta import equal_json
from kvcluster.support.terminal import sanitize_line

MAX_VALUE_CHARS = 100
"""A longer value is truncated.

An image with its registry and tag fits; a file in a ConfigMap does not flood the diff.
"""
IGNORED_FIELDS = frozenset(
    ["managedFields", "resourceVersion", "generation", "observedGeneration", "deletionGracePeriodSeconds"]
    + ["lastTransitionTime", "lastProbeTime", "lastUpdateTime", "lastHeartbeatTime"]
    + ["endpoints.kubernetes.io/last-change-trigger-time", "containerID"]
)
"""Fields that only change together with others, and add no information."""
KEYS = ("name", "type", "uid", "ip", "addresses")
"""Fields that identify the items of a list, if their values are unique."""
STATES = {"waiting", "running", "terminated"}
"""The container states."""
TAINT = {"key", "value", "effect", "timeAdded"}
ADDRESSES = ("ip", "addresses")
"""The keys whose value alone describes an added or removed item."""


class Difference(NamedTuple):
    """A changed field. `str` returns its line.

    Attributes:
        path: The field, such as "spec.replicas".
        old: The formatted value before the change; None if the field or the items were added.
        new: The formatted value after it; None if they were removed. No field manager owns a removed field.
        is_of_items: Whether the value is only some items of the list at `path`.
    """

    path: str
    old: str | None
    new: str | None
    is_of_items: bool = False

    def __str__(self) -> str:
        if self.is_of_items:
            return f"{self.path}: + {self.new}" if self.old is None else f"{self.path}: - {self.old}"
        old, new = ("(none)" if value is None else value for value in (self.old, self.new))
        return f"{self.path}: {old} → {new}"

    def format(self, *, is_secret: bool) -> str:
        """Returns the line; without the values if they are secret."""
        return f"{self.path}: changed" if is_secret else str(self)


def differences(old: Any, new: Any, path: str = "") -> Iterator[Difference]:
    """Yields each changed field that is not in IGNORED_FIELDS. None stands for an absent field."""
    if equal_json(old, new):
        return
    if _is_condition(old) or _is_condition(new):
        if _format_value(old) != _format_value(new):
            yield Difference(path, str(old["status"]) if old else None, _format_value(new))
        return
    if _is_container_state(old) or _is_container_state(new):
        was, now = _format_value(old or None), _format_value(new or None)
        if was != now:
            yield Difference(path, was, now)
        return
    if _both_are(dict, old, new):
        old, new = old or {}, new or {}
        for field in {**old, **new}:
            if field not in IGNORED_FIELDS:
                yield from differences(old.get(field), new.get(field), join_path(path, field))
        return
    if _both_are(list, old, new):
        yield from _compare_lists(old or [], new or [], path)
    else:
        yield Difference(path, _format_value(old), _format_value(new))


def _compare_lists(old: list[Any], new: list[Any], path: str) -> Iterator[Difference]:
    """Yields removed, added and changed items. The whole lists are shown if only their order has changed."""
    key = _find_key(old, new)
    if key is None:
        removed, added = _without(old, new), _without(new, old)
        if not removed and not added:
            yield Difference(path, _format_value(old), _format_value(new))
    else:
        before, after = ({_read_key(item, key): item for item in items} for items in (old, new))
        removed, added = (
            [name for name in items if key in ADDRESSES and name not in others]
            for items, others in ((before, after), (after, before))
        )
        for name in {**before, **after}:
            if name in removed or name in added:
                continue
            one = before.get(name)
            other = after.get(name)
            item_path = f"{path}[{name}]"
            if (one and other) or _is_condition(one or other):
                yield from differences(one, other, item_path)
            else:
                yield Difference(item_path, _format_value(one), _format_value(other))
    if removed:
        yield Difference(path, _format_items(removed), None, is_of_items=True)
    if added:
        yield Difference(path, None, _format_items(added), is_of_items=True)


def _format_items(items: list[Any]) -> str:
    return truncate(", ".join(map(_serialize, items)))


def _without(items: list[Any], others: Iterable[Any]) -> list[Any]:
    """Returns the multiset difference of `items` and `others`."""
    remaining = list(items)
    for other in others:
        if other in remaining:
            remaining.remove(other)
    return remaining


def _both_are(type: type, old: Any, new: Any) -> bool:
    """Whether both values are of this type or None."""
    return all(value is None or isinstance(value, type) for value in (old, new))


def join_path(path: str, field: str) -> str:
    """Appends a field to a path; in brackets if its name has a dot or a slash."""
    if "." in field or "/" in field:
        return f"{path}[{field}]"
    return f"{path}.{field}" if path else field


def _find_key(old: list[Any], new: list[Any]) -> str | None:
    for key in KEYS:
        if all(len({_read_key(item, key) for item in items} - {""}) == len(items) for items in (old, new)):
            return key
    return None


def _read_key(item: Any, key: str) -> str:
    """Returns the item's value for `key` as a string; "" if it has none."""
    value = item.get(key) if isinstance(item, dict) else None
    if isinstance(value, list) and all(isinstance(member, str) for member in value):
        return ",".join(value)
    return value if isinstance(value, str) else ""


def _is_condition(value: Any) -> bool:
    return isinstance(value, dict) and isinstance(value.get("type"), str) and isinstance(value.get("status"), str)


def _is_container_state(value: Any) -> bool:
    return (
        isinstance(value, dict)
        and len(value) == 1
        and all(name in STATES and isinstance(details, dict) for name, details in value.items())
    )


def _format_value(value: Any) -> str | None:
    if value is None:
        return None
    if _is_container_state(value):
        ((state, details),) = value.items()
        code = f"exit code {details['exitCode']}" if "exitCode" in details else ""
        explanation = ": ".join(filter(None, (code, details.get("reason"), details.get("message"))))
        return truncate(f"{state} ({explanation})" if explanation else state)
    if _is_condition(value):
        explanation = describe_cause(value)
        return sanitize_line(f"{value['status']} ({explanation})" if explanation else str(value["status"]))
    return truncate(_serialize(value))


def _serialize(value: Any) -> str:
    if isinstance(value, dict) and "key" in value and set(value) <= TAINT:  # in the format of `kubectl taint`
        assignment = f"={value['value']}" if "value" in value else ""
        return f"{value['key']}{assignment}:{value.get('effect', '')}"
    return value if isinstance(value, str) and value else json.dumps(value, ensure_ascii=False)


def truncate(line: str) -> str:
    """Shortens a value to MAX_VALUE_CHARS, and sanitizes it."""
    return sanitize_line(line if len(line) <= MAX_VALUE_CHARS else f"{line[:MAX_VALUE_CHARS]}…")
