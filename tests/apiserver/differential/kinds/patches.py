"""Expresses a change of an object as a JSON patch or a strategic merge patch, sometimes with a mistake."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.kinds.api import Api

_ODD_OPERATIONS = [
    {"op": "test", "path": "/metadata/generation", "value": 1},
    {"op": "test", "path": "/metadata/labels", "value": None},
    {"op": "test", "path": "/status", "value": {}},
    {"op": "copy", "from": "/metadata/labels", "path": "/metadata/annotations"},
    {"op": "move", "from": "/metadata/annotations", "path": "/metadata/labels"},
    {"op": "add", "path": "/metadata/finalizers/-", "value": "example.com/c"},
    {"op": "add", "path": "/metadata/labels/example.com~1d", "value": "a"},
    {"op": "add", "path": "/status/conditions", "value": []},
    {"op": "add", "path": "/metadata/labels"},
    {"op": "replace", "path": "/metadata/annotations", "value": {"a": "a"}},
    {"op": "replace", "path": "/metadata/managedFields", "value": [{}]},
    {"op": "remove", "path": "/metadata/finalizers/-1"},
    {"op": "remove", "path": "/metadata/managedFields"},
    {"op": "remove", "path": "/metadata/resourceVersion"},
    {"op": "remove", "path": "/metadata/creationTimestamp"},
    {"op": "remove", "path": "/status"},
    {"op": "remove", "path": "/kind"},
    {"op": "remove", "path": "metadata"},
    {"op": "unknown", "path": "/a"},
    {"path": "/a"},
]


def json_patch(choices: Choices, old: Object, new: Object) -> list[Object]:
    operations = list(_operations(choices, old, new, ""))
    if choices.chance(0.15):
        operations.insert(choices.randint(0, len(operations)), choices.choice(_ODD_OPERATIONS))
    return operations


def _operations(choices: Choices, old: Any, new: Any, path: str) -> Iterator[Object]:
    if repr(old) == repr(new):
        return
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old | new:
            inner = f"{path}/{key.replace('~', '~0').replace('/', '~1')}"
            if key not in new:
                yield {"op": "remove", "path": inner}
            elif key not in old:
                yield {"op": "replace" if choices.chance(0.05) else "add", "path": inner, "value": new[key]}
            else:
                yield from _operations(choices, old[key], new[key], inner)
    elif isinstance(old, list) and isinstance(new, list):
        for at, pair in enumerate(zip(old, new, strict=False)):
            yield from _operations(choices, *pair, f"{path}/{at}")
        for at in range(len(old), len(new)):
            yield {"op": "add", "path": f"{path}/{choices.choice([at, '-'])}", "value": new[at]}
        for at in reversed(range(len(new), len(old))):
            yield {"op": "remove", "path": f"{path}/{at}"}
    else:
        if choices.chance(0.2):
            yield {"op": "test", "path": path, "value": old}
        yield {"op": "replace", "path": path, "value": new}


def strategic_patch(api: Api, choices: Choices, old: Object, new: Object, schema: Object) -> Object:
    """Returns the patch that kubectl would send, with a random selection of its directives."""
    if choices.chance(0.02):
        return new | {"$patch": choices.choice(["replace", "replace", "delete", "merge", "unknown"])}
    fields = api.resolve(schema)[1].get("properties", {})
    patch: Object = {key: None for key in old if key not in new}
    for key, value in new.items():
        before, field = old.get(key), fields.get(key, {})
        if repr(before) == repr(value):
            continue
        strategy = field.get("x-kubernetes-patch-strategy", "")
        if isinstance(before, dict) and isinstance(value, dict):
            patch[key] = strategic_patch(api, choices, before, value, field)
            if "retainKeys" in strategy and choices.chance(0.7):
                patch[key]["$retainKeys"] = sorted(value)
        elif "merge" in strategy and isinstance(before, list) and isinstance(value, list):
            patch |= _list_patch(api, choices, key, before, value, field)
        else:
            patch[key] = value
    return patch


def _list_patch(api: Api, choices: Choices, name: str, old: list[Any], new: list[Any], field: Object) -> Object:
    key = field.get("x-kubernetes-patch-merge-key")
    if not key:
        patch, order = {name: [item for item in new if item not in old]}, new
        if removed := [item for item in old if item not in new]:
            patch[f"$deleteFromPrimitiveList/{name}"] = removed
    elif not all(isinstance(item, dict) and key in item for item in old + new):
        return {name: new}
    elif choices.chance(0.1):
        return {name: [*new, {"$patch": "replace"}]}
    else:
        order, items = [{key: item[key]} for item in new], []
        for item in new:
            before = next((other for other in old if other[key] == item[key]), None)
            if before is None:
                items.append(item)
            elif before != item:
                items.append({key: item[key]} | strategic_patch(api, choices, before, item, field["items"]))
                if "retainKeys" in field["x-kubernetes-patch-strategy"] and choices.chance(0.7):
                    items[-1]["$retainKeys"] = sorted(item)
        patch = {name: items + [{key: item[key], "$patch": "delete"} for item in old if {key: item[key]} not in order]}
    if choices.chance(0.5):
        patch[f"$setElementOrder/{name}"] = order[::-1] if choices.chance(0.15) else order
    return patch
