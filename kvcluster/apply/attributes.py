"""Applies the member attributes (name and client URLs) that a member publishes at startup, and downgrade targets.

Upstream: server/etcdserver/apply.
"""

from __future__ import annotations

from kvcluster import pb
from kvcluster.apply.applied import Applied
from kvcluster.apply.state import State


def apply_attributes(state: State, member: pb.Member) -> Applied:
    state.attributes[member.ID] = (member.name, tuple(member.clientURLs))
    return Applied(state.store.revision)


def apply_downgrade(state: State, request: pb.DowngradeRequest) -> Applied:
    """Stores the target version; "" clears it."""
    state.downgrade_target = request.version
    return Applied(state.store.revision)
