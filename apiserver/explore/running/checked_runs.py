"""The runs that are compared with the references: those with a fault, and the controls."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from math import inf
from typing import NamedTuple

from apiserver.explore.comparing.assessment import assess_step
from apiserver.explore.comparing.comparison import Comparison
from apiserver.explore.differences import Difference
from apiserver.explore.kopf import find_failing_handler
from apiserver.explore.planning.selection import REQUEST_ERRORS
from apiserver.explore.results import PlannedFault, Run, Step, Verdict
from apiserver.explore.running.baseline import Baseline
from apiserver.explore.running.durations import START_S, SUSPECT_SHARE
from apiserver.explore.running.runs import BaseRun, Subject
from apiserver.explore.running.states import Event, State
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES
from apiserver.testing.operator.durations import BACKOFF_S, POLL_S, QUIET_S, SETTLED_S, SLEEP_S
from apiserver.testing.operator.supervisor import POLLING_ROUNDS, Habits
from kvcluster.support.process.loop_thread import Effect
from kvcluster.support.timing import unpatched

HOT_REQUESTS = 500
"""A run is in a hot loop once its request count exceeds ten times that of a reference by this number.

Restarts and retries with a backoff stay far below it, and a loop without one reaches it within seconds.
"""
LOOP_RATE = 2.0
"""The requests per second of a slower loop, whose gaps look like idleness.

It is twice the rate of an operator that requeues every second, which is not a hot loop.
"""
VERDICTS: Mapping[State, Verdict] = {
    State.WRONG_STATE: "wrong state",
    State.EXTRA_WRITES: "extra creates or deletes",
    State.NEVER_IDLE: "never idle",
    State.SCENARIO_FAILED: "scenario failed",
}

Symptoms = frozenset[Hashable]
"""What is wrong, in a form that is equal in two runs: the keys of the differences, or else the verdict."""


class Outcome(NamedTuple):
    """The result of a checked run.

    Attributes:
        run: The run with its verdict.
        symptoms: What has failed.
        checkpoint: The checkpoint at which the run ended, or which it was heading for.
        age_s: Its duration, on its own clock.
        unfaulted: The differences that it had before its fault, by checkpoint.
    """

    run: Run
    symptoms: Symptoms
    checkpoint: int
    age_s: float
    unfaulted: Mapping[int, Symptoms]


def _find_keys(comparison: Comparison) -> Symptoms:
    return frozenset(difference.key for difference in (*comparison.differences, *comparison.recreated))


class CheckedRun(BaseRun[Outcome]):
    """The base class of the runs that are compared with the references."""

    def __init__(self, subject: Subject, baseline: Baseline, fault: PlannedFault | None) -> None:
        super().__init__(subject, fault, baseline.pace.pause_s)
        self.checkpoint = 0
        """The checkpoint at which the run is, or which it is heading for."""
        self._baseline = baseline
        self._excused_requests = 0
        self._compared: tuple[tuple[int, int], Comparison] | None = None
        self._unfaulted: dict[int, Symptoms] = {}

    def _find_habits(self) -> Habits:
        baseline, timers = self._baseline, self._timers
        if not baseline.is_polling[self.checkpoint]:
            # A faster clock closes the gaps between periodic requests, in which the operator would have been idle.
            return Habits(baseline.watched, may_poll=timers.rate > 1 and not self._is_looping)
        return Habits(baseline.watched, True, timers.settled_s if baseline.watched else timers.scale(SLEEP_S))

    async def _update(self) -> None:
        operator, end = self._operator, self._baseline.end
        # A port or a lock file is taken at the start. A later exit is the operator's own, and it is restarted.
        is_starting = not self._scenario.steps and not self._injection.has_begun
        if operator.exit_codes and is_starting and not self._seat.is_alone:
            await self._fail_for_exit()
        is_complete = self._scenario.has_ended and self._scenario.error is None
        self.checkpoint = end if is_complete else min(len(self._scenario.steps), end)
        operator.habits = self._find_habits()
        if (
            self._baseline.is_polling[self.checkpoint] or self._injection.is_lasting
        ):  # both cause any number of requests
            self._excused_requests = len(operator.own_requests)

    def find_time_left_s(self, timeout_s: float) -> float:
        return super().find_time_left_s(timeout_s) + self._baseline.pace.step_s

    @property
    def _min_idle_s(self) -> float:
        """The idleness after which a right state counts."""
        return QUIET_S

    @property
    def _is_idle(self) -> bool:
        return self._operator.idle_s >= self._min_idle_s

    @property
    def _is_looping(self) -> bool:
        return self._operator.is_looping(LOOP_RATE * self._timers.rate)

    async def _find_events(self) -> set[Event]:
        operator, state = self._operator, self.state
        if state is State.STARTING:
            is_overdue = self._waited_s > START_S + self._baseline.pace.duration_s
            return {Event.READY} if operator.is_ready or is_overdue else set()
        if len(operator.own_requests) - self._excused_requests > 10 * self._baseline.pace.requests + HOT_REQUESTS:
            return {Event.RESTLESS}
        if state is State.PLAYING:
            return set()
        if self._scenario.is_paused and not self._baseline.has_checkpoint_after(self._scenario.steps):
            return {Event.UNCHECKED}
        if not self._is_idle or self._injection.is_lasting:
            return {Event.RESTLESS} if self._waited_s > self._max_restless_s else set()
        comparison = await self._compare()
        is_over = self.find_time_left_s(self.patience_s) < 0
        is_looping = self._is_looping and not operator.habits.may_poll
        holds = {
            Event.RIGHT: not comparison.differences,
            Event.RECREATED: not comparison.differences and bool(comparison.recreated),
            Event.SETTLED: operator.idle_s >= self._timers.late_s,
            Event.OUT_OF_PATIENCE: is_over,
            Event.RESTLESS: is_over and is_looping and bool(comparison.differences),
        }
        return {event for event, is_true in holds.items() if is_true}

    @property
    def _max_restless_s(self) -> float:
        """An operator that works periodically gets one period more than the patience, to be judged while it is idle."""
        return self.patience_s + self._timers.scale(SLEEP_S) + self._baseline.pace.step_s

    async def _compare(self) -> Comparison:
        """Compares the present state with the expected one. Nothing is computed again unless an object has changed."""
        # The requests do not show each change: the removal of the last finalizer returns no new resourceVersion.
        moment = (self.checkpoint, self._recorder.writes)
        if self._compared is None or self._compared[0] != moment:
            state, expected = await self._read_state(), self._baseline.expected[self.checkpoint]
            comparison = expected.compare(state) if expected else Comparison([], [], [])
            steps = self._scenario.steps
            if expected and self._subject.is_derived and steps and steps[-1].title.startswith("delete"):
                may_be_unaware = self._has_hurried and self.checkpoint == self._baseline.end
                equivalent = self._baseline.expected[0] if may_be_unaware else None
                found = assess_step(expected, state, has_deleted_sample=True, equivalent=equivalent)
                comparison = Comparison(list(found.violations), [], [one.difference for one in found.warnings])
            self._compared = (moment, comparison)
        return self._compared[1]

    @property
    def _has_hurried(self) -> bool:
        """Whether a step has begun before the operator could react to the previous one."""
        return False

    async def _leave_checkpoint(self, events: set[Event]) -> None:
        # With a faster clock, a difference may come from libfaketime, and must not excuse one at normal speed.
        if Event.UNCHECKED not in events and not self._injection.has_begun and self._timers.rate == 1:
            self._unfaulted[self.checkpoint] = _find_keys(await self._compare())

    async def _build_outcome(self, verdict: Verdict, differences: list[Difference]) -> Outcome:
        error = ""
        if verdict == "scenario failed":
            error = self._describe_scenario_error()
        elif verdict == "never idle":
            error = self._describe_activity()
        run = self._report(await self._read_state(), verdict, differences, error)
        symptoms: Symptoms = frozenset([verdict] if error else (difference.key for difference in differences))
        return Outcome(run, symptoms, self.checkpoint, self._operator.now_s, self._unfaulted)

    async def _build_failure(self) -> Outcome:
        comparison = await self._compare()
        return await self._build_outcome(VERDICTS[self.state], [*comparison.differences, *comparison.recreated])

    def _describe_activity(self) -> str:
        if len(self._operator.exit_codes) > 1:
            return "the operator keeps exiting"
        if not self._operator.has_connected:
            return "the operator sends no request after its restart"
        return (
            self._operator.describe_unready() or f"the operator keeps sending: {self._operator.find_frequent_request()}"
        )


class FaultRun(CheckedRun):
    """A run with one fault.

    Args:
        spans: Whether a lasting fault continues when the next step is due. Otherwise it ends there, for a comparison.

    Attributes:
        could_span: Whether a step was due while the fault lasted.
        is_suspect: Whether the run is taking so long to recover that it will probably fail.
        interim: The run so far, while it waits in a wrong state. It is reported if the exploration is interrupted.
    """

    _fault: PlannedFault

    def __init__(self, subject: Subject, baseline: Baseline, fault: PlannedFault, *, spans: bool, role: str) -> None:
        super().__init__(subject, baseline, fault)
        self.role = role
        self.could_span = False
        self.is_suspect = False
        self.interim: Run | None = None
        self._spans = spans
        self._is_late = False
        self._faulted_s = self._fault_ended_s = inf
        self._changes_before_step = -1
        self._hurried_steps: list[int] = []
        self._transient: dict[Hashable, Difference] = {}

    async def _update(self) -> None:
        await super()._update()
        operator, injection = self._operator, self._injection
        if not injection.has_begun:
            return
        if injection.is_lasting or self._faulted_s == inf:
            self._faulted_s = min(self._faulted_s, operator.now_s)
            self._waiting_since_s = self._fault_ended_s = operator.now_s
        elif not operator.is_ready and operator.now_s - self._fault_ended_s < START_S:
            self._waiting_since_s = operator.now_s  # the patience begins when the operator is running again
        if injection.is_lasting:
            self.could_span |= self._scenario.is_paused
            if self._should_end_fault():
                await injection.end()
                operator.note_change()
        elif not self._awaits_retry:
            is_late = operator.idle_s >= QUIET_S and operator.unchanged_s >= self._timers.late_s
            usual_s = self._baseline.pace.step_s + QUIET_S
            self._is_late |= is_late
            self.is_suspect = self._waited_s > usual_s + self.patience_s * SUSPECT_SHARE
            is_waiting = is_late or self._waited_s > usual_s + self._timers.late_s
            await self._update_interim(is_waiting)
            self.is_waiting = is_waiting

    async def _update_interim(self, is_waiting: bool) -> None:
        differences = (await self._compare()).differences if is_waiting else []
        if not differences:
            self.interim = None
        elif (
            self.interim is None or self.interim.differences is not differences
        ) and self._injection.find_miss() is None:
            run = self._report(await self._read_state(), "unconfirmed", differences)
            remark = "the exploration ended before the patience was over, so a retry timer might still have repaired it"
            self.interim = run._replace(hit=self._tracker.find_hit(run.requests), remark=remark)

    def _should_end_fault(self) -> bool:
        """Returns whether a lasting fault must end. An operator that retries because of it never becomes idle."""
        operator, scenario, timers = self._operator, self._scenario, self._timers
        lasting_s = operator.now_s - self._faulted_s
        if lasting_s > self._baseline.pace.duration_s + timers.scale(BACKOFF_S) and operator.has_connected:
            return True
        if lasting_s > START_S + self._baseline.pace.duration_s:
            return True
        if scenario.is_in_step and operator.changes == self._changes_before_step:
            return False  # a slow step has not written yet, so the operator would miss nothing
        if scenario.is_paused and self._spans:
            return False
        is_blocked = scenario.is_in_call or scenario.has_ended  # otherwise its next step may be a moment away
        return min(lasting_s, operator.idle_s) >= (
            timers.scale(self._injection.min_idle_s) if is_blocked else SETTLED_S
        )

    @property
    def _has_hurried(self) -> bool:
        return bool(self._hurried_steps)

    @property
    def _awaits_retry(self) -> bool:
        """Whether the state may be right only because the operator has not reacted to its failed request yet."""
        is_right = self._compared is not None and not self._compared[1].differences
        return self.state is State.RECOVERING and is_right and self._min_idle_s > QUIET_S and not self._is_idle

    @property
    def _min_idle_s(self) -> float:
        fault, requests = self._fault, self._operator.own_requests
        if not self._injection.has_begun:  # its request may be one of the last, and leave no trace in the state
            if isinstance(fault.at, Step) or fault.kind == "stale-restart":
                return QUIET_S
            last_chance = fault.at.step if fault.at.has_step else self._baseline.end
            return self._timers.settled_s if self.checkpoint == last_chance else QUIET_S
        # An Event that reports the error is no retry, and neither is the renewal of a Lease.
        latest = next((request for request in reversed(requests) if request.resource not in ROUTINE_RESOURCES), None)
        is_unanswered = fault.kind in REQUEST_ERRORS and latest is not None and bool(latest.faults)
        return self._timers.scale(BACKOFF_S) if is_unanswered else QUIET_S

    async def _find_events(self) -> set[Event]:
        events, injection, operator = await super()._find_events(), self._injection, self._operator
        if injection.has_begun:
            events.add(Event.FAULTED)
        if injection.is_lasting:
            events.add(Event.FAULT_LASTS)
        if self._scenario.is_paused:
            has_reacted = operator.idle_s >= QUIET_S or operator.repeats >= POLLING_ROUNDS
            is_spanned = self._spans and injection.is_lasting and has_reacted
            if is_spanned or injection.skips_checkpoint(len(self._scenario.steps) + 1):
                events.add(Event.UNCHECKED)
        return events

    async def _leave_checkpoint(self, events: set[Event]) -> None:
        await super()._leave_checkpoint(events)
        if Event.UNCHECKED in events:
            self._hurried_steps.append(len(self._scenario.steps) + 1)
        elif self._injection.has_begun:
            self._transient |= {difference.key: difference for difference in (await self._compare()).transient}
        if self._scenario.has_ended:
            await self._injection.after_scenario()

    async def before_step(self, number: int) -> None:
        await super().before_step(number)
        self._changes_before_step = self._operator.changes

    async def before_call(self, effect: Effect) -> None:
        """After a fault at a step, a read waits for the operator: the scenario may rely on its being fast."""
        await super().before_call(effect)
        if Effect.READS in effect and self._injection.has_begun and isinstance(self._fault.at, Step):
            while (self._injection.is_lasting or not self._is_idle) and self._waited_s < self.patience_s:
                await unpatched.sleep(POLL_S)

    async def _finish(self) -> Outcome:
        steps, miss = self._scenario.steps, self._injection.find_miss()
        if self.state in VERDICTS and self._injection.has_begun:
            miss = None  # the operator was killed, if not quite as planned, and must recover from that too
        if self.state is State.SCENARIO_FAILED and self._scenario.has_step_failed and len(steps) in self._hurried_steps:
            miss = f"step {len(steps)} cannot start before the operator has finished: {self._describe_scenario_error()}"
        if miss is not None:
            outcome = await self._build_outcome("not reached", [])
        elif self.state in VERDICTS:
            outcome = await self._build_failure()
        elif self._transient:
            outcome = await self._build_outcome("transient object", list(self._transient.values()))
        else:
            outcome = await self._build_outcome("recovered late" if self._is_late else "passed", [])
        state, remarks = self._states[next(reversed(self._states))], [miss] if miss else []
        if miss is None and self._spans and self._hurried_steps:
            remarks.append(f"the fault lasted until step {self._hurried_steps[-1]}")
        if miss is None and self.state in VERDICTS and find_failing_handler(state):
            remarks.append("kopf is still going to retry a handler, so a longer patience may let it recover")
        is_midway = self.state in VERDICTS and steps and (self._scenario.error or not self._scenario.has_ended)
        run = outcome.run._replace(
            step=steps[-1] if is_midway else None,
            hit=self._tracker.find_hit(self._operator.own_requests),
            remark=state.redact("; ".join(remarks)),
        )
        return outcome._replace(run=run)


class ControlRun(CheckedRun):
    """A run without a fault, which shows what differs from the references by chance, or after some time.

    It stays at one checkpoint until it is cancelled, so that it serves every run that fails there.

    Args:
        target: That checkpoint.
        is_long: Whether it stays even if the state is right.

    Attributes:
        observed: What was wrong when the operator was last idle at that checkpoint, and the run's age at that time.
    """

    role = "control"

    def __init__(self, subject: Subject, baseline: Baseline, target: int, *, is_long: bool) -> None:
        super().__init__(subject, baseline, None)
        self.target = target
        self.observed: tuple[Symptoms, float] = (frozenset(), 0.0)
        self._is_long = is_long

    async def _find_events(self) -> set[Event]:
        events = await super()._find_events()
        if self.checkpoint >= self.target:
            events.add(Event.HOLD)
        if self.state is State.HOLDING:
            self.is_waiting = True
            if Event.UNCHECKED in events or (Event.RIGHT in events and not self._is_long):
                events.add(Event.RELEASED)
            if self._is_idle:
                self._waiting_since_s = self._operator.now_s
                self.observed = (_find_keys(await self._compare()), self._operator.now_s)
        return events

    async def _finish(self) -> Outcome:
        if self.state in VERDICTS:
            return await self._build_failure()
        return (await self._build_outcome("passed", []))._replace(symptoms=self.observed[0])

    def _save_artifacts(self) -> None:
        if self._last_report is None and self._states:  # it was cancelled while it held
            self._report(self._states[next(reversed(self._states))], "passed")
        super()._save_artifacts()
