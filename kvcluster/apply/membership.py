"""Cluster membership: replicated state, changed one member at a time by Raft entries of type CONF_CHANGE.

An entry contains the whole new membership and the version it was derived from. So the proposer knows the result, only one of two
concurrent changes takes effect, and a member that joins later needs nothing but the log. The first leader repeats the
founders in such an entry, together with the founding ID of the cluster's history (kvcluster/peer/identity.py).

Upstream: server/etcdserver/api/membership.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from string import whitespace
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from kvcluster.apply.applied import Applied
from kvcluster.errors import InvalidMemberUrlsError, MembershipConflictError
from kvcluster.support.configuration.member_urls import has_member_url_syntax


class RaftAttributes(NamedTuple):
    """A member's peer URLs and learner status. Learners receive the log but do not vote."""

    peer_urls: tuple[str, ...]
    is_learner: bool = False


class Membership:
    """The current members of the cluster.

    Attributes:
        members: The members by ID.
        removed: The IDs that must never be used again.
        version: The number of changes so far.
        founding_id: The random number that the first leader has chosen, or 0 before its entry is applied.
    """

    __slots__ = ("version", "members", "removed", "founding_id", "on_change")

    def __init__(self) -> None:
        self.version = 0
        self.members: dict[int, RaftAttributes] = {}
        self.removed: dict[int, None] = {}
        self.founding_id = 0
        self.on_change: Callable[[], object] = lambda: None
        """Called when an entry changes the membership."""

    @property
    def voters(self) -> list[int]:
        return sorted(id for id, member in self.members.items() if not member.is_learner)

    @property
    def learners(self) -> list[int]:
        return sorted(id for id, member in self.members.items() if member.is_learner)

    def with_member(self, id: int, member: RaftAttributes) -> MembershipChange:
        """Returns the change that adds a member or replaces its entry."""
        return MembershipChange(self.version, self.members | {id: member}, self.removed)

    def without_member(self, id: int) -> MembershipChange:
        members = {member_id: member for member_id, member in self.members.items() if member_id != id}
        return MembershipChange(self.version, members, self.removed | {id: None})

    def as_founded(self, founding_id: int) -> MembershipChange:
        """Returns the change that writes the present members and the founding ID into the log."""
        return MembershipChange(self.version, dict(self.members), self.removed, founding_id)

    def to_json(self) -> list[Any]:
        return [self.version, members_to_json(self.members), sorted(self.removed), self.founding_id]

    def load_json(self, value: list[Any]) -> None:
        """Restores the state from `to_json` output. Raises ValueError or TypeError if it is malformed."""
        version, members, removed, *optional = value  # a snapshot may be older than founding IDs
        self.founding_id = int(optional[0]) if optional else 0
        self.version = int(version)
        self.members = members_from_json(members)
        self.removed = dict.fromkeys(map(int, removed))


class MembershipChange(NamedTuple):
    """A proposed membership. `base` is the version that it was derived from. Only the founding has a `founding_id`."""

    base: int
    members: dict[int, RaftAttributes]
    removed: dict[int, None]
    founding_id: int = 0


def check_urls(urls: Sequence[str]) -> tuple[str, ...]:
    """Validates the peer URLs of a request. Returns them trimmed and sorted, as etcd does. Raises InvalidMemberUrlsError."""
    trimmed = sorted(url.strip(whitespace) for url in urls)
    if not all(map(has_member_url_syntax, trimmed)):
        raise InvalidMemberUrlsError
    _check_logged_urls(trimmed)
    return tuple(trimmed)


def _check_logged_urls(urls: Sequence[str]) -> None:
    """Validates the peer URLs of a log entry. A stricter rule would reject, in a replay, an entry that was applied."""
    for url in urls:
        try:
            parsed = urlsplit(url)
            is_valid = parsed.scheme in ("http", "https") and bool(parsed.hostname) and parsed.port is not None
        except ValueError:
            is_valid = False
        if not is_valid or parsed.path or parsed.query or parsed.fragment:
            raise InvalidMemberUrlsError
    if not urls:
        raise InvalidMemberUrlsError


def encode_change(change: MembershipChange) -> bytes:
    fields = [change.base, members_to_json(change.members), sorted(change.removed), change.founding_id]
    return json.dumps(fields).encode()


def decode_change(payload: bytes) -> MembershipChange:
    """Decodes and validates a membership change.

    Raises ValueError, TypeError or InvalidMemberUrlsError for a change that no correct member proposes and that would
    stop the cluster.
    """
    base, members, removed, founding_id = json.loads(payload)
    if not isinstance(founding_id, int) or not 0 <= founding_id < 1 << 64:
        raise ValueError("a founding ID has 64 bits")
    change = MembershipChange(base, members_from_json(members), dict.fromkeys(map(int, removed)), founding_id)
    for member in change.members.values():
        _check_logged_urls(member.peer_urls)
    if all(member.is_learner for member in change.members.values()) or not all(
        0 < id < 1 << 64 for id in change.members
    ):
        raise ValueError("a cluster needs at least one voting member")
    return change


def members_to_json(members: Mapping[int, RaftAttributes]) -> list[Any]:
    return [[id, list(member.peer_urls), member.is_learner] for id, member in sorted(members.items())]


def members_from_json(value: list[Any]) -> dict[int, RaftAttributes]:
    return {int(id): RaftAttributes(tuple(urls), bool(is_learner)) for id, urls, is_learner in value}


def apply_membership(state: Any, change: MembershipChange) -> Applied:
    """Applies a membership change. Raises MembershipConflictError if another change was applied first."""
    membership: Membership = state.membership
    if change.base != membership.version:
        raise MembershipConflictError
    membership.version += 1
    membership.founding_id = membership.founding_id or change.founding_id
    membership.members, membership.removed = change.members, change.removed
    for id in change.removed:
        state.attributes.pop(id, None)
    membership.on_change()
    return Applied(state.store.revision)
