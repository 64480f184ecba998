"""`slow_start` and `hold` for one container: a slow pull of its image.

The expected states follow from the source of kubelet 1.34.3, which writes a pod's status, and then pulls and starts its
containers one after the other (pkg/kubelet/kubelet.go and kuberuntime/kuberuntime_manager.go, both SyncPod).
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from urllib.request import Request, urlopen

import pytest

from apiserver import LocalCluster
from apiserver.errors import StatusError
from kvcluster.errors import UnusedFaultError
from tests.helpers.builders import container, pod
from tests.helpers.waiting import WAIT_S

INIT = container("init", "busybox", command=["sleep", "20"])
SIDECAR = container("side", "nginx", restartPolicy="Always")
MAIN = container("main", "nginx")


@pytest.fixture(scope="module", params=["fast", "realistic"])
def delays(request) -> str:
    return request.param


@pytest.fixture(scope="module")
def running(delays: str) -> Iterator[LocalCluster]:
    with LocalCluster(time="manual", nodes=1, delays=delays) as cluster:
        yield cluster


@pytest.fixture
def kube(running: LocalCluster) -> Iterator[LocalCluster]:
    yield running
    running.reset()


def launch(kube: LocalCluster, **spec: object) -> None:
    kube.create(pod(**{"nodeName": "node-0", "containers": [MAIN], **spec}))
    kube.advance(30)


def read_states(kube: LocalCluster) -> dict[str, str]:
    """Returns the reason of each container's state, or "running"."""
    status, states = kube.get("pod/p")["status"], {}
    for field in ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"):
        for each in status.get(field, ()):
            ((state, details),) = each["state"].items()
            states[each["name"]] = details.get("reason", state)
    return states


def list_true_conditions(kube: LocalCluster) -> set[str]:
    return {each["type"] for each in kube.get("pod/p")["status"]["conditions"] if each["status"] == "True"}


def list_pull_events(kube: LocalCluster, name: str) -> list[str]:
    events = [
        each for each in kube.list("events") if each["involvedObject"].get("fieldPath", "").endswith(f"{{{name}}}")
    ]
    return sorted(each["message"] for each in events if each["reason"].startswith("Pull") for _ in range(each["count"]))


def test_the_main_image_is_pulled_after_the_init_containers(kube):
    kube.pods(container="main").slow_start(600)
    launch(kube, initContainers=[INIT, SIDECAR])
    kube.advance(580)
    assert read_states(kube) == {"init": "Completed", "side": "running", "main": "PodInitializing"}
    assert kube.get("pod/p")["status"]["phase"] == "Pending"
    assert list_true_conditions(kube) == {"PodScheduled", "PodReadyToStartContainers", "Initialized"}
    assert list_pull_events(kube, "main") == ['Pulling image "nginx"']
    with pytest.raises(StatusError, match='container "main" in pod "p" is waiting to start: PodInitializing'):
        kube.logs("pod/p", container="main")
    assert kube.logs("pod/p", container="side").startswith("side started")

    kube.advance(20)
    assert "Ready" in list_true_conditions(kube)
    assert list_pull_events(kube, "main") == [
        'Pulling image "nginx"',
        'Successfully pulled image "nginx" in 10m0s (10m0s including waiting). Image size: 0 bytes.',
    ]


def test_a_held_sidecar_keeps_the_pod_from_being_initialized(kube):
    with kube.pods(container="side").hold():
        launch(kube, initContainers=[INIT, SIDECAR])
        assert read_states(kube) == {"init": "Completed", "side": "PodInitializing", "main": "PodInitializing"}
        assert "Initialized" not in list_true_conditions(kube)
    kube.advance(5)
    assert "Ready" in list_true_conditions(kube)


def test_containers_start_in_the_order_of_the_spec(kube, delays):
    with kube.pods(container="main").hold():
        launch(kube, containers=[container("z", "nginx"), MAIN, container("a", "nginx")])
        # A kubelet reports neither the first container nor the pod's address until it has handled all containers.
        first = "running" if delays == "fast" else "ContainerCreating"
        assert read_states(kube) == {"z": first, "main": "ContainerCreating", "a": "ContainerCreating"}
        assert ("podIP" in kube.get("pod/p")["status"]) == (delays == "fast")
        assert "PodReadyToStartContainers" in list_true_conditions(kube)
    kube.advance(5)
    started = {each["name"]: each["state"]["running"] for each in kube.get("pod/p")["status"]["containerStatuses"]}
    assert started["z"]["startedAt"] < started["main"]["startedAt"] == started["a"]["startedAt"]


def test_the_delays_of_several_containers_add_up(kube):
    for name in ("init", "main", "last"):
        kube.pods(container=name).slow_start(100)
    launch(kube, initContainers=[INIT], containers=[MAIN, container("last", "nginx")])
    kube.advance(285)
    assert read_states(kube)["last"] == "PodInitializing"
    kube.advance(15)
    assert "Ready" in list_true_conditions(kube)


def test_a_restart_finds_the_image_on_the_node(kube):
    kube.pods(container="main").slow_start(100)
    kube.pods().fail()
    launch(kube)
    kube.advance(80)
    (status,) = kube.get("pod/p")["status"]["containerStatuses"]
    assert (status["restartCount"], status["ready"]) == (1, True)


def test_a_slow_pull_can_fail(kube):
    with kube.pods(container="main").hold():
        launch(kube)
        kube.pods().image_pull_error()
    kube.advance(1)
    assert read_states(kube) == {"main": "ErrImagePull"}
    assert list_pull_events(kube, "main") == ['Pulling image "nginx"']


def test_a_newer_hold_for_the_pod_neither_ends_nor_extends_a_pull(kube):
    kube.pods(container="main").slow_start(60)
    launch(kube)
    rule = kube.pods().hold()
    kube.advance(5)
    assert read_states(kube) == {"main": "ContainerCreating"}
    kube.advance(60)
    assert read_states(kube) == {"main": "running"}
    with pytest.raises(UnusedFaultError, match="a new pod that would have started without it"):
        rule.end()


@pytest.mark.parametrize("is_pull_newer", [False, True])
def test_the_delay_of_a_pod_and_that_of_a_pull_add_up(kube, is_pull_newer):
    for selected in ("", "main") if is_pull_newer else ("main", ""):
        kube.pods(container=selected).slow_start(100)
    launch(kube, initContainers=[INIT])
    assert read_states(kube) == {"init": "PodInitializing", "main": "PodInitializing"}
    kube.advance(180)
    assert read_states(kube) == {"init": "Completed", "main": "PodInitializing"}
    kube.advance(20)
    assert read_states(kube)["main"] == "running"


def test_the_delay_of_a_pod_is_no_effect_of_a_rule_for_a_pull(kube):
    rule = kube.pods(container="main").slow_start(60)
    kube.pods().hold()
    launch(kube)
    with pytest.raises(UnusedFaultError, match="as far as the pull"):
        rule.end()


def test_a_delay_of_zero_spares_a_container_an_older_rule(kube):
    kube.pods(container="main").hold(optional=True)
    with kube.pods(container="main").slow_start(0):
        launch(kube)
        assert read_states(kube) == {"main": "running"}


def test_a_pull_goes_on_after_its_node_has_recovered(kube):
    with kube.pods(container="main").hold():
        launch(kube, initContainers=[INIT])
        kube.node("node-0").fail()
        kube.node("node-0").recover()
        kube.advance(5)
        assert read_states(kube) == {"init": "Completed", "main": "PodInitializing"}
    kube.advance(5)
    assert "Ready" in list_true_conditions(kube)


def test_an_ephemeral_container_can_be_held(kube):
    launch(kube)
    with kube.pods(container="debug").hold():
        debug = {"spec": {"ephemeralContainers": [container("debug", "busybox")]}}
        url = f"{kube.url}/api/v1/namespaces/default/pods/p/ephemeralcontainers"
        request = Request(
            url, json.dumps(debug).encode(), {"Content-Type": "application/merge-patch+json"}, method="PATCH"
        )
        urlopen(request, timeout=WAIT_S).close()
        kube.advance(5)
        assert read_states(kube) == {"main": "running", "debug": "ContainerCreating"}
    kube.advance(5)
    assert read_states(kube)["debug"] == "running"


def test_a_pod_can_be_deleted_during_a_pull(kube):
    kube.pods(container="main").hold()
    launch(kube, containers=[container("first", "nginx"), MAIN])
    kube.delete("pod/p", wait=False)
    kube.advance(5)
    assert kube.list("pods") == []


def test_a_deadline_ends_a_pull(kube):
    kube.pods(container="main").hold()
    launch(kube, activeDeadlineSeconds=20)
    assert kube.get("pod/p")["status"]["reason"] == "DeadlineExceeded"


def test_a_pull_that_never_begins_is_no_effect(kube):
    rule = kube.pods(container="main").slow_start(60)
    launch(kube, initContainers=[container("init", "busybox", command=["sleep", "infinity"])])
    with pytest.raises(UnusedFaultError, match="container main is waiting"):
        rule.end()


def test_a_readiness_probe_fails_while_a_new_image_is_pulled(kube: LocalCluster):
    """The old container has been killed, and a kubelet probes independently of the sync that waits for the pull."""
    launch(kube, containers=[MAIN | {"readinessProbe": {"httpGet": {"port": 80}}}])
    assert "Ready" in list_true_conditions(kube)
    with kube.pods(container="main").hold():
        kube.patch("pod/p", {"spec": {"containers": [{"name": "main", "image": "nginx:2"}]}})
        kube.advance(120)
        assert "Ready" not in list_true_conditions(kube)
    kube.advance(30)
    assert "Ready" in list_true_conditions(kube)
