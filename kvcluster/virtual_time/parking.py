"""Keeps a manual clock where an `advance` has left it, so that a test can look at that exact moment.

    advance ends ──▶ PARKED ──a wait, a request of an outside client, or a new brief step──▶ the pending brief steps run

It also knows whether anybody waits for the cluster, which lets an "auto" clock skip deadlines. It reads no clock.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Protocol

from kvcluster.virtual_time.moves import ROUNDING_S


class PendingStep(Protocol):
    """The timer of a brief step."""

    is_cancelled: bool


class Parking:
    """Whether the pending brief steps of one clock have to wait."""

    def __init__(self) -> None:
        self._parked_steps: list[tuple[float, PendingStep]] | None = None
        """While the clock is parked: the brief steps that were pending at the end of the `advance`, with their due times."""
        self._waits = 0
        self.has_client_asked = False
        """Whether an outside client has sent a request since the test's last call. The cluster cannot see whether it waits."""

    @property
    def is_awaited(self) -> bool:
        """Whether the test waits for the cluster, or an outside client may."""
        return self._waits > 0 or self.has_client_asked

    @property
    def is_parked(self) -> bool:
        return self._parked_steps is not None

    def park(self, pending: Iterable[tuple[float, PendingStep]]) -> None:
        """Parks the clock, unless another task or thread is waiting for the cluster."""
        if not self._waits:
            self._parked_steps = [(due_s, step) for due_s, step in pending if not step.is_cancelled]

    def end(self) -> None:
        self._parked_steps = None

    def on_brief_step(self, due_s: float) -> None:
        """Ends the parking, unless the timer only replaces that of a pending step.

        Controllers and pods set their timers again for the remaining time, after any write to their objects.
        """
        for parked_s, step in self._parked_steps or ():
            if step.is_cancelled and abs(parked_s - due_s) <= ROUNDING_S:
                return
        self.end()

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Lets brief steps run during a wait of the test."""
        self.end()
        self._waits += 1
        try:
            yield
        finally:
            self._waits -= 1
