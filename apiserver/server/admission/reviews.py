"""Builds the AdmissionReview request for a webhook, and parses its response.

Upstream: apiserver/pkg/admission/plugin/webhook (request, errors) and apiserver/pkg/util/webhook.
"""

from __future__ import annotations

import base64
import re
from typing import Any, NamedTuple

from apiserver.errors import PatchError, StatusError, internal_error
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, json_patch, parse_json, sorted_copy, split_api_version, with_zero_values
from apiserver.server.admission.chain import CONNECT, Attributes
from apiserver.server.admission.kinds import body_type, request_kind

GROUP, KIND = "admission.k8s.io", "AdmissionReview"
VERSIONS = ("v1", "v1beta1")
"""The supported versions of AdmissionReview."""
JSON_PATCH = "JSONPatch"
_NOT_BASE64 = re.compile(r"[^A-Za-z0-9+/=\r\n]")


def build_request(attributes: Attributes, version: Resource, uid: str = "") -> Object:
    """Builds the `request` field of an AdmissionReview, without the objects. CEL expressions also use the result.

    `version` is the version of the objects in the review.
    """
    requested, subresource = attributes.requested, attributes.subresource
    request: Object = {
        "uid": uid,
        "kind": request_kind(version, subresource),
        "resource": _resource(version),
        "subResource": subresource,
        "requestKind": request_kind(requested, subresource),
        "requestResource": _resource(requested),
        "requestSubResource": subresource,
        "name": attributes.name,
        "namespace": attributes.request_namespace,
        "operation": attributes.operation,
        "userInfo": attributes.options.user.to_info(),
        "dryRun": attributes.options.dry_run,
        "options": _options(attributes),
    }
    return {key: value for key, value in request.items() if value != ""}


def _resource(resource: Resource) -> Object:
    return {"group": resource.group, "version": resource.version, "resource": resource.plural}


def _options(attributes: Attributes) -> Object | None:
    if attributes.operation == CONNECT:
        return None
    options: Object = {"kind": f"{attributes.operation.capitalize()}Options", "apiVersion": "meta.k8s.io/v1"}
    if attributes.options.dry_run:
        options["dryRun"] = ["All"]
    return {**options, **attributes.options.describe()}


def as_review_object(attributes: Attributes, obj: Object | None, version: Resource) -> Object | None:
    """Returns an object as webhooks receive it. `obj` must be in `version`."""
    if obj is None or attributes.operation == CONNECT:
        return obj
    if version.is_custom and attributes.subresource != "scale":
        return sorted_copy(obj)
    return with_zero_values(obj, body_type(version, attributes.subresource))


def build_review(request: Object, api_version: str, obj: Object | None, old: Object | None) -> Object:
    """Builds an AdmissionReview. `api_version` is "v1" or "v1beta1"."""
    return {
        "kind": KIND,
        "apiVersion": f"{GROUP}/{api_version}",
        "request": {**request, "object": obj, "oldObject": old},
    }


class ReviewResponse(NamedTuple):
    """The response of a webhook.

    Attributes:
        allowed: Whether the webhook admits the request.
        result: The Status with the reason for a denial.
        warnings: The warnings for the client.
        audit_annotations: The annotations for the audit log.
        patch: The patch, or b"".
        patch_type: The type of the patch.
    """

    allowed: bool
    result: Object
    warnings: list[str]
    audit_annotations: dict[str, str]
    patch: bytes
    patch_type: str


class WebhookResponseError(Exception):
    """The response of a webhook is invalid. `cause` is the start of the message for the client."""

    cause = "received invalid webhook response: "


class UndecodableResponseError(WebhookResponseError):
    """The response of a webhook does not fit the type AdmissionReview."""

    cause = "failed to call webhook: "


class UnsupportedPatchError(WebhookResponseError):
    """The patch of a webhook is not a JSON Patch."""

    cause = ""


class UndecodablePatchError(WebhookResponseError):
    """The patch of a webhook is not a list of operations."""

    cause = "received undecodable patch in webhook response: "


_FIELDS = {
    "allowed": bool,
    "auditAnnotations": dict,
    "patch": str,
    "patchType": str,
    "status": dict,
    "uid": str,
    "warnings": list,
}
_STATUS_FIELDS = {"code": int, "details": dict, "message": str, "reason": str}


def read_response(review: Any, uid: str, api_version: str, *, may_patch: bool) -> ReviewResponse:
    """Parses `review`, the decoded response body. Raises WebhookResponseError."""
    if not isinstance(review, dict) or not isinstance(review.get("response"), dict):
        raise WebhookResponseError("webhook response was absent")
    response = review["response"]
    for field, kind in _FIELDS.items():
        if not isinstance(response.get(field), kind | None):
            raise UndecodableResponseError(f"response.{field} is not of type {kind.__name__}")
    for field, kind in _STATUS_FIELDS.items():
        if not isinstance((response.get("status") or {}).get(field), kind | None):
            raise UndecodableResponseError(f"response.status.{field} is not of type {kind.__name__}")
    patch = _decode_base64(response.get("patch") or "")
    if api_version == "v1":  # nothing of this is checked in v1beta1
        _check_response(review, uid, may_patch=may_patch)
    return ReviewResponse(
        response.get("allowed") is True,
        response.get("status") or {},
        [str(warning) for warning in response.get("warnings") or ()],
        response.get("auditAnnotations") or {},
        patch if may_patch else b"",
        (response.get("patchType") or "") if api_version == "v1" else JSON_PATCH,
    )


def _check_response(review: Object, uid: str, *, may_patch: bool) -> None:
    response = review["response"]
    if response.get("uid", "") != uid:
        raise WebhookResponseError(f'expected response.uid="{uid}", got "{response.get("uid", "")}"')
    actual, expected = (review.get("apiVersion", ""), review.get("kind", "")), (f"{GROUP}/v1", KIND)
    if actual != expected:
        raise WebhookResponseError(f"expected webhook response of {_format_gvk(*expected)}, got {_format_gvk(*actual)}")
    patch, patch_type = response.get("patch"), response.get("patchType")
    if not may_patch:
        if patch or patch_type is not None:
            raise WebhookResponseError(
                f"validating webhook may not return response.{'patch' if patch else 'patchType'}"
            )
    elif patch and patch_type is None:
        raise WebhookResponseError("webhook returned response.patch but not response.patchType")
    elif not patch and patch_type is not None:
        raise WebhookResponseError("webhook returned response.patchType but not response.patch")
    elif patch_type == "":
        raise WebhookResponseError('webhook returned invalid response.patchType of ""')


def _decode_base64(encoded: str) -> bytes:
    """Decodes base64 as Go does, which skips line breaks."""
    try:
        return base64.b64decode(encoded.replace("\r", "").replace("\n", ""), validate=True)
    except ValueError:
        position = _NOT_BASE64.search(encoded)
        offset = len(encoded) // 4 * 4 if position is None else position.start()
        raise UndecodableResponseError(f"illegal base64 data at input byte {offset}") from None


def _format_gvk(api_version: str, kind: str) -> str:
    return "{}/{}, Kind={}".format(*split_api_version(api_version), kind)


def read_patch(response: ReviewResponse) -> list[Object]:
    """Returns the operations of the patch. Raises WebhookResponseError, to which the failurePolicy applies."""
    operations = parse_json(response.patch, UndecodablePatchError) if response.patch else None
    if operations is not None and not (
        isinstance(operations, list) and all(isinstance(operation, dict) for operation in operations)
    ):
        shown = "object" if isinstance(operations, dict) else "it"
        raise UndecodablePatchError(f"json: cannot unmarshal {shown} into Go value of type jsonpatch.Patch")
    if operations and response.patch_type != JSON_PATCH:
        raise UnsupportedPatchError(f'unsupported patch type "{response.patch_type}"')
    return operations or []


def apply_patch(webhook: str, obj: Object | None, operations: Any) -> Any:
    """Returns the patched object. Raises InternalError with the operation that failed."""
    if obj is None:
        message = (
            f'admission webhook "{webhook}" attempted to modify the object, which is not supported for this operation'
        )
        raise internal_error(message)
    try:
        return json_patch(obj, operations)
    except PatchError as error:
        raise internal_error(describe_patch_error(obj, error)) from None
    except StatusError as error:
        raise internal_error(error.message) from None


def describe_patch_error(obj: Object, error: PatchError) -> str:
    """Returns the message of Kubernetes' JSON Patch library for an operation that does not apply to the object."""
    op, path = error.operation.get("op"), str(error.operation.get("path", ""))
    if op == "test":
        return f"testing value {path} failed: test failed"
    *steps, key = path.split("/")[1:] or [""]
    parent: Any = obj
    for step in steps:
        parent = parent.get(step) if isinstance(parent, dict) else None
    if op == "remove" and isinstance(parent, dict):
        return f"error in remove for path: '{path}': Unable to remove nonexistent key: {key}: missing value"
    if op == "replace":
        absent = "key" if isinstance(parent, dict) else "path"
        return f"replace operation does not apply: doc is missing {absent}: {path}: missing value"
    return f'{op} operation does not apply: doc is missing path: "{path}": missing value'


def denial(webhook: str, result: Object) -> StatusError:
    """Returns the error for a request that a webhook has denied. `result` is the Status in its response, or {}."""
    subject = f'admission webhook "{webhook}" denied the request'
    message = result.get("message") or ""
    reason = result.get("reason") or ""
    code = result.get("code") or 0
    full_message = f"{subject}: {message or reason}" if message or reason else f"{subject} without explanation"
    return StatusError(code if 400 <= code < 600 else 400, reason, full_message, result.get("details"))
