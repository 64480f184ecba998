"""The progress of an exploration on stderr: on a terminal a bar that is erased afterward, else a line for each result."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Protocol

from apiserver.explore.results import FAILURES, Check, PlannedFault, Run
from kvcluster.support.terminal import echo, new_console, sanitize_line
from kvcluster.support.timing.unpatched import monotonic

if TYPE_CHECKING:
    import rich.progress

HEARTBEAT_S = 30.0
"""The longest time without a line of progress, if stderr is no terminal.

It is below the default patience, so that a wait for a retry never looks like a hang.
"""
FIRST_STATUS = "running the scenario without a fault"


class Progress(Protocol):
    """Shows how far an exploration is."""

    def __call__(self, finished: Collection[Run], planned: int, waiting: int) -> None:
        """Updates the display with the finished runs and the number of planned runs.

        `waiting` counts the faults and checks that wait for a retry of the operator, or for their confirmation.
        """

    def say(self, message: str) -> None:
        """Shows a line about the exploration itself."""


@contextmanager
def show_progress() -> Iterator[Progress]:
    """Shows the progress inside the block, and yields the object that updates it."""
    with (_show_bar if sys.stderr is not None and sys.stderr.isatty() else _show_lines)() as progress:
        yield progress


def _describe_status(finished: Collection[Run], planned: int, waiting: int) -> str:
    failed = sum(1 for run in finished if run.verdict in FAILURES)
    counts = [f"{count} {what}" for count, what in ((failed, "failed"), (waiting, "waiting for a retry")) if count]
    return ", ".join([f"{len(finished)} of {planned} runs", *counts])


class Lines:
    """Prints the progress as one line for each result, for the log of a CI job.

    Each line has the verdict, the id and the first symptom, since the job may be killed before the report is printed.
    """

    def __init__(self, now_s: Callable[[], float] = monotonic) -> None:
        self._now_s = now_s
        self._began_s = self._printed_s = now_s()
        self._status = FIRST_STATUS
        self._shown: set[PlannedFault | Check] = set()

    def __call__(self, finished: Collection[Run], planned: int, waiting: int) -> None:
        self._status = _describe_status(finished, planned, waiting)
        number = sum(1 for run in finished if run.trial in self._shown)
        for run in finished:
            if run.trial is not None and run.trial not in self._shown:
                self._shown.add(run.trial)
                number += 1
                count = f"{number:{len(str(planned))}}/{planned}"
                first_line = "\n".join(run.symptoms).splitlines()[:1]  # an error has a line for each of its findings
                self.say("  ".join([count, f"{run.verdict:14}", run.trial.id, *first_line]))

    def say(self, message: str) -> None:
        self._printed_s = self._now_s()
        minutes, seconds = divmod(int(self._printed_s - self._began_s), 60)
        if sys.stderr is not None:
            echo(f"[{minutes:2}:{seconds:02}] {sanitize_line(message)}\n", file=sys.stderr, end="", flush=True)

    def beat(self) -> float:
        """Shows the status if nothing was shown for HEARTBEAT_S. Returns the seconds until it may be due again."""
        if self._now_s() - self._printed_s >= HEARTBEAT_S:
            self.say(f"still running: {self._status}" if self._status != FIRST_STATUS else f"still {FIRST_STATUS}")
        return self._printed_s + HEARTBEAT_S - self._now_s()


@contextmanager
def _show_lines() -> Iterator[Progress]:
    lines, is_over = Lines(), threading.Event()

    def keep_beating() -> None:
        while not is_over.wait(lines.beat()):
            pass

    heartbeat = threading.Thread(target=keep_beating, name="explore-heartbeat", daemon=True)
    heartbeat.start()
    try:
        yield lines
    finally:
        is_over.set()
        heartbeat.join()


class _Bar:
    def __init__(self, bar: rich.progress.Progress) -> None:
        self._bar = bar
        self._task = bar.add_task(FIRST_STATUS, total=None)

    def __call__(self, finished: Collection[Run], planned: int, waiting: int) -> None:
        description = _describe_status(finished, planned, waiting)
        self._bar.update(self._task, completed=len(finished), total=planned, description=description)

    def say(self, message: str) -> None:
        self._bar.update(self._task, description=message)


@contextmanager
def _show_bar() -> Iterator[Progress]:
    from rich import progress  # noqa: PLC0415 - rich is slow to load

    bar = progress.Progress(
        progress.TimeElapsedColumn(),
        progress.BarColumn(bar_width=30),
        progress.TextColumn("{task.description}", markup=False),
        console=new_console(stderr=True),
        transient=True,
        refresh_per_second=4,
        redirect_stdout=False,
    )
    shown = _Bar(bar)
    with bar:
        yield shown
