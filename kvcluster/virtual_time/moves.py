"""Decides the next move of a virtual clock: it skips ahead, waits, rests, or reports a stall (decision 0065).

    move = choose_move(Situation(mode="manual", now_s=0, real_s=0, brief_s=0.5, deadline_s=60))
    assert move == Skip(0.5, is_brief=True)

`choose_move` keeps the promises of docs/reference/clock.md. It reads no clock and changes nothing. Names that end in `_s` are
monotonic times of the virtual clock, unless they contain `real`: those are times of the event loop. `inf` means "never".
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from kvcluster.support.timing.clock import TimeMode

ROUNDING_S = 2e-6
"""A timer this far beyond the end of an `advance` or of a brief step still counts as due.

Components compute their delays from seconds since the epoch, which a float has only to 0.24 µs. And ten advances by 0.1 s add up
to a little less than a second.
"""
NEAR_S = 1.0
"""With "auto", a jump up to this length does not wait for quiet sockets. Otherwise each tick of a controller would."""
PACE_S = 0.05
"""The longest move of a manual clock that follows real time for a waiting process. It is at most this far ahead of real time."""
STALL_LIMIT_FACTOR = 10
"""An `advance` that makes progress, but gains less than a second, ends after this many times its `stall_timeout_s`.

A webhook that makes a Deployment create ReplicaSets forever looks like a rollout, so only this limit ends it. With the default
of 30 s it is three times what 1,000 pods need behind a webhook of 200 ms.
"""


class Hold(NamedTuple):
    """A call into a user's code that is running now, and is not waiting for the cluster (callees.py).

    Attributes:
        callee: What is called, as messages name it.
        until_real_s: When the call has used up its time.
        client_until_real_s: When the outside clients that it serves have been busy for too long.
        is_slow: Whether the callee's last call timed out or used up its time.
        is_poll: Whether it is a reconcile that only polls (apiserver/controllers/requeues.py).
        allows_steps: Whether brief steps go on meanwhile, as they do while a process stops or starts (process_changes.py).
        is_waiting: Whether it is a process that is idle after a failed connection. Its server may need the clock to start.
    """

    callee: str
    until_real_s: float
    client_until_real_s: float = inf
    is_slow: bool = False
    is_poll: bool = False
    allows_steps: bool = False
    is_waiting: bool = False

    @property
    def is_for_component(self) -> bool:
        """Whether a component of the cluster waits for it, unlike for a process or for the call of an outside client."""
        return not self.allows_steps and self.client_until_real_s == inf

    def find_end_real_s(self) -> float:
        """Returns until when the call holds the clock."""
        if self.is_slow or self.is_poll:
            return -inf
        return min(self.until_real_s, self.client_until_real_s)


class Standstill(NamedTuple):
    """For how many real seconds an `advance` has got nowhere (progress.py).

    Attributes:
        timeout_s: The `stall_timeout_s` of the `advance`.
        without_progress_s: Since the clock last gained a second, or the objects last made progress.
        without_gain_s: Since the clock last gained a second.
    """

    timeout_s: float = inf
    without_progress_s: float = 0.0
    without_gain_s: float = 0.0


@dataclass(slots=True)
class Situation:
    """All that the next move depends on.

    Attributes:
        mode: The mode of the clock.
        now_s: The time of the clock.
        real_s: The time of the event loop.
        is_idle: Whether no callback is ready, no socket has data, and no thread computes for the loop.
        brief_s: When the first brief step ends.
        is_step_lag: Whether that step only imitates a delivery's latency, so that it may end early.
        deadline_s: When the first deadline is due.
        routine_s: When the first routine timer is due.
        target_s: Where the running `advance` ends, or None if there is none.
        reached_s: Where the last `advance` or brief step was to end. The clock may be ROUNDING_S beyond it.
        moved_real_s: When the clock last skipped.
        is_parked: Whether an `advance` has ended, and nothing has asked for the pending brief steps since (parking.py).
        is_settling: Whether a `settle` is running that gives clients their time to react.
        horizon_s: Work that is due only at this time or later does not keep the running `settle` calls waiting.
        awaits_deadlines: Whether a deadline before that time keeps them waiting, and not only a brief step.
        catch_up_s: Up to when a running `settle` skips in "real" mode too, because the clock is behind the real time.
        is_step_awaited: Whether a request cannot be served before a brief step ends. The request may come from a callee.
        awaits_observer: Whether work waits in real time for a client, as with `delays="observed"`.
        is_awaited: Whether anybody waits for the cluster. Otherwise "auto" skips only brief steps.
        holds: The calls into users' code.
        reaction_real_s: Until when clients may react to a change that their watches were sent (reactions.py).
        do_reactions_take_time: Whether a client's reaction leads to brief steps, as with realistic delays.
        are_sockets_quiet: Whether no socket has had data for a moment, so that no client is in the middle of its requests.
        standstill: How far the running `advance` has stalled.
    """

    mode: TimeMode
    now_s: float
    real_s: float
    is_idle: bool = True
    brief_s: float = inf
    is_step_lag: bool = False
    deadline_s: float = inf
    routine_s: float = inf
    target_s: float | None = None
    reached_s: float = -inf
    moved_real_s: float = -inf
    is_parked: bool = False
    is_settling: bool = False
    horizon_s: float = inf
    awaits_deadlines: bool = True
    catch_up_s: float = -inf
    is_step_awaited: bool = False
    awaits_observer: bool = False
    is_awaited: bool = True
    holds: Sequence[Hold] = ()
    reaction_real_s: float = -inf
    do_reactions_take_time: bool = False
    are_sockets_quiet: bool = True
    standstill: Standstill = Standstill()


class Skip(NamedTuple):
    """Move toward `goal_s`. A routine timer on the way ends the move, and runs at its own time."""

    goal_s: float
    is_brief: bool = False


class Cause(Enum):
    """What the clock waits for."""

    CALLS = auto()
    REACTIONS = auto()
    SOCKETS = auto()


class Wait(NamedTuple):
    """Stay, and decide again by `until_real_s`. For quiet sockets, the clock chooses that time."""

    cause: Cause
    until_real_s: float = inf


class Stay(Enum):
    """The moves after which the clock stays where it is."""

    BUSY = auto()
    """The event loop has work to do."""
    RUN_DUE = auto()
    """Timers are due already."""
    END_LAG = auto()
    """The first brief step ends now, because a deadline lies on the way to its end."""
    ARRIVED = auto()
    """The `advance` is complete."""
    STALLED = auto()
    """The `advance` must fail."""
    RESTING = auto()
    """Work is pending, but only real time can bring it about."""
    SETTLED = auto()
    """Nothing is left to do."""


Move = Skip | Wait | Stay


class Rest(Enum):
    """How far an idle loop is at rest. A call from another thread waits for rest, so that it always finds the same state."""

    NONE = auto()
    """The clock is about to give the loop more work."""
    PARTIAL = auto()
    """The loop can do nothing more by itself, but users' code or a client may still give it work."""
    FULL = auto()
    """There is nothing more that a call should wait for."""


def choose_move(situation: Situation) -> Move:
    """Returns what the clock does next."""
    # Promise 3: an `advance` ends.
    if situation.target_s is not None and _has_stalled(situation.standstill):
        return Stay.STALLED
    if not situation.is_idle:
        return Stay.BUSY

    goal_s = _find_goal_s(situation)
    is_brief = goal_s == situation.brief_s < situation.deadline_s

    # Promises 4 and 5: a call into a user's code takes no virtual time, unless it may be waiting for a brief step itself.
    if holders := list_holders(situation):
        if is_brief and (situation.is_step_awaited or all(hold.allows_steps for hold in holders)):
            return Skip(goal_s, is_brief=True)
        is_wanted = situation.target_s is not None or (situation.mode == "manual" and goal_s < inf)
        if not is_wanted or not all(hold.is_waiting for hold in holders):
            return Wait(Cause.CALLS, min(hold.find_end_real_s() for hold in holders))

    # Promise 2: what is due runs before the clock moves on, and before an `advance` returns.
    due_s = min(situation.brief_s, situation.deadline_s, situation.routine_s)
    if due_s <= situation.now_s:
        return Stay.RUN_DUE
    has_arrived = situation.target_s is not None and situation.target_s <= situation.now_s + ROUNDING_S / 2
    reached_s = situation.target_s if situation.target_s is not None and has_arrived else situation.reached_s
    if due_s <= reached_s + ROUNDING_S:
        return Skip(due_s, is_brief=True)
    if situation.target_s is not None and has_arrived:
        return Stay.ARRIVED if situation.target_s <= situation.now_s else Skip(situation.target_s, is_brief=True)

    if goal_s == inf:
        work_s = min(situation.brief_s, situation.deadline_s) if situation.awaits_deadlines else situation.brief_s
        if situation.mode == "real" and work_s < situation.horizon_s:
            return Stay.RESTING
        # Promise 4: a client's reaction may bring new work, so `settle` waits for it as a jump does.
        if situation.is_settling and situation.real_s < situation.reaction_real_s:
            return Wait(Cause.REACTIONS, situation.reaction_real_s)
        return Stay.SETTLED
    # Promise 1: the latency of a delivery never takes a manual clock past a deadline.
    moves_by_itself = situation.mode == "manual" and situation.target_s is None
    if moves_by_itself and situation.is_step_lag and situation.deadline_s <= situation.brief_s + ROUNDING_S:
        return Stay.END_LAG
    if is_brief:
        # Promise 5: where a reaction lands among realistic steps decides which steps follow, such as a retry after a conflict.
        may_react = situation.do_reactions_take_time and situation.real_s < situation.reaction_real_s
        if moves_by_itself and may_react and not situation.is_step_awaited:
            return Wait(Cause.REACTIONS, situation.reaction_real_s)
        return Skip(goal_s, is_brief=True)

    # Promise 4: clients get their time before any other jump. That includes a jump to a heartbeat or to the end of an
    # `advance`, because the client would otherwise act just before a deadline that follows.
    is_automatic = situation.target_s is None and situation.mode != "real"
    if is_automatic and goal_s > situation.now_s + NEAR_S and not situation.are_sockets_quiet:
        return Wait(Cause.SOCKETS)
    if situation.real_s < situation.reaction_real_s:
        return Wait(Cause.REACTIONS, situation.reaction_real_s)
    return _follow_real_time(situation, goal_s) if holders else Skip(goal_s)


def _follow_real_time(situation: Situation, goal_s: float) -> Move:
    """Promise 5: beside a process that waits for a server, the clock moves, but it does not outrun that process's retries."""
    remaining_s = goal_s - situation.now_s
    if situation.mode != "manual":  # the clock passes by itself
        return Wait(Cause.CALLS, situation.real_s + remaining_s)
    due_real_s = situation.moved_real_s + min(remaining_s, PACE_S)
    if situation.real_s < due_real_s:
        return Wait(Cause.CALLS, due_real_s)
    return Skip(min(goal_s, situation.now_s + PACE_S))


def classify_rest(situation: Situation, move: Move) -> Rest:
    """Returns how far an idle loop is at rest, before the clock makes the move that `choose_move` has chosen."""
    # The calls of other threads are served before each move of an `advance`, and during each wait: they may come from
    # the very code that the clock waits for.
    if situation.target_s is not None:
        return Rest.FULL
    if isinstance(move, Wait):
        # A `settle` gives the clients their time to react. The calls of other threads do not wait along with it.
        if situation.is_settling and move.cause is Cause.REACTIONS:
            return Rest.FULL
        # A clock that passes by itself promises no repeatable state, but only that the cluster's own components have reacted.
        if situation.mode != "manual" and not any(hold.is_for_component for hold in list_holders(situation)):
            return Rest.FULL
        return Rest.PARTIAL
    if isinstance(move, Skip) or move in (Stay.RUN_DUE, Stay.END_LAG):
        return Rest.NONE
    # Promise 5: a reaction that moves a manual clock must not race with the test's next call, which may be an `advance`.
    may_move = situation.mode == "manual" and situation.do_reactions_take_time and not situation.is_parked
    if may_move and situation.real_s < situation.reaction_real_s:
        return Rest.PARTIAL
    return Rest.FULL


def list_holders(situation: Situation) -> list[Hold]:
    """Returns the calls that hold the clock now."""
    return [hold for hold in situation.holds if situation.real_s < hold.find_end_real_s()]


def _has_stalled(standstill: Standstill) -> bool:
    if standstill.without_progress_s >= standstill.timeout_s:
        return True
    return standstill.without_gain_s >= STALL_LIMIT_FACTOR * standstill.timeout_s


def _find_goal_s(situation: Situation) -> float:
    """Returns the next time that the clock may skip to, or inf. It is promise 1 for a manual clock."""
    work_s = min(situation.brief_s, situation.deadline_s)
    if situation.target_s is not None:
        return min(work_s, situation.target_s)
    if situation.mode == "real":
        return min(work_s, situation.catch_up_s) if situation.now_s < situation.catch_up_s else inf
    if situation.mode == "auto" and situation.is_awaited and not situation.awaits_observer:
        return work_s
    if situation.brief_s == inf or (situation.mode == "manual" and situation.is_parked):
        return inf
    return work_s  # the end of the brief step, or a deadline on the way to it
