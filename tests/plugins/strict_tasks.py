"""A pytest plugin that fails a test for an unexpected log record of level ERROR, and for a task that outlives the test.

A test that expects such a record names it with a regular expression, which is searched in the message and the traceback:

    @pytest.mark.logs_errors("the task 'compaction' failed")

The records of all threads count, but not those of other processes.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import re
import warnings
from collections.abc import Generator, Iterator

import pytest

LAST_TASKS_S = 5.0
"""How long tasks may take to end by themselves after the teardown, such as one whose connection was just closed."""
FROM_FINALIZERS = ("asyncio: Unclosed connect", "asyncio: Unclosed client session")
"""aiohttp logs these when the garbage collector finds a leak, during any later test. They are only warnings."""


class ErrorRecords(logging.Handler):
    """Collects the formatted records of level ERROR and above."""

    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.setFormatter(logging.Formatter("%(name)s: %(message)s"))
        self.messages: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.messages.append(self.format(record))


RECORDS = pytest.StashKey[ErrorRecords]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    item.stash[RECORDS] = ErrorRecords()
    logging.getLogger().addHandler(item.stash[RECORDS])
    return (yield)


@pytest.fixture(scope="session", autouse=True)
def collect_last_garbage() -> Iterator[None]:
    """Collects garbage after the teardown of the other fixtures, so that an error in a finalizer fails the last test.

    Finalizers report errors such as the unread exception of a task. pytest itself collects this garbage only after a worker
    of xdist has sent its results. What the last test got from its own fixtures is still referenced, and is not checked.
    """
    yield
    gc.collect()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    problems: list[str] = []
    close = asyncio.Runner.close

    def check_and_close(runner: asyncio.Runner) -> None:
        """pytest-asyncio closes its runner after the test's fixtures, which would silently cancel the remaining tasks."""
        try:
            loop = runner.get_loop()
        except RuntimeError:  # it is closed already, as in the finalizer of an IsolatedAsyncioTestCase
            return
        if tasks := asyncio.all_tasks(loop):
            _, pending = loop.run_until_complete(asyncio.wait(tasks, timeout=LAST_TASKS_S))
            problems.extend(f"a task outlived its test: {task!r}" for task in pending)
        close(runner)

    records = item.stash[RECORDS]
    del item.stash[RECORDS]
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(asyncio.Runner, "close", check_and_close)
            yield
    finally:
        logging.getLogger().removeHandler(records)

    patterns = [pattern for marker in item.iter_markers("logs_errors") for pattern in marker.args]
    for message in dict.fromkeys(records.messages):
        if message.startswith(FROM_FINALIZERS):
            warnings.warn(f"this test or an earlier one leaked a client: {message}", stacklevel=1)
        elif not any(re.search(pattern, message) for pattern in patterns):
            problems.append(f"an unexpected ERROR was logged: {message}")
    if problems:
        pytest.fail("\n".join(problems), pytrace=False)
