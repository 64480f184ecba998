"""Finds the leader of a cluster, for `--target-leader`.

Upstream: etcd's tools/benchmark/cmd/util.go (until 3.6).
"""

from __future__ import annotations

from dataclasses import replace

from kvcluster import pb
from kvcluster.bench.channels.connections import MEMBER_LIST, STATUS, LoadError, open_channels
from kvcluster.bench.plan import Plan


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


async def _call(plan: Plan, endpoint: str, path: str) -> bytes:
    (channel,) = await open_channels(replace(plan, endpoints=[endpoint]), 1)
    try:
        outcome = await channel.call(path, b"", plan.timeout_s)
    finally:
        channel.close()
    if not outcome.ok:
        raise LoadError(f"cannot target the leader: {endpoint}: {outcome.details} (code {outcome.code})")
    return outcome.payload
