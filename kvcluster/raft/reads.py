"""ReadIndex on the leader (Raft thesis 6.4): when a batch of linearizable reads may be served, and at which index.

A quorum must confirm, after the reads have arrived, that this is still the leader. Clocks are not trusted, so a paused leader
cannot serve stale reads when it wakes up, which can happen with lease-based reads (etcd-io/etcd#20418).

Upstream: the handling of MsgReadIndex in raft.go.
"""

from __future__ import annotations

from kvcluster.raft.quorum import committed_index
from kvcluster.raft.raft import Raft
from kvcluster.raft.types import Message, MessageType, ReadState


def begin_read(raft: Raft, requester: int, context: bytes, requester_term: int = 0) -> None:
    """Accepts a batch of reads of member `requester`. Beyond Config.max_pending_reads it is dropped, to be retried.

    A single voter responds at once. So does a leader that forms a quorum together with the requester, if the request has
    this leader's term. Both were then still in that term after the reads arrived, so no later leader can have committed
    anything before the reads. With three members, a follower's reads therefore need no heartbeat round.

    A leader that has not yet committed an entry of its own term does not know what its predecessors committed, so the
    batch waits for that (`release_deferred`).
    """
    if len(raft.pending_reads) + len(raft.read_only) >= raft.config.max_pending_reads:
        return
    if not raft.committed_in_term():
        raft.pending_reads.append((requester, context))
    elif raft.tracker.is_singleton or (requester_term == raft.term and _is_quorum(raft, requester)):
        _respond(raft, requester, raft.log.committed, context)
    else:
        raft.read_only.begin_round(raft.log.committed, requester, context)
        raft.heartbeat_due = True


def _is_quorum(raft: Raft, requester: int) -> bool:
    """Returns whether this leader and the requester form a quorum of the voters."""
    return committed_index(raft.tracker.voters, {raft.id: 1, requester: 1}) == 1


def release_deferred(raft: Raft) -> None:
    """Begins rounds for the deferred batches, once the leader has committed an entry of its term."""
    deferred, raft.pending_reads = raft.pending_reads, []
    for requester, context in deferred:
        begin_read(raft, requester, context)


def confirm_reads(raft: Raft, m: Message) -> None:
    """Counts a heartbeat response, and responds to the reads whose round a quorum has now confirmed."""
    if m.context:
        for read in raft.read_only.acknowledge(m.sender, m.context, raft.id, raft.tracker.voters):
            _respond(raft, read.requester, read.index, read.context)


def _respond(raft: Raft, requester: int, index: int, context: bytes) -> None:
    if requester == raft.id:
        raft.read_states.append(ReadState(index, context))
    else:
        raft.send(MessageType.READ_INDEX_RESP, requester, index=index, context=context)
