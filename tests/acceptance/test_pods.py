"""End-to-end tests of in-place pod resizing, sidecars and restart rules, with the fixture `kube`.

scripts/resizing.txt does the same with kubectl.
"""

from __future__ import annotations

import pytest
from kubernetes import client, config

from apiserver import LocalCluster

POD = """
apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec: {containers: [{name: web, image: nginx, resources: {requests: {cpu: "3"}}}]}
"""
JOB = """
apiVersion: batch/v1
kind: Job
metadata: {name: train}
spec:
  template:
    spec:
      restartPolicy: Never
      initContainers: [{name: mesh, image: envoy, restartPolicy: Always}]
      containers: [{name: worker, image: busybox, command: [sleep, "60"]}]
"""
RANKS = """
apiVersion: v1
kind: Pod
metadata: {name: ranks}
spec:
  restartPolicy: Never
  containers:
  - {name: leader, image: nginx}
  - name: worker
    image: busybox
    command: [sh, -c, sleep 600; exit 42]
    restartPolicy: Never
    restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [42]}}]
"""


def cpu_of(pod: dict) -> str:
    """What the container has now, whatever the spec says."""
    return pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"]


def restarts_of(pod: dict) -> list[int]:
    return [each["restartCount"] for each in pod["status"]["containerStatuses"]]


@pytest.mark.integration
def test_a_pod_grows_when_its_node_has_room(kube: LocalCluster) -> None:
    for name in ("small", "other"):
        kube.apply(POD.replace("NAME", name))
        kube.wait(f"pod/{name}", "Running")
    api = client.CoreV1Api(config.new_client_from_config(str(kube.kubeconfig_path)))
    wanted = {"spec": {"containers": [{"name": "web", "resources": {"requests": {"cpu": "6"}}}]}}
    api.patch_namespaced_pod_resize("small", "default", wanted)
    pod = kube.wait("pod/small", "PodResizePending")
    assert cpu_of(pod) == "3"
    kube.delete("pod/other")
    kube.wait("pod/small", lambda pod: cpu_of(pod) == "6")
    assert restarts_of(kube.get("pod/small")) == [0]


@pytest.mark.integration
@pytest.mark.kube(time="auto")
def test_a_job_is_complete_although_its_sidecar_runs(kube: LocalCluster) -> None:
    kube.apply(JOB)
    kube.wait("job/train", "Complete")
    (pod,) = kube.list("pods")
    assert pod["status"]["phase"] == "Succeeded"


@pytest.mark.kube(time="manual")
def test_all_ranks_start_again_if_one_fails(kube: LocalCluster) -> None:
    kube.apply(RANKS)
    before = kube.wait("pod/ranks", "Running")
    assert restarts_of(before) == [0, 0]
    kube.advance(minutes=11)
    after = kube.get("pod/ranks")
    assert restarts_of(after) == [1, 1] and after["metadata"]["uid"] == before["metadata"]["uid"]
