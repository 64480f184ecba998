"""The listening sockets of the store and the API server."""

from __future__ import annotations

import socket
import sys
from contextlib import closing

import pytest

from kvcluster.errors import ConfigError
from kvcluster.support.sockets.listening import UNSENT_BYTES, listen_tcp
from tests.helpers.ports import free_ports

from .conftest import StartServer


@pytest.mark.skipif(sys.platform != "linux", reason="other kernels count differently")
def test_kernel_buffers_little_for_a_client_that_does_not_read():
    """Otherwise it buffers megabytes for each, and a thousand such clients use up the host's TCP memory."""
    with closing(listen_tcp("127.0.0.1", 0)) as listening, closing(socket.socket()) as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        client.connect(listening.getsockname())
        listening.setblocking(True)
        connection, _ = listening.accept()
        connection.setblocking(False)
        taken_bytes = 0
        with closing(connection), pytest.raises(BlockingIOError):
            while True:
                taken_bytes += connection.send(bytes(50_000))
        assert taken_bytes < 4 * UNSENT_BYTES


def test_accepted_connections_send_small_responses_at_once():
    with listen_tcp("127.0.0.1", 0) as listening, socket.create_connection(listening.getsockname()):
        listening.setblocking(True)
        connection, _ = listening.accept()
        with connection:
            assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


@pytest.mark.skipif(not hasattr(socket, "SO_REUSEPORT"), reason="this system has no SO_REUSEPORT")
@pytest.mark.parametrize("field", ["listen_client_urls", "listen_peer_urls", "listen_metrics_urls"])
async def test_port_is_shared_only_with_socket_reuse_port(start: StartServer, field: str):
    urls = {field: (f"http://127.0.0.1:{free_ports(1)[0]}",)}
    for _ in range(2):
        await start(socket_reuse_port=True, **urls)
    with pytest.raises(ConfigError, match="Address already in use"):
        await start(**urls)
