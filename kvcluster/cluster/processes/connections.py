"""Connections to the members of a ProcessCluster, as a user with the root role if authentication is enabled."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING

from kvcluster.cluster.processes.state import ClusterError, MemberProcess
from kvcluster.cluster.status.members import AUTH_ERRORS, client_tls, list_members_if_starting, query_members
from kvcluster.errors import AuthFailedError, ConfigError
from kvcluster.support.concurrency.tasks import race, run_all
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.process.daemon import POLL_S, is_running
from kvcluster.support.process.inspection import is_paused
from kvcluster.support.timing import unpatched

if TYPE_CHECKING:
    from kvcluster.client import MemberInfo, RemoteClient

CONNECT_S = 20.0
"""The timeout for connecting and logging in, which needs a leader.

It outlasts two requests that time out during elections (7 s each).
"""
NEEDS_ROOT = "authentication is enabled, so this needs a user with the root role: set --user or ETCDCTL_USER"


def is_responsive(member: MemberProcess) -> bool:
    """Returns whether the member's process is running and not paused."""
    return is_running(member) and not is_paused(member.pid)


async def connect_as_admin(members: Sequence[MemberProcess], credentials: tuple[str, str]) -> RemoteClient:
    """Returns a client that may change the cluster. It logs in only if the members require a user.

    Raises:
        ClusterError: No member responds, or the credentials are missing or lack the root role.
        AuthFailedError: The user name or password is incorrect.
    """
    login = ("", "")
    try:
        async with asyncio.timeout(CONNECT_S):
            while True:
                try:
                    return await _connect(members, *login)
                except AUTH_ERRORS:
                    if login == credentials:
                        raise ClusterError(NEEDS_ROOT) from None
                    login = credentials
                except AuthFailedError, ClusterError, ConfigError:
                    raise
                except STORE_ERRORS:  # during an election, for example
                    await unpatched.sleep(POLL_S)
    except TimeoutError:
        problem = "no quorum confirmed the login" if login[0] else "no member responded"
        raise ClusterError(f"{problem} within {CONNECT_S:g} s: see kvcluster status") from None


async def find_learners(members: Sequence[MemberProcess]) -> set[str]:
    """Returns the names of the learners, according to the running members. Empty if none responds.

    If authentication is enabled, there is no member list, so only learners that respond are found.
    """
    names = {member.peer_url: member.name for member in members}
    try:
        infos = await race(_list_members(members), _list_members_if_all_start(members), expected=STORE_ERRORS)
    except STORE_ERRORS:
        return {row.name for row in await query_members(members) if row.state == "learner"}
    return {names.get(info.peer_urls[0], info.name or f"{info.id:x}") for info in infos if info.is_learner}


async def _list_members(members: Sequence[MemberProcess]) -> Sequence[MemberInfo]:
    async with await _connect(members) as client:
        return await client.members()


async def _list_members_if_all_start(members: Sequence[MemberProcess]) -> Sequence[MemberInfo]:
    """Returns the list of a starting member. It never returns if a member is ready, whose list may be newer."""
    candidates = [member for member in members if is_responsive(member)]
    member_lists = await run_all(
        *(list_members_if_starting(member.client_url, client_tls(member.flags)) for member in candidates)
    )
    if not member_lists or not all(member_lists):
        await asyncio.Event().wait()
    return member_lists[0]


async def _connect(members: Sequence[MemberProcess], user: str = "", password: str = "") -> RemoteClient:
    """Connects to the responsive members. Raises one of AUTH_ERRORS if they need a user, or if it is not an admin."""
    from kvcluster.client import connect  # noqa: PLC0415 - `kvcluster env` needs no client

    candidates = [member for member in members if is_responsive(member)]
    if not candidates:
        raise ClusterError("no other member is running")
    urls, tls = [member.client_url for member in candidates], client_tls(candidates[0].flags)
    client = await connect(urls, tls=tls, user=user, password=password)
    try:
        await (client.users() if user else client.status())
    except BaseException:
        await client.close()
        raise
    return client
