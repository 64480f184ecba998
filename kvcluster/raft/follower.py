"""The follower role: handles appends, heartbeats and snapshots, and reports how far its log matches.

A response is valid only after the caller has persisted the Ready that contains it (rawnode.py).

Upstream: stepFollower in raft.go.
"""

from __future__ import annotations

from kvcluster.raft.errors import ProposalDropped
from kvcluster.raft.raft import Raft
from kvcluster.raft.types import COMMIT_ONLY, NO_MEMBER, Message, MessageType, ReadState, Role, Snapshot


def step_follower(raft: Raft, m: Message) -> None:
    """Handles a message as follower. Raises ProposalDropped for a forwarded proposal if no leader is known."""
    type = m.type
    if type is MessageType.APP:
        handle_append(raft, m)
    elif type is MessageType.HEARTBEAT:
        handle_heartbeat(raft, m)
    elif type is MessageType.SNAP:
        handle_snapshot(raft, m)
    elif type is MessageType.PROP:
        if raft.leader == NO_MEMBER:
            raise ProposalDropped(f"no leader at term {raft.term}")
        raft.outbox.append(m._replace(to=raft.leader, sender=raft.id))
    elif type is MessageType.READ_INDEX_RESP:
        raft.read_states.append(ReadState(m.index, m.context))
    elif type is MessageType.TRANSFER_LEADER and raft.leader != NO_MEMBER:
        raft.outbox.append(m._replace(to=raft.leader, sender=raft.id))
    # READ_INDEX is not forwarded, because the response would be sent here and not to the sender, which retries after a timeout.


def become_follower(raft: Raft, leader: int) -> None:
    """Becomes a follower of the term's leader, whose message has arrived, and resets the election timer.

    Unlike `Raft.become_follower`, it does not reset the state of a member that is a follower already.
    """
    if raft.role is not Role.FOLLOWER:
        raft.become_follower(raft.term, leader)
    raft.leader = leader
    raft.election_elapsed = 0


def handle_append(raft: Raft, m: Message) -> None:
    """Appends the entries if they match this log; otherwise rejects them with a hint of where the logs may match."""
    log = raft.log
    if m.index < log.committed:
        # An outdated append. The committed entries match the leader's log, and reach beyond the append's previous
        # index.
        become_follower(raft, m.sender)
        raft.send(MessageType.APP_RESP, m.sender, index=log.committed)
        return
    if log.try_append(m.index, m.log_term, m.entries):
        last_new = m.index + len(m.entries)
        become_follower(raft, m.sender)
        log.commit_to(min(m.commit, last_new))
        if m.context != COMMIT_ONLY:
            raft.send(MessageType.APP_RESP, m.sender, index=last_new)
        return
    become_follower(raft, m.sender)
    hint, hint_term = log.find_conflict_by_term(min(m.index, log.last_index()), m.log_term)
    raft.send(MessageType.APP_RESP, m.sender, index=m.index, reject=True, reject_hint=hint, log_term=hint_term)


def handle_heartbeat(raft: Raft, m: Message) -> None:
    """Advances the commit index and acknowledges. step.py has checked that the index is within this log."""
    become_follower(raft, m.sender)
    raft.log.commit_to(m.commit)
    if raft.room_bytes is None:
        raft.send(MessageType.HEARTBEAT_RESP, m.sender, context=m.context)
    else:
        raft.send(MessageType.HEARTBEAT_RESP, m.sender, context=m.context, reject=True, reject_hint=raft.room_bytes)


def handle_snapshot(raft: Raft, m: Message) -> None:
    """Restores a snapshot if necessary, and responds with the index up to which this log matches the leader's."""
    become_follower(raft, m.sender)
    snapshot = m.snapshot
    if snapshot is not None and _try_restore(raft, snapshot):
        raft.send(MessageType.APP_RESP, m.sender, index=raft.log.last_index())
    else:
        raft.send(MessageType.APP_RESP, m.sender, index=raft.log.committed)


def handle_old_snapshot(raft: Raft, snapshot: Snapshot) -> None:
    """Restores a snapshot from the leader of an earlier term, without a response. Upstream ignores it.

    A snapshot contains only committed entries, so the leaders of all later terms have them too. A transfer can itself
    cause an election: a leader whose quorum depends on this member hears nothing from it meanwhile, and steps down. If
    the snapshot were ignored then, every further transfer would end in the same way.
    """
    if snapshot.index > raft.log.committed and raft.role is not Role.FOLLOWER:
        raft.become_follower(raft.term, NO_MEMBER)
    _try_restore(raft, snapshot)


def _try_restore(raft: Raft, snapshot: Snapshot) -> bool:
    """Replaces the log with the snapshot, unless the log already contains it.

    The snapshot may be older than the change that added this member; then that change follows in the log.
    """
    log = raft.log
    if snapshot.index <= log.committed:
        return False
    if log.match_term(snapshot.index, snapshot.term):
        log.commit_to(snapshot.index)
        return False
    log.restore(snapshot)
    raft.tracker.switch_to_config(snapshot.conf_state, next=log.last_index() + 1)
    raft.tracker.reset(raft.id, log.last_index())
    return True
