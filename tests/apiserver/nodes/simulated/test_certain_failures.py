"""A simulated container that would fail with any image does not become Ready."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from apiserver import LocalCluster
from apiserver.client import Object


def run(*command: str) -> Object:
    return {"exec": {"command": list(command)}}


CONTAINERS: dict[str, Object] = {
    "readiness": {"readinessProbe": run("/bin/false")},
    "slow-probe": {"readinessProbe": run("sleep", "5")},
    "probe-in-one-word": {"readinessProbe": run("cat /tmp/healthy")},
    "startup": {"startupProbe": run("sh", "-c", "exit 1")},
    "liveness": {"livenessProbe": run("false")},
    "post-start": {"lifecycle": {"postStart": run("false")}},
    "one-word": {"command": ["sleep 3600"]},
    "unknown-probe": {"readinessProbe": run("sh", "-c", "! pgrep backup")},
    "variable": {"readinessProbe": run("test", "$(MODE)", "=", "on"), "env": [{"name": "MODE", "value": "on"}]},
    "variable-from-field": {  # in a probe, the kubelet replaces such a reference by nothing
        "readinessProbe": run("test", "-n", "$(NAME)"),
        "env": [{"name": "NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
    },
    "argument-of-entrypoint": {"args": ["serve --all"]},
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    """Has a pod for each of CONTAINERS, which is a minute old."""
    with LocalCluster(time="manual", delays="realistic") as kube:
        for name, fields in CONTAINERS.items():
            spec = {"containers": [{"name": "c", "image": "app", **fields}]}
            kube.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
        kube.settle()
        kube.advance(60)
        yield kube


def was_ever_ready(kube: LocalCluster, name: str) -> bool:
    return re.search(r"conditions\[Ready\]: .* → True", str(kube.history(f"pod/{name}"))) is not None


def status_of(kube: LocalCluster, name: str) -> Object:
    return kube.wait(f"pod/{name}", "exists")["status"]["containerStatuses"][0]


@pytest.mark.parametrize(
    "name", ["readiness", "slow-probe", "probe-in-one-word", "startup", "post-start", "one-word", "variable-from-field"]
)
def test_the_pod_was_never_ready(cluster: LocalCluster, name: str) -> None:
    assert not was_ever_ready(cluster, name)


@pytest.mark.parametrize("name", ["startup", "liveness", "post-start", "one-word"])
def test_the_container_is_restarted(cluster: LocalCluster, name: str) -> None:
    assert status_of(cluster, name)["restartCount"] > 0


@pytest.mark.parametrize("name", ["unknown-probe", "variable", "argument-of-entrypoint"])
def test_a_container_that_may_work_is_ready(cluster: LocalCluster, name: str) -> None:
    assert was_ever_ready(cluster, name)
    assert status_of(cluster, name)["ready"]


def test_the_reasons_are_reported(cluster: LocalCluster) -> None:
    messages = [event["message"] for event in cluster.events("pod/readiness")]
    assert "Readiness probe failed: " in messages
    exited = status_of(cluster, "one-word")["lastState"]["terminated"]
    assert (exited["exitCode"], exited["reason"]) == (128, "StartError")
    assert exited["message"] == 'exec: "sleep 3600": executable file not found in $PATH'
