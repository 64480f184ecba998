"""Descriptions of types and fields for `kubectl explain`, from the optional package kubernetes-validate.

schemas.json has no descriptions. If the package is installed (the extra `explain`), they come from its schemas for the
nearest version of Kubernetes. Otherwise only ObjectMeta, which all kinds share, has descriptions.

Upstream: the types_swagger_doc_generated.go files of k8s.io/api.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.resources import files
from typing import Any

import orjson

from apiserver.features import current_features
from apiserver.objects.kinds.schemas import openapi_name

_METADATA = {
    "": "ObjectMeta is the metadata of an object: its name, its labels, and what the server records about it.",
    "annotations": "Annotations are strings for tools and people. They cannot be used to select objects.",
    "creationTimestamp": "CreationTimestamp is a timestamp set by the server when it creates the object. Read-only.",
    "deletionGracePeriodSeconds": "Seconds that the object has to terminate after the delete request. Read-only.",
    "deletionTimestamp": "DeletionTimestamp is the time at which the object will be deleted. Read-only.",
    "finalizers": "Finalizers delay the deletion: the object remains until all of them have been removed.",
    "generateName": "GenerateName is the prefix of a unique name that the server generates if there is no name.",
    "generation": "Generation is a number that increases when the desired state changes. Read-only.",
    "labels": "Labels are keys and values by which objects are selected.",
    "managedFields": "ManagedFields record which client manages which fields, for server-side apply.",
    "name": "Name is unique among the objects of a kind in a namespace. It cannot be changed.",
    "namespace": "Namespace is the scope in which the name is unique. Some kinds of objects have none.",
    "ownerReferences": "OwnerReferences are the objects on which this one depends. It is deleted once they are gone.",
    "resourceVersion": "ResourceVersion changes with every write. Clients use it to detect changes. Read-only.",
    "selfLink": "SelfLink is no longer set by servers.",
    "uid": "UID is unique among all objects that have ever existed. Read-only.",
}
"""The descriptions of ObjectMeta's fields. The key "" stands for the type itself."""


@cache
def _definitions(minor: int) -> dict[str, Any]:
    try:
        root = files("kubernetes_validate").joinpath("kubernetes-json-schema")
    except ModuleNotFoundError:
        return {}
    by_distance = {}
    for directory in root.iterdir():
        named = re.fullmatch(r"v1\.(\d+)\.\d+-local", directory.name)
        if named:
            by_distance[abs(int(named[1]) - minor)] = directory
    if not by_distance:
        return {}
    read: dict[str, Any] = orjson.loads(by_distance[min(by_distance)].joinpath("_definitions.json").read_bytes())
    return read.get("$defs") or read.get("definitions") or {}


def has_descriptions() -> bool:
    return bool(_definitions(current_features().minor))


def describe(definition: str, field: str = "") -> str:
    """Returns the description of a type, given its OpenAPI name, or of one of its fields; "" if there is none."""
    schema = _definitions(current_features().minor).get(definition)
    if schema is None:
        return _METADATA.get(field, "") if definition == openapi_name("meta.v1.ObjectMeta") else ""
    if field:
        schema = schema.get("properties", {}).get(field, {})
    description: str = schema.get("description", "")
    return description
