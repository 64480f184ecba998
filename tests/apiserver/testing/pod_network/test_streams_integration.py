"""Exec, port-forward, the proxy and probes dial what they dial in Kubernetes, lose no result, and never hang."""

import os
import select
import socket
import struct
import threading
from contextlib import contextmanager, suppress
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest

from apiserver.client import HttpTransport
from apiserver.testing.access import backend_of
from apiserver.testing.pod_streams import sockets
from tests.apiserver.testing.pod_network.pods import PROBE, PROGRAM, start_client
from tests.apiserver.testing.pod_network.pods import kube as kube
from tests.helpers.builders import container, pod
from tests.helpers.waiting import WAIT_S

WEB = """
import http.server, os, threading
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
for address in ("127.0.0.1", 8081), (os.environ["POD_IP"], 8080):
    threading.Thread(target=http.server.HTTPServer(address, Handler).serve_forever).start()
"""
POD_IP = [{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}]
PING, CLOSE_FRAME = 0x89, b"\x88\x02\x03\xe8"


def start(kube, name: str, script: str, probe: dict = PROBE) -> None:
    kube.pods(name=name).run([*PROGRAM[:3], "-c", script], timeout_s=WAIT_S if probe is PROBE else 0.5)
    kube.apply(pod(name, containers=[container(env=POD_IP, readinessProbe=probe)]))


def responds(url: str) -> bool:
    try:
        with urlopen(url, timeout=WAIT_S):
            return True
    except HTTPError as error:
        error.close()
    except ConnectionError:
        pass
    return False


def test_a_port_forward_dials_localhost_and_the_proxy_dials_the_address_of_the_pod(kube):
    start(kube, "web", WEB)
    kube.wait("pod/web", "Ready", timeout_s=WAIT_S)
    for port, is_on_localhost in (8080, False), (8081, True):
        assert responds(f"{kube.url}/api/v1/namespaces/default/pods/web:{port}/proxy/") is not is_on_localhost
        with kube.port_forward("web", port) as local:
            assert responds(f"http://127.0.0.1:{local}") is is_on_localhost


@pytest.mark.skipif(not os.path.exists("/proc/net/if_inet6"), reason="the kernel has no IPv6")
def test_a_port_forward_reaches_a_server_that_listens_only_on_the_ipv6_localhost(kube):
    ipv6 = "import http.server as h, socket; h.HTTPServer.address_family = socket.AF_INET6"
    listen = (
        "server = h.HTTPServer(('::1', 8081), h.SimpleHTTPRequestHandler); ready = socket.create_server(('', 8080))"
    )
    start(kube, "web", f"{ipv6}; {listen}; server.serve_forever()")
    kube.wait("pod/web", "Ready", timeout_s=WAIT_S)
    with kube.port_forward("web", 8081) as local:
        assert responds(f"http://127.0.0.1:{local}")


def test_the_localhost_of_a_probe_is_not_that_of_the_pod(kube):
    start(kube, "web", WEB, {**PROBE, "tcpSocket": {"host": "127.0.0.1", "port": 8081}})
    kube.wait("pod/web", "Running", timeout_s=WAIT_S)
    assert kube.exec("web", [*PROGRAM, "reach", "127.0.0.1", "8081"], timeout_s=WAIT_S).returncode == 0
    with pytest.raises(TimeoutError):
        kube.wait("pod/web", "Ready", timeout_s=2)


def test_a_pod_that_reads_nothing_delays_neither_a_timeout_nor_the_end_of_a_block(kube):
    start(kube, "stuck", "import socket, time; listener = socket.create_server(('', 8080)); time.sleep(1000)")
    kube.wait("pod/stuck", "Ready", timeout_s=WAIT_S)
    with pytest.raises(TimeoutError, match="sleep has not exited"):
        kube.exec("stuck", ["sleep", "1000"], input="x" * 60_000_000, timeout_s=1.5)
    with socket.socket() as client:
        with kube.port_forward("stuck", 8080) as port:
            client.connect(("127.0.0.1", port))
            client.settimeout(1)
            with pytest.raises(TimeoutError):
                while True:
                    client.send(bytes(65536))
        client.settimeout(WAIT_S)
        with suppress(ConnectionResetError):
            assert client.recv(1) == b""


@contextmanager
def relaying(kube, monkeypatch, serve):
    """Leads the next exec through `serve`, which gets the sockets of the client and of the API server after the upgrade."""

    def accept():
        with listener.accept()[0] as client, socket.create_connection(("127.0.0.1", urlsplit(kube.url).port)) as server:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            server.sendall(client.recv(65536))
            head = b""
            while not head.endswith(b"\r\n\r\n"):
                head += server.recv(1)
            client.sendall(head)
            serve(client, server)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        monkeypatch.setattr(backend_of(kube).endpoint, "connect", lambda _: HttpTransport(url))
        relay = threading.Thread(target=accept, daemon=True)
        relay.start()
        yield
        relay.join(WAIT_S)


def test_the_exit_code_survives_a_reset_because_of_unread_input(kube, monkeypatch):
    def reset_after_result(client, server):
        while b"NonZeroExitCode" not in (data := server.recv(65536)):
            client.sendall(data)
        client.recv(12_000_000, socket.MSG_WAITALL)  # so the client is busy writing
        client.sendall(data + CLOSE_FRAME)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    start_client(kube)
    for _ in range(3):
        with relaying(kube, monkeypatch, reset_after_result):
            assert kube.exec("client", ["sh", "-c", "exit 3"], input="x" * 40_000_000, timeout_s=WAIT_S).returncode == 3


def test_a_quiet_command_has_heartbeats(kube, monkeypatch):
    def withhold_output_until_three_pings(client, server):
        pings = client.recv(18, socket.MSG_WAITALL)[::6]
        data = b""
        while pings == bytes([PING] * 3) and CLOSE_FRAME not in data and select.select([server], [], [], WAIT_S)[0]:
            client.sendall(data := server.recv(65536))

    start_client(kube)
    monkeypatch.setattr(sockets, "HEARTBEAT_S", 0.05)
    with relaying(kube, monkeypatch, withhold_output_until_three_pings):
        assert kube.exec("client", ["echo", "done"], timeout_s=WAIT_S).stdout == "done\n"
