"""All that is specific to the framework kopf: where it keeps its records, and what they say."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Protocol

from apiserver.client import Object
from apiserver.explore.differences import ObjectName
from apiserver.explore.paths import Path, Role, fields, is_within

STATUS_KEY = "kopf"
"""The field of a status in which kopf keeps its records."""
PEERING_KINDS = (
    ("kopf.dev", "KopfPeering"),
    ("kopf.dev", "ClusterKopfPeering"),
    ("zalando.org", "KopfPeering"),
    ("zalando.org", "ClusterKopfPeering"),
)
"""The groups and kinds that kopf uses in place of Leases."""
PENDING_RETRY = "kopf is still going to retry a handler, so a longer patience may let it recover"
"""The remark that a failed run gets if `find_failing_handler` finds a handler that kopf will retry."""
_DEFAULT_PREFIX = "kopf.zalando.org"
_MARKER = "kopf-managed"
_TOUCH = "touch-dummy"
_LAST_HANDLED = "last-handled-configuration"
_STATUS = fields("status", STATUS_KEY)


class _State(Protocol):
    """The attributes of `EndState` that this module needs. It cannot import `EndState`, because that would be a cycle."""

    objects: dict[ObjectName, Object]
    written: set[ObjectName]


def is_own_annotation(key: str, annotations: Object) -> bool:
    """Returns whether kopf has written one of the annotations of an object.

    An operator can choose another prefix, and may use that for annotations of its own too. kopf adds a marker for such a
    prefix, unless it begins with "kopf.".
    """
    prefix, _, name = key.rpartition("/")
    if prefix == _DEFAULT_PREFIX:
        return True
    if not prefix.startswith("kopf.") and f"{prefix}/{_MARKER}" not in annotations:
        return False
    is_progress = '"started"' in annotations[key] and '"retries"' in annotations[key]
    return is_progress or name in (_MARKER, _TOUCH, _LAST_HANDLED)


def has_records(obj: Object) -> bool:
    """Returns whether kopf keeps records in an object, either in its annotations or in its status."""
    annotations = obj.get("metadata", {}).get("annotations") or {}
    return STATUS_KEY in (obj.get("status") or ()) or any(is_own_annotation(key, annotations) for key in annotations)


def is_record(path: Path) -> bool:
    """Returns whether a field is part of what kopf records about an object."""
    return is_within(path, _STATUS) or (len(path) > 2 and path[2].role is Role.KOPF_KEY)


def records_attempts(path: Path) -> bool:
    """Returns whether a field of kopf's records changes when a handler is retried."""
    if not is_record(path):
        return False
    match [segment.label for segment in path]:
        case ["metadata", "annotations", key]:
            return key.endswith(f"/{_TOUCH}")
        case ["metadata", "annotations", _, field] | ["status", _, "progress", _, field]:
            return field in ("retries", "message")
        case ["status", _, "dummy"]:
            return True
    return False


def is_own_finalizer(name: str) -> bool:
    """Returns whether a finalizer is the one that kopf adds by default, or did in its first versions."""
    return name in ("kopf.zalando.org/KopfFinalizerMarker", "KopfFinalizerMarker")


def find_failing_handler(state: _State) -> str:
    """Returns a sentence about a handler that kopf is going to retry; "" if there is none.

    The backoff of a minute looks like idleness.
    """
    for name in sorted(state.written & state.objects.keys()):
        for handler, record in _read_progress(state.objects[name]):
            is_delayed = isinstance(record, dict) and record.get("delayed") and record.get("retries")
            if is_delayed and not (record.get("success") or record.get("failure")):
                message = str(record.get("message")).partition("\n")[0]
                return f"the handler {handler} keeps failing for {name}: {message}"
    return ""


def _read_progress(obj: Object) -> Iterator[tuple[str, Any]]:
    """Yields what may be kopf's records of handlers, from both of its storages. The annotations can have any prefix."""
    for key, text in (obj["metadata"].get("annotations") or {}).items():
        if '"delayed"' in text:
            with suppress(ValueError):
                yield key.rpartition("/")[2], json.loads(text)
    with suppress(LookupError, TypeError, AttributeError):
        yield from obj["status"][STATUS_KEY]["progress"].items()
