"""Finds the leader of a cluster, for `--target-leader`, and reads the Raft term, which shows whether the leader has changed.

Upstream: etcd's tools/benchmark/cmd/util.go (until 3.6).
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace

from google.protobuf.message import DecodeError

from kvcluster import pb
from kvcluster.bench.channels.connections import MEMBER_LIST, STATUS, LoadError, open_channels
from kvcluster.bench.plan import Plan
from kvcluster.support.concurrency.tasks import Nursery
from kvcluster.support.errors import STORE_ERRORS

TERM_TIMEOUT_S = 5.0
"""It allows for an election that is under way. The term is only for the report, so it must not hold up the run for longer."""


async def target_leader(plan: Plan) -> Plan:
    """Returns the plan with the leader as its only endpoint, if it has `target_leader`. Raises LoadError.

    The plan's own endpoints are preferred, because the URL that a member advertises may be unreachable from here.
    """
    if not plan.target_leader:
        return plan
    for endpoint in plan.endpoints:
        status = pb.StatusResponse.FromString(await _call(plan, endpoint, STATUS))
        if status.leader == status.header.member_id:
            return replace(plan, endpoints=[endpoint])
    for member in pb.MemberListResponse.FromString(await _call(plan, endpoint, MEMBER_LIST)).members:
        if status.leader == member.ID and member.clientURLs:
            return replace(plan, endpoints=member.clientURLs[:1])
    raise LoadError(f"cannot target the leader: {endpoint} knows of none")


async def read_term(plan: Plan) -> int | None:
    """Returns the cluster's term from the first endpoint that tells it, or None. An API server has no term.

    Unlike a status, the list of members needs no permission, and a member that has missed an election does not serve it.
    """
    request = pb.MemberListRequest(linearizable=True).SerializeToString()

    async def ask(endpoint: str) -> int | None:
        with contextlib.suppress(*STORE_ERRORS, DecodeError):
            (channel,) = await open_channels(replace(plan, endpoints=[endpoint]), 1)
            with contextlib.closing(channel):
                outcome = await channel.call(MEMBER_LIST, request, TERM_TIMEOUT_S)
            if outcome.ok:
                return pb.MemberListResponse.FromString(outcome.payload).header.raft_term or None
        return None

    if plan.workload == "kube-watch":
        return None
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(min(plan.timeout_s, TERM_TIMEOUT_S)), Nursery() as nursery:
            asking = [
                nursery.start(ask(endpoint), "request for the term", is_daemon=True) for endpoint in plan.endpoints
            ]
            async for task in asyncio.as_completed(asking):
                if term := task.result():
                    return term
    return None


async def _call(plan: Plan, endpoint: str, path: str) -> bytes:
    (channel,) = await open_channels(replace(plan, endpoints=[endpoint]), 1)
    try:
        outcome = await channel.call(path, b"", plan.timeout_s)
    finally:
        channel.close()
    if not outcome.ok:
        raise LoadError(f"cannot target the leader: {endpoint}: {outcome.details} (code {outcome.code})")
    return outcome.payload
