"""The test of real nodes in `make test`: the pods of a Deployment are processes, which kubectl can reach."""

from __future__ import annotations

import shutil
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from apiserver import LocalCluster
from tests.apiserver.real_nodes.test_cluster_integration import MARK, WEB
from tests.helpers.processes import kubectl_command
from tests.helpers.waiting import WAIT_S


def find_servers() -> list[str]:
    """The command lines of all running web servers of these tests."""
    lines = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):  # the process has exited meanwhile
            lines.append(path.read_text())
    return [line for line in lines if MARK in line]


def allows_user_namespaces() -> bool:
    """Docker and Ubuntu do not by default. A pod then has no address of its own, and cannot listen on port 80."""
    if shutil.which("unshare") is None:
        return False
    return subprocess.run(["unshare", "--map-root-user", "--net", "true"], capture_output=True).returncode == 0


def test_the_processes_of_a_deployment_stop_with_the_cluster():
    if not allows_user_namespaces():
        pytest.skip("the host forbids user namespaces")
    with LocalCluster(nodes=2, runtime="process") as kube:
        kube.apply(WEB)
        kube.wait("deployment/web", "Available", timeout_s=WAIT_S)
        pods = kube.list("pods")
        assert {pod["spec"]["nodeName"] for pod in pods} == {"node-0", "node-1"}
        node_addresses = {node["status"]["addresses"][0]["address"] for node in kube.list("nodes")}
        assert len(node_addresses) == 2
        assert {pod["status"]["hostIP"] for pod in pods} == node_addresses
        command = kubectl_command(kube.kubeconfig_path)
        assert find_servers()
        read = "from urllib.request import urlopen; print(urlopen('http://{}').status)"
        for pod in pods:
            client = ["python3", "-c", read.format(pod["status"]["podIP"])]
            ran = subprocess.run(
                [*command, "exec", pods[0]["metadata"]["name"], "--", *client],
                capture_output=True,
                text=True,
                timeout=WAIT_S,
            )
            assert ran.stdout == "200\n", ran.stderr
        top = subprocess.run([*command, "top", "pods"], capture_output=True, text=True, timeout=WAIT_S)
        rows = [line.split() for line in top.stdout.splitlines()[1:]]
        assert [name for name, _, _ in rows] == [pod["metadata"]["name"] for pod in pods], top
        assert all(int(memory.removesuffix("Mi")) > 1 for _, _, memory in rows), top
        assert [node["metadata"]["name"] for node in kube.list("nodes.metrics.k8s.io")] == ["node-0", "node-1"]
    assert find_servers() == []
