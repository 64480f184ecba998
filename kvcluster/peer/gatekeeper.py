"""Carries out the decisions of identity.py: stores a member's identity, logs each mismatch once, and stops the member.

The TCP transport and the simulator share this class. Each message names the members, the URL or the data directory, and what
the administrator can do. docs/store-systemd.md lists them.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress

from kvcluster.apply import Membership
from kvcluster.errors import ConfigError, MemberRemovedError, PeerRejectedError
from kvcluster.peer.identity import (
    REJECTIONS,
    Decision,
    Identity,
    Verdict,
    build_hello,
    choose_urls,
    decide,
    drop_downgrades,
    find_rival,
    follow_membership,
)
from kvcluster.peer.protocol import VERSIONS, Announcement, Hello, Versions
from kvcluster.support.shell import format_command

log = logging.getLogger(__name__)

MAX_WARNINGS = 8
"""How many warnings about one peer are remembered. Each of its URLs may have another problem, and few have more than two."""
_REPLACE = (
    "`etcdctl member remove`, `etcdctl member add`, and a start with an empty data directory and "
    "--initial-cluster-state=existing"
)
_FORCE_NEW_CLUSTER = "start one member that still has its data once with --force-new-cluster, and then add new members"


def check_flags(
    identity: Identity, name: str, peer_urls: Collection[str], data_dir: str, *, is_joining: bool = False
) -> None:
    """Raises ConfigError if a member's flags contradict the identity in its data directory.

    A URL that belongs to no member is usually no contradiction, because the member may have missed a `member update`.

    Args:
        identity: The identity in the data directory.
        name: The member's name, for the message.
        peer_urls: The URLs at which the member listens, and those that it advertises.
        data_dir: The data directory, for the message.
        is_joining: Whether the flags tell it to join a cluster that has the member of the data directory.
    """
    own = identity.membership.members.get(identity.member_id)
    if own is None or any(url in peer_urls for url in own.peer_urls):  # a removed member stops for that reason
        return
    contradiction = (
        f"--data-dir: {data_dir} contains the data of member {identity.member_id:x} at {','.join(own.peer_urls)}, but "
        f"{name} is started with the peer URL {','.join(peer_urls)}"
    )
    rival = find_rival(identity, peer_urls)
    if rival is not None:
        raise ConfigError(
            f"{contradiction}, which belongs to member {rival:x}. Start each member with its own data directory and its "
            "own peer URL. If `member update` gave it that URL while it was down, start it once with its former URL "
            "in --initial-advertise-peer-urls"
        )
    # A copy of the only voter would be a quorum by itself.
    if is_joining and identity.membership.voters == [identity.member_id]:
        raise ConfigError(f"{contradiction}. A member that joins a cluster needs an empty data directory")


def explain_lost_log(id: int, name: str, peer_urls: str, *, can_have_quorum: bool) -> str:
    """Returns what an administrator can do for a member that has lost its log.

    `can_have_quorum` is False if too few voters are left to agree on the member's removal.
    """
    find_data = "If its data still exists, start it with that --data-dir"
    if not can_have_quorum:
        return f"{find_data}. If not, the quorum is gone for good: {_FORCE_NEW_CLUSTER}"
    add_member = format_command("etcdctl", "member", "add", name, f"--peer-urls={peer_urls}")
    return (
        f"{find_data}. If not, or if it is rejected again, replace it: run "
        f"`etcdctl member remove {id:x}` and `{add_member}`, "
        "and start it with an empty data directory and --initial-cluster-state=existing. "
        f"That needs a quorum; if the quorum is gone for good, {_FORCE_NEW_CLUSTER}"
    )


class Gatekeeper:
    """Decides on the peers of one member.

    Args:
        identity: The member's identity at its start.
        save: Makes an identity durable. It may raise OSError.
        stop: Stops the member with an error.
        last_index: Returns the index of the last entry in the member's log.
        find_name: Returns the name of a member, or "" if it is unknown.
        data_dir: The member's data directory, for messages; "" if its data is only in memory.
        versions: The versions of the peer protocol that the member supports.
    """

    def __init__(
        self,
        identity: Identity,
        *,
        save: Callable[[Identity], object],
        stop: Callable[[PeerRejectedError | MemberRemovedError], object],
        last_index: Callable[[], int],
        find_name: Callable[[int], str] = lambda id: "",
        data_dir: str = "",
        versions: Versions = VERSIONS,
    ) -> None:
        self.identity = identity
        self._saved = identity
        self._save = save
        self._stop = stop
        self._last_index = last_index
        self._find_name = find_name
        self._data_dir = data_dir
        self._versions = versions
        self._has_warned_of_former_cluster = False
        self._rejected_by: dict[int, None] = {}
        self._warnings: dict[int, deque[str]] = {}
        """The last warnings about each peer whose link is down."""
        self._unreachable_urls: dict[int, list[str]] = {}
        """For each peer whose last dial failed, the URLs that were logged as unreachable."""
        self._lost_logs: set[int] = set()
        """The peers that had lost their log at their last handshake."""
        self._announcements: dict[int, Announcement] = {}

    def build_hello(self, to: int) -> Hello:
        """Returns what this member tells the member `to`."""
        return build_hello(self.identity, to, self._last_index(), self._versions)

    def build_announcement(self) -> Announcement | None:
        """Returns this member's peer URLs, for its peers. None if this member was removed."""
        membership = self.identity.membership
        own = membership.members.get(self.identity.member_id)
        return None if own is None else Announcement(membership.version, own.peer_urls)

    def on_announcement(self, peer_id: int, announcement: Announcement) -> None:
        """Records the URLs that a peer sent. Call it only for a connection that `on_hello` has accepted."""
        earlier = self._announcements.get(peer_id)
        if earlier is not None and earlier.version > announcement.version:  # from an older, slow connection
            return
        if urls := drop_downgrades(announcement.urls, self.find_urls(peer_id)):
            self._announcements[peer_id] = announcement._replace(urls=urls)

    def find_urls(self, peer_id: int) -> tuple[str, ...]:
        """Returns the URLs at which to dial a peer, the most promising first. It is empty for an unknown peer."""
        return choose_urls(self.identity.membership, peer_id, self._announcements.get(peer_id))

    def on_hello(self, peer: Hello) -> bool:
        """Decides on a peer that has dialed this member, and has the secret if there is one. Returns whether it is accepted.

        Most rejections get no warning, because this member dials its own peers too, and a stranger warns in its own log.

        Raises:
            OSError: The peer's log ID cannot be stored. The peer must get no response.
        """
        decision = decide(self.identity, self.build_hello(peer.sender), peer, rejected_by=())
        self._track_lost_log(peer.sender, decision.verdict)
        if decision.must_stop:
            self._stop_member(decision, peer.sender, peer)
        elif decision.verdict is Verdict.OTHER_CLUSTER and self._is_missed_by(peer):
            self._warn_of_former_cluster(peer)
        elif decision.verdict is Verdict.PEER_REMOVED and self._has_other_founding(peer):
            self._warn(
                peer.sender, "it was removed by --force-new-cluster, but still runs with its old data. Keep it stopped"
            )
        self._commit(decision)
        return decision.verdict is Verdict.ACCEPTED

    def on_response(self, dialed: int, peer: Hello | None) -> bool:
        """Decides on the response of a peer that this member has dialed. Returns whether the peer is accepted.

        `peer` is None if the response shows that the two have different secrets, or that only one has a secret.

        Raises:
            OSError: The peer's log ID cannot be stored. The connection must carry no message.
        """
        decision = decide(self.identity, self.build_hello(dialed), peer, rejected_by=[*self._rejected_by, dialed])
        self._track_lost_log(dialed, decision.verdict)
        if decision.verdict in REJECTIONS:
            self._rejected_by[dialed] = None
        else:
            self._rejected_by.pop(dialed, None)
        self._commit(decision)

        if decision.must_stop:
            self._stop_member(decision, dialed, peer)
        elif decision.verdict is Verdict.ACCEPTED:
            self._warnings.pop(dialed, None)
            self._unreachable_urls.pop(dialed, None)
        else:
            self._unreachable_urls.setdefault(dialed, [])
            self._warn(dialed, self._explain(decision.verdict, dialed, peer))
        return decision.verdict is Verdict.ACCEPTED

    def on_unreachable(self, dialed: int, problem: str = "") -> None:
        """Records that a dial has brought no response. `problem` is logged once; it is empty if nothing listens there."""
        self._rejected_by.pop(dialed, None)
        self._unreachable_urls.setdefault(dialed, [])
        if problem:
            self._warn(dialed, problem)

    def on_staying_down(self, dialed: int, url: str, cause: str) -> None:
        """Logs that the dials of a URL keep failing, once until the link is up again."""
        logged_urls = self._unreachable_urls.setdefault(dialed, [])
        if url in logged_urls:
            return
        logged_urls.append(url)
        advice = ""
        if not self.identity.membership.has_quorum_without(self._unreachable_urls):
            advice = ". It reaches no quorum. Start the other members, or repair the network"
            if self._data_dir and self.identity.peer_log_ids:  # otherwise there is nothing to recover
                advice += f". Only if the quorum is gone for good, {_FORCE_NEW_CLUSTER}"
        own_name = self._describe(self.identity.member_id)
        log.warning("%s cannot reach %s at %s: %s%s", own_name, self._describe(dialed), url, cause, advice)

    def on_membership(self, applied: Membership) -> None:
        """Follows the membership that the member has applied, and stops the member if it was removed."""
        self.identity = follow_membership(self.identity, applied)
        for id in self.identity.membership.removed:
            self._announcements.pop(id, None)
            self._unreachable_urls.pop(id, None)
        # The log has the change too, so a full disk loses nothing. The next handshake tries again.
        with suppress(OSError):
            self._store(self.identity)
        if self.identity.member_id in self.identity.membership.removed:
            self._stop(MemberRemovedError(self._explain_removal()))

    def _track_lost_log(self, peer_id: int, verdict: Verdict) -> None:
        if verdict is Verdict.PEER_LOST_LOG:
            self._lost_logs.add(peer_id)
        elif verdict is Verdict.ACCEPTED:
            self._lost_logs.discard(peer_id)

    def _commit(self, decision: Decision) -> None:
        """Makes the identity of a decision durable, if the decision has changed it. Raises OSError."""
        if decision.identity != self.identity:
            self._store(decision.identity)
            self.identity = decision.identity
        else:
            with suppress(OSError):
                self._store(self.identity)

    def _store(self, identity: Identity) -> None:
        if identity != self._saved:
            self._save(identity)
            self._saved = identity

    # ---- messages ----

    def _warn(self, peer_id: int, problem: str) -> None:
        warnings = self._warnings.setdefault(peer_id, deque(maxlen=MAX_WARNINGS))
        if problem not in warnings:
            warnings.append(problem)
            own_name = self._describe(self.identity.member_id)
            log.warning("%s cannot use %s: %s", own_name, self._describe_with_url(peer_id), problem)

    def _has_other_founding(self, peer: Hello) -> bool:
        """Returns whether both members know their founding, and the two differ."""
        own, other = self.identity.history_id.founding, peer.history_id.founding
        return own != 0 and other not in (0, own)

    def _is_missed_by(self, peer: Hello) -> bool:
        """Returns whether a stranger has met a member with this one's ID, which follows from the URL and the token."""
        is_stranger = peer.sender not in self.identity.membership.members
        return is_stranger and peer.to == self.identity.member_id and peer.receiver_log_id != 0

    def _warn_of_former_cluster(self, peer: Hello) -> None:
        if not self._has_warned_of_former_cluster:
            self._has_warned_of_former_cluster = True
            log.warning(
                "%s serves another cluster than the one that dials it, %x. If it should be a member of that one, stop it, "
                "and check --initial-cluster and the data directory %s",
                self._describe_with_url(self.identity.member_id),
                peer.cluster_id,
                self._data_dir or "(--data-dir)",
            )

    def _stop_member(self, decision: Decision, peer_id: int, peer: Hello | None) -> None:
        own_id = self.identity.member_id
        if decision.verdict is Verdict.REMOVED and peer is not None and self._has_other_founding(peer):
            self._stop(MemberRemovedError(self._explain_forced_removal(peer_id)))
        elif decision.verdict is Verdict.REMOVED:
            self._stop(MemberRemovedError(self._explain_removal()))
        elif decision.verdict is Verdict.LOST_LOG:
            if self._data_dir:
                cause = f"its data directory {self._data_dir} was emptied or replaced"
            else:
                cause = "it restarted with its data only in memory"
            self._stop(
                PeerRejectedError(
                    f"{self._describe(own_id)} lost its log and its vote: {cause}. It may not rejoin the cluster "
                    f"under its old identity, because {self._describe_with_url(peer_id)} knows it with another log. "
                    f"{self._explain_lost_log(own_id)}. "
                    "If you founded or restored the cluster anew, stop that peer, whose data is of the earlier cluster"
                )
            )
        else:
            message = (
                f"a majority of the voters reject {self._describe(own_id)}. One of them is "
                f"{self._describe_with_url(peer_id)}: {self._explain(decision.verdict, peer_id, peer)}"
            )
            if self._data_dir and decision.verdict in (Verdict.OTHER_CLUSTER, Verdict.OTHER_MEMBER):
                message += f". The flags --initial-… count only if the data directory {self._data_dir} is empty"
            elif self._data_dir:
                message += f". This member's data directory is {self._data_dir}"
            self._stop(PeerRejectedError(message))

    def _explain(self, verdict: Verdict, dialed: int, peer: Hello | None) -> str:
        """Returns why the link to a dialed member is down, and what to do."""
        if peer is None:
            return (
                "the secrets differ, or only one of the two members has a secret. Start all members with "
                "--peer-secret-file and the same file"
            )
        correct_url = f"If the URL is wrong, correct it with `etcdctl member update {dialed:x}`, or remove the member"
        match verdict:
            case Verdict.OTHER_VERSION:
                return (
                    f"it speaks versions {peer.versions.oldest} to {peer.versions.newest} of the peer protocol, and this "
                    f"member {self._versions.oldest} to {self._versions.newest}. Upgrade by one release at a time, or "
                    "stop all members and upgrade them together"
                )
            case Verdict.OTHER_CLUSTER:
                return (
                    f"cluster ID mismatch: that URL belongs to cluster {peer.cluster_id:x}, and this member to "
                    f"{self.identity.cluster_id:x}. All founders need the same --initial-cluster and "
                    f"--initial-cluster-token, and a later member needs --initial-cluster-state=existing. {correct_url}"
                )
            case Verdict.OTHER_MEMBER:
                return (
                    f"member {peer.sender:x} responds at that URL. Check the --data-dir of the process there; an added "
                    f"member needs an empty one and --initial-cluster-state=existing. {correct_url}"
                )
            case Verdict.OTHER_HISTORY:
                return (
                    "its data has another history. One of the two members has the data directory of an earlier cluster, "
                    "was restored from another snapshot, or was started with --force-new-cluster. Restore all members "
                    f"from one snapshot, or replace the member with the wrong data: {_REPLACE}"
                )
            case Verdict.PEER_LOST_LOG:
                return (
                    "it lost its log and its vote, because its data directory was emptied, replaced or left out. "
                    + self._explain_lost_log(dialed)
                )
            case Verdict.UNKNOWN_HISTORY:
                return (
                    "the first election of the cluster was interrupted, so the two members cannot compare their histories "
                    "yet. Start the other founders"
                )
        assert verdict is Verdict.PEER_REMOVED, verdict
        return "it was removed from the cluster. Stop it"

    def _explain_lost_log(self, id: int) -> str:
        can_have_quorum = self.identity.membership.has_quorum_without({id, *self._lost_logs})
        return explain_lost_log(id, self._find_name(id) or "NAME", self._list_urls(id), can_have_quorum=can_have_quorum)

    def _explain_removal(self) -> str:
        own_name = self._describe(self.identity.member_id)
        return f"{MemberRemovedError.message}. To use {own_name} again, {self._explain_rejoining()}"

    def _explain_forced_removal(self, survivor_id: int) -> str:
        survivor, own_name = self._describe(survivor_id), self._describe(self.identity.member_id)
        return (
            f"{MemberRemovedError.message}: {self._describe_with_url(survivor_id)} was started with --force-new-cluster. "
            f"If that was a mistake, stop {survivor}, start the other members as before, and replace {survivor}: {_REPLACE}. "
            f"That discards what {survivor} wrote since. "
            f"If it was intended, and you want to use {own_name} again, {self._explain_rejoining()}"
        )

    def _explain_rejoining(self) -> str:
        delete = f"delete its data directory {self._data_dir}, " if self._data_dir else ""
        return f"{delete}add it with `etcdctl member add`, and start it with --initial-cluster-state=existing"

    def _describe(self, id: int) -> str:
        name = self._find_name(id)
        return f"member {name} ({id:x})" if name else f"member {id:x}"

    def _describe_with_url(self, id: int) -> str:
        urls = self._list_urls(id)
        return f"{self._describe(id)} at {urls}" if urls else self._describe(id)

    def _list_urls(self, id: int) -> str:
        return ",".join(self.find_urls(id))
