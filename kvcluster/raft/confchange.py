"""Configuration changes, one member at a time (Raft thesis 4.1).

The initial voters come from the storage, or from a snapshot. A change is an entry of type CONF_CHANGE.
A leader has at most one change in progress, and each affects one member, so that any quorum of the old configuration overlaps
any quorum of the new one. A change takes effect when it is applied: the caller then calls `RawNode.apply_conf_change` with
the new configuration.

Upstream: the package confchange.
"""

from __future__ import annotations

from kvcluster.raft import replication
from kvcluster.raft.raft import Raft
from kvcluster.raft.types import NO_MEMBER, ConfState, Role


def apply_conf_state(raft: Raft, conf_state: ConfState) -> None:
    """Activates a configuration. A leader that is not a voter in it steps down; otherwise it continues with the new quorum.

    New members count as recently active, so that a leader does not lose its quorum before they have sent a message.
    """
    tracker = raft.tracker
    before = tracker.progress
    tracker.switch_to_config(conf_state, next=raft.log.last_index() + 1)
    if raft.role is not Role.LEADER:
        if raft.role in (Role.CANDIDATE, Role.PRE_CANDIDATE) and not raft.is_voter:
            raft.become_follower(raft.term, NO_MEMBER)
        return
    if not raft.is_voter:
        raft.become_follower(raft.term, NO_MEMBER)
        return
    for id, progress in tracker.progress.items():
        if id not in before:
            progress.recent_active = True
    if raft.transferee not in tracker.voters:
        raft.transferee = NO_MEMBER
    if len(tracker.progress) > 1:
        raft.append_due = True
    replication.try_commit(raft)
