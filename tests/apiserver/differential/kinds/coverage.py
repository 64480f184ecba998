"""Measures how deep the generator gets: which fields of the API's types were in objects that the reference server accepted."""

from __future__ import annotations

from typing import Any

from apiserver.client import Object
from tests.apiserver.differential.kinds.api import Api
from tests.apiserver.differential.kinds.recorder import Recorded


class FieldCoverage:
    """A field counts once, in however many kinds its type is used. The schemas in CRDs are left to ../crds."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._schemas: dict[tuple[str, str], Object] = {}
        self._all: set[str] = set()
        self._reached: set[str] = set()
        for resource in api.resources:
            for target in (resource, *resource.subresources):
                self._schemas[target.api_version, target.kind] = target.schema
                self._add_fields(target.schema)

    def add(self, scenario: Recorded) -> None:
        for request, response in scenario.steps:
            for obj in (request.body, response.body) if response.is_accepted else ():
                if isinstance(obj, dict) and (
                    schema := self._schemas.get((str(obj.get("apiVersion")), str(obj.get("kind"))))
                ):
                    self._visit(obj, schema)

    def __str__(self) -> str:
        missing = sorted(".".join(field.split(".")[-2:]) for field in self._all - self._reached)
        reached = (
            f"{len(self._all) - len(missing):,} of {len(self._all):,} fields were in accepted requests or responses"
        )
        return f"{reached}; the first others: {', '.join(missing[:60])}"

    def _add_fields(self, schema: Object) -> None:
        name, resolved = self._api.resolve(schema)
        if inner := resolved.get("items") or resolved.get("additionalProperties"):
            self._add_fields(inner)
        for key, field in resolved.get("properties", {}).items() if name != "JSONSchemaProps" else ():
            if (full_name := _full_name(schema, key)) not in self._all:
                self._all.add(full_name)
                self._add_fields(field)

    def _visit(self, value: Any, schema: Object) -> None:
        resolved = self._api.resolve(schema)[1]
        if isinstance(value, list):
            for item in value:
                self._visit(item, resolved.get("items", {}))
        elif isinstance(value, dict):
            for key, inner in value.items():
                if inner and key in resolved.get("properties", ()):
                    self._reached.add(_full_name(schema, key))
                    self._visit(inner, resolved["properties"][key])
                elif "additionalProperties" in resolved:
                    self._visit(inner, resolved["additionalProperties"])


def _full_name(schema: Object, key: str) -> str:
    return f"{schema['$ref'].rpartition('/')[2]}.{key}"
