"""Validation and warnings that are the same for all kinds."""

from __future__ import annotations

from apiserver.errors import MAX_CAUSES, invalid
from apiserver.objects.kinds.builtin import BUILTIN, catalog
from apiserver.objects.kinds.decoding import decode_body
from apiserver.objects.kinds.metadata import Validator
from apiserver.objects.kinds.strategy import no_causes
from apiserver.objects.meta import encode
from tests.apiserver.objects.kinds.cases import create, decoded, find, update


def test_stored_kinds_validate_more_than_their_metadata():
    without = {
        f"{r.api_version} {r.plural}"
        for r in catalog.resources()
        if not r.is_virtual and r.hub is None and isinstance(r.validate, Validator) and r.validate.rules is no_causes
    }
    assert without == {"v1 serviceaccounts"}  # they have only metadata and references


def test_number_of_reported_errors_is_limited():
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x"}}
    body["metadata"]["labels"] = {f"!{n}": "!" for n in range(5000)}
    resource = find("v1 configmaps")
    causes = resource.validate(decoded(resource, body))
    error = invalid("", "ConfigMap", "x", causes)
    assert error.details is not None
    assert len(causes) < 2000 and len(error.details["causes"]) == MAX_CAUSES


def test_updates_of_metadata():
    config_maps = find("v1 configmaps")
    old = create(config_maps, {"metadata": {"uid": "1"}})
    assert update(config_maps, old, "metadata.name", "y") == ['metadata.name: Invalid value: "y": field is immutable']
    assert update(config_maps, old, "metadata.finalizers", ["x"]) == [
        'metadata.finalizers[0]: Invalid value: "x": name is neither a standard finalizer name nor is it fully qualified'
    ]
    assert update(config_maps, old, "metadata.annotations", {"a": "x" * (256 * 1024)}) == [
        "metadata.annotations: Too long: may not be more than 262144 bytes"
    ]
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "1", "controller": True}
    assert update(config_maps, old, "metadata.ownerReferences", [owner]) == []
    assert len(update(config_maps, old, "metadata.ownerReferences", [owner, {**owner, "uid": "2"}])) == 1
    old["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    (error,) = update(config_maps, old, "metadata.finalizers", ["x.io/a"])
    assert "no new finalizers can be added if the object is being deleted" in error


def test_empty_objects_cause_no_warnings():
    for resource in BUILTIN:
        if resource.warn is not None:
            obj = decode_body(resource, encode({"metadata": {"name": "x"}})).obj
            assert resource.warn(obj, None) == []
            resource.defaults(obj)
            assert resource.warn(obj, None) == []
