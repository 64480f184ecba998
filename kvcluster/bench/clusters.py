"""Checks that the endpoints of a plan belong to one cluster.

Otherwise the writes would go to one cluster and some of the watchers to another, which would seem to lose events.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import closing, suppress
from dataclasses import replace
from itertools import combinations

from kvcluster import pb
from kvcluster.bench.channels.connections import MEMBER_LIST, STATUS, LoadError, open_channels
from kvcluster.bench.host.environment import open_api_server_readers
from kvcluster.bench.plan import Plan
from kvcluster.support.concurrency.tasks import finish_all
from kvcluster.support.errors import STORE_ERRORS

TIMEOUT_S = 5.0
"""An endpoint that has not responded by then is not checked, because a run may begin while a member is down."""


async def check_one_cluster(plan: Plan) -> None:
    """Raises LoadError if two endpoints say that they belong to different clusters."""
    if len(plan.endpoints) < 2:
        return
    identities = await finish_all(*(_identify(replace(plan, endpoints=[endpoint])) for endpoint in plan.endpoints))
    for (first, one), (second, other) in combinations(zip(plan.endpoints, identities, strict=True), 2):
        if any(one[name] != other[name] for name in one.keys() & other.keys()):
            raise LoadError(
                f"{first} and {second} belong to different clusters. To compare them, name each: "
                f"--endpoints before={first} --endpoints after={second} --rate 1000"
            )


async def _identify(plan: Plan) -> dict[str, object]:
    """Returns what the plan's only endpoint says about itself. In one cluster, all endpoints that state a fact agree on it."""
    facts: dict[str, object] = {}
    with suppress(*STORE_ERRORS, ValueError, LookupError, TypeError):
        async with asyncio.timeout(TIMEOUT_S):
            if plan.workload == "kube-watch":
                async with open_api_server_readers(plan, "/api/v1/namespaces/default") as readers:
                    (read,) = readers.values()
                    return {"cluster": json.loads(await read())["metadata"]["uid"]}
            (channel,) = await open_channels(plan, 1)
            with closing(channel):
                outcome = await channel.call(STATUS, b"", TIMEOUT_S)
                if not outcome.ok or not (header := pb.StatusResponse.FromString(outcome.payload).header).cluster_id:
                    return facts
                facts["cluster"] = header.cluster_id

                # The IDs are hashes of the advertised peer URLs, so all servers that keep the default have the same ones.
                outcome = await channel.call(MEMBER_LIST, b"", TIMEOUT_S)
                for member in pb.MemberListResponse.FromString(outcome.payload).members if outcome.ok else ():
                    if header.member_id == member.ID and member.clientURLs:
                        facts[f"URLs of member {member.ID}"] = set(member.clientURLs)
    return facts
