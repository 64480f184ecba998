"""Denial-of-service attacks on `apiserver serve` with TLS and RBAC, by anonymous, unprivileged and admin clients."""

from __future__ import annotations

import asyncio
import json
import ssl
import sys
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from random import Random
from socket import create_connection
from tempfile import TemporaryDirectory
from typing import Any

import aiohttp

from kvcluster.cluster import ProcessCluster
from tests.fuzz.measuring import Attack, Group, Target

USER, ADMIN = "token-of-a-user", "token-of-an-administrator"
TOKENS = f"{USER},user,1\n{ADMIN},admin,2,system:masters\n"
TLS = ssl.create_default_context()
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE  # the server creates its certificate when it starts
CONNECT_TIMEOUT_S = 30

CONFIGMAPS = "/api/v1/namespaces/default/configmaps"
REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
"""Every authenticated user may create these objects."""
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
JSON, YAML = "application/json", "application/yaml"


@asynccontextmanager
async def start() -> AsyncIterator[Target]:
    """An API server with its own store. The other client changes an object and reads a list."""
    with TemporaryDirectory() as directory:
        async with ProcessCluster(members=1, base_port=0, state_dir=Path(directory, "store")) as store:
            tokens = Path(directory, "tokens")
            tokens.write_text(TOKENS)  # noqa: ASYNC240 - nothing else runs yet
            process = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "apiserver", "serve", "--etcd-servers", store.client_urls[0], "--port", "0",
                "--authorization-mode", "RBAC", "--token-auth-file", str(tokens), "--admin-kubeconfig", f"{directory}/config",
                stdout=asyncio.subprocess.PIPE,
            )  # fmt: skip
            try:
                assert process.stdout is not None
                url = (await process.stdout.readline()).decode().split()[-1]
                headers = {"Authorization": f"Bearer {ADMIN}"}
                async with aiohttp.ClientSession(
                    url, headers=headers, connector=aiohttp.TCPConnector(ssl=TLS)
                ) as session:

                    async def call(method: str, path: str, body: Any = None, kind: str = JSON) -> None:
                        data = None if body is None else json.dumps(body)
                        async with session.request(method, path, data=data, headers={"Content-Type": kind}) as response:
                            assert response.status < 300, await response.text()
                            await response.read()

                    await call("POST", CONFIGMAPS, {"metadata": {"name": "innocent"}})
                    count = iter(range(10**9))

                    async def request() -> None:
                        change = {"data": {"count": str(next(count))}}
                        await call("PATCH", f"{CONFIGMAPS}/innocent", change, "application/merge-patch+json")
                        await call("GET", CONFIGMAPS)

                    host, _, port = url.removeprefix("https://").rpartition(":")
                    yield Target(host, int(port), process.pid, request)
            finally:
                process.terminate()
                await process.wait()


def connect(target: Target) -> ssl.SSLSocket:
    return TLS.wrap_socket(create_connection((target.host, target.port), timeout=CONNECT_TIMEOUT_S))


def head(method: str, path: str, length: int = 0, token: str = "", kind: str = JSON) -> bytes:
    """The request line and the headers."""
    authorization = f"Authorization: Bearer {token}\r\n" if token else ""
    return (
        f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{authorization}"
        f"Content-Type: {kind}\r\nContent-Length: {length}\r\n\r\n"
    ).encode()


def send(
    target: Target, method: str, path: str, bodies: Iterable[bytes | dict[str, Any]], token: str, kind: str = JSON
) -> None:
    """Sends one request for each body on a new connection, and waits for the beginning of the response."""
    for body in bodies:
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        with closing(connect(target)) as connection, suppress(OSError):  # the server may close the connection
            connection.sendall(head(method, path, len(data), token, kind) + data)
            connection.recv(1000)


def send_unfinished(target: Target, path: str, token: str, size: int, count: int) -> None:
    """Opens `count` requests with bodies of 3 MB and sends only `size` bytes of each: together more than MAX_GROWTH_MB."""
    connections = []
    for _ in range(count):
        connection = connect(target)
        connections.append(connection)
        connection.settimeout(0.5)
        with suppress(OSError):
            connection.sendall(head("POST", path, 3_000_000, token) + b" " * size)
    for connection in connections:
        connection.close()


# ---- anonymous clients ----


def unfinished_anonymous_bodies(target: Target) -> None:
    send_unfinished(target, CONFIGMAPS, "", 2_900_000, 50)


def unfinished_requests(target: Target) -> None:
    """100 connections. Half of them never finish their first request, the others their second."""
    connections = [connect(target) for _ in range(100)]
    for connection in connections[::2]:
        connection.sendall(head("GET", "/version"))
        connection.recv(10_000)
    for connection in connections:
        connection.sendall(b"GET /version HTTP/1.1\r\nHost: loc")
    time.sleep(0.5)
    for connection in connections:
        connection.close()


def long_numbers(target: Target) -> None:
    """A duration of 100,000 digits in the query, which the server parses before it authenticates the client."""
    send(target, "GET", f"/version?timeout={'1' * 100_000}", [b""], "")


# ---- users without a role ----


def unfinished_bodies(target: Target) -> None:
    send_unfinished(target, REVIEWS, USER, 1_000_000, 150)


def yaml_bombs(target: Target) -> None:
    """A long number in base 60, many objects, deep nesting, and 13 levels of aliases that expand to 9^13 strings."""
    aliases = [b"a: &a [x,x,x,x,x,x,x,x,x]"] + [
        b"%c: &%c [%s]" % (98 + n, 98 + n, b",".join([b"*%c" % (97 + n)] * 9)) for n in range(12)
    ]
    bodies = (
        b"a: " + b"1:" * 1_400_000 + b"1", b"a:\n" + b"- {b: 1}\n" * 300_000, b"[" * 1_000_000, b"\n".join(aliases),
    )  # fmt: skip
    send(target, "POST", REVIEWS, bodies, USER, YAML)


def json_bombs(target: Target) -> None:
    """Deep nesting, many objects, and a field that occurs 400,000 times."""
    many_objects, duplicates = b'{"a":[' + b"{}," * 900_000 + b"{}]}", b"{" + b'"a":1,' * 400_000 + b'"a":1}'
    bodies = (b"[" * 3_000_000, b'{"a":' * 500_000, many_objects, duplicates)
    send(target, "POST", REVIEWS, bodies, USER)


# ---- administrators ----


def backtracking_patterns(target: Target) -> None:
    """Custom resources with regular expressions in their schemas, which many implementations match extremely slowly."""
    for number, (pattern, text) in enumerate(
        (
            ("(a?){60}a{60}", "a" * 60),
            ("^(a|a?)+$", "a" * 60 + "b"),
            ("^([a-z]+\\.)*[a-z]+$", "a." * 30_000 + "!"),
            (".*a.{1000}.*b.{1000}.*c.{1000}$", "".join(Random(1).choices("abc", k=50_000))),
        )
    ):
        kind, plural = f"Thing{'abcd'[number]}", f"thing{'abcd'[number]}s"
        schema = {"type": "object", "properties": {"text": {"type": "string", "pattern": pattern}}}
        version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
        names = {"plural": plural, "singular": kind.lower(), "kind": kind}
        spec = {"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]}
        send(target, "POST", CRDS, [{"metadata": {"name": f"{plural}.example.com"}, "spec": spec}], ADMIN)
        time.sleep(0.5)
        thing = {"apiVersion": "example.com/v1", "kind": kind, "metadata": {"name": "a"}, "text": text}
        send(target, "POST", f"/apis/example.com/v1/{plural}", [thing], ADMIN)


def doubling_patches(target: Target) -> None:
    """A JSON patch that doubles the object 60 times."""
    copies = [{"op": "copy", "from": "/data", "path": f"/data/x{number}"} for number in range(60)]
    body = json.dumps([{"op": "add", "path": "/data", "value": {"a": "x" * 1000}}, *copies]).encode()
    send(target, "PATCH", f"{CONFIGMAPS}/innocent", [body], ADMIN, "application/json-patch+json")


def watchers_that_do_not_read(target: Target) -> None:
    """100 watches of the object that the other client changes."""
    connections = [connect(target) for _ in range(100)]
    for connection in connections:
        connection.sendall(head("GET", f"{CONFIGMAPS}?watch=1", 0, ADMIN))
    time.sleep(2)
    for connection in connections:
        connection.close()


def lists_that_nobody_reads(target: Target) -> None:
    """A list of 40 MB, 60 times at once and 60 times on one connection. The clients read nothing, then hang up."""
    objects = [{"metadata": {"name": f"big{number}"}, "data": {"a": "x" * 1_000_000}} for number in range(40)]
    path = CONFIGMAPS.replace("default", "kube-public")
    send(target, "POST", path, objects, ADMIN)
    connections = [connect(target) for _ in range(61)]
    for connection in connections:
        connection.sendall(head("GET", path, 0, ADMIN))
    connections[-1].sendall(head("GET", path, 0, ADMIN) * 60)
    time.sleep(2)
    for connection in connections:
        connection.close()
    send(target, "DELETE", path, [b""], ADMIN)


_ATTACKS: tuple[Attack, ...] = (
    unfinished_anonymous_bodies, unfinished_requests, long_numbers, unfinished_bodies, yaml_bombs, json_bombs,
    backtracking_patterns, doubling_patches, watchers_that_do_not_read,
    lists_that_nobody_reads,
)  # fmt: skip

API_SERVER = Group("API server", start, {attack.__name__: attack for attack in _ATTACKS})
