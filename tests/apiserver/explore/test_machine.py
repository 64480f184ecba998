"""The state machine of a run, on lists of samples. test_recordings.py has those of real operators."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.assessment import Assessment
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import Difference, ObjectName
from apiserver.explore.results import FaultKind, PlannedFault, Point, Step
from apiserver.explore.running.experiment import Checkpoint, Ending, Expectation, Experiment, Profile, Trial, Wait
from apiserver.explore.running.machine import RunMachine
from apiserver.explore.running.messages import (
    Abort,
    Action,
    ArmFault,
    BeginFault,
    End,
    EndFault,
    PublishInterim,
    RunSample,
    ScenarioStatus,
    Sleep,
    StartOperator,
    StartScenario,
    TakeStep,
)
from apiserver.explore.running.situation import Conditions
from apiserver.testing.operator.samples import ClientSample, ProcessState
from tests.apiserver.testing.client_samples import SECRETS, STEP_S, SampledClient

PATIENCE_S = 75
STEP = Step(1, "apply configmap/blog", "apply")
POINT = Point("create", "secrets", "blog", 1)
SECRET = ObjectName("Secret", "default", "blog")
REFERENCE = Experiment("reference", print, is_reference=True)


class SampledRun(SampledClient):
    """A run with one step. A test changes the attributes, and lets time pass."""

    def __init__(self, experiment: Experiment, **fields: Any) -> None:
        self.machine = RunMachine(experiment, Conditions(PATIENCE_S, Tolerances()))
        self.actions = self.machine.start()[:-1]
        self.state = EndState()
        self.scenario = ScenarioStatus(is_paused=True)
        self.triggered: frozenset[int] = frozenset()
        super().__init__(**fields)

    def deliver(self, sample: ClientSample) -> None:
        actions = self.machine.on_sample(RunSample(sample, self.state, self.scenario, self.triggered))
        self.actions += [action for action in actions if not isinstance(action, Sleep)]
        if TakeStep(1) in actions:
            self.scenario = ScenarioStatus([STEP], has_ended=True)

    def wait_for(self, kind: type[Action]) -> float:
        """Takes samples until the last action is of a kind. Returns the seconds that have passed."""
        began_s = self.sample.time_s
        while not self.actions or not isinstance(self.actions[-1], kind):
            assert self.sample.time_s - began_s < 10 * PATIENCE_S, self.actions
            self.wait(STEP_S)
        return self.sample.time_s - began_s

    def create_secret(self) -> None:
        self.state = EndState({SECRET: {}})
        self.send("POST", "secrets", 201)

    @property
    def ending(self) -> Ending:
        return self.actions[-1].recording.ending


def expect_secret(earlier: Sequence[Checkpoint], state: EndState) -> Assessment:
    return Assessment([] if SECRET in state.objects else [Difference("missing", SECRET, "", "secret/blog is missing")])


def inject(kind: FaultKind, at: Point | Step = POINT, **options: Any) -> SampledRun:
    """Returns a run with a fault, right after its step has begun."""
    expectations = [Expectation(Wait.QUIET), Expectation(Wait.QUIET, expect_secret)]
    trials = [Trial(PlannedFault(kind, at), 0)]
    run = SampledRun(Experiment("run", print, expectations, trials, Profile(SECRETS), **options))
    run.wait_for(TakeStep)
    return run


def fail_the_create(**options: Any) -> SampledRun:
    run = inject("500", **options)
    run.triggered = frozenset([0])
    run.send("POST", "secrets", 500)
    return run


def test_a_fault_is_armed_before_the_operator_starts_and_begins_at_its_request():
    run = fail_the_create()
    run.create_secret()
    assert run.wait_for(End) < 1
    assert [*map(type, run.actions)] == [ArmFault, StartOperator, StartScenario, TakeStep, BeginFault, End]
    assert run.ending is Ending.FINISHED


def test_a_wrong_state_is_published_when_the_operator_is_late_and_fails_after_the_patience():
    run = fail_the_create()
    assert run.wait_for(PublishInterim) + run.wait_for(End) == pytest.approx(PATIENCE_S, abs=1)
    assert run.ending is Ending.WRONG_STATE


def test_a_retry_within_the_patience_withdraws_the_interim_result():
    run = fail_the_create()
    run.wait(60)
    run.create_secret()
    run.wait_for(End)
    assert run.actions[-2] == PublishInterim(None)
    assert (run.ending, run.actions[-1].recording.is_late) == (Ending.FINISHED, True)


def test_an_impatient_run_fails_as_soon_as_the_operator_is_late():
    run = fail_the_create(is_patient=False)
    assert run.wait_for(End) < 3
    assert not run.actions[-1].recording.is_conclusive


def test_the_time_in_which_the_operator_waits_for_a_cpu_uses_no_patience():
    run = fail_the_create()
    run.take_sample(1000, cpu_waits_s={"main": 1000})
    run.create_secret()
    run.wait_for(End)
    assert (run.ending, run.actions[-1].recording.is_late) == (Ending.FINISHED, False)


def test_a_fault_at_a_step_begins_before_it_and_lasts_until_the_step_has_written():
    run = inject("down", STEP)
    assert run.actions[-2:] == [BeginFault(0), TakeStep(1)]
    run.sample = run.sample._replace(process=ProcessState.STOPPED, has_connected=False)
    run.scenario = ScenarioStatus([STEP], is_in_call=True, is_in_step=True)
    run.wait(5)
    assert run.actions[-1] == TakeStep(1)
    run.scenario = ScenarioStatus([STEP], has_ended=True)
    assert run.wait_for(EndFault) < 1


def test_an_exit_before_the_first_step_may_be_due_to_another_run():
    run = SampledRun(REFERENCE, has_connected=False)
    run.take_sample(STEP_S, exit_codes=[3])
    assert isinstance(abort := run.actions[-1], Abort)
    assert abort.may_be_interference
    assert abort.recording.error == "the operator exited with code 3 before its first request"


def test_a_reference_waits_for_an_operator_that_retries_before_it_watches():
    run = SampledRun(REFERENCE, watched=frozenset())
    for backoff_s in (1, 1, 2, 3, 5, 8, 13, 21):  # those of kopf
        run.send("GET", "configmaps", 403)
        run.wait(backoff_s)
    assert run.actions == [StartOperator()]
    run.sample = run.sample._replace(watched=SECRETS)
    run.send("GET", "secrets")
    assert run.wait_for(StartScenario) < 1


def test_a_read_that_is_always_denied_does_not_delay_an_operator_that_works():
    run = SampledRun(REFERENCE)
    run.wait_for(TakeStep)
    run.create_secret()
    run.send("GET", "configmaps", 403)
    assert run.wait_for(End) < 1.5
