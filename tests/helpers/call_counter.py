"""Counts calls of this project's functions, so that tests can bound the cost of hot paths without timing them."""

from __future__ import annotations

import gc
import sys
from collections.abc import Callable
from types import FrameType

import pytest

from kvcluster.version import build_version


class CountedCalls:
    """`with CountedCalls() as calls: …` collects the names of the called functions in `calls.names`, in order.

    packages: counts only functions of these, such as "kvcluster.wire". The garbage collector is disabled meanwhile, because it
    calls functions of a running server. Python does not see the calls of compiled functions, so the test is skipped there.
    """

    def __init__(self, *packages: str) -> None:
        self.names: list[str] = []
        self._packages = packages or ("apiserver", "kvcluster")

    def _see(self, frame: FrameType, event: str, argument: object) -> None:
        if event == "call" and frame.f_globals.get("__name__", "").startswith(self._packages):
            self.names.append(frame.f_code.co_name)

    def __enter__(self) -> CountedCalls:
        if build_version().endswith("compiled"):
            pytest.skip("does not apply: needs the pure Python build")
        self._was_collecting = gc.isenabled()
        gc.disable()
        sys.setprofile(self._see)
        return self

    def __exit__(self, *_: object) -> None:
        sys.setprofile(None)
        if self._was_collecting:
            gc.enable()


def calls_of(action: Callable[[], object], *packages: str) -> list[str]:
    """Returns the names of the functions that `action` calls, in order."""
    with CountedCalls(*packages) as calls:
        action()
    return calls.names
