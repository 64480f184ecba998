"""Access and token reviews on a server without authentication and authorization."""

from __future__ import annotations

import pytest

from tests.apiserver.server.http.conftest import TABLE

AUTHENTICATION = "/apis/authentication.k8s.io/v1"
AUTHORIZATION = "/apis/authorization.k8s.io/v1"


def review(**spec):
    """A review of whether pods can be read."""
    return {"spec": {"resourceAttributes": {"verb": "get", "resource": "pods", "namespace": "default"}, **spec}}


async def test_all_clients_are_the_same_user_with_all_permissions(http):
    status, obj, _ = await http.call("POST", f"{AUTHENTICATION}/selfsubjectreviews", {"metadata": {"name": "x"}})
    assert status == 201
    assert list(obj["metadata"]) == ["creationTimestamp"]
    groups = ["system:masters", "system:authenticated"]
    assert obj["status"] == {"userInfo": {"username": "system:unsecured", "groups": groups}}

    status, obj, _ = await http.call("POST", f"{AUTHORIZATION}/selfsubjectaccessreviews", review())
    assert (status, obj["status"], list(obj["metadata"])) == (201, {"allowed": True}, ["managedFields"])

    status, obj, _ = await http.call(
        "POST", f"{AUTHORIZATION}/selfsubjectrulesreviews", {"spec": {"namespace": "default"}}
    )
    assert obj["status"] == {
        "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
        "incomplete": False,
    }


async def test_a_review_of_an_unknown_token_reports_an_error(http):
    body = {"metadata": {"name": "x"}, "spec": {"token": "nope"}}
    status, obj, _ = await http.call("POST", f"{AUTHENTICATION}/tokenreviews?dryRun=All", body)
    assert status == 201
    assert obj["metadata"].pop("managedFields")[0]["fieldsV1"] == {"f:spec": {"f:token": {}}}
    assert obj == {
        "kind": "TokenReview",
        "apiVersion": "authentication.k8s.io/v1",
        "metadata": {"name": "x"},
        "spec": {"token": "nope"},
        "status": {"user": {}, "error": "invalid bearer token"},
    }


@pytest.mark.parametrize(
    ("plural", "body", "message"),
    [
        (
            "selfsubjectaccessreviews",
            {},
            "spec: Invalid value: null: exactly one of nonResourceAttributes or resourceAttributes must be specified",
        ),
        (
            "selfsubjectaccessreviews",
            review(nonResourceAttributes={"path": "/", "verb": "get"}),
            'spec: Invalid value: {"path":"/","verb":"get"}: exactly one of nonResourceAttributes or '
            "resourceAttributes must be specified",
        ),
        (
            "subjectaccessreviews",
            review(),
            'spec.user: Invalid value: "": at least one of user or group must be specified',
        ),
        ("selfsubjectaccessreviews", {"metadata": {"name": "x"}, **review()},
         'metadata: Invalid value: {"name":"x"}: must be empty'),
    ],
)  # fmt: skip
async def test_invalid_reviews_are_rejected(http, plural, body, message):
    status, obj, _ = await http.call("POST", f"{AUTHORIZATION}/{plural}", body)
    assert (status, obj["reason"]) == (422, "Invalid")
    assert obj["message"] == f'.authorization.k8s.io "" is invalid: {message}'


async def test_a_local_review_must_name_its_own_namespace(http):
    path = f"{AUTHORIZATION}/namespaces/default/localsubjectaccessreviews"
    status, obj, _ = await http.call("POST", path, review(user="ada"))
    assert (status, obj["status"], obj["spec"]["user"]) == (201, {"allowed": True}, "ada")
    other = {"spec": {"resourceAttributes": {"verb": "get", "namespace": "other"}, "user": "ada"}}
    status, obj, _ = await http.call("POST", path, other)
    assert status == 422
    assert "must match metadata.namespace" in obj["message"]


async def test_reviews_are_not_available_as_tables(http):
    status, obj, _ = await http.call("POST", f"{AUTHORIZATION}/selfsubjectaccessreviews", review(), Accept=TABLE)
    assert (status, obj["reason"]) == (406, "NotAcceptable")


@pytest.mark.parametrize("method", ["GET", "DELETE", "PUT"])
async def test_reviews_can_only_be_created(http, method):
    status, obj, _ = await http.call(method, f"{AUTHORIZATION}/subjectaccessreviews")
    assert (status, obj["reason"]) == (405, "MethodNotAllowed")
