"""Generates the CRDs and requests of a scenario: one CRD with its variants, and many objects with their updates."""

from __future__ import annotations

import re
from copy import deepcopy
from typing import Any, NamedTuple

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices, Palette
from tests.apiserver.differential.crds.objects import Values, field_schema
from tests.apiserver.differential.crds.rules import RULES, Rules
from tests.apiserver.differential.crds.schemas import Schemas, nodes
from tests.apiserver.differential.fields import merge_patch

GROUP = "differential.example.com"
"""The group of all generated CRDs. Each installation replaces it with a group of its own."""

_MANAGERS = ["one", "two"]
_SCHEMA_PATH = re.compile(r"spec\.(?:validation|versions\[(\d+)\]\.schema)\.openAPIV3Schema")
_SEGMENT = re.compile(r"\.properties\[(.*?)\](?=\.|$)|\.([\w$-]+)(?:\[(\d+)\])?")


class Request(NamedTuple):
    """A request, independent of a server.

    Attributes:
        verb: One of the keys of `servers.VERBS`.
        name: The name of the custom resource. It is empty in requests for the CRD.
        version: The version in the URL of the custom resource.
        body: The CRD, or the custom resource without apiVersion, kind, name and resourceVersion.
        query: The query string.
    """

    verb: str
    name: str = ""
    version: str = ""
    body: Any = None
    query: str = ""


class Scenario:
    """A generator of related requests. It concentrates on schemas, on rules or on the values of expressions."""

    def __init__(self, palette: Palette) -> None:
        self._choices = choices = Choices(palette)
        self._focus = choices.weighted({"schemas": 5, "rules": 3, "probes": 2})
        self._schemas = Schemas(choices, strictness=choices.choice([0.4, 1]) if self._focus == "schemas" else 0.1)

    def crd(self) -> Object:
        """Returns a CRD that is likely to be valid, except for some of its defaults and rules."""
        choices, root = self._choices, self._schemas.root()
        self._add_rules(root, {"schemas": choices.choice([0, 0, 2]), "rules": 5, "probes": 40}[self._focus])
        schemas = [root]
        while self._focus != "probes" and len(schemas) < 3 and choices.chance(0.3):
            schemas.append(self._schemas.variant(root))
        stored, has_status = choices.randrange(len(schemas)), choices.chance(0.6)
        versions = [
            {"name": f"v{at + 1}", "served": True, "storage": at == stored, "schema": {"openAPIV3Schema": schema}}
            for at, schema in enumerate(schemas)
        ]
        for version in versions:
            if has_status != choices.chance(0.1):
                version["subresources"] = {"status": {}}
        names = {"plural": "things", "kind": "Thing"}
        return {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"things.{GROUP}"},
            "spec": {"group": GROUP, "scope": "Cluster", "names": names, "versions": versions},
        }

    def spoiled(self, crd: Object) -> Object:
        """Returns a small CRD with some fields of the given one, and with a likely mistake in a keyword or a rule."""
        choices, crd = self._choices, deepcopy(crd)
        version = choices.choice(crd["spec"]["versions"])
        crd["spec"]["versions"] = [version | {"storage": True}]
        root = schema_of(version)
        for node in nodes(root):
            node.pop(RULES, None)
        for part in root.get("properties", {}).values():
            if "default" not in part and (fields := part.get("properties")):
                part["properties"] = {name: fields[name] for name in choices.some(list(fields), 1, 2)}
        if choices.chance(0.4):
            self._add_rules(root, 3, noise=0.1)
        else:
            self._schemas.spoil(root)
        return crd

    def tightened(self, crd: Object) -> Object:
        """Returns the CRD with changed schemas, under which some stored objects are invalid."""
        choices, crd = self._choices, deepcopy(crd)
        versions = crd["spec"]["versions"]
        stored = choices.choice(versions)
        for version in versions:
            version["storage"] = version is stored
            version["schema"]["openAPIV3Schema"] = root = self._schemas.variant(schema_of(version))
            self._add_rules(root, choices.randint(0, 1) if self._focus == "schemas" else 4)
        return crd

    def create(self, crd: Object, name: str) -> Request:
        choices, version = self._choices, self._choices.choice(crd["spec"]["versions"])
        schema, values = schema_of(version), self._values()
        fields = [name for name in schema.get("properties", ()) if name != "metadata" and choices.chance(0.9)]
        body = {name: values.of(field_schema(schema, name)) for name in fields}
        if choices.chance(0.3):  # a small object is more likely to be valid
            body = values.subset(values.subset(body))
        if choices.chance(0.05):
            body["unknown"] = values.anything(1)
        verb = "apply" if choices.chance(0.2) else "create"
        return Request(verb, name, version["name"], body, self._query(verb))

    def update(self, crd: Object, name: str, stored: Object) -> Request:
        """Returns a request that reads or changes a stored object."""
        choices, version = self._choices, self._choices.choice(crd["spec"]["versions"])
        verb = choices.weighted({"update": 3, "patch": 3, "apply": 3, "get": 0.7})
        if verb == "get":
            return Request(verb, name, version["name"])
        is_status = choices.chance(0.25 if "subresources" in version else 0.01)
        values, schema = self._values(), schema_of(version)
        old = {key: value for key, value in stored.items() if key not in ("apiVersion", "kind", "metadata")}
        new = dict(old)
        for _ in range(choices.choice([0, 1, 1, 1, 1, 2, 3])):
            part = "status" if is_status != choices.chance(0.15) else "spec"
            new[part] = values.edit(new.get(part), field_schema(schema, part))
        if "labels" in stored["metadata"] and verb == "update":
            new["metadata"] = {"labels": stored["metadata"]["labels"]}
        if choices.chance(0.08):
            new["metadata"] = {"labels": {"a": choices.choice(["b", "c"])}}
        if verb == "patch":
            new = merge_patch(old, new)
        elif verb == "apply" and choices.chance(0.6):
            new = values.subset(new)
        return Request(f"{verb} status" if is_status else verb, name, version["name"], new, self._query(verb))

    def _values(self) -> Values:
        noises = [0, 0, 0.02, 0.05, 0.15] if self._focus == "schemas" else [0, 0, 0, 0.02]
        return Values(self._choices, self._choices.choice(noises))

    def _query(self, verb: str) -> str:
        choices = self._choices
        force = "&force=true" if verb == "apply" and choices.chance(0.6) else ""
        strict = "&fieldValidation=Strict" if choices.chance(0.05) else ""
        return f"fieldManager={choices.choice(_MANAGERS)}{force}{strict}"

    def _add_rules(self, root: Object, count: int, noise: float = 0.01) -> None:
        choices, places = self._choices, list(nodes(root))
        for _ in range(count):
            node = choices.choice(places[:2] if choices.chance(0.4) else places)
            rule = Rules(choices, node, noise).rule(is_probe=self._focus == "probes" and choices.chance(0.7))
            node.setdefault(RULES, []).append(rule)


def schema_of(version: Object) -> Object:
    return version["schema"]["openAPIV3Schema"]


def repaired(crd: Object, fields: list[str]) -> Object:
    """Returns the CRD without the rules and keywords at the given paths, which are the fields of a rejection's causes."""
    crd = deepcopy(crd)
    versions = crd["spec"]["versions"]
    for field in fields:
        if match := _SCHEMA_PATH.match(field):
            for version in versions if match[1] is None else [versions[int(match[1])]]:
                _remove(schema_of(version), field[match.end() :])
    for version in versions:
        for node in nodes(schema_of(version)):
            if rules := [rule for rule in node.pop(RULES, ()) if rule]:
                node[RULES] = rules
    return crd


def _remove(node: Object, path: str) -> None:
    """Removes a keyword. A rule is only emptied, so that the other rules keep their indexes."""
    for name, keyword, index in _SEGMENT.findall(path):
        if not keyword:
            node = node.get("properties", {}).get(name, {})
        elif keyword in ("items", "additionalProperties") and isinstance(node.get(keyword), dict):
            node = node[keyword]
        elif keyword == RULES and index and keyword in node:
            node[RULES][int(index)].clear()
            return
        else:
            node.pop(keyword, None)
            return
