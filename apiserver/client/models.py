"""Converts the models of other Python clients to plain objects, by duck typing and without importing them.

client                           fields                                    apiVersion and kind, if the fields lack them
kubernetes, kubernetes_asyncio   `attribute_map` has their names in JSON   the name of the class: V1Deployment
lightkube                        `to_dict()`                               `_api_info`
kr8s                             `to_dict()`                               always present
pykube                           `obj`                                     `version` and `kind`
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Protocol

import apiserver.objects.kinds as kinds  # lazy package: the kinds are slow to load and rarely needed
from apiserver.objects.meta import AnyObject, Object

_GENERATED_CLIENTS = ("kubernetes", "kubernetes_asyncio")
_CLASS_NAME = re.compile(r"(?P<group>[A-Z][a-z]+)?(?P<version>V\d+(?:(?:alpha|beta)\d+)?)(?P<kind>\w+)")
"""The class name of a generated model. It includes the group only if the kind is ambiguous, as in CoreV1Event."""


class _Convertible(Protocol):
    def to_dict(self) -> Any: ...


class _Wrapper(Protocol):
    obj: Any


Model = _Convertible | _Wrapper
"""An object of the client kubernetes, kubernetes_asyncio, lightkube, kr8s or pykube."""


def is_model(value: object) -> bool:
    """Whether a value is a model of one of the supported clients."""
    return hasattr(type(value), "to_dict") or isinstance(getattr(value, "obj", None), Mapping)


def as_object(value: AnyObject | Model) -> Object:
    """Returns a model as a plain object, with its apiVersion and kind if they can be inferred. Returns a dict as it is."""
    if type(value) is dict:
        return value
    obj: Object = to_plain(value)
    if is_model(value) and hasattr(value, "attribute_map") and isinstance(items := getattr(value, "items", None), list):
        obj["items"] = [as_object(item) for item in items]  # the items of a list response omit their kind
    return obj if obj.get("apiVersion") and obj.get("kind") else _type_of(value) | obj


def to_plain(value: Any) -> Any:
    """Returns a copy in which every model, at any depth, is replaced by the fields that its client would send."""
    if type(value) is str:  # most values of a large manifest
        return value
    if hasattr(type(value), "attribute_map"):
        fields = {name: getattr(value, attribute) for attribute, name in value.attribute_map.items()}
        return {name: to_plain(field) for name, field in fields.items() if field is not None}
    if is_model(value):
        value = value.to_dict() if hasattr(type(value), "to_dict") else value.obj
    if isinstance(value, Mapping):
        return {key: to_plain(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [to_plain(item) for item in value]
    return value.isoformat() if isinstance(value, datetime) else value


def encode_model(value: object) -> Any:
    """Encodes a model, as the `default` hook of a JSON encoder. Raises TypeError for any other value."""
    if not is_model(value):
        raise TypeError(f"{type(value).__name__} is not JSON serializable")
    return to_plain(value)


def _type_of(model: object) -> Object:
    """Returns the apiVersion and kind inferred from a model's class, or {}."""
    cls: Any = type(model)
    if hasattr(cls, "_api_info"):
        return {"apiVersion": cls._api_info.resource.api_version, "kind": cls._api_info.resource.kind}
    if hasattr(cls, "version") and hasattr(cls, "kind"):
        return {"apiVersion": cls.version, "kind": cls.kind}
    for base in cls.__mro__:
        if base.__module__.partition(".")[0] in _GENERATED_CLIENTS and (name := _CLASS_NAME.fullmatch(base.__name__)):
            return _find_builtin((name["group"] or "").lower(), name["version"].lower(), name["kind"])
    return {}


def _find_builtin(group_prefix: str, version: str, kind: str) -> Object:
    for resource in kinds.catalog.resources():
        if (resource.version, resource.kind) == (version, kind) and (resource.group or "core").startswith(group_prefix):
            return {"apiVersion": resource.api_version, "kind": kind}
    return {}
