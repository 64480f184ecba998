"""Fields of a pod that decide whether it starts and keeps running. The source is kubelet 1.34.3."""

from __future__ import annotations

import json
import urllib.request
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from tests.helpers.builders import config_map, container, pod, pvc
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.kube(nodes=1, time="manual")

MISSING = [{"name": "v", "configMap": {"name": "absent"}}]
MOUNT = {"volumeMounts": [{"name": "v", "mountPath": "/v"}]}
DEVICE = {"volumeDevices": [{"name": "v", "devicePath": "/dev/v"}]}


def read_states(kube: LocalCluster, field: str = "containerStatuses") -> dict[str, str]:
    """Returns "running", or the reason of the state, for the first container of each pod."""
    states = {}
    for listed in kube.list("pods"):
        ((state, details),) = listed["status"][field][0]["state"].items()
        states[listed["metadata"]["name"]] = details.get("reason", state)
    return states


def list_warnings(kube: LocalCluster, name: str) -> str:
    return " ".join(event["message"] for event in kube.events(f"pod/{name}") if event["type"] == "Warning")


def test_only_volumes_that_a_container_uses_are_set_up(kube: LocalCluster):
    kube.apply(pod("unused", volumes=MISSING))
    kube.apply(pod("mounted", volumes=MISSING, containers=[container(**MOUNT)]))
    kube.apply(pod("by-init", volumes=MISSING, initContainers=[container("init", **MOUNT)]))
    kube.advance(5)
    assert read_states(kube) == {"unused": "running", "mounted": "ContainerCreating", "by-init": "PodInitializing"}


def test_an_ephemeral_container_waits_for_a_volume_that_was_unused(kube: LocalCluster):
    mounted = container(volumeMounts=[{"name": "old", "mountPath": "/old"}])
    volumes = [*MISSING, {"name": "old", "configMap": {"name": "old"}}]
    kube.apply([config_map("old"), pod(containers=[mounted], volumes=volumes)])
    kube.advance(5)
    kube.delete("configmap/old")  # Its volume stays mounted.
    url = f"{kube.url}/api/v1/namespaces/default/pods/p/ephemeralcontainers"
    patch = json.dumps({"spec": {"ephemeralContainers": [container("debugger", **MOUNT)]}}).encode()
    headers = {"Content-Type": "application/merge-patch+json"}
    urllib.request.urlopen(urllib.request.Request(url, patch, headers, method="PATCH"), timeout=WAIT_S).close()
    kube.advance(5)
    assert read_states(kube) == {"p": "running"}
    assert read_states(kube, "ephemeralContainerStatuses") == {"p": "ContainerCreating"}

    kube.apply(config_map("absent"))
    kube.advance(5)
    assert read_states(kube, "ephemeralContainerStatuses") == {"p": "running"}


def test_the_mode_of_a_volume_must_fit_its_use(kube: LocalCluster):
    for mode in ("Block", "Filesystem"):
        for use, fields in {"mount": MOUNT, "device": DEVICE}.items():
            name = f"{mode.lower()}-{use}"
            volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": name}}]
            kube.apply([pvc(name, volumeMode=mode), pod(name, containers=[container(**fields)], volumes=volumes)])
    kube.advance(5)
    running = {name for name, state in read_states(kube).items() if state == "running"}
    assert running == {"block-device", "filesystem-mount"}
    assert "volume v has volumeMode Block, but is specified in volumeMounts" in list_warnings(kube, "block-mount")


def test_nothing_starts_within_a_tiny_memory_limit(kube: LocalCluster):
    def limited(memory: str) -> Object:
        return container(resources={"limits": {"memory": memory}})

    for name, limit in {"typo": "128m", "tiny": "2Mi", "small": "4Mi", "zero": "0"}.items():
        kube.apply(pod(name, containers=[limited(limit)]))
    kube.apply(pod("with-neighbor", restartPolicy="Never", containers=[limited("128m"), container("other", "nginx")]))
    kube.advance(5)
    assert read_states(kube) == {
        "typo": "ContainerCreating",
        "tiny": "ContainerCreating",
        "small": "running",
        "zero": "running",
        "with-neighbor": "StartError",
    }
    assert "memory limit too low?" in list_warnings(kube, "typo")


def test_a_program_that_reads_an_open_stdin_keeps_running(kube: LocalCluster):
    waiting: dict[str, dict[str, Any]] = {
        "cat": {"command": ["cat"], "tty": True},
        "shell": {"command": ["sh"], "stdin": True},
        "default-shell": {"stdin": True, "tty": True},
        "read": {"command": ["sh", "-c", "read line; exit 1"], "stdin": True},
    }
    exiting: dict[str, dict[str, Any]] = {
        "closed": {"command": ["cat"]},
        "echo": {"command": ["sh", "-c", "echo a"], "stdin": True, "tty": True},
        "pipe": {"command": ["sh", "-c", "echo a | cat"], "stdin": True},
        "redirected": {"command": ["sh", "-c", "cat </dev/null"], "stdin": True},
    }
    for name, fields in (waiting | exiting).items():
        kube.apply(pod(name, restartPolicy="Never", containers=[container(image="busybox", **fields)]))
    kube.advance(30)
    assert read_states(kube) == dict.fromkeys(waiting, "running") | dict.fromkeys(exiting, "Completed")


def test_a_known_root_image_does_not_start_with_run_as_non_root(kube: LocalCluster):
    non_root = {"runAsNonRoot": True}
    kube.apply(pod("root", securityContext=non_root, containers=[container(image="busybox")]))
    kube.apply(pod("with-user", securityContext={**non_root, "runAsUser": 1}, containers=[container(image="busybox")]))
    kube.apply(pod("unknown", securityContext=non_root, containers=[container(image="bitnami/nginx")]))
    kube.advance(5)
    assert read_states(kube) == {"root": "CreateContainerConfigError", "with-user": "running", "unknown": "running"}


@pytest.mark.kube(nodes=1, time="manual", delays="realistic")
def test_with_realistic_delays_a_backoff_shows_only_at_the_next_sync(kube: LocalCluster):
    kube.apply(pod("crashing", containers=[container(image="busybox", command=["sh", "-c", "sleep 1; exit 1"])]))
    kube.apply(pod("missing", containers=[container(image="busybox:does-not-exist")]))
    kube.advance(14)
    assert read_states(kube) == {"crashing": "Error", "missing": "ErrImagePull"}
    assert "Back-off restarting failed container" in list_warnings(kube, "crashing")
    kube.advance(10)
    assert read_states(kube) == {"crashing": "Error", "missing": "ImagePullBackOff"}
    kube.advance(15)
    assert read_states(kube)["crashing"] == "CrashLoopBackOff"


@pytest.mark.kube(nodes=1, time="auto", delays="realistic")
def test_an_automatic_clock_skips_the_wait_for_that_sync(kube: LocalCluster):
    kube.apply(pod("crashing", containers=[container(image="busybox", command=["false"])]))
    kube.apply(pod("missing", containers=[container(image="busybox:does-not-exist")]))
    kube.settle()
    assert read_states(kube)["crashing"] == "CrashLoopBackOff"
    assert "Error: ImagePullBackOff" in list_warnings(kube, "missing")
