"""The owner of everything that is recorded about one event loop, for its virtual clock and for the timeouts of waits.

Components that have no virtual clock at hand, such as a client, find the records through the running loop with `records_of`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

from kvcluster.virtual_time.holds import Holds
from kvcluster.virtual_time.parking import Parking
from kvcluster.virtual_time.process_changes import ProcessChanges
from kvcluster.virtual_time.progress import Activity
from kvcluster.virtual_time.reactions import ReactionWaits


@dataclass(slots=True)
class LoopRecords:
    """The records of one event loop.

    Without a virtual clock, only `process_changes`, `explanations` and `webhook_calls` have an effect.

    Attributes:
        holds: The calls into users' code that are in progress. Use `find_holds` to add one.
        activity: The writes and the calls, for the messages of timeouts.
        parking: Whether the pending brief steps have to wait.
        reaction_waits: How long the clock has waited for clients.
        process_changes: When processes under test stopped or started.
        explanations: The functions that each add a line to the message of a timeout.
        webhook_calls: The number of calls to webhooks that are in progress.
    """

    holds: Holds = field(default_factory=Holds)
    activity: Activity = field(default_factory=Activity)
    parking: Parking = field(default_factory=Parking)
    reaction_waits: ReactionWaits = field(default_factory=ReactionWaits)
    process_changes: ProcessChanges = field(default_factory=ProcessChanges)
    explanations: list[Callable[[], str]] = field(default_factory=list)
    webhook_calls: int = 0


# The loop of a virtual clock carries its records in the attribute `clock_records`. They refer to the cluster and so to the loop,
# which a weak dictionary would then keep alive. Any other loop belongs to the user, and gets no attribute from us.
_records_of_other_loops: WeakKeyDictionary[asyncio.AbstractEventLoop, LoopRecords] = WeakKeyDictionary()


def records_of(loop: asyncio.AbstractEventLoop) -> LoopRecords:
    """Returns the records of a loop, with or without a virtual clock."""
    records: LoopRecords | None = getattr(loop, "clock_records", None) or _records_of_other_loops.get(loop)
    if records is None:
        records = _records_of_other_loops[loop] = LoopRecords()
    return records


def find_holds(loop: asyncio.AbstractEventLoop) -> Holds | None:
    """Returns the holds of a virtual clock's loop. Returns None for any other loop, because it has no clock to hold."""
    records: LoopRecords | None = getattr(loop, "clock_records", None)
    return None if records is None else records.holds
