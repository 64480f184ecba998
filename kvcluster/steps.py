"""Work that depends on the size of the store, written as a generator that can be paused after each step.

A member has one thread. If it read a million keys in one piece, it would send no heartbeat for seconds, and its peers would
elect another leader. So such a function handles a bounded number of records, yields what that has cost, and goes on:

    def count_leased(cursor: Cursor) -> Steps[int]:
        count = 0
        while not cursor.is_done:
            count += len([kv for kv in cursor.read() if kv.lease])
            yield cursor.cost
        return count

Whoever runs the generator adds up the costs, and returns to the event loop when the budget of the turn is spent: the fair
queue for reads (rpc/fair.py), and the member for writes (member/apply_loop.py). Anything may happen at a `yield`, so a value that
must not change, such as the revision of a response, is read before the first one. Decision 0048 has the reasons.

Costs are counted in bytes and records, never in time, so that the simulator can replay a run.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from heapq import merge
from itertools import batched
from typing import Any, Final

from kvcluster.support.steps import Steps as Steps
from kvcluster.support.steps import finish as finish

RECORD_COST: Final = 64
"""The cost of visiting a record, besides that of its bytes."""

STEP_RECORDS: Final = 512
"""The number of records in one step: about a millisecond of work. A page of a Kubernetes list (500 keys) fits."""

STEP_BYTES: Final = 256 * 1024
"""A step that copies or hashes large values ends with the value that reaches this size. It is half of a turn's budget."""

TURN_COST: Final = 512 * 1024
"""The budget of one turn of the event loop: at most 8,192 records, which take ten to thirty milliseconds.

That is well below a heartbeat interval (100 ms). Reads and writes have one such budget each.
"""


def sort_in_steps[T](items: Sequence[T], key: Callable[[T], Any], step_records: int) -> Steps[Iterator[T]]:
    """Sorts a list that nobody changes meanwhile. Returns the iterator of `merge_runs`."""
    runs: list[deque[T]] = []
    for batch in batched(items, step_records, strict=False):
        runs.append(deque(sorted(batch, key=key)))
        yield RECORD_COST * len(batch)
    return (yield from merge_runs(runs, key, step_records))


def merge_runs[T](
    runs: Sequence[deque[T]], key: Callable[[T], Any], step_records: int, *, reverse: bool = False
) -> Steps[Iterator[T]]:
    """The second half of a merge sort: merges sorted runs, each of which the caller has sorted in a step of its own.

    The merge is stable: equal items keep the order of their runs, also with `reverse`.

    Returns:
        An iterator over all items in order. It does the last merge lazily, so read it in steps. It empties the runs as it
        goes, because freeing all items at the end would be a long step.
    """
    # A merge looks at the first item of each of its runs at once, so the number of these runs is limited too.
    max_runs = max(step_records, 2)
    while len(runs) > max_runs:
        longer_runs: list[deque[T]] = []
        for neighbors in batched(runs, max_runs, strict=False):
            run: deque[T] = deque()
            for items in batched(merge(*map(_drain, neighbors), key=key, reverse=reverse), step_records, strict=False):
                run.extend(items)
                yield RECORD_COST * len(items)
            longer_runs.append(run)
        runs = longer_runs
    return iter(merge(*map(_drain, runs), key=key, reverse=reverse))


def _drain[T](run: deque[T]) -> Iterator[T]:
    while run:
        yield run.popleft()
