"""How the responses of conversion webhooks are read."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.errors import StatusError
from apiserver.server.registry.conversion import convert_by_webhook

Object = dict[str, Any]
WEBHOOK = {"clientConfig": {"url": "https://x"}, "conversionReviewVersions": ["v3", "v1"]}
OLD = {"apiVersion": "ex.io/v1", "kind": "Site", "metadata": {"name": "a", "uid": "u", "labels": {"old": ""}}}
NEW = {"apiVersion": "ex.io/v2", "kind": "Site", "metadata": {"name": "a", "uid": "u"}}


async def convert(**response: Any) -> Object:
    """Converts OLD with a webhook that returns NEW. `response` overrides fields of its response."""

    async def call(client: Object, review: Object, timeout_s: float) -> Object:
        assert (client, review["apiVersion"]) == (WEBHOOK["clientConfig"], "apiextensions.k8s.io/v1")
        uid = review["request"]["uid"]
        return {"response": {"uid": uid, "result": {"status": "Success"}, "convertedObjects": [NEW], **response}}

    (made,) = await convert_by_webhook(call, WEBHOOK, [OLD], "ex.io/v2")
    return made


async def test_webhooks_can_only_change_labels_and_annotations_in_the_metadata():
    metadata = {"name": "a", "uid": "u", "labels": {"new": ""}, "finalizers": ["x"]}
    made = await convert(convertedObjects=[{**NEW, "metadata": metadata, "spec": 1}])
    assert made == {**NEW, "metadata": {"name": "a", "uid": "u", "labels": {"new": ""}}, "spec": 1}


@pytest.mark.parametrize(
    ("response", "message"),
    [
        ({"uid": "x"}, "failed: expected response.uid="),
        ({"result": {"status": "Failed", "message": "no idea"}}, "failed: no idea"),
        ({"result": {}}, "failed: response.result.status was '', expected 'Success'"),
        ({"convertedObjects": []}, "returned 0 objects, expected 1"),
        ({"convertedObjects": 7}, "failed: response.convertedObjects is not a list"),
        (
            {"convertedObjects": [OLD]},
            "returned invalid converted object: invalid groupVersion (expected ex.io/v2, received ex.io/v1)",
        ),
        (
            {"convertedObjects": [{**NEW, "metadata": {"name": "b"}}]},
            "returned invalid converted object: must have the same name: a != b",
        ),
        ({"convertedObjects": [7]}, "returned invalid converted object: it has no metadata"),
    ],
)
async def test_invalid_responses(response: Object, message: str):
    with pytest.raises(StatusError) as caught:
        await convert(**response)
    assert caught.value.code == 500
    assert caught.value.message.startswith(f"conversion webhook for ex.io/v1, Kind=Site {message}")
