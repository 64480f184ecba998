"""Keeps the marker `process` complete, so that `make quick` starts no process: a test that lacks it fails.

A process of a shared fixture is noticed in the first test that uses the fixture. Slow tests need no marker.
"""

from __future__ import annotations

import functools
import multiprocessing.process
import os
import subprocess
from collections.abc import Callable, Generator
from typing import Any

import pytest

_FONT_TOOLS = ("fc-list", "system_profiler")
"""Matplotlib runs one of these once on each host, in whichever test first draws a plot."""

_started: list[str] = []
"""The processes that were started since the last report."""


def _recording(start: Callable[..., None], describe: Callable[..., str]) -> Callable[..., None]:
    @functools.wraps(start)
    def record_and_start(*arguments: Any, **options: Any) -> None:
        _started.append(describe(*arguments, **options))
        start(*arguments, **options)

    return record_and_start


def pytest_configure(config: pytest.Config) -> None:
    """An audit hook would miss multiprocessing, and would be called for many other events in every test."""
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    popen, process = subprocess.Popen, multiprocessing.process.BaseProcess
    patch.setattr(popen, "__init__", _recording(popen.__init__, lambda _, args, *__, **___: str(args)))
    patch.setattr(process, "start", _recording(process.start, repr))
    os.register_at_fork(before=lambda: _started.append("a fork"))  # uvloop starts processes without Popen


def pytest_runtest_logstart() -> None:
    _started.clear()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    started = [command for command in _started if not any(tool in command for tool in _FONT_TOOLS)]
    is_marked = item.get_closest_marker("process") or item.get_closest_marker("slow")
    # The teardown does not count, because it also ends the shared fixtures of earlier tests.
    if report.when == "call" and report.passed and started and not is_marked:
        report.outcome = "failed"
        report.longrepr = f"This test needs @pytest.mark.process, because it starts {started[0]}"
    return report
