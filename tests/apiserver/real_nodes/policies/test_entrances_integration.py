"""Real nodes deliver nothing that `can_connect` calls denied, also where this process relays the connection."""

import http.client
import sys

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
