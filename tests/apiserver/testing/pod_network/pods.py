"""Starts the pods of program.py, and lets them connect."""

import sys
from pathlib import Path

import pytest

from apiserver import LocalCluster, find_run_obstacle
from apiserver.testing.access import backend_of, thread_of
from tests.helpers.builders import container, pod, service
from tests.helpers.waiting import WAIT_S

PROGRAM = [sys.executable, "-I", "-S", str(Path(__file__).with_name("program.py"))]
PROBE = {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 100}
HANG_S = 0.3
"""The timeout of a connection that must hang. The report shows that it was dropped, and not only slow."""


@pytest.fixture
def kube():
    if obstacle := find_run_obstacle():
        pytest.skip(f"the host forbids user namespaces: {obstacle}")
    with LocalCluster(nodes=2, time="manual") as cluster:
        yield cluster


def start_server(kube, name: str = "web", *ports: str, app: str = "", node: str = "node-0", **fields) -> str:
    """Returns the pod's address."""
    kube.pods(name=name).run([*PROGRAM, "serve", *ports, "8080"], timeout_s=WAIT_S)
    main = container(readinessProbe=PROBE, **fields)
    kube.apply(pod(name, metadata={"labels": {"app": app or name}}, containers=[main], nodeName=node))
    return kube.wait(f"pod/{name}", "Ready", timeout_s=WAIT_S)["status"]["podIP"]


def start_client(kube, name: str = "client", **spec) -> str:
    kube.pods(name=name).run(["sleep", "1000"], timeout_s=WAIT_S)
    kube.apply(pod(name, metadata={"labels": {"app": name}}, nodeName="node-1", **spec))
    return kube.wait(f"pod/{name}", "Ready", timeout_s=WAIT_S)["status"]["podIP"]


def expose(kube, name: str = "web", target_port: int = 8080, app: str = "web", **spec) -> dict:
    ports = [{"name": each.lower(), "port": 80, "targetPort": target_port, "protocol": each} for each in ("TCP", "UDP")]
    kube.apply(service(name, *ports, selector={"app": app}, **spec))
    kube.settle(timeout_s=WAIT_S)
    return kube.get(f"service/{name}")


def ask(kube, host: str, port: int = 80, *, protocol="tcp", timeout_s=WAIT_S, size=1, client="client") -> str:
    command = [*PROGRAM, "ask", protocol, host, str(port), str(timeout_s), str(size)]
    return kube.exec(client, command, timeout_s=WAIT_S).stdout.strip()


def describe_failures(kube) -> str:
    return thread_of(kube).run(backend_of(kube).operators.attempts.describe)
