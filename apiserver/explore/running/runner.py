"""Executes one experiment in the event loop of its own cluster, and records what happens.

The runner samples the operator every POLL_S. `_play` is the whole procedure of a run, and `_wait_at_checkpoint` has the
rules for when the next step may start. trials.py arms the faults. What "idle" means is defined by `Supervisor.idle_s`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from contextlib import closing, suppress
from math import inf
from typing import NamedTuple, NoReturn

from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.comparing.assessment import Assessment, Tolerated
from apiserver.explore.comparing.end_state import StateRecorder
from apiserver.explore.differences import ObjectName
from apiserver.explore.kopf import find_failing_handler
from apiserver.explore.planning.points import Trace
from apiserver.explore.planning.tracker import PointTracker
from apiserver.explore.reporting.artifacts import Artifacts
from apiserver.explore.reporting.denials import find_denied_list, list_written_custom_resources
from apiserver.explore.results import ExplorationError
from apiserver.explore.running.durations import START_S, TIMER_S, Timers
from apiserver.explore.running.experiment import (
    Activity,
    Checkpoint,
    Ending,
    Exit,
    Expectation,
    Experiment,
    Profile,
    Recording,
    Wait,
    count_equal_steps,
)
from apiserver.explore.running.pods import diagnose_pending_pods, is_warming_up
from apiserver.explore.running.scenario import Scenario, describe_error
from apiserver.explore.running.step_log import StepLog
from apiserver.explore.running.trials import Trials
from apiserver.explore.running.verdicts import describe_recording, summarize
from apiserver.explore.tolerances import ALSO_WITHOUT_FAULT, Tolerances
from apiserver.testing.operator.durations import BACKOFF_S, MAX_DELAY_S, POLL_S, QUIET_S, SETTLED_S, SLEEP_S
from apiserver.testing.operator.errors import OperatorStartError
from apiserver.testing.operator.faster_clock import set_cluster_rate
from apiserver.testing.operator.supervisor import POLLING_ROUNDS, Command, IdleCriteria, Supervisor
from kvcluster.support.errors import UnusedFaultError
from kvcluster.support.process.loop_thread import Effect
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.unpatched import monotonic

SLOW_POLL_S = 0.2
"""The sampling interval of a run that waits for a timer. Dozens may do so at once, beside the active ones."""
ASSUMED_WEBHOOKS_S = 3.0
"""Without a Deployment, how long after the operator's first request a user's scenario waits for webhooks.

They may be another server's, which the scenario is about to route. controller-runtime serves its own before it watches.
"""
LOOP_RATE = 2.0
"""The requests per second of a slower loop, whose gaps look like idleness.

It is twice the rate of an operator that requeues every second, which is not a hot loop.
"""


class Settings(NamedTuple):
    """What all runs of an exploration share."""

    command: Command
    patience_s: float
    tolerances: Tolerances
    artifacts: Artifacts


class InterferenceError(ExplorationError):
    """The operator has exited without a fault, perhaps because of another run."""


class SharedPortError(InterferenceError):
    """The operator's webhooks listen on a fixed port of the host, where another run's might respond in their place."""


class _RunFailedError(Exception):
    """Ends a run from within any of its waits."""

    def __init__(self, ending: Ending, message: str = "") -> None:
        super().__init__(message)
        self.ending = ending


class Runner:
    """One run of an experiment. Other threads may read the attributes.

    Args:
        number: The number of the run, which varies its revisions, generated names and addresses.
        is_alone: Whether no other operator runs meanwhile.

    Attributes:
        is_busy: Whether the run needs a CPU.
        is_waiting: Whether it is waiting for a timer, or for the end of the patience.
        interim: While the operator is late, the recording that the run would have if it failed now. Otherwise None.
    """

    def __init__(
        self, experiment: Experiment, settings: Settings, cluster: ClusterCopy, number: int, *, is_alone: bool
    ) -> None:
        self.is_busy = True
        self.is_waiting = False
        self.interim: Recording | None = None
        self._experiment = experiment._replace(is_fast=experiment.is_fast and settings.command.clock is not None)
        self._settings = settings
        self._cluster = cluster
        self._number = number
        self._is_alone = is_alone
        self._command = settings.command
        if not experiment.is_fast:
            self._command = settings.command._replace(clock=None)
        self._profile = experiment.profile
        self._timers = Timers(self._command.rate, experiment.profile.pause_s)
        self._checkpoints: list[Checkpoint] = []
        self._waiting_since_s = 0.0  # when the present timeout began
        self._watched_at_start: frozenset[str] = frozenset()
        self._longest_step_s = 0.0
        self._real_activity_s = monotonic()  # the last step, or the last request of the operator
        self._real_pause_s = 0.0  # the longest pause that such a request has ended
        self._is_late = False
        self._is_past_the_end = False
        self._assessed: tuple[int, Assessment] | None = None  # with the number of writes that the state had
        self._chance_keys: set[Hashable] = set()
        self._tolerated_creates: dict[ObjectName, int] = {}
        self._exits: list[Exit] = []

    async def execute(self) -> Recording:
        """Executes the run in the event loop of its cluster.

        Raises:
            InterferenceError: Another run may have disturbed the operator, so this run must be repeated.
            ExplorationError: The operator cannot run at all.
        """
        backend = self._cluster.backend
        self._began_s = monotonic()
        self._woken = asyncio.Event()
        await self._cluster.reset(self._number)
        set_cluster_rate(backend, self._timers.rate)
        self._faults = backend.fault_injector.faults
        # A run need not reach its fault, and that fault may keep the operator from reaching those of the scenario.
        self._faults.rules.are_optional = not self._experiment.is_reference
        async with (
            StateRecorder(backend, self._settings.tolerances) as self._recorder,
            Supervisor(backend, self._command) as self._operator,
        ):
            with (
                closing(PointTracker(backend.fault_injector, self._operator.processes)) as self._tracker,
                closing(Scenario(self._cluster, self)) as self._scenario,
            ):
                self._step_log = StepLog(self._operator)
                self._trials = Trials(self._experiment, self._faults, self._operator, self._tracker, self._scenario)
                try:
                    recording = self._build_recording(await self._play(), "", self._checkpoints)
                except _RunFailedError as failure:
                    recording = await self._record_failure(failure.ending, str(failure))
                except OperatorStartError as error:
                    raise ExplorationError(str(error)) from None
                except asyncio.CancelledError:
                    checkpoints = [*self._checkpoints, self._build_checkpoint(Assessment())]
                    self._save_artifacts(self._build_recording(Ending.FINISHED, "", checkpoints), is_cancelled=True)
                    raise
                finally:
                    self._faults.rules.waive()
                self._save_artifacts(recording)
                return recording

    async def _play(self) -> Ending:
        experiment, scenario = self._experiment, self._scenario
        if experiment.is_reference:
            self._tracker.record()
        self._trials.arm_for_step(0, compared_s=None)
        await self._start_operator()

        # The scenario pauses before each step, and waits for `resume`.
        scenario.start(experiment.scenario)
        while True:
            await self._wait_for_scenario()
            checkpoint = await self._pass_checkpoint()
            if scenario.has_ended:
                break
            if checkpoint.assessment.has_missed_steps:
                return Ending.DIVERGED
            if checkpoint.number == experiment.last_checkpoint or self._trials.is_before_dropped_check:
                return Ending.FINISHED
            self._operator.note_change()
            scenario.resume()

        # The fault "stale-restart" begins only now, and must lead to the last state again.
        for injection in self._trials.armed:
            if self._trials.takes_further and await injection.after_scenario():
                self._trials.current = injection
                await self._pass_checkpoint()

        if experiment.afterwards is not None:
            self._is_past_the_end = True
            await self._pass_checkpoint()
        if experiment.is_reference:
            await self._check_reference()
        if experiment.inspect is not None:
            await experiment.inspect(self._cluster.backend.client(user_agent="test/kvcluster"))
        return Ending.FINISHED

    async def _start_operator(self) -> None:
        """Starts the operator, and waits until it has opened its watches and its webhooks respond."""
        operator, experiment = self._operator, self._experiment
        await operator.start()
        if operator.pod.needs_host_port and not self._is_alone:
            raise SharedPortError("the webhooks need a port of the host")
        # A reference does not know the watches yet. Twice QUIET_S lets the operator open all of them.
        min_idle_s = 2 * QUIET_S if experiment.is_reference else 0.0
        may_skip_webhooks = self._command.deployment is None and not experiment.is_derived
        unconnected_s = 0.0
        while not operator.is_ready or operator.idle_s < min_idle_s:
            await self._sample()
            if not operator.has_connected:
                unconnected_s = operator.now_s
            elif may_skip_webhooks and operator.now_s - unconnected_s > ASSUMED_WEBHOOKS_S:
                operator.skip_webhooks()
            limit_s = START_S + self._profile.duration_s
            if operator.is_busy and not operator.is_ready:  # `go run` may still be compiling
                limit_s += self.patience_s
            if self._waited_s > limit_s:
                if experiment.is_reference and (problem := operator.describe_unready()):
                    await self._raise(ExplorationError, problem)
                break
        self._watched_at_start = operator.watched
        self._step_log.forget_pauses()  # other runs wait for the watches, and not for the pauses before them

    async def _check_reference(self) -> None:
        """Fails a reference in which webhooks have never responded, or a fault of the scenario has hit nothing."""
        if self._command.deployment is None and (problem := self._operator.pod.webhook_problem):
            if self._scenario.error is not None:
                problem += f"; the scenario fails: {describe_error(self._scenario.error)}"
            await self._raise(ExplorationError, problem, is_about_pod=True)
        if self._scenario.error is None:
            try:
                self._faults.rules.check()
            except UnusedFaultError as error:
                raise _RunFailedError(Ending.SCENARIO_FAILED, describe_error(error)) from None

    # ---- sampling ----

    async def _sample(self) -> None:
        """Waits for one interval, and takes note of what has happened. Every wait of the run calls this."""
        operator = self._operator
        quiet_s = operator.quiet_s
        interval_s = SLOW_POLL_S if self.is_waiting and not self.is_busy else POLL_S
        with suppress(TimeoutError):
            async with asyncio.timeout(interval_s):
                await self._woken.wait()
        self._woken.clear()
        await operator.restart_if_exited()
        await operator.observe(interval_s + MAX_DELAY_S)
        await self._trials.current.poll()  # after `observe`, so that no request can hit the fault unnoticed
        self._log_requests(quiet_s)
        expectation = self._find_expectation()
        operator.idle_criteria = self._find_idle_criteria(expectation.usual)
        is_starting = not operator.has_connected and operator.unchanged_s < SETTLED_S
        self.is_busy = operator.is_busy or is_starting
        is_slow = self._waited_s > self._profile.step_s + self._timers.late_s
        self.is_waiting = operator.has_connected and is_slow

        if operator.pod.blocking_webhook:
            raise ExplorationError(operator.pod.blocking_webhook)
        await self._follow_fault()
        if len(operator.exit_codes) > len(self._exits):
            await self._handle_exit()
        if self._step_log.is_hot(self._experiment, expectation.usual):
            raise _RunFailedError(Ending.HOT_LOOP, self._describe_activity())
        if self._experiment.is_reference and operator.now_s - self._step_log.began_s > BACKOFF_S:
            await self._check_permission_to_list()

    def _log_requests(self, quiet_s: float) -> None:
        """Takes the operator's new requests. `quiet_s` is how long it had been quiet at the previous sample."""
        known = self._step_log.counts.total()
        self._step_log.update(quiet_s)
        if self._step_log.counts.total() == known:
            return
        if self._is_tested and self._step_log.last_pause_s > TIMER_S:
            self._real_pause_s = max(self._real_pause_s, monotonic() - self._real_activity_s)
        self._real_activity_s = monotonic()

    def _find_idle_criteria(self, usual: Activity | None) -> IdleCriteria:
        watched, timers = self._profile.watched, self._timers
        if usual is None:
            return IdleCriteria.assume(watched or self._operator.watched)._replace(watched=watched)
        if usual.is_polling:
            return IdleCriteria(watched, may_poll=True, sleep_s=timers.settled_s if watched else timers.scale(SLEEP_S))
        if not self._experiment.has_faults:
            return IdleCriteria(watched, may_poll=True)
        # A faster clock closes the gaps between periodic requests, in which the operator would have been idle.
        return IdleCriteria(watched, may_poll=timers.rate > 1 and not self._is_looping)

    async def _handle_exit(self) -> None:
        """An operator may exit because of a fault, and is then restarted. Any other exit ends the run."""
        operator = self._operator
        if self._experiment.has_faults and (self._is_tested or self._scenario.steps or self._is_alone):
            self._exits.append(Exit(operator.exit_codes[-1], self._is_tested))
            if self._is_tested:
                self._trials.takes_further = False
            return
        if self._scenario.steps:
            raise _RunFailedError(Ending.EXITED, f"the operator exits with code {operator.exit_codes[0]}")
        # At its start, an operator takes its ports and lock files, which another run may hold.
        when = "without a fault" if operator.own_requests else "before its first request"
        error_type = ExplorationError if self._is_alone else InterferenceError
        await self._raise(error_type, f"the operator exited with code {operator.exit_codes[0]} {when}")

    async def _check_permission_to_list(self) -> None:
        operator, experiment = self._operator, self._experiment
        if not any(request.denial for request in operator.own_requests):
            return
        own_kinds = experiment.own_kinds if experiment.is_derived else list_written_custom_resources(operator.requests)
        if missing := find_denied_list(operator.own_requests, own_kinds):
            await self._raise(ExplorationError, f"the operator may not list its own kind: {missing}")

    @property
    def _is_looping(self) -> bool:
        return self._operator.is_looping(LOOP_RATE * self._timers.rate)

    @property
    def _waited_s(self) -> float:
        return self._operator.now_s - self._waiting_since_s

    # ---- faults and checks ----

    @property
    def _is_tested(self) -> bool:
        return self._trials.begun > 0

    @property
    def _is_patient(self) -> bool:
        """A run in which several trials have begun does not wait for a timer, since it would have to be split anyway."""
        return self._experiment.is_patient and self._trials.begun <= 1

    async def _follow_fault(self) -> None:
        """Ends a lasting fault when the run is blocked by it. The patience begins when the operator runs again."""
        operator, injection = self._operator, self._trials.current
        if not injection.has_begun:
            return
        self._waiting_since_s = max(self._waiting_since_s, injection.began_s)
        if injection.is_lasting:
            self._waiting_since_s = operator.now_s
            self._step_log.requests_during_fault = len(self._step_log.requests)
            if self._scenario.is_paused:
                injection.could_span = True
            if self._trials.should_end_fault(self._timers):
                await injection.end()
                operator.note_change()
        elif not operator.is_ready and operator.now_s - injection.ended_s < START_S:
            self._waiting_since_s = operator.now_s

    async def _note_lateness(self) -> None:
        """Called while the run waits for the operator. If only a timer can explain that, an impatient run fails."""
        operator = self._operator
        if not self._is_tested or self._trials.current.is_lasting or self.interim is not None:
            return
        if operator.idle_s < QUIET_S or operator.unchanged_s < self._timers.late_s or self._is_pod_warming_up:
            return
        self._is_late = True
        self._trials.takes_further = False  # otherwise one run could wait for a timer in each step
        if not self._is_patient:
            raise _RunFailedError(Ending.WRONG_STATE)
        self.interim = await self._record_failure(Ending.WRONG_STATE, "")

    # ---- steps and checkpoints ----

    async def _wait_for_scenario(self) -> None:
        """Waits until the scenario is paused before a step, or has ended."""
        scenario, operator = self._scenario, self._operator
        while True:
            await self._sample()
            if scenario.error is not None:
                if self._experiment.is_reference:
                    await self._check_reference()
                ending = Ending.STEP_REJECTED if scenario.has_step_failed else Ending.SCENARIO_FAILED
                raise _RunFailedError(ending, describe_error(scenario.error))
            if scenario.is_paused or scenario.has_ended:
                return
            if not scenario.is_in_call and operator.unchanged_s > self.patience_s + START_S:
                raise _RunFailedError(Ending.SCENARIO_FAILED, "TimeoutError: the scenario does not finish")
            if self._experiment.is_reference:
                # The scenario is waiting, so the operator has not finished, however idle it seems.
                idle_s = max(operator.quiet_s, operator.idle_s)
                self._learn_pause(min(idle_s, operator.now_s - self._step_log.began_s))
            await self._note_lateness()

    def _learn_pause(self, pause_s: float) -> None:
        self._timers = self._timers._replace(pause_s=max(self._timers.pause_s, pause_s))

    @property
    def _checkpoint_number(self) -> int:
        """The checkpoint at which the run is, or which it is heading for."""
        scenario, expectations = self._scenario, self._experiment.expectations
        if not expectations:
            return len(scenario.steps)
        if scenario.has_ended and scenario.error is None:
            return len(expectations) - 1
        return min(len(scenario.steps), len(expectations) - 1)

    def _find_expectation(self) -> Expectation:
        experiment, steps = self._experiment, self._scenario.steps
        if self._is_past_the_end:
            assert experiment.afterwards is not None
            return experiment.afterwards
        if not experiment.expectations:
            return Expectation()
        expectation = experiment.expectations[self._checkpoint_number]
        if experiment.usual_steps is not None and self._scenario.is_paused:
            equal_steps = count_equal_steps(experiment.usual_steps, steps)
            if equal_steps < len(steps) or equal_steps == len(experiment.usual_steps):
                return expectation._replace(wait=Wait.NONE)  # the references have no state after these steps
        return expectation

    async def _pass_checkpoint(self) -> Checkpoint:
        """Waits at the present checkpoint, and records it."""
        operator, expectation = self._operator, self._find_expectation()
        self._waiting_since_s = operator.now_s
        self._assessed = None
        if expectation.wait is Wait.TIMERS:
            await self._wait_for_timers(expectation.hold_s)
        elif expectation.hold_s:
            while self._waited_s < expectation.hold_s:
                await self._sample()
            self._waiting_since_s = operator.now_s
        assessment = await self._wait_at_checkpoint(expectation)
        checkpoint = await self._record_checkpoint(assessment)
        if self._experiment.is_reference:
            await self._check_permission_to_list()

        # Until its trial begins, every run is a control: what differs now differs by chance.
        self._chance_keys.update(difference.key for difference in checkpoint.assessment.violations)
        # The counts of creates and deletes are cumulative, so later checkpoints would report the same ones again.
        for difference, _ in checkpoint.assessment.warnings:
            if difference.kind in ("recreated", "transient"):
                self._tolerated_creates[difference.name] = difference.extra_creates
            if self._is_tested:
                self._trials.takes_further = False

        self._checkpoints.append(checkpoint)
        self._longest_step_s = max(self._longest_step_s, operator.changed_s - self._step_log.began_s)
        self._step_log = StepLog(operator)
        self._waiting_since_s = operator.now_s
        self._assessed = self.interim = None
        return checkpoint

    async def _wait_at_checkpoint(self, expectation: Expectation) -> Assessment | None:
        """Waits until the next step may start. Returns None if that step starts without a comparison."""
        operator, scenario = self._operator, self._scenario
        if expectation.wait is Wait.NONE or self._trials.current.skips_checkpoint(len(scenario.steps)):
            return None
        if expectation.wait is Wait.OPERATOR:
            await self._wait_for_operator_alone()
            return Assessment()
        while True:
            if self._trials.is_spanned and (operator.idle_s >= QUIET_S or operator.repeats >= POLLING_ROUNDS):
                return None
            if self._is_idle(expectation):
                assessment = await self._assess(expectation)
                if await self._may_go_on(expectation, assessment):
                    return assessment
            elif self._is_users_reference and scenario.is_paused and self._waited_s > START_S:
                return None  # the operator may need the next step, or the scenario may be blocking it
            elif self._waited_s > self._max_busy_s:
                raise _RunFailedError(Ending.NEVER_IDLE, self._describe_activity())
            await self._sample()

    @property
    def _is_users_reference(self) -> bool:
        return self._experiment.is_reference and not self._experiment.is_derived

    @property
    def _max_busy_s(self) -> float:
        """An operator that works periodically gets one period more than the patience, to be judged while it is idle."""
        patience_s = self.patience_s
        if not self._experiment.has_faults:
            patience_s = max(patience_s, START_S)
        return patience_s + self._timers.scale(SLEEP_S) + self._profile.step_s

    def _is_idle(self, expectation: Expectation) -> bool:
        """Returns whether the operator has been idle for so long that the state counts."""
        operator = self._operator
        if self._trials.current.is_lasting or operator.idle_s < self._find_min_idle_s(expectation):
            return False
        if expectation.wait is Wait.QUIET:
            return True
        # A new process may wait for its predecessor to expire before it watches, as with kopf's peering.
        lacks_watches = not self._profile.watched <= operator.watched and self._waited_s < self.patience_s
        return not lacks_watches and not self._is_pod_warming_up

    def _find_min_idle_s(self, expectation: Expectation) -> float:
        usual, timers = expectation.usual, self._timers
        if self._is_users_reference and not self._scenario.steps:
            return 2 * QUIET_S  # the operator has nothing to reconcile again
        if expectation.wait is not Wait.QUIET:
            return timers.settled_s
        if self._trials.current.awaits_request(self._checkpoint_number, is_last=self._scenario.has_ended):
            return timers.settled_s  # that request may be one of the last, and leave no trace in the state
        if self._trials.current.awaits_retry():
            return max(timers.scale(BACKOFF_S), timers.settled_s)

        # A last reconcile leaves no trace in the state either, but could repair what the next step is to test.
        if usual is None:
            return timers.settled_s if self._profile.has_timer else QUIET_S
        if usual.is_polling:
            return QUIET_S
        # On a starved host, a timer takes next to no time on the run's clock. Then only the missing requests show it.
        lacks_requests = not self._is_tested and not self._step_log.counts >= usual.requests
        if usual.pause_s > TIMER_S or lacks_requests:
            return timers.settled_s

        # Before a fault, it is enough that the operator has sent all requests of the references.
        is_before_fault = self._experiment.has_faults and not self._is_tested and not self._scenario.has_ended
        if is_before_fault:
            return usual.pause_s + POLL_S / 2
        return QUIET_S

    @property
    def _is_pod_warming_up(self) -> bool:
        """Whether a pod is about to become ready. A user's scenario says by itself what it waits for."""
        if not self._experiment.is_derived or self._waited_s > self._settings.patience_s:
            return False
        is_due = self._operator.has_timer_within(self._settings.patience_s)
        return is_due and is_warming_up(self._recorder.read_recorded())

    async def _may_go_on(self, expectation: Expectation, assessment: Assessment) -> bool:
        """Decides what the state of an idle operator means. Returns False to wait for longer, or fails the run."""
        operator, violations = self._operator, assessment.violations
        if not violations:
            retry = self._find_pending_retry() if expectation.awaits_retries else ""
            if retry and self._waited_s > self._settings.patience_s:
                raise _RunFailedError(Ending.NEVER_IDLE, retry)
            return not retry

        has_settled = operator.idle_s >= self._timers.late_s and not self._is_pod_warming_up
        is_out_of_patience = self.find_time_left_s(max(self.patience_s, self._timers.settled_s)) < 0
        if not self._is_tested:
            # No trial is to blame. But if an object is missing, a trial would test something else than was planned.
            is_incomplete = any(difference.kind == "missing" for difference in violations)
            if not (is_incomplete and self._experiment.trials):
                return has_settled or is_out_of_patience
        elif (
            all(difference.kind == "recreated" for difference in violations)
            or expectation.is_irreversible
            and has_settled
        ):
            raise _RunFailedError(Ending.WRONG_STATE)

        await self._note_lateness()
        if not is_out_of_patience:
            return False
        self._is_late = True
        if self._is_looping and not operator.idle_criteria.may_poll:
            raise _RunFailedError(Ending.NEVER_IDLE, self._describe_activity())
        raise _RunFailedError(Ending.WRONG_STATE)

    async def _wait_for_operator_alone(self) -> None:
        operator = self._operator
        busy_s = operator.now_s
        while min(operator.unchanged_s, operator.now_s - busy_s) < self._timers.settled_s and self._waited_s < SLEEP_S:
            await self._sample()
            if operator.is_busy:
                busy_s = operator.now_s

    async def _wait_for_timers(self, hold_s: float) -> None:
        """Waits until nothing has changed for `hold_s`, and learns after which pauses the operator goes on."""
        operator = self._operator
        change_pauses_s: list[float] = []
        request_pauses_s: list[float] = []
        while True:
            changes, requests = operator.changes, self._step_log.counts.total()
            unchanged_s = operator.unchanged_s
            await self._sample()
            if operator.changes != changes:
                if self._waited_s > self._settings.patience_s + hold_s:
                    raise _RunFailedError(Ending.NEVER_IDLE, self._describe_activity())
                change_pauses_s.append(unchanged_s)
            elif self._step_log.counts.total() != requests and self._step_log.last_pause_s > SETTLED_S:
                request_pauses_s.append(self._step_log.last_pause_s)

            # Requests that come back are a periodic resync, for which no step needs to wait.
            is_periodic = len(request_pauses_s) >= POLLING_ROUNDS or operator.unchanged_s > POLLING_ROUNDS * hold_s
            may_come_back = bool(request_pauses_s) and operator.quiet_s < max(request_pauses_s) + SETTLED_S
            if operator.unchanged_s >= hold_s and (is_periodic or not may_come_back):
                break
        # A loop of reads or of failing writes changes nothing, and passes for polling at other checkpoints.
        if operator.is_looping(2 * LOOP_RATE):
            raise _RunFailedError(Ending.HOT_LOOP, self._describe_activity())
        self._learn_pause(max(change_pauses_s, default=0.0))
        # The operator's timers run in real time. The clock of a starved run would show too short a pause for other runs.
        if not is_periodic and self._real_pause_s > SETTLED_S:
            self._learn_pause(self._real_pause_s)

    async def _assess(self, expectation: Expectation) -> Assessment:
        """Compares the present state with the expected one. Nothing is computed again unless an object has changed."""
        if expectation.assess is None:
            return Assessment()
        # The requests do not show each change: the removal of the last finalizer returns no new resourceVersion.
        if self._assessed is not None and self._assessed[0] == self._recorder.writes:
            return self._assessed[1]
        assessment = expectation.assess(self._checkpoints, await self._recorder.read())
        violations, warnings = [], list(assessment.warnings)
        for difference in assessment.violations:
            tolerated_creates = self._tolerated_creates.get(difference.name, -inf)
            if difference.kind == "recreated" and difference.extra_creates <= tolerated_creates:
                continue
            is_by_chance = self._is_tested and difference.key in self._chance_keys
            if is_by_chance and self._settings.tolerances.apply(ALSO_WITHOUT_FAULT):
                warnings.append(Tolerated(difference, ALSO_WITHOUT_FAULT))
            else:
                violations.append(difference)
        assessment = assessment._replace(violations=violations, warnings=warnings)
        self._assessed = (self._recorder.writes, assessment)
        return assessment

    # ---- for the scenario (scenario.Director) ----

    @property
    def patience_s(self) -> float:
        patience_s = self._timers.scale(self._settings.patience_s)
        if self._experiment.is_reference:
            # A short patience suits an operator that retries soon, and says nothing about how long its work takes.
            return max(patience_s, START_S)
        return patience_s

    async def has_webhooks(self) -> bool:
        return await self._operator.pod.serves_webhooks()

    def find_time_left_s(self, timeout_s: float) -> float:
        return timeout_s + self._profile.step_s - self._waited_s

    def wake(self) -> None:
        self._woken.set()

    async def restart_operator(self) -> None:
        await self._operator.kill()
        await self._operator.start()

    async def before_call(self, effect: Effect) -> None:
        operator, injection = self._operator, self._trials.current
        if effect & (Effect.WAITS | Effect.WRITES):
            self._waiting_since_s = operator.now_s
        # After a fault at a step, a read waits for the operator: the scenario may rely on its being fast.
        if Effect.READS in effect and injection.has_begun and injection.is_at_step:
            while (injection.is_lasting or operator.idle_s < QUIET_S) and self._waited_s < self.patience_s:
                await unpatched.sleep(POLL_S)

    async def before_step(self, number: int) -> None:
        self._real_activity_s = monotonic()
        self._tracker.step = number
        self._recorder.mark_step()
        compared_s = None if self._checkpoints[-1].is_skipped else self._step_log.began_s
        await self._trials.begin_step(number, compared_s)

    # ---- the recording ----

    def _find_pending_retry(self) -> str:
        """Returns what the operator has failed to do, and will retry; "" if nothing shows. A backoff looks like idleness."""
        if rejected := self._operator.find_rejected_write():
            return f"the operator keeps sending a write that the server rejects: {rejected}"
        return find_failing_handler(self._recorder.read_recorded())

    def _describe_activity(self) -> str:
        """Says what the operator does instead of becoming idle."""
        operator = self._operator
        if len(operator.exit_codes) > 1:
            return "the operator keeps exiting"
        if not operator.has_connected:
            return "the operator sends no request after its restart"
        if problem := operator.describe_unready() or self._find_pending_retry():
            return problem
        return f"the operator keeps sending: {self._step_log.find_frequent_request()}"

    async def _record_checkpoint(self, assessment: Assessment | None) -> Checkpoint:
        await self._recorder.read()
        checkpoint = self._build_checkpoint(assessment)
        if not self._experiment.is_reference:
            return checkpoint
        return checkpoint._replace(pending_pods=await diagnose_pending_pods(self._cluster.backend, checkpoint.state))

    def _build_checkpoint(self, assessment: Assessment | None) -> Checkpoint:
        operator, log = self._operator, self._step_log
        log.update(0.0)
        return Checkpoint(
            number=self._checkpoint_number,
            state=self._recorder.read_recorded(),
            assessment=assessment or Assessment(),
            is_skipped=assessment is None,
            is_tested=self._is_tested,
            activity=Activity(log.counts, log.pause_s, is_polling=operator.quiet_s < operator.idle_s),
            requests=list(log.requests),
            rejected=log.list_rejected_writes(),
            watched=operator.watched,
            pending_pods={},
        )

    async def _record_failure(self, ending: Ending, error: str) -> Recording:
        checkpoint = await self._record_checkpoint(await self._assess(self._find_expectation()))
        return self._build_recording(ending, error, [*self._checkpoints, checkpoint])

    def _build_recording(self, ending: Ending, error: str, checkpoints: list[Checkpoint]) -> Recording:
        operator, scenario = self._operator, self._scenario
        return Recording(
            experiment=self._experiment,
            ending=ending,
            error=checkpoints[-1].state.redact(error),
            checkpoints=checkpoints,
            trials=[injection.build_record() for injection in self._trials.armed],
            exits=list(self._exits),
            is_late=self._is_late,
            is_conclusive=self._is_patient,
            has_ended_midway=not scenario.has_ended or scenario.error is not None,
            has_exec_handlers=self._cluster.has_exec_handlers,
            trace=Trace(
                list(operator.requests), operator.is_operator, list(scenario.steps), self._tracker.observations
            ),
            requests=list(operator.own_requests),
            log=operator.read_whole_log(),
            profile=Profile(
                watched=self._watched_at_start,
                requests=len(operator.own_requests),
                duration_s=operator.now_s,
                step_s=self._longest_step_s,
                pause_s=self._timers.pause_s,
            ),
            duration_s=monotonic() - self._began_s,
            exception=scenario.error,
            assumptions=self._cluster.backend.read_assumptions(),
        )

    def _save_artifacts(self, recording: Recording, *, is_cancelled: bool = False) -> None:
        """Saves the run once for each of its trials, so that the directory of an id has all of that id's runs."""
        artifacts = self._settings.artifacts
        if not artifacts.is_enabled:
            return
        states = {f"step-{checkpoint.number}": checkpoint.state for checkpoint in recording.checkpoints[:-1]}
        states["end"] = recording.last.state
        trials = recording.experiment.trials[: len(recording.trials)]
        for run in [summarize(recording, trial.planned) for trial in trials] or [summarize(recording)]:
            saved = run._replace(verdict="not checked", remark="the run was cancelled") if is_cancelled else run
            artifacts.save(saved, recording.experiment.role, recording.log, states)

    async def _raise(self, error_type: type[ExplorationError], message: str, *, is_about_pod: bool = False) -> NoReturn:
        """Raises an error with the operator's requests and its log. What its pod lacks may explain an error at the start."""
        recording = await self._record_failure(Ending.SCENARIO_FAILED, message)
        self._save_artifacts(recording)
        message = describe_recording(message, recording)
        if self._operator.pod.limitations and (is_about_pod or not self._scenario.steps):
            message += f"\n\n{self._operator.pod.limitations}"
        raise error_type(message)
