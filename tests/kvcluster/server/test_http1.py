"""HTTP/1.1 on the client port: /health, /version, /metrics, unknown paths, and broken or incomplete requests."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest import mock

import aiohttp
import grpc
import pytest
from prometheus_client import ProcessCollector
from prometheus_client.parser import text_string_to_metric_families

from kvcluster import pb
from kvcluster.server import MemberServer
from tests.helpers.ports import free_ports

from .conftest import StartServer, Stubs, build_member_config, dial, grpc_channel


async def test_health_of_a_healthy_server(server: MemberServer, session: aiohttp.ClientSession):
    for query in ("", "?serializable=true", "?exclude=NOSPACE"):
        async with session.get(f"{server.client_url}/health{query}") as response:
            assert response.status == 200
            assert await response.json(content_type=None) == {"health": "true", "reason": ""}


async def test_health_reports_alarms_unless_excluded(server: MemberServer, session: aiohttp.ClientSession):
    server.member.applier.state.alarms[(1, server.member.id)] = None
    async with session.get(f"{server.client_url}/health") as response:
        assert response.status == 503
        assert await response.json(content_type=None) == {"health": "false", "reason": "ALARM NOSPACE"}
    async with session.get(f"{server.client_url}/health?exclude=NOSPACE") as response:
        assert response.status == 200


async def test_health_without_a_leader_fails_unless_serializable(session: aiohttp.ClientSession):
    """Only one of three members runs, so there is no leader."""
    peer_urls = {f"m{number}": f"http://127.0.0.1:{port}" for number, port in enumerate(free_ports(3))}
    server = MemberServer(build_member_config("m0", peer_urls))
    await server.start()
    try:
        async with session.get(f"{server.client_url}/health") as response:
            assert response.status == 503
            assert await response.json(content_type=None) == {"health": "false", "reason": "RAFT NO LEADER"}
        async with session.get(f"{server.client_url}/health?serializable=true") as response:
            assert response.status == 200
    finally:
        await server.stop()


async def test_version_has_etcds_fields(server: MemberServer, session: aiohttp.ClientSession):
    async with session.get(f"{server.client_url}/version") as response:
        version = json.loads(await response.text())
    assert set(version) == {"etcdserver", "etcdcluster", "storage"}
    assert all(part.isdigit() for text in version.values() for part in text.split("."))


async def test_only_the_first_request_for_metrics_needs_a_thread(server: MemberServer, session: aiohttp.ClientSession):
    (await session.get(f"{server.client_url}/metrics")).release()
    with mock.patch("asyncio.to_thread", wraps=asyncio.to_thread) as to_thread:
        async with session.get(f"{server.client_url}/metrics") as response:
            assert "etcd_server_has_leader 1" in await response.text()
    to_thread.assert_not_called()


async def test_metrics_have_the_members_values(server: MemberServer, session: aiohttp.ClientSession):
    async with grpc_channel(server) as channel:
        put = channel.unary_unary("/etcdserverpb.KV/Put")
        for _ in range(5):
            await put(b"\x0a\x01a\x12\x01b")
        async with session.get(f"{server.client_url}/metrics") as response:
            assert response.headers["Content-Type"].startswith("text/plain")
            text = await response.text()
    values: dict[str, Any] = {
        sample.name: sample.value for family in text_string_to_metric_families(text) for sample in family.samples
    }
    assert values["etcd_server_has_leader"] == values["etcd_server_is_leader"] == 1
    assert values["etcd_server_leader_changes_seen_total"] == 1
    assert values["etcd_debugging_mvcc_current_revision"] == 6
    assert values["etcd_server_proposals_applied_total"] >= 5
    assert values["etcd_server_proposals_applied_total"] == values["etcd_server_proposals_committed_total"]
    assert values["etcd_network_client_grpc_received_bytes_total"] > 5 * 7
    assert values["etcd_network_client_grpc_sent_bytes_total"] > 5 * 20
    assert values["etcd_mvcc_db_total_size_in_bytes"] > 0
    assert values["process_resident_memory_bytes"] > 0


async def read_process_metrics(server: MemberServer, session: aiohttp.ClientSession) -> dict[str, float]:
    async with session.get(f"{server.client_url}/metrics") as response:
        families = text_string_to_metric_families(await response.text())
    samples = [sample for family in families for sample in family.samples]
    return {sample.name: sample.value for sample in samples if sample.name.startswith("process_")}


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
async def test_process_metrics_are_those_of_prometheus_client(server: MemberServer, session: aiohttp.ClientSession):
    await read_process_metrics(server, session)  # the first request loads code
    values = await read_process_metrics(server, session)
    expected = {
        sample.name: sample.value for family in ProcessCollector(registry=None).collect() for sample in family.samples
    }
    assert values.keys() == expected.keys()
    for name in ("process_virtual_memory_bytes", "process_resident_memory_bytes"):
        assert values[name] == pytest.approx(expected[name], rel=0.2)
    for name in ("process_start_time_seconds", "process_cpu_seconds_total"):
        assert values[name] == pytest.approx(expected[name], abs=1)
    assert values["process_max_fds"] == expected["process_max_fds"]


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("has_size", [True, False])
async def test_open_files_are_listed_only_if_linux_does_not_count_them(
    server: MemberServer, session: aiohttp.ClientSession, has_size: bool
):
    """Before Linux 6.2, the size of the directory is 0."""
    descriptors, stat = "/proc/self/fd", os.stat
    if has_size and not stat(descriptors).st_size:
        pytest.skip("needs Linux 6.2")

    def stat_without_size(path: Any, **options: Any) -> Any:
        return mock.Mock(st_size=0) if path == descriptors else stat(path, **options)

    await read_process_metrics(server, session)  # the first request loads code
    with ExitStack() as stack:
        for _ in range(50):
            stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        expected = len(os.listdir(descriptors))
        listdir = stack.enter_context(mock.patch("os.listdir", wraps=os.listdir))
        stack.enter_context(mock.patch("os.stat", stat if has_size else stat_without_size))
        values = await read_process_metrics(server, session)
    assert values["process_open_fds"] == pytest.approx(expected, abs=5)
    assert (mock.call(descriptors) in listdir.call_args_list) != has_size


async def test_metrics_include_those_that_dashboards_plot(
    start: StartServer, session: aiohttp.ClientSession, tmp_path: Path
):
    server = await start(data_dir=str(tmp_path / "data"), quota_backend_bytes=1000)
    version = (("client-api-version", "3.6"),)
    async with grpc_channel(server) as channel:
        await channel.unary_unary("/etcdserverpb.KV/Put")(b"\x0a\x01a", metadata=version)
        with pytest.raises(grpc.aio.AioRpcError):
            await channel.unary_unary("/etcdserverpb.KV/Put")(b"", metadata=version)
        await channel.unary_unary("/etcdserverpb.KV/DeleteRange")(b"\x0a\x01a")
        await Stubs(channel).DeleteRange(key=b"none")
        read = pb.RequestOp(request_range=pb.RangeRequest(key=b"a"))
        await Stubs(channel).Txn(success=[read, read])
        await Stubs(channel).Range(key=b"a", range_end=b"z")
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")()
        await watch.write(b"\x0a\x03\x0a\x01a")
        await watch.read()
        await (await session.get(f"{server.client_url}/health")).read()
        async with session.get(f"{server.client_url}/metrics") as response:
            lines = (await response.text()).splitlines()
    put = 'grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"'
    watching = 'grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"'
    for line in (
        "etcd_mvcc_put_total 1",
        "etcd_mvcc_delete_total 2",
        "etcd_mvcc_range_total 3",
        "etcd_mvcc_txn_total 1",
        "etcd_debugging_mvcc_keys_total 0",
        'etcd_server_range_duration_seconds_count{success="true"} 3',
        'etcd_server_range_duration_seconds_bucket{le="52.4288",success="true"} 3',
        'etcd_cluster_version{cluster_version="3.7"} 1',
        "etcd_server_health_success 1",
        "etcd_server_health_failures 0",
        "etcd_server_proposals_failed_total 0",
        "etcd_server_quota_backend_bytes 1000",
        f"grpc_server_started_total{{{put}}} 2",
        f'grpc_server_handled_total{{grpc_code="OK",{put}}} 1',
        f'grpc_server_handled_total{{grpc_code="InvalidArgument",{put}}} 1',
        f"grpc_server_started_total{{{watching}}} 1",
        f'grpc_server_handled_total{{grpc_code="OK",{watching}}} 0',
        'etcd_server_client_requests_total{client_api_version="3.6",type="unary"} 2',
        'etcd_server_client_requests_total{client_api_version="unknown",type="stream"} 1',
    ):
        assert line in lines
    assert any(line.startswith('etcd_server_range_duration_seconds_bucket{le="0.0001",') for line in lines)
    for name in ("os_fd_used", "os_fd_limit", "process_open_fds"):
        assert any(line.startswith(f"{name} ") for line in lines)
    synced = next(line for line in lines if line.startswith("etcd_disk_wal_fsync_duration_seconds_count"))
    assert int(synced.split()[1]) >= 3


async def test_a_store_without_a_quota_is_never_full(start: StartServer, session: aiohttp.ClientSession):
    """The usual alert divides the size by the quota. As in etcd, no quota is a negative number."""
    server = await start(quota_backend_bytes=-1)
    async with session.get(f"{server.client_url}/metrics") as response:
        assert "\netcd_server_quota_backend_bytes -1\n" in await response.text()


async def test_unknown_path_is_404_and_wrong_method_405(server: MemberServer, session: aiohttp.ClientSession):
    for path in ("/", "/v2/keys", "/v3/nothing", "/health/", "/debug/pprof"):
        async with session.get(f"{server.client_url}{path}") as response:
            assert response.status == 404
    for method in ("POST", "PUT", "DELETE"):
        async with session.request(method, f"{server.client_url}/health") as response:
            assert (response.status, response.headers["Allow"]) == (405, "GET")


async def test_metrics_have_the_durations_of_requests_by_type(server: MemberServer, session: aiohttp.ClientSession):
    async with grpc_channel(server) as channel:
        stubs = Stubs(channel)
        await stubs.Put(key=b"a")
        await stubs.Txn(success=[{"request_put": {"key": b"a"}}])
        await stubs.Txn(success=[{"request_range": {"key": b"a"}}])
        await stubs.Status()
        with pytest.raises(grpc.aio.AioRpcError):
            await stubs.Range(key=b"a", revision=99)
    await (await session.post(f"{server.client_url}/v3/kv/put", json={"key": "YQ=="})).read()
    async with session.get(f"{server.client_url}/metrics") as response:
        families = {family.name: family for family in text_string_to_metric_families(await response.text())}
    samples = families["etcd_server_request_duration_seconds"].samples
    counts = {(one.labels["type"], one.labels["success"]): one.value for one in samples if one.name.endswith("_count")}
    assert counts == {("Put", "true"): 2, ("Txn", "true"): 1, ("ReadonlyTxn", "true"): 1, ("Range", "false"): 1}
    assert all(one.value > 0 for one in samples if one.name.endswith("_sum"))


async def test_head_is_allowed_for_metrics_only(server: MemberServer, session: aiohttp.ClientSession):
    """etcd does the same: HEAD /health is an error there, too."""
    for path, status in (("/metrics", 200), ("/health", 405)):
        async with session.head(f"{server.client_url}{path}") as response:
            assert (response.status, await response.read()) == (status, b"")


async def test_requests_may_arrive_byte_by_byte_on_one_connection(server: MemberServer):
    reader, writer = await dial(server)
    request = b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"
    for _ in range(2):
        for byte in request:
            writer.write(bytes([byte]))
            await writer.drain()
        assert (await reader.readuntil(b"\r\n")).startswith(b"HTTP/1.1 200")
        head = await reader.readuntil(b"\r\n\r\n")
        length = next(
            int(line.split(b":")[1]) for line in head.split(b"\r\n") if line.lower().startswith(b"content-length")
        )
        assert b"etcdserver" in await reader.readexactly(length)
    writer.close()


@pytest.mark.parametrize("garbage", [b"\x16\x03\x01\x02\x00\x01\x00", b"hello\r\n\r\n", b"\x00" * 100])
async def test_garbage_is_rejected_and_the_server_continues(
    server: MemberServer, session: aiohttp.ClientSession, garbage: bytes
):
    reader, writer = await dial(server)
    writer.write(garbage)
    if garbage.startswith(b"\x16"):
        writer.write_eof()
    status_line = await reader.readline()
    assert status_line == b"" or status_line.startswith((b"HTTP/1.1 4", b"HTTP/1.0 4"))
    writer.close()
    async with session.get(f"{server.client_url}/health") as response:
        assert response.status == 200


@pytest.mark.parametrize(
    ("limit", "sent", "received"),
    [
        ("first_request_s", b"POST /v3/kv/put HTT", b""),
        (
            "body_s",
            b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\n{",
            b"HTTP/1.1 504 Gateway Timeout\r\n",
        ),
    ],
    ids=["headers", "body"],
)
@pytest.mark.parametrize("has_aiohttp", [False, True])
async def test_incomplete_request_times_out(
    server: MemberServer, limit: str, sent: bytes, received: bytes, has_aiohttp: bool
):
    setattr(server.client_port.http, limit, 0.05)
    if has_aiohttp:
        await server.client_port.http.load()
    reader, writer = await dial(server)
    writer.write(sent)
    assert await reader.readline() == received
    writer.close()


@pytest.mark.parametrize("has_aiohttp", [False, True])
async def test_connection_that_closes_before_its_first_request_is_released(server: MemberServer, has_aiohttp: bool):
    http = server.client_port.http
    if has_aiohttp:
        await http.load()
    _, writer = await dial(server)
    writer.write(b"GET /hea")
    await server.driver.until(lambda: bool(http.first_request_timers))
    (timer,) = http.first_request_timers.values()
    writer.close()
    await server.driver.until(lambda: not http.first_request_timers)
    assert timer.cancelled(), "the connection was released only when its time was up"


async def test_stopped_server_closes_connections_to_its_metrics_port(start: StartServer):
    (port,) = free_ports(1)
    server = await start(listen_metrics_urls=(f"http://127.0.0.1:{port}",))
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")
    await reader.readuntil(b"}")
    await server.stop()
    assert await reader.read() == b""
    writer.close()


async def test_a_stop_does_not_wait_for_an_idle_connection_of_the_gateway(
    server: MemberServer, session: aiohttp.ClientSession, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("kvcluster.server.http.http_server.STOP_GRACE_S", 3600.0)  # longer than the test may take
    async with session.post(f"{server.client_url}/v3/kv/put", json={"key": "YQ=="}) as response:
        assert "header" in await response.json()
    (transport,) = server.client_port.http.transports()  # the session keeps its connection
    await server.stop()
    assert transport.is_closing()


_CHECK_IMPORTS = """
import asyncio, sys, threading
from kvcluster.config import ServerConfig
from kvcluster import pb
from kvcluster.server import MemberServer

class ImportCheck:
    def find_spec(self, name, path=None, target=None):
        if name.partition(".")[0] in ("aiohttp", "prometheus_client"):
            assert threading.current_thread() is not threading.main_thread(), f"{name} is imported in the event loop"

async def get(url, path):
    reader, writer = await asyncio.open_connection("127.0.0.1", int(url.rpartition(":")[2]))
    writer.write(f"GET {path} HTTP/1.1\\r\\nHost: localhost\\r\\nConnection: close\\r\\n\\r\\n".encode())
    return await reader.read()

async def main():
    local = ("http://127.0.0.1:0",)
    server = MemberServer(ServerConfig(listen_client_urls=local, listen_peer_urls=local, listen_metrics_urls=local))
    await server.start()
    sys.meta_path.insert(0, ImportCheck())
    assert "aiohttp" not in sys.modules
    responses = await asyncio.gather(*(get(server.client_url, path) for path in ("/version", "/metrics", "/version")))
    assert all(response.startswith(b"HTTP/1.1 200") for response in responses), responses
    assert "aiohttp" not in sys.modules
    await get(server.client_url, "/v3/kv/range")
    assert "aiohttp" in sys.modules
    await server.stop()

asyncio.run(main())
"""


@pytest.mark.integration
async def test_libraries_for_http1_are_imported_on_another_thread():
    """The import takes up to a second, in which the event loop could serve no other client."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", _CHECK_IMPORTS, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    output, _ = await process.communicate()
    assert process.returncode == 0, output.decode()
