"""The types of all built-in kinds, loaded lazily from a generated table.

`make kinds` generates `schemas.json` from the OpenAPI schemas of Kubernetes; do not edit it by hand. It has one type
per line, with names like "core.v1.Pod", "apps.v1.DeploymentSpec" and "meta.v1.ObjectMeta". meta/schema.py describes the
format.

Upstream: the types of k8s.io/api, as published in api/openapi-spec.
"""

from __future__ import annotations

from functools import cache
from typing import Any

from apiserver.features import current_features
from apiserver.objects.meta import Type, Types, load_table

_API_PREFIX = "io.k8s.api."
_META_PREFIX = "io.k8s.apimachinery.pkg.apis.meta.v1."
# Groups whose types have another prefix.
_OTHER_PREFIXES = {
    "apiextensions": "io.k8s.apiextensions-apiserver.pkg.apis.",
    "apiregistration": "io.k8s.kube-aggregator.pkg.apis.",
}
_KEEP_ZERO_TIMES = ("core.v1.Event", "events.v1.Event", "events.v1.EventSeries")
"""The types whose validation distinguishes Go's zero time from null."""
_KEPT_EMPTY_FIELDS = {
    "core.v1.ConfigMap": ("binaryData",),
    "core.v1.PodStatus": ("resourceClaimStatuses", "nodeAllocatableResourceClaimStatuses"),
    "core.v1.Secret": ("data",),
    "storage.v1.StorageClass": ("parameters",),
}
"""The fields for which an empty value differs from none.

Upstream compares the immutable maps with reflect.DeepEqual. A pod keeps an omitted list of claims, but an empty one clears it.
"""


def load_types(version: str) -> dict[str, Any]:
    """Returns the entries of schemas.json in a Kubernetes version, by type name."""
    return load_table("apiserver.objects.kinds", "schemas.json", "types", version)


@cache
def types_of(version: str) -> Types:
    """Returns the types of a Kubernetes version, such as "1.34"."""
    return Types(load_types(version), _keep_for_validation)


def _keep_for_validation(struct: Type) -> None:
    """Makes decoding keep the values that validation has to see. The hook `as_encoded` of the Resource then drops them."""
    struct.keeps_zero_times = struct.name in _KEEP_ZERO_TIMES
    struct.kept_empty_fields = _KEPT_EMPTY_FIELDS.get(struct.name, ())


def types() -> Types:
    """Returns the types of the current cluster's version."""
    return types_of(current_features().version)


def find_type(name: str) -> Type:
    """Returns the type with this name in the current cluster. Raises KeyError for a type that no served kind uses."""
    return types().get(name)


def openapi_name(name: str) -> str:
    """Returns the name of a type in OpenAPI documents: "io.k8s.api.core.v1.Pod" for "core.v1.Pod"."""
    if name.startswith("meta.v1."):
        return f"{_META_PREFIX}{name[8:]}"
    return f"{_OTHER_PREFIXES.get(name.partition('.')[0], _API_PREFIX)}{name}"
