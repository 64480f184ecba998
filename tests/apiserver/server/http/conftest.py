"""An API server, and clients that reach it through a real socket: with HTTP requests, or with raw bytes."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
import pytest

from apiserver.config import ApiServerConfig
from apiserver.features import DEFAULT_VERSION
from apiserver.server import ApiServer
from apiserver.server.http.transport.connections import HttpServer
from kvcluster import AsyncCluster
from kvcluster.support.timing.timers import TimerClock
from tests.apiserver.http2_clients import HTTP1, reach
from tests.apiserver.servers import running
from tests.apiserver.sharing import assert_unchanged
from tests.helpers.waiting import WAIT_S

CONFIGMAPS = "/api/v1/namespaces/default/configmaps"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


class Http:
    """An HTTP client. Names of headers are written with underscores: `Content_Type="text/html"`."""

    def __init__(self, session: aiohttp.ClientSession, server: ApiServer, store: AsyncCluster, url: str) -> None:
        self.url = url
        self.session = session
        self.server = server
        self.store = store

    @property
    def connections(self) -> HttpServer:
        assert self.server.web is not None, "nobody has connected yet"
        return self.server.web

    async def raw(self, method: str, path: str, body: bytes | None = None, **headers: str) -> tuple[int, bytes, Any]:
        """Returns (status, body, headers). Does not follow redirects."""
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        url = self.url + path
        async with self.session.request(method, url, data=body, headers=named, allow_redirects=False) as response:
            return response.status, await response.read(), response.headers

    async def call(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any, Any]:
        """Returns (status, decoded body, headers). `body` is bytes, or an object that is sent as JSON."""
        if body is not None:
            headers.setdefault("Content_Type", "application/json")
            body = body if isinstance(body, bytes) else json.dumps(body).encode()
        status, content, received = await self.raw(method, path, body, **headers)
        try:
            return status, json.loads(content), received
        except ValueError:
            return status, content.decode("utf-8", "replace"), received

    async def create(self, name: str, labels: dict[str, str] | None = None, **data: str) -> dict[str, Any]:
        """Creates a ConfigMap."""
        body = {"metadata": {"name": name, "labels": labels or {}}, "data": data}
        status, obj, _ = await self.call("POST", CONFIGMAPS, body)
        assert status == 201, obj
        return obj

    async def merge(self, path: str, patch: Any) -> tuple[int, Any, Any]:
        """Sends a merge patch. Returns the same as `call`."""
        return await self.call("PATCH", path, patch, Content_Type="application/merge-patch+json")

    async def watch(self, query: str, path: str = CONFIGMAPS, **headers: str) -> Watch:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return Watch(await self.session.get(f"{self.url}{path}?watch=1&{query}", headers=named))


class Watch:
    """An open watch."""

    def __init__(self, response: aiohttp.ClientResponse) -> None:
        self.response = response
        self.status = response.status

    async def next(self) -> dict[str, Any]:
        """The next event."""
        line = await self.response.content.readline()
        assert line, "the watch ended"
        return json.loads(line)

    async def names(self, count: int) -> list[tuple[str, str]]:
        """Returns the (type, object name) of the next events."""
        events = [await self.next() for _ in range(count)]
        return [(event["type"], event["object"]["metadata"].get("name", "")) for event in events]

    async def ended(self) -> bool:
        """Waits for the next line. Returns whether the stream was closed instead."""
        return await self.response.content.readline() == b""

    def close(self) -> None:
        self.response.close()


@asynccontextmanager
async def serve(
    config: ApiServerConfig = ApiServerConfig(),
    clock: TimerClock | None = None,
    connect: Callable[[Any], Any] = lambda kv: kv,
    protocol: str = HTTP1,
    **store_options: Any,
) -> AsyncIterator[Http]:
    """Runs a server. `connect` may wrap the store client that the server uses."""
    async with (
        AsyncCluster(members=1, **store_options) as store,
        running(ApiServer(config, connect(store.client()), clock)) as server,
        reach(server, protocol) as url,
        aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=WAIT_S)) as session,
    ):
        yield Http(session, server, store, url)
        assert_unchanged(server)


@pytest.fixture
def protocol() -> str:
    """The protocol of the fixture `http`. A module with `protocol = each_protocol()` runs its tests over both."""
    return HTTP1


@pytest.fixture
async def http(request: pytest.FixtureRequest, protocol: str) -> AsyncIterator[Http]:
    """A server with the default Kubernetes version, or with the one in an indirect parameter."""
    async with serve(ApiServerConfig(version=getattr(request, "param", DEFAULT_VERSION)), protocol=protocol) as http:
        yield http


# ---- raw connections

HEADERS = "Host: h\r\n"


class Wire:
    """A connection on which the test writes HTTP/1.1 byte by byte."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    def send(self, text: str | bytes) -> None:
        self.writer.write(text.encode() if isinstance(text, str) else text)

    async def response(self) -> tuple[int, dict[str, str], bytes]:
        """Returns (status, headers with lower-case names, body)."""
        async with asyncio.timeout(WAIT_S):
            head = (await self.reader.readuntil(b"\r\n\r\n")).decode()
            lines = head.split("\r\n")
            headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines[1:] if line)}
            body = await self.reader.readexactly(int(headers.get("content-length", "0")))
        return int(lines[0].split()[1]), headers, body

    async def is_closed(self) -> bool:
        """Waits for further data. Returns whether the connection was closed instead."""
        try:
            async with asyncio.timeout(WAIT_S):
                return await self.reader.read() == b""
        except ConnectionResetError:
            return True

    def close(self) -> None:
        self.writer.close()


async def open_wire(server: ApiServer) -> Wire:
    return Wire(*await asyncio.open_connection("127.0.0.1", int(server.url.rsplit(":", 1)[1])))


@pytest.fixture
async def wire(http: Http) -> AsyncIterator[Wire]:
    connection = await open_wire(http.server)
    yield connection
    connection.close()


async def until(condition: Callable[[], Any]) -> None:
    """Lets the server work until the condition is true."""
    async with asyncio.timeout(WAIT_S):
        while not condition():  # noqa: ASYNC110 - the server's internal state has no event to wait for
            await asyncio.sleep(0)
