"""A failed test, as the reports about its clusters see it."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any, NamedTuple

from kvcluster.support.terminal import sanitize


class Failure(NamedTuple):
    """What is known about a failed test.

    Attributes:
        error: The exception that has ended the test.
        source: The source code of the test; "" if it is unknown.
        is_verbose: Whether the user has asked for everything, with `pytest -vv`.
    """

    error: BaseException
    source: str = ""
    is_verbose: bool = False

    @property
    def message(self) -> str:
        """The text of the exception with its notes. The user sees it above the report."""
        return "\n".join([str(self.error), *getattr(self.error, "__notes__", ())])


def is_test_failure(error: BaseException) -> bool:
    """Returns whether an exception fails a test. A skip, an expected failure, Ctrl-C and a cancellation do not."""
    # A framework that has not been imported cannot have raised the exception.
    if (unittest := sys.modules.get("unittest")) and isinstance(error, unittest.SkipTest):
        return False
    if pytest := sys.modules.get("pytest"):
        if isinstance(error, (pytest.xfail.Exception, pytest.exit.Exception)):
            return False
        if isinstance(error, pytest.fail.Exception):  # it is no subclass of Exception
            return True
    return isinstance(error, Exception)


def read_source(test: Any) -> str:
    """Returns the source code of a test function; "" if there is none."""
    try:
        return inspect.getsource(test)
    except OSError, TypeError:
        return ""


def build_report(describe: Callable[[Failure], str], failure: Failure) -> str:
    """Returns the report about one cluster. An error in the report must not replace the error of the test."""
    try:
        return sanitize(describe(failure))
    except Exception as error:  # the test has stopped the cluster, for example
        return f"nothing is known: {error}"
