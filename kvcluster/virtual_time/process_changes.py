"""The times in which a process under test stops or starts. They are real time in every mode of the clock.

Code that waits for such a process does so in a block of `changing_process` (callees.py).
Meanwhile a virtual clock skips to no deadline. And because that time says nothing about the cluster, it uses up neither the
`stall_timeout_s` of an `advance` nor the default timeout of a wait. The block must end by a limit of its own.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

MAX_EXCUSED_CHANGES = 20
"""How many stops and starts one timeout excuses. Without a limit, a pod that is evicted again and again would make it endless."""


@dataclass
class _Span:
    began_s: float
    ended_s: float = inf


class ProcessChanges:
    """The stops and starts in one event loop, in its real time. Changes that overlap count as one."""

    def __init__(self) -> None:
        self._spans: list[_Span] = []
        self._running = 0
        self._last_began_s = -inf

    def is_changing_since(self, since_s: float) -> bool:
        """Returns whether a stop or a start is going on, and the last one began after `since_s`."""
        return self._running > 0 and self._last_began_s > since_s

    def begin(self, now_s: float) -> None:
        self._last_began_s = now_s
        if not self._running:
            self._spans.append(_Span(now_s))
        self._running += 1

    def end(self, now_s: float) -> None:
        self._running -= 1
        if not self._running:
            self._spans[-1].ended_s = now_s

    def find_excused_s(self, since_s: float, now_s: float) -> float:
        """Returns how much of the time since `since_s` does not count toward a timeout that began then."""
        return sum(min(span.ended_s, now_s) - max(span.began_s, since_s) for span in self._list_excused(since_s))

    def is_excusing(self, since_s: float) -> bool:
        """Returns whether the present moment does not count toward a timeout that began at `since_s`."""
        return any(span.ended_s == inf for span in self._list_excused(since_s))

    def _list_excused(self, since_s: float) -> list[_Span]:
        return [span for span in self._spans if span.ended_s > since_s][:MAX_EXCUSED_CHANGES]
