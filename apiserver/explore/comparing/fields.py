"""Turns the objects of a state into trees that can be compared between runs.

Objects with the same stable name form a group. Maps and lists are both branches whose entries have labels: the key in a
map, and in a list the item's name or type if it has one. A string that holds JSON, such as kopf's annotations, becomes a
branch too.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

from apiserver.client import Object
from apiserver.diagnosis.differences import join_path
from apiserver.explore.comparing.end_state import SECRET, EndState
from apiserver.explore.comparing.names import NamePatterns, StableNames
from apiserver.explore.comparing.times import Period
from apiserver.explore.comparing.tokens import Token, Tokenizer, is_terminating_pod
from apiserver.explore.differences import ObjectName
from apiserver.explore.tolerances import Tolerances
from apiserver.objects.kinds import Resource
from apiserver.objects.meta import Type, canonical_quantity
from apiserver.testing.operator.redaction import decode_secret

LIST_KEYS = ("name", "type")
ROLLOUT_HISTORY = "it only records a rollout"
TERMINATING = "it is in its grace period, and counts as deleted"
NOT_ATOMIC = "the order is not compared, since the schema does not call the list atomic"
OUTDATED = Token("<an older generation>")
CURRENT = Token("<the current generation>")

_Keys = tuple[str | None, ...]
"""The way to a field through its schema. None stands for an item of a list."""


@dataclass(repr=False, eq=False)  # it may hold the value of a Secret
class Value:
    """A string, a number or a boolean. `text` is the string, or else the JSON."""

    text: str
    is_string: bool
    is_secret: bool
    tokens: Sequence[Token]
    periods: Sequence[Period]

    def quote(self, text: str) -> str:
        """Formats a version of the text as JSON."""
        return json.dumps(text, ensure_ascii=False) if self.is_string else text


class Ignored(NamedTuple):
    """A field that a mask or a rule excludes."""

    reason: str


@dataclass(repr=False, eq=False)
class Branch:
    """A map or a list.

    Attributes:
        entries: The label and the content of each field or item.
        is_list: Whether it is a list.
        is_ordered: Whether its order counts.
        is_negligible: Whether it equals an absent field: it has only ignored fields, or is an empty spec or part of a status.
        is_secret: Whether it is the JSON of a secret value, so that not even its keys may be shown.
        losses: Why its labels do not show some changes.
    """

    entries: list[tuple[str, Node]]
    is_list: bool
    is_ordered: bool = False
    is_negligible: bool = False
    is_secret: bool = False
    losses: Sequence[str] = ()

    def path_of(self, path: str, label: str) -> str:
        """Returns the path of an entry, given the path of this branch."""
        return f"{path}[{label}]" if self.is_list else join_path(path, label)


Node = Value | Ignored | Branch


def is_negligible(node: Node) -> bool:
    """Returns whether a field equals an absent one."""
    return isinstance(node, Ignored) or (isinstance(node, Branch) and node.is_negligible)


def walk_values(node: Node, path: str = "") -> Iterator[tuple[str, Value]]:
    """Yields the values in a tree with their paths."""
    if isinstance(node, Value):
        yield path, node
    elif isinstance(node, Branch):
        for label, child in node.entries:
            yield from walk_values(child, node.path_of(path, label))


class StableState:
    """A state by stable names.

    Attributes:
        state: The state itself.
        names: The stable name of each object.
        groups: The objects that exist and are compared.
        written: The groups in which an object was written during the run, unless they are masked.
        left_out: The written objects that are not compared, with the reasons.
    """

    def __init__(self, state: EndState, patterns: NamePatterns, tolerances: Tolerances) -> None:
        self.state = state
        self.tolerances = tolerances
        self._names = StableNames(state, patterns)
        self._trees: dict[ObjectName, list[Branch]] = {}
        self.names = {
            name: self._names.translate(name) for name in (*state.objects, *dict(state.deleted), *state.written)
        }
        self.groups: dict[ObjectName, list[Object]] = {}
        self.written: set[ObjectName] = set()
        self.left_out: set[tuple[ObjectName, str]] = set()
        for name, stable in self.names.items():
            obj = state.objects.get(name)
            if not (reason := tolerances.find_reason(name) or tolerances.find_reason(stable)):
                self.written.update([stable] if name in state.written else ())
                reason = "" if obj is None else _find_exemption(name, obj)
            if reason and name in state.written:
                self.left_out.add((stable, reason))
            if obj is not None and not reason:
                self.groups.setdefault(stable, []).append(obj)

    @cached_property
    def tokenizer(self) -> Tokenizer:
        """Splits the values of this state."""
        return Tokenizer(self.state, self._names, self.names)

    def count(self, name: ObjectName) -> int:
        """Returns the number of objects in a group."""
        return len(self.groups.get(name, ()))

    def trees(self, name: ObjectName, resource: Resource | None) -> list[Branch]:
        """Returns the objects of a group as trees. `resource` has their schema."""
        if name not in self._trees:
            objects = self.groups.get(name, ())
            self._trees[name] = [_TreeBuilder(self, self.tolerances, name, obj, resource).build() for obj in objects]
        return self._trees[name]

    @cached_property
    def outdated_inputs(self) -> Counter[tuple[ObjectName, ObjectName, bool]]:
        """The running containers with an outdated input, by pod, ConfigMap or Secret, and `PodInput.is_refreshed`.

        An input that is current in all of them has the count 0.
        """
        counts: Counter[tuple[ObjectName, ObjectName, bool]] = Counter()
        for name, objects in self.groups.items():
            for obj in objects:
                starts = self.state.starts.get(obj["metadata"].get("uid"), {})
                if starts and obj.get("status", {}).get("phase") == "Running":
                    for used in (used for start in starts.values() for used in start.inputs):
                        source = self._names.translate(used.source)
                        if not self.tolerances.find_reason(source):
                            counts[name, source, used.is_refreshed] += used.is_outdated(self.state.objects)
        return counts


def _find_exemption(name: ObjectName, obj: Object) -> str:
    """Returns why an existing object counts as absent. An operator that was down may rightly skip a rollout."""
    if name.group == "apps" and obj["metadata"].get("ownerReferences"):
        is_scaled_to_zero = name.kind == "ReplicaSet" and obj.get("spec", {}).get("replicas") == 0
        return ROLLOUT_HISTORY if is_scaled_to_zero or name.kind == "ControllerRevision" else ""
    return TERMINATING if is_terminating_pod(name, obj) else ""


class _TreeBuilder:
    def __init__(
        self, run: StableState, tolerances: Tolerances, name: ObjectName, obj: Object, resource: Resource | None
    ) -> None:
        self._state = run.state
        self._tokenizer = run.tokenizer
        self.tolerances = tolerances
        self._name = name
        self._object = obj
        self._resource = resource

    def build(self) -> Branch:
        """Returns the tree without the fields that are part of the object's name."""
        obj = {key: value for key, value in self._object.items() if key not in ("apiVersion", "kind")}
        obj["metadata"] = {key: value for key, value in obj["metadata"].items() if key not in ("name", "namespace")}
        if self._name.group_kind == SECRET and "data" in obj:
            obj["data"] = {key: decode_secret(value) for key, value in obj["data"].items()}
        return self._build_branch(obj, "", (), is_secret=False)

    def _build_node(self, value: Any, path: str, keys: _Keys, *, is_secret: bool) -> Node:
        if reason := self.tolerances.find_reason(self._name, path):
            return Ignored(reason)
        if isinstance(value, dict | list):
            return self._build_branch(value, path, keys, is_secret=is_secret)
        if keys[-1] == "observedGeneration":
            token = CURRENT if value == self._object["metadata"].get("generation") else OUTDATED
            return Value(token.text, False, False, [token], self._state.periods)
        if _is_quantity(self._resource, keys):  # an operator in Go rewrites 10 as "10" with each update
            with suppress(ValueError):
                value = canonical_quantity(value)
        text = value if isinstance(value, str) else json.dumps(value)
        is_in_secret = self._name.group_kind == SECRET and path.startswith(("data", "metadata.annotations"))
        is_secret = is_secret or is_in_secret or self._state.redact(text) != text
        if (document := _parse_document(text)) is not None:
            return self._build_branch(document, path, keys, is_secret=is_secret)
        return Value(text, isinstance(value, str), is_secret, self._tokenizer.split(text), self._state.periods)

    def _build_branch(self, value: Object | list[Any], path: str, keys: _Keys, *, is_secret: bool) -> Branch:
        branch = Branch([], isinstance(value, list), is_secret=is_secret)
        members = value.items() if isinstance(value, dict) else [(_find_label(item), item) for item in value]
        losses: list[str] = []
        for key, member in members:
            if member is not None or branch.is_list:  # a null field counts as absent
                tokens = self._tokenizer.split(key)
                label = "".join(token.stable for token in tokens)
                losses += [token.loss for token in tokens if token.loss and not branch.is_list]
                inner_keys = (*keys, None if branch.is_list else key)
                child = self._build_node(member, branch.path_of(path, label), inner_keys, is_secret=is_secret)
                branch.entries.append((label, child))
        if branch.is_list:
            branch.is_ordered = _is_ordered(self._resource, keys)
            losses += [NOT_ATOMIC] * (len(value) > 1 and not branch.is_ordered)
        branch.losses = losses
        if keys and keys[-1] is not None and (branch.entries or keys[0] == "status" or keys == ("spec",)):
            branch.is_negligible = all(is_negligible(child) for _, child in branch.entries)
        return branch


def _find_label(item: Any) -> str:
    candidates = (item.get(key) for key in LIST_KEYS) if isinstance(item, dict) else ()
    return next((candidate for candidate in candidates if isinstance(candidate, str)), "")


def _parse_document(text: str) -> Object | list[Any] | None:
    """Returns the map or list of which a string is the JSON, or None."""
    try:
        document: Object | list[Any] | None = json.loads(text) if text.startswith(("{", "[")) else None
    except (ValueError, RecursionError):
        return None
    return document


def _find_schema(resource: Resource | None, keys: _Keys) -> Object:
    """Returns the schema of a field of a custom resource. It is empty if there is none."""
    schema: Any = resource.openapi_schema if resource and resource.is_custom else None
    for key in keys:
        if not isinstance(schema, dict):
            break
        named = schema.get("properties", {}).get(key)
        schema = schema.get("items") if key is None else named or schema.get("additionalProperties")
    return schema if isinstance(schema, dict) else {}


def _is_quantity(resource: Resource | None, keys: _Keys) -> bool:
    """Returns whether a field of a custom resource is a quantity. In controller-gen's schemas, a port has no pattern."""
    schema = _find_schema(resource, keys)
    return bool(schema.get("x-kubernetes-int-or-string")) and "KMGTPE" in schema.get("pattern", "")


def _is_ordered(resource: Resource | None, keys: _Keys) -> bool:
    """Returns whether the order of a list counts: whether it is atomic, as lists are by default.

    A status often lists things in the order in which they have happened, which a fault changes. So in the status of a
    custom resource, the schema must say so explicitly.
    """
    if keys[-1] == "initContainers":  # they run in this order, although they are merged by name
        return True
    if (keys[-1] or "").lower().endswith("conditions"):
        return False
    if keys[0] == "status" and (resource is None or resource.is_custom):
        return _find_schema(resource, keys).get("x-kubernetes-list-type") == "atomic"
    type_: Type | None = None if resource is None else resource.schema
    list_type = ""
    for key in keys:
        field = type_.fields.get(key or "") if type_ else None
        type_ = field.type if field else type_ and type_.item
        list_type = field.list_type if field else type_.list_type if type_ else ""
    return list_type not in ("map", "set")
