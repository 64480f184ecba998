"""The table of a run's states, and the decision whether a fault is to blame. Neither needs a cluster."""

from __future__ import annotations

import pytest

from apiserver.explore.differences import Difference, ObjectName
from apiserver.explore.results import PlannedFault, Point, Run, Verdict
from apiserver.explore.running.checked_runs import Outcome, Symptoms
from apiserver.explore.running.confirmation import ATTEMPTS, Case
from apiserver.explore.running.states import TRANSITIONS, Event, State, find_next_state

pytestmark = pytest.mark.integration

FAULT = PlannedFault("kill", Point("create", "secrets", "a"))


def follow(state: State, *events: Event) -> State:
    """Returns the state in which a run stays while these events hold."""
    while state in TRANSITIONS and (following := find_next_state(state, events)):
        state = following
    return state


def test_each_state_can_be_reached_and_each_event_matters():
    assert {target for row in TRANSITIONS.values() for target in row.values()} == set(State) - {State.STARTING}
    assert {event for row in TRANSITIONS.values() for event in row} == set(Event)


@pytest.mark.parametrize(
    ("events", "state"),
    [
        ([], State.RECOVERING),
        ([Event.SETTLED], State.RECOVERING),
        ([Event.SETTLED, Event.OUT_OF_PATIENCE], State.WRONG_STATE),
        ([Event.RIGHT], State.FINISHED),
        ([Event.RIGHT, Event.OUT_OF_PATIENCE], State.FINISHED),
        ([Event.RIGHT, Event.RECREATED], State.EXTRA_WRITES),
        ([Event.RIGHT, Event.RESTLESS], State.NEVER_IDLE),
    ],
)
def test_after_its_fault_a_run_ends_well_only_with_the_right_state(events: list[Event], state: State):
    assert follow(State.PLAYING, Event.SCENARIO_ENDED, Event.FAULTED, *events) is state


def test_before_its_fault_a_run_is_not_judged():
    events = [Event.SETTLED, Event.RECREATED, Event.OUT_OF_PATIENCE]
    assert follow(State.PLAYING, Event.SCENARIO_ENDED, *events) is State.FINISHED


def test_a_control_stays_at_its_checkpoint_even_if_the_state_is_right():
    assert follow(State.PLAYING, Event.STEP_DUE, Event.HOLD, Event.RIGHT, Event.SETTLED) is State.HOLDING


def missing(name: str) -> Difference:
    return Difference("missing", ObjectName("Secret", "default", name), "", f"secret/{name} is missing")


def keys(names: str) -> Symptoms:
    return frozenset(missing(name).key for name in names)


def outcome(verdict: Verdict, names: str = "") -> Outcome:
    return Outcome(Run(FAULT, verdict, [*map(missing, names)]), keys(names), 1, 1.0, {})


def wrong(names: str) -> Outcome:
    return outcome("wrong state", names)


def case_with(first: Outcome, *confirmations: Outcome, is_fast: bool = False) -> Case:
    case = Case(FAULT, is_fast=is_fast)
    case.record("run", first)
    for confirmation in confirmations:
        case.record("confirmation", confirmation)
    return case


@pytest.mark.parametrize(
    ("first", "second", "noise", "verdict", "shown"),
    [
        (wrong("a"), wrong("a"), "", "wrong state", "a"),
        (wrong("ab"), wrong("a"), "b", "wrong state", "a"),
        (wrong("a"), wrong("a"), "ab", "also without a fault", "a"),
        (wrong("ab"), wrong("b"), "b", "unconfirmed", "ab"),
        (wrong("a"), outcome("passed"), "", "unconfirmed", "a"),
        (outcome("recovered late"), wrong("a"), "", "unconfirmed", "a"),
    ],
)
def test_a_fault_is_blamed_for_what_fails_twice_and_not_in_the_controls(
    first: Outcome, second: Outcome, noise: str, verdict: str, shown: str
):
    run = case_with(first, second).decide(lambda _: keys(noise))
    assert run is not None
    assert (run.verdict, run.differences) == (verdict, [*map(missing, shown)])


def test_an_alarm_waits_for_the_confirmation_and_for_the_controls():
    assert case_with(wrong("a")).decide(lambda _: keys("")) is None
    assert case_with(wrong("a"), wrong("a")).decide(lambda _: None) is None


def test_a_confirmation_that_misses_the_point_is_repeated():
    misses = [outcome("not reached")] * (ATTEMPTS["confirmation"] - 1)
    assert case_with(wrong("a"), *misses).needs("confirmation")
    run = case_with(wrong("a"), *misses, wrong("a")).decide(lambda _: keys(""))
    assert run is not None
    assert run.verdict == "wrong state"


def test_with_a_faster_clock_the_run_at_normal_speed_counts():
    run = case_with(wrong("ab"), wrong("a"), is_fast=True).decide(lambda _: keys(""))
    assert run is not None
    assert (run.differences, run.remark) == ([missing("a")], "confirmed at normal speed")
    missed = case_with(outcome("not reached"), is_fast=True)
    assert missed.needs("run")
    assert not missed.is_fast


def test_a_failure_is_not_forgotten_when_the_exploration_is_stopped():
    run = case_with(wrong("a")).abandon()
    assert run is not None
    assert (run.verdict, run.differences) == ("unconfirmed", [missing("a")])
    assert Case(FAULT).abandon() is None
