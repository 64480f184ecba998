"""Tracks pending proposals until they are committed or time out.

    add ──▶ queued ──pop_queued──▶ proposed ──pop (applied)───▶ completed
              ├───────────────────────┴─────── expire ──▶ timed out (timeout_causes.py)
              └── pop_cancelled ──▶ cancelled

A request is queued until the next Ready, or while the member has no leader. It is proposed only once, since it might
otherwise be applied twice. So a request that is forwarded to a leader which has just died is lost.

The data of an entry is: op (1 byte), run (8 bytes: this member in this incarnation), number (8 bytes), the client's request. The
first three, its header, identify the request that `pop` returns. A proposed request that timed out may still be
committed, which is why its error is a timeout and not a rejection.

Upstream: pkg/wait and pkg/idutil.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Sequence
from typing import Any, Final

from kvcluster.apply import Applied, check_forwarded, ops
from kvcluster.raft import Entry, EntryType

Done = Callable[[Applied], object]

_NUMBER: Final = struct.Struct(">Q")
ENTRY_HEADER_BYTES: Final = 17
"""Offset of the client's request in an entry's data."""
MAX_KEPT_BYTES: Final = 4096
"""Size of the largest forwarded entry whose decoded request is kept until it is applied. Larger ones are decoded again.

Keeping them would hold large values twice, and save little: decoding bytes is only a copy.
"""


def check_proposals(entries: Sequence[Entry]) -> dict[bytes, Any]:
    """Validates entries that another member forwarded. Returns the decoded requests of small ones, keyed by data.

    Raises ValueError for an invalid entry.
    """
    if not entries:
        raise ValueError("a proposal without entries")
    decoded = {}
    for _, _, type, data in entries:
        if len(data) < ENTRY_HEADER_BYTES or (data[0] % ops.AUTHORIZED == ops.MEMBERSHIP) != (
            type == EntryType.CONF_CHANGE
        ):
            raise ValueError("a forwarded request without a header, or of the wrong type")
        request = check_forwarded(data[0], data[ENTRY_HEADER_BYTES:])
        if len(data) <= MAX_KEPT_BYTES:
            decoded[data] = request
    return decoded


class Proposals:
    """The pending proposals of one member.

    Deadlines are ticks and increase with every add, so the first in the table expires first.

    Attributes:
        waiting: The proposals without a result. Read only.
        cancellable: For queued proposals, by header: a function that tells whether the client has cancelled. Read only.
        expired_count: The number of proposals that have timed out. Read only.
    """

    __slots__ = ("queued", "queued_changes", "waiting", "cancellable", "expired_count", "_run", "_prefixes", "_number")

    def __init__(self, member_id: int, incarnation: int) -> None:
        self._run = hashlib.sha1(b"%d %d" % (member_id, incarnation)).digest()[:8]
        self._prefixes = [bytes((op,)) + self._run for op in range(256)]
        """The header prefix (without the number) of each operation."""
        self._number = 0
        self.expired_count = 0
        self.queued: list[bytes] = []
        self.queued_changes: list[bytes] = []
        """Pending membership changes; proposed one at a time."""
        self.waiting: dict[bytes, tuple[Done, Any, int]] = {}  # key: the entry's header
        self.cancellable: dict[bytes, Callable[[], bool]] = {}

    def add(
        self,
        op: int,
        payload: bytes,
        done: Done,
        parsed: Any,
        deadline_tick: int,
        is_cancelled: Callable[[], bool] | None = None,
    ) -> None:
        number = self._number = self._number + 1
        header = self._prefixes[op] + number.to_bytes(8, "big")
        self.waiting[header] = (done, parsed, deadline_tick)
        self.queued.append(header + payload)
        if is_cancelled is not None:
            self.cancellable[header] = is_cancelled

    def add_change(self, op: int, payload: bytes, done: Done, parsed: Any, deadline_tick: int) -> None:
        """Queues a membership change, like `add`."""
        self.add(op, payload, done, parsed, deadline_tick)
        self.queued_changes.append(self.queued.pop())

    def oldest_change(self) -> bytes | None:
        """Returns the next membership change to propose, after removing the completed ones."""
        while self.queued_changes and self.queued_changes[0][:ENTRY_HEADER_BYTES] not in self.waiting:
            del self.queued_changes[0]
        return self.queued_changes[0] if self.queued_changes else None

    def pop_queued(self) -> list[bytes]:
        """Removes and returns everything queued, in order. The caller proposes it, or puts it back into `queued`."""
        taken, self.queued = self.queued, []
        return taken

    def pop(self, data: bytes) -> tuple[Done, Any, int] | None:
        """Removes and returns (done, parsed, deadline) of an entry's request; None if it is not pending here."""
        return self.waiting.pop(data[:ENTRY_HEADER_BYTES], None)

    def pop_cancelled(self) -> list[Done]:
        """Removes the queued requests that their clients have cancelled. The others can no longer be cancelled."""
        cancelled = [header for header, is_cancelled in self.cancellable.items() if is_cancelled()]
        self.cancellable.clear()
        dones = [self.waiting.pop(header)[0] for header in cancelled]
        self.queued = [data for data in self.queued if data[:ENTRY_HEADER_BYTES] in self.waiting]
        return dones

    def expire(self, now_tick: int) -> list[tuple[Done, bool]]:
        """Removes the requests whose deadline has passed. Returns each callback, and whether its request was proposed."""
        expired: dict[bytes, Done] = {}
        for header, (done, _, deadline_tick) in self.waiting.items():
            if deadline_tick > now_tick:
                break
            expired[header] = done
        if not expired:
            return []
        self.expired_count += len(expired)
        for header in expired:
            del self.waiting[header]
            self.cancellable.pop(header, None)
        self.queued_changes = [data for data in self.queued_changes if data[:ENTRY_HEADER_BYTES] not in expired]
        queued = {data[:ENTRY_HEADER_BYTES]: data for data in self.queued}
        self.queued = [data for header, data in queued.items() if header not in expired]
        return [(done, header not in queued) for header, done in expired.items()]

    def withdraw(self, done: Done) -> None:
        """Removes the queued, not yet proposed requests whose callback is `done`, without calling `done`."""
        kept = []
        for data in self.queued:
            header = data[:ENTRY_HEADER_BYTES]
            if self.waiting[header][0] == done:
                del self.waiting[header]
            else:
                kept.append(data)
        self.queued = kept

    def pop_all(self) -> list[Done]:
        """Removes all requests and returns their callbacks. Called when the member stops."""
        dones = [done for done, _, _ in self.waiting.values()]
        self.waiting.clear()
        self.cancellable.clear()
        self.queued.clear()
        self.queued_changes.clear()
        return dones

    def new_id(self) -> int:
        """Returns a positive 63-bit id. It collides with an id of another member or run with a probability of 2**-63."""
        self._number += 1
        digest = hashlib.sha1(self._run + _NUMBER.pack(self._number)).digest()
        return int.from_bytes(digest[:8], "big") >> 1 or 1
