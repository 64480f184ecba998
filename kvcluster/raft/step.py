"""Entry point for messages and ticks: compares the term, then calls the function of the current role.

Rules about terms (Raft 5.1), with exceptions that keep a disconnected member from disrupting the group:
  - A message with a higher term makes this member a follower. Exceptions: pre-votes do not change the term, and requests for
    votes are ignored while the leader's messages arrive (check quorum; Raft thesis 6.2).
  - A message with a lower term is ignored. Exceptions: a leader or pre-candidate of an old term gets a response; otherwise it
    could be stuck in a term in which no peer responds. And a snapshot is valid in every later term.

Upstream: Step in raft.go.
"""

from __future__ import annotations

from typing import Final

from kvcluster.raft.candidate import campaign, step_candidate
from kvcluster.raft.errors import LogLost, StepRejected
from kvcluster.raft.follower import handle_old_snapshot, step_follower
from kvcluster.raft.leader import step_leader, tick_leader
from kvcluster.raft.raft import Raft
from kvcluster.raft.types import NO_MEMBER, TRANSFER, EntryType, Message, MessageType, Role

_STEPS: Final = {
    Role.FOLLOWER: step_follower,
    Role.PRE_CANDIDATE: step_candidate,
    Role.CANDIDATE: step_candidate,
    Role.LEADER: step_leader,
}
_TERMLESS: Final = (MessageType.PROP, MessageType.READ_INDEX, MessageType.TRANSFER_LEADER)
_FROM_LEADER: Final = (MessageType.APP, MessageType.HEARTBEAT, MessageType.SNAP)


def tick(raft: Raft) -> None:
    """Advances the time by one tick."""
    if raft.role is Role.LEADER:
        tick_leader(raft)
        return
    raft.election_elapsed += 1
    if raft.election_elapsed >= raft.election_timeout_ticks and raft.is_voter:
        raft.election_elapsed = 0
        hup(raft)


def hup(raft: Raft) -> None:
    """Starts an election, unless this member is the leader or may not campaign."""
    if raft.role is not Role.LEADER and _may_campaign(raft):
        campaign(raft, pre_vote=raft.config.pre_vote)


def _may_campaign(raft: Raft) -> bool:
    """Returns whether this member may start an election.

    It must be a voter, with no pending snapshot and no committed but unapplied configuration change: after a restart it
    might otherwise win with the votes of an old configuration.
    """
    log = raft.log
    if not raft.is_voter or log.unstable.snapshot is not None:
        return False
    # In batches, because after a restart these entries may be on the disk, and be as large as the whole store.
    index = log.applied + 1
    while unapplied := log.slice(index, log.committed + 1, raft.config.max_committed_size_bytes):
        if any(entry.type == EntryType.CONF_CHANGE for entry in unapplied):
            return False
        index += len(unapplied)
    return True


def step(raft: Raft, m: Message) -> None:
    """Handles a message from another member. If it raises StepRejected or ProposalDropped, nothing has changed."""
    _validate(raft, m)
    if m.term > raft.term:
        if not _try_adopt_term(raft, m):
            return
    elif m.term < raft.term and m.type not in _TERMLESS:
        if m.type is MessageType.SNAP and m.snapshot is not None and raft.role is not Role.LEADER:
            handle_old_snapshot(raft, m.snapshot)
        else:
            _respond_to_old_term(raft, m)
        return
    type = m.type
    if type is MessageType.VOTE or type is MessageType.PRE_VOTE:
        _respond_to_vote(raft, m)
    elif type is MessageType.TIMEOUT_NOW:
        if raft.role is Role.FOLLOWER and _may_campaign(raft):
            campaign(raft, pre_vote=False, transfer=True)
    else:
        _STEPS[raft.role](raft, m)


def _validate(raft: Raft, m: Message) -> None:
    """Rejects messages that a correct member never sends."""
    type = m.type
    if m.to != raft.id or m.sender == raft.id or m.sender == NO_MEMBER:
        raise StepRejected(f"a message from {m.sender} to {m.to} came to member {raft.id}")
    if m.term == 0:
        if type not in _TERMLESS:
            raise StepRejected(f"{type.name} from {m.sender} has no term")
    elif type is MessageType.APP:
        entries = m.entries
        if entries and (entries[0].index != m.index + 1 or entries[-1].index != m.index + len(entries)):
            raise StepRejected(f"entries from {m.sender} do not follow index {m.index}")
        if m.index < raft.log.committed and m.term >= raft.term:
            _check_committed(raft, m)
    elif type is MessageType.HEARTBEAT:
        if m.term >= raft.term and m.commit > raft.log.last_index():
            raise LogLost(
                f"this member had acknowledged entry {m.commit} to the leader, and its log ends at entry "
                f"{raft.log.last_index()}"
            )
    elif type is MessageType.SNAP and m.snapshot is None:
        raise StepRejected(f"SNAP from {m.sender} carries no snapshot")
    if type is MessageType.PROP and not all(entry.data for entry in m.entries):
        raise StepRejected(f"PROP from {m.sender} carries an empty proposal")
    if raft.role is Role.LEADER and m.term == raft.term and type in _FROM_LEADER:
        raise LogLost(f"member {m.sender:x} leads in term {m.term}, and so does this one: a member voted twice")


def _check_committed(raft: Raft, m: Message) -> None:
    """Raises LogLost if an append contradicts a committed entry. A leader has all committed entries (Raft 5.4.3)."""
    log = raft.log
    index = min(m.index + len(m.entries), log.committed)
    term = m.entries[index - m.index - 1].term if index > m.index else m.log_term
    if log.contradicts(index, term):
        raise LogLost(f"entry {index} of the leader {m.sender:x} differs from the one that is committed here")


def _try_adopt_term(raft: Raft, m: Message) -> bool:
    """Enters the higher term of `m`, if its type allows that. Returns False if the message must be ignored."""
    type = m.type
    if type is MessageType.VOTE or type is MessageType.PRE_VOTE:
        is_in_leader_lease = (
            raft.config.check_quorum and raft.leader != NO_MEMBER and raft.election_elapsed < raft.config.election_ticks
        )
        if is_in_leader_lease and m.context != TRANSFER:
            return False
    if type is MessageType.PRE_VOTE or (type is MessageType.PRE_VOTE_RESP and not m.reject):
        return True
    raft.become_follower(m.term, m.sender if type in _FROM_LEADER else NO_MEMBER)
    return True


def _respond_to_old_term(raft: Raft, m: Message) -> None:
    """Sends the current term to a stale leader in an empty acknowledgment, or to a pre-candidate in a rejection."""
    if m.type is MessageType.PRE_VOTE:
        raft.send(MessageType.PRE_VOTE_RESP, m.sender, reject=True)
    elif (raft.config.check_quorum or raft.config.pre_vote) and m.type in (MessageType.APP, MessageType.HEARTBEAT):
        raft.send(MessageType.APP_RESP, m.sender)


def _respond_to_vote(raft: Raft, m: Message) -> None:
    """Grants one vote per term, and only to a member whose log is at least as up to date (Raft 5.4.1).

    The response to a granted pre-vote has the requested term. All other responses have this member's term.
    """
    is_pre_vote = m.type is MessageType.PRE_VOTE
    can_vote = (
        raft.vote == m.sender
        or (raft.vote == NO_MEMBER and raft.leader == NO_MEMBER)
        or (is_pre_vote and m.term > raft.term)
    )
    granted = can_vote and raft.log.is_up_to_date(m.index, m.log_term)
    response = MessageType.PRE_VOTE_RESP if is_pre_vote else MessageType.VOTE_RESP
    if granted:
        raft.send(response, m.sender, term=m.term)
        if not is_pre_vote:
            raft.election_elapsed = 0
            raft.vote = m.sender
    else:
        raft.send(response, m.sender, reject=True)
