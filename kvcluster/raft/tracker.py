"""Tracks the members: the progress of their logs, and the votes of an election. Upstream: tracker/tracker.go.

Progress is meaningful only on a leader, votes only on a candidate; both are reset at every change of role. Invariant: the keys of
`progress` are exactly the voters and learners, in ascending order, which is also the order of broadcasts.
"""

from __future__ import annotations

from kvcluster.raft.progress import Progress
from kvcluster.raft.quorum import VoteResult, committed_index, quorum_size, vote_result
from kvcluster.raft.types import ConfState


class Tracker:
    """The progress and votes of the members of a ConfState. `switch_to_config` keeps the data of remaining members."""

    __slots__ = ("conf_state", "voters", "progress", "votes", "max_inflight_messages", "is_singleton")

    def __init__(self, conf_state: ConfState, max_inflight_messages: int) -> None:
        self.max_inflight_messages = max_inflight_messages
        self.progress: dict[int, Progress] = {}
        self.votes: dict[int, bool] = {}
        self.switch_to_config(conf_state, next=1)

    def switch_to_config(self, conf_state: ConfState, next: int) -> None:
        """Activates `conf_state`. New members are probed from index `next` on."""
        known = self.progress
        ids = sorted([*conf_state.voters, *conf_state.learners])
        self.conf_state = conf_state
        self.voters = conf_state.voters
        self.is_singleton = len(conf_state.voters) == 1
        self.progress = {id: known.get(id) or Progress(0, next, self.max_inflight_messages) for id in ids}

    def reset(self, self_id: int, last_index: int) -> None:
        """Resets progress and votes, for a new role or term."""
        self.votes.clear()
        limit = self.max_inflight_messages
        for id in self.progress:
            match = last_index if id == self_id else 0
            self.progress[id] = Progress(match, last_index + 1, limit)

    def committed(self) -> int:
        """Returns the highest index that is replicated on a quorum."""
        progress = self.progress
        return committed_index(self.voters, {id: progress[id].match for id in self.voters})

    def quorum_active(self, self_id: int) -> bool:
        """Returns whether a quorum, including this member, was active since the last call. Starts the next period."""
        active = 0
        for id in self.voters:
            progress = self.progress[id]
            if id == self_id or progress.recent_active:
                active += 1
        for progress in self.progress.values():
            progress.recent_active = False
        return active >= quorum_size(len(self.voters))

    def record_vote(self, id: int, granted: bool) -> VoteResult:
        """Counts a vote; a second vote of the same member changes nothing."""
        self.votes.setdefault(id, granted)
        return vote_result(self.voters, self.votes)

    def check_invariants(self) -> None:
        assert list(self.progress) == sorted([*self.conf_state.voters, *self.conf_state.learners])
        for progress in self.progress.values():
            progress.check_invariants()
