"""Progress output of a load test: a bar on a terminal, lines in a log, or nothing."""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TextIO

from kvcluster.bench.plan import WATCH_WORKLOADS, Plan
from kvcluster.bench.workers import BenchProgress
from kvcluster.support.wording import pluralize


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
        yield lambda progress: print(f"{progress.elapsed_s:6.0f} s  {_describe(progress)}", file=stream, flush=True)


def _describe(progress: BenchProgress) -> str:
    if progress.is_warming_up:
        return "warming up"
    return f"{progress.operations:>12,} done  {progress.rate:>10,.0f}/s  {pluralize(progress.errors, 'error')}"


@contextmanager
def _bar(plan: Plan, stream: TextIO) -> Iterator[Callable[[BenchProgress], object]]:
    from rich.console import Console  # noqa: PLC0415 - rich is slow to load
    from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn  # noqa: PLC0415 - rich is slow to load

    columns = (TextColumn("{task.description}"), BarColumn(), TextColumn("{task.fields[text]}"), TimeElapsedColumn())
    with Progress(*columns, console=Console(file=stream), transient=True) as bar:
        is_open_ended = plan.workload in WATCH_WORKLOADS and not (plan.duration_s or plan.rate)
        task = bar.add_task(plan.workload, total=None if is_open_ended else 1, text="")
        yield lambda progress: bar.update(task, completed=_completed_share(plan, progress), text=_describe(progress))


def _completed_share(plan: Plan, progress: BenchProgress) -> float:
    """The operations of a watch test are events, whose number is not planned. So its bar shows the time."""
    if plan.total and plan.workload not in WATCH_WORKLOADS:
        return progress.operations / plan.total
    return progress.elapsed_s / (plan.warm_up_s + (plan.sending_s or plan.limit_s or math.inf))
