"""Derives the changes of a sample from its schema, in a fixed order, and also the changes that cannot work."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any, Literal, NamedTuple

from apiserver.client import Object
from apiserver.diagnosis.differences import truncate
from apiserver.explore.properties.changes import values
from apiserver.explore.properties.changes.fields import NOT_DESIRED_STATE, Field
from apiserver.explore.properties.changes.meaning import (
    REFERENCE,
    SELECTOR,
    Ties,
    is_container,
    is_free_entry,
    is_in_pod,
    is_pod_spec,
    read_api_name,
    words_of,
)
from apiserver.explore.properties.changes.validity import list_problems, read_schema
from apiserver.objects.meta import deep_copy, equal_json

Kind = Literal["value", "decrease", "add", "remove", "add-item", "remove-item", "break"]

NO_VALUE = "no other valid value is known"
MISSING_TAG = "does-not-exist"
"""Simulated nodes cannot pull an image with this tag."""
TOO_MANY_CPUS = "10000"
MAX_NEW_LEVELS = 3
"""An added field brings at most this many levels of maps with it, as in `worker.metadata.labels`."""

_ESSENTIAL = re.compile(r"\b(image|containers|template|spec|name|port|ports|command|args|version|type|path|key)$")
"""Matches the names of fields that are never removed. Schemas often call them optional, but nothing works without them."""
_SCHEMALESS_CONTAINER = ("env", "resources")
_SCHEMALESS_POD = ("tolerations", "nodeSelector")
"""The fields that are added to a pod spec, and above to a container, if the CRD has no schema for them."""


class Change(NamedTuple):
    """A change of one field of a sample.

    Attributes:
        field: The field as reports print it, such as "spec.containers[web].image".
        kind: What happens to it. A sample has at most one change of each kind for a field.
        changed: The whole changed sample.
        in_sample: Whether the sample has the field.
        text: What happens in words, such as 'set to "nginx:1.28"'.
        patch: The JSON merge patch that turns the sample into `changed`.
        undo: The JSON merge patch that turns `changed` back into the sample.
        is_increase: Whether it raises a number that the sample has.
    """

    field: str
    kind: Kind
    changed: Object
    in_sample: bool
    text: str
    patch: Object
    undo: Object
    is_increase: bool = False

    @property
    def id(self) -> str:
        return f"{self.kind}:{self.field}"


def derive_changes(sample: Object, schema: Object, names: Collection[str] = ()) -> Iterator[Change]:
    """Yields the changes of a sample that are valid by its schema, the most promising first.

    First each field of the sample gets another value. Then its lists and maps gain and lose an item, and its optional
    fields are removed. Last, absent fields are added: the well-known ones first, and then from the top down.

    Args:
        sample: The object to change.
        schema: The openAPIV3Schema of its version.
        names: The names of other objects, such as the other samples. A field with such a value is a reference.
    """
    derivation = _Derivation(sample, schema, names)
    yield from derivation.change_present_fields()
    yield from derivation.add_absent_fields()


def derive_toggles(sample: Object, schema: Object, names: Collection[str] = ()) -> list[list[Change]]:
    """Returns the changes that scale something or switch it, for each integer and boolean of a sample.

    The fields nearest to the top come first. Each has one or two alternatives that are valid by the schema, the preferred
    one first. Scaling down is preferred, because the undo then needs again what the operator has just removed.
    `derive_changes` documents the arguments.
    """
    derivation = _Derivation(sample, schema, names)
    toggles = []
    for field in sorted(derivation.fields, key=lambda field: len(field.lineage)):
        if not isinstance(field.value, int) or derivation.ties.find(field):
            continue
        candidates: list[int]
        if isinstance(field.value, bool):
            candidates = [not field.value]
        elif field.value > 1:
            candidates = [field.value - 1, field.value + 1]
        else:
            candidates = [field.value + 1]
        alternatives = []
        for value in candidates:
            if change := derivation.choose(field, "value", [value]):
                alternatives.append(change)
        if alternatives:
            toggles.append(alternatives)
    return toggles


def list_unchanged(sample: Object, schema: Object, names: Collection[str] = ()) -> dict[str, str]:
    """Returns the fields of a sample that get no change of their own, each with the reason. See `derive_changes`."""
    derivation = _Derivation(sample, schema, names)
    changed = {change.field for change in derivation.change_present_fields()}
    return {
        field.path: derivation.ties.find(field) or NO_VALUE
        for field in derivation.fields
        if field.is_leaf and field.value not in ({}, []) and field.path not in changed
    }


def derive_broken(sample: Object, schema: Object) -> list[Change]:
    """Returns valid specs that cannot work: with an image that cannot be pulled, and a request that fits no node.

    There is at most one of each. The sample's own fields are preferred to absent ones.
    """
    derivation = _Derivation(sample, schema, ())
    fields = [*derivation.fields, *derivation.list_absent_fields()]
    broken = (
        next(filter(None, (derivation.choose(field, "break", spoil(field)) for field in fields)), None)
        for spoil in (_spoil_image, _spoil_resources)
    )
    return [*filter(None, broken)]


def _spoil_image(field: Field) -> Iterator[str]:
    if values.is_image(field) or (field.value is None and values.find_well_known(field) == "image"):
        yield values.with_tag(field.value or values.IMAGE, MISSING_TAG)
    elif re.search(r"\bimage tag$", words_of(f"{field.parent_name}.{field.name}")):
        yield MISSING_TAG


def _spoil_resources(field: Field) -> Iterator[Object]:
    resources = field.value or {}
    is_of_volume = any(re.search("storage|volume|persist", read_api_name(outer)) for outer in field.lineage)
    if values.find_well_known(field) == "resources" and isinstance(resources, dict) and not is_of_volume:
        bounds = {bound: resources.get(bound) or {} for bound in ("requests", "limits")}
        if all(isinstance(amounts, dict) and "storage" not in amounts for amounts in bounds.values()):
            raised = ["requests", "limits"] if "cpu" in bounds["limits"] else ["requests"]
            yield resources | {bound: bounds[bound] | {"cpu": TOO_MANY_CPUS} for bound in raised}


class _Derivation:
    def __init__(self, sample: Object, schema: Object, names: Collection[str]) -> None:
        self._sample = sample
        self._schema = read_schema(schema)
        self._root = Field(None, "", "", sample, self._schema)
        self._problems = list_problems(sample, self._schema)
        self.fields = list(self._root.walk())
        # Labels and annotations are the usual input of a controller for a built-in kind. A CRD cannot declare them.
        for entries in map(self._root.child("metadata").child, ("labels", "annotations")):
            if entries.is_declared and entries.value:
                self.fields += entries.walk()
        self.ties = Ties(self.fields, names)

    def choose(self, field: Field, kind: Kind, candidates: Iterable[Any]) -> Change | None:
        """Returns the change that sets a field to the first valid candidate that differs from its value; None if there is none.

        The candidate None removes the field.
        """
        for value in candidates:
            if equal_json(value, field.value) or (value is None and kind != "remove"):
                continue
            changed = field.replace(value)
            if list_problems(changed, self._schema) <= self._problems:
                changed, text = deep_copy(changed), _describe(kind, field.value, value)
                patch, undo = _build_patch(self._sample, changed), _build_patch(changed, self._sample)
                is_increase = _is_number(value) and _is_number(field.value) and value > field.value
                return Change(field.path, kind, changed, field.value is not None, text, patch, undo, is_increase)
        return None

    def change_present_fields(self) -> Iterator[Change]:
        fields = sorted(self.fields, key=lambda field: len(field.lineage))
        for derive in (self._set_value, self._add_item, self._remove_item, self._remove):
            yield from filter(None, map(derive, fields))

    def _set_value(self, field: Field) -> Change | None:
        if not field.is_leaf or self.ties.find(field):
            return None
        return self.choose(field, "value", (values.vary_list if isinstance(field.value, list) else values.vary)(field))

    def _add_item(self, field: Field) -> Change | None:
        if not isinstance(field.value, dict | list) or field.name in ("requests", "limits") or self.ties.find(field):
            return None
        names = (
            inner for inner in field.walk() if inner.key == "name" and len(inner.lineage) == len(field.lineage) + 2
        )
        if isinstance(field.value, list) and REFERENCE in map(self.ties.find, names):
            return None  # a further item would name an object that does not exist
        return self.choose(field, "add-item", values.grow(field))

    def _remove_item(self, field: Field) -> Change | None:
        if not isinstance(field.value, list) or self.ties.find(field) == SELECTOR:
            return None
        shorter = (rest for item, rest in values.shrink(field) if not self.ties.is_needed(item))
        return self.choose(field, "remove-item", shorter)

    def _remove(self, field: Field) -> Change | None:
        """Returns the change that removes a field; None if the field may be needed.

        Where the CRD has no schema, only well-known fields and the entries of maps are known to be optional.
        """
        is_known = values.find_well_known(field) not in (None, "image")
        if isinstance(field.key, int) or not (is_known or field.is_declared or is_free_entry(field)):
            return None
        if field.schema and equal_json(field.schema.default, field.value):
            return None
        if not is_known and any(map(self._is_essential, (field, *field.walk()))):
            return None
        return None if self._is_selected(field) else self.choose(field, "remove", [None])

    def _is_essential(self, field: Field) -> bool:
        is_named = _ESSENTIAL.search(read_api_name(field))
        return bool(is_named or self.ties.find(field) or (field.key == "value" and is_in_pod(field)))

    def _is_selected(self, field: Field) -> bool:
        """Returns whether a field is part of a selector or is matched by one, so that it must not be removed.

        A nodeSelector and an affinity are exceptions, because a pod fits more nodes without them.
        """
        is_placement = values.find_well_known(field) in ("node selector", "affinity")
        return not is_placement and any(self.ties.find(inner) == SELECTOR for inner in (field, *field.walk()))

    def add_absent_fields(self) -> Iterator[Change]:
        patches = []  # a map with one required field is the same change as that field
        for field in self.list_absent_fields():
            if (change := self.choose(field, "add", self._invent(field))) and change.patch not in patches:
                patches.append(change.patch)
                yield change

    def _invent(self, field: Field) -> Iterator[Any]:
        """Yields values for an absent field, except for those that would refer to an object that does not exist."""
        for value in values.invent(field):
            added = Field(field.parent, field.key, field.path, value, field.schema)
            if values.find_well_known(field) or not any(map(self._refers, added.walk())):
                yield value

    def _refers(self, field: Field) -> bool:
        return field.key == "name" or self.ties.find(field) is not None

    def list_absent_fields(self) -> list[Field]:
        """Returns the absent fields that can be added, the most promising first."""
        maps = [field for field in (self._root, *self.fields) if isinstance(field.value, dict)]
        absent = [field for outer in maps for field in self._find_absent(outer, MAX_NEW_LEVELS)]
        ranks = {name: rank for rank, name in enumerate(values.WELL_KNOWN)}
        return sorted(
            absent, key=lambda field: (ranks.get(values.find_well_known(field) or "", len(ranks)), len(field.lineage))
        )

    def _find_absent(self, outer: Field, levels: int) -> Iterator[Field]:
        """Yields the absent fields of a map that can be added, down to `levels` levels.

        Most fields of a pod, of metadata and of a Service depend on the cluster, so only their well-known fields are
        added.
        """
        if outer.parent and self.ties.find(outer):
            return
        names: Iterable[str] = outer.schema.properties if outer.schema else ()
        names = names or (
            _SCHEMALESS_CONTAINER if is_container(outer) else _SCHEMALESS_POD if is_pod_spec(outer) else ()
        )
        is_built_in = outer.name == "metadata" or any(
            name in names for name in ("containers", "clusterIP", "accessModes")
        )
        for field in map(outer.child, names):
            if field.value is not None or (outer.parent is None and field.key in NOT_DESIRED_STATE):
                continue
            # A template with only labels is not valid.
            is_struct = bool(field.schema and field.schema.properties and "spec" not in field.schema.properties)
            known, is_custom = values.find_well_known(field), not (is_built_in or is_in_pod(field))
            if known or (is_custom and not self.ties.find(field)):
                yield field
            if is_struct and is_custom and levels > 1 and known in (None, "image"):
                yield from self._find_absent(field, levels - 1)


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _describe(kind: Kind, old: Any, new: Any) -> str:
    """Describes a change, such as 'set to "nginx:1.28"'. It omits the old value, which may be secret."""
    if kind == "remove":
        return "remove"
    if kind == "remove-item":
        return f"remove item {next((at for at, item in enumerate(new) if item != old[at]), len(new)) + 1}"
    if kind == "add-item":
        new = new[-1] if isinstance(new, list) else {key: new[key] for key in new if key not in old}
    return f"{'add' if kind == 'add-item' else 'set to'} {truncate(json.dumps(new, ensure_ascii=False))}"


def _build_patch(old: Any, new: Any) -> Any:
    """Returns the JSON merge patch (RFC 7386) from one value to another."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return deep_copy(new)
    keys = (key for key in old | new if not equal_json(old.get(key), new.get(key)))
    return {key: _build_patch(old.get(key), new.get(key)) for key in keys}
