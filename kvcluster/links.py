"""Network faults between members: partitions, latency and packet loss.

The in-memory transport (peer/memory.py) uses `Links` directly; the peer proxy (peer/proxy.py) reads the same data as JSON.

A partition closes no connection, so TCP delivers its data when the partition ends. Both networks do that for what members
have forwarded for their clients: a write that has timed out can be applied after `heal`. They drop Raft's own messages,
which Raft sends again. Between member processes, that data is lost if the partition lasts for more than a minute.

Upstream: etcd's pkg/proxy.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable
from dataclasses import asdict, dataclass, field
from itertools import chain, combinations

MAX_HELD_MESSAGES = 4096
"""Limit on the messages that a cut link holds; further ones are lost. It is the length of etcd's queue for a peer."""


def complete_groups(members: Collection[str], groups: Iterable[Iterable[str]]) -> list[list[str]]:
    """Returns the groups of a partition, with one more group for the members that are in none.

    Raises ValueError for an unknown member.
    """
    completed = [list(dict.fromkeys(group)) for group in groups]
    listed = list(chain.from_iterable(completed))
    for member in listed:
        if member not in members:
            raise ValueError(f"there is no member {member}; there are: {', '.join(members)}")
    completed.append([member for member in members if member not in listed])
    return [group for group in completed if group]


@dataclass
class Links:
    """The faults of the links between members. The dicts are keyed by member name.

    Attributes:
        routes: The URL that a member advertises to its peers, and the URL that it listens on.
        groups: The groups of a partition, which may overlap. Two members reach each other if they share a group.
            A member in no group, such as one that was added later, reaches all members.
        delays_s: The latency that is added to messages from and to a member, in seconds.
        losses: The probability, from 0 to 1, that such a message is lost.
    """

    routes: dict[str, tuple[str, str]] = field(default_factory=dict)
    groups: list[list[str]] = field(default_factory=list)
    delays_s: dict[str, float] = field(default_factory=dict)
    losses: dict[str, float] = field(default_factory=dict)

    @classmethod
    def from_json(cls, text: str) -> Links:
        return cls(**json.loads(text))

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    def remove(self, member: str) -> None:
        """Removes the entries of a member that has left the cluster."""
        for settings in (self.routes, self.delays_s, self.losses):
            settings.pop(member, None)
        self.groups = _without(member, self.groups)

    def isolate(self, member: str, members: Collection[str]) -> None:
        """Cuts all links of one of the members, and leaves the other links as they are."""
        unlisted = [name for name in members if not self._is_listed(name)]
        groups = [group + unlisted for group in self.groups] or [unlisted]
        self.groups = [*_without(member, groups), [member]]

    def heal(self) -> None:
        """Heals the partition, and removes all latency and loss."""
        self.groups, self.delays_s, self.losses = [], {}, {}

    @property
    def are_healthy(self) -> bool:
        return not (self.groups or self.delays_s or self.losses)

    def is_cut(self, a: str, b: str) -> bool:
        if not self._is_listed(a) or not self._is_listed(b):
            return False
        return not any(a in group and b in group for group in self.groups)

    def _is_listed(self, member: str) -> bool:
        return any(member in group for group in self.groups)

    def find_cuts(self) -> list[tuple[str, str]]:
        """Returns the pairs of members that cannot reach each other."""
        members = sorted(set(chain.from_iterable(self.groups)))
        return [(a, b) for a, b in combinations(members, 2) if self.is_cut(a, b)]

    def should_drop(self, a: str, b: str) -> bool:
        """Whether the next message between two members is lost, to a partition or to random packet loss."""
        from random import SystemRandom  # noqa: PLC0415 - members start faster without it

        delivered = (1 - self.losses.get(a, 0)) * (1 - self.losses.get(b, 0))
        return self.is_cut(a, b) or (delivered < 1 and SystemRandom().random() >= delivered)

    def delay_s(self, a: str, b: str) -> float:
        return self.delays_s.get(a, 0) + self.delays_s.get(b, 0)


def _without(member: str, groups: list[list[str]]) -> list[list[str]]:
    remaining = [[name for name in group if name != member] for group in groups]
    return [group for group in remaining if group]
