"""Readiness checks for member processes, with the reason when one fails to start."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any
from urllib.parse import urlsplit

from kvcluster.cluster.processes.orphans import PROXY
from kvcluster.cluster.processes.state import ClusterError, MemberProcess
from kvcluster.cluster.status.members import AUTH_ERRORS, QUERY_TIMEOUT_S, client_tls, query_members
from kvcluster.config import find_socket_path
from kvcluster.errors import NoLeaderError
from kvcluster.support.concurrency.tasks import Nursery, race
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.process.child import read_log
from kvcluster.support.process.daemon import POLL_S, is_running
from kvcluster.support.sockets.dialing import dial_streams
from kvcluster.support.timing import unpatched

PROBE_INTERVAL_S = 0.01
"""The poll interval for a member that is starting. Every start takes up to this much longer."""


class PortInUseError(ClusterError):
    """Another process took a port after it was checked and before the member opened it."""


def build_process_error(process: MemberProcess, problem: str) -> ClusterError:
    """Builds the error for a failed member or proxy, with the tail of its log."""
    lines = read_log(process.log)[-5:]
    details = "".join(f"\n  {line}" for line in lines)
    cls = PortInUseError if any("in use" in line for line in lines) else ClusterError
    name = "the proxy between the members" if process.name == PROXY else f"member {process.name}"
    return cls(f"{name} {problem}{':' if details else ''}{details}")


async def wait_ready(
    members: Sequence[MemberProcess], timeout_s: float, wait_exited: Callable[[str], Awaitable[int]]
) -> None:
    """Waits until all members are healthy. Polls them in parallel, and checks that their processes are running.

    `wait_exited(name)` returns a member's exit code. Raises ClusterError with the tail of the log if a member exits or
    times out, and PortInUseError if its port was in use.
    """
    last_errors: dict[str, str] = {}
    probes: dict[asyncio.Task[None], MemberProcess] = {}

    async def probe_all() -> None:
        async with Nursery() as nursery:
            for member in members:
                probes[nursery.start(_until_ready(member, last_errors), f"probe of {member.name}")] = member

    try:
        async with asyncio.timeout(timeout_s):
            await wait_unless_exited(probe_all(), members, wait_exited)
    except TimeoutError:
        late = [member for probe, member in probes.items() if probe.cancelled()] or members
        names = ", ".join(member.name for member in late)
        details = last_errors.get(late[0].name, "no connection")
        if late[0].flags.get("trusted-ca-file"):
            details += "; with --trusted-ca-file the certificate in --cert-file must be valid for clients, too"
        raise build_process_error(
            late[0], f"not ready within {timeout_s:g} s (waiting for {names}; {details})"
        ) from None


async def wait_unless_exited(
    work: Coroutine[Any, Any, None],
    members: Sequence[MemberProcess],
    wait_exited: Callable[[str], Awaitable[int]],
) -> None:
    """Awaits work that can only finish while these members run.

    Raises the error of the work, or ClusterError with the tail of the log as soon as a member has exited.
    """

    async def watch_members() -> None:
        while True:
            for member in members:
                if not is_running(member):
                    raise build_process_error(member, f"exited with code {await wait_exited(member.name)}")
            await unpatched.sleep(POLL_S)

    await race(work, watch_members())


async def _until_ready(member: MemberProcess, last_errors: dict[str, str]) -> None:
    """Waits until the member serves a linearizable read, like `etcdctl endpoint health`.

    Learners reject such reads, and only need a leader. The last error is stored in `last_errors` under the member's name.
    """
    timeout_s = QUERY_TIMEOUT_S
    while True:
        await _until_serving(member)
        deadline_s = unpatched.monotonic() + timeout_s
        try:
            await _check_ready(member, timeout_s)
            return
        except STORE_ERRORS as error:
            last_errors[member.name] = str(error) or type(error).__name__
            if unpatched.monotonic() >= deadline_s:
                timeout_s *= 2  # on a busy host, every attempt with the same timeout could fail in the same way
            await unpatched.sleep(PROBE_INTERVAL_S)


async def _check_ready(member: MemberProcess, timeout_s: float) -> None:
    """Raises OSError or KvClusterError unless the member is ready."""
    from kvcluster.client import connect  # noqa: PLC0415 - `kvcluster env` needs no client

    tls = client_tls(member.flags)
    try:
        async with await connect(member.client_url, timeout_s=timeout_s, tls=tls) as client:
            status = await client.status()
            if not status.is_learner:
                await client.get(b"health")
            elif not status.leader:
                raise NoLeaderError
    except AUTH_ERRORS:
        if member.flags.get("transport") == "grpcio":  # it serves no HTTP, and responds only once it has caught up
            return
        from kvcluster.cluster.status.monitoring import check_linearizable_read, read_published_status  # noqa: PLC0415 - aiohttp is slow to load

        published = await read_published_status(member.client_url, tls)
        if not published.is_learner:
            await check_linearizable_read(member.client_url, tls)
        elif not published.leader:
            raise NoLeaderError from None


async def wait_for_known_leader(member: MemberProcess) -> None:
    """Waits until the member has a leader. This is the check for learners, which serve no linearizable reads."""
    await _until_serving(member)
    while True:
        (row,) = await query_members([member])
        if row.leader:
            return
        await unpatched.sleep(POLL_S)


async def wait_while_learner(member: MemberProcess) -> None:
    """Waits until a promoted member has applied its own promotion. Until then, it rejects writes as a learner does."""
    while True:
        (row,) = await query_members([member])
        if row.state != "learner":
            return
        await unpatched.sleep(POLL_S)


async def _until_serving(member: MemberProcess) -> None:
    """Waits until the member accepts connections. Polls quickly, whereas `connect` would back off."""
    path, address = find_socket_path(member.client_url), urlsplit(member.client_url)
    while True:
        try:
            if path is None:
                _, writer = await dial_streams(address.hostname, address.port)
            else:
                _, writer = await asyncio.open_unix_connection(path)
            writer.close()
            return
        except OSError:
            await unpatched.sleep(PROBE_INTERVAL_S)
