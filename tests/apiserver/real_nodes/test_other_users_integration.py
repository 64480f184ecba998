"""Pods of `--runtime process` can read their owner's files, so their ports on loopback serve only that user."""

import socket
import time
from contextlib import suppress

import pytest

from apiserver import LocalCluster
from tests.apiserver.real_nodes.markers import needs_nftables
from tests.helpers.other_user import disown_clients
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S

MANIFESTS = """
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: web
    image: python
    command: [python3, -m, http.server, "80"]
    ports: [{containerPort: 80, hostPort: %d}]
    readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: %d, targetPort: 80}]}
"""


def is_served(address: tuple[str, int]) -> bool:
    with suppress(ConnectionError), socket.create_connection(address, WAIT_S) as connection:
        connection.sendall(b"HEAD / HTTP/1.0\r\n\r\n")
        return connection.recv(4) == b"HTTP"
    return False


@needs_nftables
@pytest.mark.parametrize("insecure", [False, True])
def test_the_ports_of_pods_reject_other_users_unless_the_cluster_is_insecure(monkeypatch, caplog, insecure):
    host_port, port = free_ports(2)
    with LocalCluster(runtime="process", insecure=insecure) as kube:
        kube.apply(MANIFESTS % (host_port, port))
        service = kube.wait(
            "service/web", lambda one: bool(one["status"]["loadBalancer"].get("ingress")), timeout_s=WAIT_S
        )
        addresses = [
            ("127.0.0.1", host_port),
            ("127.0.0.1", service["spec"]["ports"][0]["nodePort"]),
            (service["status"]["loadBalancer"]["ingress"][0]["ip"], port),
        ]
        kube.wait("pod/web", "Ready", timeout_s=WAIT_S)
        deadline_s = time.monotonic() + WAIT_S
        while not all(map(is_served, addresses)):  # the proxy learns of the pod a moment later
            assert time.monotonic() < deadline_s
        with monkeypatch.context() as patch:
            disown_clients(patch)
            assert [is_served(address) for address in addresses] == [insecure] * 3
    assert ("--insecure admits all users" in caplog.text) != insecure
