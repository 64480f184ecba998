"""What the kubelets of the served versions do differently before a pod's first container. It was read from their source."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from apiserver.objects.meta import Object
from tests.helpers.builders import config_map, container, pod

MOUNTING = [container("c", "nginx", volumeMounts=[{"name": "files", "mountPath": "/files"}])]
SETTINGS = [{"name": "files", "configMap": {"name": "settings"}}]
INTEGRATION = pytest.mark.integration


def read_sandbox_condition(kube: LocalCluster) -> Object:
    conditions = kube.get("pod/p")["status"]["conditions"]
    return next(condition for condition in conditions if condition["type"] == "PodReadyToStartContainers")


@pytest.mark.parametrize(("version", "says_why"), [pytest.param("1.36", False, marks=INTEGRATION), ("1.37", True)])
def test_a_false_sandbox_condition_says_why_since_1_37(version: str, says_why: bool):
    def check(status: str, message: str = "") -> None:
        kube.advance(1)
        condition = read_sandbox_condition(kube)
        why = ("PodSandboxNotReady", message) if message and says_why else (None, None)
        assert (condition["status"], condition.get("reason"), condition.get("message")) == (status, *why)

    with LocalCluster(version=version, time="manual", nodes=1) as kube:
        kube.create(pod(containers=MOUNTING, volumes=SETTINGS, restartPolicy="Never"))
        check("False", "no pod sandbox exists")
        kube.create(config_map("settings"))
        check("True")
        kube.pods().finish()
        check("False", "pod sandbox is not ready")


@pytest.mark.parametrize(("version", "status"), [pytest.param("1.35", "False", marks=INTEGRATION), ("1.36", "True")])
def test_the_sandbox_condition_is_true_during_a_pull_since_1_36(version: str, status: str):
    with LocalCluster(version=version, time="manual", nodes=1, delays="realistic") as kube:
        kube.create(config_map("settings"))
        with kube.pods(container="c").hold():
            kube.create(pod(containers=MOUNTING, volumes=SETTINGS))
            kube.advance(10)
            during_pull = read_sandbox_condition(kube)
            assert during_pull["status"] == status
            assert "podIP" not in kube.get("pod/p")["status"]

            # The simulation resumes from this status, which has no address.
            kube.node("node-0").fail()
            kube.advance(5)
            kube.node("node-0").recover()
            kube.advance(5)
            assert read_sandbox_condition(kube) == during_pull
        kube.advance(5)
        running = kube.get("pod/p")["status"]
        assert running["phase"] == "Running" and running["podIP"]


@pytest.mark.parametrize(
    ("version", "gates", "phase"),
    [
        ("1.37", {}, "Pending"),
        pytest.param("1.34", {}, "Pending", marks=INTEGRATION),
        pytest.param("1.35", {"GitRepoVolumeDriver": True}, "Running", marks=INTEGRATION),
    ],
)
def test_a_git_repo_volume_mounts_only_with_its_gate(version: str, gates: dict[str, bool], phase: str):
    with LocalCluster(version=version, feature_gates=gates, time="manual", nodes=1) as kube:
        volume = {"name": "files", "gitRepo": {"repository": "https://example.com/site.git"}}
        kube.create(pod(containers=MOUNTING, volumes=[volume]))
        kube.advance(1)
        assert kube.get("pod/p")["status"]["phase"] == phase
        failures = [event["message"] for event in kube.events("pod/p") if event["reason"] == "FailedMount"]
        assert any("git-repo volume plugin has been disabled" in message for message in failures) == (
            phase == "Pending"
        )


@pytest.mark.parametrize(
    ("version", "expected"), [pytest.param("1.36", {"nginx", "nosuch"}, marks=INTEGRATION), ("1.37", {"nosuch"})]
)
def test_only_a_failed_pull_warns_of_a_missing_secret_since_1_37(version: str, expected: set[str]):
    with LocalCluster(version=version, time="manual", nodes=1) as kube:
        for image in "nginx", "nosuch":
            kube.create(pod(image, containers=[container("c", image)], imagePullSecrets=[{"name": "absent"}]))
        kube.advance(5)
        warnings = [event for event in kube.list("events") if event["reason"] == "FailedToRetrieveImagePullSecret"]
        assert {event["involvedObject"]["name"] for event in warnings} == expected
