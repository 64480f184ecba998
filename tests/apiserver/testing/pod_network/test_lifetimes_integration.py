"""How long the network of a pod, a flow and an endpoint last."""

import errno
import subprocess
import sys
import time

import pytest

from apiserver import LocalCluster, SimulationError
from apiserver.testing.access import backend_of, thread_of
from apiserver.testing.pod_network import flows, network
from apiserver.testing.pod_network.packets import TCP
from tests.apiserver.testing.pod_network.pods import PROBE, PROGRAM, ask, expose, start_client, start_server
from tests.apiserver.testing.pod_network.pods import kube as kube
from tests.helpers.builders import container, pod
from tests.helpers.waiting import WAIT_S

PYTHON = [*PROGRAM[:3], "-c"]
LATE_READER = """
import socket
listener, report, probe = (socket.create_server(("", port)) for port in (9000, 9001, 8080))
connection = listener.accept()[0]
report.accept()[0].sendall(str(len(connection.makefile("rb").read())).encode())
"""
SENDER = """
import socket, sys
connection = socket.create_connection((sys.argv[1], 9000))
connection.setblocking(False)
sent = 0
try:
    while True:
        sent += connection.send(bytes(65536))
except BlockingIOError:
    print(sent)
"""


def inspect(kube, read):
    async def call():
        return read(backend_of(kube).operators.network)

    return thread_of(kube).run(call)


def wait_until(is_done) -> None:
    deadline_s = time.monotonic() + WAIT_S
    while not is_done():
        assert time.monotonic() < deadline_s
        time.sleep(0.02)


def send_and_exit(kube) -> tuple[str, str]:
    """Returns the address of a server that has not read yet, and how much a finished pod has sent to it."""
    kube.pods(name="server").run([*PYTHON, LATE_READER], timeout_s=WAIT_S)
    kube.apply(pod("server", containers=[container(readinessProbe=PROBE)]))
    address = kube.wait("pod/server", "Ready", timeout_s=WAIT_S)["status"]["podIP"]
    kube.pods(name="job").run([*PYTHON, SENDER, address], timeout_s=WAIT_S)
    kube.apply(pod("job", restartPolicy="Never"))
    kube.wait("pod/job", "Succeeded", timeout_s=WAIT_S)
    return address, kube.logs("job").strip()


def test_what_a_pod_has_sent_before_its_exit_arrives(kube, monkeypatch):
    monkeypatch.setattr(network, "LINGER_S", WAIT_S)
    start_client(kube)
    address, sent = send_and_exit(kube)
    assert ask(kube, address, 9001, size=0) == sent
    wait_until(lambda: not inspect(kube, lambda found: len(found._lingering)))


def test_a_server_that_never_reads_does_not_keep_the_network_of_an_ended_pod(kube, monkeypatch):
    monkeypatch.setattr(network, "LINGER_S", 0.2)
    send_and_exit(kube)
    wait_until(lambda: not inspect(kube, lambda found: len(found._router.flows.legs[TCP])))


def test_a_closed_connection_is_forgotten(kube):
    web = start_server(kube)
    start_client(kube)
    assert ask(kube, web, 8080, size=1_000_000).startswith("web ")
    wait_until(lambda: not inspect(kube, lambda found: len(found._router.flows.legs[TCP])))


def test_a_flow_that_only_its_server_uses_outlasts_newer_flows(kube, monkeypatch):
    monkeypatch.setattr(flows, "MAX_FLOWS", 4)
    start_client(kube)
    address = expose(kube, app="client", target_port=9000)["spec"]["clusterIP"]
    script = f"""
import socket
def udp(port):
    opened = socket.socket(type=socket.SOCK_DGRAM)
    opened.bind(("", port))
    return opened
server, subscriber = udp(9000), udp(9001)
subscriber.connect(("{address}", 80))
subscriber.send(b"")
peer = server.recvfrom(1)[1]
for port in range(10_000, 10_020):
    udp(port).sendto(b"", ("{address}", 80))
    server.recv(1)
    server.sendto(b"", peer)
    subscriber.recv(1)
"""
    kube.exec("client", [*PYTHON, script], timeout_s=WAIT_S).check_returncode()


def test_the_endpoint_of_the_api_server_has_a_valid_certificate(kube):
    start_client(kube)
    [subset] = kube.get("endpoints/kubernetes")["subsets"]
    [port] = subset["ports"]
    assert (port["name"], kube.get("service/kubernetes")["spec"]["ports"][0]["port"]) == ("https", 443)
    script = (
        "import ssl, sys, urllib.request\n"
        "trust = ssl.create_default_context(cafile='/var/run/secrets/kubernetes.io/serviceaccount/ca.crt')\n"
        "print(urllib.request.urlopen(sys.argv[1], context=trust).status)"
    )
    url = f"https://{subset['addresses'][0]['ip']}:{port['port']}/version"
    assert kube.exec("client", [*PYTHON, script, url], timeout_s=WAIT_S).stdout == "200\n"


@pytest.mark.usefixtures("kube")  # for its check of the host
def test_with_realistic_delays_a_service_keeps_a_terminating_pod_for_a_second():
    def list_chosen(found) -> list[str]:
        slices = found._router._view.list_slices("default/web")
        return sorted(
            each["addresses"][0] for one in slices for each in one["endpoints"] if each["conditions"]["ready"]
        )

    with LocalCluster(nodes=2, delays="realistic") as cluster:
        hook = {"preStop": {"sleep": {"seconds": 20}}}
        start_server(cluster, "old", app="web", lifecycle=hook)
        new = start_server(cluster, "new", app="web")
        expose(cluster)
        wait_until(lambda: len(inspect(cluster, list_chosen)) == 2)
        began_s = time.monotonic()
        cluster.delete("pod/old", wait=False)
        cluster.advance(0.5)
        wait_until(lambda: inspect(cluster, list_chosen) == [new])
        assert time.monotonic() - began_s >= 0.99


def test_descriptors_that_do_not_fit_under_the_limit_are_an_error():
    script = """
import os, resource, socket
from apiserver.sandbox.descriptors import receive_descriptors
from kvcluster.support.sockets.listening import explain_open_files
sender, receiver = socket.socketpair()
socket.send_fds(sender, [b"x"], [1] * 30)
resource.setrlimit(resource.RLIMIT_NOFILE, (20, 20))
try:
    receive_descriptors(receiver, 1, 30)
except OSError as error:
    os.dup(1)  # those that have arrived are closed
    print(explain_open_files(error))
"""
    assert "may open 20;" in subprocess.check_output([sys.executable, "-c", script], text=True, timeout=WAIT_S)


def test_a_process_that_cannot_start_at_the_limit_of_open_files_fails_the_test(kube, monkeypatch):
    async def fail(*_):
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(network, "open_link", fail)
    with pytest.raises(SimulationError, match="raise that limit with `ulimit -n`"), LocalCluster(nodes=2) as cluster:
        start_client(cluster)
