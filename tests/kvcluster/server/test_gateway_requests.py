"""Unusual paths, headers and encodings get etcd's status from the JSON gateway, and store what etcd stores."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest

from kvcluster import pb
from kvcluster.server import MemberServer
from kvcluster.server.http.gateway_json import parse_request
from kvcluster.support.configuration.tls_files import TlsFiles
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.differential.gateway import PROTOCOLS, Outcome, compare, play, read_recording, send_http1
from tests.kvcluster.differential.gateway_requests import CALLS, SINGLE_CHANGES, Request, build_request

from .conftest import StartServer, dial

WAITING_HEAD = b"POST /v3/%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 14\r\nExpect: 100-continue\r\n\r\n"


@pytest.mark.integration
@pytest.mark.logs_errors("Error handling request")  # aiohttp logs malformed HTTP
@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_each_change_of_a_request_has_the_outcome_recorded_from_etcd(start: StartServer, protocol: str):
    plain_port, tls_port = free_ports(2)
    urls = f"http://127.0.0.1:{plain_port}", f"https://127.0.0.1:{tls_port}"
    await start(listen_client_urls=urls, client_tls=TlsFiles(is_auto=True))
    requests, reference = read_recording(len(SINGLE_CHANGES))
    _, unknown = compare(protocol, requests, reference[protocol], await play(*urls, protocol, requests))
    assert unknown == []


@pytest.mark.parametrize("ours", [Outcome(200, "", ""), Outcome(400, "", "-lease(7)")])
def test_no_known_cause_excuses_a_success_or_a_write(ours: Outcome):
    request = build_request(CALLS[0], {"headers": "content-type: application/grpc"})
    _, unknown = compare("HTTP/2", [request], [Outcome(400, "", "")], [ours])
    assert unknown


async def test_lease_id_with_a_fraction_is_not_rounded_to_another(server: MemberServer):
    for path, body, status in (
        ("grant", b'{"ID":9007199254740992,"TTL":600}', 200),
        ("revoke", b'{"ID":9007199254740993.0}', 404),
        ("revoke", b'{"ID":9007199254740992.0}', 200),
    ):
        request = Request("POST", f"/v3/lease/{path}", (("host", "localhost"),), body)
        assert await send_http1(server.client_url, request) == (status, "")


@pytest.mark.parametrize("path", [b"kv/put", b"lease/keepalive"])
async def test_client_that_waits_is_asked_for_its_body(server: MemberServer, path: bytes):
    reader, writer = await dial(server)
    with closing(writer):
        writer.write(WAITING_HEAD % path)
        assert await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), WAIT_S) == b"HTTP/1.1 100 Continue\r\n\r\n"
        writer.write(b'{"key":"YQ=="}')
        assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"


async def test_client_that_is_not_asked_for_its_body_must_reconnect(server: MemberServer):
    reader, writer = await dial(server)
    with closing(writer):
        writer.write(WAITING_HEAD % b"nothing")
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 404") and b"Connection: close" in head


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("key", ["+/+/", "-_-_"])
def test_both_alphabets_of_base64_are_read_without_a_warning(key: str):
    """The unknown field sends the request down the general path."""
    assert pb.PutRequest.FromString(parse_request(pb.PutRequest, {"key": key, "unknown": 1})).key == b"\xfb\xff\xbf"
