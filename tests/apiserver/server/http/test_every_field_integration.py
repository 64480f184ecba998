"""The server supports each field that the libraries `kubernetes` and `lightkube-models` define, in JSON and in protobuf.

An object with all fields of a kind is never valid, because some exclude each other. But with fieldValidation=Strict, the server
lists unknown fields before it validates the others.
"""

from __future__ import annotations

import importlib
import json
import pkgutil
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any, Union, get_args, get_origin

import lightkube.resources
import msgspec
import pytest
from kubernetes import client

from apiserver.objects.kinds.builtin import BUILTIN
from apiserver.objects.kinds.decoding import decode_body
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.protobuf import decode_object, encode_object

VALUES: dict[Any, Any] = {
    str: "1234",  # valid as a string, a quantity and base64
    int: 1,
    float: 1,
    bool: True,
    datetime: "2026-12-01T12:00:00.000000Z",
    dict: {},  # a map or message whose fields the library does not know
    Any: {},
}
INT_OR_STRING = {"maxSurge", "maxUnavailable", "minAvailable", "port", "targetPort"}
"""Fields that are a number or a string. `kubernetes` calls their type `object`, as that of messages without fields."""

NOT_IN_PROTOBUF = {"StatefulSet": {"spec.volumeClaimTemplates.apiVersion", "spec.volumeClaimTemplates.kind"}}
"""Objects inside of others have no type in protobuf."""


def _of_kubernetes(resource: Resource) -> dict[str, Any]:
    """An object with all fields that the library `kubernetes` has for the kind."""
    simple = {each.__name__: each for each in (str, int, float, bool, datetime)}
    simple |= {"object": dict, "bytes": str, "Union[bytes, str]": str}

    def fill(declared: str, field: str, outer: tuple[str, ...]) -> Any:
        if declared.startswith("List["):
            return [fill(declared[5:-1], field, outer)]
        if declared.startswith("Dict["):
            return {"key": fill(declared.removeprefix("Dict[str, ")[:-1], field, outer)}
        if declared in simple:
            return 1 if declared == "object" and field in INT_OR_STRING else VALUES[simple[declared]]
        if declared in outer:  # a schema in a schema
            return {}
        model = getattr(client, declared)
        fields = {model.attribute_map[name]: each for name, each in model.openapi_types.items()}
        return {field: fill(each, field, (*outer, declared)) for field, each in fields.items()}

    group = (resource.group.partition(".")[0] or "core").title()
    model = f"{group}V1{resource.kind}"
    return fill(model if hasattr(client, model) else f"{resource.version.title()}{resource.kind}", "", ())


def _of_lightkube(resource: Resource) -> dict[str, Any]:
    """An object with all fields that lightkube-models has for the kind."""

    def fill(declared: Any, outer: tuple[Any, ...]) -> Any:
        arguments = get_args(declared)
        if get_origin(declared) is Union:
            return fill(arguments[0], outer)
        if get_origin(declared) is list:
            return [fill(arguments[0], outer)]
        if declared in VALUES or get_origin(declared) is dict:
            return VALUES.get(declared, {})
        if declared in outer:
            return {}
        return {field.encode_name: fill(field.type, (*outer, declared)) for field in msgspec.structs.fields(declared)}

    wanted = resource.group, resource.version, resource.kind
    return next(fill(found, ()) for found in _lightkube_kinds() if found._api_info.resource == wanted)


def _lightkube_kinds() -> Iterator[Any]:
    for module in pkgutil.iter_modules(lightkube.resources.__path__):
        for found in vars(importlib.import_module(f"lightkube.resources.{module.name}")).values():
            if hasattr(found, "_api_info") and found._api_info.parent is None:
                yield found


def _fields(value: Any, path: str = "") -> set[str]:
    """The paths of all values inside of an object."""
    if isinstance(value, dict):
        return {each for name, inner in value.items() for each in _fields(inner, f"{path}.{name}".lstrip("."))}
    if isinstance(value, list):
        return {each for inner in value for each in _fields(inner, path)}
    return {path}


@pytest.mark.parametrize("build", [_of_kubernetes, _of_lightkube])
@pytest.mark.usefixtures("default_version")
async def test_server_knows_every_field_of_a_library(http, build: Callable[[Resource], dict[str, Any]]):
    for resource in BUILTIN:
        if "create" not in resource.verbs:
            continue
        obj = build(resource) | {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": "x"}}
        directory = "namespaces/default/" if resource.namespaced else ""
        path = f"/{'apis' if resource.group else 'api'}/{resource.api_version}/{directory}{resource.plural}"
        _, response, _ = await http.call("POST", f"{path}?dryRun=All&fieldValidation=Strict", obj)
        assert "cannot be handled" not in response.get("message", "")

        decoded = decode_body(resource, json.dumps(obj).encode()).obj
        assert _fields(decoded) == _fields(obj)
        message = encode_object(resource.schema_name, decoded)
        lost = _fields(decoded) - _fields(decode_object(resource.schema_name, message))
        assert lost == NOT_IN_PROTOBUF.get(resource.kind, set())
