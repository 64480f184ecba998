"""The calls of a cluster's methods that have done nothing yet, because their result must be entered or awaited first.

`kube.fail(…)` takes effect at once, so it is natural to write `kube.run_operator(…)` without `with`, or `kube.aio.fail(…)`
without `await`. Such a test would pass without its operator or its fault. So a method whose result does nothing by
itself records its call here, and the end of the test checks the record (kvcluster/testing/unused_faults.py).
"""

from __future__ import annotations

import inspect
import threading
from collections.abc import Coroutine


class UnstartedCalls:
    """The unstarted calls of one cluster. It can be used from any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._messages: dict[object, str] = {}

    def add(self, result: object, message: str) -> None:
        """Records a call. `result` is its coroutine, or the object to start. `message` says what is missing."""
        with self._lock:
            self._messages[result] = message

    def mark_started(self, result: object) -> None:
        """Removes the record of a call, if there is one."""
        with self._lock:
            self._messages.pop(result, None)

    def take_messages(self) -> list[str]:
        """Returns a message for each call that has not started, and forgets these calls."""
        with self._lock:
            recorded = self._messages
            self._messages = {}
        messages = []
        for result, message in recorded.items():
            if isinstance(result, Coroutine):
                # A task that is cancelled before its first step closes its coroutine. Nobody has forgotten that one.
                if inspect.getcoroutinestate(result) != inspect.CORO_CREATED:
                    continue
                result.close()  # otherwise Python would also warn of it, in the middle of some later test
            messages.append(message)
        return messages

    def check(self) -> None:
        """Raises AssertionError, once, if a call has not started."""
        if messages := self.take_messages():
            raise AssertionError("\n".join(messages))
