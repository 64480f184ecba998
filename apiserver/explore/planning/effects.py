"""Describes what an update or a patch changes, in words that are fit for the id of a run.

status.readyReplicas=2
status.conditions.Ready.status=True       an item of a list is named by its `name` or `type`
metadata.finalizers=null                  the field is removed
data.config=hash-1a2b                     other values appear only as a digest, since they may be long or secret
status.lastSyncTime                       a time differs in each run, so it has no value
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

BOOKKEEPING = ("metadata.resourceVersion", "metadata.generation", "metadata.managedFields")
"""The fields that the server changes in every write. They say nothing about what a write does, so they are left out."""
DIGEST_CHARS = 4
"""The length of the digest of a value in an id.

It is enough to tell the few values of one field apart, and too short to identify a secret.
"""
_ENUMERATION = re.compile(r"status\..*(?i:status|phase|state|reason)=[A-Za-z]{1,32}")
_TIME = re.compile(r"\d\d:\d\d:\d\d|\d{4}-\d\d-\d\d|\d{10}")
"""Matches a value that looks like a time. Such a value is left out of an id.

References that run side by side can agree on a time by chance. A false match only makes an id less specific.
"""
_NEEDS_QUOTES = re.compile(r"[^\w./-]", re.ASCII)
_REMOVED = "null"


class FieldWrite(NamedTuple):
    """A field that a write changes, and its new value, such as "status.phase=Ready". The value "" matches any value."""

    path: str
    value: str = ""

    def __str__(self) -> str:
        return f"{self.path}={self.value}" if self.value else self.path

    @property
    def is_content(self) -> bool:
        """Whether the field is neither in the metadata nor in the status."""
        return self.path.partition(".")[0] not in ("metadata", "status")

    @property
    def rank(self) -> tuple[int, bool, bool, str]:
        """A sort key that puts first the change that best names a write.

        A controller may report two steps of its progress in one write or in two. Conditions and readiness come last, so
        they name the last write in both cases.
        """
        is_status = self.path.startswith("status.")
        marks = (
            is_status and self.path.endswith(".status"),
            is_status and self.path.lower().endswith(("phase", "state")),
            is_status and "ready" in self.path.lower(),
            not self.path.startswith("metadata."),
            not self.path.startswith("metadata.annotations."),
            True,
        )
        return marks.index(True), self.value in (_REMOVED, "0", "false", "False"), "hash-" in self.value, str(self)


def find_changes(before: Any, after: Any) -> frozenset[FieldWrite]:
    """Returns the fields in which two versions of an object differ. An empty list or map counts as absent."""
    old, new = dict(_flatten(before, "")), dict(_flatten(after, ""))
    return frozenset(
        FieldWrite(path, _format(path, new.get(path))) for path in old | new if old.get(path) != new.get(path)
    )


def _flatten(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    if path in BOOKKEEPING:
        return
    members = _index(value) if isinstance(value, list) else value
    if isinstance(members, dict):
        for key, member in members.items():
            yield from _flatten(member, f"{path}.{_NEEDS_QUOTES.sub('_', key)}".removeprefix("."))
    elif value is not None:
        yield path, value


def _index(items: list[Any]) -> dict[str, Any] | None:
    """Returns the items of a list by their names or types; None if these do not identify them."""
    for key in ("name", "type"):
        indexed = {item[key]: item for item in items if isinstance(item, dict) and isinstance(item.get(key), str)}
        if len(indexed) == len(items):
            return indexed
    return None


def _format(path: str, value: Any) -> str:
    if value is None:
        return _REMOVED
    encoded = json.dumps(value, sort_keys=True)
    if _TIME.search(encoded):
        return ""
    if isinstance(value, int):
        return encoded
    if isinstance(value, str) and _ENUMERATION.fullmatch(f"{path}={value}"):
        return value
    return f"hash-{hashlib.sha256(encoded.encode()).hexdigest()[:DIGEST_CHARS]}"
