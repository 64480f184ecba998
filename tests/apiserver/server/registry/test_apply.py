"""Server-side apply and field managers, for built-in kinds and their subresources."""

from __future__ import annotations

import asyncio
import copy

import pytest

from tests.apiserver.server.registry.conftest import APPLY, CONFIGMAPS, DEPLOYMENTS, JSON_PATCH, MERGE, PODS, owners
from tests.helpers import builders


def applied_config_map(name="c", **data):
    return builders.config_map(name, namespace=None, **data)


def applied_deployment(name="d", **spec):
    return builders.deployment(name, namespace=None, labels={"a": "b"}, template_spec=builders.pod_spec(), **spec)


async def test_every_write_records_its_manager(api):
    made = await api.ok("POST", CONFIGMAPS, applied_config_map(a="1"), agent="kubectl/v1.37 (linux)")
    assert owners(made) == {("kubectl", "Update", ""): {"f:data": {".": {}, "f:a": {}}}}
    patched = await api.ok("PATCH", f"{CONFIGMAPS}/c?fieldManager=me", {"data": {"b": "2"}}, type=MERGE)
    assert owners(patched) == {
        ("kubectl", "Update", ""): {"f:data": {".": {}, "f:a": {}}},
        ("me", "Update", ""): {"f:data": {"f:b": {}}},
    }
    put = await api.ok("PUT", f"{CONFIGMAPS}/c", applied_config_map(b="3"), agent="")
    assert owners(put) == {
        ("kubectl", "Update", ""): {"f:data": {}},
        ("unknown", "Update", ""): {"f:data": {"f:b": {}}},
    }
    assert (await api.ok("GET", f"{CONFIGMAPS}/c"))["metadata"]["managedFields"] == put["metadata"]["managedFields"]


async def test_the_events_of_components_have_managed_fields_only_after_an_apply(api):
    about = {"involvedObject": {"kind": "Pod", "namespace": "default", "name": "p"}}
    path = "/api/v1/namespaces/default/events"
    assert owners(await api.ok("POST", path, {"metadata": {"name": "e"}, **about}, agent="kubelet/v1")) == {}
    assert owners(await api.ok("PATCH", f"{path}/e", {"count": 2}, type=MERGE)) == {}
    applied = {"apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}, "reason": "Tested"}
    made = await api.ok("PATCH", f"{path}/e?fieldManager=me", applied, type=APPLY)
    assert owners(made)["me", "Apply", ""] == {"f:reason": {}}


async def test_an_apply_conflicts_with_the_client_that_has_created_an_event(api):
    path = "/api/v1/namespaces/default/events"
    await api.ok("POST", path, {"metadata": {"name": "e"}, "reason": "Made"}, agent="operator")
    applied = {"apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}, "reason": "Tested"}
    code, status = await api.call("PATCH", f"{path}/e?fieldManager=me", applied, type=APPLY)
    assert code == 409
    assert 'conflict with "operator"' in status["message"]


async def test_creators_own_the_fields_that_they_sent_and_the_defaults(api):
    pod = {"metadata": {"name": "p", "labels": {"app": "x"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    made = await api.ok("POST", PODS, pod, agent="kubectl-run/v1")
    (entry,) = made["metadata"]["managedFields"]
    container = {".": {}} | {
        f"f:{field}": {}
        for field in (
            "name",
            "image",
            "imagePullPolicy",
            "resources",
            "terminationMessagePath",
            "terminationMessagePolicy",
        )
    }
    spec = {
        f"f:{field}": {}
        for field in (
            "dnsPolicy",
            "enableServiceLinks",
            "restartPolicy",
            "schedulerName",
            "securityContext",
            "terminationGracePeriodSeconds",
        )
    }
    assert entry["fieldsV1"] == {
        "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
        "f:spec": {"f:containers": {'k:{"name":"c"}': container}, **spec},
    }
    # Fields that admission adds have no owner.
    assert made["spec"]["tolerations"]


async def test_apply_creates_changes_and_removes_fields(api):
    status, made = await api.apply(f"{CONFIGMAPS}/c", applied_config_map(a="1", b="2"))
    assert status == 201
    status, changed = await api.apply(f"{CONFIGMAPS}/c", applied_config_map(a="1", c="3"))
    assert (status, changed["data"]) == (200, {"a": "1", "c": "3"})
    status, same = await api.apply(f"{CONFIGMAPS}/c", applied_config_map(a="1", c="3"))
    assert same == changed
    assert changed["metadata"]["resourceVersion"] != made["metadata"]["resourceVersion"]


async def test_apply_accepts_yaml(api):
    body = b"apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: c\ndata:\n  a: '1'\n"
    status, made = await api.apply(f"{CONFIGMAPS}/c", body)
    assert (status, made["data"]) == (201, {"a": "1"})
    status, error = await api.apply(f"{CONFIGMAPS}/c", b"a: [", more="")
    assert status == 400 and error["message"].startswith("error encoding patch: ")
    twice = body + b"  a: '2'\n"
    status, error = await api.apply(f"{CONFIGMAPS}/c", twice, more="&fieldValidation=Strict")
    assert status == 400 and 'key "a" already set in map' in error["message"]
    await api.apply(f"{CONFIGMAPS}/c", twice)
    assert 'key \\"a\\" already set in map' in api.headers["warning"].replace("\n", " ")


@pytest.mark.parametrize(
    ("path", "change", "status", "message"),
    [
        ("c?fieldManager=x", {"apiVersion": "v2"}, 400, "invalid object type: /v2, Kind=ConfigMap"),  # noqa: E501
        ("c?fieldManager=x", {"metadata": {"name": "other"}}, 400, "the name of the object (other) does not match the name on the URL (c)"),  # noqa: E501
        ("c?fieldManager=x", {"metadata": {}}, 400, "the name of the object (c based on URL) was undeterminable: name must be provided"),  # noqa: E501
        ("c?fieldManager=x", {"bogus": 1}, 500, "failed to create typed patch object (/c; /v1, Kind=ConfigMap): .bogus: field not declared in schema"),  # noqa: E501
        ("c?fieldManager=" + "x" * 129, {}, 422, 'PatchOptions.meta.k8s.io "" is invalid: fieldManager: Too long: may not be more than 128 bytes'),  # noqa: E501
    ],
)  # fmt: skip
async def test_invalid_configurations_are_rejected(api, path, change, status, message):
    response = await api.call("PATCH", f"{CONFIGMAPS}/{path}", {**applied_config_map(), **change}, type=APPLY)
    assert (response[0], response[1]["message"]) == (status, message)


async def test_unknown_fields_in_atomic_lists_are_rejected(api):
    pod = {"containers": [{"name": "c", "image": "i"}], "tolerations": [{"typo": "a"}]}
    body = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": pod}
    status, error = await api.apply(f"{PODS}/p", body)
    why = "failed to create typed patch object (/p; /v1, Kind=Pod): .spec.tolerations[0].typo: field not declared in schema"
    assert (status, error["message"]) == (500, why)


async def test_cluster_scoped_objects_lose_their_namespace(api):
    roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
    metadata = {"name": "r", "namespace": "default"}
    body = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": metadata, "rules": []}
    for expected in (201, 200):
        status, role = await api.apply(f"{roles}/r", body)
        assert (status, role["metadata"].get("namespace")) == (expected, None)
    role = await api.ok("PUT", f"{roles}/r", {**body, "rules": [{"verbs": ["get"], "nonResourceURLs": ["/a"]}]})
    assert "namespace" not in role["metadata"]


async def test_name_and_namespace_must_match_the_url(api):
    await api.ok("POST", CONFIGMAPS, applied_config_map(a="1"))
    for metadata in ({"name": "other"}, {"name": "c", "namespace": "other"}):
        status, error = await api.apply(f"{CONFIGMAPS}/c", {**applied_config_map(), "metadata": metadata})
        assert status == 400 and "does not match" in error["message"]


async def test_force_is_only_allowed_for_apply(api):
    await api.ok("POST", CONFIGMAPS, applied_config_map())
    status, error = await api.call("PATCH", f"{CONFIGMAPS}/c?force=true", {"data": {}}, type=MERGE)
    assert status == 422
    assert error["details"]["causes"] == [
        {
            "reason": "FieldValueForbidden",
            "message": "Forbidden: may not be specified for non-apply patch",
            "field": "force",
        }
    ]


async def test_apply_with_a_resource_version_or_as_a_dry_run(api):
    made = await api.ok("POST", CONFIGMAPS, applied_config_map(a="1"))
    stale = applied_config_map(b="1")
    stale["metadata"]["resourceVersion"] = "1"
    status, error = await api.apply(f"{CONFIGMAPS}/c", stale)
    assert (status, error["reason"]) == (409, "Conflict")
    status, seen = await api.apply(f"{CONFIGMAPS}/c", applied_config_map(b="1"), more="&dryRun=All")
    assert (status, seen["data"]) == (200, {"a": "1", "b": "1"})
    assert await api.ok("GET", f"{CONFIGMAPS}/c") == made
    status, seen = await api.apply(f"{CONFIGMAPS}/new", applied_config_map("new"), more="&dryRun=All")
    assert status == 201 and (await api.call("GET", f"{CONFIGMAPS}/new"))[0] == 404


async def test_applied_objects_are_validated(api):
    config = applied_deployment(replicas=-1)
    status, error = await api.apply(f"{DEPLOYMENTS}/d", config)
    assert (status, error["reason"]) == (422, "Invalid")
    status, error = await api.apply("/api/v1/namespaces/none/configmaps/c", applied_config_map())
    assert (status, error["message"]) == (404, 'namespaces "none" not found')


async def test_items_of_lists_are_owned_by_key(api):
    config = applied_deployment()
    await api.apply(f"{DEPLOYMENTS}/d", config)
    other = copy.deepcopy(config)
    other["spec"] = {"template": {"spec": {"containers": [{"name": "side", "image": "s"}]}}}
    status, both = await api.apply(f"{DEPLOYMENTS}/d", other, "two")
    assert status == 200
    assert [c["name"] for c in both["spec"]["template"]["spec"]["containers"]] == ["c", "side"]
    changed = copy.deepcopy(config)
    changed["spec"]["template"]["spec"]["containers"] = [{"name": "c", "image": "i"}, {"name": "side", "image": "t"}]
    status, error = await api.apply(f"{DEPLOYMENTS}/d", changed)
    assert (status, error["message"]) == (
        409,
        'Apply failed with 1 conflict: conflict with "two": .spec.template.spec.containers[name="side"].image',
    )
    status, left = await api.apply(f"{DEPLOYMENTS}/d", {**other, "spec": {}}, "two")
    assert [c["name"] for c in left["spec"]["template"]["spec"]["containers"]] == ["c"]


async def test_spec_and_status_have_separate_owners(api):
    await api.ok("POST", DEPLOYMENTS, {**applied_deployment(), "status": {"replicas": 9}})
    status = {**applied_deployment(), "status": {"observedGeneration": 1, "replicas": 1}}
    code, obj = await api.apply(f"{DEPLOYMENTS}/d/status", {**status, "spec": {"replicas": 5}}, "controller")
    assert (code, obj["status"]["replicas"], obj["spec"]["replicas"]) == (200, 1, 1)
    assert owners(obj)[("controller", "Apply", "status")] == {
        "f:status": {"f:observedGeneration": {}, "f:replicas": {}}
    }
    assert "f:status" not in owners(obj)[("tester", "Update", "")]
    # Only a request to /status can change the status.
    code, obj = await api.apply(f"{DEPLOYMENTS}/d", {**applied_deployment(), "status": {"replicas": 7}}, "two")
    assert (code, obj["status"]["replicas"]) == (200, 1)
    patched = await api.ok("PATCH", f"{DEPLOYMENTS}/d/status", {"status": {"replicas": 2}}, type=MERGE)
    assert owners(patched)[("tester", "Update", "status")] == {"f:status": {"f:replicas": {}}}
    assert owners(patched)[("controller", "Apply", "status")] == {"f:status": {"f:observedGeneration": {}}}


async def test_scale_changes_the_owner_of_the_replicas(api):
    await api.apply(f"{DEPLOYMENTS}/d", applied_deployment(replicas=1))
    scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "d"}, "spec": {"replicas": 3}}
    status, error = await api.apply(f"{DEPLOYMENTS}/d/scale", scale, "scaler")
    assert (status, error["message"]) == (
        409,
        'Apply failed with 1 conflict: conflict with "one": .spec.replicas',
    )
    status, seen = await api.apply(f"{DEPLOYMENTS}/d/scale", scale, "scaler", "&force=true")
    assert (status, seen["spec"]) == (200, {"replicas": 3})
    obj = await api.ok("GET", f"{DEPLOYMENTS}/d")
    assert owners(obj)[("scaler", "Apply", "scale")] == {"f:spec": {"f:replicas": {}}}
    assert "f:replicas" not in owners(obj)[("one", "Apply", "")]["f:spec"]
    await api.ok("PUT", f"{DEPLOYMENTS}/d/scale", {**scale, "spec": {"replicas": 4}}, agent="hpa/1")
    obj = await api.ok("GET", f"{DEPLOYMENTS}/d")
    assert obj["spec"]["replicas"] == 4
    assert owners(obj)[("hpa", "Update", "scale")] == {"f:spec": {"f:replicas": {}}}
    assert ("scaler", "Apply", "scale") not in owners(obj)
    status, error = await api.apply(f"{DEPLOYMENTS}/d", applied_deployment(replicas=9))
    assert 'conflict with "hpa" with subresource "scale" using apps/v1: .spec.replicas' in error["message"]
    # A configuration without replicas leaves them unchanged.
    status, obj = await api.apply(f"{DEPLOYMENTS}/d", applied_deployment())
    assert obj["spec"]["replicas"] == 4


async def test_a_manager_keeps_the_replicas_while_it_owns_another_field_of_the_scale(api):
    await api.apply(f"{DEPLOYMENTS}/d", applied_deployment())
    scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "d", "labels": {"a": "b"}}}
    for spec in ({"replicas": 3}, {}):
        await api.apply(f"{DEPLOYMENTS}/d/scale", {**scale, "spec": spec}, "scaler", "&force=true")
    assert owners(await api.ok("GET", f"{DEPLOYMENTS}/d"))[("scaler", "Apply", "scale")] == {
        "f:spec": {"f:replicas": {}}
    }


async def test_an_apply_to_scale_cuts_the_replicas_to_32_bits(api):
    await api.apply(f"{DEPLOYMENTS}/d", applied_deployment())
    scale = {
        "apiVersion": "autoscaling/v1",
        "kind": "Scale",
        "metadata": {"name": "d"},
        "spec": {"replicas": 2**32 + 3},
    }
    status, seen = await api.apply(f"{DEPLOYMENTS}/d/scale", scale, "scaler", "&force=true")
    assert (status, seen["spec"]) == (200, {"replicas": 3})


async def test_invalid_writes_to_scale_are_rejected(api):
    made = await api.ok("POST", DEPLOYMENTS, applied_deployment())
    scale = {"metadata": {"name": "d", "resourceVersion": "1"}, "spec": {"replicas": 3}}
    status, error = await api.call("PUT", f"{DEPLOYMENTS}/d/scale", scale)
    assert (status, error["reason"]) == (409, "Conflict")
    scale["metadata"] = {"name": "d", "resourceVersion": made["metadata"]["resourceVersion"]}
    scale["spec"] = {"replicas": -1}
    status, error = await api.call("PUT", f"{DEPLOYMENTS}/d/scale", scale)
    assert (status, error["message"]) == (
        422,
        'Scale.autoscaling "d" is invalid: spec.replicas: Invalid value: -1: must be greater than or equal to 0',
    )
    status, error = await api.call("PUT", f"{DEPLOYMENTS}/d/scale", {"metadata": {"name": "x"}})
    assert (status, error["message"]) == (400, "the name of the object (x) does not match the name on the URL (d)")


async def test_an_entry_that_a_client_sends_without_fields_is_dropped(api):
    (entry,) = (await api.ok("POST", CONFIGMAPS, applied_config_map(a="1")))["metadata"]["managedFields"]
    patch = {"metadata": {"managedFields": [entry, {**entry, "manager": "idle", "fieldsV1": {}}]}}
    assert (await api.ok("PATCH", f"{CONFIGMAPS}/c", patch, type=MERGE))["metadata"]["managedFields"] == [entry]


async def test_clients_can_remove_all_managed_fields(api):
    await api.apply(f"{CONFIGMAPS}/c", applied_config_map(a="1"))
    patch = {"metadata": {"managedFields": [{}]}}
    cleared = await api.ok("PATCH", f"{CONFIGMAPS}/c", patch, type=MERGE)
    assert "managedFields" not in cleared["metadata"]
    changed = await api.ok("PATCH", f"{CONFIGMAPS}/c", {"data": {"a": "2"}}, type=MERGE)
    assert "managedFields" not in changed["metadata"]
    status, applied = await api.apply(f"{CONFIGMAPS}/c", applied_config_map(b="1"))
    assert sorted(owners(applied)) == [("before-first-apply", "Update", ""), ("one", "Apply", "")]
    patch = [{"op": "replace", "path": "/metadata/managedFields", "value": []}]
    cleared = await api.ok("PATCH", f"{CONFIGMAPS}/c", patch, type=JSON_PATCH)
    assert "managedFields" not in cleared["metadata"]


async def test_kubectl_can_turn_its_update_entry_into_an_apply_entry(api):
    made = await api.ok("POST", f"{CONFIGMAPS}?fieldManager=kubectl-client-side-apply", applied_config_map(a="1"))
    entries = copy.deepcopy(made["metadata"]["managedFields"])
    entries[0] |= {"manager": "kubectl", "operation": "Apply"}
    patch = [
        {"op": "replace", "path": "/metadata/managedFields", "value": entries},
        {"op": "replace", "path": "/metadata/resourceVersion", "value": made["metadata"]["resourceVersion"]},
    ]
    moved = await api.ok("PATCH", f"{CONFIGMAPS}/c", patch, type=JSON_PATCH)
    assert list(owners(moved)) == [("kubectl", "Apply", "")]
    status, applied = await api.apply(f"{CONFIGMAPS}/c", applied_config_map(b="1"), "kubectl")
    assert (status, applied["data"]) == (200, {"b": "1"})


async def test_writes_without_changes_keep_all_entries(api):
    made = await api.ok("POST", CONFIGMAPS, applied_config_map(a="1"))
    again = await api.ok("PUT", f"{CONFIGMAPS}/c?fieldManager=other", applied_config_map(a="1"))
    assert again == made
    again = await api.ok("PATCH", f"{CONFIGMAPS}/c?fieldManager=other", {"data": {"a": "1"}}, type=MERGE)
    assert again == made


async def test_the_entry_of_a_second_manager_of_equal_fields_has_no_time(api):
    """As in Kubernetes. It gets a time as soon as one of the managers changes something."""
    first = await api.ok("PATCH", f"{CONFIGMAPS}/c?fieldManager=one", applied_config_map(a="1"), type=APPLY)
    second = await api.ok("PATCH", f"{CONFIGMAPS}/c?fieldManager=two", applied_config_map(a="1"), type=APPLY)
    assert second["metadata"]["resourceVersion"] != first["metadata"]["resourceVersion"]
    two, one = second["metadata"]["managedFields"]
    assert (two["manager"], one["manager"]) == ("two", "one") and "time" not in two
    assert one == first["metadata"]["managedFields"][0]
    again = await api.ok("PATCH", f"{CONFIGMAPS}/c?fieldManager=two", applied_config_map(a="1"), type=APPLY)
    assert again == second
    changed = await api.ok(
        "PATCH", f"{CONFIGMAPS}/c?fieldManager=two&force=true", applied_config_map(a="2"), type=APPLY
    )
    assert all(entry["time"] for entry in changed["metadata"]["managedFields"])


async def test_the_oldest_entries_are_merged(api):
    await api.ok("POST", CONFIGMAPS, applied_config_map(a="1"))
    for number in range(14):
        patched = await api.ok(
            "PATCH", f"{CONFIGMAPS}/c?fieldManager=m{number}", {"data": {f"k{number}": "x"}}, type=MERGE
        )
    entries = patched["metadata"]["managedFields"]
    assert len(entries) == 10
    assert "ancient-changes" in {entry["manager"] for entry in entries}


async def test_entries_have_the_version_of_the_request(api):
    path = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers"
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}
    body = {"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "h"}}
    spec = {"scaleTargetRef": target, "maxReplicas": 3, "targetCPUUtilizationPercentage": 50}
    status, made = await api.apply(f"{path}/h", {**body, "spec": spec})
    assert status == 201
    (entry,) = made["metadata"]["managedFields"]
    assert entry["apiVersion"] == "autoscaling/v1"
    assert entry["fieldsV1"]["f:spec"]["f:targetCPUUtilizationPercentage"] == {}
    hub = await api.ok("GET", f"{path.replace('v1/', 'v2/')}/h")
    assert hub["metadata"]["managedFields"] == made["metadata"]["managedFields"]


async def test_concurrent_applies_are_all_stored(api):
    configs = [applied_config_map(**{f"k{number}": "v"}) for number in range(20)]
    responses = await asyncio.gather(
        *(api.apply(f"{CONFIGMAPS}/c", config, f"m{number}") for number, config in enumerate(configs))
    )
    assert sorted(status for status, _ in responses) == [200] * 19 + [201]
    obj = await api.ok("GET", f"{CONFIGMAPS}/c")
    assert len(obj["data"]) == 20 and len(obj["metadata"]["managedFields"]) == 20
    nothing = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}}
    await asyncio.gather(*(api.apply(f"{CONFIGMAPS}/c", nothing, f"m{number}") for number in range(20)))
    obj = await api.ok("GET", f"{CONFIGMAPS}/c")
    assert "data" not in obj and "managedFields" not in obj["metadata"]


async def test_deletes_keep_the_managed_fields_of_an_object_with_finalizers(api):
    await api.apply(
        f"{CONFIGMAPS}/c", {**applied_config_map(a="1"), "metadata": {"name": "c", "finalizers": ["ex.io/f"]}}
    )
    before = await api.ok("GET", f"{CONFIGMAPS}/c")
    marked = await api.ok("DELETE", f"{CONFIGMAPS}/c", agent="deleter/1")
    assert marked["metadata"]["managedFields"] == before["metadata"]["managedFields"]
    listed = await api.ok("GET", CONFIGMAPS)
    assert listed["items"][-1]["metadata"]["managedFields"] == before["metadata"]["managedFields"]


async def test_fields_are_in_kubernetes_order(api):
    """Names are sorted as strings, and items by the values of their keys, as recorded from kube-apiserver 1.34.3."""
    ports = [{"containerPort": port, "protocol": protocol} for port, protocol in ((100, "TCP"), (9, "UDP"), (9, "TCP"))]
    body = {"spec": {"containers": [{"ports": ports, "name": "b", "image": "i"}, {"name": "a", "image": "i"}]}}
    body["metadata"] = {"name": "p", "labels": {"b": "", "a": ""}}
    made = await api.ok("POST", PODS, body)
    fields = made["metadata"]["managedFields"][0]["fieldsV1"]
    assert list(fields) == ["f:metadata", "f:spec"]
    assert list(fields["f:metadata"]["f:labels"]) == [".", "f:a", "f:b"]
    containers = fields["f:spec"]["f:containers"]
    assert list(containers) == ['k:{"name":"a"}', 'k:{"name":"b"}']
    assert list(containers['k:{"name":"b"}']["f:ports"]) == [
        ".",
        'k:{"containerPort":9,"protocol":"TCP"}',
        'k:{"containerPort":9,"protocol":"UDP"}',
        'k:{"containerPort":100,"protocol":"TCP"}',
    ]
    await api.ok("POST", CONFIGMAPS, {"metadata": {"name": "c"}, "data": {"b": ""}})
    changed = await api.ok("PATCH", f"{CONFIGMAPS}/c", {"data": {"c": "", "a": ""}}, type=MERGE)
    assert list(changed["metadata"]["managedFields"][0]["fieldsV1"]["f:data"]) == [".", "f:a", "f:b", "f:c"]


async def test_the_names_of_a_crd_always_exist(api):
    """So they have no owner themselves: the field is not a pointer in Go."""
    names = {"plural": "widgets", "kind": "Widget"}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "ex.io", "scope": "Namespaced", "names": names, "versions": [version]}
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    made = await api.ok("POST", path, {"metadata": {"name": "widgets.ex.io"}, "spec": spec})
    fields = made["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"]["f:names"]
    assert list(fields) == ["f:kind", "f:listKind", "f:plural", "f:singular"]
