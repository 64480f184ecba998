"""HAProxy in front of three members with TLS. It offers them both versions of HTTP, and checks their health in three ways."""

from __future__ import annotations

import asyncio
import shutil
import socket
from pathlib import Path

import aiohttp
import pytest

from kvcluster import ProcessCluster
from tests.helpers.processes import find_binary, kill_and_wait, run_process
from tests.helpers.waiting import WAIT_S

from .conftest import Etcdctl

HAPROXY = shutil.which("haproxy") or shutil.which("/usr/sbin/haproxy")
ETCDCTL = find_binary("etcdctl")

pytestmark = pytest.mark.skipif(not HAPROXY or not ETCDCTL, reason="haproxy or etcdctl is not installed")

CONFIG = """
defaults
    mode http
    timeout connect {wait_s}s
    timeout client {wait_s}s
    timeout server {wait_s}s
    timeout check {wait_s}s
frontend clients
    bind fd@{descriptor}
    stats uri /stats
    default_backend members
backend members
    balance roundrobin
    option httpchk GET /livez
    default-server ssl verify none alpn h2,http/1.1 check check-alpn http/1.1 inter 200ms rise 1 fall 1
{servers}
backend health
    option httpchk GET /health
    default-server ssl verify none alpn h2 check check-alpn h2 inter 200ms rise 1 fall 1
{servers}
backend hello
    mode tcp
    option ssl-hello-chk
    default-server check inter 200ms rise 1 fall 1
{servers}
"""
CHECKS_PER_MEMBER = 3
POLL_S = 0.05


async def wait_for_healthy(session: aiohttp.ClientSession, members: int) -> None:
    """Waits until exactly so many members have passed their latest checks."""
    async with asyncio.timeout(WAIT_S):
        while True:
            async with session.get("/stats;csv") as response:
                table = await response.text()
            if table.count("L7OK") + table.count("L6OK") == members * CHECKS_PER_MEMBER:
                return
            await asyncio.sleep(POLL_S)


def wait_for_leader(member: Etcdctl) -> None:
    """Waits with a linearizable read, which etcdctl retries. A write could be lost during the election."""
    member("get", "a", "--insecure-transport=false", "--insecure-skip-tls-verify")


async def check_clients(etcdctl: Etcdctl, session: aiohttp.ClientSession, value: str) -> None:
    revision = etcdctl.json("put", "a", value)["header"]["revision"]
    with etcdctl.running("watch", "a", "--rev", str(revision)) as lines:
        assert [next(lines) for _ in range(3)] == ["PUT", "a", value]
    create = {"create_request": {"key": "YQ==", "start_revision": revision}}
    async with session.post("/v3/watch", json=create) as watch:
        assert b'"created":true' in await watch.content.readline()
        assert b'"mod_revision":"%d"' % revision in await watch.content.readline()


async def test_clients_work_through_haproxy_before_and_after_the_leader_is_killed(tmp_path: Path):
    assert HAPROXY and ETCDCTL
    cluster = ProcessCluster(members=3, base_port=0, state_dir=tmp_path / "state", serve_args=["--auto-tls"])
    with socket.create_server(("127.0.0.1", 0)) as listening:
        url = f"http://127.0.0.1:{listening.getsockname()[1]}"
        etcdctl = Etcdctl(ETCDCTL, [url], tmp_path)
        async with cluster, aiohttp.ClientSession(url) as session:
            servers = [f"    server {each.name} {each.client_url.removeprefix('https://')}" for each in cluster.members]
            config = tmp_path / "haproxy.cfg"
            config.write_text(
                CONFIG.format(wait_s=int(WAIT_S), descriptor=listening.fileno(), servers="\n".join(servers))
            )
            with run_process([HAPROXY, "-db", "-n", "100", "-f", str(config)], pass_fds=[listening.fileno()]):
                await wait_for_healthy(session, 3)
                await check_clients(etcdctl, session, "before")

                (leader,) = [row.name for row in await cluster.status() if row.is_leader]
                (pid,) = [member.pid for member in cluster.members if member.name == leader]
                kill_and_wait(pid)
                for member in cluster.members:
                    if member.name != leader:
                        wait_for_leader(Etcdctl(ETCDCTL, [member.client_url], tmp_path))
                await wait_for_healthy(session, 2)
                await check_clients(etcdctl, session, "after")
