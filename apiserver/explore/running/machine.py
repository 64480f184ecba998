"""The state machine that controls one run. It takes an observation (a `RunSample`), and returns the next actions.

It does no I/O and reads no clock, so the same samples always lead to the same actions, and a test can replay a run of
minutes in milliseconds. driver.py takes the samples and executes the actions.

    STARTING ──▶ IN_STEP ──▶ (HOLDING or WATCHING_TIMERS) ──▶ AT_CHECKPOINT ──▶ ENDED
                    ▲                                             │
                    └───────────────── TakeStep ──────────────────┘

A failure ends the run in any phase. waiting.py has the rules for how long each phase lasts.
"""

from __future__ import annotations

from enum import Enum, auto

from apiserver.explore.comparing.assessment import Assessment
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.planning.points import Trace
from apiserver.explore.reporting.denials import find_denied_list, list_written_custom_resources
from apiserver.explore.running import waiting
from apiserver.explore.running.checkpoints import Checkpoints
from apiserver.explore.running.durations import START_S
from apiserver.explore.running.experiment import (
    Checkpoint,
    Ending,
    Exit,
    Experiment,
    Profile,
    Recording,
    TrialRecord,
    Wait,
)
from apiserver.explore.running.messages import (
    Abort,
    Action,
    DiagnosePods,
    End,
    Inspect,
    PublishInterim,
    RunSample,
    Sleep,
    StartOperator,
    StartScenario,
    TakeStep,
)
from apiserver.explore.running.pods import list_pending_pods
from apiserver.explore.running.situation import Conditions, Situation
from apiserver.explore.running.step_log import StepLog
from apiserver.testing.operator.durations import BACKOFF_S, POLL_S, QUIET_S, SETTLED_S, SLEEP_S
from apiserver.testing.operator.idleness import LOOP_RATE, POLLING_ROUNDS, ClientState, find_frequent_request

SLOW_POLL_S = 0.2
"""The sampling interval of a run that waits for a timer. Dozens may do so at once, beside the active ones."""
ASSUMED_WEBHOOKS_S = 3.0
"""Without a Deployment, how long after the operator's first request a user's scenario waits for webhooks.

They may be another server's, which the scenario is about to route. controller-runtime serves its own before it watches.
"""


class Phase(Enum):
    """What a run is waiting for."""

    STARTING = auto()
    """The run waits for the operator to open its watches, and for the operator's webhooks to respond."""
    IN_STEP = auto()
    """The run waits for the scenario to pause before its next step, or to end."""
    HOLDING = auto()
    """The run stays at a checkpoint until `Expectation.hold_s` has passed."""
    WATCHING_TIMERS = auto()
    """The run waits to see whether the operator has slow timers or loops."""
    AT_CHECKPOINT = auto()
    """The run waits for the operator to be idle, and for the state to be right."""
    ENDED = auto()


class _RunFailedError(Exception):
    """Ends a run from within any of its phases."""

    def __init__(self, ending: Ending, message: str = "") -> None:
        super().__init__(message)
        self.ending = ending


class _CannotRunError(Exception):
    """Aborts a run from within any of its phases. `Abort` documents the arguments."""

    def __init__(self, message: str, *, may_be_interference: bool = False, may_be_due_to_pod: bool = False) -> None:
        super().__init__(message)
        self.may_be_interference = may_be_interference
        self.may_be_due_to_pod = may_be_due_to_pod


class RunMachine:
    """The state machine of one run. Execute the actions of `start`, and then those of `on_sample` after each `Sleep`.

    The recordings that it returns lack what no decision of a run needs, such as the operator's log. `add_details` adds that.

    Attributes:
        situation: The current state of the run, such as its requests, its faults and its timeout.
        phase: What it is waiting for.
    """

    def __init__(self, experiment: Experiment, conditions: Conditions) -> None:
        self.situation = Situation(experiment, conditions)
        self.phase = Phase.STARTING
        self._checkpoints = Checkpoints(self.situation)
        self._actions: list[Action] = []  # those for the present sample
        self._timer_watch: waiting.TimerWatch | None = None
        self._watched_at_start: frozenset[str] = frozenset()
        self._unconnected_s = 0.0  # the last sample at which the starting operator had sent no request
        self._busy_s = 0.0  # the last sample at which it needed a CPU, or the arrival at the checkpoint
        self._changes_before_step = -1
        self._exits: list[Exit] = []
        self._was_late = False
        self._has_interim = False

    def start(self) -> list[Action]:
        """Returns the first actions."""
        arming = self.situation.trials.arm_for_step(0, compared_s=None)
        return [*arming, StartOperator(), Sleep(POLL_S, is_busy=True, is_waiting=False)]

    def on_sample(self, sample: RunSample) -> list[Action]:
        """Takes the next sample, and returns what to do until the one after it."""
        assert self.phase is not Phase.ENDED
        self._actions = []
        self.situation.add(sample)
        try:
            self._follow_fault()
            self._check_operator()
            while self._advance():
                pass
        except _RunFailedError as failure:
            self._actions.append(End(self._fail(failure.ending, str(failure))))
        except _CannotRunError as error:
            recording = self._fail(Ending.SCENARIO_FAILED, str(error))
            may_be_due_to_pod = error.may_be_due_to_pod or not sample.scenario.steps
            self._actions.append(Abort(recording, error.may_be_interference, may_be_due_to_pod))
        if not self._actions or not isinstance(self._actions[-1], End | Abort):
            self._actions.append(self._choose_sleep())
        return self._actions

    def cut_off(self, state: EndState) -> Recording:
        """Returns the recording of a run that is cancelled in this state."""
        checkpoint = self._checkpoints.build(Assessment())._replace(state=state)
        return self._build_recording(Ending.FINISHED, "", [*self._checkpoints.passed, checkpoint])

    def _choose_sleep(self) -> Sleep:
        run = self.situation
        has_connected = run.sample.client.has_connected
        is_starting = not has_connected and run.operator.unchanged_s < SETTLED_S
        is_busy = run.operator.is_busy or is_starting
        is_waiting = has_connected and run.waited_s > run.experiment.profile.step_s + run.timers.late_s
        return Sleep(SLOW_POLL_S if is_waiting and not is_busy else POLL_S, is_busy, is_waiting)

    # ---- what holds in every phase ----

    def _follow_fault(self) -> None:
        """Begins a fault once its request has arrived, and ends a lasting fault once nothing makes progress any more."""
        run, fault = self.situation, self.situation.trials.current
        if fault is None:
            return
        if fault.awaited_point is not None and fault.position in run.sample.triggered:
            self._actions.append(fault.begin(run.now_s))
            run.restart_timeout()
            if fault.kind == "kill":
                run.note_change()
        if not fault.has_begun:
            return

        # The patience begins when the operator runs again.
        if not fault.is_lasting:
            if not run.judgment.is_ready and run.now_s - fault.ended_s < START_S:
                run.restart_timeout()
            return
        run.restart_timeout()
        run.step_log.requests_during_fault = len(run.step_log.requests)
        if run.scenario.is_paused:
            fault.could_span = True
        if waiting.should_end_fault(run, has_step_written=run.operator.changes != self._changes_before_step):
            self._actions.append(fault.end(run.now_s))
            run.note_change()

    def _check_operator(self) -> None:
        """Fails the run if the operator has exited, is in a hot loop, or can do nothing at all."""
        run = self.situation
        for code in run.sample.client.exit_codes:
            self._handle_exit(code)
        if run.step_log.is_hot(run.experiment, run.expectation.usual):
            raise _RunFailedError(Ending.HOT_LOOP, self._describe_activity())
        if run.experiment.is_reference and run.now_s - run.step_log.began_s > BACKOFF_S:
            self._check_permission_to_list()

    def _handle_exit(self, code: int) -> None:
        """Records an exit of the operator in a run with faults, where the operator is restarted. Any other exit ends the run."""
        run = self.situation
        is_alone = run.conditions.is_alone
        if run.experiment.has_faults and (run.is_tested or run.scenario.steps or is_alone):
            self._exits.append(Exit(code, run.is_tested))
            if run.is_tested:
                run.trials.takes_further = False
            return
        if run.scenario.steps:
            raise _RunFailedError(Ending.EXITED, f"the operator exits with code {code}")
        # At its start, an operator takes its ports and lock files, which another run may hold.
        when = "without a fault" if run.own_requests else "before its first request"
        raise _CannotRunError(f"the operator exited with code {code} {when}", may_be_interference=not is_alone)

    def _check_permission_to_list(self) -> None:
        run, experiment = self.situation, self.situation.experiment
        if not any(request.denial for request in run.own_requests):
            return
        own_kinds = experiment.own_kinds if experiment.is_derived else list_written_custom_resources(run.requests)
        if missing := find_denied_list(run.own_requests, own_kinds):
            raise _CannotRunError(f"the operator may not list its own kind: {missing}")

    def _note_lateness(self) -> None:
        """Marks the run as late if the operator has been idle for so long that it must be waiting for a retry timer.

        A run that does not wait for timers then fails. Any other run tells the scheduler how it would end if it failed
        now.
        """
        run = self.situation
        if self._has_interim or not waiting.is_late(run):
            return
        self._was_late = True
        run.trials.takes_further = False  # otherwise one run could wait for a timer in each step
        if not run.is_patient:
            raise _RunFailedError(Ending.WRONG_STATE)
        self._has_interim = True
        checkpoints = [*self._checkpoints.passed, self._checkpoints.build(self._checkpoints.assess())]
        self._actions.append(PublishInterim(self._build_recording(Ending.WRONG_STATE, "", checkpoints)))

    # ---- the phases: each returns True if the next one can use the same sample ----

    def _advance(self) -> bool:
        match self.phase:
            case Phase.STARTING:
                return self._await_start()
            case Phase.IN_STEP:
                return self._await_scenario()
            case Phase.HOLDING:
                return self._hold()
            case Phase.WATCHING_TIMERS:
                return self._watch_timers()
            case Phase.AT_CHECKPOINT:
                return self._await_checkpoint()
            case Phase.ENDED:
                return False

    def _await_start(self) -> bool:
        run, client = self.situation, self.situation.sample.client
        may_skip_webhooks = not run.conditions.has_deployment and not run.experiment.is_derived
        if not client.has_connected:
            self._unconnected_s = run.now_s
        elif may_skip_webhooks and run.now_s - self._unconnected_s > ASSUMED_WEBHOOKS_S:
            run.unawaited_start = client.starts

        if not waiting.has_started(run):
            if run.waited_s <= waiting.find_max_start_s(run):
                return False
            if run.experiment.is_reference and (problem := self._describe_unready()):
                raise _CannotRunError(problem)
        self._watched_at_start = client.watched
        run.step_log.forget_pauses()  # other runs wait for the watches, and not for the pauses before them
        self._actions.append(StartScenario())
        self.phase = Phase.IN_STEP
        return False

    def _await_scenario(self) -> bool:
        run, scenario = self.situation, self.situation.scenario
        if scenario.error:
            if run.experiment.is_reference:
                self._check_reference()
            ending = Ending.STEP_REJECTED if scenario.has_step_failed else Ending.SCENARIO_FAILED
            raise _RunFailedError(ending, scenario.error)
        if scenario.is_paused or scenario.has_ended:
            self._arrive_at_checkpoint()
            return True

        if not scenario.is_in_call and run.operator.unchanged_s > run.patience_s + START_S:
            raise _RunFailedError(Ending.SCENARIO_FAILED, "TimeoutError: the scenario does not finish")
        if run.experiment.is_reference:
            # The scenario is waiting, so the operator has not finished, however idle it seems.
            idle_s = max(run.operator.quiet_s, run.judgment.idle_s)
            run.learn_pause(min(idle_s, run.now_s - run.step_log.began_s))
        self._note_lateness()
        return False

    def _arrive_at_checkpoint(self) -> None:
        run = self.situation
        expectation = run.expectation
        run.restart_timeout()
        self._checkpoints.forget_assessment()
        self._busy_s = run.now_s
        if expectation.wait is Wait.TIMERS:
            self._timer_watch = waiting.TimerWatch(run, expectation.hold_s)
            self.phase = Phase.WATCHING_TIMERS
        elif expectation.hold_s:
            self.phase = Phase.HOLDING
        else:
            self.phase = Phase.AT_CHECKPOINT

    def _hold(self) -> bool:
        run = self.situation
        if run.waited_s < run.expectation.hold_s:
            return False
        run.restart_timeout()
        self.phase = Phase.AT_CHECKPOINT
        return True

    def _watch_timers(self) -> bool:
        run, watch = self.situation, self._timer_watch
        assert watch is not None
        has_changed = watch.update()
        if has_changed and run.waited_s > run.conditions.patience_s + run.expectation.hold_s:
            raise _RunFailedError(Ending.NEVER_IDLE, self._describe_activity())
        if not watch.is_over:
            return False

        # A loop of reads or of failing writes changes nothing, and passes for polling at other checkpoints.
        if run.is_looping(2 * LOOP_RATE):
            raise _RunFailedError(Ending.HOT_LOOP, self._describe_activity())
        run.learn_pause(watch.longest_change_pause_s)
        # The operator's timers run in real time. The clock of a starved run would show too short a pause for other runs.
        if not watch.is_periodic and run.real_pause_s > SETTLED_S:
            run.learn_pause(run.real_pause_s)
        self.phase = Phase.AT_CHECKPOINT
        return True

    def _await_checkpoint(self) -> bool:
        run = self.situation
        scenario, operator, expectation = run.scenario, run.operator, run.expectation
        if expectation.wait is Wait.NONE or run.trials.is_early(len(scenario.steps) + 1):
            return self._pass_checkpoint(None)

        if expectation.wait is Wait.OPERATOR:
            if operator.is_busy:
                self._busy_s = run.now_s
            resting_s = min(operator.unchanged_s, run.now_s - self._busy_s)
            if resting_s < run.timers.settled_s and run.waited_s < SLEEP_S:
                return False
            return self._pass_checkpoint(Assessment())

        if run.trials.is_spanned(scenario) and (run.judgment.idle_s >= QUIET_S or operator.repeats >= POLLING_ROUNDS):
            return self._pass_checkpoint(None)
        if waiting.is_idle(run, expectation):
            assessment = self._checkpoints.assess()
            if self._may_go_on(assessment):
                return self._pass_checkpoint(assessment)
        elif waiting.is_users_reference(run) and scenario.is_paused and run.waited_s > START_S:
            # The operator may need the next step, or the scenario may be blocking it.
            return self._pass_checkpoint(None)
        elif run.waited_s > waiting.find_max_busy_s(run):
            raise _RunFailedError(Ending.NEVER_IDLE, self._describe_activity())
        return False

    def _may_go_on(self, assessment: Assessment) -> bool:
        """Returns whether the run may pass its checkpoint, now that the operator is idle and the state has been compared.

        False means that the run keeps waiting. If waiting cannot help any more, this fails the run.
        """
        run, violations = self.situation, assessment.violations
        expectation, timers = run.expectation, run.timers

        # A backoff looks like idleness. Without an expected state, nothing else shows that work is left.
        if not violations:
            is_end_of_reference = run.experiment.is_reference and run.scenario.has_ended
            if (expectation.awaits_retries or is_end_of_reference) and waiting.is_held_up(run):
                return False
            failing_work = waiting.find_failing_work(run) if expectation.awaits_retries else ""
            if failing_work and run.waited_s > run.conditions.patience_s:
                raise _RunFailedError(Ending.NEVER_IDLE, failing_work)
            return not failing_work

        has_settled = run.judgment.idle_s >= timers.late_s and not waiting.is_pod_warming_up(run)
        is_out_of_patience = run.find_time_left_s(max(run.patience_s, timers.settled_s)) < 0
        if not run.is_tested:
            # No trial is to blame. But if an object is missing, a trial would test something else than was planned.
            is_incomplete = any(difference.kind == "missing" for difference in violations)
            if not (is_incomplete and run.experiment.trials):
                return is_out_of_patience or (has_settled and not waiting.is_held_up(run))
        else:
            # No patience helps if no later write can repair the violations.
            are_recreated = all(difference.kind == "recreated" for difference in violations)
            if are_recreated or (expectation.is_irreversible and has_settled):
                raise _RunFailedError(Ending.WRONG_STATE)

        self._note_lateness()
        if not is_out_of_patience:
            return False
        self._was_late = True
        if run.judgment.state is ClientState.LOOPING and not run.criteria.may_poll:
            raise _RunFailedError(Ending.NEVER_IDLE, self._describe_activity())
        raise _RunFailedError(Ending.WRONG_STATE)

    def _pass_checkpoint(self, assessment: Assessment | None) -> bool:
        """Records the present checkpoint, and goes on. The assessment is None if nothing was compared."""
        run, experiment = self.situation, self.situation.experiment
        if experiment.is_reference:
            self._check_permission_to_list()
        checkpoint = self._checkpoints.build(assessment)
        self._diagnose_pods(checkpoint)
        self._checkpoints.add(checkpoint)
        if checkpoint.assessment.warnings and run.is_tested:
            run.trials.takes_further = False
        if self._has_interim:
            self._has_interim = False
            self._actions.append(PublishInterim(None))
        run.step_log = StepLog(run.operator)
        run.restart_timeout()

        step = len(run.scenario.steps) + 1
        if run.scenario.has_ended:
            return self._go_on_after_scenario()
        if checkpoint.assessment.has_missed_steps:
            self._finish(Ending.DIVERGED)
        elif checkpoint.number == experiment.last_checkpoint or run.trials.is_dropped_check(step):
            self._finish(Ending.FINISHED)
        else:
            self._take_step(step, is_compared=not checkpoint.is_skipped)
        return False

    def _take_step(self, step: int, *, is_compared: bool) -> None:
        run = self.situation
        self._actions += run.trials.arm_for_step(step, compared_s=run.now_s if is_compared else None)
        current = run.trials.current
        if current is not None and current.first_step == step:
            self._actions.append(current.begin(run.now_s))
        run.note_change()
        self._changes_before_step = run.operator.changes
        self._actions.append(TakeStep(step))
        self.phase = Phase.IN_STEP

    def _go_on_after_scenario(self) -> bool:
        run, experiment = self.situation, self.situation.experiment

        # The fault "stale-restart" begins only now, and must lead to the last state again.
        for armed in run.trials.armed:
            is_due = armed.kind == "stale-restart" and not armed.has_begun and armed.position in run.sample.triggered
            if is_due and run.trials.takes_further and not run.is_past_the_end:
                run.trials.current = armed
                self._actions.append(armed.begin(run.now_s))
                run.note_change()
                self._arrive_at_checkpoint()
                return False

        if experiment.afterward is not None and not run.is_past_the_end:
            run.is_past_the_end = True
            self._arrive_at_checkpoint()
            return True
        if experiment.is_reference:
            self._check_reference()
        if experiment.inspect is not None:
            self._actions.append(Inspect())
        self._finish(Ending.FINISHED)
        return False

    def _check_reference(self) -> None:
        """Fails a reference in which webhooks have never responded, or a fault of the scenario has hit nothing."""
        run, sample = self.situation, self.situation.sample
        if not run.conditions.has_deployment and (problem := sample.webhook_problem):
            if sample.scenario.error:
                problem += f"; the scenario fails: {sample.scenario.error}"
            raise _CannotRunError(problem, may_be_due_to_pod=True)
        if sample.unused_fault and not sample.scenario.error:
            raise _RunFailedError(Ending.SCENARIO_FAILED, sample.unused_fault)

    # ---- the end ----

    def _finish(self, ending: Ending) -> None:
        self.phase = Phase.ENDED
        self._actions.append(End(self._build_recording(ending, "", self._checkpoints.passed)))

    def _fail(self, ending: Ending, error: str) -> Recording:
        self.phase = Phase.ENDED
        checkpoint = self._checkpoints.build(self._checkpoints.assess())
        self._diagnose_pods(checkpoint)
        return self._build_recording(ending, error, [*self._checkpoints.passed, checkpoint])

    def _diagnose_pods(self, checkpoint: Checkpoint) -> None:
        if self.situation.experiment.is_reference and list_pending_pods(checkpoint.state):
            self._actions.append(DiagnosePods(len(self._checkpoints.passed)))

    def _describe_unready(self) -> str:
        """Returns a sentence on why the operator does not become ready; "" if it has connected and its webhooks respond."""
        run = self.situation
        if not run.sample.client.has_connected:
            problem = f"the operator sent no request within {run.now_s:.0f} s"
            if run.conditions.has_deployment:  # the driver adds which credentials its pod has
                return problem
            return (
                problem + "; it must use the kubeconfig that is named by $KUBECONFIG, or by {kubeconfig} in its command"
            )
        return run.sample.webhook_problem

    def _describe_activity(self) -> str:
        """Says what the operator does instead of becoming idle."""
        run = self.situation
        if len(run.exit_codes) > 1:
            return "the operator keeps exiting"
        if not run.sample.client.has_connected:
            return "the operator sends no request after its restart"
        if problem := run.sample.webhook_problem or waiting.find_failing_work(run):
            return problem
        return f"the operator keeps sending: {find_frequent_request(run.step_log.requests)}"

    def _build_recording(self, ending: Ending, error: str, checkpoints: list[Checkpoint]) -> Recording:
        run, scenario = self.situation, self.situation.scenario
        return Recording(
            experiment=run.experiment,
            ending=ending,
            error=checkpoints[-1].state.redact(error),
            checkpoints=checkpoints,
            trials=[TrialRecord(armed.has_begun, "", None, armed.could_span) for armed in run.trials.armed],
            exits=list(self._exits),
            is_late=self._was_late,
            is_conclusive=run.is_patient,
            has_ended_midway=not scenario.has_ended or bool(scenario.error),
            has_exec_handlers=False,
            trace=Trace(list(run.requests), run.sample.client.is_own, list(scenario.steps), {}),
            requests=list(run.own_requests),
            log=(),
            profile=Profile(
                watched=self._watched_at_start,
                requests=len(run.own_requests),
                duration_s=run.now_s,
                step_s=self._checkpoints.longest_step_s,
                pause_s=run.timers.pause_s,
            ),
            duration_s=run.sample.client.time_s,
            exception=None,
        )
