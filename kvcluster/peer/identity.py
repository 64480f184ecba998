"""Decides which peers a member accepts, and when it stops because of them (decision 0059). It does no I/O.

Raft is safe only among members that share one history, and that keep their logs and votes. Member IDs cannot show that, because
they follow from the flags. So a member also has a *history ID* and a *log ID*, and it stores the log ID of each peer.

Both sides of a connection send a `Hello`, and call `decide`. They see the same facts, so either both accept or neither does.

A member stops for only three reasons. Any other mismatch is a link that is down.

1. Its flags contradict its data directory (`find_rival`).
2. A member of its own history says that it was removed, or has lost its log. A removal also counts from a member
   whose log ID it has stored, and that began a new history with --force-new-cluster.
3. It has never been accepted, and a majority of the voters reject it.

Upstream: checkClusterCompatibilityFromHeader in server/etcdserver/api/rafthttp, and isMemberBootstrapped in
server/etcdserver/cluster_util.go. etcd has neither history IDs nor log IDs.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import Any, NamedTuple

from kvcluster.apply import Membership, RaftAttributes
from kvcluster.apply.membership import members_from_json, members_to_json
from kvcluster.config import is_https
from kvcluster.member import MemberConfig
from kvcluster.peer.protocol import VERSIONS, Announcement, Hello, HistoryId, Versions


class KnownMembership(NamedTuple):
    """The newest membership that a member knows. After a join or a restart, it is ahead of the member's applied log.

    Attributes:
        version: The number of changes of the membership so far.
        members: The members by ID.
        removed: The IDs of the former members.
    """

    version: int
    members: Mapping[int, RaftAttributes]
    removed: tuple[int, ...] = ()

    @classmethod
    def copy_of(cls, membership: Membership) -> KnownMembership:
        return cls(membership.version, dict(membership.members), tuple(membership.removed))

    @property
    def voters(self) -> list[int]:
        return [id for id, member in self.members.items() if not member.is_learner]

    def has_quorum_without(self, ids: Collection[int]) -> bool:
        remaining = [id for id in self.voters if id not in ids]
        return len(remaining) > len(self.voters) / 2


class Identity(NamedTuple):
    """What a member knows about itself and its peers. With a data directory, it is stored there.

    Attributes:
        cluster_id: The cluster ID that clients see. It follows from the flags of the founders.
        member_id: The member ID that clients see.
        log_id: A random number that was chosen when this member's log was created.
        history_id: The history to which the log belongs.
        peer_log_ids: The log ID of each peer that this member has met, or was told of when it joined.
        membership: The newest membership that this member knows.
    """

    cluster_id: int
    member_id: int
    log_id: int
    history_id: HistoryId
    peer_log_ids: Mapping[int, int]
    membership: KnownMembership


class Verdict(Enum):
    """How a peer relates to this member."""

    ACCEPTED = auto()
    # The peer rejects this member, and either of the two may be the one that is misconfigured.
    OTHER_SECRET = auto()
    OTHER_VERSION = auto()
    OTHER_CLUSTER = auto()
    OTHER_MEMBER = auto()
    OTHER_HISTORY = auto()
    # The peer is or was of this member's history, and knows that something is wrong with this member.
    REMOVED = auto()
    LOST_LOG = auto()
    # This member knows that something is wrong with the peer.
    PEER_REMOVED = auto()
    PEER_LOST_LOG = auto()
    # One of the two was interrupted during the founding, and does not know yet to which history its entries belong.
    UNKNOWN_HISTORY = auto()


REJECTIONS = (
    Verdict.OTHER_SECRET,
    Verdict.OTHER_VERSION,
    Verdict.OTHER_CLUSTER,
    Verdict.OTHER_MEMBER,
    Verdict.OTHER_HISTORY,
)
"""The verdicts that count toward a majority of voters that reject this member."""


class Decision(NamedTuple):
    """The result of `decide`.

    Attributes:
        verdict: The connection may carry messages only if it is ACCEPTED.
        must_stop: Whether this member must stop.
        identity: This member's identity from now on. It must be durable before the first message of the connection.
    """

    verdict: Verdict
    must_stop: bool
    identity: Identity


# Handshakes -----------------------------------------------------------------------------------------------------------


def build_hello(identity: Identity, to: int, last_index: int, versions: Versions = VERSIONS) -> Hello:
    """Returns what a member tells the member `to`. `last_index` is the index of the last entry in its log."""
    first_own_index = 2 if identity.history_id.snapshot else 1  # a restored snapshot has the index 1
    return Hello(
        cluster_id=identity.cluster_id,
        sender=identity.member_id,
        to=to,
        history_id=identity.history_id,
        log_id=identity.log_id,
        has_entries=last_index >= first_own_index,
        has_peers=bool(identity.peer_log_ids),
        receiver_log_id=identity.peer_log_ids.get(to, 0),
        is_receiver_removed=to in identity.membership.removed,
        versions=versions,
    )


def decide(identity: Identity, own: Hello, peer: Hello | None, rejected_by: Collection[int]) -> Decision:
    """Decides what a member does after a handshake.

    Args:
        identity: The identity of this member.
        own: The Hello of this member.
        peer: The Hello of the peer, or None if the peer has not proved that it has the same secret.
        rejected_by: The members that reject this member if this handshake is a rejection too. These are the members
            whose last handshake was a rejection, and `own.to` if this member has dialed it.
    """
    verdict = Verdict.OTHER_SECRET if peer is None else _compare(own, peer)
    if verdict is Verdict.ACCEPTED:
        assert peer is not None
        # A member without a founding ID has no entries, or has met this peer before. So the peer's history is its own.
        history_id = own.history_id if own.history_id.founding else peer.history_id
        peer_log_ids = {**identity.peer_log_ids, peer.sender: peer.log_id}
        return Decision(verdict, False, identity._replace(history_id=history_id, peer_log_ids=peer_log_ids))

    if verdict in (Verdict.REMOVED, Verdict.LOST_LOG):
        return Decision(verdict, True, identity)

    has_been_accepted = bool(identity.peer_log_ids)
    if verdict in REJECTIONS and not has_been_accepted:
        voters = identity.membership.voters
        rejecting_voters = [voter for voter in voters if voter in rejected_by]
        return Decision(verdict, len(rejecting_voters) > len(voters) / 2, identity)
    return Decision(verdict, False, identity)


def _compare(own: Hello, peer: Hello) -> Verdict:
    """Compares the Hellos of the two sides. The result is ACCEPTED exactly if it is so with the sides swapped."""
    if min(own.versions.newest, peer.versions.newest) < max(own.versions.oldest, peer.versions.oldest):
        return Verdict.OTHER_VERSION
    if own.cluster_id != peer.cluster_id:
        return Verdict.OTHER_CLUSTER
    if (own.sender, own.to) != (peer.to, peer.sender) or own.sender == peer.sender:
        return Verdict.OTHER_MEMBER

    # What one member says about the other counts only within a history, and never if the speaker is itself wrong.
    if _may_accuse(own, peer):
        if own.is_receiver_removed:
            return Verdict.PEER_REMOVED
        if _knows_other_log(own, peer):
            return Verdict.PEER_LOST_LOG
    if _may_accuse(peer, own):
        if peer.is_receiver_removed:
            return Verdict.REMOVED
        if _knows_other_log(peer, own):
            return Verdict.LOST_LOG
    if _has_forced_out(own, peer):
        return Verdict.PEER_REMOVED
    if _has_forced_out(peer, own):
        return Verdict.REMOVED
    if (
        own.is_receiver_removed
        or peer.is_receiver_removed
        or _knows_other_log(own, peer)
        or _knows_other_log(peer, own)
    ):
        return Verdict.OTHER_HISTORY

    if own.history_id.snapshot != peer.history_id.snapshot:
        return Verdict.OTHER_HISTORY
    if own.history_id.founding and peer.history_id.founding:
        return Verdict.ACCEPTED if own.history_id == peer.history_id else Verdict.OTHER_HISTORY
    # One of the two has not seen the founding. A log without entries fits any history, and two logs that have met share one.
    have_met = own.receiver_log_id or peer.receiver_log_id
    if have_met or _is_new(own) or _is_new(peer):
        return Verdict.ACCEPTED
    return Verdict.UNKNOWN_HISTORY


def _is_new(member: Hello) -> bool:
    """Returns whether a member has nothing that binds it to one founding."""
    return not member.history_id.founding and not member.has_entries


def _knows_other_log(speaker: Hello, subject: Hello) -> bool:
    return speaker.receiver_log_id not in (0, subject.log_id)


def _may_accuse(speaker: Hello, subject: Hello) -> bool:
    """Returns whether `subject` must believe `speaker` that it was removed or has lost its log."""
    # The first member of a cluster that has grown from one founds a new history at once, if its directory is emptied.
    has_founded_alone = not subject.has_peers and _knows_other_log(speaker, subject)
    if _is_new(subject) or has_founded_alone:
        # This is what an emptied directory looks like, so the member cannot tell which history it had. A member that
        # was restored from another snapshot is new on purpose.
        return subject.history_id.snapshot in (0, speaker.history_id.snapshot)
    if subject.history_id.founding:
        return subject.history_id == speaker.history_id
    return subject.receiver_log_id == speaker.log_id


def _has_forced_out(speaker: Hello, subject: Hello) -> bool:
    """Returns whether `speaker` removed `subject`, with the log that `subject` knows it by.

    Only --force-new-cluster keeps a log and changes its history. A restore or a new founding draws a new log ID.
    """
    return speaker.is_receiver_removed and subject.receiver_log_id == speaker.log_id


# Peer URLs ------------------------------------------------------------------------------------------------------------


def choose_urls(membership: KnownMembership, peer_id: int, announced: Announcement | None) -> tuple[str, ...]:
    """Returns the URLs at which to dial a peer, the most promising first.

    A member that missed a `member add` or a `member update` learns of it only from the leader, and may need this very peer to
    elect one. So the peer's announcement counts until the member's own membership is as new. The URLs in that membership
    remain as a fallback, because the peer listens at its new URLs only after its restart.
    """
    member = membership.members.get(peer_id)
    known_urls = () if member is None else member.peer_urls
    if announced is None or (known_urls and announced.version <= membership.version):
        return known_urls
    return tuple(dict.fromkeys(drop_downgrades(announced.urls, known_urls) + known_urls))


def drop_downgrades(urls: tuple[str, ...], former_urls: Collection[str]) -> tuple[str, ...]:
    """Returns `urls` without the new http URLs, if a former URL has https. Only the membership can turn TLS off."""
    if not any(map(is_https, former_urls)):
        return urls
    return tuple(url for url in urls if is_https(url) or url in former_urls)


# Identities -----------------------------------------------------------------------------------------------------------


def build_identity(config: MemberConfig, log_id: int, history_id: HistoryId = HistoryId()) -> Identity:
    """Returns the identity of a founder at its first start."""
    members = {record.id: RaftAttributes(record.peer_urls, record.is_learner) for record in config.members}
    return Identity(config.cluster_id, config.id, log_id, history_id, {}, KnownMembership(0, members))


def find_joining_member(sponsor: Identity, peer_urls: Collection[str]) -> int | None:
    """Returns the ID of the member that has exactly these peer URLs in the membership of `sponsor`, or None."""
    members = sponsor.membership.members
    return next((id for id, member in members.items() if sorted(member.peer_urls) == sorted(peer_urls)), None)


def has_started_before(sponsors: Collection[Identity], history_id: HistoryId, member_id: int) -> bool:
    """Returns whether a sponsor of this history knows a log of the member, which therefore cannot join with an empty one."""
    peers = [sponsor for sponsor in sponsors if sponsor.history_id == history_id]
    return any(member_id == peer.member_id or member_id in peer.peer_log_ids for peer in peers)


def build_joining_identity(sponsor: Identity, member_id: int, log_id: int) -> Identity:
    """Returns the identity of a new member, which learns all that the member `sponsor` knows."""
    peer_log_ids = {**sponsor.peer_log_ids, sponsor.member_id: sponsor.log_id}
    return sponsor._replace(member_id=member_id, log_id=log_id, peer_log_ids=peer_log_ids)


def follow_membership(identity: Identity, applied: Membership) -> Identity:
    """Returns the identity after the member has applied a change of the membership, or a snapshot."""
    if not identity.history_id.founding:
        identity = identity._replace(history_id=identity.history_id._replace(founding=applied.founding_id))
    if applied.version <= identity.membership.version:  # the member replays the past
        return identity
    return identity._replace(membership=KnownMembership.copy_of(applied))


def start_new_history(identity: Identity, membership: Membership, founding_id: int) -> Identity:
    """Returns the identity of the member that remains after --force-new-cluster."""
    history_id = identity.history_id._replace(founding=founding_id)
    return identity._replace(history_id=history_id, peer_log_ids={}, membership=KnownMembership.copy_of(membership))


def find_rival(identity: Identity, peer_urls: Collection[str]) -> int | None:
    """Returns the ID of another member to which the known membership gives one of these peer URLs, or None."""
    for id, member in identity.membership.members.items():
        if id != identity.member_id and any(url in peer_urls for url in member.peer_urls):
            return id
    return None


def identity_to_json(identity: Identity) -> dict[str, Any]:
    """Returns an identity as JSON values, without its cluster ID and member ID."""
    membership = identity.membership
    return {
        "log_id": identity.log_id,
        "history_id": list(identity.history_id),
        "peer_log_ids": sorted(identity.peer_log_ids.items()),
        "membership": [membership.version, members_to_json(membership.members), list(membership.removed)],
    }


def identity_from_json(cluster_id: int, member_id: int, value: dict[str, Any]) -> Identity:
    """Reads the result of `identity_to_json`. Raises ValueError, TypeError or KeyError if it is malformed."""
    snapshot, founding = value["history_id"]
    version, members, removed = value["membership"]
    return Identity(
        cluster_id=cluster_id,
        member_id=member_id,
        log_id=int(value["log_id"]),
        history_id=HistoryId(int(snapshot), int(founding)),
        peer_log_ids={int(id): int(log_id) for id, log_id in value["peer_log_ids"]},
        membership=KnownMembership(int(version), members_from_json(members), tuple(map(int, removed))),
    )
