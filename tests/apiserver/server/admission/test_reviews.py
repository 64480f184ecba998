"""How the responses of admission webhooks are read."""

from __future__ import annotations

import base64
from typing import Any

import pytest

from apiserver.errors import StatusError
from apiserver.server.admission.reviews import WebhookResponseError, apply_patch, denial, read_patch, read_response

Object = dict[str, Any]


def read(may_patch: bool = True, version: str = "v1", **response: Any) -> Any:
    review = {
        "apiVersion": f"admission.k8s.io/{version}",
        "kind": "AdmissionReview",
        "response": {"uid": "u", **response},
    }
    return read_response(review, "u", version, may_patch=may_patch)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def test_valid_responses():
    response = read(
        allowed=True, warnings=["w"], auditAnnotations={"a": "b"}, patch=encoded("[]"), patchType="JSONPatch"
    )
    assert response == (True, {}, ["w"], {"a": "b"}, b"[]", "JSONPatch")
    assert read_patch(read(allowed=True, patch=encoded('[{"op":"remove"}]'), version="v1beta1")) == [{"op": "remove"}]


@pytest.mark.parametrize(
    ("response", "message"),
    [
        ({"uid": "x"}, 'expected response.uid="u", got "x"'),
        ({"patch": "W10="}, "webhook returned response.patch but not response.patchType"),
        ({"patchType": "JSONPatch"}, "webhook returned response.patchType but not response.patch"),
        ({"patch": encoded("[{}]"), "patchType": "Merge"}, 'unsupported patch type "Merge"'),
        ({"patch": "e30*", "patchType": "JSONPatch"}, "illegal base64 data at input byte 3"),
        ({"patch": "W10=", "may_patch": False}, "validating webhook may not return response.patch"),
        ({"patchType": "x", "may_patch": False}, "validating webhook may not return response.patchType"),
        ({"warnings": 7}, "response.warnings is not of type list"),
        ({"status": {"code": "403"}}, "response.status.code is not of type int"),
        ({"status": {"details": "x"}}, "response.status.details is not of type dict"),
    ],
)
def test_invalid_responses(response: Object, message: str):
    with pytest.raises(WebhookResponseError) as caught:
        read_patch(read(**response))
    assert str(caught.value) == message


@pytest.mark.parametrize(
    ("review", "message"),
    [
        ({}, "webhook response was absent"),
        ([], "webhook response was absent"),
        (
            {"response": {"uid": "u"}},
            "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got /, Kind=",
        ),
    ],
)
def test_bodies_that_are_not_reviews(review: Any, message: str):
    with pytest.raises(WebhookResponseError) as caught:
        read_response(review, "u", "v1", may_patch=True)
    assert str(caught.value) == message


@pytest.mark.parametrize(
    ("result", "code", "message"),
    [
        ({"reason": "Teapot"}, 400, "denied the request: Teapot"),
        ({"code": 200, "message": "m"}, 400, "denied the request: m"),
        ({"code": 1000, "message": "m"}, 400, "denied the request: m"),
        ({"code": 422, "message": "m", "reason": "Invalid"}, 422, "denied the request: m"),
        ({}, 400, "denied the request without explanation"),
    ],
)
def test_denials_always_have_a_message(result: Object, code: int, message: str):
    error = denial("w", result)
    assert (error.code, error.message) == (code, f'admission webhook "w" {message}')


@pytest.mark.parametrize(
    ("operation", "message"),
    [
        (
            {"op": "remove", "path": "/b"},
            "error in remove for path: '/b': Unable to remove nonexistent key: b: missing value",
        ),
        ({"op": "test", "path": "/a", "value": 2}, "testing value /a failed: test failed"),
    ],
)
def test_errors_of_patches_name_the_failed_operation(operation: Object, message: str):
    successful = {"op": "test", "path": "/a", "value": 1}
    with pytest.raises(StatusError) as caught:
        apply_patch("w", {"a": 1}, [successful, operation])
    assert caught.value.message == f"Internal error occurred: {message}"


def test_deletions_cannot_be_patched():
    with pytest.raises(StatusError, match='admission webhook "w" attempted to modify the object'):
        apply_patch("w", None, [{"op": "remove", "path": "/a"}])
