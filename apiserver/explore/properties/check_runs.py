"""The runs that execute checks.

The start of an operator costs more than most checks, and most checks end in the state of the sample. So a *series* executes
one check after another, for as long as that holds. It gives up on a goal as soon as the operator is idle. That is enough
for a pass. A check that has failed is repeated *alone*, with only its own steps and the whole patience.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Sequence
from typing import NamedTuple

from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import Difference
from apiserver.explore.properties.goals import SampleStates, Start, Target, has_stuck_pod
from apiserver.explore.properties.sample_runs import STEP_ERRORS, SampleRun
from apiserver.explore.properties.scripts import Goal, Script, Stage
from apiserver.explore.properties.wording import build_wait, complain, drop_consequences, format_steps
from apiserver.explore.results import FAILURES, Run, Verdict
from apiserver.explore.running.runs import Subject
from apiserver.testing.operator.durations import QUIET_S, SLEEP_S
from apiserver.testing.operator.writes import is_write
from kvcluster.support.timing.unpatched import monotonic

INCOMPLETE = "in this run, the sample did not reach the state that it has in the references"
LEASE_LOST = "leader election lost"
"""The error with which controller-runtime exits if it cannot renew its Lease within ten seconds of real time."""
OVERLOADED = "the operator has exited because it lost its leader election, probably on an overloaded host"
WITHIN_RUN = (Goal.UNCHANGED, Goal.UNDISTURBED, Goal.INTACT)
"""These goals hold until the operator reacts, so it must have been idle for as long as in a reference."""


class Task(NamedTuple):
    """A check that is ready to run, with the goal of its change."""

    script: Script
    target: Target | None = None


class Attempt(NamedTuple):
    """The result of one execution of a check.

    Attributes:
        run: The run with its verdict.
        symptoms: What has failed, in a form that is equal in two runs.
        contact: The evidence that the operator has tried to reach a simulated pod before the failure, if any.
        changed: If the goal of a change was missed, the state at that moment.
    """

    run: Run
    symptoms: frozenset[Hashable] = frozenset()
    contact: str = ""
    changed: EndState | None = None

    @property
    def has_failed(self) -> bool:
        return self.run.verdict in FAILURES


class Queue:
    """The checks that the series of one sample share. Several threads use it.

    Attributes:
        tasks: The checks that wait for a series.
        attempts: The results that the study has not seen yet.
        expects_more: Whether further checks will become ready, so that a series should wait for them.
    """

    def __init__(self) -> None:
        self.tasks: deque[Task] = deque()
        self.attempts: deque[tuple[Task, Attempt]] = deque()
        self.expects_more = False


class CheckRun(SampleRun[bool]):
    """Creates the sample, and executes checks. The results go to the queue.

    Args:
        task: The one check to execute; None to take them from the queue.
        is_patient: Whether the operator gets the whole patience for each goal.

    Attributes:
        is_series: Whether it takes its checks from the queue.
        has_begun: Whether it has created the sample.
    """

    def __init__(
        self,
        subject: Subject,
        judge: SampleStates,
        pause_s: float,
        watched: frozenset[str],
        queue: Queue,
        task: Task | None = None,
        *,
        is_patient: bool = False,
    ) -> None:
        super().__init__(subject, judge.sample, pause_s, watched)
        self.role = "confirmation" if is_patient else "checks"
        self.is_series = task is None
        self.has_begun = False
        self._judge = judge
        self._queue = queue
        self._task = task
        self._is_patient = is_patient
        self._noise: frozenset[Hashable] = frozenset()
        self._is_late = False
        self._check_request = 0  # the first of the present check

    async def _drive(self) -> bool:
        await self._start_up()
        await self._apply_companions()
        empty = await self._record("before")
        self._start, is_complete = Start(empty, empty), True
        if self._task is None or self._task.script.needs_sample:
            await self._apply([self.sample.obj])
            # Until its check begins, each run is a control: what differs now, differs by chance.
            noise = await self._reach(Goal.SAMPLE)
            if noise and any(difference.kind == "missing" for difference in noise):
                noise = await self._reach(Goal.SAMPLE, is_patient=True)
            is_complete = noise is not None and not any(difference.kind == "missing" for difference in noise)
            self._noise = frozenset(difference.key for difference in noise or ())
        self.has_begun = True
        task = self._task or await self._take_next()
        if task is not None and not is_complete:
            self._queue.attempts.append((task, await self._conclude(task, "not checked", INCOMPLETE)))
            return True
        while task is not None:
            self._start = Start(empty, await self._record("start"))
            self._queue.attempts.append((task, await self._attempt(task)))
            can_go_on = self._task is None and not self._find(Goal.SAMPLE, await self._recorder.read())
            task = await self._take_next() if can_go_on and self._operator.idle_s >= QUIET_S else None
        return True

    async def _take_next(self) -> Task | None:
        while True:
            expects_more = self._queue.expects_more
            try:
                return self._queue.tasks.popleft()
            except IndexError:
                if not expects_more or self._seat.is_alone:
                    return None
            await self._sample()

    async def _attempt(self, task: Task) -> Attempt:
        """Returns the first failure. A series executes the other stages too, since they may lead back to the sample."""
        failure: Attempt | None = None
        self._is_late, remark = False, ""
        self._began_s, self._check_request = monotonic(), len(self._operator.own_requests)
        for number, stage in enumerate(task.script.stages):
            if stage.goal is Goal.BESIDE:
                self._start = self._start._replace(state=await self._recorder.read())
            earlier_log = set(self._operator.read_last_lines())
            try:
                await self._take(stage.steps)
            except STEP_ERRORS as error:
                if number and stage.goal is Goal.SAMPLE and task.target:
                    remark = f"the server does not allow the change back: {error}"
                    break
                return failure or await self._conclude(task, "not checked", f"the server rejects a step: {error}")
            violations = await self._reach(stage.goal, task.target, is_patient=self._is_patient)
            if self._has_exited:
                if any(LEASE_LOST in line for line in self._operator.read_last_lines()):
                    return failure or await self._conclude(task, "not checked", OVERLOADED)
                return failure or await self._fail(task, number, None)
            if obstacle := await self._find_obstacle(stage, violations or ()):
                return failure or await self._conclude(task, "not checked", obstacle)
            if violations != []:
                contact = self._find_contact(await self._recorder.read(), earlier_log)
                failure = failure or (await self._fail(task, number, violations))._replace(contact=contact)
                if self._task is not None or violations is None:
                    break
        return failure or await self._conclude(task, "recovered late" if self._is_late else "passed", remark)

    @property
    def _unwatched(self) -> frozenset[str]:
        """The resources that the operator watches in the references, but not now."""
        return (self._watched or frozenset()) - self._operator.watched

    def _find(self, goal: Goal, state: EndState, target: Target | None = None) -> list[Difference]:
        violations = self._judge.assess(goal, state, self._start, target).violations
        return [violation for violation in violations if violation.key not in self._noise]

    async def _reach(
        self, goal: Goal, target: Target | None = None, *, is_patient: bool = False
    ) -> list[Difference] | None:
        """Waits until a goal is met, or missed. Returns the violations; None if the operator does not become idle."""
        operator, timers = self._operator, self._timers
        if (
            goal is Goal.BROKEN
        ):  # the cluster retries a pull for ever, so only the operator and the objects come to rest
            busy_s = operator.now_s
            while min(operator.unchanged_s, operator.now_s - busy_s) < timers.settled_s and self._waited_s < SLEEP_S:
                await self._sample()
                busy_s = operator.now_s if operator.is_busy else busy_s
            return []
        # A new process may wait for its predecessor to expire, as with kopf's peering.
        while goal is Goal.UNCHANGED and self._unwatched and self._waited_s < self.patience_s and not self._has_exited:
            await self._sample()
        min_idle_s = timers.settled_s if goal in (*WITHIN_RUN, Goal.HANDLED) else QUIET_S
        compared, violations = -1, list[Difference]()
        while True:
            if operator.idle_s >= min_idle_s:
                if compared != self._recorder.writes:
                    compared = self._recorder.writes
                    violations = self._find(goal, await self._recorder.read(), target)
                if not violations and (min_idle_s == QUIET_S or self._is_final(min_idle_s)):
                    return []
                if self._is_final(timers.late_s):
                    self._is_late |= is_patient
                    # No later write undoes that a restart has changed something.
                    if not is_patient or goal is Goal.UNCHANGED:
                        return violations
                if self._waited_s > self.patience_s + timers.settled_s and self._is_final(timers.settled_s):
                    return violations
            if self._is_restless:
                return None
            await self._sample()

    async def _find_obstacle(self, stage: Stage, violations: Sequence[Difference]) -> str:
        """Returns why the state after a stage says nothing about the property; "" if it does."""
        if stage.goal in (Goal.HANDLED, Goal.UNDISTURBED) and not any(map(is_write, self._step_requests)):
            return "the operator ignores the new object"
        if stage.goal is Goal.BROKEN:
            state = await self._recorder.read()
            if not self._judge.has_moved_others(state, self._start, self._noise):
                return "the spec that cannot work has no effect on another object, so there is nothing to recover from"
        if stage.goal is Goal.BESIDE and violations:
            is_rejected = any(is_write(request) and request.status in (403, 422) for request in self._step_requests)
            if is_rejected or has_stuck_pod(await self._recorder.read()):
                return "the two objects compete for something, such as a node port or the capacity of the nodes"
        if stage.goal is Goal.UNCHANGED and not violations and self._unwatched:
            return f"the restarted operator does not watch {', '.join(sorted(self._unwatched))}"
        if stage.goal in (Goal.SAMPLE, Goal.CHANGED) and (
            spec := next(filter(self._judge.is_in_spec, violations), None)
        ):
            return f"the sample itself ends with other defaults: {spec}"
        return ""

    async def _conclude(self, task: Task, verdict: Verdict, remark: str = "") -> Attempt:
        run = self._report(await self._record("end"), verdict)
        self._last_report = run._replace(check=task.script.check if self._task else None)
        requests = run.requests[self._check_request :]
        redacted = self._states["end"].redact(remark)
        return Attempt(run._replace(check=task.script.check, requests=requests, remark=redacted))

    async def _fail(self, task: Task, number: int, violations: Sequence[Difference] | None) -> Attempt:
        judge, (script, target) = self._judge, task
        stage = script.stages[number]
        verdict: Verdict = (
            "operator exited" if self._has_exited else "never idle" if violations is None else "wrong state"
        )
        run = (await self._conclude(task, verdict)).run
        state = self._states["end"]
        shown: Sequence[Difference]
        if violations is None:
            symptoms: frozenset[Hashable] = frozenset([(number, run.verdict)])
            shown, error = (), f"{script.check.action}; afterwards, {self._describe_activity()}"
        else:
            symptoms = frozenset((number, violation.key) for violation in violations)
            shown = drop_consequences(violations, judge)
            error = complain(script, stage, shown, judge.expected.compare(state).differences)
        expected = target.states if target and stage.goal is Goal.CHANGED else judge.references
        if stage.goal is Goal.GONE:
            expected = judge.empty
        steps = [step for taken in script.stages[: number + 1] for step in taken.steps]
        # A goal that holds until the operator reacts would end the wait at once.
        last = None if stage.goal in WITHIN_RUN else build_wait(shown, expected)
        reproduction = format_steps(self.sample, steps, state, needs_sample=script.needs_sample, last=last)
        run = run._replace(differences=shown, error=state.redact(error), reproduction=reproduction)
        if self._task:
            self._last_report = run
        return Attempt(run, symptoms, changed=state if stage.goal is Goal.CHANGED and violations else None)
