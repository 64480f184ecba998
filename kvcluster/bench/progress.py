"""Progress output of a load test: a bar on a terminal, lines in a log, or nothing."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TextIO

from kvcluster.bench.plan import WATCH_WORKLOADS, Plan
from kvcluster.bench.workers import BenchProgress


@contextmanager
def progress_display(
    plan: Plan, *, quiet: bool, stream: TextIO = sys.stderr
) -> Iterator[Callable[[BenchProgress], object]]:
    """Yields the `on_progress` callback for run_plan."""
    if quiet:
        yield lambda progress: None
    elif stream.isatty():
        with _bar(plan, stream) as update:
            yield update
    else:
        yield _lines(plan, stream)


def _rate(last: list[int], progress: BenchProgress) -> int:
    """Returns the number of operations since the last call."""
    rate, last[0] = progress.operations - last[0], progress.operations
    return max(rate, 0)


def _lines(plan: Plan, stream: TextIO) -> Callable[[BenchProgress], object]:
    last = [0]

    def update(progress: BenchProgress) -> None:
        rate = _rate(last, progress)
        print(
            f"{progress.elapsed_s:6.0f} s  {progress.operations:>12,} done  {rate:>10,}/s  {progress.errors:,} errors",
            file=stream,
            flush=True,
        )

    return update


@contextmanager
def _bar(plan: Plan, stream: TextIO) -> Iterator[Callable[[BenchProgress], object]]:
    from rich.console import Console  # noqa: PLC0415 - rich is slow to load
    from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn  # noqa: PLC0415 - rich is slow to load

    total = plan.put_total if plan.workload in WATCH_WORKLOADS else plan.total
    columns = (
        TextColumn("{task.description}"),
        BarColumn(),
        TextColumn("{task.fields[done]:>12,} done  {task.fields[rate]:>10,}/s  {task.fields[errors]:,} errors"),
        TimeElapsedColumn(),
    )
    last = [0]
    with Progress(*columns, console=Console(file=stream), transient=True) as bar:
        task = bar.add_task(plan.workload, total=total or plan.warm_up_s + plan.limit_s, done=0, rate=0, errors=0)

        def update(progress: BenchProgress) -> None:
            rate = _rate(last, progress)
            position = progress.operations if total else progress.elapsed_s
            bar.update(task, completed=position, done=progress.operations, rate=rate, errors=progress.errors)

        yield update
