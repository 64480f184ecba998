"""Validates and builds membership changes: add, remove, update and promote.

Each function takes the current membership and returns the change to propose, or raises etcd's error. If another change is applied
first, the caller retries. Upstream: server/etcdserver/server.go and api/membership.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from kvcluster.apply import Membership, MembershipChange, RaftAttributes, check_urls
from kvcluster.errors import (
    LearnerNotReadyError,
    MemberExistsError,
    MemberNotFoundError,
    MemberNotLearnerError,
    NotEnoughStartedMembersError,
    PeerUrlExistsError,
    TooManyLearnersError,
    UnhealthyClusterError,
)

READY_FRACTION: Final = 0.9
"""Share of the leader's log that a learner must have before it can be promoted.

It is etcd's readyPercentThreshold. An earlier promotion is rejected.
"""

IsUp = Callable[[int], bool]
"""A predicate: whether a member is connected to this one.

`is_healthy` also requires that it has been connected for a while, so that the membership does not change while
connections flap (etcd: HealthInterval).
"""


def add(
    membership: Membership,
    names: dict[int, str],
    id: int,
    urls: tuple[str, ...],
    is_learner: bool,
    is_healthy: IsUp,
    max_learners: int = 1,
) -> MembershipChange:
    """Validates and builds the change that adds a member.

    `names` has the names of the members that have started, by id. The new member is not among them. The connected
    voters must form a quorum of the enlarged cluster, even if the new member begins as a learner (etcd 3.6.14). Only a
    single-member cluster may always add a member.
    """
    if id in membership.members or id in membership.removed:
        raise MemberExistsError
    _check_urls_free(membership, id, urls)
    if is_learner:
        if len(membership.learners) >= max_learners:
            raise TooManyLearnersError
    else:
        _check_started(membership.voters, names, added=1)
    voters = membership.voters
    if len(voters) > 1 and sum(1 for voter in voters if is_healthy(voter)) < _quorum(len(voters) + 1):
        raise UnhealthyClusterError
    return membership.with_member(id, RaftAttributes(urls, is_learner))


def remove(
    membership: Membership, names: dict[int, str], id: int, own_id: int, is_up: IsUp, is_healthy: IsUp
) -> MembershipChange:
    member = _get_member(membership, id)
    if not member.is_learner:
        remaining = [voter for voter in membership.voters if voter != id]
        if not remaining:
            raise NotEnoughStartedMembersError
        _check_started(remaining, names)
        if id == own_id or is_up(id):  # a disconnected member does not count toward the working quorum
            active = sum(1 for voter in membership.voters if voter == own_id or is_healthy(voter))
            if active - 1 < _quorum(len(membership.voters) - 1):
                raise UnhealthyClusterError
    return membership.without_member(id)


def update(membership: Membership, id: int, peer_urls: Sequence[str]) -> MembershipChange:
    member = _get_member(membership, id)
    urls = check_urls(peer_urls)
    _check_urls_free(membership, id, urls)
    return membership.with_member(id, member._replace(peer_urls=urls))


def promote(membership: Membership, names: dict[int, str], id: int, is_in_sync: bool) -> MembershipChange:
    member = _get_member(membership, id)
    if not is_in_sync:
        raise LearnerNotReadyError
    if not member.is_learner:
        raise MemberNotLearnerError
    _check_started([*membership.voters, id], names)
    return membership.with_member(id, member._replace(is_learner=False))


def _quorum(size: int) -> int:
    return size // 2 + 1


def _get_member(membership: Membership, id: int) -> RaftAttributes:
    member = membership.members.get(id)
    if member is None:
        raise MemberNotFoundError
    return member


def _check_urls_free(membership: Membership, id: int, urls: tuple[str, ...]) -> None:
    for other, member in membership.members.items():
        if other != id and set(urls) & set(member.peer_urls):
            raise PeerUrlExistsError


def _check_started(voters: list[int], names: dict[int, str], added: int = 0) -> None:
    """Checks that a quorum of the new configuration has started (etcd: --strict-reconfig-check).

    A cluster of one may always grow to two; otherwise it could never reach three.
    """
    started = sum(1 for voter in voters if names.get(voter))
    size = len(voters) + added
    if added and (started, size) == (1, 2):
        return
    if started < _quorum(size):
        raise NotEnoughStartedMembersError
