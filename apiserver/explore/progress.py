"""The progress bar of an exploration. It appears only if stderr is a terminal, and is erased afterwards."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager

from apiserver.explore.results import FAILURES, Run
from kvcluster.terminal import new_console

Progress = Callable[[Collection[Run], int, int], None]
"""Receives the finished runs, the number of planned runs, and the number of faults whose runs wait for a retry."""


@contextmanager
def show_progress() -> Iterator[Progress]:
    """Shows the bar inside the block, and yields the function that updates it."""
    if sys.stderr is None or not sys.stderr.isatty():
        yield lambda finished, planned, waiting: None
        return
    from rich import progress  # noqa: PLC0415 - rich is slow to load

    bar = progress.Progress(
        progress.TimeElapsedColumn(),
        progress.BarColumn(bar_width=30),
        progress.TextColumn("{task.description}"),
        console=new_console(stderr=True),
        transient=True,
        refresh_per_second=4,
        redirect_stdout=False,
    )
    task = bar.add_task("reference runs", total=None)

    def update(finished: Collection[Run], planned: int, waiting: int) -> None:
        failed = sum(run.verdict in FAILURES for run in finished)
        counts = [f"{count} {what}" for count, what in ((failed, "failed"), (waiting, "waiting for a retry")) if count]
        description = ", ".join([f"{len(finished)} of {planned} runs", *counts])
        bar.update(task, completed=len(finished), total=planned, description=description)

    with bar:
        yield update
