"""The input of streams that waits for a later turn, while the other calls of their connections go on.

A client may open thousands of watchers on the connection on which it also keeps a lease alive. If the whole connection waited for
its turn, the lease would expire. So only the DATA frames of the streams with `RpcMethod.can_wait` are put aside, unparsed.

A stream whose input waits gets no further window. If all streams together exceed MAX_WAITING_BYTES, a stream must handle as many
bytes as it adds. That counts toward the input of its connection, which then has to wait as a whole.
"""

from __future__ import annotations

from typing import Final

from kvcluster.support.concurrency.turn_budget import TurnBudget

MAX_WAITING_BYTES: Final = 128 * 1024 * 1024
"""The requests for about two million watchers."""
FRAME_BYTES: Final = 128
"""The memory of a waiting frame besides its data."""
SMALL_INPUT_BYTES: Final = 256
"""Waiting input up to this size, such as one request, overtakes larger input."""


class WaitingInput:
    """What the streams of all connections of a server share.

    Attributes:
        budget: Counts the messages of streams that can wait.
        size_bytes: The memory of the waiting frames.
    """

    __slots__ = ("budget", "size_bytes", "limit_bytes")

    def __init__(self, budget: TurnBudget, limit_bytes: int = MAX_WAITING_BYTES) -> None:
        self.budget = budget
        self.size_bytes = 0
        self.limit_bytes = limit_bytes
