"""Replicates a leader's log to the other members and commits entries. All functions require the role LEADER.

Appends are batched: each event that calls for an append (a proposal, an acknowledgment, a commit) sets `append_due`, and
taking a Ready calls `flush`. So a hundred proposals and four acknowledgments result in one message per member, with
entries and commit index.

Unlike upstream, a member does not acknowledge an append that only announces a commit, because it has acknowledged the same index
before. That saves a quarter of the messages of a single write. If the earlier acknowledgment was lost, the next
heartbeat leads to a probe, which is always acknowledged.

Upstream: sendAppend and maybeCommit in raft.go.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvcluster.raft.errors import LogCompacted, ProposalDropped, SnapshotUnavailable, StepRejected
from kvcluster.raft.progress import PROBE, REPLICATE, SNAPSHOT, Progress
from kvcluster.raft.raft import Raft
from kvcluster.raft.types import COMMIT_ONLY, EntryType, Message, MessageType, build_entries


def append_data(raft: Raft, datas: Sequence[bytes], type: int = EntryType.NORMAL) -> None:
    """Appends one entry for each of `datas` to the leader's own log, and advances the leader's match index.

    A single voter commits them here. They are returned in the same Ready for persisting, and the caller applies them after that.
    Raises ProposalDropped if the limit of uncommitted data is reached.
    """
    size = sum([len(data) for data in datas])
    if raft.uncommitted_bytes > 0 and raft.uncommitted_bytes + size > raft.config.max_uncommitted_size_bytes:
        raise ProposalDropped(f"the limit of uncommitted data is reached: {raft.uncommitted_bytes} bytes")
    log = raft.log
    first_index = log.last_index() + 1
    log.unstable.append(build_entries(raft.term, first_index, datas, type))
    raft.uncommitted_bytes += size
    tracker = raft.tracker
    progress = tracker.progress[raft.id]
    progress.match = first_index + len(datas) - 1
    progress.next = progress.match + 1
    if tracker.is_singleton:
        log.committed = progress.match
    if len(tracker.progress) > 1:
        raft.append_due = True


def flush(raft: Raft) -> None:
    """Adds the pending heartbeats and appends to the outbox."""
    if raft.heartbeat_due:
        raft.heartbeat_due = False
        _broadcast_heartbeat(raft)
    if raft.append_due:
        raft.append_due = False
        for id, progress in raft.tracker.progress.items():
            if id != raft.id:
                while try_send_append(raft, id, progress) and progress.state is REPLICATE:
                    pass  # pipelining: as many messages as the entries need, within the window


def _broadcast_heartbeat(raft: Raft) -> None:
    """Sends heartbeats. Each commit index is capped at the member's match index, because its log may differ."""
    context = raft.read_only.round_context()
    committed = raft.log.committed
    for id, progress in raft.tracker.progress.items():
        if id != raft.id:
            raft.send(MessageType.HEARTBEAT, id, commit=min(progress.match, committed), context=context)


def try_send_append(raft: Raft, id: int, progress: Progress, *, probe: bool = False) -> bool:
    """Sends the next message to `id`: an append, or a snapshot if the next entry is compacted.

    Returns False if there is nothing to send or sending is paused. With `probe`, a member in REPLICATE gets an append in any case
    (without entries if the window is full): a rejection shows that earlier appends were lost.
    """
    is_replicating = progress.state is REPLICATE
    if progress.is_paused and not (probe and is_replicating):
        return False
    log = raft.log
    # A member without room would drop the entries, and waits for `send_snapshot`. But while it has all committed entries,
    # the next commit may depend on it, and it may then use the space that it has kept.
    if progress.room_bytes is not None and progress.match < log.committed:
        return False
    previous = progress.next - 1
    try:
        previous_term = log.term(previous)
        if is_replicating and progress.inflights.is_full:
            entries = []
        else:
            entries = log.entries(progress.next, raft.config.max_message_size_bytes)
    except LogCompacted:
        return _try_send_snapshot(raft, id, progress)
    commit = log.committed
    is_commit_only = not entries and is_replicating and not probe
    if is_commit_only and progress.sent_commit >= commit:
        return False
    context = COMMIT_ONLY if is_commit_only else b""
    raft.send(
        MessageType.APP, id, index=previous, log_term=previous_term, entries=entries, commit=commit, context=context
    )
    progress.sent_commit = commit
    if entries:
        progress.sent_entries(entries[-1].index)
    elif not is_replicating:
        progress.probe_sent = True
    return True


def _try_send_snapshot(raft: Raft, id: int, progress: Progress) -> bool:
    """Sends a snapshot only to a member that was active recently."""
    if not progress.recent_active:
        return False
    try:
        snapshot = raft.log.unstable.snapshot or raft.log.storage.snapshot()
    except SnapshotUnavailable:
        progress.awaits_snapshot = True
        return False
    progress.become_snapshot(snapshot.index)
    raft.send(MessageType.SNAP, id, snapshot=snapshot)
    return True


def send_snapshot(raft: Raft, id: int) -> None:
    """Sends the storage's snapshot to a member that has no room for entries, unless the snapshot is too large as well."""
    progress = raft.tracker.progress[id]
    snapshot = raft.log.storage.snapshot()
    if (
        progress.room_bytes is not None
        and snapshot.index > progress.match
        and snapshot.size_bytes <= progress.room_bytes
    ):
        progress.become_snapshot(snapshot.index)
        raft.send(MessageType.SNAP, id, snapshot=snapshot)


def try_commit(raft: Raft) -> bool:
    """Commits the highest index replicated on a quorum, if it is from this term (Raft 5.4.2). Returns whether it did."""
    log = raft.log
    index = raft.tracker.committed()
    if index > log.committed and log.match_term(index, raft.term):
        log.committed = index
        return True
    return False


def on_append_response(raft: Raft, m: Message) -> None:
    """Handles a member's acceptance or rejection of an append."""
    progress = raft.tracker.progress.get(m.sender)
    if progress is None:
        return
    if not m.reject and m.index > raft.log.last_index():
        raise StepRejected(f"member {m.sender} acknowledges entry {m.index} above the last, {raft.log.last_index()}")
    progress.recent_active = True
    progress.silent_ticks = 0
    if m.reject:
        _on_rejection(raft, m, progress)
        return
    is_updated = progress.try_update(m.index)
    if not is_updated and not (progress.state is PROBE and progress.match == m.index):
        return
    if progress.state is REPLICATE:
        progress.inflights.free_to(m.index)
    elif progress.match + 1 >= raft.log.first_index():
        # An acknowledgment before the log may be late, or respond to a message of an earlier term with index 0. Going
        # back to it would send a snapshot, so only the rejection of a probe may do that.
        progress.become_replicate()
    if try_commit(raft) or progress.next <= raft.log.last_index() or progress.sent_commit < raft.log.committed:
        raft.append_due = True
    if m.sender == raft.transferee and progress.match == raft.log.last_index():
        raft.send(MessageType.TIMEOUT_NOW, m.sender)


def _on_rejection(raft: Raft, m: Message, progress: Progress) -> None:
    """Backs up to where the logs may still match, one term at a time, and probes there at once.

    The member's hint is its newest entry that may match. The match may be earlier in the leader's log, at the last
    entry whose term is at most that of the hint. Example: the member has terms 1 2 2 2 and rejects at index 4, term 3;
    the leader has 1 1 1 3. The hint is (4, term 2); the leader's last entry with a term of at most 2 is at index 3,
    which is probed.
    """
    hint = m.reject_hint
    if m.log_term > 0:
        hint, _ = raft.log.find_conflict_by_term(hint, m.log_term)
    if progress.try_decrease(m.index, hint):
        if progress.state is REPLICATE:
            progress.become_probe()
        try_send_append(raft, m.sender, progress)


def on_heartbeat_response(raft: Raft, id: int, progress: Progress) -> None:
    """Marks the member as active, and probes it if it lags, because unacknowledged appends may have been lost."""
    progress.recent_active = True
    progress.silent_ticks = 0
    progress.probe_sent = False
    if progress.match < raft.log.last_index() or progress.state is PROBE:
        try_send_append(raft, id, progress, probe=True)


def tick_followers(raft: Raft) -> None:
    """Counts each follower's silence, and stops waiting for snapshots that were not acknowledged in time.

    The next probe shows whether such a snapshot has arrived.
    """
    for id, progress in raft.tracker.progress.items():
        if id != raft.id:
            progress.silent_ticks += 1
        if progress.state is SNAPSHOT:
            progress.snapshot_ticks += 1
            if progress.snapshot_ticks >= raft.config.snapshot_timeout_ticks:
                progress.become_probe()
