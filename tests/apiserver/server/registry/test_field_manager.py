"""Edge cases of field ownership and of server-side apply for built-in kinds, as in kube-apiserver 1.34.3."""

from __future__ import annotations

from tests.apiserver.server.registry.conftest import CONFIGMAPS, STRATEGIC, owners

_ENTRY = {"manager": "old", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1"}


async def test_a_create_keeps_the_owners_of_fields_that_it_does_not_set(api):
    entry = {**_ENTRY, "fieldsV1": {"f:data": {"f:a": {}, "f:z": {}}}}
    body = {"metadata": {"name": "a", "managedFields": [entry]}, "data": {"a": "1"}}
    assert owners(await api.ok("POST", CONFIGMAPS, body)) == {
        ("old", "Apply", ""): {"f:data": {"f:z": {}}},
        ("tester", "Update", ""): {"f:data": {".": {}, "f:a": {}}},
    }
    body["metadata"] = {"name": "b", "managedFields": [{**entry, "manager": "m" * 129}]}
    status, error = await api.call("POST", CONFIGMAPS, body)
    assert (status, error["details"]["causes"][0]["field"]) == (422, "metadata.managedFields[0].manager")


async def test_an_object_with_an_item_without_its_key_has_no_owners(api):
    body = {"metadata": {"name": "a"}, "secrets": [{"namespace": "default"}]}
    assert owners(await api.ok("POST", "/api/v1/namespaces/default/serviceaccounts", body)) == {}


async def test_duplicate_items_are_owned_as_one_value(api):
    container = {"name": "c", "image": "i", "env": [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}]}
    body = {"metadata": {"name": "a"}, "template": {"spec": {"containers": [container]}}}
    (fields,) = owners(await api.ok("POST", "/api/v1/namespaces/default/podtemplates", body)).values()
    assert fields["f:template"]["f:spec"]["f:containers"]['k:{"name":"c"}']["f:env"] == {".": {}, 'k:{"name":"A"}': {}}


async def test_apply_and_strategic_patches_cut_integers_to_32_bits(api):
    path = "/apis/coordination.k8s.io/v1/namespaces/default/leases/a"
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "a"}}
    _, applied = await api.apply(path, {**lease, "spec": {"leaseTransitions": 2**32 + 1}})
    patched = await api.ok("PATCH", path, {"spec": {"leaseTransitions": 2**32 + 2}}, type=STRATEGIC)
    assert (applied["spec"], patched["spec"]) == ({"leaseTransitions": 1}, {"leaseTransitions": 2})


async def test_an_applied_value_that_cannot_be_decoded_is_an_internal_error(api):
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "binaryData": {"a": "-"}}
    status, error = await api.apply(f"{CONFIGMAPS}/a", config)
    assert status == 500
    assert error["message"].startswith("failed to convert new object (/a; /v1, Kind=ConfigMap) to proper version")
