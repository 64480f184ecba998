"""A watch that is open while a member stops. Its end shows whether the stop has waited for it, so a test needs no clock."""

from __future__ import annotations

import json
import socket
from enum import StrEnum
from http.client import HTTPConnection
from urllib.parse import urlsplit

from tests.helpers.waiting import WAIT_S


class End(StrEnum):
    """The message with which the watch ends."""

    AT_ONCE = "etcdserver: server stopped"
    AFTER_THE_WAIT = "error reading from server: EOF"


class OpenWatch:
    """Watches the key "a" through the JSON gateway, at an http:// or unix:// URL."""

    def __init__(self, url: str) -> None:
        address = urlsplit(url)
        self._connection = HTTPConnection(address.hostname or "localhost", address.port, timeout=WAIT_S)
        if address.scheme == "unix":
            self._connection.sock = socket.socket(socket.AF_UNIX)
            self._connection.sock.settimeout(WAIT_S)
            self._connection.sock.connect(address.path)
        self._connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": "YQ=="}}))
        self._response = self._connection.getresponse()
        assert json.loads(self._response.readline())["result"]["created"]

    def read_end(self) -> End:
        """Waits until the watch ends. Raises IncompleteRead if the member was killed."""
        try:
            last_line = self._response.read().splitlines()[-1]
        finally:
            self._connection.close()
        return End(json.loads(last_line)["error"]["message"])
