"""What a supervisor sees of `kvcluster serve`: the readiness notification, and the exit code of a removed member."""

from __future__ import annotations

import asyncio
import select
import socket
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvcluster.client import TlsConfig, connect
from kvcluster.cluster.status.monitoring import read_published_status
from kvcluster.server import MemberServer
from kvcluster.support.process.systemd import notify_ready
from tests.helpers.ports import free_ports
from tests.helpers.processes import run_process
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.server.conftest import build_member_config

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has systemd and abstract sockets")


@pytest.fixture
def systemd(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """The non-blocking socket that $NOTIFY_SOCKET names, in the abstract namespace."""
    name = uuid.uuid4().hex
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listening:
        listening.bind(f"\0{name}")
        listening.setblocking(False)
        yield listening


@pytest.mark.parametrize("name", ["/nowhere", "@nowhere", "/" + "x" * 200, "vsock:2:1234"])
@pytest.mark.logs_errors("failed to notify systemd")
def test_failure_to_notify_is_logged(name: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture):
    monkeypatch.setenv("NOTIFY_SOCKET", name)
    notify_ready()
    assert f"failed to notify systemd for readiness: NOTIFY_SOCKET={name}" in caplog.text


@pytest.mark.integration
async def test_member_is_ready_only_with_a_quorum_and_exits_with_0_when_removed(systemd: socket.socket, tmp_path: Path):
    urls = {f"m{number}": f"http://127.0.0.1:{port}" for number, port in enumerate(free_ports(2))}
    other = MemberServer(build_member_config("m0", urls, strict_reconfig_check=False))
    command = [
        sys.executable, "-m", "kvcluster", "serve", "--name=m1", f"--data-dir={tmp_path}",
        f"--initial-cluster={other.config.initial_cluster}", f"--initial-advertise-peer-urls={urls['m1']}",
        f"--listen-peer-urls={urls['m1']}", "--listen-client-urls=http://127.0.0.1:0",
    ]  # fmt: skip
    try:
        with run_process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as member:
            status = await read_published_status(member.stdout.readline().split()[-1], TlsConfig())
            assert not status.leader and not is_notified(systemd)

            await other.start()
            assert await asyncio.wait_for(asyncio.get_running_loop().sock_recv(systemd, 100), WAIT_S) == b"READY=1"
            async with await connect(other.client_url) as client:
                await client.member_remove(status.id)
            await assert_removed(member)

        with run_process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as restarted:
            await assert_removed(restarted)
        assert not is_notified(systemd)
    finally:
        await other.stop()


def is_notified(systemd: socket.socket) -> bool:
    return bool(select.select([systemd], [], [], 0)[0])


async def assert_removed(member: subprocess.Popen[str]) -> None:
    _, log = await asyncio.to_thread(member.communicate, timeout=WAIT_S)
    assert member.returncode == 0, log
    assert log.splitlines()[-1].startswith(
        "kvcluster: the member has been permanently removed from the cluster. To use"
    )
