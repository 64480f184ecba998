"""The kubelet: what it does with pods, and what users read in their status and events."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from apiserver.client import MIRROR, Object
from apiserver.errors import ServerUnreachableError, StatusError, service_unavailable
from apiserver.nodes.runtime import RuntimeFailure
from apiserver.real_nodes.kubelet import pod_worker
from tests.apiserver.nodes.foreign_writes import NODE_CHANGES, POD_CHANGES, summarize
from tests.apiserver.real_nodes.kubelet.conftest import bound_pod, event_messages, state_of

pytestmark = pytest.mark.usefixtures("default_version")


def ready_condition(api) -> Object:
    conditions = api.one("pods", "shop")["status"].get("conditions") or ()
    return next((each for each in conditions if each["type"] == "Ready"), {})


def waits_for(api, reason: str) -> bool:
    """Returns whether the container is waiting with this reason."""
    return state_of(api).get("waiting", {}).get("reason") == reason


async def test_a_pod_runs_until_it_is_deleted(api, client, runtime, start_kubelet, eventually, tmp_path):
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: "running" in state_of(api))
    status = api.one("pods", "shop")["status"]
    assert (status["phase"], status["podIP"], status["hostIP"]) == ("Running", "10.1.0.2", "192.0.2.1")
    assert next(each for each in status["conditions"] if each["type"] == "Ready")["status"] == "True"
    await eventually(lambda: "Started: Container started" in event_messages(api))
    assert 'Pulling: Pulling image "web:1"' in event_messages(api)
    runtime.ignores_term.add("web")
    await client.delete("pods", "shop", "default", grace_period_s=7)
    await eventually(lambda: not api.all("pods"))
    assert runtime.calls[-1] == "stop_container web 7"
    assert not (runtime.containers or runtime.sandboxes or list((tmp_path / "node" / "pods").iterdir()))


async def test_a_mirror_pod_does_not_run_even_if_it_loses_its_annotation(api, client, start_kubelet, eventually):
    kubelet = await start_kubelet()
    mirror = bound_pod("mirror")
    mirror["metadata"]["annotations"] = {MIRROR: "a"}
    mirror = await client.create("pods", mirror)
    await client.create("pods", bound_pod("first"))
    await eventually(lambda: "running" in state_of(api, "first"))
    # The API server rejects this change, so the test puts it into the watch of the kubelet.
    changed = {**mirror, "metadata": {**mirror["metadata"], "annotations": {}, "resourceVersion": str(api.version)}}
    api.inject("/pods", {"type": "MODIFIED", "object": changed})
    await client.create("pods", bound_pod("second"))
    await eventually(lambda: "running" in state_of(api, "second"))
    assert kubelet.find_pod("default", "mirror") is None


async def test_a_missing_image_is_reported_and_pulled_again(api, client, runtime, start_kubelet, eventually):
    await start_kubelet()
    await client.create("pods", bound_pod(container={"image": "wbe:1"}))
    await eventually(lambda: waits_for(api, "ErrImagePull"))
    await eventually(lambda: waits_for(api, "ImagePullBackOff"), step_s=0.1)
    waiting = state_of(api)["waiting"]
    assert waiting["message"] == 'Back-off pulling image "wbe:1": ErrImagePull: wbe:1: not found'
    wanted = {
        'Failed: Failed to pull image "wbe:1": wbe:1: not found',
        "Failed: Error: ErrImagePull",
        'BackOff: Back-off pulling image "wbe:1"',
        "Failed: Error: ImagePullBackOff",
    }
    await eventually(lambda: wanted <= set(event_messages(api)))
    runtime.registry.add("wbe:1")
    await eventually(lambda: "running" in state_of(api), step_s=1)


async def test_the_pull_policy_is_respected(api, client, runtime, start_kubelet, eventually):
    await start_kubelet()
    await client.create("pods", bound_pod("never", {"imagePullPolicy": "Never"}))
    await eventually(lambda: state_of(api, "never").get("waiting", {}).get("reason") == "ErrImageNeverPull")
    runtime.images.add("web:1")
    await client.create("pods", bound_pod("present"))
    await eventually(lambda: "running" in state_of(api, "present"))
    assert not [call for call in runtime.calls if call.startswith("pull_image")]
    await client.create("pods", bound_pod("always", {"imagePullPolicy": "Always"}))
    await eventually(lambda: "running" in state_of(api, "always"))
    assert "pull_image web:1" in runtime.calls


async def test_a_missing_binary_is_reported(api, client, runtime, start_kubelet, eventually):
    error = RuntimeFailure("", 'exec: "wbe": executable file not found in $PATH')
    runtime.failures["start_container"] = [error] * 9
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: waits_for(api, "CrashLoopBackOff"))
    status = api.one("pods", "shop")["status"]["containerStatuses"][0]
    ended = status["lastState"]["terminated"]
    assert (ended["reason"], ended["exitCode"], ended["message"]) == ("StartError", 128, error.message)
    await eventually(lambda: f"Failed: Error: {error.message}" in event_messages(api))


async def test_a_container_waits_for_the_config_map_of_a_variable(api, client, start_kubelet, eventually):
    await start_kubelet()
    env = [{"name": "MODE", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "mode"}}}]
    await client.create("pods", bound_pod(container={"env": env}))
    await eventually(lambda: waits_for(api, "CreateContainerConfigError"))
    assert state_of(api)["waiting"]["message"] == 'configmap "settings" not found'
    await eventually(lambda: 'Failed: Error: configmap "settings" not found' in event_messages(api))
    await client.create("configmaps", {"metadata": {"name": "settings", "namespace": "default"}, "data": {"mode": "a"}})
    await eventually(lambda: "running" in state_of(api), step_s=0.1)


async def test_a_crashed_container_is_restarted_and_its_message_reported(
    api, client, runtime, start_kubelet, eventually
):
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: "running" in state_of(api))
    mounts = {mount.container_path: mount.host_path for mount in runtime.configs[runtime.find("web").id].mounts}
    Path(mounts["/dev/termination-log"]).write_text("out of coffee")  # noqa: ASYNC240 - takes microseconds
    runtime.exit("web", 3)
    await eventually(
        lambda: "running" in state_of(api) and api.one("pods", "shop")["status"]["containerStatuses"][0]["lastState"]
    )
    status = api.one("pods", "shop")["status"]["containerStatuses"][0]
    ended = status["lastState"]["terminated"]
    assert (status["restartCount"], ended["exitCode"], ended["message"]) == (1, 3, "out of coffee")


async def test_a_restarted_kubelet_keeps_its_pods_and_removes_deleted_ones(
    api, client, runtime, start_kubelet, eventually
):
    await start_kubelet()
    await client.create("pods", bound_pod("kept"))
    await client.create("pods", bound_pod("deleted", terminationGracePeriodSeconds=0))
    await eventually(lambda: "running" in state_of(api, "kept") and "running" in state_of(api, "deleted"))
    before = api.one("pods", "kept")["status"]
    sandbox_id = next(
        each.sandbox_id for each in runtime.containers.values() if runtime.sandboxes[each.sandbox_id].name == "kept"
    )
    kubelet = await start_kubelet()
    await client.delete("pods", "deleted", "default", grace_period_s=0)
    await eventually(lambda: list(runtime.sandboxes) == [sandbox_id] and kubelet.workers)
    assert api.one("pods", "kept")["status"] == before
    assert len([call for call in runtime.calls if call.startswith("start_container")]) == 2


async def test_pods_deleted_without_a_kubelet_are_removed_at_its_start(
    api, client, runtime, start_kubelet, eventually, tmp_path
):
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: "running" in state_of(api))
    await start_kubelet.end()
    await client.delete("pods", "shop", "default", grace_period_s=0)
    await start_kubelet()
    await eventually(lambda: not runtime.sandboxes and not runtime.containers)
    assert not [*tmp_path.glob("node/pods/*"), *tmp_path.glob("node/logs/*")]


async def test_a_new_image_restarts_the_container(api, client, runtime, start_kubelet, eventually):
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: "running" in state_of(api))
    await client.patch("pods", "shop", {"spec": {"containers": [{"name": "web", "image": "web:2"}]}}, "default")
    await eventually(lambda: runtime.find("web").image == "id of web:2" and "running" in state_of(api))
    await eventually(lambda: "Killing: Container web definition changed, will be restarted" in event_messages(api))


@pytest.mark.parametrize(
    ("spec", "reason", "message"),
    [
        (
            {"container": {"resources": {"requests": {"cpu": "3"}}}},
            "OutOfcpu",
            "Node didn't have enough resource: cpu, requested: 3000, used: 500, capacity: 2000",
        ),
        (
            {"container": {"ports": [{"containerPort": 80, "hostPort": 80}]}},
            "NodePorts",
            "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports",
        ),
        (
            {"securityContext": {"supplementalGroupsPolicy": "Strict"}},
            "SupplementalGroupsPolicyNotSupported",
            "SupplementalGroupsPolicy=Strict is not supported in this node",
        ),
    ],
)
async def test_a_pod_that_does_not_fit_on_the_node_fails(api, client, start_kubelet, eventually, spec, reason, message):
    await start_kubelet(capacity={"cpu": "2"})
    first = {"ports": [{"containerPort": 80, "hostPort": 80}], "resources": {"requests": {"cpu": "500m"}}}
    await client.create("pods", bound_pod("first", first))
    await eventually(lambda: "running" in state_of(api, "first"))
    await client.create("pods", bound_pod(**spec))
    await eventually(lambda: api.one("pods", "shop")["status"]["phase"] == "Failed")
    status = api.one("pods", "shop")["status"]
    assert (status["reason"], status["message"]) == (reason, f"Pod was rejected: {message}")
    assert "containerStatuses" not in status
    await client.delete("pods", "shop", "default")
    await eventually(lambda: len(api.all("pods")) == 1)


async def test_pods_can_use_one_host_port_on_several_addresses_and_for_several_protocols(
    api, client, runtime, start_kubelet, eventually
):
    await start_kubelet()
    for name, place in (
        ("first", {"hostIP": "127.0.0.1"}),
        ("address", {"hostIP": "127.0.0.2"}),
        ("protocol", {"hostIP": "127.0.0.2", "protocol": "UDP"}),
    ):
        await client.create("pods", bound_pod(name, {"ports": [{"containerPort": 80, "hostPort": 8080, **place}]}))
    await eventually(lambda: runtime.running() == ["web"] * 3)
    await client.create("pods", bound_pod("any", {"ports": [{"containerPort": 80, "hostPort": 8080}]}))
    await eventually(lambda: api.one("pods", "any").get("status", {}).get("reason") == "NodePorts")


async def test_a_resize_waits_until_the_node_has_capacity(api, client, runtime, start_kubelet, eventually):
    await start_kubelet(capacity={"cpu": "4"})
    for name in ("shop", "other"):
        await client.create("pods", bound_pod(name, {"resources": {"requests": {"cpu": "1"}}}))
    await eventually(lambda: runtime.running() == ["web", "web"])

    async def resize(cpu: str) -> None:
        containers = [{"name": "web", "resources": {"requests": {"cpu": cpu}}}]
        await client.patch("pods", "shop", {"spec": {"containers": containers}}, "default", subresource="resize")

    def size() -> tuple[str, str, dict[str, str]]:
        """Returns the pod's actual CPU, its allocated CPU, and the reasons for delays."""
        status = api.one("pods", "shop")["status"]
        reasons = {each["type"]: each.get("reason", "") for each in status["conditions"] if "Resize" in each["type"]}
        (web,) = status["containerStatuses"]
        return web["resources"]["requests"]["cpu"], web["allocatedResources"]["cpu"], reasons

    await resize("4")
    await eventually(lambda: size() == ("1", "1", {"PodResizePending": "Deferred"}))
    await client.delete("pods", "other", "default")
    await eventually(lambda: size() == ("4", "4", {}))


async def test_resizes_that_wait_for_capacity_are_done_by_priority(api, client, runtime, start_kubelet, eventually):
    await start_kubelet(capacity={"cpu": "4"})
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "top"}, "value": 9})
    for name, spec in (("low", {}), ("high", {"priorityClassName": "top"}), ("other", {})):
        await client.create("pods", bound_pod(name, {"resources": {"requests": {"cpu": "1"}}}, **spec))
    await eventually(lambda: runtime.running() == ["web"] * 3)

    async def resize(name: str, cpu: str) -> None:
        containers = [{"name": "web", "resources": {"requests": {"cpu": cpu}}}]
        await client.patch("pods", name, {"spec": {"containers": containers}}, "default", subresource="resize")

    def sizes() -> dict[str, str]:
        return {
            each["metadata"]["name"]: each["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"]
            for each in api.all("pods")
        }

    for name in ("low", "high"):
        await resize(name, "2500m")
        await eventually(lambda name=name: api.one("pods", name)["status"]["observedGeneration"] == 2)
    assert sizes() == {"low": "1", "high": "1", "other": "1"}
    await resize("other", "500m")
    await eventually(lambda: sizes() == {"low": "1", "high": "2500m", "other": "500m"})


async def test_a_resize_waits_although_the_container_or_the_kubelet_restarts(
    api, client, runtime, start_kubelet, eventually
):
    await start_kubelet(capacity={"cpu": "4"})
    for name, container in (("a-shop", "web"), ("other", "db")):
        await client.create("pods", bound_pod(name, {"name": container, "resources": {"requests": {"cpu": "1"}}}))
    await eventually(lambda: sorted(runtime.running()) == ["db", "web"])
    wanted = {"spec": {"containers": [{"name": "web", "resources": {"requests": {"cpu": "3500m"}}}]}}
    await client.patch("pods", "a-shop", wanted, "default", subresource="resize")

    def web() -> tuple[str, int]:
        (status,) = api.one("pods", "a-shop")["status"]["containerStatuses"]
        return status["allocatedResources"]["cpu"], status["restartCount"]

    await eventually(lambda: api.one("pods", "a-shop")["status"]["observedGeneration"] == 2)
    runtime.exit("web", 1)
    await eventually(lambda: web() == ("1", 1))
    await start_kubelet(capacity={"cpu": "4"})
    runtime.exit("web", 1)
    await eventually(lambda: web() == ("1", 2), step_s=1)


async def test_a_container_keeps_the_memory_that_it_uses(api, client, runtime, start_kubelet, eventually):
    await start_kubelet()
    await client.create("pods", bound_pod(container={"resources": {"limits": {"memory": "64Mi"}}}))
    await eventually(lambda: runtime.running() == ["web"])
    runtime.used_bytes = 40 << 20

    async def resize(memory: str) -> None:
        resources = {"limits": {"memory": memory}, "requests": {"memory": memory}}
        patch = {"spec": {"containers": [{"name": "web", "resources": resources}]}}
        await client.patch("pods", "shop", patch, "default", subresource="resize")

    def condition() -> str:
        found = api.one("pods", "shop")["status"]["conditions"]
        return next((each.get("message", "") for each in found if each["type"] == "PodResizeInProgress"), "none")

    await resize("32Mi")
    await eventually(lambda: condition().endswith(f"memory limit ({32 << 20}) below current usage ({40 << 20})"))
    await resize("48Mi")
    await eventually(lambda: condition() == "none")


async def test_each_run_of_a_container_has_a_log_file(client, runtime, start_kubelet, eventually):
    kubelet = await start_kubelet()
    await client.create("pods", bound_pod())

    def runs() -> list[str]:
        """Returns the log files of the current and the previous run."""
        worker = kubelet.find_pod("default", "shop")
        found = [worker.find_run("web", previous=previous) for previous in (False, True)] if worker else []
        return [run[1].name for run in found if run is not None]

    await eventually(lambda: runs() == ["0.log"])
    runtime.exit("web", 1)
    await eventually(lambda: runs() == ["1.log", "0.log"])
    runtime.exit("web", 1)
    await eventually(lambda: runs() == ["1.log", "1.log"])  # CrashLoopBackOff
    assert kubelet.find_pod("default", "no") is None


# The node -------------------------------------------------------------------------------------------------------------


async def test_the_node_reports_its_capacity_and_problems_of_the_runtime(api, runtime, start_kubelet, eventually):
    await start_kubelet(capacity={"cpu": "3"})
    node = api.one("nodes", "n1", "")
    assert (node["metadata"]["labels"]["disk"], node["status"]["capacity"]["cpu"]) == ("fast", "3")
    assert node["status"]["nodeInfo"]["containerRuntimeVersion"] == "fake://1.0"
    assert "RestartAllContainersOnContainerExits" in node["status"]["declaredFeatures"]

    def ready() -> str:
        conditions = api.one("nodes", "n1", "")["status"]["conditions"]
        condition = next(each for each in conditions if each["type"] == "Ready")
        return f"{condition['status']}: {condition['message']}"

    assert ready() == "True: kubelet is posting ready status"
    runtime.found_problems = ["no response"]
    runtime.failures["version"] = [RuntimeFailure("", "no response")]
    await eventually(lambda: ready() == "False: no response", step_s=1)
    runtime.found_problems = []
    await eventually(lambda: ready().startswith("True"), step_s=1)


def write_line(log: Path) -> None:
    log.parent.mkdir(parents=True)
    log.write_text("line")


async def test_a_log_that_cannot_be_rotated_does_not_stop_the_kubelet(api, client, runtime, start_kubelet, eventually):
    runtime.failures["reopen_log"] = [RuntimeFailure("", "the container has ended")]
    await start_kubelet(max_log_bytes=1)
    await client.create("pods", bound_pod())
    await eventually(lambda: "running" in state_of(api))
    log = Path(next(iter(runtime.sandbox_configs.values())).log_dir, runtime.configs[runtime.find("web").id].log_path)
    write_line(log)
    await eventually(lambda: "reopen_log web" in runtime.calls, step_s=1)
    await client.create("pods", bound_pod("next"))
    await eventually(lambda: "running" in state_of(api, "next"))


async def test_the_lease_of_the_node_is_renewed(api, clock, start_kubelet, eventually):
    await start_kubelet()
    renewed = api.one("leases", "n1", "kube-node-lease")["spec"]["renewTime"]
    await eventually(lambda: api.one("leases", "n1", "kube-node-lease")["spec"]["renewTime"] > renewed, step_s=1)


async def test_a_deleted_node_registers_again_only_when_its_kubelet_restarts(
    api, client, clock, start_kubelet, eventually
):
    await start_kubelet()
    await client.delete("nodes", "n1")
    before = len(api.requests)
    await eventually(lambda: api.requests[before:].count("GET /api/v1/nodes/n1") == 3, step_s=1)
    assert not api.all("nodes")
    await start_kubelet()
    assert api.all("nodes")


async def test_pods_keep_running_while_the_api_server_fails(api, client, runtime, start_kubelet, eventually):
    """The container is restarted at once, and its status is written later."""
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: "running" in state_of(api))
    api.fail("PATCH /api/v1/namespaces/default/pods/shop/status", service_unavailable("no leader"), 5)
    runtime.exit("web", 1)
    await eventually(lambda: runtime.find("web").attempt == 1 and runtime.find("web").state == "running")
    assert api.one("pods", "shop")["status"]["containerStatuses"][0]["restartCount"] == 0
    await eventually(lambda: api.one("pods", "shop")["status"]["containerStatuses"][0]["restartCount"] == 1)


async def test_conditions_lose_their_reasons_although_responses_are_lost(
    api, client, runtime, start_kubelet, eventually, monkeypatch
):
    await start_kubelet()
    send = api.request

    async def lose_response(method: str, path: str, **more: Any) -> Any:
        response = await send(method, path, **more)
        if path.endswith("shop/status") and not ready_condition(api).get("status") == "True":
            raise ServerUnreachableError("connection reset by peer")
        return response

    monkeypatch.setattr(api, "request", lose_response)
    await client.create("pods", bound_pod(container={"image": "wbe:1"}))
    await eventually(lambda: ready_condition(api).get("reason") == "ContainersNotReady")
    runtime.registry.add("wbe:1")
    await eventually(lambda: ready_condition(api)["status"] == "True", step_s=1)
    assert not ready_condition(api).keys() & {"reason", "message"}


@pytest.mark.logs_errors("default/shop: the webhook is not ready")
async def test_a_status_that_was_forbidden_for_a_moment_is_written_later(api, client, start_kubelet, eventually):
    api.fail("/pods/shop/status", StatusError(403, "Forbidden", "the webhook is not ready"), times=20)
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: ready_condition(api).get("status") == "True", step_s=1)


async def test_a_pod_that_others_have_set_to_not_ready_is_ready_again(api, client, start_kubelet, eventually):
    """Controllers do this when the kubelet cannot reach the API server for a while."""
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: ready_condition(api).get("status") == "True")
    await client.patch_status(
        "pods", "shop", {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}, "default"
    )
    await eventually(lambda: ready_condition(api)["status"] == "True", step_s=0.1)


async def test_containers_that_disappear_without_an_event_are_started_again(
    api, client, runtime, start_kubelet, eventually
):
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: "running" in state_of(api))
    runtime.sandboxes, runtime.containers = {}, {}
    await eventually(lambda: runtime.running() == ["web"], step_s=1)
    await eventually(lambda: api.one("pods", "shop")["status"]["containerStatuses"][0]["restartCount"] == 1)


@pytest.mark.parametrize("change", POD_CHANGES, ids=str)
async def test_the_kubelet_repairs_the_status_of_its_pods(api, client, start_kubelet, eventually, change):
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: ready_condition(api).get("status") == "True")
    before = summarize(api.one("pods", "shop"))
    await client.patch_status("pods", "shop", {"status": change}, "default")
    await eventually(lambda: summarize(api.one("pods", "shop")) == before)


@pytest.mark.parametrize("change", [*NODE_CHANGES, {"allocatable": {"cpu": "1000"}}], ids=str)
async def test_the_kubelet_repairs_the_status_of_its_node(api, client, clock, start_kubelet, eventually, change):
    await start_kubelet()
    before, began_s = summarize(api.one("nodes", "n1", "")), clock.monotonic_s()
    await client.patch_status("nodes", "n1", {"status": change})
    await eventually(lambda: summarize(api.one("nodes", "n1", "")) == before, step_s=1.0)
    assert clock.monotonic_s() - began_s < 20, "it waited for the periodic report"


async def test_a_bug_in_the_tasks_of_a_pod_does_not_end_the_kubelet(
    api, client, start_kubelet, eventually, monkeypatch
):
    monkeypatch.setattr(pod_worker, "INITIAL_BACKOFF_S", 0.0)
    report = Mock()
    monkeypatch.setattr("kvcluster.support.concurrency.tasks.report_bug", report)
    await start_kubelet()
    with monkeypatch.context() as patch:
        patch.setattr(pod_worker.PodWorker, "_run", AsyncMock(side_effect=KeyError("planted")))
        await client.create("pods", bound_pod())
        await eventually(lambda: report.call_count >= 2)
    await eventually(lambda: "running" in state_of(api))
