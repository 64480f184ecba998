"""What only HTTP/2 has: streams, windows, GOAWAY and pings. Modules with `each_protocol` test the rest over both protocols.

The numbers are those of kube-apiserver 1.34.3.
"""

from __future__ import annotations

import asyncio
import gc
import json
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from itertools import pairwise
from urllib.parse import urlsplit

import pytest

from apiserver.config import AccessConfig, ApiServerConfig
from apiserver.server.fault_injection import ApiFaultInjector, ApiFaults
from apiserver.server.http.transport import connections, exchanges, http2
from apiserver.server.storage import watches as watch_groups
from kvcluster.support.errors import UnusedFaultError
from kvcluster.wire import frames
from kvcluster.wire.blocks import encode_block
from kvcluster.wire.http2 import Http2, Http2Handler
from kvcluster.wire.limits import WireLimits
from tests.apiserver.http2_clients import open_tls
from tests.apiserver.server.http.conftest import CONFIGMAPS, Http, serve, until
from tests.helpers.clocks import ManualTimerClock
from tests.helpers.http2_client import Http2Client, Stream, StreamResetError, connect_http2
from tests.helpers.repetitions import integration_after, integration_after_rows

WATCH = f"{CONFIGMAPS}?watch=1"
JSON = [("content-type", "application/json")]


@pytest.fixture
async def client(http: Http) -> AsyncIterator[Http2Client]:
    async with connect_http2(await open_tls(http.server)) as client:
        yield client


@pytest.fixture
def faults(http: Http) -> ApiFaults:
    return ApiFaultInjector(http.server, ManualTimerClock()).faults


async def watch(client: Http2Client, name: str = "") -> Stream:
    stream = client.open("GET", WATCH + (name and f"&fieldSelector=metadata.name%3D{name}"))
    assert await stream.status() == 200
    return stream


async def count_watches(http: Http):
    cache = await http.server.registry.cache(http.server.registry.catalog.find("", "v1", "configmaps"))
    return cache.watches.count


async def check_usable(client: Http2Client) -> None:
    assert await client.open("GET", "/healthz").read() == b"ok"
    assert client.goaway is None


def let_time_pass(http: Http, seconds: float) -> None:
    http.connections.expire(asyncio.get_running_loop().time() + seconds)


# -- negotiation and streams --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("is_disabled", "chosen"), [(False, "h2"), (True, "http/1.1")])
async def test_the_tls_port_offers_http2_unless_it_is_disabled(is_disabled: bool, chosen: str):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2", "http/1.1"])
    async with serve(ApiServerConfig(access=AccessConfig(disable_http2_serving=is_disabled))) as http:
        port = urlsplit(await open_tls(http.server)).port
        _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == chosen
        writer.transport.abort()


@pytest.mark.parametrize(("setting", "limit"), integration_after_rows(1, [(0, 100), (3, 3)]))
async def test_a_stream_beyond_the_limit_is_a_protocol_error(setting: int, limit: int):
    config = ApiServerConfig(access=AccessConfig(http2_max_streams_per_connection=setting))
    async with serve(config) as http, connect_http2(await open_tls(http.server)) as client:
        assert client.h2.remote_settings.max_concurrent_streams == limit
        watches = [await watch(client) for _ in range(limit)]
        client.h2.remote_settings.max_concurrent_streams = limit + 1  # the client ignores the limit
        client.h2.remote_settings.acknowledge()
        with pytest.raises(StreamResetError) as reset:
            await watch(client)
        assert reset.value.code == frames.PROTOCOL_ERROR
        watches[0].cancel()
        await check_usable(client)


async def test_a_client_that_cannot_know_the_limit_yet_may_retry_the_stream_beyond_it():
    config = ApiServerConfig(access=AccessConfig(http2_max_streams_per_connection=1))
    async with serve(config) as http, connect_http2(await open_tls(http.server), waits_for_settings=False) as client:
        first, second = client.open("GET", WATCH), client.open("GET", WATCH)
        with pytest.raises(StreamResetError) as reset:
            await second.status()
        assert (await first.status(), reset.value.code) == (200, frames.REFUSED_STREAM)


async def test_a_reset_or_a_lost_connection_ends_the_watch(http: Http, client: Http2Client):
    count = await count_watches(http)
    first, _ = await watch(client), await watch(client)
    first.cancel()
    await until(lambda: count() == 1)
    client.writer.transport.abort()
    await until(lambda: count() == 0 and not http.connections.connections)


@pytest.mark.integration
async def test_a_large_body_is_received_and_a_large_response_is_sent_through_small_windows(http: Http):
    async with connect_http2(await open_tls(http.server), window_bytes=10_000) as client:
        data = {"a": "x" * 1_000_000}
        stream = client.open("POST", CONFIGMAPS, [*JSON, ("expect", "100-continue")], has_body=True)
        await client.wait(lambda: stream.may_continue)
        await stream.send(json.dumps({"metadata": {"name": "large"}, "data": data}).encode())
        assert (await stream.status(), json.loads(await stream.read())["data"]) == (201, data)


@pytest.mark.parametrize(
    "headers",
    integration_after(
        2,
        [
            [("x-a", "b\r\nx-remote-user: root")],
            [("X-Upper", "a")],
            [("a b", "c")],
            [("content-length", "five")],
            [("content-length", "5")],
            [(":path", "/again")],
        ],
    ),
    ids=["line break", "upper case", "space", "length is no number", "length without a body", "repeated path"],
)
async def test_a_malformed_request_resets_only_its_stream(client: Http2Client, headers):
    with pytest.raises(StreamResetError) as reset:
        await client.open("GET", "/healthz", headers).status()
    assert reset.value.code == frames.PROTOCOL_ERROR
    await check_usable(client)


@pytest.mark.parametrize("length", ["1", "1000"])
async def test_a_body_of_another_length_than_announced_is_not_stored(http: Http, client: Http2Client, length: str):
    stream = client.open("POST", CONFIGMAPS, [*JSON, ("content-length", length)], has_body=True)
    await stream.send(b'{"metadata": {"name": "a"}}')
    with pytest.raises(StreamResetError):
        await stream.status()
    assert (await http.call("GET", f"{CONFIGMAPS}/a"))[0] == 404


@pytest.mark.parametrize(
    ("headers", "status", "body"),
    integration_after_rows(
        1,
        [
            ([("upgrade", "websocket"), ("connection", "Upgrade")], 400, '"Connection" is not valid in HTTP/2\n'),
            ([("te", "gzip"), ("keep-alive", "1")], 400, '"Keep-Alive" is not valid in HTTP/2\n'),
            ([("te", "gzip")], 400, '"TE" may only be "trailers" in HTTP/2\n'),
            ([("te", "trailers"), ("te", "trailers")], 400, '"TE" may only be "trailers" in HTTP/2\n'),
            ([("te", "trailers")], 200, "ok"),
            ([("te", "")], 200, "ok"),
        ],
    ),
)
async def test_upgrades_and_other_headers_of_a_connection_need_http1(client: Http2Client, headers, status, body):
    stream = client.open("GET", "/healthz", headers)
    assert await stream.status() == status
    assert (await stream.read()).decode().removeprefix("request header ") == body


# -- one client, or one stream, never stops the others ------------------------------------------------------------------


@pytest.mark.parametrize(
    ("connection_count", "is_delayed"), integration_after_rows(1, [(1, False), (4, False), (20, True)])
)
async def test_the_batching_delay_of_100_watches_follows_their_socket_writes(
    http: Http, monkeypatch: pytest.MonkeyPatch, connection_count: int, is_delayed: bool
):
    delays_s = []
    batching_delay_s = watch_groups.batching_delay_s

    def record_delay(deliveries: int, shared_writes: int) -> float:
        delays_s.append(batching_delay_s(deliveries, shared_writes))
        return delays_s[-1]

    monkeypatch.setattr(watch_groups, "batching_delay_s", record_delay)
    url = await open_tls(http.server)
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(connect_http2(url)) for _ in range(connection_count)]
        streams = [await watch(clients[number % connection_count], "a") for number in range(100)]
        await http.create("a")
        for stream in streams:
            assert (await stream.read_event())["type"] == "ADDED"
    assert (max(delays_s) > 0) is is_delayed


@pytest.mark.integration
async def test_an_event_for_all_streams_is_written_before_the_next_connection_is_served(
    http: Http, monkeypatch: pytest.MonkeyPatch
):
    unwritten_pieces = []
    write_lines = http2.Http2Channel.write_lines

    def record_output(channel: http2.Http2Channel, lines: watch_groups.EncodedLines) -> int:
        written_bytes = write_lines(channel, lines)
        unwritten_pieces.append(len(channel.http2_connection.http2.outbox.output))
        return written_bytes

    async with connect_http2(await open_tls(http.server)) as client:
        streams = [await watch(client, "a") for _ in range(http2.DEFAULT_MAX_STREAMS)]
        monkeypatch.setattr(http2.Http2Channel, "write_lines", record_output)
        await http.create("a")
        for stream in streams:
            assert (await stream.read_event())["type"] == "ADDED"
    assert unwritten_pieces.index(0) == len(streams) - 1


async def test_a_handshake_issues_no_session_ticket(client: Http2Client):
    await check_usable(client)
    assert not client.writer.get_extra_info("ssl_object").session.has_ticket


@pytest.mark.integration
async def test_a_watch_that_is_not_read_delays_no_other_and_ends_regularly(http: Http, client: Http2Client):
    unread, other = await watch(client, "large"), await watch(client, "small")
    await http.create("large", filler="x" * 100_000)
    for number in range(60):
        await http.merge(f"{CONFIGMAPS}/large", {"data": {"n": str(number)}})
    await http.create("small")
    assert (await other.read_event())["object"]["metadata"]["name"] == "small"
    body = await unread.read()
    assert 4.5e6 < len(body) < 4.9e6
    assert [json.loads(line)["type"] for line in body.splitlines()][:2] == ["ADDED", "MODIFIED"]


async def test_a_stream_whose_client_reads_nothing_is_reset_after_minutes(http: Http):
    async with connect_http2(await open_tls(http.server), window_bytes=1000) as client:
        stalled, idle = await watch(client, "large"), await watch(client, "none")
        await http.create("large", filler="x" * 5000)
        await client.wait(lambda: stalled.unread)
        for _ in range(exchanges.STALLED_CHECKS + 1):
            let_time_pass(http, exchanges.STALLED_S + 1)
        await check_usable(client)
        assert (stalled.reset_code, idle.reset_code) == (frames.INTERNAL_ERROR, None)


async def test_a_response_that_is_not_read_is_dropped_at_its_deadline(http: Http):
    await http.create("large", filler="x" * 5000)
    async with connect_http2(await open_tls(http.server), window_bytes=1000) as client:
        stream = client.open("GET", f"{CONFIGMAPS}/large")
        await stream.status()
        let_time_pass(http, 61)
        await check_usable(client)
        assert stream.reset_code == frames.INTERNAL_ERROR


async def test_the_limit_on_unread_responses_resets_the_streams_with_the_most(http: Http, monkeypatch):
    monkeypatch.setattr(connections, "MAX_UNREAD_BYTES", 30_000)
    await http.create("large", filler="x" * 50_000)
    await http.create("small", filler="x" * 5000)
    async with connect_http2(await open_tls(http.server), window_bytes=1000) as client:
        large, small = client.open("GET", f"{CONFIGMAPS}/large"), client.open("GET", f"{CONFIGMAPS}/small")
        await asyncio.gather(large.status(), small.status())
        let_time_pass(http, 0)
        assert json.loads(await small.read())["kind"] == "ConfigMap"
        assert large.reset_code == frames.INTERNAL_ERROR


async def test_memory_is_returned_after_a_burst_that_stays_below_the_limit(http: Http, monkeypatch):
    trims = []
    monkeypatch.setattr(connections, "return_free_memory", lambda: trims.append(True))
    monkeypatch.setattr(connections, "MAX_UNREAD_BYTES", 100_000)
    await http.create("large", filler="x" * 50_000)
    async with connect_http2(await open_tls(http.server), window_bytes=1000) as client:
        large = client.open("GET", f"{CONFIGMAPS}/large")
        await large.status()
        let_time_pass(http, 0)
        await large.read()
        let_time_pass(http, 0)
        assert len(trims) == 1


async def test_memory_is_returned_once_after_a_burst_of_unread_responses(http: Http, monkeypatch):
    trims = []
    monkeypatch.setattr(connections, "return_free_memory", lambda: trims.append(True))
    monkeypatch.setattr(connections, "MAX_UNREAD_BYTES", 30_000)
    await http.create("large", filler="x" * 50_000)
    await http.create("small", filler="x" * 5000)
    async with connect_http2(await open_tls(http.server), window_bytes=1000) as client:
        small = client.open("GET", f"{CONFIGMAPS}/small")
        await small.status()
        await client.open("GET", f"{CONFIGMAPS}/large").status()
        let_time_pass(http, 0)  # resets the stream of the large response
        let_time_pass(http, 0)
        assert not trims, "the small response is still unread"
        await small.read()
        let_time_pass(http, 0)
        let_time_pass(http, 0)
        assert len(trims) == 1


async def test_large_responses_do_not_wait_for_the_next_check_of_that_limit(http: Http, monkeypatch):
    monkeypatch.setattr(connections, "MAX_UNREAD_BYTES", 300_000)
    monkeypatch.setattr(exchanges, "BUFFER_CHECK_BYTES", 300_000)
    await http.create("large", filler="x" * 200_000)
    http.connections._sweeper.cancel()
    async with connect_http2(await open_tls(http.server), window_bytes=1000) as client:
        streams = [client.open("GET", f"{CONFIGMAPS}/large") for _ in range(10)]
        await client.wait(lambda: sum(stream.reset_code == frames.INTERNAL_ERROR for stream in streams) >= 8)


async def test_a_request_that_waits_gets_no_window_beyond_the_first(client: Http2Client, faults: ApiFaults):
    with faults.hang(verb="update"):
        stream = client.open("PUT", f"{CONFIGMAPS}/a", JSON, has_body=True)
        await stream.send(b" " * http2.STREAM_WINDOW_BYTES, end=False)
        await client.ping()
        assert client.h2.local_flow_control_window(stream.id) == 0
    await stream.send(b'{"metadata": {"name": "a"}}')
    assert await stream.status() == 404


@pytest.mark.parametrize(("delay_s", "reset_code"), [(3600, None), (0, frames.NO_ERROR)])
async def test_an_upload_is_stopped_only_some_time_after_its_rejection(client, monkeypatch, delay_s, reset_code):
    """curl discards a response that arrives together with the reset."""
    monkeypatch.setattr(http2, "RESET_DELAY_S", delay_s)
    stream = client.open("POST", CONFIGMAPS, [("te", "gzip")], has_body=True)
    assert b"may only be" in await stream.read()
    await check_usable(client)
    assert stream.reset_code == reset_code


async def test_a_request_that_takes_too_long_gets_504(http: Http, client: Http2Client, faults: ApiFaults):
    with faults.hang(verb="list") as hanging:
        stream = client.open("GET", CONFIGMAPS)
        await hanging.wait()
        let_time_pass(http, 61)
        assert await stream.status() == 504


@pytest.mark.parametrize("flood", integration_after(1, ["resets", "pings"]))
async def test_a_flood_closes_its_connection_and_no_other(http: Http, client: Http2Client, flood: str):
    http.connections._sweeper.cancel()  # on a slow host, the time that passes would make up for the frames
    async with connect_http2(await open_tls(http.server)) as flooding:
        for _ in range(1200):
            if flood == "pings":
                flooding.h2.ping(b"12345678")
            else:
                flooding.open("GET", "/healthz").cancel()
        flooding.flush()
        await check_usable(client)
        await flooding.wait(lambda: flooding.is_closed)
        assert flooding.goaway[0] == frames.ENHANCE_YOUR_CALM


@pytest.mark.integration
@pytest.mark.parametrize("flood", ["malformed requests", "empty data", "long settings"])
async def test_a_flood_of_raw_frames_leaves_nothing_behind(http: Http, client: Http2Client, flood: str):
    http.connections._sweeper.cancel()  # so no time passes, which would make up for some of the frames
    async with connect_http2(await open_tls(http.server)) as flooding:
        stream = flooding.open("POST", CONFIGMAPS, JSON, has_body=True)
        await flooding.ping()
        if flood == "malformed requests":
            for _ in range(12):  # the client's library obeys the limit of streams
                opened = [flooding.open("GET", "/healthz", [("X-Upper", "a")]) for _ in range(90)]
                await flooding.wait(lambda last=opened[-1]: last.reset_code is not None or flooding.is_closed)
        elif flood == "empty data":
            flooding.writer.write(frames.frame(frames.DATA, 0, stream.id) * 1200)
        else:
            flooding.writer.write(frames.frame(frames.SETTINGS, 0, 0, bytes(6) * 101))
        await flooding.wait(lambda: flooding.is_closed)
    await until(lambda: len(http.connections.connections) == 1)
    let_time_pass(http, 0)
    await check_usable(client)


async def test_a_large_header_list_takes_the_turn_of_its_connection_and_is_not_cached(http: Http, client: Http2Client):
    (connection,) = http.connections.connections
    for _ in range(2):  # the second block is short, because it refers to the table
        assert await client.open("GET", "/healthz", [("x-a", "b" * 2000)] * 40).read() == b"ok"
    assert not connection.http2._blocks.cache

    receiver = Http2(Http2Handler(), is_client=False, limits=WireLimits(max_frames_per_receive=64), on_output=list)
    block = encode_block([(b"x-a", b"b" * 16_000)])
    requests = [frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, block) for stream_id in (1, 3, 5)]
    receiver.receive(frames.PREFACE + frames.settings_frame({}) + b"".join(requests))
    assert receiver.has_more


async def test_the_body_of_a_request_is_not_kept_after_its_response_has_begun(http: Http, client: Http2Client):
    stream = client.open("GET", WATCH, has_body=True)
    await stream.send(b"before", end=False)
    assert await stream.status() == 200
    await stream.send(b"after", end=False)
    await client.ping()
    (connection,) = http.connections.connections
    assert [channel._body for channel in connection.channels()] == [b""]


@pytest.mark.parametrize("method", ["GET", "POST"], ids=["watch", "unfinished body"])
@pytest.mark.usefixtures("small_heap")
async def test_a_request_that_is_reset_is_freed_without_the_garbage_collector(client: Http2Client, method: str):
    """A full collection is rare, and each request may hold megabytes of its body until then."""

    def count_exchanges() -> int:
        return sum(type(obj) is exchanges.Exchange for obj in gc.get_objects())

    gc.collect()
    gc.disable()
    try:
        before = count_exchanges()
        stream = client.open(method, WATCH if method == "GET" else CONFIGMAPS, JSON, has_body=method == "POST")
        await check_usable(client)
        stream.cancel()
        await check_usable(client)
        await client.ping()
        assert count_exchanges() == before
    finally:
        gc.enable()


async def test_the_large_lists_of_one_connection_take_turns_with_other_work(http: Http):
    for name in ("a", "b"):
        await http.create(name, filler="x" * 600_000)
    async with connect_http2(await open_tls(http.server), window_bytes=1000) as client:
        (connection,) = (each for each in http.connections.connections if isinstance(each, http2.Http2Connection))
        streams = [client.open("GET", f"{CONFIGMAPS}?resourceVersion=0") for _ in range(10)]
        counts = [0]  # of the lists that have written a chunk, after each turn of the event loop
        while counts[-1] < len(streams):
            await asyncio.sleep(0)
            counts.append(sum(channel.buffered_bytes > 100_000 for channel in connection.channels()))
        assert max(after - before for before, after in pairwise(counts)) <= 2


async def test_the_limit_on_unread_responses_counts_header_blocks(http: Http, client: Http2Client, monkeypatch):
    monkeypatch.setattr(connections, "MAX_UNREAD_BYTES", 1000)
    (connection,) = http.connections.connections
    connection.pause_writing()  # as if the socket were full
    for _ in range(20):
        client.open("HEAD", "/healthz")
    await until(lambda: connection.buffered_bytes > 1000)
    let_time_pass(http, 0)
    await client.wait(lambda: client.is_closed)


@pytest.mark.integration
async def test_a_client_that_keeps_opening_and_stopping_watches_stays_connected(http: Http, client: Http2Client):
    """Go sends a ping with a reset. No time passes for the server, so nothing but the responses makes up for them."""
    http.connections._sweeper.cancel()
    for _ in range(12):
        for stream in await asyncio.gather(*(watch(client) for _ in range(100))):
            stream.cancel()
            client.h2.ping(b"12345678")
    await check_usable(client)


# -- GOAWAY -------------------------------------------------------------------------------------------------------------


async def test_a_connection_goes_away_after_90_s_without_a_stream(http: Http, client: Http2Client):
    stream = await watch(client)
    let_time_pass(http, 91)
    stream.cancel()
    await check_usable(client)
    let_time_pass(http, 89)
    await client.ping()
    assert client.goaway is None
    let_time_pass(http, 91)
    await client.wait(lambda: client.goaway == (frames.NO_ERROR, 3))
    let_time_pass(http, 2)
    await client.wait(lambda: client.is_closed)


async def test_a_shutdown_sends_goaway_before_it_ends_the_watches(http: Http, client: Http2Client):
    """Otherwise the client would resume its watch on the connection that is about to close."""
    stream = await watch(client, "none")
    await http.server.stop()
    await client.wait(lambda: client.is_closed)
    assert client.goaway == (frames.NO_ERROR, stream.id)
    assert stream.is_ended
    assert client.open_at_goaway == [stream]


async def test_goaway_chance_is_the_share_of_requests_that_end_their_connection(monkeypatch):
    monkeypatch.setattr(http2._random, "random", iter([0.5, 0.02, 0.019]).__next__)
    config = ApiServerConfig(access=AccessConfig(goaway_chance=0.02))
    async with serve(config) as http, connect_http2(await open_tls(http.server)) as client:
        await check_usable(client)
        await check_usable(client)
        assert await client.open("GET", "/healthz").read() == b"ok"
        assert client.goaway == (frames.NO_ERROR, 5)


@pytest.mark.parametrize(("token", "status"), [("", 200), ("wrong", 401)])
async def test_a_request_without_valid_credentials_ends_its_connection(token: str, status: int):
    config = ApiServerConfig(access=AccessConfig(tls=True, anonymous_auth=True, authorization_modes=("RBAC",)))
    async with serve(config) as http, connect_http2(http.server.url) as client:
        admin = [("authorization", f"Bearer {http.server.credentials.token or http.server.listener.admin_token}")]
        assert (await client.open("GET", CONFIGMAPS, admin).status(), client.goaway) == (200, None)
        stream = client.open("GET", "/healthz", [("authorization", f"Bearer {token}")] if token else [])
        assert (await stream.status(), client.goaway) == (status, (frames.NO_ERROR, stream.id))


# -- injected faults ----------------------------------------------------------------------------------------------------


async def test_faults_of_requests_reset_a_stream_with_a_code_that_clients_do_not_retry(client: Http2Client, faults):
    streams = [await watch(client)]
    faults.drop_watches()
    for fault in (faults.cut, faults.lose_response):
        with fault(verb="list") as rule:
            streams.append(client.open("GET", CONFIGMAPS))
            await rule.wait()
            await client.wait(lambda: streams[-1].reset_code is not None)
    await check_usable(client)
    assert [stream.reset_code for stream in streams] == [frames.INTERNAL_ERROR] * 3
    assert [bool(stream.headers) for stream in streams] == [True, True, False]


async def test_after_the_fault_goaway_open_streams_go_on_and_new_ones_are_not_served(http, client, faults):
    watching = await watch(client, "a")
    with faults.goaway(verb="list"):
        listing = client.open("GET", CONFIGMAPS)
        assert await listing.status() == 200
    assert client.goaway == (frames.NO_ERROR, listing.id)
    late = client.open("GET", "/healthz")
    await client.ping()
    await http.create("a")
    assert (await watching.read_event())["type"] == "ADDED"
    assert not late.headers


async def test_a_silent_connection_sends_nothing_until_the_fault_ends(http: Http, client: Http2Client, faults):
    watching = await watch(client, "a")
    with faults.silence_connections(resource="configmaps") as silence:
        client.h2.ping(b"12345678")
        request = client.open("GET", "/healthz")
        async with connect_http2(await open_tls(http.server)) as other:
            await http.create("a")
            assert (await (await watch(other, "a")).read_event())["type"] == "ADDED"
        let_time_pass(http, 91)
        assert (silence.hits, client.pongs, watching.unread, request.headers) == (1, 0, b"", [])
    assert (await watching.read_event())["type"] == "ADDED"
    assert (await request.read(), client.pongs) == (b"ok", 1)


async def test_goaway_is_unused_if_the_client_speaks_http1(http: Http, faults: ApiFaults):
    with pytest.raises(UnusedFaultError, match="did not arrive over HTTP/2"), faults.goaway(verb="list"):
        await http.call("GET", CONFIGMAPS)
