"""JSON patches, merge patches and strategic merge patches of built-in kinds."""

from __future__ import annotations

import re

import pytest

from tests.apiserver.server.registry.conftest import CONFIGMAPS, DEPLOYMENTS, JSON_PATCH, MERGE, STRATEGIC
from tests.helpers.repetitions import integration_after_rows

SERVICES = "/api/v1/namespaces/default/services"
GO = "json: cannot unmarshal"


def deployment_with_lists():
    container = {
        "name": "c",
        "image": "i",
        "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}],
        "args": ["x", "y"],
        "ports": [{"containerPort": 80}],
        "volumeMounts": [{"name": "v", "mountPath": "/v"}],
    }
    pod = {
        "containers": [container],
        "volumes": [{"name": "v", "emptyDir": {}}],
        "tolerations": [{"key": "k", "operator": "Exists"}],
    }
    return {
        "metadata": {"name": "d", "finalizers": ["ex.io/a", "ex.io/b"]},
        "spec": {
            "selector": {"matchLabels": {"a": "b"}},
            "template": {"metadata": {"labels": {"a": "b"}}, "spec": pod},
        },
    }


@pytest.fixture
async def created(api):
    """Creates the deployment."""
    await api.ok("POST", DEPLOYMENTS, deployment_with_lists())


def of_pod(**spec):
    """A patch of the pod template's spec."""
    return {"spec": {"template": {"spec": spec}}}


async def strategic(api, patch):
    """Patches the deployment. Returns it, and the spec of its pod template."""
    obj = await api.ok("PATCH", f"{DEPLOYMENTS}/d", patch, type=STRATEGIC)
    return obj, obj["spec"]["template"]["spec"]


def names(items):
    return [item["name"] for item in items]


async def test_containers_merge_by_name_and_new_ones_come_first(api, created):
    _, pod = await strategic(api, of_pod(containers=[{"name": "side", "image": "s"}, {"name": "c", "image": "j"}]))
    assert names(pod["containers"]) == ["side", "c"]
    assert pod["containers"][1]["image"] == "j"
    assert names(pod["containers"][1]["env"]) == ["A", "B"]


async def test_inner_lists_merge_by_their_own_keys_or_are_replaced(api, created):
    change = {"name": "c", "env": [{"name": "B", "value": None, "$patch": "delete"}, {"name": "C", "value": "3"}]}
    _, pod = await strategic(api, of_pod(containers=[{**change, "args": ["z"], "ports": [{"containerPort": 81}]}]))
    (container,) = pod["containers"]
    assert sorted(names(container["env"])) == ["A", "C"]
    assert container["args"] == ["z"]
    assert sorted(port["containerPort"] for port in container["ports"]) == [80, 81]


async def test_set_element_order_and_lists_without_a_key(api, created):
    await strategic(api, of_pod(containers=[{"name": "e", "image": "e"}]))
    order = [{"name": "c"}, {"name": "e"}]
    patch = of_pod(**{"$setElementOrder/containers": order, "containers": [{"name": "c", "image": "k"}]})
    _, pod = await strategic(api, patch)
    assert names(pod["containers"]) == ["c", "e"]
    _, pod = await strategic(api, of_pod(tolerations=[{"key": "other", "operator": "Exists"}]))
    assert [each["key"] for each in pod["tolerations"]] == ["other"]


async def test_retain_keys_changes_the_type_of_a_volume(api, created):
    change = {"name": "v", "$retainKeys": ["name", "configMap"], "configMap": {"name": "m"}}
    _, pod = await strategic(api, of_pod(volumes=[change]))
    (volume,) = pod["volumes"]
    assert "emptyDir" not in volume and volume["configMap"]["name"] == "m"


async def test_retain_keys_changes_the_type_of_the_strategy(api, created):
    obj, _ = await strategic(api, {"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}})
    assert obj["spec"]["strategy"] == {"type": "Recreate"}
    patch = {"spec": {"strategy": {"$retainKeys": ["type"], "rollingUpdate": {}}}}
    status, error = await api.call("PATCH", f"{DEPLOYMENTS}/d", patch, type=STRATEGIC)
    assert (status, error["message"]) == (400, "invalid patch format of retainKeys")


async def test_replace_directive_for_lists_and_maps(api, created):
    replaced = [{"name": "only", "image": "o"}, {"$patch": "replace"}]
    _, pod = await strategic(api, of_pod(containers=replaced, volumes=[{"$patch": "replace"}]))
    assert names(pod["containers"]) == ["only"] and "volumes" not in pod
    await strategic(api, {"metadata": {"labels": {"old": "1"}}})
    obj, _ = await strategic(api, {"metadata": {"labels": {"$patch": "replace", "x": "y"}}})
    assert obj["metadata"]["labels"] == {"x": "y"}


async def test_delete_from_primitive_list(api, created):
    patch = {"metadata": {"$deleteFromPrimitiveList/finalizers": ["ex.io/a"], "finalizers": ["ex.io/c"]}}
    obj, _ = await strategic(api, patch)
    assert sorted(obj["metadata"]["finalizers"]) == ["ex.io/b", "ex.io/c"]


async def test_ports_of_a_service_merge_by_port(api):
    body = {"metadata": {"name": "s"}, "spec": {"ports": [{"name": "a", "port": 80}, {"name": "b", "port": 81}]}}
    await api.ok("POST", SERVICES, body)
    patch = {"spec": {"ports": [{"port": 81, "targetPort": 9}, {"port": 80, "$patch": "delete"}]}}
    seen = await api.ok("PATCH", f"{SERVICES}/s", patch, type=STRATEGIC)
    assert [(port["port"], port["targetPort"]) for port in seen["spec"]["ports"]] == [(81, 9)]


async def test_services_without_node_ports_lose_them_even_if_a_port_is_added(api):
    body = {"metadata": {"name": "s"}, "spec": {"type": "NodePort", "ports": [{"name": "a", "port": 80}]}}
    made = await api.ok("POST", SERVICES, body)
    ports = [*made["spec"]["ports"], {"name": "b", "port": 81}]
    seen = await api.ok("PATCH", f"{SERVICES}/s", {"spec": {"type": "ClusterIP", "ports": ports}}, type=MERGE)
    assert [port.get("nodePort") for port in seen["spec"]["ports"]] == [None, None]


@pytest.mark.parametrize(
    ("path", "status"),
    [(CONFIGMAPS, 422), ("/apis/coordination.k8s.io/v1/namespaces/default/leases", 201)],
)
async def test_some_kinds_may_have_finalizers_without_a_domain(api, path, status):
    body = {"metadata": {"name": "a", "finalizers": ["mine"]}}
    assert (await api.call("POST", path, body))[0] == status


@pytest.mark.parametrize(
    ("patch", "message"),
    [
        (of_pod(containers=[{"image": "z"}]), "map: map[image:z] does not contain declared merge key: name"),
        ({"spec": {"$patch": "foo"}}, "unknown patch type: foo in map: map[$patch:foo]"),
        (of_pod(volumes=[{"$patch": "foo"}]), "unknown patch type: foo in map: map[$patch:foo]"),
        (of_pod(volumes=[{"$patch": "merge"}]), "merging lists cannot yet be specified in the patch"),
        (
            of_pod(volumes=["x"]),
            "list element types are not identical: [[map[emptyDir:map[] name:v]] [x]]",
        ),
    ],
)
async def test_strategic_patches_that_cannot_be_merged_are_server_errors(api, created, patch, message):
    status, error = await api.call("PATCH", f"{DEPLOYMENTS}/d", patch, type=STRATEGIC)
    assert (status, error["message"]) == (500, message)


@pytest.mark.parametrize(
    ("patch", "why"),
    [
        ({"spec": {"replicas": "3"}}, "unrecognized type: int32"),
        ({"spec": {"replicas": 3.5}}, "cannot convert float64 to int32"),
        ({"spec": {"paused": 1}}, "unrecognized type: bool"),
        ({"spec": {"template": "x"}}, "cannot restore struct from: string"),
        ({"spec": []}, "cannot restore struct from: slice"),
        ({"spec": {"strategy": {"rollingUpdate": {"maxSurge": True}}}}, f"{GO} bool into Go value of type int32"),
        ({"metadata": {"creationTimestamp": 5}}, f"{GO} number into Go value of type string"),
        (of_pod(hostname=5), "cannot convert int64 to string"),
        (of_pod(nodeSelector=["a"]), "cannot restore map from slice"),
        (of_pod(tolerations="x"), "cannot restore slice from string"),
        (of_pod(imagePullSecrets=[5]), "cannot restore struct from: int64"),
    ],
)  # fmt: skip
async def test_strategic_patches_with_a_wrong_type_have_the_errors_of_another_decoder(api, created, patch, why):
    status, error = await api.call("PATCH", f"{DEPLOYMENTS}/d", patch, type=STRATEGIC)
    assert (status, error["message"].partition('": ')[2]) == (422, why)


async def test_numbers_like_2_0_are_integers_only_in_strategic_patches(api, created):
    patch = {"spec": {"replicas": 2.0, "strategy": {"rollingUpdate": {"maxSurge": 1e0}}}}
    obj, _ = await strategic(api, patch)
    assert obj["spec"]["replicas"] == 2
    assert (await api.call("PATCH", f"{DEPLOYMENTS}/d", patch, type=MERGE))[0] == 422


async def test_strategic_patches_do_not_change_the_kind(api, created):
    obj, _ = await strategic(api, {"kind": "Foo", "apiVersion": "v7"})
    assert (obj["kind"], obj["apiVersion"]) == ("Deployment", "apps/v1")


async def test_json_patches_treat_missing_keys_as_null_and_count_from_the_end(api):
    body = {"metadata": {"name": "m", "finalizers": ["ex.io/a", "ex.io/b"]}, "data": {"a": "1"}}
    await api.ok("POST", CONFIGMAPS, body)
    operations = [
        {"op": "test", "path": "/data/b", "value": None},
        {"op": "replace", "path": "/data/b", "value": "2"},
        {"op": "add", "path": "/metadata/labels"},
        {"op": "remove", "path": "/metadata/finalizers/-1"},
        {"op": "add", "path": "/metadata/finalizers/-1", "value": "ex.io/c"},
    ]
    seen = await api.ok("PATCH", f"{CONFIGMAPS}/m", operations, type=JSON_PATCH)
    assert seen["data"] == {"a": "1", "b": "2"}
    assert seen["metadata"]["finalizers"] == ["ex.io/a", "ex.io/c"]


@pytest.mark.parametrize(
    ("type", "body", "status", "message"),
    [
        (MERGE, b"[", 400, "invalid JSON patch"),
        (STRATEGIC, b"nope", 400, "invalid JSON patch"),
        (JSON_PATCH, b"nope", 400, "invalid JSON patch"),
        (JSON_PATCH, [{"op": "sing", "path": "/a"}], 422, "the server rejected our request due to an error in our request"),
        (JSON_PATCH, [{"op": "remove", "path": "/none"}], 422, "the server rejected our request"),
        (JSON_PATCH, [None], 422, "the server rejected our request"),
        (JSON_PATCH, [{"op": None, "path": "/data"}], 422, "the server rejected our request"),
        (JSON_PATCH, [{"op": "test", "path": None, "value": 1}], 422, "the server rejected our request"),
        (JSON_PATCH, [{"op": "copy", "path": "/data", "from": None}], 422, "the server rejected our request"),
        (JSON_PATCH, [{"op": 1}], 400, "cannot unmarshal number into Go struct field jsonPatchOp.op of type string"),
        (MERGE, {"metadata": {"name": "other"}}, 400, "the name of the object (other) does not match the name on the URL (c)"),
        (MERGE, {"metadata": {"namespace": "other"}}, 400, "the namespace of the provided object does not match"),
        (MERGE, {"metadata": {"resourceVersion": "1"}}, 409, "the object has been modified"),
        (MERGE, {"data": {"a": 1}}, 422, ' "" is invalid: patch: Invalid value: "{\\"'),
        (MERGE, {"data": {"a": 1}}, 422, ": json: cannot unmarshal number into Go struct field ConfigMap.data"),
        (STRATEGIC, {"data": {"a": 1, "b": None}}, 422, 'patch: Invalid value: "map[data:map[a:1 b:<nil>]]": cannot'),
        (MERGE, {"metadata": {"uid": "x"}}, 422, 'metadata.uid: Invalid value: "x": field is immutable'),
        (MERGE, {"metadata": {"deletionTimestamp": "2020-01-01T00:00:00Z"}}, 422, "metadata.deletionTimestamp: Invalid"),
        (MERGE, {"metadata": {"resourceVersion": "new"}}, 500, 'parsing "new": invalid syntax'),
    ],
)  # fmt: skip
async def test_invalid_patches_are_rejected(api, type, body, status, message):
    await api.ok("POST", CONFIGMAPS, {"metadata": {"name": "c"}, "data": {"a": "1"}})
    response = await api.call("PATCH", f"{CONFIGMAPS}/c", body, type=type)
    assert response[0] == status, response
    assert message in response[1]["message"]


async def test_strict_patches_with_unknown_fields_are_rejected(api):
    await api.ok("POST", CONFIGMAPS, {"metadata": {"name": "c"}, "data": {"a": "1"}})
    path = f"{CONFIGMAPS}/c?fieldValidation=Strict"
    status, error = await api.call("PATCH", path, {"bogus": 1}, type=MERGE)
    assert (status, error["reason"]) == (422, "Invalid")
    assert error["message"].endswith(': strict decoding error: unknown field "bogus"')
    assert error["details"]["causes"][0]["field"] == "patch"


async def test_put_creates_missing_objects_of_some_kinds(api):
    path = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
    lease = {"metadata": {"name": "l", "resourceVersion": "7"}, "spec": {"holderIdentity": "me"}}
    status, made = await api.call("PUT", f"{path}/l", lease)
    assert status == 201 and made["metadata"]["resourceVersion"] != "7"
    assert made["metadata"]["managedFields"][0]["fieldsV1"] == {"f:spec": {"f:holderIdentity": {}}}
    status, error = await api.call("PUT", f"{CONFIGMAPS}/none", {"metadata": {"name": "none"}})
    assert (status, error["reason"]) == (404, "NotFound")


async def test_duplicate_owner_references_cause_a_warning(api):
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": "u"}
    same_uid = {**owner, "name": "p"}
    body = {"metadata": {"name": "c", "ownerReferences": [owner, same_uid, owner]}}
    made = await api.ok("POST", CONFIGMAPS, body)
    assert made["metadata"]["ownerReferences"] == [owner, same_uid]
    assert "duplicate UID(s) observed: u" in api.headers["warning"]
    await api.ok("PUT", f"{CONFIGMAPS}/c", body)
    assert "duplicate UID(s) observed: u" in api.headers["warning"]


SEND_LIMIT = r"rpc error: code = ResourceExhausted desc = trying to send message larger than max \(\d+ vs\. 2097152\)"


@pytest.mark.parametrize("verb", ["create", "update", "patch", "apply"])
@pytest.mark.parametrize(
    ("size", "code", "reason", "message"),
    integration_after_rows(
        1,
        [
            (1_573_000, 500, None, "etcdserver: request is too large"),
            (2_096_000, 500, None, "etcdserver: request is too large"),
            (2_098_000, 500, None, SEND_LIMIT),
            (3_145_000, 500, None, SEND_LIMIT),
            (3_146_000, 413, "RequestEntityTooLarge", "Request entity too large: limit is 3145728"),
        ],
    ),
    ids=["over 1.5 MiB", "under 2 MiB", "over 2 MiB", "under 3 MiB", "over 3 MiB"],
)
async def test_an_object_that_is_too_large_for_the_store_gets_500(api, verb, size, code, reason, message):
    """The responses are those of kube-apiserver 1.34.3 on etcd 3.5.16."""
    roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
    small = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "r"}}
    large = {**small, "rules": [{"verbs": ["get"], "nonResourceURLs": ["/" * size]}]}
    if verb != "create":
        await api.ok("POST", roles, small)
    method, path, content_type = {
        "create": ("POST", roles, "application/json"),
        "update": ("PUT", f"{roles}/r", "application/json"),
        "patch": ("PATCH", f"{roles}/r", "application/merge-patch+json"),
        "apply": ("PATCH", f"{roles}/r?fieldManager=me&force=true", "application/apply-patch+yaml"),
    }[verb]
    status, error = await api.call(method, path, large, type=content_type)
    assert (status, error.get("reason"), error.get("details")) == (code, reason, None)
    assert re.fullmatch(message, error["message"])


async def test_an_object_that_is_too_large_with_its_managed_fields_loses_them(api):
    path = "/apis/apps/v1/namespaces/default/controllerrevisions"
    body = {"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": {"name": "r"}, "revision": 1}
    # This object fits without its managedFields, which repeat the names of all labels.
    body["metadata"]["labels"] = {f"label-{number:05}": "v" for number in range(20_000)}
    body["data"] = {"text": "x" * 1_000_000}
    made = await api.ok("POST", path, body)
    assert len(made["metadata"]["labels"]) == 20_000 and "managedFields" not in made["metadata"]
