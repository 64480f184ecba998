"""Applies lease grants and revocations. The leader handles keep-alives without log entries (lease/lessor.py).

Upstream: server/etcdserver/apply.
"""

from __future__ import annotations

from kvcluster import pb
from kvcluster.apply.applied import Applied
from kvcluster.apply.kv import publish
from kvcluster.apply.state import State
from kvcluster.apply.wire import lease_grant_body


def apply_lease_grant(state: State, request: pb.LeaseGrantRequest) -> Applied:
    """Grants a lease, whose ID was chosen before the proposal. Raises LeaseExistsError or LeaseTtlTooLargeError."""
    ttl_s = state.lessor.grant(request.ID, request.TTL)
    return Applied(state.store.revision, lease_grant_body(request.ID, ttl_s))


def apply_lease_revoke(state: State, request: pb.LeaseRevokeRequest) -> Applied:
    """Revokes a lease and deletes its keys, sorted, in one revision. Raises LeaseNotFoundError."""
    keys = state.lessor.revoke(request.ID)
    txn = state.store.begin()
    for key in keys:
        txn.delete_range(key)
    state.count(deletes=len(keys))
    publish(state, txn.commit())
    return Applied(state.store.revision)
