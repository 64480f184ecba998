"""Why a run ends early. The cause decides who is blamed; the reason is only the text for the report."""

from __future__ import annotations

import enum
from typing import Literal, NamedTuple, Protocol

Party = Literal["user", "load tester", "server", "client"]
"""Who has interrupted a run. "client" is the client under test in `apiserver load`."""


class Cause(enum.Enum):
    """The kinds of interruptions."""

    SERVER = enum.auto()
    """The server has stopped answering, or has broken a guarantee. The run fails."""
    USER = enum.auto()
    """Ctrl-C or SIGTERM. The run is inconclusive."""
    WRITE_LIMIT = enum.auto()
    """A worker has made as many writes as it can check. The run is inconclusive."""
    LOST_WORKER = enum.auto()
    """A worker of the load tester, or one of its tasks, has died. The outcome is an error."""


class Interruption(NamedTuple):
    """The early end of a run."""

    reason: str
    cause: Cause


class Interrupt(Protocol):
    """A function that ends a run early."""

    def __call__(self, reason: str, cause: Cause = Cause.SERVER, /) -> object: ...


def choose_interruption(first: Interruption | None, second: Interruption | None) -> Interruption | None:
    """Returns the interruption that a result reports.

    That is the first one, because the second may be its consequence. But the limit of writes ends a run in an orderly way,
    so it must not hide another interruption, such as a write that the server has lost.
    """
    if first is None or (first.cause is Cause.WRITE_LIMIT and second is not None):
        return second
    return first
