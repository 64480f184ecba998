"""The layout that the user asks of a ProcessCluster: how many members it has, and where they listen.

A new cluster gets this layout. An existing one keeps its own, so a setting that contradicts it is rejected.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from kvcluster.errors import ConfigError
from kvcluster.support.wording import pluralize

MEMBER_COUNT = 3
BASE_PORT = 2379
HOST = "127.0.0.1"
OFFSETS = (0, 20000, 30000, 40000, 50000)
"""Offsets of the members' client ports from the base port: 2379, 22379, 32379, as in etcd's Procfile.

A member's peer port is its client port + 1.
"""


@dataclass(frozen=True)
class Layout:
    """The settings that were given; the others are None. Raises ConfigError if no cluster can have them.

    Attributes:
        base_port: The client port of the first member. 0 means any free ports.
        client_urls: URLs for each member, instead of ports derived from `base_port`. Port 0 means any free port.
    """

    members: int | None = None
    base_port: int | None = None
    host: str | None = None
    client_urls: Sequence[Sequence[str]] = ()

    def __post_init__(self) -> None:
        count = self.member_count
        if not 1 <= count <= len(OFFSETS):
            raise ConfigError(f"members must be from 1 to {len(OFFSETS)}, not {count}")
        last = 65534 - OFFSETS[count - 1]
        if self.base_port and not 1 <= self.base_port <= last:
            raise ConfigError(f"base port {self.base_port}: with {count} members it must be from 1 to {last}, or 0")
        if self.client_urls and len(self.client_urls) != count:
            raise ConfigError(f"client URLs of {len(self.client_urls)} members, but there are {count}")

    @property
    def member_count(self) -> int:
        """The number of members of a new cluster."""
        return MEMBER_COUNT if self.members is None else self.members

    @property
    def listen_host(self) -> str:
        """The address that the members of a new cluster listen on."""
        return HOST if self.host is None else self.host

    def client_ports(self, count: int) -> list[int]:
        """Returns the client ports of `count` new members. 0 means any free port."""
        base_port = BASE_PORT if self.base_port is None else self.base_port
        return [base_port and base_port + offset for offset in OFFSETS[:count]]

    def find_conflict(self, client_urls: dict[str, str]) -> str:
        """Describes how existing members differ from this layout, as in "has 1 member, not 3". Returns "" if they do not.

        Args:
            client_urls: The first client URL of each member, by name.
        """
        count = len(client_urls)
        if (self.members or self.client_urls) and count != self.member_count:
            return f"has {pluralize(count, 'member')}, not {self.member_count}: use --members {count}"
        addresses = {name: urlsplit(url) for name, url in client_urls.items()}
        first = next(iter(addresses.values()))
        if self.host is not None and first.hostname != self.host.lower():
            return f"listens on {first.hostname}, not on {self.host}: leave out --host"
        # One match is enough, because members that were added later have any free port.
        ports = {f"m{number}": port for number, port in enumerate(self.client_ports(len(OFFSETS)))}
        if self.base_port and all(url.port != ports.get(name, self.base_port) for name, url in addresses.items()):
            return f"listens on port {first.port}, not on {self.base_port}: leave out --base-port"
        return ""
