"""Real nodes deliver nothing that `can_connect` calls denied, also where this process relays the connection."""

import http.client
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from apiserver import LocalCluster
from tests.helpers.builders import container, network_policy, pod, service
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S

SERVER = [sys.executable, "-S", "-m", "http.server", "8080"]
HANG_S = 1


def responds(address: str, port: int, timeout_s: float) -> bool:
    connection = http.client.HTTPConnection(address, port, timeout=timeout_s)
    try:
        connection.request("GET", "/")
        return connection.getresponse().status == 200
    except TimeoutError:
        return False
    finally:
        connection.close()


def test_policies_and_source_ranges_apply_at_a_load_balancer_a_node_port_and_a_host_port():
    main = container(command=SERVER, readinessProbe={"tcpSocket": {"port": 8080}, "periodSeconds": 1})
    with LocalCluster(runtime="process") as kube:
        kube.apply(network_policy("sealed", "sealed", ingress=[]))
        entrances = {}
        for name, app, ranges in [("open", "web", []), ("office", "web", ["203.0.113.0/24"]), ("sealed", "sealed", [])]:
            ports = {"port": 80, "targetPort": 8080}
            kube.apply(
                service(name, ports, type="LoadBalancer", selector={"app": app}, loadBalancerSourceRanges=ranges)
            )
            found = kube.wait(
                f"service/{name}", lambda each: each["status"]["loadBalancer"].get("ingress"), timeout_s=WAIT_S
            )
            entrances[name] = found["status"]["loadBalancer"]["ingress"][0]["ip"], found["spec"]["ports"][0]["nodePort"]
        host_ports = dict(zip(("sealed", "web"), free_ports(2), strict=True))
        for app, host_port in host_ports.items():
            main["ports"] = [{"containerPort": 8080, "hostPort": host_port}]
            kube.apply(pod(app, metadata={"labels": {"app": app}}, containers=[main], terminationGracePeriodSeconds=0))
            kube.wait(f"pod/{app}", "Ready", timeout_s=WAIT_S)

        assert responds(*entrances["open"], WAIT_S)
        assert responds("127.0.0.1", host_ports["web"], WAIT_S)
        assert not responds("127.0.0.1", host_ports["sealed"], HANG_S)
        assert not responds(*entrances["office"], HANG_S)
        assert not responds(*entrances["sealed"], HANG_S)
        assert not responds("127.0.0.1", entrances["sealed"][1], HANG_S)


GREETER = """
import socket, sys
server = socket.create_server(("", 8080))
while True:
    with server.accept()[0] as client:
        client.sendall(sys.argv[1].encode())
"""


def read_greeting(address: tuple[str, int]) -> str:
    try:
        with socket.create_connection(address, timeout=3 * HANG_S) as connection:
            return connection.recv(100).decode()
    except TimeoutError:
        return "dropped"


def test_a_denied_pod_gets_no_connection_although_its_service_has_an_allowed_one():
    with LocalCluster(runtime="process") as kube:
        kube.apply(network_policy("sealed", "sealed", ingress=[]))
        for app in ("sealed", "web"):
            probe = {"tcpSocket": {"port": 8080}, "periodSeconds": 1}
            main = container(command=[sys.executable, "-S", "-c", GREETER, app], readinessProbe=probe)
            labels = {"app": app, "tier": "front"}
            kube.apply(pod(app, metadata={"labels": labels}, containers=[main], terminationGracePeriodSeconds=0))
            kube.wait(f"pod/{app}", "Ready", timeout_s=WAIT_S)
        kube.apply(service("mixed", {"port": 80, "targetPort": 8080}, type="LoadBalancer", selector={"tier": "front"}))
        found = kube.wait("service/mixed", lambda each: each["status"]["loadBalancer"].get("ingress"), timeout_s=WAIT_S)
        node_port = found["spec"]["ports"][0]["nodePort"]

        for host in (found["status"]["loadBalancer"]["ingress"][0]["ip"], "127.0.0.1"):
            greetings, deadline_s = set(), time.monotonic() + WAIT_S
            while "web" not in greetings and time.monotonic() < deadline_s:
                with ThreadPoolExecutor(30) as pool:
                    greetings |= {*pool.map(read_greeting, [(host, node_port)] * 30)}
            assert "sealed" not in greetings and {"web", "dropped"} <= greetings
