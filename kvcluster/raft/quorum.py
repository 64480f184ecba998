"""Majority quorums: the commit index and the result of a vote. Upstream: quorum/majority.go.

A group without voters never agrees on anything.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import IntEnum


class VoteResult(IntEnum):
    PENDING = 0
    LOST = 1
    WON = 2


def quorum_size(voters: int) -> int:
    """Returns the number of voters that form a majority: 1 of 1, 2 of 2 and 3, 3 of 4 and 5."""
    return voters // 2 + 1


def committed_index(voters: Sequence[int], acknowledged: Mapping[int, int]) -> int:
    """Returns the largest number that a majority of `voters` has acknowledged. Voters missing in the mapping count as 0.

    voter 1  ████████ 8
    voter 2  █████ 5         sorted: 2 5 8; the quorum is 2, and the second largest is 5
    voter 3  ██ 2
    """
    count = len(voters)
    if count == 0:
        return 0
    get = acknowledged.get
    return sorted([get(voter, 0) for voter in voters])[count - quorum_size(count)]


def vote_result(voters: Sequence[int], votes: Mapping[int, bool]) -> VoteResult:
    """Returns the state of a vote. Only votes of `voters` count.

    LOST means that a majority cannot be reached any more.
    """
    needed = quorum_size(len(voters))
    granted = missing = 0
    for voter in voters:
        vote = votes.get(voter)
        if vote is None:
            missing += 1
        elif vote:
            granted += 1
    if granted >= needed:
        return VoteResult.WON
    if granted + missing >= needed and voters:
        return VoteResult.PENDING
    return VoteResult.LOST
