"""Checks that the endpoints of a plan belong to one cluster.

Otherwise the writes would go to one cluster and some of the watchers to another, which would seem to lose events.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from dataclasses import replace

from kvcluster import pb
from kvcluster.bench.channels.connections import STATUS, LoadError, open_channels
from kvcluster.bench.host.environment import open_api_server_readers
from kvcluster.bench.plan import Plan
from kvcluster.support.concurrency.tasks import finish_all
from kvcluster.support.errors import STORE_ERRORS

TIMEOUT_S = 2.0
"""An endpoint that has not responded by then is not checked, because a run may begin while a member is down."""


async def check_one_cluster(plan: Plan) -> None:
    """Raises LoadError if two endpoints say that they belong to different clusters."""
    if len(plan.endpoints) < 2:
        return
    identities = await finish_all(*(_identify(replace(plan, endpoints=[endpoint])) for endpoint in plan.endpoints))
    endpoints = {identity: endpoint for endpoint, identity in zip(plan.endpoints, identities, strict=True) if identity}
    if len(endpoints) > 1:
        first, second, *_ = endpoints.values()
        raise LoadError(
            f"{first} and {second} belong to different clusters. To compare them, name each: "
            f"--endpoints before={first} --endpoints after={second} --rate 1000"
        )


async def _identify(plan: Plan) -> str:
    """Returns what tells the cluster of the plan's only endpoint from others, or "" if it does not say."""
    with suppress(*STORE_ERRORS, ValueError, LookupError, TypeError):
        async with asyncio.timeout(TIMEOUT_S):
            if plan.workload == "kube-watch":
                async with open_api_server_readers(plan, "/api/v1/namespaces/default") as readers:
                    (read,) = readers.values()
                    return str(json.loads(await read())["metadata"]["uid"])
            (channel,) = await open_channels(plan, 1)
            try:
                outcome = await channel.call(STATUS, b"", TIMEOUT_S)
            finally:
                channel.close()
            if outcome.ok:
                return str(pb.StatusResponse.FromString(outcome.payload).header.cluster_id or "")
    return ""
