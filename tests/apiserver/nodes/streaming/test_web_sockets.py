"""The subprotocols of WebSockets that Kubernetes accepts. kubectl uses only the newest; other clients use older ones, or none."""

from __future__ import annotations

import asyncio
import base64
import json
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from typing import NamedTuple
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import urlopen

import pytest
import wsproto
from aiohttp.web import StreamResponse
from hypothesis import given
from hypothesis import strategies as st
from websocket import ABNF, WebSocketBadStatusException, create_connection
from websocket import WebSocket as ClientSocket
from wsproto.events import CloseConnection, Ping

from apiserver.protocols.upgrading import UpgradedConnection
from apiserver.protocols.web_sockets import WebSocket
from tests.helpers.waiting import WAIT_S

SCRIPT = "head -c 5; echo oh >&2; exit 3"
FAILURE = f"command terminated with non-zero exit code: error executing command [sh -c {SCRIPT}], exit code 3"


class Messages(NamedTuple):
    """How a client of one subprotocol writes and reads messages."""

    protocol: str

    def connect(self, url: str) -> closing[ClientSocket]:
        names = [self.protocol] if self.protocol else None
        connection = create_connection("ws" + url.removeprefix("http"), subprotocols=names, timeout=WAIT_S)
        assert connection.getsubprotocol() == (self.protocol or None)
        return closing(connection)

    def send(self, connection: ClientSocket, channel: int, data: bytes) -> None:
        if "base64" in self.protocol:
            connection.send(f"{channel}{base64.b64encode(data).decode()}")
        else:
            connection.send_binary(bytes([channel]) + data)

    def receive(self, connection: ClientSocket) -> Iterator[tuple[int, bytes]]:
        """Yields (channel, data) until the server closes the connection."""
        while (received := connection.recv_data())[0] != ABNF.OPCODE_CLOSE:
            kind, data = received
            if "base64" in self.protocol:
                assert kind == ABNF.OPCODE_TEXT
                yield int(data[:1]), base64.b64decode(data[1:])
            else:
                assert kind == ABNF.OPCODE_BINARY
                yield data[0], data[1:]


COMMANDS = [
    "",
    "channel.k8s.io",
    "base64.channel.k8s.io",
    "v4.channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "v5.channel.k8s.io",
]
PORTS = ["", "v4.channel.k8s.io", "v4.base64.channel.k8s.io"]


@pytest.mark.integration
def test_an_invalid_terminal_size_is_ignored(kube):
    messages = Messages("v4.channel.k8s.io")
    query = "stdin=1&stdout=1&tty=1&command=head&command=-c2"
    with messages.connect(f"{kube.url}/api/v1/namespaces/default/pods/web/exec?{query}") as connection:
        messages.send(connection, 4, b'{"Width": 1e999, "Height": 1}')
        messages.send(connection, 0, b"ok")
        assert (1, b"ok") in list(messages.receive(connection))


def test_a_request_without_an_upgrade_gets_a_status(kube):
    with pytest.raises(HTTPError) as rejection:
        urlopen(f"{kube.url}/api/v1/namespaces/default/pods/web/exec?stdout=1&command=true", timeout=WAIT_S)
    with rejection.value as response:
        assert json.load(response)["reason"] == "BadRequest"


@pytest.mark.parametrize("messages", [*map(Messages, COMMANDS)], ids=lambda messages: messages.protocol or "none")
def test_commands(kube, messages):
    """The first message is empty. Since version 4, the last one is a Status; before, it is the error message, if any."""
    query = f"stdin=1&stdout=1&stderr=1&command=sh&command=-c&command={quote(SCRIPT)}"
    received = {1: b"", 2: b"", 3: b""}
    with messages.connect(f"{kube.url}/api/v1/namespaces/default/pods/web/exec?{query}") as connection:
        messages.send(connection, 0, b"\xff\0abc")
        first, *others = messages.receive(connection)
    for channel, data in others:
        received[channel] += data
    assert first == (1, b"")
    assert (received[1], received[2]) == (b"\xff\0abc", b"oh\n")
    assert (json.loads(received[3])["message"] if messages.protocol[:1] == "v" else received[3].decode()) == FAILURE


@pytest.mark.parametrize("messages", [*map(Messages, PORTS)], ids=lambda messages: messages.protocol or "none")
def test_forwarded_ports(kube, messages):
    """Each port has two channels, which begin with its number: one for data, one for errors."""
    with messages.connect(f"{kube.url}/api/v1/namespaces/default/pods/web/portforward?ports=80&ports=81") as connection:
        messages.send(connection, 0, b"you\n")
        received: dict[int, bytes] = {}
        for channel, data in messages.receive(connection):
            received[channel] = received.get(channel, b"") + data
            if received.get(0, b"").endswith(b"\n") and len(received.get(3, b"")) > 2:
                break
    assert received == {
        0: b"\x50\0hello you\n",
        1: b"\x50\0",
        2: b"\x51\0",
        3: b"\x51\0error forwarding port 81: nobody listens on port 81",
    }


def test_a_port_gets_what_has_arrived_before_the_client_hangs_up(kube, kubelet):
    messages, line = Messages(""), b"x" * 1_000_000 + b"\n"
    with messages.connect(f"{kube.url}/api/v1/namespaces/default/pods/web/portforward?ports=80") as connection:
        received = messages.receive(connection)
        assert [next(received), next(received)] == [(0, b"\x50\0"), (1, b"\x50\0")]
        messages.send(connection, 0, line)
        connection.shutdown()  # unread messages would reset the connection
    while kubelet.received_lines.get(timeout=WAIT_S) != line:
        pass  # of an earlier test


@pytest.mark.parametrize("path", ["exec?command=id&stdout=1", "portforward?ports=80"])
def test_unknown_subprotocols_are_rejected(kube, path):
    with pytest.raises(
        WebSocketBadStatusException, match="403 Forbidden.*does not speak.*: v9.channel.k8s.io; it knows "
    ):
        Messages("v9.channel.k8s.io").connect(f"{kube.url}/api/v1/namespaces/default/pods/web/{path}")


@asynccontextmanager
async def received_socket(data: bytes) -> AsyncIterator[WebSocket]:
    """The server's side of a WebSocket whose client has sent these bytes and then disconnected."""
    received, (near, far) = asyncio.StreamReader(), socket.socketpair()
    received.feed_data(data)
    received.feed_eof()
    _, writer = await asyncio.open_connection(sock=near)
    yield WebSocket(UpgradedConnection(received, writer, StreamResponse()))
    writer.close()
    far.close()


@given(st.binary(max_size=200))
def test_arbitrary_bytes_close_a_connection_without_an_error(data: bytes):
    async def read_all() -> None:
        async with received_socket(data) as web_socket:
            while await web_socket.read() is not None:
                pass

    asyncio.run(read_all())


async def test_a_client_can_send_a_ping_while_the_server_closes_the_connection():
    """kubectl sends one every few seconds."""
    client = wsproto.connection.Connection(wsproto.ConnectionType.CLIENT)
    async with received_socket(client.send(Ping()) + client.send(CloseConnection(1000))) as web_socket:
        await web_socket.close()
