"""What discovery says of each served resource, from the classes of lightkube-models and from kinds.toml.

The format is that of apiserver/objects/kinds/declare.py. Only stable versions are taken: the others are off by default in
Kubernetes.
"""

from __future__ import annotations

import ast
from pathlib import Path
from typing import Any

Facts = dict[str, Any]

VERBS = {"post": "create", "put": "update"}


def read_classes(directory: Path) -> list[Facts]:
    """The arguments of each ApiInfo(…) in the modules, and whether the resource is in namespaces."""
    found = []
    for path in sorted(directory.glob("*_v?.py")):
        for node in ast.parse(path.read_text()).body:
            if isinstance(node, ast.ClassDef):
                call = next(
                    part
                    for part in ast.walk(node)
                    if isinstance(part, ast.Call) and "ApiInfo" in ast.unparse(part.func)
                )
                said = {word.arg: _value(word.value) for word in call.keywords}
                found.append({**said, "namespaced": "Namespaced" in ast.unparse(node.bases[0])})
    return found


def _value(node: ast.expr) -> Any:
    return [_value(part) for part in node.args] if isinstance(node, ast.Call) else ast.literal_eval(node)


def resource_name(said: Facts) -> str:
    """apps/v1 deployments: also for their subresources."""
    group, version, _ = said.get("parent") or said["resource"]
    return f"{group}/{version} {said['plural']}".removeprefix("/")


def verbs_of(said: Facts) -> list[str]:
    return sorted({VERBS.get(verb, verb) for verb in said["verbs"] if not verb.startswith("global_")})


def build(classes: list[Facts], by_hand: Facts) -> Facts:
    """{"apps/v1 deployments": {"kind", "singular", …, "subresources": {name: [kind, verbs, group, version]}}}"""
    built: Facts = {}
    for said in classes:
        if "action" in said:
            continue
        name, kind = resource_name(said), said["resource"][2]
        verbs = by_hand["verbs"].get(name) or verbs_of(said)
        entry = built[name] = {"kind": kind, "singular": kind.lower(), "verbs": verbs}
        if said["namespaced"]:
            entry["namespaced"] = True
        for key in ("shortNames", "categories"):
            if said["plural"] in by_hand[key]:
                entry[key] = by_hand[key][said["plural"]].split()
    for name, subresources in by_hand["streams"].items():
        built[name]["subresources"] = {sub: [kind, verbs, "", ""] for sub, (kind, *verbs) in subresources.items()}
    for said in classes:
        if "action" in said:
            group, version, kind = said["resource"]
            own = [group, version] == said["parent"][:2]
            written = [kind, verbs_of(said), *(("", "") if own else (group, version))]
            built[resource_name(said)].setdefault("subresources", {})[said["action"]] = written
    for entry in built.values():
        if "subresources" in entry:
            entry["subresources"] = dict(sorted(entry["subresources"].items()))
    return dict(sorted(built.items(), key=lambda item: ("/" in item[0], item[0])))
