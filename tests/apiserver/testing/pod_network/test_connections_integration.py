"""The processes of the rule `run` reach each other as on real nodes, and the report explains a failed connection."""

import os
import socket
import subprocess
import threading

import pytest

from apiserver import LocalCluster
from apiserver.sandbox.pod_link import NoLinkError
from apiserver.testing.pod_network import decisions, flows, network
from tests.apiserver.testing import replicas
from tests.apiserver.testing.pod_network.pods import (
    HANG_S,
    PROBE,
    PROGRAM,
    ask,
    describe_failures,
    expose,
    start_client,
    start_server,
)
from tests.apiserver.testing.pod_network.pods import kube as kube
from tests.helpers.builders import container, job, network_policy, peer, pod, service
from tests.helpers.processes import find_binary, kubectl_command
from tests.helpers.waiting import WAIT_S


def test_a_server_is_reached_at_every_entrance_and_sees_its_client(kube):
    web = start_server(kube, "web", "443", ports=[{"containerPort": 8080, "hostPort": 8088}])
    client, exposed = start_client(kube), expose(kube, type="LoadBalancer")
    expose(kube, "all", clusterIP="None")
    node = kube.get("pod/web")["status"]["hostIP"]
    balancer = kube.wait("service/web", lambda found: found["status"]["loadBalancer"].get("ingress"))
    entrances = [
        ("web", 80),
        ("web.default.svc.cluster.local", 80),
        ("all", 8080),
        (web, 443),
        (node, 8088),
        (node, exposed["spec"]["ports"][0]["nodePort"]),
        (balancer["status"]["loadBalancer"]["ingress"][0]["ip"], 80),
    ]
    for host, port in entrances:
        assert ask(kube, host, port) == f"web {client} 1", (host, port)
    assert ask(kube, "web", size=30_000_000) == f"web {client} 30000000"
    assert ask(kube, "web", protocol="udp", size=65_000) == f"web {client} 65000"
    assert ask(kube, "web.default", client="web").startswith("web "), "a pod reaches itself through its Service"
    assert describe_failures(kube) == ""


def test_each_failure_looks_as_in_kubernetes_and_has_its_cause_in_the_report(kube):
    start_server(kube)
    start_client(kube)
    kube.apply(pod("db", metadata={"labels": {"app": "db"}}))
    expose(kube, "typo", target_port=8081)
    expose(kube, "empty", app="nobody")
    expose(kube, "headless", app="nobody", clusterIP="None")
    expose(kube, "db", app="db")
    for host, protocol, result, line in [
        ("typo", "tcp", "ECONNREFUSED", "service/typo:80: nothing listens on port 8081/TCP of pod/web"),
        ("typo", "udp", "ECONNREFUSED", "service/typo:80/UDP: nothing listens on port 8081/UDP of pod/web"),
        ("empty", "tcp", "ECONNREFUSED", "service/empty:80: service/empty has no ready endpoint"),
        ("empty", "udp", "ECONNREFUSED", "service/empty:80/UDP: service/empty has no ready endpoint"),
        ("db", "tcp", "ECONNREFUSED", "service/db:80: pod/db is only simulated"),
        ("wbe", "tcp", "unknown", "the name wbe: the name is unknown"),
        ("headless", "tcp", "unknown", "the name headless: service/headless is headless, and has no ready endpoint"),
        ("198.51.100.7", "tcp", "ENETUNREACH", "198.51.100.7:80: no pod has the address"),
    ]:
        assert ask(kube, host, protocol=protocol) == result, host
        assert f"pod/client to {line}" in describe_failures(kube)
    assert len(describe_failures(kube).splitlines()) == 1 + 8
    assert ask(kube, "10.128.0.250", timeout_s=HANG_S) == "hangs"
    assert "10.128.0.250:80: no pod and no Service has the address" in describe_failures(kube)

    expose(kube, "wbe")
    expose(kube, "empty")
    assert ask(kube, "wbe").startswith("web ") and ask(kube, "empty").startswith("web ")
    assert "wbe" not in describe_failures(kube) and "service/empty:80: " not in describe_failures(kube)


def test_a_name_in_the_hosts_file_is_no_failed_lookup(kube):
    start_client(kube, hostAliases=[{"ip": "192.0.2.1", "hostnames": ["alias"]}])
    assert kube.exec("client", ["getent", "hosts", "client", "alias"], timeout_s=WAIT_S).returncode == 0
    assert describe_failures(kube) == ""


def test_policies_apply_to_each_new_connection(kube):
    start_server(kube)
    start_client(kube, dnsConfig={"options": [{"name": "timeout", "value": "1"}, {"name": "attempts", "value": "1"}]})
    address = expose(kube)["spec"]["clusterIP"]
    kube.apply(network_policy("friends", "web", ingress=[{"from": [peer("friend")]}]))
    assert ask(kube, address, timeout_s=HANG_S) == "hangs"
    assert "no ingress rule of the NetworkPolicy default/friends" in describe_failures(kube)
    kube.patch("pod/client", {"metadata": {"labels": {"app": "friend"}}})
    assert ask(kube, address).startswith("web ")

    version = [find_binary("kubectl"), "get", "--raw", "/version"]
    assert kube.exec("client", version, timeout_s=WAIT_S).returncode == 0
    kube.apply(network_policy("sealed", "friend", egress=[]))
    assert ask(kube, "web.default.svc.cluster.local.") == "unknown"
    assert ask(kube, kube.get("service/kubernetes")["spec"]["clusterIP"], 443, timeout_s=HANG_S) == "hangs"
    for destination in ("cluster DNS", "the API server"):
        assert f"to {destination}: no egress rule of the NetworkPolicy default/sealed" in describe_failures(kube)


def test_a_failed_node_is_silent(kube):
    web = start_server(kube)
    start_client(kube)
    kube.node("node-0").fail()
    assert ask(kube, web, 8080, timeout_s=HANG_S) == "hangs"
    assert "pod/web is on the failed node node-0" in describe_failures(kube)


def test_a_connection_keeps_its_endpoint_on_a_failed_node(kube, monkeypatch):
    start_server(kube, "lost", app="web")
    start_server(kube, "alive", app="web", node="node-1")
    start_client(kube)
    address = expose(kube)["spec"]["clusterIP"]
    choices = iter([(kube.get(f"pod/{name}")["status"]["podIP"], 8080) for name in ("lost", "alive", "alive")])
    monkeypatch.setattr(decisions.Decider, "_choose_endpoint", lambda *_: next(choices))
    kube.node("node-0").fail()
    assert ask(kube, address, timeout_s=1.5) == "hangs"  # the kernel repeats the SYN after a second
    assert "pod/lost is on the failed node node-0" in describe_failures(kube)


def test_an_abandoned_connection_to_a_failed_node_does_not_hide_a_later_success(kube):
    start_server(kube, "lost", app="web")
    start_client(kube)
    expose(kube)
    script = (
        "import socket; kept = socket.create_connection(('web', 80)); print(flush=True)\n"
        "input(); kept.send(b'x'); print(flush=True)\n"
        "input(); kept.send(b'y'); kept.close()"
    )
    command = [*kubectl_command(kube.kubeconfig_path), "exec", "-i", "client", "--", PROGRAM[0], "-S", "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as client:
        client.stdout.readline()
        kube.node("node-0").fail()
        client.stdin.write(b"\n")
        client.stdout.readline()
        start_server(kube, "alive", app="web", node="node-1")
        assert "pod/lost is on the failed node node-0" in describe_failures(kube)
        kube.patch("pod/lost", {"metadata": {"labels": {"app": "other"}}})
        kube.settle(timeout_s=WAIT_S)
        assert ask(kube, "web").startswith("alive ")
        client.communicate(b"\n", timeout=WAIT_S)
    assert describe_failures(kube) == ""


def test_one_port_of_a_client_may_serve_two_services_of_one_pod(kube):
    start_server(kube)
    start_client(kube)
    expose(kube)
    expose(kube, "other")
    script = (
        "import socket; s = socket.socket(type=socket.SOCK_DGRAM); hosts = 'web', 'other'\n"
        "for host in hosts: s.sendto(b'', (host, 80))\n"
        "print({s.recvfrom(99)[1][0] for _ in hosts} == set(map(socket.gethostbyname, hosts)))"
    )
    assert kube.exec("client", [PROGRAM[0], "-c", script], timeout_s=WAIT_S).stdout == "True\n"


def test_a_full_table_forgets_closed_connections(kube, monkeypatch):
    monkeypatch.setattr(flows, "MAX_FLOWS", 2)
    web = start_server(kube)
    start_client(kube)
    script = "import socket; kept = socket.create_connection(('%s', 8080)); kept.shutdown(1); print(kept.recv(3))"
    for _ in range(4):
        assert kube.exec("client", [PROGRAM[0], "-S", "-c", script % web], timeout_s=WAIT_S).stdout == "b'web'\n"


def test_a_routed_service_leads_to_the_server_of_the_test(kube):
    start_client(kube)
    kube.apply(service("payments"))
    with socket.create_server(("127.0.0.1", 0)) as server:

        def answer():
            with server.accept()[0] as connection:
                while connection.recv(10):
                    pass
                connection.sendall(b"the test")

        threading.Thread(target=answer, daemon=True).start()
        kube.route_service("default/payments", f"http://127.0.0.1:{server.getsockname()[1]}")
        assert ask(kube, "payments") == "the test"


def test_containers_share_the_network_of_their_pod(kube):
    kube.pods(container="proxy").run([*PROGRAM, "serve", "8080"], timeout_s=WAIT_S)
    kube.pods(container="main").run([*PROGRAM, "until", "localhost", "8080"], timeout_s=WAIT_S)
    sidecar = container("proxy", restartPolicy="Always")
    kube.apply(pod(restartPolicy="Never", initContainers=[sidecar], containers=[container("main")]))
    kube.wait("pod/p", "Succeeded", timeout_s=WAIT_S)
    assert kube.logs("p") == "p 127.0.0.1 1\n"


def test_a_waiting_job_lets_the_clock_start_its_server_but_not_pass_its_deadline(kube):
    expose(kube)
    kube.pods("job-name=work").run([*PROGRAM, "until", "web", "80"], timeout_s=WAIT_S)
    kube.pods(name="web").run([*PROGRAM, "serve", "8080"], timeout_s=WAIT_S)
    kube.pods(name="web").slow_start(1.5)
    kube.apply(job(backoffLimit=0, activeDeadlineSeconds=500))
    kube.apply(pod("web", metadata={"labels": {"app": "web"}}, containers=[container(readinessProbe=PROBE)]))
    kube.advance(600)
    assert kube.get("job/work")["status"]["succeeded"] == 1


def test_the_operator_reaches_a_pod_and_gets_the_containers_arguments(kube):
    start_server(kube)
    expose(kube)
    replicas.install(kube, containers=[{**replicas.build_containers("one")[0], "args": ["web", "80"]}])
    script = f'{" ".join(PROGRAM)} until "$@" && exec {" ".join(replicas.command())}'
    with kube.run_operator(["sh", "-c", script, "-", "{args}"], timeout_s=WAIT_S) as operator:
        assert f"web {kube.list('pods', label_selector='app=operator')[0]['status']['podIP']} 1" in operator.logs()


def test_a_sidecar_of_the_operator_reaches_the_api_server_through_the_network(kube):
    kube.pods(container="sidecar").run(["sleep", "1000"], timeout_s=WAIT_S)
    replicas.install(kube, containers=[*replicas.build_containers("one"), container("sidecar")])
    address = kube.get("service/kubernetes")["spec"]["clusterIP"]

    def connect(timeout_s: float) -> str:
        command = [*PROGRAM, "ask", "tcp", address, "443", str(timeout_s)]
        return kube.exec(name, command, container="sidecar", timeout_s=WAIT_S).stdout.strip()

    with kube.run_operator(replicas.command(), check_network_policies=False, timeout_s=WAIT_S) as operator:
        name = operator.pod
        assert connect(WAIT_S) in ("", "ECONNRESET")  # the server expects TLS
        operator.kill()
        assert connect(WAIT_S) in ("", "ECONNRESET")
        operator.restart()
        kube.apply(network_policy("deny", egress=[]))
        kube.settle(timeout_s=WAIT_S)
        assert connect(HANG_S) == "hangs"
        assert replicas.create_site(kube)["version"] == "one"


def test_without_veth_a_process_runs_and_the_report_says_why_it_is_alone(kube, monkeypatch):
    async def fail(*_):
        raise NoLinkError("this host has no veth")

    monkeypatch.setattr(network, "open_link", fail)
    web = start_server(kube)
    start_client(kube)
    assert ask(kube, web, 8080) == "ENETUNREACH"
    assert kube.exec("client", [find_binary("kubectl"), "get", "--raw", "/version"], timeout_s=WAIT_S).returncode == 0
    assert "because this host has no veth" in describe_failures(kube)


@pytest.mark.usefixtures("kube")  # for its check of the host
def test_a_reset_leaves_no_descriptor():
    def list_descriptors() -> list[str]:
        with os.scandir("/proc/self/fd") as entries:
            return sorted(os.readlink(entry).partition(":")[0] for entry in entries if os.path.lexists(entry))

    with LocalCluster(nodes=2, time="manual") as cluster:
        left = []
        for _ in range(2):  # the first round opens the ports of the cluster itself
            web = start_server(cluster)
            start_client(cluster)
            assert ask(cluster, web, 8080).startswith("web ")
            assert "net" in list_descriptors()
            cluster.reset()
            left.append(list_descriptors())
    assert "net" not in left[0] and left[0] == left[1]


def test_a_rule_for_one_port_of_the_api_server_gives_a_warning_and_keeps_the_connection(kube):
    start_client(kube)
    replicas.install(kube)
    kube.apply(network_policy("out", egress=[{"ports": [{"port": 443}]}]))
    version = [find_binary("kubectl"), "get", "--raw", "/version"]
    with pytest.warns(UserWarning, match="pod/client to connect to the API server only in some clusters"):
        assert kube.exec("client", version, timeout_s=WAIT_S).returncode == 0
    with pytest.warns(Warning, match="no rule has port 6443"), kube.run_operator(replicas.command(), timeout_s=WAIT_S):
        pass
