"""The ports of a store without credentials serve only the user who started it."""

import asyncio
import errno
import json
import os
import socket
import struct
import subprocess
import sys
import threading
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from unittest import mock
from urllib.parse import urlsplit

import psutil
import pytest

from kvcluster import AsyncCluster, Cluster, ProcessCluster, Server, ServerConfig
from kvcluster.support.errors import ClusterError
from kvcluster.support.sockets import holders, owners
from kvcluster.support.sockets.owners import is_admitted, is_other_user, prepare_search
from kvcluster.support.sockets.rejection import MAX_RESPONSES, STORE_DENIAL, Rejection
from tests.helpers.other_user import disown_clients
from tests.helpers.waiting import WAIT_S

NOBODY, OTHER = 65534, 54321
HOST_FILES = {
    "/etc/subuid": ["bob:100000:10", "not a range", "1234:200000:10", "777:300000:10"],
    "/proc/sys/kernel/overflowuid": [str(NOBODY)],
    "/proc/self/uid_map": ["0 0 4294967295"],
}


def get_health(url: str) -> tuple[int, dict]:
    with closing(HTTPConnection(urlsplit(url).netloc, timeout=WAIT_S)) as connection:
        connection.request("GET", "/health")
        response = connection.getresponse()
        return response.status, json.load(response)


@pytest.fixture
def host_files(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    files = dict(HOST_FILES)
    monkeypatch.setattr(owners, "_read_lines", files.__getitem__)
    monkeypatch.setattr(os, "geteuid", lambda: 1234)
    monkeypatch.delenv("SUDO_UID", raising=False)
    return files


def test_the_user_root_and_the_users_containers_are_admitted(host_files):
    assert all(map(is_admitted, [1234, 0, 200000, 200009]))
    assert not any(map(is_admitted, [OTHER, NOBODY, 100000, 200010, 777, 300000]))


def test_the_caller_of_sudo_is_admitted(host_files, monkeypatch):
    monkeypatch.setenv("SUDO_UID", "777")
    assert is_admitted(777) and is_admitted(300000) and not is_admitted(OTHER)


def test_in_a_user_namespace_nobody_could_be_root(host_files):
    host_files["/proc/self/uid_map"] = ["1234 1000 1"]
    assert is_admitted(NOBODY) and not is_admitted(OTHER)


@pytest.mark.parametrize("interface", [b"", b"lo"])
def test_the_kernel_names_the_owner_of_a_client(monkeypatch, interface):
    asked = []
    monkeypatch.setattr(owners, "is_admitted", lambda uid: asked.append(uid) or True)
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface)
        client.connect(listener.getsockname())
        client.shutdown(socket.SHUT_WR)  # as `nc` does after its request
        with listener.accept()[0] as accepted:
            assert not is_other_user(accepted)
    assert asked == [os.geteuid()]


def test_a_client_that_has_closed_its_socket_is_not_root(monkeypatch):
    monkeypatch.setattr(owners, "is_admitted", lambda uid: uid == 0)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        socket.create_connection(listener.getsockname()).close()
        with listener.accept()[0] as accepted:
            assert is_other_user(accepted)


@pytest.fixture
def no_sock_diag(monkeypatch: pytest.MonkeyPatch) -> None:
    """The system is like macOS: it has neither `sock_diag` nor /proc/net/tcp."""
    monkeypatch.setattr(owners, "send_query", lambda diagnostics, query: None)
    monkeypatch.setattr(holders, "_read_socket_table", dict)
    owners._warn_once.cache_clear()


def deny(*_):
    raise psutil.AccessDenied


def test_without_sock_diag_the_users_own_processes_are_admitted(no_sock_diag, caplog):
    client = "import sys, urllib.request as r; print(r.build_opener(r.ProxyHandler({})).open(sys.argv[1]).status)"
    with Cluster() as etcd:
        assert get_health(etcd.url)[0] == 200
        assert subprocess.check_output([sys.executable, "-c", client, f"{etcd.url}/health"], text=True) == "200\n"
    assert "admit all users" not in caplog.text


def test_without_sock_diag_other_users_are_rejected(no_sock_diag, monkeypatch):
    disown_clients(monkeypatch)
    with Cluster() as etcd:
        status, body = get_health(etcd.url)
    assert status == 403 and "--insecure" in body["message"]


async def test_a_search_does_not_block_the_loop_and_loses_no_bytes(no_sock_diag, monkeypatch):
    may_search = threading.Event()
    monkeypatch.setattr(owners, "_search", lambda *_: not may_search.wait(WAIT_S))
    async with AsyncCluster() as cluster:
        address = urlsplit(await cluster.listen())
        reader, writer = await asyncio.open_connection(address.hostname, address.port)
        with closing(writer):
            writer.write(b"GET /health HTTP/1.0\r\n\r\n")
            await cluster.put("the loop", "runs")
            may_search.set()
            assert b" 200 " in await reader.readline()


def test_clients_that_have_given_up_share_their_searches(no_sock_diag, monkeypatch):
    # Otherwise each timeout on a busy host delays the retry, and `kvcluster up` never sees that its members are ready.
    searches = []
    monkeypatch.setattr(psutil, "process_iter", lambda: searches.append(1) or [psutil.Process()])
    with socket.create_server(("127.0.0.1", 0)) as listener, ExitStack() as sockets:
        waiting = []
        for _ in range(10):
            socket.create_connection(listener.getsockname()).close()
            waiting.append(prepare_search(sockets.enter_context(listener.accept()[0])))
        assert all(is_rejected() for is_rejected in waiting)
    assert len(searches) == holders.SEARCHES


def connect_from_a_process(listener, then="pass"):
    code = (
        f"import socket, sys; s = socket.create_connection(('127.0.0.1', int(sys.argv[1]))); {then}; sys.stdin.read()"
    )
    return subprocess.Popen([sys.executable, "-c", code, str(listener.getsockname()[1])], stdin=subprocess.PIPE)


def test_a_retry_is_found_by_the_search_for_the_attempt_that_timed_out(no_sock_diag, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(WAIT_S)
        socket.create_connection(listener.getsockname()).close()
        with listener.accept()[0] as attempt, connect_from_a_process(listener), listener.accept()[0] as retry:
            assert is_other_user(attempt)
            monkeypatch.setattr(psutil, "process_iter", list)
            assert not is_other_user(retry)


def test_a_search_says_nothing_about_a_later_client(no_sock_diag):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(WAIT_S)
        socket.create_connection(listener.getsockname()).close()
        with listener.accept()[0] as accepted:
            assert is_other_user(accepted)
        # Only clients that have closed their side share searches.
        with connect_from_a_process(listener, "s.shutdown(socket.SHUT_WR)"), listener.accept()[0] as accepted:
            assert accepted.recv(1) == b""
            assert not is_other_user(accepted)


def test_a_client_that_resets_its_connection_during_the_search_is_rejected(no_sock_diag, caplog):
    # Its request may have been read already.
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        listener.accept()[0] as accepted,
    ):
        is_rejected = prepare_search(accepted)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
        with pytest.raises(ConnectionResetError):
            accepted.recv(1)
        assert is_rejected()
    assert "admit all users" not in caplog.text


@pytest.mark.parametrize("step", ["listing", "table"])
def test_a_shortage_of_files_during_a_search_admits_nobody(monkeypatch, caplog, step):
    # Another user can cause the shortage, with many connections.
    if step == "table" and sys.platform != "linux":
        pytest.skip("reads /proc")
    exhausted = mock.Mock(side_effect=OSError(errno.EMFILE, "Too many open files"))
    disown_clients(monkeypatch)
    monkeypatch.setattr(owners, "send_query", lambda diagnostics, query: None)
    monkeypatch.setattr(psutil.Process, "net_connections", exhausted if step == "listing" else deny)
    monkeypatch.setattr(holders, "open", exhausted, raising=False)
    with Cluster() as etcd, pytest.raises(ConnectionError):
        get_health(etcd.url)
    assert not [record for record in caplog.records if record.levelname in ("WARNING", "ERROR")]


def test_a_system_that_shows_no_sockets_admits_everybody_and_logs_that_once(no_sock_diag, monkeypatch, caplog):
    disown_clients(monkeypatch)
    monkeypatch.setattr(holders, "_holders", {})
    monkeypatch.setattr(psutil.Process, "net_connections", deny)
    with Cluster() as etcd:
        assert get_health(etcd.url)[0] == get_health(etcd.url)[0] == 200
    assert caplog.text.count("admit all users of the host") == 1


@pytest.mark.parametrize("is_own", [True, False])
def test_linux_names_the_owner_of_a_process_that_hides_its_sockets(monkeypatch, caplog, is_own):
    monkeypatch.setattr(owners, "send_query", lambda diagnostics, query: None)
    monkeypatch.setattr(owners, "is_admitted", lambda uid: is_own and uid == os.geteuid())
    monkeypatch.setattr(psutil.Process, "net_connections", deny)
    with Cluster() as etcd:
        assert get_health(etcd.url)[0] == (200 if is_own else 403)


def test_a_store_logs_its_first_rejection(monkeypatch, caplog):
    disown_clients(monkeypatch)
    with Cluster() as etcd:
        assert get_health(etcd.url)[0] == get_health(etcd.url)[0] == 403
    (warning,) = [record for record in caplog.records if "--insecure" in record.getMessage()]
    assert warning.levelname == "WARNING"


@pytest.mark.integration
async def test_grpcio_cannot_check_the_owner_and_needs_insecure(tmp_path: Path):
    build = partial(
        ProcessCluster,
        members=1,
        base_port=0,
        state_dir=tmp_path / "state",
        ready_s=WAIT_S,
        serve_args=["--transport=grpcio"],
    )
    with pytest.raises(ClusterError, match="--insecure"):
        await build().start()
    async with build(insecure=True) as cluster:
        await cluster.put("a", "b")


def test_another_user_gets_the_cause_and_the_way_out(monkeypatch):
    disown_clients(monkeypatch)
    with Cluster() as etcd:
        status, body = get_health(etcd.url)
    assert status == 403 and "another user" in body["message"] and "insecure=True" in body["message"]


@pytest.mark.integration
def test_etcdctl_of_another_user_gets_permission_denied(monkeypatch):
    disown_clients(monkeypatch)
    with Cluster() as etcd:
        command = ["etcdctl", "--endpoints", etcd.url, "put", "key", "x" * 100_000]
        result = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)
        assert etcd.get("key") is None
    assert "PermissionDenied" in result.stderr and "--insecure" in result.stderr


def test_insecure_admits_other_users(monkeypatch):
    disown_clients(monkeypatch)
    with Cluster(insecure=True) as etcd:
        assert get_health(etcd.url)[0] == 200


@pytest.mark.integration
async def test_passwords_take_the_place_of_the_check(monkeypatch):
    async with AsyncCluster(server=ServerConfig(bcrypt_cost=4)) as cluster:
        url = await cluster.listen()
        command = "etcdctl user add root:secret && etcdctl user grant-role root root && etcdctl auth enable"
        environment = {"PATH": os.environ["PATH"], "ETCDCTL_ENDPOINTS": url}
        await asyncio.to_thread(subprocess.run, command, shell=True, env=environment, check=True, capture_output=True)
        disown_clients(monkeypatch)
        assert (await asyncio.to_thread(get_health, url))[0] == 200


async def test_a_server_is_as_open_as_etcd(monkeypatch):
    disown_clients(monkeypatch)
    any_port = ("http://127.0.0.1:0",)
    async with Server(ServerConfig(listen_client_urls=any_port, listen_peer_urls=any_port)) as server:
        assert (await asyncio.to_thread(get_health, server.client_url))[0] == 200


@pytest.mark.integration
@pytest.mark.parametrize("insecure", [False, True])
async def test_member_processes_check_the_owner_unless_they_are_insecure(tmp_path: Path, insecure: bool):
    async with ProcessCluster(members=1, base_port=0, state_dir=tmp_path / "state", insecure=insecure) as cluster:
        assert ("only-owner" in cluster.members[0].flags) != insecure


def test_a_rejection_does_not_depend_on_how_the_bytes_arrive_and_is_bounded():
    request = b"\0\0\3\1\4\0\0\0\1abc"  # a HEADERS frame
    sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + request * (MAX_RESPONSES + 5)
    whole, rejection = Rejection(STORE_DENIAL).respond(sent), Rejection(STORE_DENIAL)
    assert b"".join(rejection.respond(bytes([byte])) for byte in sent) == whole
    assert whole.count(b"grpc-status") == MAX_RESPONSES
