"""The leader's view of its followers' progress, and leadership transfer (Maintenance.MoveLeader).

Upstream: MoveLeader and isLearnerReady in server/etcdserver/server.go.
"""

from __future__ import annotations

from collections.abc import Callable

from kvcluster.apply import Membership
from kvcluster.errors import BadLeaderTransfereeError, EtcdError, LeaderTransferTimeoutError, NotLeaderError
from kvcluster.member.config import MemberConfig
from kvcluster.member.membership import READY_FRACTION
from kvcluster.raft import NO_MEMBER, ProgressState, ProgressStatus, RawNode

Done = Callable[[EtcdError | None], object]


class Leadership:
    """The leadership transfers of one member. `respond` calls a `done` callback and handles its exceptions."""

    __slots__ = ("_config", "_node", "_membership", "_respond", "waiting", "_now_tick", "_stopped")

    def __init__(
        self,
        config: MemberConfig,
        node: RawNode,
        membership: Membership,
        respond: Callable[[Done, EtcdError | None], object],
    ) -> None:
        self._config = config
        self._node = node
        self._membership = membership
        self._respond = respond
        self.waiting: list[tuple[int, Done, int]] = []
        """Transfers in progress: the new leader, the caller's `done`, and the deadline. Read only."""
        self._now_tick = 0
        self._stopped: EtcdError | None = None

    def move(self, target: int, done: Done) -> None:
        """Transfers leadership to `target`. Calls done(None) once `target` leads, or done(error) on failure or timeout."""
        if self._stopped is not None:
            done(self._stopped)
        elif self._node.leader != self._config.id:
            done(NotLeaderError())
        elif target not in self._membership.voters:
            done(BadLeaderTransfereeError())
        elif target == self._config.id:
            done(None)
        else:
            self.waiting.append((target, done, self._now_tick + self._config.request_timeout_ticks))
            self._node.transfer_leader(target)

    def find_successor(self, is_up: Callable[[int], bool]) -> int:
        """Returns the best transferee: the connected voter with the longest log, or 0 if there is none.

        A frozen or partitioned voter stays connected, so those that respond come first.
        """
        progress = self._node.status().progress  # empty except on the leader
        candidates = [id for id in self._membership.voters if id in progress and id != self._config.id and is_up(id)]
        return max(
            candidates, key=lambda id: (self._is_responsive(progress[id]), progress[id].match), default=NO_MEMBER
        )

    def is_in_sync(self, learner: int) -> bool:
        """Returns whether a learner responds and has nearly the whole log. Always False except on the leader.

        etcd checks only the log. But a learner that has stopped keeps its share of the log for a long time, and its
        promotion can cost the quorum that would be needed to remove it again.
        """
        progress = self._node.status().progress
        learner_progress = progress.get(learner)
        return (
            learner_progress is not None
            and self._is_responsive(learner_progress)
            and learner_progress.match >= READY_FRACTION * progress[self._config.id].match
        )

    def is_snapshot_awaited(self) -> bool:
        """Returns whether this member leads, and a follower needs a snapshot that has not been sent yet."""
        return any(progress.awaits_snapshot for progress in self._present_members())

    def catch_up_positions(self) -> list[int]:
        """Returns, for each follower that was sent a snapshot in this term, the index after which it needs the log.

        The follower still counts after it has acknowledged the snapshot: it must yet fetch what was written meanwhile,
        and what made it fall behind may last. A follower that has no room for the log does not count.
        """
        return [
            max(progress.match, progress.sent_snapshot)
            for progress in self._present_members()
            if progress.sent_snapshot and (progress.room_bytes is None or progress.state is ProgressState.SNAPSHOT)
        ]

    def _present_members(self) -> list[ProgressStatus]:
        """Returns the progress of the members that do not count as gone. Empty except on the leader."""
        limit = self._config.max_silent_ticks
        return [progress for progress in self._node.status().progress.values() if progress.silent_ticks < limit]

    def _is_responsive(self, progress: ProgressStatus) -> bool:
        return progress.silent_ticks <= self._config.election_ticks

    # ---- called by the member ----

    def complete_transfers(self, now_tick: int) -> None:
        """Completes the transfers whose target leads now, and fails those whose deadline has passed."""
        self._now_tick = now_tick
        waiting, self.waiting = self.waiting, []
        for target, done, deadline_tick in waiting:
            if self._node.leader == target:
                self._respond(done, None)
            elif now_tick >= deadline_tick:
                self._respond(done, LeaderTransferTimeoutError())
            else:
                self.waiting.append((target, done, deadline_tick))

    def stop(self, error: EtcdError) -> None:
        """Fails all pending and future transfers with `error`."""
        self._stopped = error
        waiting, self.waiting = self.waiting, []
        for _, done, _ in waiting:
            self._respond(done, error)
