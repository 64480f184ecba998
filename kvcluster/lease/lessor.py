"""The lessor: all leases, with their keys and expiry times. Upstream: server/lease/lessor.go.

It counts logical time, deletes no keys and proposes nothing. `expired` only lists the leases that have expired; the leader
proposes their revocation, and the keys are deleted when it is applied, on every member at the same point of the log.

There are two kinds of state:

    replicated     id, TTL, keys              changed by grant, revoke, attach, detach, when entries are applied
    leader only    when each lease expires    changed by tick, renew, promote, demote; never replicated

    follower --promote(extend_ticks)--> primary         every lease starts again with its full TTL + extension
             <--------demote()---------                 on a follower no lease expires

So renewals need no log entry, and after a change of leader leases last longer, never shorter (as in etcd). The member calls
`tick()` once per tick of 1 / ticks_per_second seconds. Deadlines are exact, as in etcd, because the member's driver also
supplies the time since the last tick (`since_tick_us`).

The expiry queue is a heap with one entry for each lease. A renewal changes only the lease's expiry; an entry that is due too
early is pushed back. Entries of revoked leases are dropped when they are due, or when they are more than half of the heap. So
neither renewals nor revoked leases make the heap grow.

Invariants (`check_invariants`): each key belongs to at most one lease; a primary has exactly one live heap entry per lease, not
later than the lease's expiry; a follower has none.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Iterator
from heapq import heapify, heappop, heappush, heapreplace
from typing import Final

from sortedcontainers import SortedList

from kvcluster.errors import LeaseExistsError, LeaseNotFoundError, LeaseTtlTooLargeError, NotLeaderError
from kvcluster.lease.snapshot import LeaseRecord, encode_snapshot, read_snapshot, receive_from
from kvcluster.steps import Steps, sort_in_steps

# lease.MaxLeaseTTL, in seconds: about 285 years.
MAX_TTL_S: Final = 9_000_000_000

# The interval after which an expired lease that still exists is listed again (etcd: leaseRevokeRetry).
RETRY_S: Final = 3

_SECOND_US: Final = 1_000_000

# The minimum number of stale entries before the heap is cleaned up. Fewer take little memory, and a small heap would be
# rebuilt after almost every revocation.
_DEAD_ENTRIES_MIN: Final = 64

# Most leases have one key, for which a plain list is much smaller. A removal from it compares up to this many keys.
_MAX_LISTED_KEYS: Final = 32


class Lease:
    """One lease, read-only for callers. `expiry_us` is in the lessor's time, and None on a follower."""

    __slots__ = ("id", "ttl_s", "expiry_us", "keys", "_order")

    def __init__(self, id: int, ttl_s: int, order: int) -> None:
        self.id = id
        self.ttl_s = ttl_s
        self.expiry_us: int | None = None
        self.keys: list[bytes] | SortedList = []
        """The attached keys. They are kept in order, because sorting a million keys would stop the member."""
        self._order = order

    def __repr__(self) -> str:
        return f"Lease({self.id:x}, ttl_s={self.ttl_s}, keys={len(self.keys)})"


def _expiry_order(lease: Lease) -> int:
    return lease.expiry_us or 0


def _expiry_of(lease: Lease, now_us: int) -> int:
    """Returns the time at which the lease expires if its TTL starts now."""
    return now_us + lease.ttl_s * _SECOND_US


def _is_expired(lease: Lease, now_us: int) -> bool:
    return lease.expiry_us is not None and lease.expiry_us <= now_us


class Lessor:
    """Grants, renews and revokes leases, and lists those that have expired.

    Args:
        ticks_per_second: The unit of logical time.
        min_ttl_s: Shorter TTLs are raised to this minimum (etcd: 1.5 election timeouts, rounded up; 2 s by default).
    """

    __slots__ = (
        "now_ticks",
        "is_primary",
        "since_tick_us",
        "_tick_us",
        "_min_ttl_s",
        "_leases",
        "_lease_of",
        "_heap",
        "_granted",
    )

    def __init__(self, *, ticks_per_second: float = 10, min_ttl_s: int = 2) -> None:
        if ticks_per_second < 1 or not 1 <= min_ttl_s <= MAX_TTL_S:
            raise ValueError(f"ticks_per_second {ticks_per_second} and min_ttl_s {min_ttl_s} must be at least 1")
        self.now_ticks = 0
        self.is_primary = False
        self.since_tick_us: Callable[[], int] = lambda: 0
        """Set by the driver. Returns the microseconds that have passed but are not in `now_ticks` yet."""
        self._tick_us = round(_SECOND_US / ticks_per_second)
        self._min_ttl_s = min_ttl_s
        self._leases: dict[int, Lease] = {}
        self._lease_of: dict[bytes, Lease] = {}
        self._heap: list[tuple[int, int, Lease]] = []  # (due time, at or before the expiry; grant order; lease)
        self._granted = 0

    # -- replicated state: changed when entries are applied ---------------------------------------------------------

    def grant(self, id: int, ttl_s: int) -> int:
        """Creates a lease and returns the granted TTL in seconds.

        The id is chosen before the request enters the log. Raises LeaseNotFoundError for id 0 (as etcd does),
        LeaseTtlTooLargeError, LeaseExistsError.
        """
        if not id:
            raise LeaseNotFoundError
        if ttl_s > MAX_TTL_S:
            raise LeaseTtlTooLargeError
        if id in self._leases:
            raise LeaseExistsError
        self._granted += 1
        lease = Lease(id, max(ttl_s, self._min_ttl_s), self._granted)
        self._leases[id] = lease
        if self.is_primary:
            lease.expiry_us = _expiry_of(lease, self._now_us())
            heappush(self._heap, (lease.expiry_us, lease._order, lease))
        return lease.ttl_s

    def revoke(self, id: int) -> list[bytes]:
        """Revokes a lease. Returns the keys that were still attached, sorted. Raises LeaseNotFoundError."""
        lease = self.get(id)
        keys = list(lease.keys)
        for key in keys:
            del self._lease_of[key]
        lease.keys.clear()
        del self._leases[id]
        self._drop_dead_entries()
        return keys

    def attach(self, key: bytes, id: int) -> None:
        """Attaches a key to a lease, and detaches it from its former one. Raises LeaseNotFoundError."""
        lease = self.get(id)
        previous = self._lease_of.get(key)
        if previous is not lease:
            if previous is not None:
                previous.keys.remove(key)
            self._lease_of[key] = lease
            if isinstance(lease.keys, list):
                insort(lease.keys, key)
                if len(lease.keys) > _MAX_LISTED_KEYS:
                    lease.keys = SortedList(lease.keys)
            else:
                lease.keys.add(key)

    def find_lease_of(self, key: bytes) -> Lease | None:
        """Returns the lease to which a key is attached; None if there is none."""
        return self._lease_of.get(key)

    def detach(self, key: bytes, id: int = 0) -> None:
        """Detaches a key from lease `id`, or from any lease if `id` is 0.

        Does nothing if the key is not attached to that lease.
        """
        lease = self._lease_of.get(key)
        if lease is not None and (not id or lease.id == id):
            del self._lease_of[key]
            lease.keys.remove(key)

    # -- on the leader only -----------------------------------------------------------------------------------------

    def promote(self, extend_ticks: int = 0) -> None:
        """Starts expiry on a new leader: every lease gets its full TTL plus `extend_ticks` (an election timeout)."""
        self.is_primary = True
        self._heap = []
        now_us = self._now_us()
        for lease in self._leases.values():
            at = _expiry_of(lease, now_us)
            lease.expiry_us = at + extend_ticks * self._tick_us
            self._heap.append((at, lease._order, lease))  # without the extension, which a renewal would remove
        heapify(self._heap)

    def demote(self) -> None:
        """Stops expiry when this member loses leadership."""
        self.is_primary = False
        self._heap = []
        for lease in self._leases.values():
            lease.expiry_us = None

    def tick(self, ticks: int = 1) -> None:
        """Advances the logical clock."""
        self.now_ticks += ticks

    def next_due_us(self) -> int | None:
        """Returns the microseconds until the earliest possible expiry, or None if no lease can expire, as on a follower."""
        return self._heap[0][0] - self._now_us() if self._heap else None

    def renew(self, id: int) -> int:
        """Renews a lease, and returns its TTL in seconds.

        Raises NotLeaderError on a follower, LeaseNotFoundError for an unknown lease and for one that has expired: its revocation
        cannot be stopped (etcd responds with TTL 0).
        """
        if not self.is_primary:
            raise NotLeaderError
        lease = self.get(id)
        now_us = self._now_us()
        if _is_expired(lease, now_us):
            raise LeaseNotFoundError
        lease.expiry_us = _expiry_of(lease, now_us)
        return lease.ttl_s

    def expired(self, limit: int = 500) -> list[int]:
        """Returns the IDs of up to `limit` expired leases, earliest first; always empty on a follower.

        The caller proposes their revocation. A listed lease is listed again after RETRY_S if it still exists, because the
        proposal may have been lost.
        """
        listed: list[int] = []
        heap = self._heap
        now_us = self._now_us()
        while heap and heap[0][0] <= now_us and len(listed) < limit:
            _, order, lease = heap[0]
            if self._leases.get(lease.id) is not lease:
                heappop(heap)
            elif lease.expiry_us is not None and lease.expiry_us > now_us:
                # A renewal may shorten an expiry that was extended, but never to less than one TTL from now.
                at = min(lease.expiry_us, _expiry_of(lease, now_us))
                heapreplace(heap, (at, order, lease))
            else:
                listed.append(lease.id)
                heapreplace(heap, (now_us + RETRY_S * _SECOND_US, order, lease))
        return listed

    # -- reads ------------------------------------------------------------------------------------------------------

    def find(self, id: int) -> Lease | None:
        """Returns a lease by ID, or None."""
        return self._leases.get(id)

    def get(self, id: int) -> Lease:
        """Returns a lease by ID. Raises LeaseNotFoundError."""
        lease = self._leases.get(id)
        if lease is None:
            raise LeaseNotFoundError
        return lease

    def lease_of(self, key: bytes) -> int:
        """Returns the ID of the lease that the key is attached to, or 0."""
        lease = self._lease_of.get(key)
        return 0 if lease is None else lease.id

    def remaining_s(self, id: int) -> int:
        """Returns the remaining TTL in whole seconds, or the full TTL on a follower. Raises LeaseNotFoundError."""
        lease = self.get(id)
        if lease.expiry_us is None:
            return lease.ttl_s
        # Even if a test's clock stands still, less than the TTL is left right after the grant, as in etcd.
        remaining_us = lease.expiry_us - self._now_us() - 1
        return max(0, remaining_us // _SECOND_US)

    def is_expired(self, id: int) -> bool:
        """Whether the lease has expired and is not revoked yet. Raises LeaseNotFoundError."""
        return _is_expired(self.get(id), self._now_us())

    def leases(self) -> list[Lease]:
        """Returns all leases, the next to expire first.

        Leases with an equal or unknown expiry are in grant order, or in ID order if they were restored from a snapshot.
        """
        return sorted(self._leases.values(), key=_expiry_order)

    def sort_leases(self, step_records: int, key: Callable[[Lease], int] = _expiry_order) -> Steps[Iterator[Lease]]:
        """Returns steps that sort the leases that exist now, by default like `leases`. Read their result in steps too."""
        return sort_in_steps(list(self._leases.values()), key, step_records)

    def __len__(self) -> int:
        return len(self._leases)

    # -- snapshots --------------------------------------------------------------------------------------------------

    @property
    def key_count(self) -> int:
        """The number of keys that have a lease."""
        return len(self._lease_of)

    def snapshot(self) -> bytes:
        """Encodes the replicated state with a checksum: leases by ID, each with its sorted keys."""
        by_id = sorted(self._leases.values(), key=lambda lease: lease.id)
        return encode_snapshot([(lease.id, lease.ttl_s, lease.keys) for lease in by_id])

    def records(self) -> list[LeaseRecord]:
        """Returns a copy of the replicated state, by ID."""
        leases = self._leases
        return [(id, leases[id].ttl_s, tuple(leases[id].keys)) for id in sorted(leases)]

    def restore(self, snapshot: bytes) -> None:
        """Restores a snapshot. On a primary every TTL restarts.

        Raises CorruptSnapshotError, without changing anything.
        """
        decoded = Lessor()
        for _ in read_snapshot(receive_from(snapshot), len(snapshot), decoded.load_lease, decoded.attach):
            pass
        self.adopt(decoded)

    def load_lease(self, id: int, ttl_s: int) -> None:
        """Adds a lease of a snapshot to a new lessor, without the checks of `grant`."""
        self._granted += 1
        self._leases[id] = Lease(id, ttl_s, self._granted)

    def adopt(self, decoded: Lessor) -> None:
        """Takes over the leases of a lessor that was loaded from a snapshot. On a primary every TTL restarts."""
        self._leases = decoded._leases
        self._lease_of = decoded._lease_of
        self._granted = decoded._granted
        if self.is_primary:
            self.promote()
        else:
            self.demote()

    # -- helpers ----------------------------------------------------------------------------------------------------

    def _now_us(self) -> int:
        return self.now_ticks * self._tick_us + self.since_tick_us()

    def _drop_dead_entries(self) -> None:
        dead = len(self._heap) - len(self._leases)
        if dead > _DEAD_ENTRIES_MIN and dead * 2 > len(self._heap):
            self._heap = [entry for entry in self._heap if self._leases.get(entry[2].id) is entry[2]]
            heapify(self._heap)

    def check_invariants(self) -> None:
        """Raises AssertionError if an invariant is violated. It is meant for tests."""
        attached = {key: lease for lease in self._leases.values() for key in lease.keys}
        assert attached == self._lease_of
        assert len(attached) == sum(len(lease.keys) for lease in self._leases.values())
        entries = [entry for entry in self._heap if self._leases.get(entry[2].id) is entry[2]]
        assert len(entries) == (len(self._leases) if self.is_primary else 0)
        assert len(self._heap) <= 2 * len(self._leases) + 2 * _DEAD_ENTRIES_MIN
        for at, _, lease in entries:
            assert lease.expiry_us is not None
            assert at <= lease.expiry_us or _is_expired(lease, self._now_us())
