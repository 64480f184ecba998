"""Subresources of pods: binding, ephemeral containers and resize."""

from __future__ import annotations

import pytest

from tests.apiserver.server.registry.conftest import MERGE, PODS, STRATEGIC


@pytest.fixture
async def pod(api):
    resources = {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"cpu": "200m", "memory": "128Mi"}}
    container = {"name": "c", "image": "i", "resources": resources}
    body = {"metadata": {"name": "p"}, "spec": {"containers": [container]}}
    return await api.ok("POST", PODS, body)


def binding(node="n", **metadata):
    return {"metadata": {"name": "p", **metadata}, "target": {"kind": "Node", "name": node}}


async def test_bindings_can_add_labels_and_annotations(api, pod):
    await api.ok("POST", f"{PODS}/p/binding", binding(labels={"zone": "a"}, annotations={"by": "me"}))
    bound = await api.ok("GET", f"{PODS}/p")
    assert (bound["spec"]["nodeName"], bound["metadata"]["labels"], bound["metadata"]["annotations"]) == (
        "n",
        {"zone": "a"},
        {"by": "me"},
    )
    assert [c["type"] for c in bound["status"]["conditions"]] == ["PodScheduled"]
    assert bound["metadata"]["managedFields"] == pod["metadata"]["managedFields"], "a binding has no field manager"


async def test_bindings_can_name_the_pod_in_the_body_only(api, pod):
    status, response = await api.call("POST", "/api/v1/namespaces/default/bindings", binding())
    assert (status, response["status"]) == (201, "Success")
    assert (await api.ok("GET", f"{PODS}/p"))["spec"]["nodeName"] == "n"


@pytest.mark.parametrize(
    ("body", "status"),
    [
        (binding(uid="other"), 409),
        (binding(resourceVersion="1"), 409),
        (binding(name="q"), 400),
        ({"metadata": {"name": "p"}, "target": {"kind": "Node"}}, 500),
        ({"metadata": {"name": "p"}, "target": {"kind": "Pod", "name": "n"}}, 500),
    ],
)
async def test_invalid_bindings_are_rejected(api, pod, body, status):
    assert (await api.call("POST", f"{PODS}/p/binding", body))[0] == status


async def test_a_binding_stores_invalid_labels_and_the_next_update_is_rejected(api, pod):
    await api.ok("POST", f"{PODS}/p/binding", binding(node="any", labels={"a": "no value"}))
    bound = await api.ok("GET", f"{PODS}/p")
    assert (bound["spec"]["nodeName"], bound["metadata"]["labels"]) == ("any", {"a": "no value"})
    assert (await api.call("PUT", f"{PODS}/p", bound))[0] == 422


async def test_a_binding_replaces_a_true_condition_except_for_its_transition_time(api, pod):
    condition = {"type": "PodScheduled", "status": "True", "lastProbeTime": None, "lastTransitionTime": None}
    status = {"observedGeneration": 1, "conditions": [{**condition, "lastProbeTime": "2024-01-01T00:00:00Z"}]}
    await api.ok("PATCH", f"{PODS}/p/status", {"status": status}, type=MERGE)
    await api.ok("POST", f"{PODS}/p/binding", binding())
    assert (await api.ok("GET", f"{PODS}/p"))["status"]["conditions"] == [condition]


async def test_dry_runs_do_not_bind_the_pod(api, pod):
    await api.ok("POST", f"{PODS}/p/binding?dryRun=All", binding())
    assert await api.ok("GET", f"{PODS}/p") == pod


async def test_ephemeral_containers_can_only_be_added(api, pod):
    patch = {
        "spec": {"ephemeralContainers": [{"name": "debug", "image": "busybox"}]},
        "metadata": {"labels": {"a": "b"}},
    }
    seen = await api.ok("PATCH", f"{PODS}/p/ephemeralcontainers", patch, type=STRATEGIC)
    (container,) = seen["spec"]["ephemeralContainers"]
    assert (container["name"], container["imagePullPolicy"]) == ("debug", "Always")
    assert "labels" not in seen["metadata"], "the request changed something else"
    assert seen["metadata"]["generation"] == pod["metadata"]["generation"] + 1
    patch["spec"]["ephemeralContainers"][0]["name"] = "second"
    seen = await api.ok("PATCH", f"{PODS}/p/ephemeralcontainers", patch, type=STRATEGIC)
    assert {each["name"] for each in seen["spec"]["ephemeralContainers"]} == {"debug", "second"}
    for change in ({"spec": {"ephemeralContainers": []}}, {"spec": {"ephemeralContainers": [{"name": "debug"}]}}):
        status, error = await api.call("PATCH", f"{PODS}/p/ephemeralcontainers", change, type=MERGE)
        assert status == 422, error
        assert "existing ephemeral containers" in error["message"] or "image: Required value" in error["message"]
    assert await api.ok("GET", f"{PODS}/p/ephemeralcontainers") == seen


async def test_a_status_has_the_fields_that_clients_of_kubernetes_always_find(api, pod):
    running = {"name": "c", "image": "i", "imageID": "", "ready": True, "restartCount": 0}
    status = {"conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [running]}
    seen = (await api.ok("PATCH", f"{PODS}/p/status", {"status": status}, type=STRATEGIC))["status"]
    assert seen["conditions"] == [
        {"type": "Ready", "status": "True", "lastProbeTime": None, "lastTransitionTime": None}
    ]
    assert seen["containerStatuses"] == [{**running, "state": {}, "lastState": {}}]


async def test_only_resize_can_change_resources(api, pod):
    change = {"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "150m"}}, "image": "other"}]}}
    status, _ = await api.call("PATCH", f"{PODS}/p", change, type=STRATEGIC)
    assert status == 422
    seen = await api.ok("PATCH", f"{PODS}/p/resize", change, type=STRATEGIC)
    (container,) = seen["spec"]["containers"]
    assert (container["resources"]["requests"], container["image"]) == ({"cpu": "150m", "memory": "64Mi"}, "i")
    (entry,) = [each for each in seen["metadata"]["managedFields"] if each.get("subresource")]
    assert (entry["subresource"], entry["fieldsV1"]) == (
        "resize",  # as upstream, the manager also owns the image, whose change was discarded
        {"f:spec": {"f:containers": {'k:{"name":"c"}': {"f:image": {}, "f:resources": {"f:requests": {"f:cpu": {}}}}}}},
    )
    assert seen["metadata"]["generation"] == pod["metadata"]["generation"] + 1


@pytest.mark.parametrize(
    ("resources", "message"),
    [
        ({"requests": {"cpu": "200m", "memory": "128Mi"}}, "Pod QOS Class may not change as a result of resizing"),
        ({"limits": {"cpu": None}}, "resource limits cannot be removed"),
        ({"requests": {"ephemeral-storage": "1Gi"}}, "only cpu and memory resources are mutable"),
    ],
)
async def test_invalid_resizes_are_rejected(api, pod, resources, message):
    change = {"spec": {"containers": [{"name": "c", "resources": resources}]}}
    status, error = await api.call("PATCH", f"{PODS}/p/resize", change, type=STRATEGIC)
    assert status == 422 and message in error["message"]


@pytest.mark.parametrize(
    ("containers", "message"),
    [
        (
            [{"name": "c"}, {"name": "d"}],
            "spec.containers: Forbidden: containers may not be added or removed on resize",
        ),
        ([{"name": "d"}], "spec.containers[0].name: Forbidden: containers may not be renamed or reordered on resize"),
    ],
)
async def test_resizes_cannot_add_rename_or_reorder_containers(api, pod, containers, message):
    change = {"spec": {"containers": [{**each, "image": "i"} for each in containers]}}
    status, error = await api.call("PATCH", f"{PODS}/p/resize", change, type=MERGE)
    assert status == 422 and message in error["message"]


async def test_init_containers_and_the_pod_as_a_whole_can_be_resized(api):
    amounts = {"requests": {"cpu": "1"}, "limits": {"cpu": "2"}}
    init = [{"name": "setup", "image": "i"}, {"name": "mesh", "image": "i", "restartPolicy": "Always"}]
    init = [{**each, "resources": {"requests": {"cpu": "100m"}}} for each in init]
    spec = {"resources": amounts, "initContainers": init, "containers": [{"name": "c", "image": "i"}]}
    await api.ok("POST", PODS, {"metadata": {"name": "whole"}, "spec": spec})

    async def resize(**changed):
        return await api.call("PATCH", f"{PODS}/whole/resize", {"spec": changed}, type=STRATEGIC)

    larger = [{"name": name, "resources": {"requests": {"cpu": "200m"}}} for name in ("setup", "mesh")]
    status, seen = await resize(resources={"requests": {"cpu": "1500m"}}, initContainers=larger)
    assert status == 200, seen
    assert seen["spec"]["resources"] == {"requests": {"cpu": "1500m"}, "limits": {"cpu": "2"}}
    assert [each["resources"]["requests"]["cpu"] for each in seen["spec"]["initContainers"]] == ["200m", "200m"]
    for path in (f"{PODS}/whole/resize", f"{PODS}/whole"):  # a client that does not know the field leaves it as it is
        seen = await api.ok("PATCH", path, {"spec": {"resources": None}}, type=STRATEGIC)
        assert seen["spec"]["resources"]["limits"] == {"cpu": "2"}
    for changed, message in (
        ({"resources": {"limits": None}}, "spec.resources.limits: Forbidden: pod-level resource limits cannot be"),
        ({"resources": {"limits": {"hugepages-2Mi": "2Mi"}}}, "only cpu and memory resources are mutable at pod-level"),
        (
            {"initContainers": [{"name": "mesh", "resources": {"requests": {"ephemeral-storage": "1Gi"}}}]},
            "spec.initContainers[1]: Forbidden: only cpu and memory resources for init or sidecar containers are mutable",
        ),
    ):
        status, error = await resize(**changed)
        assert status == 422 and message in error["message"], error


async def test_a_resized_pod_gets_the_defaults_of_its_namespace(api):
    container = {"name": "c", "image": "i", "resources": {"requests": {"cpu": "500m"}}}
    await api.ok("POST", PODS, {"metadata": {"name": "p"}, "spec": {"containers": [container]}})
    limits = [{"type": "Container", "max": {"cpu": "1"}}]
    await api.ok("POST", PODS.replace("pods", "limitranges"), {"metadata": {"name": "l"}, "spec": {"limits": limits}})

    async def resize(cpu: str) -> tuple[int, dict]:
        change = {"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}}
        return await api.call("PATCH", f"{PODS}/p/resize", change, type=STRATEGIC)

    status, error = await resize("2")
    assert status == 422 and "must be less than or equal to cpu limit of 1" in error["message"]
    _, seen = await resize("600m")
    assert seen["spec"]["containers"][0]["resources"] == {"requests": {"cpu": "600m"}, "limits": {"cpu": "1"}}


@pytest.mark.parametrize("ports", ["²", "9" * 5000, "80,x"])
async def test_port_forwarding_ignores_non_numeric_ports(api, pod, ports):
    status, response = await api.call("GET", f"{PODS}/p/portforward?ports={ports}")
    assert (status, response["message"]) == (400, "pod p does not have a host assigned")
