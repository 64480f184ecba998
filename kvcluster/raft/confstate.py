"""Validates the configuration of a group: its voters and learners.

Upstream: raftpb.ConfState.
"""

from __future__ import annotations

from collections.abc import Iterable

from kvcluster.raft.types import NO_MEMBER, ConfState


def build_conf_state(voters: Iterable[int], learners: Iterable[int] = ()) -> ConfState:
    """Builds a validated configuration with sorted IDs.

    Args:
        voters: The IDs of the voting members.
        learners: The IDs of the members that receive the log but do not vote.

    Raises:
        ValueError: There is no voter, or an ID is invalid or occurs twice.
    """
    voters = tuple(sorted(voters))
    learners = tuple(sorted(learners))
    if not voters:
        raise ValueError("a group needs at least one voter")
    ids = [*voters, *learners]
    for id in ids:
        if not isinstance(id, int) or not NO_MEMBER < id < 1 << 64:
            raise ValueError(f"a member ID must be a number from 1 to 2**64-1, not {id!r}")
    if len(set(ids)) != len(ids):
        raise ValueError(f"duplicate member IDs: {ids}")
    return ConfState(voters, learners)
