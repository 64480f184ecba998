"""A cache of the top-level fields of custom resources that conform to their schema.

A write is checked against the merge schema, validated, searched for duplicate items, and decoded again when it is read. For a
field that conforms (meta/structural/screening.py), none of these steps would find or change anything. So one pass replaces
them, and a field that an update has not changed needs none.

Upstream: none.
"""

from __future__ import annotations

from math import inf

from apiserver.objects.meta import Object, SizedCache, encode_sorted
from apiserver.objects.meta.structural import WHOLE_OBJECT, Schema, Screen, build_strict_screen, find_causes


class ConformingFields:
    """The results of screening the fields of one CRD version, other than apiVersion, kind and metadata."""

    def __init__(self, schema: Schema) -> None:
        content = {name: field_schema for name, field_schema in schema.properties.items() if name not in WHOLE_OBJECT}
        self._screens = {name: build_strict_screen(field_schema) for name, field_schema in content.items()}
        self._other_screen: Screen = lambda _: schema.preserve and not schema.has_additional
        outlines = {name: {"type": field_schema.type} for name, field_schema in content.items()}
        self._root = Schema({**schema.source, "properties": (schema.source.get("properties") or {}) | outlines})
        self._results: SizedCache[bool] = SizedCache()

    def covers(self, obj: Object, max_bytes: float = inf) -> bool:
        """Returns true only if all fields conform. It returns false rather than screen more than `max_bytes` of JSON."""
        for name, value in obj.items():
            if name in WHOLE_OBJECT:
                continue
            encoded = encode_sorted({name: value})
            conforms = self._results.get(encoded)
            if conforms is None:
                max_bytes -= len(encoded)
                if max_bytes < 0:
                    return False
                conforms = self._screens.get(name, self._other_screen)(value)
                self._results.add(encoded, conforms, len(encoded))
            if not conforms:
                return False
        return True

    def is_valid(self, obj: Object) -> bool:
        """Returns true only if the fields conform, and the object also satisfies the keywords at the schema's root."""
        return self.covers(obj) and not find_causes(obj, self._root)

    def is_known(self, encoded: bytes) -> bool:
        """Returns whether this is the JSON of an object with sorted keys and one field, which is known to conform."""
        return bool(self._results.get(encoded))
