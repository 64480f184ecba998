"""The current state of one run, accumulated from the observations (`RunSample`) so far.

For example, it has the operator's requests, how long the operator has been idle, whether the fault has begun, and which
state is expected at the next checkpoint. machine.py updates it, and the rules in waiting.py only read it.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.running.durations import START_S, TIMER_S, Timers
from apiserver.explore.running.experiment import Expectation, Experiment, Wait, count_equal_steps
from apiserver.explore.running.messages import RunSample, ScenarioStatus
from apiserver.explore.running.step_log import StepLog
from apiserver.explore.running.trials import Trials
from apiserver.server.interception import LoggedRequest
from apiserver.testing.operator.durations import SLEEP_S
from apiserver.testing.operator.idleness import LOOP_RATE, ClientHistory, ClientState, IdleCriteria, judge_client
from apiserver.testing.operator.samples import ClientSample


class Conditions(NamedTuple):
    """The settings of a run that are not part of its experiment, such as the patience and the rate of the clock.

    Attributes:
        patience_s: How long the operator may take to reach the right state, as the user has set it.
        tolerances: The tolerances of the exploration.
        rate: How much faster than real time the operator's clock runs in this run.
        has_deployment: Whether the operator takes the place of a Deployment's pod.
        is_alone: Whether no other operator runs meanwhile.
    """

    patience_s: float
    tolerances: Tolerances
    rate: float = 1.0
    has_deployment: bool = False
    is_alone: bool = False


class Situation:
    """The current state of one run: its latest observation, its requests so far, its faults and its timeout.

    Attributes:
        sample: The latest sample.
        operator: The history of the operator. It has the run's clock.
        judgment: Whether the operator is idle, busy or waiting for a retry right now, according to `judge_client`.
        criteria: The criteria by which the operator counts as idle in the present step.
        requests: The requests of all clients so far.
        own_requests: The operator's requests so far.
        exit_codes: The codes with which the operator has exited by itself.
        step_log: The requests since the last checkpoint.
        trials: The faults or checks.
        timers: The waiting times of the run. They grow with each pause of the operator that a reference shows.
        real_pause_s: The operator's longest pause before a request, in real time, since a fault or a check has begun.
        is_past_the_end: Whether the run has got to `Experiment.afterward`.
        unawaited_start: The number of the operator's start for which the run has stopped waiting for webhooks; 0 if
            there is none.
    """

    def __init__(self, experiment: Experiment, conditions: Conditions) -> None:
        self.experiment = experiment
        self.conditions = conditions
        self.sample = RunSample(ClientSample(), EndState())
        self.operator = ClientHistory(conditions.rate)
        self.criteria = IdleCriteria()
        self.judgment = judge_client(self.operator, self.criteria)
        self.requests: list[LoggedRequest] = []
        self.own_requests: list[LoggedRequest] = []
        self.exit_codes: list[int] = []
        self.step_log = StepLog(self.operator)
        self.trials = Trials(experiment)
        self.timers = Timers(conditions.rate, experiment.profile.pause_s)
        self.real_pause_s = 0.0
        self.is_past_the_end = False
        self.unawaited_start = 0
        self._waiting_since_s = 0.0  # when the present timeout began
        self._real_activity_s = 0.0  # the last step, or the last request of the operator
        self._writes_before_steps = 0

    def add(self, sample: RunSample) -> None:
        """Updates the situation with the next observation of the run."""
        previous, self.sample = self.sample, sample
        client = sample.client
        if sample.scenario.timed_calls != previous.scenario.timed_calls:
            self.restart_timeout()
        if not previous.scenario.steps and not sample.scenario.steps:
            self._writes_before_steps = self.operator.writes

        quiet_before_s = self.operator.quiet_s
        self.operator.add(client)
        self.requests += client.requests
        self.own_requests += filter(client.is_own, client.requests)
        self.exit_codes += client.exit_codes
        has_new_requests = self.step_log.add(client, quiet_before_s)
        if has_new_requests and self.is_tested and self.step_log.last_pause_s > TIMER_S:
            self.real_pause_s = max(self.real_pause_s, client.time_s - self._real_activity_s)
        if has_new_requests or len(sample.scenario.steps) != len(previous.scenario.steps):
            self._real_activity_s = client.time_s

        self.criteria = self._find_idle_criteria()._replace(
            loop_rate=LOOP_RATE * self.timers.rate, needs_webhooks=client.starts != self.unawaited_start
        )
        self.judgment = judge_client(self.operator, self.criteria)

    def _find_idle_criteria(self) -> IdleCriteria:
        usual, watched, timers = self.expectation.usual, self.experiment.profile.watched, self.timers
        if usual is None:
            return IdleCriteria.assume(watched or self.sample.client.watched)._replace(watched=watched)
        if usual.is_polling:
            sleep_s = timers.settled_s if watched else timers.scale(SLEEP_S)
            return IdleCriteria(watched, may_poll=True, sleep_s=sleep_s)
        if not self.experiment.has_faults:
            return IdleCriteria(watched, may_poll=True)
        # A faster clock closes the gaps between periodic requests, in which the operator would have been idle.
        return IdleCriteria(watched, may_poll=timers.rate > 1 and not self.is_looping(LOOP_RATE * timers.rate))

    def note_change(self) -> None:
        """Records that the operator may have new work, because a step begins or a fault begins or ends."""
        self.operator.note_change()
        self.judgment = judge_client(self.operator, self.criteria)

    def learn_pause(self, pause_s: float) -> None:
        """Records that the operator has seemed idle for so long, although it had not finished."""
        self.timers = self.timers._replace(pause_s=max(self.timers.pause_s, pause_s))

    def is_looping(self, loop_rate: float) -> bool:
        """Returns whether the operator has repeated a request so often per second since the last change."""
        return judge_client(self.operator, IdleCriteria(loop_rate=loop_rate)).state is ClientState.LOOPING

    # ---- time ----

    @property
    def now_s(self) -> float:
        return self.operator.now_s

    def restart_timeout(self) -> None:
        self._waiting_since_s = self.now_s

    @property
    def waited_s(self) -> float:
        """The seconds since the present timeout began."""
        return self.now_s - self._waiting_since_s

    @property
    def patience_s(self) -> float:
        """The patience on the clock of this run. It is also the shortest timeout of the scenario's waits."""
        patience_s = self.timers.scale(self.conditions.patience_s)
        if self.experiment.is_reference:
            # A short patience suits an operator that retries soon, and says nothing about how long its work takes.
            return max(patience_s, START_S)
        return patience_s

    def find_time_left_s(self, timeout_s: float) -> float:
        """Returns how much remains of a timeout. The usual duration of a step is added to it."""
        return timeout_s + self.experiment.profile.step_s - self.waited_s

    # ---- progress ----

    @property
    def scenario(self) -> ScenarioStatus:
        return self.sample.scenario

    @property
    def is_tested(self) -> bool:
        """Whether a fault or a check has begun."""
        return self.trials.begun > 0

    @property
    def is_patient(self) -> bool:
        """Whether the run gives the operator the whole patience.

        It does not if several faults or checks have begun, because a failure would have to be repeated in separate runs
        anyway.
        """
        return self.experiment.is_patient and self.trials.begun <= 1

    @property
    def has_operator_worked(self) -> bool:
        """Whether the operator has changed an object since the first step."""
        return self.operator.writes > self._writes_before_steps

    @property
    def checkpoint_number(self) -> int:
        """The checkpoint at which the run is, or which it is heading for."""
        scenario, expectations = self.scenario, self.experiment.expectations
        if not expectations:
            return len(scenario.steps)
        if scenario.has_ended and not scenario.error:
            return len(expectations) - 1
        return min(len(scenario.steps), len(expectations) - 1)

    @property
    def expectation(self) -> Expectation:
        """The expectation at the checkpoint `checkpoint_number`: how to wait, and which state is right."""
        experiment, steps = self.experiment, self.scenario.steps
        if self.is_past_the_end:
            assert experiment.afterward is not None
            return experiment.afterward
        if not experiment.expectations:
            return Expectation()
        expectation = experiment.expectations[self.checkpoint_number]
        if experiment.usual_steps is not None and self.scenario.is_paused:
            equal_steps = count_equal_steps(experiment.usual_steps, steps)
            if equal_steps < len(steps) or equal_steps == len(experiment.usual_steps):
                return expectation._replace(wait=Wait.NONE)  # the references have no state after these steps
        return expectation
