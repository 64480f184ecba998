"""Sends generated requests to the JSON gateways of etcd 3.7 and of ours, and compares the status and the stored state.

    ETCD=/path/to/etcd python -m tests.kvcluster.differential.gateway [--requests 5000] [--seed 1] [--record]

Each request is sent over HTTP/1.1, and over HTTP/2 with TLS. The gateway of etcd 3.5 has another parser. So without an etcd 3.7,
and in the tests, the reference is gateway.json, which `--record` writes.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import re
import sys
import tempfile
import zlib
from collections import Counter
from collections.abc import Sequence
from contextlib import AsyncExitStack, closing, suppress
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import aiohttp

from benchmarks.servers import etcd_binary, etcd_name
from tests.helpers.http2_client import Http2Client, connect_http2
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.differential.gateway_requests import Request, generate
from tests.kvcluster.differential.sides import connect, serving

RECORDED = Path(__file__).with_suffix(".json")
PROTOCOLS = ("HTTP/1.1", "HTTP/2")
ALL_KEYS = {"key": "AA==", "range_end": "AA=="}
RESET = 0
"""Stands for the status of an HTTP/2 stream or connection that was reset."""
GRPC_ERROR = 1
"""Stands for the status of a failed gRPC call, which is 200."""
LEASE_IDS = re.compile(r"\d|900719925474099\d")
"""The IDs that requests ask for, also if rounded. Others were chosen by the server."""


class Outcome(NamedTuple):
    """The status, the Location header, and what the request added to the store (+) and removed from it (-)."""

    status: int
    location: str
    changes: str


class Store:
    """Reads and restores the state of a server, so that each request meets the same one."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self._session = session
        self._leases: list[str] = []
        self._roles: list[str] = []
        self._state: set[str] = set()
        self._raft_index = ""

    async def _call(self, path: str, **fields: Any) -> Any:
        async with self._session.post(f"/v3/{path}", json=fields, raise_for_status=True) as response:
            return await response.json()

    async def read(self) -> set[str]:
        """Returns the keys, leases and roles. They are read again only if the log has grown."""
        raft_index = (await self._call("maintenance/status"))["raftIndex"]
        if raft_index != self._raft_index:
            self._raft_index, self._state = raft_index, await self._read_all()
        return self._state

    async def _read_all(self) -> set[str]:
        state = set()
        for kv in (await self._call("kv/range", **ALL_KEYS)).get("kvs", []):
            state.add(f"key({kv['key']},{kv.get('value', '')},v{kv['version']},{kv.get('lease', '')})")
        self._leases = [lease["ID"] for lease in (await self._call("lease/leases")).get("leases", [])]
        for lease in self._leases:
            state.add(f"lease({lease if LEASE_IDS.fullmatch(lease) else 'any'})")
        self._roles = (await self._call("auth/role/list")).get("roles", [])
        return state | {f"role({role})" for role in self._roles}

    async def restore(self) -> None:
        """Replaces the state of the last `read` with the keys a and z, and the lease 7."""
        for role in self._roles:
            await self._call("auth/role/delete", role=role)
        for lease in self._leases:
            if lease != "7":
                await self._call("lease/revoke", ID=lease)
        if "7" not in self._leases:
            await self._call("lease/grant", ID=7, TTL=86_400)
        await self._call("kv/deleterange", **ALL_KEYS)
        await self._call("kv/txn", success=[{"request_put": {"key": key}} for key in ("YQ==", "eg==")])


async def send_http1(url: str, request: Request) -> tuple[int, str]:
    """Returns the status and the Location. It uses no HTTP library, which would tidy the request."""
    lines = [f"{request.method} {request.target} HTTP/1.1", f"content-length: {len(request.body)}"]
    lines += [f"{name}: {value}" for name, value in request.headers]
    reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(url).port)
    with closing(writer):
        writer.write("\r\n".join(lines).encode() + b"\r\n\r\n" + request.body)
        status = 100
        while status == 100:
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            status = int(head.split()[1])
    location = re.search(r"\nLocation: (.*)\r", head)
    return status, location[1] if location else ""


async def send_http2(client: Http2Client, request: Request) -> tuple[int, str]:
    (_, host), *headers = request.headers
    pseudo = [(":method", request.method), (":scheme", "https"), (":authority", host), (":path", request.target)]
    stream = client.open_with([*pseudo, *headers], has_body=True)
    await stream.send(request.body)
    with suppress(ConnectionError):
        status = await stream.status()
        received = dict(stream.headers)
        if received.get(b"grpc-status", b"0") != b"0":
            return GRPC_ERROR, ""
        return status, received.get(b"location", b"").decode()
    return RESET, ""


async def play(plain_url: str, tls_url: str, protocol: str, requests: Sequence[Request]) -> list[Outcome]:
    """Sends the requests to a server that has both URLs."""
    outcomes = []
    async with aiohttp.ClientSession(plain_url) as session, AsyncExitStack() as connection:
        client = await connection.enter_async_context(connect_http2(tls_url))
        store = Store(session)
        await store.restore()
        before = await store.read()
        for request in requests:
            async with asyncio.timeout(WAIT_S):
                if protocol == "HTTP/2":
                    status, location = await send_http2(client, request)
                    if status == RESET or "connection" in dict(request.headers):  # Go then closes the connection
                        await connection.aclose()
                        client = await connection.enter_async_context(connect_http2(tls_url))
                else:
                    status, location = await send_http1(plain_url, request)
                after = await store.read()
                if after != before:
                    await store.restore()
            if status == 301:  # an etcd that was built with Go 1.25 or older
                status = 307
            changes = [f"+{item}" for item in after - before] + [f"-{item}" for item in before - after]
            outcomes.append(Outcome(status, location, " ".join(sorted(changes))))
    return outcomes


async def play_on_process(kind: str, protocol: str, requests: Sequence[Request]) -> list[Outcome]:
    """Plays the requests on a new server (see `serving` for `kind`)."""
    plain_port, tls_port = free_ports(2)
    urls = f"http://127.0.0.1:{plain_port}", f"https://127.0.0.1:{tls_port}"
    flags = "--listen-client-urls", ",".join(urls), "--auto-tls"
    with tempfile.TemporaryDirectory() as directory:
        async with serving(kind, Path(directory), *flags, binary=etcd_binary()):
            with closing(await connect(plain_port)):  # waits for the start
                return await play(*urls, protocol, requests)


async def play_both(kind: str, requests: Sequence[Request]) -> dict[str, list[Outcome]]:
    """Returns the outcomes by protocol."""
    outcomes = await asyncio.gather(*(play_on_process(kind, protocol, requests) for protocol in PROTOCOLS))
    return dict(zip(PROTOCOLS, outcomes, strict=True))


def find_cause(protocol: str, request: Request, theirs: Outcome, ours: Outcome) -> str | None:
    """Returns the cause of a difference that docs/limits-etcd.md lists, or None. None of them excuses a success or a write."""
    if ours.changes or 200 <= ours.status < 300:
        return None
    headers = dict(request.headers)
    if ours.status == 403 and ("origin" in headers or headers["host"] == "other.example"):
        return "a foreign Origin or Host"
    if (theirs.status, ours.status) == (200, 400) and "keepalive" in request.target:
        return "an invalid request in a stream"
    if protocol == "HTTP/2" and headers.get("content-type") == "application/grpc":
        return "the content type of gRPC"
    if ours.status == 400 and headers.get("x-http-method-override") == "post":
        return "a form that overrides its method"
    if _is_malformed(protocol, request, theirs, ours):
        return "malformed HTTP"
    has_unusual_header = len(headers) > 1 or not headers["host"].isascii()
    if has_unusual_header and theirs.status in (400, 504) and ours.status in (500, 504):
        return "two faults"  # etcd parses the body before its call can fail
    return None


def _is_malformed(protocol: str, request: Request, theirs: Outcome, ours: Outcome) -> bool:
    if protocol == "HTTP/2":
        is_absolute = not request.target.startswith("/")
        return (theirs.status, ours.status) == (RESET, 400) or (ours.status == RESET and is_absolute)
    names = [name for name, _ in request.headers]
    return ours.status == 400 and (request.method.islower() or names.count("content-type") > 1)


def compare(
    protocol: str, requests: Sequence[Request], reference: Sequence[Outcome], outcomes: Sequence[Outcome]
) -> tuple[Counter[str], list[str]]:
    """Returns the number of known differences by cause, and a line for each other difference."""
    known: Counter[str] = Counter()
    unknown = []
    for request, theirs, ours in zip(requests, reference, outcomes, strict=True):
        if theirs == ours:
            continue
        if cause := find_cause(protocol, request, theirs, ours):
            known[cause] += 1
        else:
            unknown.append(f"{protocol}: etcd {tuple(theirs)}, ours {tuple(ours)}: {tuple(request)}")
    return known, unknown


def _checksum(requests: Sequence[Request]) -> int:
    return zlib.crc32(ascii(requests).encode())


def write_recording(seed: int, requests: Sequence[Request], reference: dict[str, list[Outcome]]) -> None:
    """Writes each distinct outcome once, and for each protocol the index of each request's outcome."""
    distinct = sorted({outcome for outcomes in reference.values() for outcome in outcomes})
    recording = {"server": etcd_name(), "seed": seed, "checksum": _checksum(requests), "outcomes": distinct}
    for protocol, outcomes in reference.items():
        recording[protocol] = [distinct.index(outcome) for outcome in outcomes]
    RECORDED.write_text(json.dumps(recording, separators=(",", ":")) + "\n")


def read_recording(count: int) -> tuple[list[Request], dict[str, list[Outcome]]]:
    """Returns the first `count` recorded requests, and their outcomes by protocol."""
    recording = json.loads(RECORDED.read_text())
    requests = list(islice(generate(recording["seed"]), len(recording["HTTP/2"])))
    assert _checksum(requests) == recording["checksum"], "the generator has changed; record again"
    reference = {}
    for protocol in PROTOCOLS:
        reference[protocol] = [Outcome(*recording["outcomes"][index]) for index in recording[protocol][:count]]
    return requests[:count], reference


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--requests", type=int, default=5000, help="for each version of HTTP")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--record", action="store_true", help=f"write {RECORDED.name}")
    arguments = parser.parse_args()
    if etcd_name().startswith("etcd 3.7."):
        requests = list(islice(generate(arguments.seed), arguments.requests))
        reference = asyncio.run(play_both("etcd", requests))
        if arguments.record:
            write_recording(arguments.seed, requests, reference)
    elif arguments.record:
        parser.error("--record needs an etcd 3.7 in ETCD")
    else:
        print(f"Found {etcd_name()}, so {RECORDED.name} and its seed are used. Set ETCD to run an etcd 3.7.")
        requests, reference = read_recording(arguments.requests)
    failures = 0
    for protocol, outcomes in asyncio.run(play_both("native", requests)).items():
        known, unknown = compare(protocol, requests, reference[protocol], outcomes)
        for line in unknown:
            print(line)
        print(f"{protocol}: {len(requests)} requests, {len(unknown)} unknown differences; known: {dict(known)}")
        failures += len(unknown)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
