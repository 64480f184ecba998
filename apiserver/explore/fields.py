"""Flattens the objects of an end state into fields that can be compared between runs.

    pod/web-*-*   spec.containers[main].image            "nginx"
                  metadata.ownerReferences[web-*].uid    "<uid of replicaset/web-*>"
                  status.podIP                           "<address of pod/web-*-*>"
                  status.conditions[Ready].status        "True"

Objects with the same stable name form a group. Lists have no order: an item is identified by its name or type if it has
one, and the other items share the path `list[]`. A UID or an address stands for the object that has it, so a reference
to a deleted object differs from a reference to its successor.
"""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any, NamedTuple

from apiserver.client import Object
from apiserver.diagnosis.differences import join_path
from apiserver.explore.end_state import EndState, ObjectName, decode_secret, is_secret
from apiserver.explore.masks import ADDRESS, UID, Masks, is_ignored, mask_credentials, mask_times
from apiserver.explore.names import NamePatterns, StableNames

LIST_KEYS = ("name", "type")
OUTDATED = "<an older generation>"
CURRENT = "<the current generation>"


class Field(NamedTuple):
    """A scalar field of an object.

    Attributes:
        value: The value as JSON, or a placeholder, after the built-in masks are applied.
        original: The value before these masks.
    """

    value: str
    original: Any


class FlatState:
    """An end state by stable names, without the objects and fields that are masked.

    Attributes:
        groups: The objects that exist.
        written: The groups in which an object was written during the run.
        creates: The number of creates in each group.
        deletes: The number of deletes in each group.
    """

    def __init__(self, state: EndState, patterns: NamePatterns, masks: Masks) -> None:
        self.state = state
        self._masks = masks
        self._fields: dict[ObjectName, dict[str, list[Field]]] = {}
        self._names = StableNames(state, patterns)
        stable = {name: self._names.translate(name) for name, _ in state.all_objects()}
        kept = {
            name: stable_name
            for name, stable_name in stable.items()
            if not (masks.covers(name) or masks.covers(stable_name))
        }
        self.written = {kept[name] for name in state.written if name in kept}
        self.creates = Counter(kept[name] for name in state.creates.elements() if name in kept)
        self.deletes = Counter(kept[name] for name, _ in state.deleted if name in kept)
        self.groups: dict[ObjectName, list[Object]] = {}
        self._owners = {obj["metadata"].get("uid"): f"a deleted {stable[name]}" for name, obj in state.deleted}
        for name, obj in state.objects.items():
            self._owners.update(dict.fromkeys([obj["metadata"].get("uid"), *_addresses(obj)], str(stable[name])))
            if name in kept and _is_terminating_pod(obj):
                self.deletes[kept[name]] += 1
            elif name in kept and not _is_rollout_history(obj):
                self.groups.setdefault(kept[name], []).append(obj)
        nodes = "|".join(re.escape(name.name) for name in state.objects if name.kind == "Node")
        self._nodes = re.compile(rf"(?<![\w-])(?:{nodes})(?![\w-])") if nodes else None

    def fields(self, name: ObjectName) -> dict[str, list[Field]]:
        """Returns the fields of all objects in a group, by path."""
        if name not in self._fields:
            self._fields[name] = self._read_fields(name)
        return self._fields[name]

    def _read_fields(self, name: ObjectName) -> dict[str, list[Field]]:
        fields_by_path = defaultdict(list)
        for obj in self.groups.get(name, ()):
            if is_secret(obj):
                obj = {**obj, "data": {key: decode_secret(value) for key, value in (obj.get("data") or {}).items()}}
            for path, original in self._flatten(obj, ""):
                if self._masks.covers(name, path):
                    continue
                if path.endswith(".observedGeneration"):
                    value = CURRENT if original == obj["metadata"].get("generation") else OUTDATED
                else:
                    value = self._format(original)
                fields_by_path[path].append(Field(value, original))
        return dict(fields_by_path)

    def _flatten(self, value: Any, path: str) -> Iterator[tuple[str, Any]]:
        """Yields the path and the value of each scalar. Null counts as absent."""
        if is_ignored(path):
            return
        if isinstance(value, dict):
            for key, member in value.items():
                yield from self._flatten(member, join_path(path, self._mask(key)))
        elif isinstance(value, list):
            for item in value:
                keys = (item.get(key) for key in LIST_KEYS) if isinstance(item, dict) else ()
                key = next((candidate for candidate in keys if isinstance(candidate, str)), "")
                yield from self._flatten(item, f"{path}[{self._mask(key)}]")
        elif value is not None:
            yield path, value

    def _format(self, value: Any) -> str:
        if not isinstance(value, str):
            return mask_times(json.dumps(value))
        return json.dumps(self._mask(value), ensure_ascii=False)

    def _mask(self, text: str) -> str:
        text = mask_credentials(text)
        if self._nodes is not None:
            text = self._nodes.sub("<node>", text)
        text = UID.sub(lambda match: self._describe("uid", match[0]), text)
        text = ADDRESS.sub(lambda match: self._describe("address", match[0]), text)
        return self._names.replace_in(mask_times(text))

    def _describe(self, what: str, value: str) -> str:
        owner = self._owners.get(value)
        return f"<{what}>" if owner is None else f"<{what} of {owner}>"


def _addresses(obj: Object) -> list[str]:
    """Returns the IP addresses that belong to this object alone."""
    if obj.get("apiVersion") != "v1":
        return []
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    if obj["kind"] == "Pod" and status.get("phase") == "Running" and not spec.get("hostNetwork"):
        return [pod_ip["ip"] for pod_ip in status.get("podIPs") or ()]
    return spec.get("clusterIPs") or [] if obj["kind"] == "Service" else []


def _is_terminating_pod(obj: Object) -> bool:
    """Returns whether a pod only waits for its grace period. It counts as deleted, since runs vary in duration."""
    return bool(
        obj["kind"] == "Pod" and "deletionTimestamp" in obj["metadata"] and not obj["metadata"].get("finalizers")
    )


def _is_rollout_history(obj: Object) -> bool:
    """Returns whether an object only records a rollout. An operator that was down may legitimately skip one."""
    if obj.get("apiVersion") != "apps/v1" or not obj["metadata"].get("ownerReferences"):
        return False
    return bool(obj["kind"] == "ControllerRevision" or (obj["kind"] == "ReplicaSet" and not obj["spec"]["replicas"]))
