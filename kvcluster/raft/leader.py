"""The leader role: handles ticks and messages. Log replication is in replication.py, ReadIndex in reads.py.

Upstream: stepLeader in raft.go.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvcluster.raft import reads, replication
from kvcluster.raft.errors import ProposalDropped
from kvcluster.raft.progress import REPLICATE, SNAPSHOT
from kvcluster.raft.raft import Raft
from kvcluster.raft.types import NO_MEMBER, EntryType, Message, MessageType, Role


def become_leader(raft: Raft) -> None:
    """Begins the term with an empty entry: a leader can commit earlier entries only together with one of its own term."""
    raft.reset(raft.term)
    raft.role = Role.LEADER
    raft.leader = raft.id
    raft.tracker.progress[raft.id].become_replicate()
    raft.pending_conf_index = raft.log.last_index()  # the entries not applied yet may contain a configuration change
    replication.append_data(raft, [b""])


def tick_leader(raft: Raft) -> None:
    """Sends heartbeats, and checks the quorum once per election timeout.

    Check quorum (Raft thesis 6.2): a leader that does not hear from a quorum steps down, so that its clients use another
    member. A transfer that has not succeeded within an election timeout is cancelled, and proposals are accepted again.
    """
    config = raft.config
    raft.heartbeat_elapsed += 1
    raft.election_elapsed += 1
    if raft.election_elapsed >= config.election_ticks:
        raft.election_elapsed = 0
        if config.check_quorum and not raft.tracker.quorum_active(raft.id):
            raft.become_follower(raft.term, NO_MEMBER)
            return
        raft.transferee = NO_MEMBER
    if len(raft.tracker.progress) == 1:
        return
    replication.tick_followers(raft)
    if raft.heartbeat_elapsed >= config.heartbeat_ticks:
        raft.heartbeat_elapsed = 0
        raft.heartbeat_due = True


def step_leader(raft: Raft, m: Message) -> None:
    """Handles a message as leader. Raises ProposalDropped for a forwarded proposal that cannot be accepted."""
    type = m.type
    if type is MessageType.APP_RESP:
        replication.on_append_response(raft, m)
        if raft.pending_reads and raft.committed_in_term():
            reads.release_deferred(raft)
    elif type is MessageType.HEARTBEAT_RESP:
        progress = raft.tracker.progress.get(m.sender)
        if progress is not None:
            progress.room_bytes = m.reject_hint if m.reject else None
            replication.on_heartbeat_response(raft, m.sender, progress)
            reads.confirm_reads(raft, m)
    elif type is MessageType.PROP:
        if m.entries and m.entries[0].type == EntryType.CONF_CHANGE:
            propose_conf_change(raft, m.entries[0].data)
        else:
            propose(raft, [entry.data for entry in m.entries])
    elif type is MessageType.READ_INDEX:
        reads.begin_read(raft, m.sender, m.context, m.term)
    elif type is MessageType.TRANSFER_LEADER:
        transfer_leader(raft, m.index)
    # Late votes, and messages for followers, are ignored.


def propose(raft: Raft, datas: Sequence[bytes]) -> None:
    """Appends proposals. Raises ProposalDropped during a leadership transfer, or at the limit of uncommitted data."""
    if raft.transferee != NO_MEMBER:
        raise ProposalDropped(f"leadership is being transferred to member {raft.transferee}")
    replication.append_data(raft, datas)


def propose_conf_change(raft: Raft, data: bytes) -> None:
    """Appends a configuration change.

    Raises ProposalDropped while another change is in progress (Raft thesis 4.1), and in the cases of `propose`.
    """
    if raft.pending_conf_index > raft.log.applied:
        raise ProposalDropped("another configuration change is in progress")
    if raft.transferee != NO_MEMBER:
        raise ProposalDropped(f"leadership is being transferred to member {raft.transferee}")
    replication.append_data(raft, [data], EntryType.CONF_CHANGE)
    raft.pending_conf_index = raft.log.last_index()


def transfer_leader(raft: Raft, id: int) -> None:
    """Brings voter `id` up to date, then sends it TIMEOUT_NOW to start an election (Raft thesis 3.10)."""
    if id == raft.id or id not in raft.tracker.voters or id == raft.transferee:
        return
    raft.transferee = id
    raft.election_elapsed = 0
    progress = raft.tracker.progress[id]
    if progress.match == raft.log.last_index():
        raft.send(MessageType.TIMEOUT_NOW, id)
    else:
        raft.append_due = True


def report_unreachable(raft: Raft, id: int) -> None:
    """Switches an unreachable member to PROBE, because the pipelined appends are probably lost."""
    progress = raft.tracker.progress.get(id)
    if progress is not None and progress.state is REPLICATE:
        progress.become_probe()


def report_reachable(raft: Raft, id: int) -> None:
    """Schedules a heartbeat when `id` is reachable again. The response shows which entries `id` is missing."""
    if id in raft.tracker.progress:
        raft.heartbeat_due = True


def report_snapshot(raft: Raft, id: int, ok: bool) -> None:
    """Handles the delivery status of a snapshot to `id`. The member's own response is authoritative.

    After a failure the leader probes again from the last known position. After a delivery the member may still be
    installing the snapshot, so the next append waits for the response to a heartbeat.
    """
    progress = raft.tracker.progress.get(id)
    if progress is None or progress.state is not SNAPSHOT:
        return
    if not ok:
        progress.pending_snapshot = 0
    progress.become_probe()
    progress.probe_sent = True
