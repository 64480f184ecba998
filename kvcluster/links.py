"""Network faults between members: partitions, latency and packet loss.

The in-memory transport (peer/memory.py) uses `Links` directly; the peer proxy (peer/proxy.py) reads the same data as JSON.

A partition closes no connection, so TCP delivers its data when the partition ends. Both networks do that for what members
have forwarded for their clients: a write that has timed out can be applied after `heal`. They drop Raft's own messages,
which Raft sends again. Between member processes, that data is lost if the partition lasts for more than a minute.

Upstream: etcd's pkg/proxy.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field

MAX_HELD_MESSAGES = 4096
"""Limit on the messages that a cut link holds; further ones are lost. It is the length of etcd's queue for a peer."""


def find_partition_sides(members: Iterable[str], groups: Iterable[Iterable[str]]) -> dict[str, int]:
    """Maps each member to its side of a partition. Members in no group form one more side.

    Raises ValueError for an unknown member, and for one in two groups.
    """
    sides = dict.fromkeys(members, -1)
    for side, group in enumerate(groups):
        for member in group:
            if member not in sides:
                raise ValueError(f"there is no member {member}; there are: {', '.join(sides)}")
            if sides[member] >= 0:
                raise ValueError(f"member {member} is in two groups")
            sides[member] = side
    return sides


@dataclass
class Links:
    """The faults of the links between members. All attributes are keyed by member name.

    Attributes:
        routes: The URL that a member advertises to its peers, and the URL that it listens on.
        groups: A member's side of a partition. Members without a side reach all members.
        delays_s: The latency that is added to messages from and to a member, in seconds.
        losses: The probability, from 0 to 1, that such a message is lost.
    """

    routes: dict[str, tuple[str, str]] = field(default_factory=dict)
    groups: dict[str, int] = field(default_factory=dict)
    delays_s: dict[str, float] = field(default_factory=dict)
    losses: dict[str, float] = field(default_factory=dict)

    @classmethod
    def from_json(cls, text: str) -> Links:
        return cls(**json.loads(text))

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    def remove(self, member: str) -> None:
        """Removes the entries of a member that has left the cluster."""
        for settings in (self.routes, self.groups, self.delays_s, self.losses):
            settings.pop(member, None)

    def heal(self) -> None:
        """Heals the partition, and removes all latency and loss."""
        self.groups, self.delays_s, self.losses = {}, {}, {}

    @property
    def are_healthy(self) -> bool:
        return not (self.groups or self.delays_s or self.losses)

    def is_cut(self, a: str, b: str) -> bool:
        return a in self.groups and b in self.groups and self.groups[a] != self.groups[b]

    def should_drop(self, a: str, b: str) -> bool:
        """Whether the next message between two members is lost, to a partition or to random packet loss."""
        from random import SystemRandom  # noqa: PLC0415 - members start faster without it

        delivered = (1 - self.losses.get(a, 0)) * (1 - self.losses.get(b, 0))
        return self.is_cut(a, b) or (delivered < 1 and SystemRandom().random() >= delivered)

    def delay_s(self, a: str, b: str) -> float:
        return self.delays_s.get(a, 0) + self.delays_s.get(b, 0)
