"""Checks before a run that the server lets this client use the keys, so that the run does not measure rejections."""

from __future__ import annotations

import os

from kvcluster import pb
from kvcluster.bench.channels.connections import LoadError, open_channels
from kvcluster.bench.plan import Plan
from kvcluster.bench.workloads.unary import TXN
from kvcluster.errors import PermissionDeniedError, UserEmptyError


async def check_permissions(plan: Plan) -> None:
    """Raises LoadError if the first endpoint is unreachable, or denies what the workload needs. Changes no key.

    The server authorizes both branches of a transaction, and never runs the failure branch of one without comparisons.
    Other errors are left to the run, which counts them.
    """
    probes = _build_probes(plan)
    if not probes:
        return
    (channel,) = await open_channels(plan, 1)
    endpoint = channel.channel.endpoint
    try:
        for verb, operation in probes.items():
            outcome = await channel.call(TXN, pb.TxnRequest(failure=[operation]).SerializeToString(), plan.timeout_s)
            if outcome.details == UserEmptyError.message:
                raise LoadError(f"{endpoint} requires authentication: give a user name and a password")
            if outcome.details == PermissionDeniedError.message:
                user = f'the user "{plan.user}"' if plan.user else "the user in the client certificate's Common Name"
                keys = f'"{plan.range_key}"' if plan.range_key else f'keys with the prefix "{plan.prefix}"'
                raise LoadError(f"{endpoint}: permission denied: {user} may not {verb} {keys}")
    finally:
        channel.close()


def _build_probes(plan: Plan) -> dict[str, pb.RequestOp]:
    """Returns an operation for each permission that the workload needs. `range` also writes, to create its keys."""
    if plan.range_key:
        request = pb.RangeRequest(key=os.fsencode(plan.range_key), range_end=os.fsencode(plan.range_end))
        return {"read": pb.RequestOp(request_range=request)}
    key = plan.prefix.encode()
    write = {"write": pb.RequestOp(request_put=pb.PutRequest(key=key))}
    read = {"read": pb.RequestOp(request_range=pb.RangeRequest(key=key))}
    if plan.workload in ("lease", "kube-watch"):
        return {}
    return write if plan.workload == "put" or (plan.workload, plan.mode) == ("txn", "put") else write | read
