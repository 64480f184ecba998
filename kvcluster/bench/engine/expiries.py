"""The leases of a watch test, and the wait for their keys to expire. history.py judges the events. This module is pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kvcluster.bench.engine.events import Event

EARLY_MARGIN_NS = 100_000_000
"""An expiry may be this early. A server may read its clock only once in a tick, which is 100 ms by etcd's default."""


class Lease(NamedTuple):
    """A lease that is never renewed. `expires_ns` is its TTL after the grant was sent, so it cannot expire earlier."""

    id: int
    expires_ns: int


class AwaitedExpiries:
    """Tells cheaply when the last keys have expired. A full check would block the worker, and add to the measured delays.

    Args:
        last_puts: The revision and the lease of each key whose last write has a lease.

    Attributes:
        revisions: The revision of the last put of each key that has not expired yet.
        last_due_s: When the last of the leases is due to expire.
    """

    def __init__(self, last_puts: Mapping[int, tuple[int, Lease]]) -> None:
        self.revisions = {key: revision for key, (revision, _) in last_puts.items()}
        self.last_due_s = max((lease.expires_ns for _, lease in last_puts.values()), default=0) / 1e9
        self._position = 0

    def read(self, tape: Sequence[Event]) -> dict[int, int]:
        """Returns the revision of each awaited key that has changed since the last call."""
        changed = {}
        for revision, key, *_ in tape[self._position :]:
            if isinstance(key, int) and revision > self.revisions.get(key, revision):
                del self.revisions[key]
                changed[key] = revision
        self._position = len(tape)
        return changed
