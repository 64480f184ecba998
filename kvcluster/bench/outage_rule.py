"""The rule for an outage of the server, for every workload and protocol. This module is pure.

    a connection is lost    its requests in flight fail, and are never retried; new ones wait for the next connection
    a graceful GOAWAY       the requests above its last ID are sent again; it is no incident if the endpoint still serves
    a server is back        its clients of requests return to it; healthy watches stay where they are
    a server is silent      its clients leave it only if another endpoint responds
    nothing responds        the run fails after the plan's timeout, and no sooner

A driver reports each lost connection with `DriverContext.member_failed`. engine/phases.py times the requests.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple, Protocol

BACKOFF_SHARE = 0.05
"""The backoff is this share of the outage so far, so it adds at most 5 % to a long recovery."""
MIN_BACKOFF_S = 0.05
"""5 % of etcd's default election timeout."""
MAX_CHECK_INTERVAL_S = 0.5
"""A server is silent after three checks without data. That is longer than etcd's default election timeout."""
SILENT_CHECKS = 3
"""The first check without data sends a probe, and the server has two more intervals for its response."""
SAME_FAILURE_S = 5.0
"""Reports about one endpoint within this time are one incident. Each connection notices a silent member by itself."""
CHECKS_PER_TIMEOUT = 10
"""With a short timeout, this leaves more than half of it for the move to another endpoint."""


class Move(NamedTuple):
    """A connection that was left because its member failed.

    Attributes:
        endpoint: The index of the endpoint.
        drained_age_s: The age of a connection that ended after a graceful GOAWAY, otherwise 0. A member that shuts down
            serves its watches for many more seconds, so their end belongs to an incident that other clients have reported.
    """

    time_s: float
    endpoint: int
    reason: str
    drained_age_s: float = 0.0

    def belongs_to(self, incident_s: float) -> bool:
        """Returns whether the cause is the incident that the endpoint had at this earlier time."""
        return self.time_s - incident_s <= max(SAME_FAILURE_S, self.drained_age_s)


class MemberFailed(Protocol):
    """Reports a Move that happens now."""

    def __call__(self, endpoint: int, reason: str, drained_age_s: float = 0.0, /) -> object: ...


@dataclass(frozen=True, kw_only=True)
class Outage:
    """The time in which a client has no connection. It began at `began_s` on the caller's clock, for this `reason`."""

    reason: str
    began_s: float
    timeout_s: float

    def find_remaining_s(self, now_s: float) -> float:
        """Returns the seconds until the client gives up, or 0 if it must do so now."""
        return max(self.began_s + self.timeout_s - now_s, 0.0)

    def find_backoff_s(self, now_s: float) -> float:
        """Returns the seconds to wait after a failed attempt to connect."""
        return max((now_s - self.began_s) * BACKOFF_SHARE, MIN_BACKOFF_S)

    def describe_timeout(self, last_error: object) -> str:
        """Returns why the run is interrupted, when the client gives up."""
        return f"{self.reason}, and no endpoint worked within {self.timeout_s:g} s: {last_error}"


def find_check_interval_s(timeout_s: float) -> float:
    """Returns how often a client checks whether the server has sent anything."""
    return min(timeout_s / CHECKS_PER_TIMEOUT, MAX_CHECK_INTERVAL_S)
