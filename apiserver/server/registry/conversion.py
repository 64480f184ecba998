"""Calls CRD conversion webhooks (`spec.conversion.strategy: Webhook`) to convert custom resources.

Upstream: apiextensions-apiserver/pkg/apiserver/conversion/webhook_converter.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any
from uuid import uuid4

from apiserver.errors import StatusError
from apiserver.objects.meta import Object, split_api_version

GROUP = "apiextensions.k8s.io"
TIMEOUT_S = 30.0
_VERSIONS = ("v1", "v1beta1")
_MUTABLE_METADATA = ("annotations", "labels")
"""The only metadata that a webhook may change."""

Call = Callable[[Object, Object, float], Awaitable[Any]]
"""A function from (clientConfig, ConversionReview, timeout in seconds) to the response body. It may raise any error."""


async def convert_by_webhook(
    call: Call, webhook: Mapping[str, Any], objects: Sequence[Object], api_version: str
) -> list[Object]:
    """Converts one or more objects to another version. `webhook` is the CRD's `spec.conversion.webhook`.

    Returns new objects. Raises StatusError 500.
    """
    kind = f"{objects[0].get('apiVersion')}, Kind={objects[0].get('kind')}"
    try:
        converted = await _call_webhook(call, webhook, objects, api_version)
    except Exception as error:  # any failure is reported to the client
        raise _failure(f"conversion webhook for {kind} failed: {error}") from None
    if len(converted) != len(objects):
        raise _failure(f"conversion webhook for {kind} returned {len(converted)} objects, expected {len(objects)}")
    for old, new in zip(objects, converted, strict=True):
        message = _validate_converted(old, new, api_version)
        if message:
            raise _failure(f"conversion webhook for {kind} returned invalid converted object: {message}")
    return [_keep_metadata(old, new) for old, new in zip(objects, converted, strict=True)]


async def _call_webhook(
    call: Call, webhook: Mapping[str, Any], objects: Sequence[Object], api_version: str
) -> list[Any]:
    uid = str(uuid4())
    version = next(each for each in webhook["conversionReviewVersions"] if each in _VERSIONS)
    request = {"uid": uid, "desiredAPIVersion": api_version, "objects": list(objects)}
    review = {"kind": "ConversionReview", "apiVersion": f"{GROUP}/{version}", "request": request}
    reply = await call(webhook["clientConfig"], review, TIMEOUT_S)
    response = reply.get("response") if isinstance(reply, dict) else None
    if not isinstance(response, dict):
        raise ValueError("no response provided")
    if response.get("uid") != uid:
        raise ValueError(f'expected response.uid="{uid}", got "{response.get("uid", "")}"')
    result = response.get("result") or {}
    if result.get("status") != "Success":
        default_message = f"response.result.status was '{result.get('status', '')}', expected 'Success'"
        raise ValueError(result.get("message") or default_message)
    converted = response.get("convertedObjects") or []
    if not isinstance(converted, list):
        raise ValueError("response.convertedObjects is not a list")
    return converted


def _failure(message: str) -> StatusError:
    return StatusError(500, "", message)


def _validate_converted(old: Object, new: Any, api_version: str) -> str:
    """Validates a converted object. Returns the error message, or "" if it is valid."""
    if not isinstance(new, dict) or not isinstance(new.get("metadata"), dict):
        return "it has no metadata"
    if new.get("apiVersion") != api_version:
        expected, received = (
            "{}/{}".format(*split_api_version(str(each))) for each in (api_version, new.get("apiVersion"))
        )
        return f"invalid groupVersion (expected {expected}, received {received})"
    pairs = [("kind", old.get("kind"), new.get("kind"))]
    pairs += [(field, old["metadata"].get(field), new["metadata"].get(field)) for field in ("name", "namespace", "uid")]
    return next(
        (
            f"must have the same {name}: {original} != {actual}"
            for name, original, actual in pairs
            if original != actual
        ),
        "",
    )


def _keep_metadata(old: Object, new: Object) -> Object:
    metadata = {field: value for field, value in old["metadata"].items() if field not in _MUTABLE_METADATA}
    metadata.update((field, new["metadata"][field]) for field in _MUTABLE_METADATA if new["metadata"].get(field))
    return {**new, "metadata": metadata}
