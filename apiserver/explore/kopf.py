"""Reads the retries that kopf has recorded in an object. Its backoff of a minute looks like idleness."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from apiserver.client import Object
from apiserver.explore.comparing.end_state import EndState

STATUS_KEY = "kopf"
"""The field of a status in which kopf keeps its records."""


def is_own_finalizer(name: str) -> bool:
    """Returns whether a finalizer is the one that kopf adds by default, or did in its first versions."""
    return name in ("kopf.zalando.org/KopfFinalizerMarker", "KopfFinalizerMarker")


def find_failing_handler(state: EndState) -> str:
    """Returns a sentence about a handler that kopf is going to retry; "" if there is none."""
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
        yield from obj["status"]["kopf"]["progress"].items()
