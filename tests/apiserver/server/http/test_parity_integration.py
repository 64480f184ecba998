"""Requests in protobuf get the same responses as the same requests in JSON, for every kind.

The objects are random. Most of them are invalid, so that mainly error messages are compared.
"""

from __future__ import annotations

import importlib.util
import json
from pathlib import Path
from random import Random
from typing import Any

import pytest

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.protobuf import MEDIA_TYPE, decode_object, encode_message, has_message, wrap

_PATH = Path(__file__).parents[2] / "objects/protobuf/reference_messages.py"
_spec = importlib.util.spec_from_file_location("reference_messages_of_parity", _PATH)
assert _spec is not None and _spec.loader is not None
reference = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(reference)
reference.TEXTS = ("a", "web", "nginx", "TCP", "80", "v1", "Always", "kubernetes.io/x", "None", "\u00fc", "x" * 70)

ROUNDS = 2
IGNORED = ("uid", "creationTimestamp", "clusterIP", "clusterIPs", "nodePort", "lastTransitionTime", "time", "details")
with using_features(find_features(DEFAULT_VERSION)):
    KINDS = [each for each in catalog.resources() if "create" in each.verbs and has_message(each.schema_name)]


def collection(resource: Resource) -> str:
    root = f"/apis/{resource.group}/{resource.version}" if resource.group else f"/api/{resource.version}"
    return f"{root}{'/namespaces/default' if resource.namespaced else ''}/{resource.plural}"


def comparable(value: Any) -> Any:
    """Removes fields that differ between any two requests, and empty values, which protobuf cannot represent."""
    if isinstance(value, dict):
        kept = {key: comparable(item) for key, item in value.items() if key not in IGNORED}
        return {key: item for key, item in kept.items() if item not in (None, [], {})}
    return [comparable(item) for item in value] if isinstance(value, list) else value


async def post(http, resource: Resource, body: bytes, media: str) -> tuple[int, Any]:
    query = "" if resource.is_virtual else "?dryRun=All&fieldValidation=Strict"
    address = f"{collection(resource)}{query}"
    status, content, headers = await http.raw("POST", address, body, Content_Type=media, Accept=media)
    if headers["Content-Type"] == "application/json":
        return status, json.loads(content)
    return status, decode_object(resource.schema_name if status < 300 else "meta.v1.Status", content)


@pytest.mark.usefixtures("default_version")
async def test_json_and_protobuf_requests_get_the_same_responses(http):
    random = Random(5)
    created = 0
    for number in range(ROUNDS):
        for resource in KINDS:
            obj = reference.random_object(resource.schema_name, random)
            obj["metadata"] = {"name": f"x{number}", "labels": {"a": "b"}}
            message = encode_message(resource.schema_name, obj)
            envelope = wrap(resource.api_version, resource.kind, message)
            status, response = await post(http, resource, envelope, MEDIA_TYPE)
            # Kubernetes responds to an invalid Binding with 500.
            assert status < 500 or resource.plural == "bindings", (resource.plural, response)
            json_status, json_response = await post(http, resource, json.dumps(obj).encode(), "application/json")
            assert (status, comparable(response)) == (json_status, comparable(json_response)), resource.plural
            created += status == 201
            broken = bytearray(message)
            for _ in range(3):
                broken[random.randrange(len(broken))] = random.randrange(256)
            status, response = await post(http, resource, wrap("", "", bytes(broken)), MEDIA_TYPE)
            assert status < 500, (resource.plural, response)
    assert created > 20, "too few of the random objects are valid"
