"""Detects that the store has lost its quorum.

kube-apiserver learns it from etcd, which closes the watches of a member that has had no leader for several election
timeouts. Our store clients resume such a watch silently, so this module asks the member instead.

A store that does not respond at all has not reported a lost quorum. kube-apiserver keeps waiting for such a store, too.

Upstream: WithRequireLeader in apiserver/pkg/storage/etcd3/watcher.go.
"""

from __future__ import annotations

import asyncio
from functools import partial

from apiserver.server.storage.object_store import read_with_retries
from kvcluster.client import Client
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched

LEADERLESS_S = 5.0
"""The seconds of real time without a leader after which the quorum counts as lost.

kube-apiserver 1.34.3 took 5 to 35 s. An ordinary election takes 1 to 2 s with etcd's defaults.
"""
POLL_S = 1.0
"""The interval between two questions for the leader. It is etcd's default election timeout."""

_PROBE = b"/registry/health"


async def wait_for_lost_quorum(kv: Client) -> None:
    """Returns when the store has had no leader for LEADERLESS_S."""
    while True:
        await unpatched.sleep(POLL_S)
        if not await _reports_no_leader(kv):
            continue
        # The read waits for an election, and fails over to another member if only this one is partitioned.
        if await _can_read(kv):
            continue
        # The read also times out if this process was frozen, so the member has to confirm the cause.
        if await _reports_no_leader(kv):
            return


async def wait_for_quorum(kv: Client) -> None:
    """Returns when the store serves linearizable reads."""
    while not await _can_read(kv):
        await unpatched.sleep(POLL_S)


async def _reports_no_leader(kv: Client) -> bool:
    find_revision = getattr(kv, "find_revision", None)  # only an in-process store has this method
    if find_revision is not None and find_revision() is not None:
        return False  # it is the only voter and leads, so the usual fake cluster needs no request
    try:
        status = await kv.status()
    except STORE_ERRORS:
        return False
    return not status.leader


async def _can_read(kv: Client) -> bool:
    """Returns whether a linearizable read succeeds within LEADERLESS_S."""
    try:
        async with asyncio.timeout(LEADERLESS_S):
            await read_with_retries(partial(kv.get, _PROBE))
    except STORE_ERRORS:
        return False
    return True
