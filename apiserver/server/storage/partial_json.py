"""Decodes parts of an object's stored JSON, for readers that visit thousands of objects and need little of each.

Decoding takes about twenty times as long as searching the same bytes. So these functions search for the part, and decode only
its surroundings. The parser then checks the guess: a cut at the wrong place leaves unbalanced quotes or braces. In that case a
function returns None, and its caller decodes the whole object.

Upstream: none; kube-apiserver decodes each object when it arrives.
"""

from __future__ import annotations

import re

import orjson

from apiserver.objects.meta import Object

BUILTIN_START = b'{"kind":'
"""How the value of a built-in object starts. That of a custom resource cannot, because `apiVersion` sorts before `kind`."""
MIN_SKIPPED_BYTES = 512
"""Shorter managedFields are decoded with their object, because skipping them would cost more than it saves."""
_MANAGED_FIELDS = b',"managedFields":['
_FIELDS_V1 = b',"fieldsV1":'
_NEXT_ENTRY = b'},{"'
_FLAT_VALUE = re.compile(rb'"[^"]*"|\{[^}]*\}|[-+.\w]+')
"""Matches a string, a map of strings, a number, true, false or null."""


class NestedField:
    """A field of a top-level field, such as `status.phase` or `metadata.labels`."""

    __slots__ = ("parent", "name", "_parent_start", "_key")

    def __init__(self, parent: str, name: str) -> None:
        self.parent = parent
        self.name = name
        self._parent_start = b',"%b":{' % parent.encode()
        self._key = b'"%b":' % name.encode()

    def decode(self, value: bytes) -> tuple[Object, int] | None:
        """Returns the parent's fields up to this field, and their size as JSON. They are empty if the field is missing."""
        parent_at = value.find(self._parent_start)
        if parent_at < 0:
            return None
        brace_at = parent_at + len(self._parent_start) - 1

        # After another brace, the match may be nested. But a built-in object has a nested spec or status only in addition
        # to its own, so a single match is at the top level.
        follows_brace = value.find(b"{", 1, parent_at) >= 0
        if follows_brace and (not value.startswith(BUILTIN_START) or value.find(self._parent_start, brace_at) >= 0):
            return None

        key_at = value.find(self._key, brace_at)
        if key_at < 0:
            return {}, 0
        match = _FLAT_VALUE.match(value, key_at + len(self._key))
        if match is None:
            return None
        fields_json = value[brace_at : match.end()] + b"}"
        try:
            fields = orjson.loads(fields_json)
        except ValueError:  # the key belongs to another object, or the value is not flat
            return None
        return (fields, len(fields_json)) if self.name in fields else None


def find_managed_fields(value: bytes) -> tuple[int, int] | None:
    """Guesses the offsets at which the field managedFields starts and ends. Returns None if it is missing or short."""
    start = value.find(_MANAGED_FIELDS)
    if start < 0:
        return None
    end = value.find(b"]", start) + 1
    return (start, end) if end - start >= MIN_SKIPPED_BYTES else None


def decode_except_field_sets(value: bytes) -> Object | None:
    """Decodes an object, but leaves each `fieldsV1` of its managedFields as an orjson.Fragment.

    These sets are most of the dicts of a pod, and a protobuf message contains them as JSON anyway.
    """
    offsets = find_managed_fields(value)
    if offsets is None:
        return None
    start, end = offsets

    # Each piece begins with a set. The rest of its entry follows, which has only strings, and then the start of the next entry.
    first, *pieces = value[start:end].split(_FIELDS_V1)
    field_sets = []
    remainder = [value[:start], first]
    for piece in pieces:
        entry_end = piece.find(_NEXT_ENTRY)
        if entry_end < 0:
            entry_end = len(piece) - len(b"}]")
        set_end = piece.rfind(b"}", 0, entry_end) + 1
        field_sets.append(orjson.Fragment(piece[:set_end]))
        remainder += (_FIELDS_V1, b"0", piece[set_end:])
    remainder.append(value[end:])

    try:
        obj: Object = orjson.loads(b"".join(remainder))
        for entry, field_set in zip(obj["metadata"]["managedFields"], field_sets, strict=True):
            if entry["fieldsV1"] != 0:  # the sets were those of a template
                return None
            entry["fieldsV1"] = field_set
    except ValueError, KeyError, TypeError:
        return None
    return obj
