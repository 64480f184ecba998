"""The interface between the engine of watch tests and a protocol. The etcd driver is in etcd/.

The engine decides what is written and when, runs the incidents, and checks every delivery. A driver only translates: it
sends the requests that the engine asks for, and reports what the server has sent. The coordinator and each worker have
their own driver.

Every value carries the id of the run and a *stamp*: the time at which its write was due, in nanoseconds of the run's clock.
No two writes of a run have the same stamp, so a stamp identifies a write.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from kvcluster.bench.durability import Durability
from kvcluster.bench.engine.deliveries import Batch, Deliveries, Watcher
from kvcluster.bench.engine.events import CREATE, DAMAGED, DELETE, FOREIGN, PUT, UPDATE, Event
from kvcluster.bench.engine.lists import Listed
from kvcluster.bench.interruptions import Cause, Interrupt
from kvcluster.bench.model import Model, Readers, Watchers, Writers
from kvcluster.bench.outage_rule import SILENT_CHECKS, MemberFailed, Outage, find_check_interval_s
from kvcluster.bench.plan import Plan
from kvcluster.support.concurrency.tasks import Tasks


class Failure(NamedTuple):
    """Why a write or a read has failed.

    Attributes:
        may_be_applied: False only if the write certainly had no effect. After a timeout or a lost connection, it is True.
        current_revision: Set for a conflict, in which the key was not in the expected state: 0 if the key does not exist,
            otherwise its revision (any positive number, if the driver's writes do not need it). The engine then retries.
        is_timeout: Whether the driver has stopped waiting for the response.
    """

    message: str
    may_be_applied: bool = True
    current_revision: int | None = None
    is_timeout: bool = False


Write = Callable[[int, int, int, int, int], object]
"""Starts a create, an update or a deletion: (ticket, verb, key, stamp, the key's last known revision). It must not block."""
WriteDone = Callable[[int, int, Failure | None], object]
"""Completes a write, exactly once: (ticket, revision, failure). The revision is 0 if the response does not contain it."""
Put = Callable[[range, Sequence[int], Sequence[int]], object]
"""Starts the puts of one turn: (tickets, keys, stamps). They come in lists, because a server may take 50,000 in a second."""
PutsDone = Callable[[Sequence[int], Sequence[int]], object]
"""Completes puts that have succeeded: (tickets, revisions)."""
Read = Callable[[int, int], object]
"""Starts a read: (ticket, key). A list has all keys of that key's kind or prefix, and is complete after its last page.

A watch of the key is complete when the server has confirmed it. The driver then cancels it.
"""
ReadDone = Callable[[int, Failure | None, Listed | None], object]
"""Completes a read, exactly once: (ticket, failure or None, the response to a list or None)."""


@dataclass(frozen=True, kw_only=True)
class DriverContext:
    """What a driver is made from.

    Attributes:
        run_id: 16 hexadecimal digits that are the same in all workers, and differ from run to run.
        fail: Counts an error with this message. The run continues.
        interrupt: Ends the run early, for this reason. Without a cause, the server is blamed.
        count: Adds 1 to the counter with this name, such as "relists". The result has the sum of all workers.
        member_failed: Reports a lost connection, which the driver replaces (outage_rule.py): (endpoint's index, reason).
        durability: What the store has acknowledged to this process.
    """

    plan: Plan
    model: Model
    run_id: str
    fail: Callable[[str], object]
    interrupt: Interrupt
    count: Callable[[str], object]
    member_failed: MemberFailed
    durability: Durability = field(default_factory=Durability)


class WatchGroup(Protocol):
    """The watchers of one group in one worker. They report what they receive to their `Watcher` objects."""

    async def connect(self) -> None:
        """Starts all watchers, and returns when each was confirmed. Raises LoadError.

        A watcher whose `revision` is 0 starts at the current state. Any other watcher resumes after its `revision`.
        """

    def disconnect(self, *, relist: bool = False) -> None:
        """Closes the connections. With `relist`, the next `connect` lists again, and calls `Watcher.skip_to`."""

    def throttle(self, read_rate: float | None) -> None:
        """Limits each watcher to this many events per second, with backpressure. 0: no events. None: no limit."""


class Driver(Protocol):
    """One protocol. A coroutine raises LoadError if it fails.

    Attributes:
        keeps_stamps: Whether a change by another client may keep our stamp, as a controller's update of a status does.
    """

    keeps_stamps: bool

    @property
    def transport(self) -> str:
        """What the report says about the connections, such as "HTTP/1.1". It may be empty."""

    async def set_up(self) -> None:
        """Checks that the test is possible and harmless, and prepares the server. It runs in the coordinator, first."""

    async def open_writer(self, writers: Writers, done: WriteDone, *, is_preload: bool = False) -> Write:
        """Connects. `writers` has this worker's share of the clients and connections.

        The preload has its own writer. It is not measured, so it waits and retries if an overloaded server asks for that.
        """

    def take_lineages(self) -> list[tuple[int, int, int]]:
        """Returns (revision, origin, version) for each write since the last call whose response has them (events.py)."""

    async def open_reader(self, readers: Readers, done: ReadDone) -> Read:
        """Connects. With `connections_of`, it is called after that group has connected, in the same worker."""

    def open_watchers(self, group: Watchers, watchers: Sequence[Watcher], deliveries: Deliveries) -> WatchGroup:
        """Returns this worker's share of a group, not yet connected."""

    async def revision(self) -> int:
        """Returns the current revision, from a consistent read."""

    async def has_key(self, key: int) -> bool:
        """Returns whether a key exists, from a consistent read of that key alone."""

    async def describe_flow_control(self) -> str:
        """Returns what the report says about the limits that the server applies to this user, or ""."""

    async def prepare_compaction(self) -> int:
        """Returns the current revision. Raises LoadError if a compaction at it would harm other users of the server."""

    async def compact(self, revision: int) -> None:
        """Compacts the store at a revision."""

    async def change_leader(self) -> None:
        """Transfers the leadership to another member."""

    async def clean_up(self) -> None:
        """Removes what the run has created. It runs in the coordinator, last, also after a failure or a signal."""

    async def close(self) -> None:
        """Closes all connections."""


class Grant(NamedTuple):
    """A new lease. The server may have raised its TTL to a minimum."""

    lease_id: int
    ttl_s: int


class LeaseClient(Protocol):
    """The requests of a writer whose keys expire."""

    async def grant(self, ttl_s: int) -> Grant | Failure:
        """Creates a lease."""

    async def put(self, key: int, stamp: int, lease_id: int) -> int | Failure:
        """Puts a key with a lease, and returns the revision."""


class PuttingDriver(Driver, Protocol):
    """The driver of a protocol that also has puts, which do not depend on the state of their key."""

    async def open_putter(self, writers: Writers, done: PutsDone, failed: Callable[[int, Failure], object]) -> Put:
        """Connects, like `open_writer`. `failed` gets the ticket of a put that has failed."""

    async def open_lease_client(self, writers: Writers) -> LeaseClient:
        """Connects, like `open_writer`."""


def make_tasks(interrupt: Interrupt) -> Tasks:
    """Returns an owner for background tasks of a run. If one fails, it interrupts the run, whose outcome is an error."""
    return Tasks(
        lambda error: interrupt(f"a task of the load tester failed: {error!r}", Cause.LOST_WORKER), expected=(OSError,)
    )
