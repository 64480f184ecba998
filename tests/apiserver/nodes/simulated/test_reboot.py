"""A simulated node reboots: its containers die, and its pods start again in new sandboxes."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.objects.meta import is_condition_true
from tests.helpers.builders import config_map, pod
from tests.helpers.repetitions import integration_after

pytestmark = pytest.mark.kube(nodes=2, time="manual")

SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}}


def shell(name: str, script: str = "sleep 36000", **fields: object) -> Object:
    return {"name": name, "image": "busybox:1", "command": ["sh", "-c", script], **fields}


def start(kube: LocalCluster, name: str = "web", node: str = "node-0", **spec: object) -> Object:
    kube.apply(pod(name, nodeName=node, **{"containers": [shell("main")], **spec}))
    kube.advance(30)
    return kube.get(f"pod/{name}")


def reboot(kube: LocalCluster) -> None:
    kube.node("node-0").reboot()
    kube.advance(30)


def summarize(kube: LocalCluster, name: str = "web") -> tuple[str, dict[str, tuple[str, int]]]:
    """Returns the phase of a pod, and the state or its reason and the restart count of each container."""
    status, containers = kube.get(f"pod/{name}")["status"], {}
    for container in (*status.get("initContainerStatuses", ()), *status["containerStatuses"]):
        ((state, details),) = container["state"].items()
        containers[container["name"]] = details.get("reason", state), container["restartCount"]
    return status["phase"], containers


def messages_of(kube: LocalCluster, reason: str) -> dict[str, str]:
    events = [event for event in kube.list("events") if event["reason"] == reason]
    return {event["involvedObject"]["name"]: event["message"] for event in events}


def boot_id(kube: LocalCluster) -> str:
    return kube.get("node/node-0")["status"]["nodeInfo"]["bootID"]


@pytest.mark.parametrize("delays", integration_after(1, ["fast", "realistic"]))
def test_a_pod_starts_again_in_a_new_sandbox(delays: str):
    with LocalCluster(nodes=2, time="manual", delays=delays) as kube:
        init = [shell("setup", "true"), shell("proxy", restartPolicy="Always")]
        before, remote = start(kube, initContainers=init), start(kube, "remote", "node-1")
        first_boot = boot_id(kube)
        kube.pods(name="web", container="main").write_log("from the first boot")
        reboot(kube)

        assert boot_id(kube) != first_boot
        assert messages_of(kube, "Rebooted") == {"node-0": f"Node node-0 has been rebooted, boot id: {boot_id(kube)}"}
        assert list(messages_of(kube, "SandboxChanged")) == ["web"]
        assert summarize(kube) == (
            "Running",
            {"setup": ("Completed", 1), "proxy": ("running", 1), "main": ("running", 1)},
        )
        after = kube.get("pod/web")
        last = after["status"]["containerStatuses"][0]["lastState"]["terminated"]
        assert (last["reason"], last["exitCode"]) == ("Unknown", 255)
        assert is_condition_true(after, "Ready")
        assert after["status"]["podIPs"] == [{"ip": after["status"]["podIP"]}] != before["status"]["podIPs"]
        assert after["status"]["startTime"] == before["status"]["startTime"]
        assert "from the first boot" in kube.logs("web", container="main", previous=True)
        assert "from the first boot" not in kube.logs("web", container="main")
        assert kube.get("pod/remote") == remote


def test_a_pod_is_not_ready_between_its_sandboxes(kube: LocalCluster):
    before = start(kube)
    reboot(kube)
    conditions = [
        {each["type"]: each for each in version["status"]["conditions"]} for version in (before, kube.get("pod/web"))
    ]
    changed = {type for type, condition in conditions[1].items() if condition != conditions[0][type]}
    assert changed == {"PodReadyToStartContainers", "Ready", "ContainersReady"}


@pytest.mark.parametrize("delays", integration_after(1, ["realistic", "observed"]))
def test_no_pod_is_ready_when_the_call_returns(delays: str):
    with LocalCluster(time="manual", delays=delays) as kube:
        start(kube)
        kube.node("node-0").reboot()
        assert summarize(kube) == ("Running", {"main": ("Unknown", 0)})
        assert not is_condition_true(kube.get("pod/web"), "Ready")


def test_the_restart_policy_decides_what_runs_again(kube: LocalCluster):
    sidecar = shell("proxy", restartPolicy="Always")
    start(kube, "never", restartPolicy="Never", initContainers=[sidecar])
    start(kube, "initializing", restartPolicy="Never", initContainers=[shell("setup")])
    start(kube, "on-failure", restartPolicy="OnFailure", containers=[shell("done", "true"), shell("main")])
    finished = start(kube, "finished", restartPolicy="OnFailure", containers=[shell("main", "true")])
    reboot(kube)
    assert summarize(kube, "never") == ("Failed", {"proxy": ("Unknown", 0), "main": ("Unknown", 0)})
    assert summarize(kube, "initializing") == ("Failed", {"setup": ("Unknown", 0), "main": ("PodInitializing", 0)})
    assert summarize(kube, "on-failure") == ("Running", {"done": ("Completed", 0), "main": ("running", 1)})
    assert kube.get("pod/finished") == finished
    assert list(messages_of(kube, "SandboxChanged")) == ["on-failure"]


@pytest.mark.integration
def test_pending_pods_go_on_and_terminating_pods_are_removed(kube: LocalCluster):
    needs_key = shell("main", envFrom=[{"secretRef": {"name": "key"}}])
    pending = start(kube, "pending", containers=[needs_key])
    start(kube, "on-host", hostNetwork=True)
    slow_stop = shell("main", lifecycle={"preStop": {"sleep": {"seconds": 900}}})
    start(kube, "terminating", containers=[slow_stop], terminationGracePeriodSeconds=1000)
    kube.delete("pod/terminating", wait=False)
    kube.advance(5)
    assert kube.get("pod/terminating") is not None
    reboot(kube)
    assert kube.get("pod/terminating") is None
    assert kube.get("pod/pending")["status"]["podIP"] != pending["status"]["podIP"]
    status = kube.get("pod/on-host")["status"]
    assert status["podIP"] == status["hostIP"]
    kube.apply(SECRET)
    kube.advance(5)
    assert summarize(kube, "pending") == ("Running", {"main": ("running", 0)})


@pytest.mark.integration
def test_volumes_are_mounted_again(kube: LocalCluster):
    kube.apply(SECRET)
    main = shell("main", volumeMounts=[{"name": "key", "mountPath": "/key"}])
    start(kube, containers=[main], volumes=[{"name": "key", "secret": {"secretName": "key"}}])
    kube.delete("secret/key")
    reboot(kube)
    assert summarize(kube) == ("Running", {"main": ("Unknown", 0)})
    assert 'secret "key" not found' in messages_of(kube, "FailedMount")["web"]
    kube.apply(SECRET)
    kube.advance(5)
    assert summarize(kube) == ("Running", {"main": ("running", 1)})


@pytest.mark.integration
def test_a_failed_node_comes_back_with_a_reboot(kube: LocalCluster):
    start(kube)
    start(kube, "job", restartPolicy="Never", containers=[shell("main", "sleep 60")])
    kube.node("node-0").fail()
    kube.advance(120)
    assert not is_condition_true(kube.get("node/node-0"), "Ready")
    reboot(kube)
    assert is_condition_true(kube.get("node/node-0"), "Ready")
    assert is_condition_true(kube.get("pod/web"), "Ready")
    assert summarize(kube) == ("Running", {"main": ("running", 1)})
    assert summarize(kube, "job") == ("Failed", {"main": ("Unknown", 0)})


@pytest.mark.parametrize("interruption", integration_after(1, ["restore", "partition"]))
def test_the_main_container_waits_for_all_init_containers_again(kube: LocalCluster, interruption: str):
    start(kube, initContainers=[shell("first", "sleep 10"), shell("second", "sleep 10")])
    kube.node("node-0").reboot()
    steps = []
    for seconds in (5, 10, 10, 10):
        if interruption == "restore":
            kube.restore(kube.snapshot())
        else:
            kube.node("node-0").fail()
            kube.node("node-0").recover()
        kube.advance(seconds)
        steps.append(list(summarize(kube)[1].values()))
    assert steps == [
        [("running", 1), ("Completed", 0), ("Unknown", 0)],
        [("Completed", 1), ("running", 1), ("Unknown", 0)],
        [("Completed", 1), ("Completed", 1), ("running", 1)],
        [("Completed", 1), ("Completed", 1), ("running", 1)],
    ]


def test_with_on_failure_no_status_shows_an_init_container_that_runs_again(kube: LocalCluster):
    start(kube, restartPolicy="OnFailure", initContainers=[shell("setup", "sleep 10")])
    kube.node("node-0").reboot()
    kube.advance(5)
    assert summarize(kube) == ("Running", {"setup": ("Completed", 0), "main": ("Unknown", 0)})
    kube.advance(10)
    assert summarize(kube) == ("Running", {"setup": ("Completed", 1), "main": ("running", 1)})


@pytest.mark.integration
def test_snapshots_keep_the_boot(kube: LocalCluster):
    start(kube)
    snapshots, boot_ids = [kube.snapshot()], [boot_id(kube)]
    for _ in range(2):
        reboot(kube)
        snapshots.append(kube.snapshot())
        boot_ids.append(boot_id(kube))
    assert len(set(boot_ids)) == 3
    for count, snapshot in enumerate(snapshots):
        kube.restore(snapshot)
        kube.advance(minutes=6)
        assert (boot_id(kube), summarize(kube)[1]) == (boot_ids[count], {"main": ("running", count)})


@pytest.mark.integration
def test_a_reboot_that_is_not_reported_yet_survives_a_restore(kube: LocalCluster):
    start(kube)
    first_boot = boot_id(kube)
    with kube.fail(verb="patch", user_agent="kubelet", status=503):
        kube.node("node-0").reboot(wait=False)
        kube.advance(30)
        assert (boot_id(kube), summarize(kube)[1]) == (first_boot, {"main": ("running", 0)})
        snapshot = kube.snapshot()
    kube.restore(snapshot)
    kube.advance(30)
    assert boot_id(kube) != first_boot
    assert summarize(kube) == ("Running", {"main": ("running", 1)})


def test_a_reboot_that_cannot_be_reported_raises(kube: LocalCluster):
    start(kube)
    with kube.fail(verb="patch", user_agent="kubelet", status=503):
        with pytest.raises(TimeoutError, match="node-0 has rebooted, but has not reported that"):
            kube.node("node-0").reboot(timeout_s=0)
        kube.advance(1)
    kube.advance(60)
    assert summarize(kube) == ("Running", {"main": ("running", 1)})


def test_a_removed_node_cannot_reboot(kube: LocalCluster):
    node = kube.node("node-0")
    node.remove()
    kube.settle()
    with pytest.raises(ValueError, match="node-0"):
        node.reboot()


def test_why_names_the_volume_that_is_missing_after_a_reboot(kube: LocalCluster):
    mounting = shell("c", volumeMounts=[{"name": "files", "mountPath": "/files"}])
    kube.apply(config_map("settings"))
    kube.apply(pod("p", containers=[mounting], volumes=[{"name": "files", "configMap": {"name": "settings"}}]))
    kube.advance(5)
    kube.delete("configmap/settings")
    kube.node("node-0").reboot()
    kube.advance(5)
    assert 'configmap "settings" not found' in kube.why("pod/p")
