"""Applies lease grants and revocations. The leader handles keep-alives without log entries (lease/lessor.py).

Upstream: server/etcdserver/apply.
"""

from __future__ import annotations

from itertools import batched

from kvcluster import pb
from kvcluster.apply.applied import Applied
from kvcluster.apply.kv import commit
from kvcluster.apply.state import State
from kvcluster.apply.wire import lease_grant_body
from kvcluster.errors import LeaseNotFoundError
from kvcluster.lease import Lease
from kvcluster.steps import RECORD_COST, Steps


def apply_lease_grant(state: State, request: pb.LeaseGrantRequest) -> Applied:
    """Grants a lease, whose ID was chosen before the proposal. Raises LeaseExistsError or LeaseTtlTooLargeError."""
    ttl_s = state.lessor.grant(request.ID, request.TTL)
    return Applied(state.store.revision, lease_grant_body(request.ID, ttl_s))


def apply_lease_revoke(state: State, request: pb.LeaseRevokeRequest, needs_response: bool) -> Applied | Steps[Applied]:
    """Revokes a lease and deletes its keys, sorted, in one revision. The error may be LeaseNotFoundError."""
    lease = state.lessor.find(request.ID)
    if lease is None:
        error = LeaseNotFoundError()
        if needs_response and state.outcomes is not None:
            state.outcomes.add_rejection("LeaseRevoke", error, lease=request.ID)
        return Applied(state.store.revision, b"", error)
    if state.outcomes is not None:
        state.outcomes.add_ended_lease(lease, state.store.revision)
    state.count(deletes=len(lease.keys))
    store = state.store
    if len(lease.keys) > 1:  # most leases have one key, which needs no steps
        return _revoke_in_steps(state, lease)
    txn = store.begin()
    for key in state.lessor.revoke(lease.id):
        txn.delete_range(key)
    state.hub.publish(txn.revision, txn.commit())
    return Applied(store.revision)


def _revoke_in_steps(state: State, lease: Lease) -> Steps[Applied]:
    txn = state.store.begin()
    for keys in batched(lease.keys, txn.view.step_records, strict=False):
        txn.delete_sorted(keys)
        yield RECORD_COST * len(keys)
    yield from commit(state, txn)
    # In the same step as the commit, so that no client finds the lease gone while its keys exist.
    state.lessor.revoke(lease.id)
    return Applied(state.store.revision)
