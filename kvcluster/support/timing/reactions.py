"""Decides how long a virtual clock waits for the clients that react to a change in real time.

    a watch gets a change ──▶ the clock moves up to MAX_LEAD_S ──▶ it waits until the clients are quiet ──▶ it moves on

It reads no clock. `clock_s` is the monotonic time of the virtual clock, and `real_s` is that of the event loop.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field

MAX_LEAD_S = 50.0
"""How far the clock moves past a change without a wait, in one jump or in many.

It is below a minute, the shortest period of a CronJob. A lower value would add waits to grace periods and short backoffs.
"""
MAX_QUIET_PERIODS = 20
"""The longest wait, as a multiple of the quiet time. At 250 ms, it suffices for a hundred reactions of 50 ms each."""
MAX_REQUESTS = 10_000
"""The different requests that can prolong one reaction. Further ones are ignored."""


@dataclass
class _Reaction:
    """The time from a change until the clients are quiet.

    Attributes:
        horizon_s: The clock time that the clock must not pass meanwhile.
        quiet_at_s: The real time at which it ends, unless there is more activity.
        deadline_s: The real time at which it ends anyway; None until the clock begins to wait.
        changed_s: The real time of the last change of each resource.
        requests: The requests that have prolonged it.
    """

    horizon_s: float
    quiet_at_s: float
    deadline_s: float | None = None
    changed_s: dict[Hashable, float] = field(default_factory=dict)
    requests: set[Hashable] = field(default_factory=set)


class Reactions:
    """The activity of a cluster's clients. They have reacted when they have been quiet for `quiet_s` of real time."""

    def __init__(self, quiet_s: float) -> None:
        self._quiet_s = quiet_s
        self._current: _Reaction | None = None
        self._restless: dict[Hashable, float] = {}
        """The resources of the waits that reached their deadline, each with the real time of its last change.

        Each is ignored until its changes pause. Otherwise a client that reacts to its own writes would hold up every jump.
        """

    def on_change(self, resource: Hashable, clock_s: float, real_s: float) -> None:
        """Records that a client was sent a change of a resource."""
        previous_s = self._restless.pop(resource, None)
        if previous_s is not None and real_s - previous_s < self._quiet_s:
            self._restless[resource] = real_s
            return
        quiet_at_s = real_s + self._quiet_s
        if self._current is None or self._current.quiet_at_s <= real_s:
            self._current = _Reaction(clock_s + MAX_LEAD_S, quiet_at_s)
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

    def on_jump(self, clock_s: float, real_s: float) -> float:
        """Returns 0 if the clock may jump to `clock_s`, or else the seconds of real time after which it must ask again."""
        reaction = self._current
        if reaction is None or clock_s <= reaction.horizon_s:
            return 0.0
        if reaction.deadline_s is None:
            reaction.deadline_s = real_s + MAX_QUIET_PERIODS * self._quiet_s
        end_s = min(reaction.quiet_at_s, reaction.deadline_s)
        if real_s < end_s:
            return end_s - real_s
        if real_s < reaction.quiet_at_s:
            self._restless.update(reaction.changed_s)
        self._current = None
        return 0.0
