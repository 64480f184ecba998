"""Validation of ConfigMap (v1)."""

from __future__ import annotations

import pytest

from tests.apiserver.objects.kinds.cases import create, find, update, validation

test_validation = validation("""
ConfigMap
binaryData = {"a": "YQ=="}
data = {"a": "b"}
> data[a]: Invalid value: "a": duplicate of key present in binaryData

ConfigMap
metadata.ownerReferences = [{"apiVersion": "v1", "kind": "Event", "name": "e", "uid": "1"}]
> metadata.ownerReferences[0]: Invalid value: {"apiVersion":"v1","kind":"Event","name":"e","uid":"1"}: /v1, Kind=Event is disallowed from being an owner

ConfigMap
metadata.generateName = "a."
> metadata.generateName: Invalid value: "a.": a lowercase RFC 1123 subdomain must consist of lower case alphanum…
""")


@pytest.mark.parametrize(("plural", "value"), [("configmaps", "x"), ("secrets", "eA==")])
def test_immutable_data_cannot_change(plural: str, value: str):
    resource = find(f"v1 {plural}")
    obj = create(resource, {"metadata": {}, "data": {"a": value}, "immutable": True})
    message = "Forbidden: field is immutable when `immutable` is set"
    assert update(resource, obj, "data.b", value) == [f"data: {message}"]
    assert update(resource, obj, "immutable", False) == [f"immutable: {message}"]
    assert update(resource, obj, "metadata.labels", {"a": "b"}) == []
