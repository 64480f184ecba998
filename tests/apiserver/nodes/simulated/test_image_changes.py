"""The image in a container's status, and what a change of the image does. The source is kubelet 1.34.3."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from tests.helpers.builders import container, pod

pytestmark = pytest.mark.kube(nodes=1, time="manual")

BUSYBOX, WEB = "docker.io/library/busybox:1", "docker.io/library/web:1"


def sleeper(name: str, restart_policy: str = "Always", **fields: Any) -> Object:
    fields = {"command": ["sleep", "infinity"], **fields}
    return pod(name, restartPolicy=restart_policy, containers=[container(image="busybox:1", **fields)])


def read_status(kube: LocalCluster, name: str) -> Object:
    return kube.get(f"pod/{name}")["status"]["containerStatuses"][0]


def set_image(kube: LocalCluster, name: str, image: str) -> None:
    kube.patch(f"pod/{name}", [{"op": "replace", "path": "/spec/containers/0/image", "value": image}])


def test_only_a_container_that_exists_has_the_full_name_of_its_image(kube: LocalCluster):
    kube.apply([sleeper("started"), sleeper("waiting", envFrom=[{"configMapRef": {"name": "absent"}}])])
    kube.advance(5)
    before = read_status(kube, "started")
    assert (before["image"], read_status(kube, "waiting")["image"]) == (BUSYBOX, "busybox:1")

    kube.restore(kube.snapshot())
    kube.patch("pod/started", {"spec": {"activeDeadlineSeconds": 3600}})
    kube.advance(5)
    assert read_status(kube, "started") == before


def test_a_new_image_restarts_a_container_under_each_policy(kube: LocalCluster):
    changes = {
        "always": ("Always", "web:1", WEB),
        "on-failure": ("OnFailure", "web:1", WEB),
        "never": ("Never", "web:1", WEB),
        "other-spelling": ("Always", BUSYBOX, BUSYBOX),
    }
    kube.pods().handle_term(exit_code=0)
    kube.apply([sleeper(name, policy) for name, (policy, _, _) in changes.items()])
    kube.advance(5)
    old_id = read_status(kube, "always")["imageID"]

    for name, (_, image, _) in changes.items():
        set_image(kube, name, image)
    kube.advance(5)

    for name, (_, _, reported_image) in changes.items():
        status = read_status(kube, name)
        assert (status["image"], status["restartCount"], status["ready"]) == (reported_image, 1, True), name
        assert (status["imageID"] == old_id) == (reported_image == BUSYBOX), name


def test_the_old_container_keeps_its_image_until_it_is_replaced(kube: LocalCluster):
    kube.apply(sleeper("p", lifecycle={"preStop": {"sleep": {"seconds": 20}}}))
    kube.advance(5)
    before = read_status(kube, "p")
    set_image(kube, "p", "web:1")
    kube.advance(10)
    assert read_status(kube, "p") == before
    kube.advance(15)
    assert read_status(kube, "p")["image"] == WEB


def test_a_new_image_that_cannot_be_pulled_stops_the_container(kube: LocalCluster):
    kube.apply([sleeper("server", command=["sleep", "36000"]), sleeper("task", "Never")])
    kube.advance(5)
    set_image(kube, "server", "busybox:does-not-exist")
    set_image(kube, "task", "busybox:does-not-exist")
    kube.advance(5)
    assert read_status(kube, "server")["state"]["waiting"]["reason"] == "ImagePullBackOff"
    assert kube.get("pod/task")["status"]["phase"] == "Failed"

    set_image(kube, "server", "web:1")
    kube.advance(1)
    assert read_status(kube, "server")["ready"]


def test_a_container_that_may_not_start_again_stays_terminated_after_a_failed_pull(kube: LocalCluster):
    manifest = sleeper("p", "Never")
    manifest["spec"]["containers"].append(container("other", "nginx"))
    kube.apply(manifest)
    kube.advance(5)
    set_image(kube, "p", "busybox:does-not-exist")
    kube.advance(5)
    assert list(read_status(kube, "p")["state"]) == ["terminated"]


def test_a_running_server_does_not_complete_as_its_new_image_would(kube: LocalCluster):
    policies = {"never": "Never", "on-failure": "OnFailure"}
    server = container(image="nginx:1")
    kube.apply([pod(name, restartPolicy=policy, containers=[server]) for name, policy in policies.items()])
    kube.advance(5)
    for name in policies:
        set_image(kube, name, "nosuch:2")
    kube.advance(5)
    assert kube.get("pod/never")["status"]["phase"] == "Failed"
    assert read_status(kube, "on-failure")["state"]["waiting"]["reason"] == "ImagePullBackOff"


def test_a_new_image_does_not_wait_for_the_backoff_of_the_old_one(kube: LocalCluster):
    kube.apply(sleeper("p", command=["false"]))
    kube.advance(80)  # The next restart is 80 s after the fourth one, at 150 s.
    kube.patch("pod/p", {"spec": {"activeDeadlineSeconds": 3600}})
    kube.advance(2)
    assert read_status(kube, "p")["restartCount"] == 4
    set_image(kube, "p", "web:1")
    kube.advance(2)
    assert read_status(kube, "p")["restartCount"] == 5


def test_a_rule_delays_the_pull_of_a_new_image_too(kube: LocalCluster):
    kube.apply(sleeper("p"))
    kube.advance(5)
    kube.pods(container="c").slow_start(seconds=30)
    set_image(kube, "p", "web:1")
    kube.advance(20)
    assert not read_status(kube, "p")["ready"]
    kube.advance(15)
    assert read_status(kube, "p")["image"] == WEB


def test_a_container_that_never_restarts_is_not_terminated_while_its_new_image_is_pulled(kube: LocalCluster):
    """The API server would reject every later status."""
    kube.apply(sleeper("p", "Never"))
    kube.advance(5)
    kube.pods(container="c").slow_start(seconds=30)
    set_image(kube, "p", "web:1")
    kube.advance(20)
    assert list(read_status(kube, "p")["state"]) == ["running"]
    kube.advance(15)
    status = read_status(kube, "p")
    assert (status["image"], status["restartCount"], status["ready"]) == (WEB, 1, True)


@pytest.mark.kube(nodes=1, time="manual", delays="realistic")
def test_a_restore_keeps_a_change_of_the_image(kube: LocalCluster):
    kube.apply([sleeper("changed"), sleeper("unchanged")])
    kube.advance(5)
    set_image(kube, "changed", "web:1")
    kube.restore(kube.snapshot())
    kube.advance(10)
    statuses = [read_status(kube, name) for name in ("changed", "unchanged")]
    assert [(status["image"], status["restartCount"]) for status in statuses] == [(WEB, 1), (BUSYBOX, 0)]
