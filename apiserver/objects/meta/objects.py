"""Reads and sets fields of plain objects by a dotted path, and splits apiVersions.

A path, such as "spec.nodeName", cannot contain keys with dots, such as labels.

Upstream: apimachinery/pkg/apis/meta/v1/unstructured.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from hashlib import sha256
from typing import Any, cast, overload

from apiserver.errors import bad_request
from apiserver.objects import api

Object = dict[str, Any]
"""An API object, or an object nested in one, as decoded JSON. Its fields are not checked: see `api` for built-in kinds."""

AnyObject = Mapping[str, Any]
"""An argument that is only read. It accepts an `Object`, and also any type of `api`, which is no `dict` for a type checker."""

Path = tuple[str, ...]


def split_api_version(api_version: str) -> tuple[str, str]:
    """Splits "apps/v1" into ("apps", "v1"), and "v1" into ("", "v1"). Raises BadRequest for more than one slash."""
    group, slash, version = api_version.partition("/")
    if not slash:
        return "", group
    if "/" in version:
        raise bad_request(f"unexpected GroupVersion string: {api_version}")
    return group, version


@lru_cache(maxsize=1024)  # called for every write
def storage_version_hash(group: str, version: str, kind: str) -> str:
    """Returns the hash of a storage version. Discovery shows it for all served versions."""
    gvk = f"{group}/{version}/{kind}"
    return b64encode(sha256(gvk.encode()).digest()[:8]).decode()


def join_api_version(group: str, version: str) -> str:
    return f"{group}/{version}" if group else version


def parse_path(text: str) -> Path:
    """Splits ".spec.replicas" or "spec.replicas" into ("spec", "replicas")."""
    return tuple(step for step in text.split(".") if step)


def find_field(obj: Any, path: str | Path, default: Any = None) -> Any:
    """Returns the value at `path`, or `default` if a step is missing, null or not a map."""
    for step in parse_path(path) if isinstance(path, str) else path:
        if not isinstance(obj, dict):
            return default
        obj = obj.get(step)
        if obj is None:
            return default
    return obj


@overload
def find_condition(obj: Object, type: str) -> Object | None: ...
@overload
def find_condition(obj: api.PartialObjectMetadata, type: str) -> api.AnyCondition | None: ...
def find_condition(obj: AnyObject, type: str) -> Object | api.AnyCondition | None:
    """Returns the condition of this type in the object's status (not a copy), or None."""
    for condition in (obj.get("status") or {}).get("conditions") or ():
        if condition.get("type") == type:
            return condition
    return None


def is_condition_true(obj: api.PartialObjectMetadata | Object, type: str) -> bool:
    """Whether the object has the condition with the status "True"."""
    # The status of a custom resource's condition may be a boolean, which compiled code would reject in an api.AnyCondition.
    condition: AnyObject = find_condition(obj, type) or {}
    return condition.get("status") == "True"


def set_condition(
    status: Object
    | api.CustomResourceDefinitionStatus
    | api.DeploymentStatus
    | api.HorizontalPodAutoscalerStatus
    | api.JobStatus
    | api.NamespaceStatus
    | api.PodDisruptionBudgetStatus,
    condition: AnyObject,
    now: str,
    *stamps: str,
) -> bool:
    """Sets or adds a condition in a status, in place. Returns False, and changes nothing, if it is already set.

    Args:
        status: The status to change.
        condition: All fields of the condition except the timestamps.
        now: The current time. It becomes lastTransitionTime if the condition's status has changed.
        *stamps: Other fields that get the time of this change, such as "lastUpdateTime".
    """
    status = cast(Object, status)  # each kind has its own type of conditions
    conditions = list(status.get("conditions") or ())
    old = find_condition({"status": status}, condition["type"]) or {}
    if old and all(old.get(field) == value for field, value in condition.items()):
        return False
    since = old.get("lastTransitionTime") if old.get("status") == condition["status"] else None
    new = {**condition, **dict.fromkeys(stamps, now), "lastTransitionTime": since or now}
    status["conditions"] = [new if other is old else other for other in conditions] if old else [*conditions, new]
    return True


def build_conditions_patch(obj: AnyObject, conditions: Sequence[AnyObject]) -> Object:
    """Returns a strategic merge patch for the status of a pod or a node that sets these conditions.

    Existing conditions keep their positions, and new ones come last. A patch with only the conditions would put them first.
    """
    existing = (obj.get("status") or {}).get("conditions") or ()
    types = list(dict.fromkeys(condition["type"] for condition in (*existing, *conditions)))
    return {
        "$setElementOrder/conditions": [{"type": type} for type in types],
        "conditions": sorted(conditions, key=lambda condition: types.index(condition["type"])),
    }


def set_field(obj: Object, path: str | Path, value: Any) -> None:
    """Sets the value at `path`, and creates missing maps."""
    *steps, last = parse_path(path) if isinstance(path, str) else path
    for step in steps:
        inner = obj.get(step)
        if not isinstance(inner, dict):
            inner = obj[step] = {}
        obj = inner
    obj[last] = value


def walk_strings(value: Any) -> Iterator[str]:
    """Yields the strings in a JSON value, without the keys of its maps."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for member in value.values() if isinstance(value, dict) else value:
            yield from walk_strings(member)
