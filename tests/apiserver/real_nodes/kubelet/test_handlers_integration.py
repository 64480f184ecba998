"""Probes and lifecycle hooks: HTTP, TCP, gRPC and commands, against servers on the host."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

import grpc
import pytest

from apiserver.client import LoopClock, Object
from apiserver.nodes.handlers import HandlerTarget, run_handler
from apiserver.nodes.pods.actions import ActionFailure
from tests.apiserver.real_nodes.kubelet.fake_runtime import FakeRuntime
from tests.helpers.clocks import ManualTimerClock

pytestmark = pytest.mark.usefixtures("default_version")

CONTAINER = {"name": "web", "ports": [{"name": "http", "containerPort": 80}]}
Serve = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


def target(**ports: int) -> HandlerTarget:
    """Returns a container in a fake runtime. `p80=PORT` maps port 80 of its pod to PORT on the host."""
    runtime = FakeRuntime(ManualTimerClock())
    runtime.ports = {int(name[1:]): port for name, port in ports.items()}
    runtime.outputs = {"ok": ("", 0), "bad": ("no tables", 2)}
    return HandlerTarget(runtime, "s1", "10.1.0.2", "c1", CONTAINER, LoopClock())


@asynccontextmanager
async def serving(serve: Serve) -> AsyncIterator[int]:
    """Runs a server on a free port of the host, and yields the port."""
    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        yield server.sockets[0].getsockname()[1]


def warning(body: str) -> ActionFailure:
    return ActionFailure("ProbeWarning", f"Probe terminated redirects, Response body: {body}")


def respond_with(status: str, requests: list[bytes]) -> Serve:
    """Returns a server that records the requests and responds with this status line."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(f"{status}\r\nContent-Length: 0\r\n\r\n".encode())
        writer.close()

    return serve


@pytest.mark.parametrize(
    ("status", "failure"),
    [
        ("HTTP/1.1 200 OK", None),
        ("HTTP/1.1 302 Found", warning("")),  # It has no Location.
        ("HTTP/1.1 503 Busy", ActionFailure("", "HTTP probe failed with statuscode: 503")),
        ("hello", ActionFailure("", 'Get "http://10.1.0.2:80/live": malformed HTTP response "hello"')),
    ],
)
async def test_an_http_probe_succeeds_with_a_status_below_400(status: str, failure: ActionFailure | None):
    requests: list[bytes] = []
    async with serving(respond_with(status, requests)) as port:
        header = {"name": "user-agent", "value": "test"}
        handler = {"httpGet": {"port": "http", "path": "/live", "httpHeaders": [header]}}
        assert await run_handler(target(p80=port), handler, 60) == failure
        assert await run_handler(target(p80=port), handler, 60, is_hook=True) is None
    assert requests[0].startswith(b"GET /live HTTP/1.1\r\nHost: 10.1.0.2:80\r\n")
    assert requests[0].lower().count(b"user-agent") == 1


def redirect(requests: list[bytes], framed_body: str = "Content-Length: 5\r\n\r\nMoved") -> Serve:
    """Returns a server that records the requests, and leaves it to the client to close the connection.

    /STATUS?LOCATION responds with that status and location. /hops/N redirects N times, and then responds with 200.
    """

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        status, _, location = requests[-1].split()[1].decode().removeprefix("/").partition("?")
        if status.startswith("hops/"):
            hops = int(status.removeprefix("hops/"))
            status, location = ("302", str(hops - 1)) if hops else ("200", "")
        writer.write(f"HTTP/1.1 {status} Text\r\nLocation: {location}\r\n{framed_body}".encode())
        with suppress(ConnectionError):
            await reader.read()
        writer.close()

    return serve


NOT_FOUND = ActionFailure("", "HTTP probe failed with statuscode: 404")


@pytest.mark.parametrize(
    ("path", "request_count", "result"),
    [
        *[(f"/{status}?/404", 2, NOT_FOUND) for status in (301, 302, 303, 307, 308)],
        ("/302?/200", 2, None),
        ("/302?http://10.1.0.2/404", 2, NOT_FOUND),
        ("/302?//10.1.0.2:8080/404", 2, NOT_FOUND),
        ("/302?/302?/404", 3, NOT_FOUND),
        ("/hops/9", 10, None),
        ("/300?/404", 1, warning("Moved")),
        ("/304?/404", 1, warning("")),
        ("/302?http://localhost/404", 1, warning("Moved")),
        ("/302?/302?https://example.com/404", 2, warning("Moved")),
    ],
)
async def test_probes_and_hooks_follow_redirects_to_the_same_host(path, request_count, result):
    requests: list[bytes] = []
    async with serving(redirect(requests)) as port:
        container, handler = target(p80=port, p8080=port), {"httpGet": {"port": 80, "path": path}}
        assert await run_handler(container, handler, 60) == result
        assert len(requests) == request_count
        assert await run_handler(container, handler, 60, is_hook=True) is None
        assert requests[request_count:] == requests[:request_count]


@pytest.mark.parametrize("is_hook", [False, True], ids=["probe", "hook"])
@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("/hops/10", 'Get "0": stopped after 10 redirects'),
        ("/302?//10.1.0.2:81/a", 'Get "http://10.1.0.2:81/a": dial tcp 10.1.0.2:81: connect: connection refused'),
        ("/302?ftp://10.1.0.2/", 'Get "ftp://10.1.0.2/": unsupported protocol scheme "ftp"'),
        ("/302?//10.1.0.2:port/", 'failed to parse Location header "//10.1.0.2:port/"'),
    ],
)
async def test_a_redirect_that_leads_nowhere_is_a_failure(path: str, message: str, is_hook: bool):
    async with serving(redirect([])) as port:
        failure = await run_handler(target(p80=port), {"httpGet": {"port": 80, "path": path}}, 60, is_hook=is_hook)
    assert failure is not None and failure.reason == "" and message in failure.message


@pytest.mark.parametrize(("location", "host"), [("/200", "shop.example"), ("http://10.1.0.2/200", "10.1.0.2")])
async def test_a_redirect_keeps_the_headers_but_an_absolute_one_replaces_the_host(location: str, host: str):
    requests: list[bytes] = []
    headers = [{"name": "host", "value": "shop.example"}, {"name": "X-Probe", "value": "yes"}]
    handler = {"httpGet": {"port": 80, "path": f"/302?{location}", "httpHeaders": headers}}
    async with serving(redirect(requests)) as port:
        assert await run_handler(target(p80=port), handler, 60) is None
    assert {f"Host: {host}", "X-Probe: yes"} <= set(requests[1].decode().splitlines())


@pytest.mark.parametrize(
    ("framed_body", "body"),
    [
        ("Transfer-Encoding: chunked\r\n\r\n2\r\nMo\r\n3;a=b\r\nved\r\n0\r\n\r\n", "Moved"),
        ("Transfer-Encoding: chunked\r\n\r\n2\r\nMo\r\nbroken\r\n", "Mo"),
        ("\r\n" + "a" * 20000, "a" * 10240),
    ],
    ids=["chunks", "broken chunks", "endless"],
)
async def test_a_warning_quotes_the_beginning_of_the_body(framed_body: str, body: str):
    handler = {"httpGet": {"port": 80, "path": "/302?http://example.com/"}}
    async with serving(redirect([], framed_body)) as port:
        assert await run_handler(target(p80=port), handler, 60) == warning(body)


@pytest.mark.parametrize(
    ("handler", "message"),
    [
        ({"httpGet": {"port": 81}}, 'Get "http://10.1.0.2:81/": dial tcp 10.1.0.2:81: connect: connection refused'),
        ({"tcpSocket": {"port": 81}}, "dial tcp 10.1.0.2:81: connect: connection refused"),
        ({"exec": {"command": ["bad"]}}, "no tables"),
    ],
)
async def test_the_message_of_a_failed_probe(handler: Object, message: str):
    assert await run_handler(target(), handler, 60) == ActionFailure("", message)


async def test_tcp_and_command_probes_succeed():
    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()

    async with serving(hang_up) as port:
        assert await run_handler(target(p80=port), {"tcpSocket": {"port": 80}}, 60) is None
    assert await run_handler(target(), {"exec": {"command": ["ok"]}}, 60) is None


@pytest.mark.parametrize(
    ("word", "is_hook", "expanded"),
    [
        ("$(MODE)", False, "on"),
        ("$$(MODE)", False, "$(MODE)"),
        ("$(NESTED)", False, "$(MODE)"),
        ("$(PASSWORD)", False, ""),
        ("$(OTHER)", False, "$(OTHER)"),
        ("$(MODE)", True, "$(MODE)"),
    ],
)
async def test_a_probe_expands_the_literal_values_of_variables(word: str, is_hook: bool, expanded: str):
    env = [
        {"name": "MODE", "value": "on"},
        {"name": "NESTED", "value": "$(MODE)"},
        {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}},
    ]
    runtime = FakeRuntime(ManualTimerClock())
    runtime.outputs = {f"check {expanded}": ("it has run", 1)}
    container = target()._replace(runtime=runtime, container={**CONTAINER, "env": env})
    failure = await run_handler(container, {"exec": {"command": ["check", word]}}, 60, is_hook=is_hook)
    assert failure == ActionFailure("", "it has run")


async def test_a_probe_whose_expansion_is_too_large_cannot_be_run():
    container = target()._replace(container={"env": [{"name": "TEXT", "value": "a" * 600}]}, max_expansion=500)
    failure = await run_handler(container, {"exec": {"command": ["echo", "$(TEXT)"]}}, 60)
    assert failure == ActionFailure("Error", "the expansion of variables exceeds the limit of 500 characters")


async def test_a_probe_fails_if_the_server_does_not_respond_in_time():
    async def ignore_request(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    async with serving(ignore_request) as port:
        failure = await run_handler(target(p80=port), {"httpGet": {"port": 80}}, 0.01)
    text = 'Get "http://10.1.0.2:80/": context deadline exceeded (Client.Timeout exceeded while awaiting headers)'
    assert failure == ActionFailure("", text)


async def test_a_probe_of_an_unknown_port_cannot_be_run():
    """Its failure has the reason Error, so the state of the container is unknown."""
    failure = await run_handler(target(), {"httpGet": {"port": "metrics"}}, 60)
    assert failure == ActionFailure("Error", 'strconv.Atoi: parsing "metrics": invalid syntax')


UNKNOWN = "error: health rpc probe failed: unknown service"


@pytest.mark.parametrize(
    ("service", "failure"),
    [
        ("", None),
        ("pay", ActionFailure("", 'service unhealthy (responded with "NOT_SERVING")')),
        ("long" * 50, ActionFailure("", 'service unhealthy (responded with "NOT_SERVING")')),
        ("nope", ActionFailure("", UNKNOWN)),
    ],
)
async def test_a_grpc_probe_calls_the_health_service(service: str, failure: ActionFailure | None):
    async def check(request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        if request == b"\x0a\x04nope":
            await context.abort(grpc.StatusCode.NOT_FOUND, "unknown service")
        not_serving = (b"\x0a\x03pay", b"\x0a\xc8\x01" + b"long" * 50)
        return b"\x08\x02" if request in not_serving else b"\x08\x01"

    server = grpc.aio.server()
    methods = {"Check": grpc.unary_unary_rpc_method_handler(check)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        handler = {"grpc": {"port": 9000, "service": service}}
        assert await run_handler(target(p9000=port), handler, 60) == failure
    finally:
        await server.stop(None)


async def test_a_hook_can_be_a_sleep_in_cluster_time():
    clock = ManualTimerClock()
    on_clock = target()._replace(clock=clock)
    hooks = [
        asyncio.create_task(run_handler(on_clock, {"sleep": {"seconds": s}}, 60, is_hook=True)) for s in (30, 3600)
    ]
    await asyncio.sleep(0)
    clock.advance(60)
    failure = ActionFailure("", "the sleep action exceeds the timeout of the hook")
    assert await asyncio.gather(*hooks) == [None, failure]
