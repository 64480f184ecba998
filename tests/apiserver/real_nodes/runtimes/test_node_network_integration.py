"""The network of a node in its own namespaces: addresses of pods, sockets, connections to the outside, and processes."""

from __future__ import annotations

import asyncio
import base64
import errno
import os
import shutil
import signal
import socket
import subprocess
from ipaddress import IPv4Network

import pytest

from apiserver.real_nodes.runtimes.node_network import (
    NodeNamespace,
    ProcessSpec,
    RunningProcess,
    StdioFds,
    forward_egress,
    open_http_proxy,
    route_load_balancers,
)
from tests.helpers.waiting import WAIT_S

ENV = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
needs_nft = pytest.mark.skipif(shutil.which("nft", path=ENV["PATH"]) is None, reason="nftables is not installed")
needs_ip = pytest.mark.skipif(shutil.which("ip", path=ENV["PATH"]) is None, reason="iproute2 is not installed")
RESPOND_ONCE = """
import socket
listener = socket.create_server(("0.0.0.0", 80))
print("listening", flush=True)
connection, peer = listener.accept()
connection.sendall(socket.gethostname().encode() + b" sees " + peer[0].encode())
"""


class Processes:
    """Starts processes on the node. `start` returns the process and a reader of its output."""

    def __init__(self, node: NodeNamespace) -> None:
        self._node = node

    async def start(
        self, *command: str, pod: str = "", container_of: int = 0, **fields
    ) -> tuple[RunningProcess, asyncio.StreamReader]:
        reader = asyncio.StreamReader()
        output, end = os.pipe()
        await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), os.fdopen(output, "rb", 0)
        )
        null = os.open(os.devnull, os.O_RDWR)
        try:
            wanted = ProcessSpec([*command], ENV, **fields)
            return await self._node.start_process(
                wanted, StdioFds(null, end, 2), pod=pod, container_of=container_of
            ), reader
        finally:
            os.close(end)
            os.close(null)


@pytest.fixture
def processes(node) -> Processes:
    return Processes(node)


async def test_each_pod_has_its_own_address_and_ports(node, processes):
    first, second = await node.add_pod("a", "web-0"), await node.add_pod("b", "web-1")
    assert (first, second) == ("10.244.0.2", "10.244.0.3")
    for pod, address in (("a", first), ("b", second)):
        _, output = await processes.start("python3", "-S", "-c", RESPOND_ONCE, pod=pod)
        assert await output.readline() == b"listening\n"
        reader, writer = await node.connect(address, 80)
        assert await reader.read() == f"web-{'ab'.index(pod)} sees {node.address}".encode()
        writer.close()


async def test_this_process_can_serve_pods(node, processes):
    """It gets a socket from the node's network. This is how pods reach the API server and DNS."""
    await node.add_pod("a", "a")

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(f"hello {writer.get_extra_info('peername')[0]}".encode())
        writer.close()

    listener = node.new_socket()
    listener.bind((node.address, 443))
    async with await asyncio.start_server(greet, sock=listener):
        ask = f"import socket; print(socket.create_connection(('{node.address}', 443)).recv(99).decode())"
        _, output = await processes.start("python3", "-S", "-c", ask, pod="a")
        assert await output.read() == b"hello 10.244.0.2\n"


@needs_nft
async def test_outgoing_connections_of_pods_are_forwarded(node, processes):
    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(await reader.read() + b" to you too")
        writer.close()

    targets = []
    internet = await asyncio.start_server(greet, "127.0.0.1", 0)

    async def connect(host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        targets.append((host, port))
        return await asyncio.open_connection(*internet.sockets[0].getsockname())

    ask = """
import socket
with socket.create_connection(("198.51.100.7", 443)) as outside:
    outside.sendall(b"hello")
    outside.shutdown(socket.SHUT_WR)
    print(outside.recv(99).decode())
"""
    await forward_egress(node, connect=connect)
    async with internet:
        await node.add_pod("a", "a")
        await node.add_pod("host-network", "node", host_network=True)
        for pod in ("a", "host-network"):
            _, output = await processes.start("python3", "-S", "-c", ask, pod=pod)
            assert await output.read() == b"hello to you too\n"
    assert targets == [("198.51.100.7", 443)] * 2


@needs_nft
async def test_a_socket_of_this_process_has_no_egress_by_default(node):
    await forward_egress(node)
    with pytest.raises(OSError, match="nreachable|Errno 101"):
        await node.connect("198.51.100.7", 443)


@needs_nft
async def test_a_datagram_to_another_network_is_rejected(node):
    """Otherwise the node's default route would make it ask the pods who has that address."""
    await forward_egress(node)
    await node.add_pod("a", "a")
    with node.new_socket(socket.SOCK_DGRAM, "a") as client:
        client.setsockopt(socket.SOL_IP, 11, 1)  # IP_RECVERR, without which Linux hides this error
        client.connect(("198.51.100.7", 53))
        client.send(b"query")
        with pytest.raises(OSError) as rejected:
            await asyncio.get_running_loop().sock_recv(client, 99)
    assert rejected.value.errno == errno.ENETUNREACH


CONNECT_BY_PACKETS = """
import socket, struct, sys
def add_checksum(data, place, before=b""):
    total = sum(struct.unpack(f"!{len(before + data) // 2}H", before + data))
    total = (total & 0xFFFF) + (total >> 16)
    return data[:place] + struct.pack("!H", ~(total + (total >> 16)) & 0xFFFF) + data[place + 2 :]
with socket.socket(type=socket.SOCK_DGRAM) as asking:  # so that the kernel finds the gateway
    asking.connect((sys.argv[1], 9))
    asking.send(b"")
    own = socket.inet_aton(asking.getsockname()[0])
gateway = ""
while ":" not in gateway or gateway == "00:00:00:00:00:00":
    gateway = "".join(line.split()[3] for line in open("/proc/net/arp") if line.startswith(sys.argv[1] + " "))
packets = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x800))
packets.bind(("eth0", 0))
def send(*numbers_and_flags):
    tcp = struct.pack("!HHIIBBHHH", 40000, 443, *numbers_and_flags[:2], 5 << 4, numbers_and_flags[2], 999, 0, 0)
    tcp = add_checksum(tcp, 16, own + bytes(4) + struct.pack("!HH", 6, len(tcp)))
    ip = add_checksum(struct.pack("!BBHHHBBH4s4s", 0x45, 0, 20 + len(tcp), 1, 0, 64, 6, 0, own, bytes(4)), 10)
    packets.send(bytes.fromhex(gateway.replace(":", "")) + packets.getsockname()[4] + b"\\x08\\0" + ip + tcp)
send(1, 0, 2)
socket.create_connection(("198.51.100.7", 443))
"""


@needs_nft
async def test_packets_of_pods_do_not_reach_host_processes(node, processes):
    """For the kernel, 0.0.0.0 is the host, so a pod would reach everything that listens on 127.0.0.1."""
    targets: asyncio.Queue[str] = asyncio.Queue()

    async def connect(host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        targets.put_nowait(host)
        raise ConnectionRefusedError

    await forward_egress(node, connect=connect)
    await node.add_pod("a", "a")
    command = ["python3", "-S", "-c", CONNECT_BY_PACKETS, node.address]
    await processes.start(*command, pod="a", volumes=[])
    assert await targets.get() == "198.51.100.7"


async def test_a_connection_can_start_inside_a_pod(node, processes):
    """port-forward uses this to reach servers that listen on 127.0.0.1 of the pod."""
    await node.add_pod("a", "a")
    listening = RESPOND_ONCE.replace("0.0.0.0", "127.0.0.1")
    _, output = await processes.start("python3", "-S", "-c", listening, pod="a")
    await output.readline()
    with pytest.raises(ConnectionRefusedError):
        await node.connect("10.244.0.2", 80)
    reader, writer = await node.connect("127.0.0.1", 80, pod="a")
    assert await reader.read() == b"a sees 127.0.0.1"
    writer.close()


@needs_nft
@pytest.mark.parametrize("has_rules", [True, False])
async def test_the_localhost_of_a_pod_gets_nothing_from_a_neighbor(node, monkeypatch, has_rules):
    """The neighbor's datagrams stay on its link, so they pass no rule for routed packets."""
    if not has_rules:
        monkeypatch.setattr("apiserver.real_nodes.runtimes.node_network._LOCALHOST_RULES", b"unsupported")
    await route_load_balancers(node)
    assert ("cannot reach load balancers" in node.limitations) is not has_rules
    address = await node.add_pod("a", "a")
    await node.add_pod("b", "b", settings={"net.ipv4.conf.all.route_localnet": "1"})
    with node.new_socket(socket.SOCK_DGRAM, "a") as server, node.new_socket(socket.SOCK_DGRAM, "b") as neighbor:
        server.bind(("0.0.0.0", 8080))
        neighbor.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
        for destination in "127.0.0.1", address:
            neighbor.sendto(destination.encode(), socket.MSG_DONTROUTE, (destination, 8080))
        async with asyncio.timeout(WAIT_S):
            assert await asyncio.get_running_loop().sock_recv(server, 100) == address.encode()


@needs_ip
async def test_commands_run_in_the_node(node):
    assert b"inet 10.244.0.1/16" in await node.run("ip", "address", "show", "pods0")
    assert await node.run("cat", stdin=b"rules") == b"rules"
    with pytest.raises(subprocess.CalledProcessError) as failure:
        await node.run("sh", "-c", "echo why >&2; exit 3")
    assert (failure.value.returncode, failure.value.stderr) == (3, b"why\n")
    with pytest.raises(FileNotFoundError):
        await node.run("no-such-binary")


async def test_a_process_may_exit_after_the_wait_for_it_was_cancelled(node, processes, caplog):
    abandoned, output = await processes.start("sleep", "600")
    abandoned.exited.cancel()  # as the cancellation of a task that awaits it does
    await node.send_signal(abandoned.process, signal.SIGKILL)
    await output.read()
    assert await node.run("echo", "later") == b"later\n"
    assert "InvalidStateError" not in caplog.text


async def test_the_address_of_a_removed_pod_is_reused(node):
    """The fixture `node` skips the test where there are no namespaces."""
    small = NodeNamespace(pod_cidr=IPv4Network("10.244.0.0/30"))
    await small.start()
    try:
        await small.add_pod("a", "a")
        with pytest.raises(OSError, match="all addresses of 10.244.0.0/30 are in use"):
            await small.add_pod("b", "b")
        await small.remove_pod("a")
        assert await small.add_pod("b", "b") == "10.244.0.2"
    finally:
        await small.close()


@needs_ip
@needs_nft
async def test_nftables_can_redirect_connections_to_pods(node, processes):
    """Services need this, because their IPs are virtual."""
    address = await node.add_pod("a", "a")
    await node.run("ip", "route", "add", "10.96.0.0/12", "dev", "pods0")
    rules = f"""table ip t {{
        chain out {{ type nat hook output priority -100; ip daddr 10.96.0.20 tcp dport 8080 dnat to {address}:80; }}
    }}"""
    await node.run("nft", "-f", "-", stdin=rules.encode())
    _, output = await processes.start("python3", "-S", "-c", RESPOND_ONCE, pod="a")
    await output.readline()
    reader, writer = await node.connect("10.96.0.20", 8080)
    assert (await reader.read()).startswith(b"a sees")
    writer.close()


async def test_closing_the_node_kills_all_workloads(node, processes):
    await node.add_pod("a", "a")
    ignoring, output = await processes.start(
        "sh", "-c", "trap '' TERM; sleep 1000 & echo ready; wait", pod="a", volumes=[]
    )
    assert await output.readline() == b"ready\n"
    await node.close()
    assert await ignoring.exited == 137
    assert await output.read() == b""  # every process that held the pipe has exited
    with pytest.raises(ConnectionResetError):
        await node.add_pod("b", "b")
    with pytest.raises(OSError):
        node.new_socket(socket.SOCK_DGRAM)


def authorize(proxy: str) -> str:
    """Returns the header line with the credentials in the URL of a proxy."""
    credentials = proxy.removeprefix("http://").rpartition("@")[0]
    return f"Proxy-Authorization: Basic {base64.b64encode(credentials.encode()).decode()}\r\n"


@pytest.mark.parametrize("request_line", ["CONNECT registry.test:443", "GET http://registry.test/"])
@pytest.mark.parametrize("header", ["", authorize("http://node:wrong@proxy")], ids=["none", "wrong"])
async def test_the_http_proxy_rejects_clients_without_its_password(node, request_line, header):
    """Pods with hostNetwork share the network of containerd, but do not have its password."""

    async def connect(host: str, port: int):
        raise ConnectionRefusedError("the proxy has tried to connect")

    proxy = await open_http_proxy(node, connect, environment={})
    reader, writer = await node.connect("127.0.0.1", int(proxy.rpartition(":")[2]))
    writer.write(f"{request_line} HTTP/1.1\r\n{header}\r\n".encode())
    response = await reader.read()
    writer.close()
    assert response.startswith(b"HTTP/1.1 407 ")


@pytest.mark.parametrize("upstream", ["", "http://proxy.test:3128"])
async def test_the_http_proxy_does_not_pass_on_its_password(node, upstream):
    near, far = socket.socketpair()
    server_reader, server_writer = await asyncio.open_connection(sock=far)
    proxy = await open_http_proxy(
        node, lambda host, port: asyncio.open_connection(sock=near), environment={"HTTP_PROXY": upstream}
    )
    reader, writer = await node.connect("127.0.0.1", int(proxy.rpartition(":")[2]))
    head = "POST http://registry.test/token HTTP/1.1\r\nContent-Length: 4\r\n"
    writer.write(f"{head}{authorize(proxy)}\r\nbody".encode() * 2)
    server_writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
    server_writer.write_eof()
    assert await reader.readline() == b"HTTP/1.1 204 No Content\r\n"
    writer.close()
    assert await server_reader.read() == f"{head}Connection: close\r\n\r\nbody".encode()
    server_writer.close()


@pytest.mark.parametrize(
    ("request_line", "destination", "credentials"),
    [
        ("CONNECT public.test:443", ("secure.test", 3128), "me:p@ss"),
        ("GET http://public.test/v2/", ("plain.test", 8080), "you:"),
        ("CONNECT registry.internal.test:443", ("registry.internal.test", 443), None),
        ("GET http://internal.test:5000/v2/", ("internal.test", 5000), None),
    ],
)
async def test_the_http_proxy_follows_the_proxy_variables(node, request_line, destination, credentials):
    """Only the upstream proxy gets its password, and nobody gets the node's."""
    environment = {
        "HTTPS_PROXY": "http://me:p%40ss@secure.test:3128",
        "http_proxy": "you@plain.test:8080",
        "NO_PROXY": "localhost, internal.test",
    }
    near, far = socket.socketpair()
    server_reader, server_writer = await asyncio.open_connection(sock=far)
    server_writer.write_eof()
    destinations = []

    async def connect(host: str, port: int):
        destinations.append((host, port))
        return await asyncio.open_connection(sock=near)

    proxy = await open_http_proxy(node, connect, environment=environment)
    _, writer = await node.connect("127.0.0.1", int(proxy.rpartition(":")[2]))
    writer.write(f"{request_line} HTTP/1.1\r\n{authorize(proxy)}\r\n".encode())
    writer.write_eof()
    lines = (await server_reader.read()).decode().splitlines(keepends=True)
    writer.close()
    server_writer.close()
    assert destinations == [destination]
    expected = [authorize(f"http://{credentials}@proxy")] if credentials else []
    assert [line for line in lines if "Authorization" in line] == expected


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "0.0.0.0", "127.1", "[::ffff:127.0.0.1]"])
async def test_the_http_proxy_reaches_loopback_only_for_a_registry_or_the_users_proxy(node, host):
    async def request(proxy: str, target: str) -> bytes:
        reader, writer = await node.connect("127.0.0.1", int(proxy.rpartition(":")[2]))
        writer.write(f"GET http://{target}/ HTTP/1.1\r\n{authorize(proxy)}\r\n".encode())
        response = await reader.read()
        writer.close()
        return response

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"reached")
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        port, registries = server.sockets[0].getsockname()[1], []
        proxy = await open_http_proxy(node, environment={}, registries=registries)
        assert b"502 the proxy does not connect to the loopback" in await request(proxy, f"{host}:{port}")
        registries.append("localhost")
        assert await request(proxy, f"localhost:{port}") == b"reached"
        chained = await open_http_proxy(node, environment={"HTTP_PROXY": f"http://127.0.0.1:{port}"})
        assert await request(chained, "registry.test") == b"reached"


async def test_workloads_of_the_node_can_use_an_http_proxy(node, processes):
    """containerd reaches registries through it: with a tunnel for https, with the request itself for http.

    Host names are resolved outside of the node.
    """
    targets = []

    async def connect(host: str, port: int):
        targets.append((host, port))
        near, far = socket.socketpair()
        _, server = await asyncio.open_connection(sock=far)
        server.write(b"HTTP/1.0 200 OK\r\n\r\nhello")
        server.write_eof()
        return await asyncio.open_connection(sock=near)

    proxy = await open_http_proxy(node, connect, environment={})
    read = f"""
from urllib.request import ProxyHandler, build_opener
print(build_opener(ProxyHandler({{"http": "{proxy}"}})).open("http://registry.test:5000/v2/").read().decode())
"""
    _, output = await processes.start("python3", "-S", "-c", read)
    assert await output.read() == b"hello\n"
    port = int(proxy.rpartition(":")[2])
    with pytest.raises(ConnectionRefusedError):  # as for pods, which would reach all host processes
        await node.connect(node.address, port)
    reader, writer = await node.connect("127.0.0.1", port)
    writer.write(f"CONNECT registry.test:443 HTTP/1.1\r\n{authorize(proxy)}\r\n".encode())
    assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 200 Connected\r\n\r\n"
    assert (await reader.read()).endswith(b"hello")
    writer.close()
    assert targets == [("registry.test", 5000), ("registry.test", 443)]


async def test_a_request_that_is_too_long_does_not_stop_the_node(node):
    with pytest.raises(OSError, match="too long"):
        await node.add_pod("a", "a", settings={"net.core.somaxconn": "1" * 70_000})
    assert await node.run("echo", "works") == b"works\n"
