"""Takes one cluster through the states of the table, and prints the fates that one enforcer gives in each, as JSON.

It must run in a network namespace of its own. There, a server of this process has the external IP of the Service.
"""

import asyncio
import json
import socket
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from apiserver import LocalCluster, StatusError
from apiserver.sandbox import netlink
from tests.apiserver.real_nodes.connections.table import expect
from tests.helpers.builders import container, network_policy, peer, pod, service
from tests.helpers.waiting import WAIT_S

PROGRAM = [sys.executable, "-I", "-S", str(Path(__file__).with_name("program.py"))]
EXTERNAL_IP, HOST_PORT = "198.51.100.7", 8088
SILENCE_S, LONG_SILENCE_S = 0.5, 4.0
"""A busy host only causes another attempt. The long one outlasts ARP, after which Linux reports an unreachable host."""
TO_DNS = {"ports": [{"port": 53, "protocol": "UDP"}]}
NC_ERRORS = {"timed out": "silent", "refused": "refused", "bad address": "unknown"}


class Walk:
    def __init__(self, kube: LocalCluster, enforcer: str) -> None:
        self.kube, self.enforcer = kube, enforcer
        self.ends: dict[str, tuple[str, int]] = {}

    def install(self) -> None:
        kube = self.kube
        if self.enforcer == "run":
            kube.pods(name="server").run(PROGRAM, timeout_s=WAIT_S)
            kube.pods(name="client").run(["sleep", "1000"], timeout_s=WAIT_S)
        server = container(
            ports=[{"containerPort": 8080, "hostPort": HOST_PORT}],
            readinessProbe={"tcpSocket": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 100},
            lifecycle={"preStop": {"sleep": {"seconds": 900}}},
            command=PROGRAM,
        )
        ports = [{"name": name.lower(), "port": 80, "targetPort": 8080, "protocol": name} for name in ("TCP", "UDP")]
        labels = {"app": "server", "serves": "yes"}
        kube.apply([
            network_policy("rule", "server", ingress=[]),  # the pod starts under a policy
            service("web", *ports, selector=labels, type="LoadBalancer", externalIPs=[EXTERNAL_IP]),
            service("all", selector=labels, clusterIP="None"),
            pod("server", metadata={"labels": labels}, containers=[server],
                nodeName="node-0", terminationGracePeriodSeconds=900),
            pod("client", metadata={"labels": {"app": "client"}}, containers=[container(command=["sleep", "1000"])],
                nodeName="node-1", terminationGracePeriodSeconds=0),
        ])  # fmt: skip
        kube.wait("pod/client", "Ready", timeout_s=WAIT_S)
        web = kube.wait("service/web", lambda found: found["status"]["loadBalancer"].get("ingress"), timeout_s=WAIT_S)
        api = kube.get("endpointslice/kubernetes")
        self.node_port = web["spec"]["ports"][0]["nodePort"]
        self.ends = {
            "cluster IP": (web["spec"]["clusterIP"], 80),
            "headless": ("all.default.svc.cluster.local.", 8080),
            "external IP": (EXTERNAL_IP, 80),
            "load balancer": (web["status"]["loadBalancer"]["ingress"][0]["ip"], 80),
            "API": (api["endpoints"][0]["addresses"][0], *(p["port"] for p in api["ports"] if p["name"] == "https")),
            "UDP flow": (web["spec"]["clusterIP"], 80),
        }
        self.find_server()

    def find_server(self) -> None:
        status = self.kube.wait("pod/server", "Ready", timeout_s=WAIT_S)["status"]
        self.ends["pod"] = status["podIP"], 8080
        self.ends["node port"] = status["hostIP"], self.node_port
        self.ends["hostPort"] = status["hostIP"], HOST_PORT

    def enter_states(self) -> Iterator[str]:
        kube = self.kube
        kube.delete("networkpolicy/rule")
        yield "ready"

        address, port = self.ends["API"]
        to_api = {"to": [{"ipBlock": {"cidr": f"{address}/32"}}], "ports": [{"port": port}]}
        for state, app, rules in [
            ("ingress denied", "server", {"ingress": []}),
            ("ingress from the client", "server", {"ingress": [{"from": [peer("client")]}]}),
            ("egress denied", "client", {"egress": [TO_DNS]}),
            (
                "egress to the server",
                "client",
                {"egress": [TO_DNS, {"to": [peer("server")], "ports": [{"port": 8080}]}]},
            ),
            ("egress to the API server", "client", {"egress": [TO_DNS, to_api]}),
        ]:
            kube.apply(network_policy("rule", app, **rules))
            yield state
        kube.delete("networkpolicy/rule")

        kube.patch("service/web", {"spec": {"loadBalancerSourceRanges": ["203.0.113.0/24"]}})
        yield "other source ranges"
        kube.patch("service/web", {"spec": {"loadBalancerSourceRanges": None}})
        kube.patch("pod/server", {"metadata": {"labels": {"serves": "no"}}})
        yield "no endpoints"
        kube.apply(network_policy("rule", "client", egress=[TO_DNS]))
        yield "no endpoints, egress denied"
        kube.delete("networkpolicy/rule")
        kube.patch("pod/server", {"metadata": {"labels": {"serves": "yes"}}})
        yield "ready again"

        kube.node("node-0").fail()
        yield "failed node"
        kube.node("node-0").recover()
        if self.enforcer == "real":
            outdated = None, self.ends["pod"][0]
            kube.wait("pod/server", lambda found: found["status"].get("podIP") not in outdated, timeout_s=WAIT_S)
        else:
            kube.advance(20)
        self.find_server()
        yield "restarted"
        kube.apply(network_policy("rule", "server", ingress=[]))
        yield "restarted, ingress denied"
        kube.delete("networkpolicy/rule")

        kube.delete("pod/server", wait=False)
        yield "terminating"
        asyncio.run(delete_at_once(kube, "server"))
        yield "deleted"
        kube.delete("service/web")
        yield "deleted Service"

    def ask_can_connect(self, entrance: str) -> str:
        host, port = self.ends[entrance]
        try:
            verdict = self.kube.can_connect("pod/client", "service/all" if entrance == "headless" else host, port)
        except LookupError:
            return "unknown" if entrance == "headless" else "refused"
        return {"allowed": "open", "denied": "silent"}.get(verdict.outcome, verdict.reason)

    def ask_nc(self, entrance: str) -> str:
        host, port = self.ends[entrance]
        try:
            result = self.kube.exec("client", ["nc", "-zv", "-w", "1", host, str(port)], timeout_s=WAIT_S)
        except StatusError:
            return "assumed"
        if result.returncode == 0:
            return "open"
        return next((fate for words, fate in NC_ERRORS.items() if words in result.stderr), result.stderr)

    def try_entrances(self, entrances: list[str], timeout_s: float = SILENCE_S) -> dict[str, str]:
        if self.enforcer == "can_connect":
            return {entrance: self.ask_can_connect(entrance) for entrance in entrances}
        if self.enforcer == "simulated":
            return {entrance: self.ask_nc(entrance) for entrance in entrances}
        ends = json.dumps({entrance: (*self.ends[entrance], timeout_s) for entrance in entrances})
        return json.loads(self.kube.exec("client", [*PROGRAM, ends], timeout_s=WAIT_S).stdout)

    def observe(self, state: str) -> dict[str, str]:
        """Returns the fates once they are as expected, or else the last ones. Rules follow a change a moment later."""
        expected, deadline_s = expect(self.enforcer, state), time.monotonic() + WAIT_S
        while (fates := self.try_entrances([*expected])) != expected and time.monotonic() < deadline_s:
            time.sleep(0.05)
        if (self.enforcer, state) == ("real", "deleted") and fates == expected:
            self.ends["pod"] = "10.244.200.1", 8080  # the node has never seen this address
            fates |= self.try_entrances(["pod"], LONG_SILENCE_S)
        return fates


async def delete_at_once(kube: LocalCluster, name: str) -> None:
    async with kube.client() as client:
        await client.delete("pods", name, "default", grace_period_s=0)


def serve_outside(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as connection:
            connection.send(b"a host outside the cluster")


def main(enforcer: str) -> None:
    assert [name for _, name in socket.if_nameindex() if name.startswith(("eth", "en", "wl"))] == [], "not isolated"
    netlink.set_up("lo")
    netlink.add_address("lo", EXTERNAL_IP, 32)
    threading.Thread(target=serve_outside, args=(socket.create_server((EXTERNAL_IP, 80)),), daemon=True).start()

    options = {"runtime": "process"} if enforcer == "real" else {"time": "manual", "strict_simulation": False}
    observed = {}
    with LocalCluster(nodes=2, **options) as kube:
        walk = Walk(kube, enforcer)
        walk.install()
        for state in walk.enter_states():
            observed[state] = walk.observe(state)
            if observed[state] != expect(enforcer, state):
                break
    print(json.dumps(observed))


if __name__ == "__main__":
    main(sys.argv[1])
