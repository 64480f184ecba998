"""Calls CRD conversion webhooks (`spec.conversion.strategy: Webhook`) to convert custom resources.

Upstream: apiextensions-apiserver/pkg/apiserver/conversion/webhook_converter.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any
from uuid import uuid4

from apiserver.errors import StatusError
from apiserver.objects.kinds.metadata import validate_annotations, validate_labels
from apiserver.objects.meta import Object, deep_copy, encode, go_type
from apiserver.server.storage import Stored, encode_value

GROUP = "apiextensions.k8s.io"
TIMEOUT_S = 30.0
"""Half of the request timeout, so that a client gets the error of a hanging webhook, not its own timeout."""
_VERSIONS = ("v1", "v1beta1")
_MUTABLE_METADATA = {
    "labels": (validate_labels, "metadata.labels"),
    "annotations": (validate_annotations, "metadata.annotation"),
}
"""The only metadata that a webhook may change, each with its validation and the path in Kubernetes' errors."""

Call = Callable[[Object, Object, float], Awaitable[Any]]
"""A function from (clientConfig, ConversionReview, timeout in seconds) to the response body. It may raise any error."""


MAX_RECENT_EVENTS = 1024
"""The number of events whose conversion the watches of one version share. A watch that lags more converts them again."""


class RecentEvents:
    """The objects of the latest watch events, which cache their conversion. Hold `lock` while they are converted."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self._objects: dict[tuple[str, str, str], Stored] = {}

    def find(self, obj: Object) -> Stored:
        """Returns the same Stored for every watch that has received this state of an object."""
        metadata = obj["metadata"]
        key = metadata.get("namespace", ""), metadata["name"], metadata["resourceVersion"]
        stored = self._objects.get(key)
        if stored is None:
            value = encode_value(obj, is_custom=True)
            stored = self._objects[key] = Stored(b"", value, int(metadata["resourceVersion"]))
            if len(self._objects) > MAX_RECENT_EVENTS:
                self._objects.pop(next(iter(self._objects))).drop_views()
        return stored


async def convert_by_webhook(
    call: Call, webhook: Mapping[str, Any], objects: Sequence[Object], api_version: str
) -> list[Object]:
    """Converts one or more objects to another version. `webhook` is the CRD's `spec.conversion.webhook`.

    Returns new objects. Raises StatusError 500.
    """
    kind = _kind_of(objects[0])
    try:
        converted = await _call_webhook(call, webhook, objects, api_version)
    except Exception as error:  # any failure is reported to the client
        raise _failure(f"conversion webhook for {kind} failed: {error}") from None
    if len(converted) != len(objects):
        raise _failure(f"conversion webhook for {kind} returned {len(converted)} objects, expected {len(objects)}")
    for old, new in zip(objects, converted, strict=True):
        _check_identity(old, new, api_version)
        try:
            new["metadata"] = _restored_metadata(old.get("metadata") or {}, new)
        except ValueError as error:
            raise _failure(f"conversion webhook for {_kind_of(old)} returned invalid metadata: {error}") from None
    return converted


async def _call_webhook(
    call: Call, webhook: Mapping[str, Any], objects: Sequence[Object], api_version: str
) -> list[Any]:
    """Returns the converted objects (upstream: getConvertedObjectsFromResponse). Raises any error."""
    uid = str(uuid4())
    version = next(offered for offered in webhook["conversionReviewVersions"] if offered in _VERSIONS)
    request = {"uid": uid, "desiredAPIVersion": api_version, "objects": list(objects)}
    review: Object = {"kind": "ConversionReview", "apiVersion": f"{GROUP}/{version}", "request": request}
    reply = await call(webhook["clientConfig"], review, TIMEOUT_S)
    reply = reply if isinstance(reply, dict) else {}
    for other in _VERSIONS:
        if other != version and _kind_of(reply) == f"{GROUP}/{other}, Kind=ConversionReview":
            raise ValueError(
                f"converting ({other}.ConversionReview) to ({version}.ConversionReview): unknown conversion"
            )
    is_strict = version == "v1"  # neither the kind nor the uid of a v1beta1 response is checked
    if is_strict and _kind_of(reply) != _kind_of(review):
        raise ValueError(f"expected webhook response of {_kind_of(review)}, got {_kind_of(reply)}")
    response = reply.get("response")
    if not isinstance(response, dict):
        raise ValueError("no response provided")
    if is_strict and response.get("uid") != uid:
        raise ValueError(f'expected response.uid="{uid}", got "{response.get("uid", "")}"')
    result = response.get("result") or {}
    if result.get("status") != "Success":
        default_message = f"response.result.status was '{result.get('status', '')}', not 'Success'"
        raise ValueError(result.get("message") or default_message)
    converted = response.get("convertedObjects") or []
    if not isinstance(converted, list):
        raise ValueError("response.convertedObjects is not a list")
    return converted


def _failure(message: str) -> StatusError:
    return StatusError(500, "", message)


def _kind_of(obj: Object) -> str:
    """Formats the apiVersion and kind of an object like a GroupVersionKind."""
    group, _, version = _string(obj, "apiVersion").rpartition("/")
    return f"{group}/{version}, Kind={_string(obj, 'kind')}"


def _string(obj: Any, field: str) -> str:
    value = obj.get(field) if isinstance(obj, dict) else None
    return value if isinstance(value, str) else ""


def _check_identity(old: Object, new: Any, api_version: str) -> None:
    """Raises a 500 unless the converted object is the same object, in the desired version."""
    if not _string(new, "kind"):
        raise _failure(f"Object 'Kind' is missing in '{encode(new).decode()}'")
    prefix = f"conversion webhook for {_kind_of(old)} returned invalid object"
    for name, field, expected in (("groupVersion", "apiVersion", api_version), ("kind", "kind", old["kind"])):
        if new.get(field) != expected:
            raise _failure(f"{prefix} at index 0: invalid {name} (expected {expected}, received {_string(new, field)})")
    for name in ("name", "namespace", "UID"):
        before, after = (_string(obj.get("metadata"), name.lower()) for obj in (old, new))
        if before != after:
            raise _failure(f"{prefix}: must have the same {name}: {before} != {after}")


def _restored_metadata(original: Object, new: Object) -> Object:
    """Returns the original metadata with the new labels and annotations (upstream: restoreObjectMeta). Raises ValueError."""
    if "metadata" not in new:
        raise ValueError("missing metadata in converted object")
    if not isinstance(new["metadata"], dict):
        raise ValueError(f"invalid metadata of type {go_type(new['metadata'])} in converted object")
    metadata: Object = deep_copy({field: value for field, value in original.items() if field not in _MUTABLE_METADATA})
    for field, (validate, path) in _MUTABLE_METADATA.items():
        values = new["metadata"].get(field)
        if values is None or values == {}:
            continue
        if not isinstance(values, dict):
            raise ValueError(f"invalid metadata.{field} of type {go_type(values)} in converted object")
        for key, value in values.items():
            if not isinstance(value, str):
                type_name = go_type(value)
                raise ValueError(f"metadata.{field}[{key}] must be a string, but is {type_name} in converted object")
        causes = [] if values == original.get(field) else validate(values, path)
        errors = [f"{cause.field}: {cause.message}" for cause in causes]
        if errors:
            raise ValueError(errors[0] if len(errors) == 1 else f"[{', '.join(errors)}]")
        metadata[field] = values
    return metadata
