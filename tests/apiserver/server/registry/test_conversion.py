"""How the responses of conversion webhooks are read. The recorded cases are in ../versions/testdata/webhook.txt."""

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
        return {
            **review,
            "response": {"uid": uid, "result": {"status": "Success"}, "convertedObjects": [dict(NEW)], **response},
        }

    (made,) = await convert_by_webhook(call, WEBHOOK, [OLD], "ex.io/v2")
    return made


async def test_webhooks_can_only_change_labels_and_annotations_in_the_metadata():
    metadata = {"name": "a", "uid": "u", "labels": {"new": ""}, "finalizers": ["x"]}
    made = await convert(convertedObjects=[{**NEW, "metadata": metadata, "spec": 1}])
    assert made == {**NEW, "metadata": {"name": "a", "uid": "u", "labels": {"new": ""}}, "spec": 1}


@pytest.mark.parametrize("objects", [7, [7], [None], [{**NEW, "metadata": 7}], [{**NEW, "kind": 7}]])
async def test_malformed_objects_are_an_internal_error(objects: Any):
    with pytest.raises(StatusError) as caught:
        await convert(convertedObjects=objects)
    assert caught.value.code == 500
