"""Reads a member's status from /debug/vars, /metrics and /health, which need neither a user nor a leader."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

import aiohttp
from prometheus_client.parser import text_string_to_metric_families

from kvcluster.client import MemberInfo, TlsConfig
from kvcluster.config import find_socket_path
from kvcluster.support.errors import ClusterError
from kvcluster.support.http_errors import describe_http_error
from kvcluster.support.security.tls import build_grpc_client_context
from kvcluster.support.sockets.dialing import new_tcp_socket

TIMEOUT_S = 5.0
"""The timeout of each request. A member loads its HTTP server on the first one.

So it is longer than that of a status query (members.py).
"""


class PublishedStatus(NamedTuple):
    """The fields of a member's status that can be read without authentication."""

    id: int
    leader: int
    term: int
    commit_index: int
    applied_index: int
    is_learner: bool
    revision: int
    db_size_bytes: int
    alarms: tuple[str, ...]
    disk_problem: str


async def read_published_status(url: str, tls: TlsConfig) -> PublishedStatus:
    """Reads the status of the member with that client URL. Raises ClusterError."""
    async with _open_session(url, tls) as session:
        async with session.get("/metrics", raise_for_status=True) as response:
            families = text_string_to_metric_families(await response.text())
        metrics = {sample.name: sample.value for family in families for sample in family.samples}
        async with session.get("/debug/vars", raise_for_status=True) as response:
            raft = (await response.json())["raft.status"]
        alarms, disk_problem = await _read_problems(session)
    return PublishedStatus(
        id=int(raft["id"], 16),
        leader=int(raft["lead"], 16),
        term=raft["term"],
        commit_index=raft["commit"],
        applied_index=raft["applied"],
        is_learner=bool(metrics["etcd_server_is_learner"]),
        revision=int(metrics["etcd_debugging_mvcc_current_revision"]),
        db_size_bytes=int(metrics["etcd_mvcc_db_total_size_in_bytes"]),
        alarms=alarms,
        disk_problem=disk_problem,
    )


async def read_published_members(url: str, tls: TlsConfig) -> list[MemberInfo]:
    """Reads the member list of a starting member. Raises ClusterError, also if it is ready or requires a user."""
    async with _open_session(url, tls) as session, session.get("/debug/vars", raise_for_status=True) as response:
        return [
            MemberInfo(int(info["id"], 16), info["name"], info["peerURLs"], info["clientURLs"], info["isLearner"])
            for info in (await response.json())["kvcluster.members"]
        ]


async def check_linearizable_read(url: str, tls: TlsConfig) -> None:
    """Runs a linearizable read on the member with that client URL. Raises ClusterError if it fails."""
    async with _open_session(url, tls) as session, session.get("/readyz/linearizable_read") as response:
        if not response.ok:
            raise ClusterError((await response.text()).strip())


async def _read_problems(session: aiohttp.ClientSession) -> tuple[tuple[str, ...], str]:
    """Returns the alarms and the disk problem. /health names only the first, so known alarms are excluded in turn."""
    alarms: list[str] = []
    while True:
        query = [("serializable", "true"), *(("exclude", alarm) for alarm in alarms)]
        async with session.get("/health", params=query) as response:
            kind, _, detail = json.loads(await response.text()).get("reason", "").partition(" ")
        if kind != "ALARM" or detail in alarms:
            return tuple(alarms), detail if kind == "DISK" else ""
        alarms.append(detail)


@asynccontextmanager
async def _open_session(url: str, tls: TlsConfig) -> AsyncIterator[aiohttp.ClientSession]:
    """Opens an HTTP/1.1 session with a member. Failed requests and invalid responses raise ClusterError."""
    connector: aiohttp.BaseConnector
    if (path := find_socket_path(url)) is not None:
        base_url, connector = "http://localhost", aiohttp.UnixConnector(path)
    elif url.startswith("https:"):
        context = build_grpc_client_context(**tls._asdict())
        context.set_alpn_protocols(["http/1.1"])
        base_url, connector = url, aiohttp.TCPConnector(ssl=context, socket_factory=new_tcp_socket)
    else:
        base_url, connector = url, aiohttp.TCPConnector(socket_factory=new_tcp_socket)
    try:
        async with aiohttp.ClientSession(
            base_url, connector=connector, timeout=aiohttp.ClientTimeout(TIMEOUT_S)
        ) as session:
            yield session
    except (aiohttp.ClientError, OSError, KeyError, ValueError) as error:
        reason = describe_http_error(error) or type(error).__name__
        raise ClusterError(f"HTTP on {url} failed: {reason}") from error
