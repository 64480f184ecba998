"""Records the clients that react to a change in real time, so that a virtual clock can wait for them (moves.py).

    a watch gets a change ──▶ brief steps go on ──▶ before any other jump, the clock waits until the clients are quiet

`settle` waits in the same way. A client is quiet if it gets no change and sends no new request. If the clock knows the client's
process, as with `run_operator`, that process must also neither run nor wait for a CPU.

It reads no clock. All times are real seconds of the event loop.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field
from math import inf

from kvcluster.virtual_time import holds

MAX_QUIET_PERIODS = 20
"""The longest wait, as a multiple of the quiet time, but at least MAX_HOLD_S. It suffices for a hundred reactions of 50 ms."""
MAX_REQUESTS = 10_000
"""The different requests that can prolong one reaction. Further ones are ignored."""
SAMPLE_INTERVAL_S = 0.025
"""The least time between two samples of the clients' processes during a reaction: a tenth of the default quiet time.

A sample reads a file of /proc for each thread, which is too costly for each idle turn of the event loop.
"""


@dataclass
class _Reaction:
    """The time from a change until the clients are quiet.

    Attributes:
        quiet_at_s: The real time at which it ends, unless there is more activity.
        deadline_s: The real time at which it ends anyway; None until the clock begins to wait.
        sampled_s: The real time of the last sample of the clients' processes.
        changed_s: The real time of the last change of each resource.
        requests: The requests that have prolonged it.
    """

    quiet_at_s: float
    deadline_s: float | None = None
    sampled_s: float = -inf
    changed_s: dict[Hashable, float] = field(default_factory=dict)
    requests: set[Hashable] = field(default_factory=set)


class Reactions:
    """The activity of a cluster's clients. They have reacted when they have been quiet for `quiet_s` of real time.

    `take_time` is whether the cluster's response to a reaction has brief steps, and so moves a manual clock.
    """

    def __init__(self, quiet_s: float, *, take_time: bool = False) -> None:
        self.take_time = take_time
        self._quiet_s = quiet_s
        self._current: _Reaction | None = None
        self._restless: dict[Hashable, float] = {}
        """The resources of the waits that reached their deadline, each with the real time of its last change.

        Each is ignored until its changes pause. Otherwise a client that reacts to its own writes would hold up every jump.
        """

    def on_change(self, resource: Hashable, real_s: float) -> None:
        """Records that a client was sent a change of a resource."""
        previous_s = self._restless.pop(resource, None)
        if previous_s is not None and real_s - previous_s < self._quiet_s:
            self._restless[resource] = real_s
            return
        quiet_at_s = real_s + self._quiet_s
        if self._current is None or self._current.quiet_at_s <= real_s:
            self._current = _Reaction(quiet_at_s)
        self._current.quiet_at_s = quiet_at_s
        self._current.changed_s[resource] = real_s

    def on_request(self, request: Hashable, real_s: float) -> None:
        """Records a client's request. It prolongs a reaction, unless it equals an earlier one, as a poll does."""
        reaction = self._current
        if reaction is None or reaction.quiet_at_s <= real_s:
            return
        if request not in reaction.requests and len(reaction.requests) < MAX_REQUESTS:
            reaction.requests.add(request)
            reaction.quiet_at_s = real_s + self._quiet_s

    def is_sample_due(self, real_s: float) -> bool:
        """Returns whether the clients' processes must be sampled before the clock's next move."""
        reaction = self._current
        if reaction is None:
            return False
        # On a starved host, the whole quiet time can pass between two samples. So a reaction never ends without a fresh one.
        return real_s >= min(reaction.sampled_s + SAMPLE_INTERVAL_S, reaction.quiet_at_s)

    def on_sample(self, real_s: float, *, is_computing: bool) -> None:
        """Records whether any client's process runs or waits for a CPU. That prolongs a reaction, but begins none."""
        reaction = self._current
        if reaction is None:
            return
        reaction.sampled_s = real_s
        # A thread that spins must not keep a reaction open beyond its deadline: later changes would join it, and get no time.
        is_overdue = reaction.deadline_s is not None and reaction.deadline_s <= real_s
        if is_computing and not is_overdue:
            reaction.quiet_at_s = real_s + self._quiet_s
        elif reaction.quiet_at_s <= real_s:
            self._current = None

    @property
    def end_s(self) -> float:
        """The time until which the clients may still react; -inf if they have nothing to react to."""
        reaction = self._current
        if reaction is None:
            return -inf
        return min(reaction.quiet_at_s, inf if reaction.deadline_s is None else reaction.deadline_s)

    def on_wait(self, real_s: float) -> None:
        """Records that the clock waits for the clients. The first wait starts the time after which they count as busy."""
        if self._current is not None and self._current.deadline_s is None:
            self._current.deadline_s = real_s + max(MAX_QUIET_PERIODS * self._quiet_s, holds.MAX_HOLD_S)

    def on_wait_over(self, real_s: float) -> None:
        """Records that the clock has stopped waiting: it jumps, or `settle` returns."""
        if self._current is not None and real_s < self._current.quiet_at_s:
            self._restless.update(self._current.changed_s)
        self._current = None


class ReactionWaits:
    """The real time for which the clock of one event loop waits for clients. It extends default timeouts (wait_limits.py).

    Attributes:
        total_s: The sum of all waits, including the whole of one that is still running.
    """

    def __init__(self) -> None:
        self.total_s = 0.0
        self._last_end_s = -inf

    def add(self, wait_s: float, now_s: float) -> None:
        """Records a wait that begins now. The part in which the previous wait is still running does not count twice."""
        self.total_s += max(now_s + wait_s - max(now_s, self._last_end_s), 0.0)
        self._last_end_s = max(now_s + wait_s, self._last_end_s)

    def elapsed_s(self, now_s: float) -> float:
        """Returns the part of `total_s` that has already passed."""
        return self.total_s - max(self._last_end_s - now_s, 0.0)
