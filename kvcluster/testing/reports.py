"""Adds sections about its clusters to the report of a failed test, and hides this project's stack frames there.

This module is a pytest plugin, which the first test with a cluster registers. It has no assertions: PYTEST_DONT_REWRITE.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator
from types import TracebackType
from typing import Any

import pytest

from kvcluster.harness.failures import Failure, build_report, read_source

SECTIONS = pytest.StashKey[dict[str, Callable[[Failure], str]]]()
"""The stash key for the functions that build the sections of a failure report, by title."""
VERY_VERBOSE = 2
"""The verbosity of `pytest -vv`."""
OWN_PACKAGES = ("apiserver", "kvcluster")
HIDDEN_LIBRARIES = ("asyncio", "concurrent", "contextlib", "uvloop")
"""Packages whose frames are also hidden when this project has called them."""


def add_section(request: pytest.FixtureRequest, arguments: dict[str, Any], describe: Callable[[Failure], str]) -> None:
    """Adds a section to the report if the test fails. Its title names the fixture and the arguments."""
    plugins, plugin = request.config.pluginmanager, sys.modules[__name__]
    if not plugins.is_registered(plugin):
        plugins.register(plugin)
    listed = ", ".join(f"{name}={value!r}" for name, value in sorted(arguments.items()))
    request.node.stash.setdefault(SECTIONS, {})[f"{request.fixturename}: {listed}"] = describe


def is_verbose(config: pytest.Config) -> bool:
    """Returns whether the user has asked for whole reports, with `pytest -vv`."""
    return bool(config.getoption("verbose", 0) >= VERY_VERBOSE)


def _hide_frames(error: BaseException) -> None:
    """Removes the frames of this project, and of libraries that it has called, from the tracebacks of an error and its causes.

    Frames of the test's own callbacks remain. A cause whose whole traceback lies in this project is omitted.
    """
    seen: list[BaseException] = []  # guards against cycles of causes
    _hide_own_frames(error)
    while (cause := error.__cause__ or (None if error.__suppress_context__ else error.__context__)) is not None:
        if any(cause is earlier for earlier in seen):
            return
        if _hide_own_frames(cause):
            error.__cause__ = None
            return
        seen.append(cause)
        error = cause


def _hide_own_frames(error: BaseException) -> bool:
    """Hides the frames in one traceback. If that would hide all of them, leaves it unchanged and returns True."""
    kept: list[TracebackType] = []
    frame, is_hidden = error.__traceback__, False
    while frame is not None:
        package = str(frame.tb_frame.f_globals.get("__name__", "")).partition(".")[0]
        is_hidden = package in OWN_PACKAGES or (is_hidden and package in HIDDEN_LIBRARIES)
        if not is_hidden:
            kept.append(frame)
        frame = frame.tb_next
    for kept_frame, next_frame in zip(kept, [*kept[1:], None], strict=False):
        kept_frame.tb_next = next_frame
    return not kept and error.__traceback__ is not None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds sections about its clusters to the report of a test that has failed, or one of whose fixtures has."""
    sections = item.stash.get(SECTIONS, {})
    if sections and call.excinfo is not None and not item.config.getoption("fulltrace", False):
        _hide_frames(call.excinfo.value)
    report = yield
    if sections and report.when == "teardown":
        del item.stash[SECTIONS]  # pytest keeps all items, which would keep their clusters in memory
    if sections and report.when != "teardown" and report.failed and call.excinfo is not None:
        source = read_source(getattr(item, "obj", None))
        failure = Failure(call.excinfo.value, source, is_verbose(item.config))
        for title, describe in sections.items():
            report.sections.append((title, build_report(describe, failure)))
    return report
