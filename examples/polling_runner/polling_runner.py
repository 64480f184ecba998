"""Runs a container as a Kubernetes Job, polls its pod, and returns its log."""

from __future__ import annotations

import time

from kubernetes import client

POLL_S = 0.02
STARTING = ("ContainerCreating", "PodInitializing")


def run(api: client.ApiClient, name: str, command: list[str], setup: list[str] | None = None) -> str:
    """Runs `command`, after `setup` in an init container. Returns its log, or raises RuntimeError if it fails."""
    spec = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "busybox", "command": command}]}
    if setup:
        spec["initContainers"] = [{"name": "setup", "image": "busybox", "command": setup}]
    job = {"metadata": {"name": name}, "spec": {"backoffLimit": 0, "template": {"spec": spec}}}
    client.BatchV1Api(api).create_namespaced_job("default", job)

    core = client.CoreV1Api(api)
    log = None
    while True:
        time.sleep(POLL_S)
        pods = core.list_namespaced_pod("default", label_selector=f"job-name={name}").items
        if not pods:
            continue
        pod = pods[0]
        check_health(pod)
        if log is None and pod.status.phase != "Pending":
            log = follow_log(core, pod)
        if pod.status.phase == "Succeeded":
            return log


def check_health(pod: client.V1Pod) -> None:
    """Raises RuntimeError if the pod has failed, or cannot start."""
    if pod.status.phase == "Failed":
        raise RuntimeError("the pod has failed")
    for condition in pod.status.conditions or []:
        if condition.reason == "Unschedulable":
            raise RuntimeError(condition.message)
    for container in pod.status.container_statuses or []:
        waiting = container.state.waiting
        if waiting and waiting.reason not in STARTING:
            raise RuntimeError(f"the container cannot start: {waiting.reason}")


def follow_log(core: client.CoreV1Api, pod: client.V1Pod) -> str:
    """Returns the whole log. If the container still runs, this waits for its exit."""
    is_running = pod.status.phase == "Running"
    response = core.read_namespaced_pod_log(pod.metadata.name, "default", follow=is_running, _preload_content=False)
    if is_running:
        return "".join(line.decode() for line in response)
    return response.data.decode()
