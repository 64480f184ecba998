"""Resolves the arguments that mean a member, for every kind of cluster: a number, a name, a role or a handle."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence

from kvcluster.cluster.status.members import MemberStatus
from kvcluster.support.configuration.guesses import ExplainsGuesses

ROLES = ("leader", "follower")


class AnyMemberHandle(ExplainsGuesses, ABC):
    """The base of all handles that `member` returns. Two handles are equal if they mean the same member of one cluster."""

    @abstractmethod
    def _identify(self) -> tuple[object, str]:
        """Returns the `scope` of the cluster (see `name_of`) and the member's name. It resolves a role, in any thread."""

    @abstractmethod
    def _list_meanings(self) -> tuple[str, str]:
        """Returns the name of the member that a comparison may be meant for, and the name of the handle's member.

        They differ if a comparison has resolved a role that had moved since the handle was created.
        """

    def __eq__(self, other: object) -> bool:
        if isinstance(other, AnyMemberHandle):
            (meant, name), (other_meant, _) = self._list_meanings(), other._list_meanings()
            if self._identify() != other._identify():
                return False
            if meant != other_meant:  # "the leader is still the same" would pass after a failover
                raise ValueError(
                    f"the comparison is ambiguous: a handle was created for the role that "
                    f"{other_meant if meant == name else meant} had, but the role has moved to {name} before the handle's "
                    f"first use. To keep the member that leads now, write `member(wait_leader())`; for any role, "
                    f"`member(member(role).name)`"
                )
            return True
        if isinstance(other, int | str):  # no hash could equal those of both a number and a name
            raise TypeError(
                f"{self!r} cannot be compared with {other!r}; compare it with the handle `member({other!r})`"
            )
        return NotImplemented

    def __hash__(self) -> int:
        _, name = self._list_meanings()
        return hash(name)


MemberRef = int | str | AnyMemberHandle
"""A member's number, its name (m0, m1, …), its role ("leader", "follower"), or its handle."""


def name_of(member: MemberRef, scope: object = None) -> str:
    """Returns the name of the member with this number or handle; a name or a role stays.

    Args:
        scope: The object that holds the members of the cluster. It tells the cluster's own handles from those of others.

    Raises:
        TypeError: The argument is no `MemberRef`.
        ValueError: The handle belongs to another cluster.
    """
    if isinstance(member, AnyMemberHandle):
        handle_scope, name = member._identify()
        if handle_scope is not scope:
            raise ValueError(f"{member!r} belongs to another cluster")
        return name
    if isinstance(member, str):
        return member.strip()
    if isinstance(member, int) and not isinstance(member, bool):
        return f"m{member}"
    raise TypeError(
        f'member {member!r}: expected a number such as 0, a name such as "m0", "leader", "follower" or a handle'
    )


def find_roles(names: Sequence[str], members: Sequence[str]) -> list[str]:
    """Returns the roles among `names`. The name of a member is never a role."""
    return [name for name in names if name in ROLES and name not in members]


def resolve_roles(names: Sequence[str], rows: Sequence[MemberStatus], *, down_state: str = "") -> list[str]:
    """Replaces each role by the name of a member.

    `leader` is the leader with the highest term. Each `follower` is another of its followers, which `names` does not
    contain.

    Args:
        rows: The status of all members. Only name, state and term are used.
        down_state: "exited" or "paused", to select among the members in that state. They have no role any more, so both
            roles match them: `start leader` reverts `kill leader`.

    Raises:
        ValueError: No member matches a role, or it is ambiguous which of the members that are down is meant.
    """
    roles = find_roles(names, [row.name for row in rows])
    if down_state:
        down = [row.name for row in rows if row.state == down_state and row.name not in names]
        if roles and len(down) > len(roles):
            raise ValueError(f"{roles[0]} is ambiguous, because several members are {down_state}: {', '.join(down)}")
        candidates = dict.fromkeys(ROLES, down)
    else:
        candidates = _find_candidates([row for row in rows if row.state == "leader" or row.name not in names])
    resolved = []
    for name in names:
        if name not in roles:
            resolved.append(name)
        elif candidates[name]:
            resolved.append(candidates[name].pop(0))
        else:
            states = ", ".join(f"{row.name}: {row.state}" for row in rows)
            wanted = f"{down_state} member" if down_state else name
            raise ValueError(f"there is no {'other ' if resolved else ''}{wanted} ({states})")
    return resolved


def _find_candidates(rows: Sequence[MemberStatus]) -> dict[str, list[str]]:
    """Returns the names of the members in each role. A stale leader has no role."""
    leaders = sorted((row for row in rows if row.state == "leader"), key=lambda row: row.term)
    followers = sorted((row for row in rows if row.state == "follower"), key=lambda row: -row.term)
    return {"leader": [row.name for row in leaders[-1:]], "follower": [row.name for row in followers]}
