"""Built-in objects pass through Go's types: they have every field without omitempty. As in kube-apiserver 1.34.3."""

from __future__ import annotations

import asyncio
from typing import Any

import kubernetes

from tests.apiserver.server.registry.conftest import MERGE, PODS, STRATEGIC, Api, owners

SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
DAEMON_SETS = "/apis/apps/v1/namespaces/default/daemonsets"
TERMINATED = {"status": {"containerStatuses": [{"name": "c", "lastState": {"terminated": {"reason": "Completed"}}}]}}


async def create_pod(api: Api, **container: Any) -> Any:
    await api.ok("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "app"}})
    spec = {"serviceAccountName": "app", "containers": [{"name": "c", "image": "x", **container}]}
    return await api.ok("POST", PODS, {"metadata": {"name": "a"}, "spec": spec})


async def test_a_quantity_that_is_not_a_pointer_is_zero(api: Api):
    pod = await create_pod(api, env=[{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory"}}}])
    (variable,) = pod["spec"]["containers"][0]["env"]
    assert variable["valueFrom"] == {"resourceFieldRef": {"resource": "limits.memory", "divisor": "0"}}


async def test_a_patched_status_has_zero_values_and_its_manager_owns_them(api: Api):
    await create_pod(api)
    pod = await api.ok("PATCH", f"{PODS}/a/status", TERMINATED, type=STRATEGIC)
    terminated = {"exitCode": 0, "reason": "Completed", "startedAt": None, "finishedAt": None}
    assert pod["status"]["containerStatuses"] == [
        {"name": "c", "state": {}, "lastState": {"terminated": terminated}, "ready": False, "restartCount": 0}
        | {"image": "", "imageID": ""}
    ]
    pod = await api.ok("PATCH", f"{PODS}/a/status", {"status": {"conditions": [{"type": "A"}]}}, type=STRATEGIC)
    assert owners(pod)["tester", "Update", "status"]["f:status"]["f:conditions"]['k:{"type":"A"}'] == {
        label: {} for label in (".", "f:lastProbeTime", "f:lastTransitionTime", "f:status", "f:type")
    }


async def test_the_kubernetes_package_reads_a_pod_whose_status_was_patched(api: Api):
    await create_pod(api)
    await api.ok("PATCH", f"{PODS}/a/status", TERMINATED, type=STRATEGIC)

    def read_status() -> Any:
        with kubernetes.client.ApiClient(kubernetes.client.Configuration(host=api.server.url)) as client:
            return kubernetes.client.CoreV1Api(client).read_namespaced_pod("a", "default").status

    (container,) = (await asyncio.to_thread(read_status)).container_statuses
    assert (container.ready, container.restart_count, container.last_state.terminated.exit_code) == (False, 0, 0)


async def test_an_empty_list_is_stored_as_null_but_has_an_owner(api: Api):
    created = await api.ok("POST", SLICES, {"metadata": {"name": "a"}, "addressType": "IPv4", "endpoints": []})
    assert (created["endpoints"], created["ports"]) == (None, None)
    assert owners(created) == {("tester", "Update", ""): {"f:addressType": {}, "f:endpoints": {}}}
    patched = await api.ok("PATCH", f"{SLICES}/a", {"endpoints": []}, type=MERGE)
    assert (patched["endpoints"], patched["metadata"]["generation"]) == (None, 1)


async def test_a_quantity_in_another_spelling_is_no_change_of_an_immutable_field(api: Api):
    await create_pod(api, resources={"limits": {"memory": "1Ki"}})
    patch = {"spec": {"containers": [{"name": "c", "resources": {"limits": {"memory": "1024"}}}]}}
    pod = await api.ok("PATCH", f"{PODS}/a", patch, type=STRATEGIC)
    assert (pod["spec"]["containers"][0]["resources"]["limits"], pod["metadata"]["generation"]) == (
        {"memory": "1024"},
        1,
    )


async def test_the_unused_limits_of_a_rolling_update_are_zero(api: Api):
    labels = {"app": "a"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "x"}]}}
    strategy = {"type": "OnDelete", "rollingUpdate": {"maxUnavailable": 2}}
    spec = {"selector": {"matchLabels": labels}, "template": template, "updateStrategy": strategy}
    created = await api.ok("POST", DAEMON_SETS, {"metadata": {"name": "a"}, "spec": spec})
    assert created["spec"]["updateStrategy"]["rollingUpdate"] == {"maxUnavailable": 2, "maxSurge": 0}
