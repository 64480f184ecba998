"""Adds known bugs to the store, and checks that the simulator finds each of them within MAX_SEEDS seeds."""

from __future__ import annotations

import warnings
from dataclasses import replace

import pytest

from kvcluster.lease import Lessor
from kvcluster.member.disk_room import DiskRoom
from kvcluster.member.leader_requests import LeaderRequests
from kvcluster.member.leadership import Leadership
from kvcluster.member.snapshot_receiver import SnapshotReceiver
from kvcluster.mvcc import ReadView
from kvcluster.mvcc.index import KeyIndex
from kvcluster.raft import Role, confchange, rawnode, reads, replication
from kvcluster.raft.log import RaftLog
from kvcluster.server.disk_policy import DiskPolicy
from kvcluster.wal import DiskStorage
from kvcluster.watch import WatchHub
from tests.helpers.repetitions import integration_after
from tests.simulation import RESTARTS, Simulation, draw_options

pytestmark = pytest.mark.logs_errors("the disk is full", "cannot be written")

MAX_SEEDS = 200


def read_without_asking_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """A leader that was replaced still serves reads, with old data (etcd#20418)."""

    def respond_at_once(raft, requester, context, *_):
        reads._respond(raft, requester, raft.log.committed, context)

    patch.setattr(reads, "begin_read", respond_at_once)
    patch.setattr(rawnode, "begin_read", respond_at_once)


def miss_unchanged_keys(patch: pytest.MonkeyPatch) -> None:
    """A read of one key misses a key that has not changed since its creation."""
    find = KeyIndex.find

    def find_changed(self, key):
        kv = find(self, key)
        return kv if kv is not None and kv.version > 1 else None

    patch.setattr(KeyIndex, "find", find_changed)


def forget_votes(patch: pytest.MonkeyPatch) -> None:
    """A member that restarts votes a second time in the same term."""
    persist = DiskStorage.set_hard_state
    patch.setattr(DiskStorage, "set_hard_state", lambda self, state: persist(self, state._replace(vote=0)))


def vote_for_any_candidate(patch: pytest.MonkeyPatch) -> None:
    """A candidate can win although its log lacks committed entries."""
    patch.setattr(RaftLog, "is_up_to_date", lambda *_: True)


def commit_alone(patch: pytest.MonkeyPatch) -> None:
    """A leader commits entries that no other member has."""

    def commit(raft):
        raft.log.committed = raft.tracker.progress[raft.id].match
        return True

    patch.setattr(replication, "try_commit", commit)


def keep_conflicting_entries(patch: pytest.MonkeyPatch) -> None:
    """A follower compares only the indexes of entries, not their terms."""

    def find_conflict(self, entries):
        return sum(entry.index <= self.last_index() for entry in entries)

    patch.setattr(RaftLog, "find_conflict", find_conflict)


def acknowledge_before_sync(patch: pytest.MonkeyPatch) -> None:
    """Acknowledged writes can be lost in a power failure."""
    call_or_fail = DiskStorage._call_or_fail

    def do(self, operation, *arguments):
        if operation.__name__ != "sync":
            call_or_fail(self, operation, *arguments)

    patch.setattr(DiskStorage, "_call_or_fail", do)


def notify_only_leaders_of_new_members(patch: pytest.MonkeyPatch) -> None:
    """After a membership change, the next leader still counts quorums of the original members."""
    apply = confchange.apply_conf_state

    def apply_as_leader(raft, conf_state):
        if raft.role is Role.LEADER:
            apply(raft, conf_state)

    patch.setattr(rawnode, "apply_conf_state", apply_as_leader)


def skip_events_of_slow_watchers(patch: pytest.MonkeyPatch) -> None:
    """A watcher that was full continues after the events that it could not accept (etcd#17529)."""
    fall_behind = WatchHub._fall_behind
    patch.setattr(WatchHub, "_fall_behind", lambda self, watcher, revision: fall_behind(self, watcher, revision + 1))


def send_old_events_to_watchers_of_future_revisions(patch: pytest.MonkeyPatch) -> None:
    """A watch that resumes at a member that is behind receives events again (etcd#15271, etcd#20221)."""
    subscribe = WatchHub.subscribe

    def begin_now(self, key, range_end=b"", start_revision=0, **options):
        return subscribe(self, key, range_end, min(start_revision, self.revision + 1), **options)

    patch.setattr(WatchHub, "subscribe", begin_now)


def lose_deletes_in_compactions(patch: pytest.MonkeyPatch) -> None:
    """After a compaction at the revision of a delete, watchers do not receive the delete (etcd#18089, etcd#19179)."""
    select_events = ReadView.select_events

    def without_first_deletes(self, *arguments, **options):
        for revision, events in select_events(self, *arguments, **options):
            if revision == self.compacted_revision:
                yield revision, [event for event in events if event.kv.version]
            else:
                yield revision, events

    patch.setattr(ReadView, "select_events", without_first_deletes)


def forget_leases_in_snapshots(patch: pytest.MonkeyPatch) -> None:
    """A member that receives a snapshot keeps its old leases."""
    patch.setattr(Lessor, "adopt", lambda *_: None)


def respond_for_others_without_what_they_have_seen(patch: pytest.MonkeyPatch) -> None:
    """A leader whose disk is slow reports a lease as ended that a follower has granted."""
    patch.setattr(LeaderRequests, "on_request", lambda self, request: self._send_response(request, None))


def take_a_cleared_flag_for_a_lost_follower(patch: pytest.MonkeyPatch) -> None:
    """The leader drops its log during a slow transfer, after a quorum check has cleared `recent_active`."""

    def find_active(self):
        return [progress for progress in self._node.status().progress.values() if progress.recent_active]

    patch.setattr(Leadership, "_present_members", find_active)


def reject_appends_while_decoding(patch: pytest.MonkeyPatch) -> None:
    """The leader takes a snapshot for lost that its follower is still decoding."""
    patch.setattr(SnapshotReceiver, "is_early", lambda *_: False)


def never_resume_watchers(patch: pytest.MonkeyPatch) -> None:
    """A watcher that was full stays unsynced."""
    patch.setattr(WatchHub, "resume", lambda *_: None)


def accept_entries_until_the_disk_is_full(patch: pytest.MonkeyPatch) -> None:
    """A follower with a small disk keeps no room for the snapshot that would free that disk."""
    patch.setattr(DiskRoom, "admit_entries", lambda *_: True)


def hide_the_lack_of_room_from_the_leader(patch: pytest.MonkeyPatch) -> None:
    """The leader sends one snapshot after another that its follower drops."""
    patch.setattr(rawnode.RawNode, "report_room", lambda *_: None)


def raise_the_alarm_without_catching_up(patch: pytest.MonkeyPatch) -> None:
    """A member that restarts with an outdated state stops the writes of the cluster."""
    update_alarm = DiskPolicy._update_alarm

    def raise_at_once(self, is_saving):
        member = self._member
        if not (member.disk.has_space or member.is_replaying or member.has_no_space_alarm):
            self._storage.set_disk_alarm(True)
            member.raise_no_space()
        update_alarm(self, is_saving)

    patch.setattr(DiskPolicy, "_update_alarm", raise_at_once)


BUGS = {
    # bug: (the first seed that finds it, to save time; the error that the simulator reports)
    read_without_asking_a_quorum: (66, "stale"),
    miss_unchanged_keys: (1, "read|was"),
    forget_votes: (102, "both led term"),
    vote_for_any_candidate: (5, "commit|lost"),
    commit_alone: (5, "commit|lost"),
    keep_conflicting_entries: (5, "commit|lost"),
    acknowledge_before_sync: (0, "corrupt|lost"),
    notify_only_leaders_of_new_members: (63, "after the last fault|commit"),
    skip_events_of_slow_watchers: (0, "watcher .* expected|background work"),
    send_old_events_to_watchers_of_future_revisions: (0, "watcher .* (after|needs)"),
    lose_deletes_in_compactions: (74, "revision .* expected"),
    forget_leases_in_snapshots: (0, "applied index|but was"),
    respond_for_others_without_what_they_have_seen: (25, "alive is reported as expired"),
    take_a_cleared_flag_for_a_lost_follower: (7, "second snapshot"),
    reject_appends_while_decoding: (44, "second snapshot"),
    never_resume_watchers: (0, "no catch-up of .*watch"),
    accept_entries_until_the_disk_is_full: (33, "no catch-up of .*member|no write succeeds"),
    hide_the_lack_of_room_from_the_leader: (5, "for which it has no room"),
    raise_the_alarm_without_catching_up: (64, "a state that the cluster has left"),
}


@pytest.mark.pure
@pytest.mark.parametrize("add_bug", integration_after(2, BUGS))
def test_the_simulator_finds_the_bug(add_bug, monkeypatch):
    add_bug(monkeypatch)
    first_seed, message = BUGS[add_bug]
    with pytest.raises(Exception, match=message):  # Violation, or another error if a member itself detects the bug
        for seed in range(first_seed, MAX_SEEDS):
            options = replace(RESTARTS, steps=500) if add_bug is forget_votes else draw_options(seed, steps=600)
            if add_bug is never_resume_watchers:  # it is found only at the deadline
                options = replace(options, recovery_steps=300)
            Simulation(seed, options).run()
    if seed != first_seed:  # any change of the store can change the runs, so this is no error
        warnings.warn(f"to save time, change the first seed of {add_bug.__name__} to {seed}", stacklevel=1)
