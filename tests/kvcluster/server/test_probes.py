"""A member responds to probes without aiohttp, and a client cannot tell the difference."""

from __future__ import annotations

import asyncio
import random
import re
from email.utils import parsedate_to_datetime

import pytest

from kvcluster.server import MemberServer
from kvcluster.server.http.plain_http import NotAProbeError, parse_probe

from .conftest import StartServer, dial

METHODS = ["GET"] * 8 + ["HEAD", "HEAD", "OPTIONS", "POST", "DELETE", "get"]
PATHS = [
    *["/health", "/livez", "/readyz", "/version"] * 3, "/readyz/non_learner", "/livez/non_learner", "/readyz/",
    "/livez/serializable_read", "/health/", "/", "//health", "/%68ealth", "/x/../health", "http://localhost/health",
]  # fmt: skip
QUERIES = [
    "", "", "", "?", "?verbose", "?verbose=false&&", "?exclude=CORRUPT", "?exclude=data_corruption&verbose", "?=", "#x",
    "?exclude=x&exclude=CORRUPT", "?exclude=%43ORRUPT", "?serializable=true&serializable=false", "?a;verbose",
]  # fmt: skip
HOSTS = [*["Host: localhost"] * 8, "hOsT:127.0.0.1:1", "Host: evil.example", "Host: localhost ", "Host:", "A: b"]
HEADERS = [
    "Origin: http://good.example", "Origin: http://evil.example", "Origin: http://localhost", "Origin: https://localhost",
    "Connection: close", "Connection: Keep-Alive", "Connection: TE, close", "Proxy-Connection: close", "Accept: */*",
    "Content-Length: 0", "Content-Length: x", "Expect: 100-continue", "Upgrade: h2c", "Host: localhost", "A : b", "A: ä",
    "A: b\r\n c", "A: \x01", "A:", ": b", "Accept-Encoding: gzip", "A: " + "b" * 3000,
]  # fmt: skip
HEALTH = b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n"
PUT = b'POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 14\r\n\r\n{"key":"YQ=="}'


def generate_request(rng: random.Random) -> bytes:
    version = rng.choice(["1.1"] * 8 + ["1.0", "1.0", "2.0"])
    first = f"{rng.choice(METHODS)} {rng.choice(PATHS)}{rng.choice(QUERIES)} HTTP/{version}"
    return "\r\n".join([first, rng.choice(HOSTS), *rng.choices(HEADERS, k=rng.randrange(3)), "", ""]).encode()


def is_probe(request: bytes) -> bool:
    try:
        return parse_probe(request, None, is_tls=False) is not None
    except NotAProbeError:
        return False


async def exchange(server: MemberServer, request: bytes) -> bytes:
    """Returns the response, and that to a second request if the connection stays open."""
    reader, writer = await dial(server)
    writer.write(request)
    head = await reader.readuntil(b"\r\n\r\n")
    if head.startswith(b"HTTP/1.1") and b"Connection: close" not in head or b"Connection: keep-alive" in head:
        writer.write(b"GET /version HTTP/1.0\r\n\r\n")
    received = head + await reader.read()
    writer.close()
    assert parsedate_to_datetime(re.findall(r"Date: (.*)\r", head.decode())[0])
    return re.sub(rb"(Date|Server): .*\r\n", b"", received)


@pytest.mark.integration
@pytest.mark.parametrize("has_alarm", [False, True])
async def test_generated_probes_get_the_responses_of_aiohttp(start: StartServer, has_alarm: bool):
    server = await start(cors=("http://good.example",))
    if has_alarm:
        server.member.applier.state.alarms[(2, server.member.id)] = None
    rng = random.Random(has_alarm)
    probes = [request for _ in range(600) if is_probe(request := generate_request(rng))]
    assert len(probes) > 100

    responses = [await exchange(server, probe) for probe in probes]
    await server.client_port.http.load()
    for probe, response in zip(probes, responses, strict=True):
        assert await exchange(server, probe) == response, probe


@pytest.mark.parametrize("pipelined_bytes", [0, 2, len(PUT) - 3, len(PUT)])
async def test_a_gateway_request_may_follow_a_probe(server: MemberServer, pipelined_bytes: int):
    reader, writer = await dial(server)
    writer.write(HEALTH + PUT[:pipelined_bytes])
    assert b'"health":"true"' in await reader.readuntil(b"}")
    writer.write(PUT[pipelined_bytes:])
    assert b'"revision":"2"' in await reader.read()
    writer.close()


@pytest.mark.pure
async def test_a_request_waits_for_the_response_to_the_one_before(
    server: MemberServer, monkeypatch: pytest.MonkeyPatch
):
    resumed = asyncio.Event()
    monkeypatch.setattr(server.driver, "wait_resumed", resumed.wait)
    reader, writer = await dial(server)
    writer.write(HEALTH)
    await server.driver.until(lambda: server.driver.health_successes == 1)
    (transport,) = server.client_port.http.transports()
    writer.write(b"GET /version")
    await server.driver.until(lambda: not transport.is_reading())
    writer.write(b" HTTP/1.0\r\n\r\n")
    resumed.set()
    assert re.search(rb'"health".*"etcdserver"', await reader.read(), re.DOTALL)
    writer.close()


async def test_an_idle_connection_is_closed_and_released(server: MemberServer):
    http = server.client_port.http
    http.idle_s = 0.0
    reader, writer = await dial(server)
    writer.write(HEALTH)
    assert (await reader.read()).startswith(b"HTTP/1.1 200")
    await server.driver.until(lambda: not http.transports())
    writer.close()


@pytest.mark.parametrize(
    ("sent", "status_line"),
    [(b"GET /metrics HTTP/1.0\r\n\r\n", b"HTTP/1.0 500 Internal Server Error"), (PUT, b"")],
    ids=["probe", "hand-over"],
)
@pytest.mark.logs_errors("too many open files")
async def test_an_unexpected_error_is_logged(
    server: MemberServer, monkeypatch, caplog, sent: bytes, status_line: bytes
):
    def import_without_descriptors(name: str) -> None:
        raise OSError("too many open files")

    monkeypatch.setattr("kvcluster.server.http.http_server.import_module", import_without_descriptors)
    reader, writer = await dial(server)
    writer.write(sent)
    received = await reader.read()
    writer.close()
    assert received.partition(b"\r\n")[0] == status_line
    assert "too many open files" in caplog.text
    caplog.clear()
