"""Member status for `kvcluster status`, and the connection settings for clients.

Upstream: `etcdctl endpoint status`.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from kvcluster.client import MemberInfo, TlsConfig
from kvcluster.errors import KvClusterError, NoLeaderError, PermissionDeniedError, UserEmptyError
from kvcluster.support.concurrency.tasks import race, run_all
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.process.child import read_log
from kvcluster.support.timing import unpatched

if TYPE_CHECKING:
    from kvcluster.client import UnaryCalls
    from kvcluster.cluster.processes.state import MemberProcess, StateDir

QUERY_TIMEOUT_S = 2.0
"""As etcdctl's --dial-timeout. A member that is frozen delays the status by this much."""
GRPC_HEAD_START_S = 0.25
"""A member that serves gRPC responds well within this time, so an ordinary query does not load aiohttp."""
AUTH_ERRORS = (UserEmptyError, PermissionDeniedError)
"""The responses to a client without a user, or with the user in a certificate, if authentication is enabled."""
_ALARM = re.compile(r"memberID:\d+ alarm:(\w+) ")
_DISK_ERROR = re.compile(r"(?:^|; )disk: ([^;]+)")
_DOWN = {
    "exited": "exited",
    "paused": "is paused",
    "unreachable": "refuses connections",
    "no response": "does not respond",
}
_ADVICE = {
    "NOSPACE": "the store rejects writes. It recovers when a full disk has space again; "
    "otherwise compact or delete data, then run `etcdctl alarm disarm`",
    "CORRUPT": "the store rejects reads and writes. Replace the corrupt member, then run `etcdctl alarm disarm`",
}


class MemberStatus(NamedTuple):
    """One row of `kvcluster status`. The numbers are 0 if the member does not respond.

    Attributes:
        name: The member's name, such as "m0".
        pid: The ID of the process in which the member runs; 0 if it is not known.
        url: The member's client URL.
        alive: False if the member is known to have exited or stopped.
        state: One of leader, follower, learner, no leader, no response, unreachable, paused and exited; unknown if
            the member denies access to its status.
        id: The member's ID.
        is_leader: Whether the member considers itself the leader.
        leader: The ID of the leader that the member knows; 0 if it knows none.
        term: The member's Raft term.
        index: The index of the last log entry that the member knows to be committed.
        lag: The number of log entries that are committed on some member but not yet applied on this one.
        revision: The revision of the member's store.
        db_size_bytes: The size of the member's database, as `dbSize` of etcd's status.
        alarms: The active alarms: NOSPACE, CORRUPT.
        error: The member's errors, or why its process exited, if the log says so.
    """

    name: str
    pid: int
    url: str
    alive: bool
    state: str
    id: int = 0
    is_leader: bool = False
    leader: int = 0
    term: int = 0
    index: int = 0  # type: ignore[assignment]  # Raft's name for it; shadows tuple.index
    lag: int = 0
    revision: int = 0
    db_size_bytes: int = 0
    alarms: tuple[str, ...] = ()
    error: str = ""


def describe_state(id: int, leader: int, *, is_learner: bool) -> str:
    """Returns the state of a member that responds. `leader` is the ID of its leader, or 0."""
    return "learner" if is_learner else "leader" if leader == id else "follower" if leader else "no leader"


def describe_alarms(rows: Sequence[MemberStatus]) -> list[str]:
    """Returns a line for each active alarm, with its effect and its remedy."""
    alarms = sorted({alarm for row in rows for alarm in row.alarms})
    return [f"alarm {alarm}: {_ADVICE.get(alarm, 'see `etcdctl alarm list`')}" for alarm in alarms]


def describe_disks(rows: Sequence[MemberStatus]) -> list[str]:
    """Returns a line for each member whose disk is full or cannot be written."""
    return [
        f"the disk of member {row.name} cannot be written: {match[1]}"
        for row in rows
        if (match := _DISK_ERROR.search(row.error))
    ]


def describe_down_members(rows: Sequence[MemberStatus]) -> list[str]:
    """Returns a phrase for each member that is down, such as "m0 is paused"."""
    return [f"{row.name} {_DOWN[row.state]}" for row in rows if row.state in _DOWN]


def describe_lost_quorum(rows: Sequence[MemberStatus]) -> str:
    """Returns "no quorum: …" if too few voting members respond; otherwise ""."""
    voters = [row for row in rows if row.state != "learner"]
    responding = sum(1 for row in voters if row.state not in _DOWN)
    needed = len(voters) // 2 + 1
    if not voters or responding >= needed:
        return ""
    return f"no quorum: {responding} of {len(voters)} members respond, {needed} {'is' if needed == 1 else 'are'} needed"


def may_be_slow(rows: Sequence[MemberStatus]) -> bool:
    """Whether a lost quorum rests only on members that did not respond in time, which may be overloaded.

    It does not if a member that responds has no leader, or if too many members are known to be down.
    """
    if not describe_lost_quorum(rows) or any(row.state == "no leader" for row in rows):
        return False
    return not describe_lost_quorum(
        [row._replace(state="unknown") if row.state == "no response" else row for row in rows]
    )


async def cluster_status(directory: StateDir) -> list[MemberStatus]:
    """Queries the status of each member. Raises ClusterError if there is no cluster."""
    return await query_members(directory.require_members())


async def query_members(members: Sequence[MemberProcess]) -> list[MemberStatus]:
    """Queries the status of each of these members."""
    return fill_in_lags(await run_all(*map(_query, members)))


def fill_in_lags(responses: Sequence[tuple[MemberStatus, int]]) -> list[MemberStatus]:
    """Fills in each member's lag. `responses` holds each status with the member's applied index."""
    newest = max(row.index for row, _ in responses)
    return [row._replace(lag=max(newest - applied, 0)) if row.id else row for row, applied in responses]


async def _query(member: MemberProcess) -> tuple[MemberStatus, int]:
    """Queries a local member. One that runs and is silent gets a second query, because the host may have been busy."""
    row, applied_index = await _query_once(member)
    return await _query_once(member) if row.state == "no response" else (row, applied_index)


async def _query_once(member: MemberProcess) -> tuple[MemberStatus, int]:
    from kvcluster.support.process.daemon import is_running  # noqa: PLC0415 - an embedded cluster needs no psutil
    from kvcluster.support.process.inspection import is_paused  # noqa: PLC0415 - as above

    base = MemberStatus(member.name, member.pid, member.client_url, True, "no response")
    if not is_running(member):
        return base._replace(alive=False, state="exited", error=_fatal_error(member) or "the process exited"), 0
    if is_paused(member.pid):
        return base._replace(state="paused", error="the process is paused"), 0
    return await _query_url(member.client_url, client_tls(member.flags), base)


async def _query_url(url: str, tls: TlsConfig, base: MemberStatus) -> tuple[MemberStatus, int]:
    from kvcluster.client import connect  # noqa: PLC0415 - an embedded cluster starts faster without the gRPC client

    async def call_status() -> tuple[MemberStatus, int]:
        async with await connect(url, timeout_s=QUERY_TIMEOUT_S, tls=tls) as client:
            return await query_status(client, base)

    try:
        return await race(call_status(), query_if_starting(url, tls, base), expected=STORE_ERRORS)
    except AUTH_ERRORS:
        return await query_published(url, tls, base)
    except STORE_ERRORS as error:
        return base._replace(error=str(error) or "no response"), 0


async def query_if_starting(url: str, tls: TlsConfig, base: MemberStatus) -> tuple[MemberStatus, int]:
    """Asks over HTTP/1.1, because a member serves no gRPC until it is ready for the first time. Race it with the Status call.

    It never returns if the member does not respond, so that the Status call provides the timeout and the error.
    """
    await unpatched.sleep(GRPC_HEAD_START_S)
    row, applied_index = await query_published(url, tls, base)
    if not row.id:
        await asyncio.Event().wait()
    return row, applied_index


async def list_members_if_starting(url: str, tls: TlsConfig) -> list[MemberInfo]:
    """Returns the member list of a member that serves no gRPC yet. It is empty for any other member."""
    await unpatched.sleep(GRPC_HEAD_START_S)
    from kvcluster.cluster.status.monitoring import read_published_members  # noqa: PLC0415 - aiohttp is slow to load

    try:
        return await read_published_members(url, tls)
    except KvClusterError:
        return []


async def query_published(url: str, tls: TlsConfig, base: MemberStatus) -> tuple[MemberStatus, int]:
    """Like `query_status`, for a member that is starting, or rejects the Status call because authentication is enabled."""
    from kvcluster.cluster.status.monitoring import read_published_status  # noqa: PLC0415 - aiohttp is slow to load

    try:
        status = await read_published_status(url, tls)
    except KvClusterError as error:
        return base._replace(state="unknown", error=f"the Status call is not available, and {error}"), 0
    errors = [] if status.leader else [NoLeaderError.message]
    if status.disk_problem:
        errors.append(f"disk: {status.disk_problem}")
    row = base._replace(
        state=describe_state(status.id, status.leader, is_learner=status.is_learner),
        id=status.id,
        is_leader=status.leader == status.id,
        leader=status.leader,
        term=status.term,
        index=status.commit_index,
        revision=status.revision,
        db_size_bytes=status.db_size_bytes,
        alarms=status.alarms,
        error="; ".join(errors),
    )
    return row, status.applied_index


def _fatal_error(member: MemberProcess) -> str:
    """Returns the fatal error of a member: the last line of its log, if cli/running.py wrote it."""
    *_, last = read_log(member.log) or [""]
    return last.removeprefix("kvcluster: ") if last.startswith("kvcluster: ") else ""


async def query_status(client: UnaryCalls, base: MemberStatus) -> tuple[MemberStatus, int]:
    """Returns a member's status and applied index. `base` holds the fields that are known without a response."""
    status = await client.status()
    is_leader = status.leader == status.member_id
    errors = [error for error in status.errors if not _ALARM.fullmatch(error)]
    row = base._replace(
        state=describe_state(status.member_id, status.leader, is_learner=status.is_learner),
        id=status.member_id,
        is_leader=is_leader,
        leader=status.leader,
        term=status.raft_term,
        index=status.raft_index,
        revision=status.revision,
        db_size_bytes=status.db_size_bytes,
        alarms=tuple(dict.fromkeys(match[1] for error in status.errors if (match := _ALARM.fullmatch(error)))),
        error="; ".join(errors),
    )
    return row, status.raft_applied_index


def client_tls(flags: Mapping[str, str]) -> TlsConfig:
    """Returns the TLS settings for a client of a member with these flags.

    If a client certificate is required, the member's own is used. Without --trusted-ca-file the member's certificate is
    not verified.
    """
    ca_file = flags.get("trusted-ca-file", "")
    own = (flags.get("cert-file", ""), flags.get("key-file", "")) if ca_file else ("", "")
    return TlsConfig(ca_file, *own, insecure_skip_verify=not ca_file)


def etcdctl_environment(members: Sequence[MemberProcess]) -> dict[str, str]:
    """Returns the environment variables that point etcdctl at these members."""
    variables = {"ETCDCTL_ENDPOINTS": ",".join(member.client_url for member in members)}
    if members[0].client_url.startswith("https:"):
        tls = client_tls(members[0].flags)
        variables |= {
            "ETCDCTL_CACERT": tls.ca_file,
            "ETCDCTL_CERT": tls.cert_file,
            "ETCDCTL_KEY": tls.key_file,
            "ETCDCTL_INSECURE_SKIP_TLS_VERIFY": "true" if tls.insecure_skip_verify else "",
            "ETCDCTL_INSECURE_TRANSPORT": "false"
            if tls.insecure_skip_verify
            else "",  # otherwise etcdctl ignores the line above
        }
    return {name: value for name, value in variables.items() if value}
