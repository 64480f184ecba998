"""The runs that create a sample: its references, those of its changes, and the one that watches it stay idle.

A run with a fault follows a scenario that it does not know, and so needs a table of states. These runs know their steps,
so each is a coroutine. They share the operator, the clock and the definition of idle with all other runs.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from apiserver.client import Client, ManifestError, Object
from apiserver.errors import StatusError
from apiserver.explore.cluster_copy import RESTART
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import ObjectName
from apiserver.explore.kopf import find_failing_handler
from apiserver.explore.properties.changes import REJECTIONS
from apiserver.explore.properties.contacts import find_contact
from apiserver.explore.properties.goals import compare_with_times, compare_within_run, is_warming_up
from apiserver.explore.properties.samples import Sample, identify
from apiserver.explore.properties.wording import format_steps
from apiserver.explore.results import ExplorationError, Run, Verdict
from apiserver.explore.running.checked_runs import LOOP_RATE
from apiserver.explore.running.durations import START_S
from apiserver.explore.running.runs import BaseRun, RejectedSampleError, Result, Subject
from apiserver.explore.running.scenario import is_webhook_down
from apiserver.explore.running.states import State
from apiserver.explore.steps import parse_step
from apiserver.explore.tolerances import Tolerances
from apiserver.server.fault_injection import LoggedRequest
from apiserver.testing.operator.durations import QUIET_S, SLEEP_S
from apiserver.testing.operator.supervisor import Habits
from apiserver.testing.operator.writes import is_write
from kvcluster.support.timing.unpatched import monotonic

HOT_WRITES = 200
"""So many writes of one object after one step are a hot loop. The status of a rollout of 50 pods needs fewer."""
SUSPECT_ROUNDS = 3
"""An operator that has woken up so often to change something probably never stops, so a second run starts at once."""
STEP_ERRORS = (StatusError, ManifestError, ValueError, TimeoutError)
"""The errors of a step that the cluster does not accept."""


class SampleRun(BaseRun[Result]):
    """The base class of the runs that check properties. They have no fault, and normal speed.

    Args:
        subject: What all runs share.
        sample: The sample.
        pause_s: The longest time for which the operator is known to pause before it goes on.
        watched: The resources that the operator watches once it has started; None if that is not known yet.
    """

    def __init__(self, subject: Subject, sample: Sample, pause_s: float, watched: frozenset[str] | None = None) -> None:
        super().__init__(subject.at_normal_speed(), None, pause_s)
        self.sample = sample
        self._watched = watched
        self._first_request = 0  # of the present step
        self._writes: Counter[str] = Counter()
        self._counted = 0
        self._earlier_exits = 0

    def _find_habits(self) -> Habits:
        watched = self._operator.watched if self._watched is None else self._watched
        return Habits.assume(watched)._replace(watched=self._watched or frozenset())

    async def _update(self) -> None:
        operator = self._operator
        if operator.exit_codes and self.state is State.STARTING:
            await self._fail_for_exit()
        self._writes.update(request.path for request in operator.own_requests[self._counted :] if _is_update(request))
        self._counted = len(operator.own_requests)
        self.is_waiting = self.state is not State.STARTING and self._waited_s > self._timers.late_s

    def _describe_limitations(self) -> str:
        return super()._describe_limitations() if self.state is State.STARTING else ""

    async def _start_up(self) -> None:
        """Waits until the operator has started. Raises ExplorationError if it does not."""
        operator = self._operator
        while not operator.is_ready or (self._watched is None and operator.idle_s < 2 * QUIET_S):
            if self._waited_s > START_S + (self.patience_s if operator.is_busy else 0.0):
                if operator.is_ready:
                    break
                message = await self._describe_failure(operator.describe_unready() or "the operator opens no watch")
                raise ExplorationError(message + self._describe_limitations())
            await self._sample()
        self._watched = operator.watched if self._watched is None else self._watched
        self.state = State.PLAYING

    async def _take(self, steps: Iterable[Object]) -> None:
        """Executes steps, without a pause between them. Raises one of STEP_ERRORS."""
        operator = self._operator
        self._waiting_since_s, self._first_request = operator.now_s, len(operator.own_requests)
        self._writes.clear()
        self._earlier_exits = len(operator.exit_codes)
        self._recorder.mark_step()
        for method, arguments, options in (call for step in steps for call in parse_step(step, Path())):
            invoke = self.restart_operator if method == RESTART else getattr(self._seat.kube.backend.objects, method)
            blocked_s = 0.0
            while True:
                sent_s = monotonic()
                try:
                    await invoke(*arguments, **options)
                    break
                except StatusError as error:
                    # The run's clock omits the time without samples, in which a webhook may have timed out.
                    blocked_s += monotonic() - sent_s
                    if not is_webhook_down(error) or self._waited_s + blocked_s > max(self.patience_s, START_S):
                        raise
                await self._sample()
        operator.note_change()
        await self._sample()

    async def _apply(self, objects: Sequence[Object]) -> None:
        """Applies the companions or the sample. Raises RejectedSampleError, or ExplorationError for other errors."""
        for obj in objects:
            try:
                await self._take([{"apply": obj}])
            except STEP_ERRORS as error:
                is_rejected = isinstance(error, StatusError) and error.code in REJECTIONS
                message = f"the sample {identify(obj)} cannot be applied: {error}"
                raise (RejectedSampleError if is_rejected else ExplorationError)(message) from None

    async def _apply_companions(self) -> None:
        """Lets the operator handle them, since a webhook may admit the sample only afterwards."""
        if self.sample.companions:
            await self._apply(self.sample.companions)
            await self._settle()

    @property
    def _step_requests(self) -> list[LoggedRequest]:
        return self._operator.own_requests[self._first_request :]

    @property
    def _has_exited(self) -> bool:
        """Whether the operator has exited by itself since the last step."""
        return len(self._operator.exit_codes) > self._earlier_exits

    @property
    def _is_restless(self) -> bool:
        """Whether it is clear that the operator will not become idle. It gets a period more than the patience.

        A short patience suits an operator that retries soon, and says nothing about how long its work takes.
        """
        is_late = self._waited_s > max(self.patience_s, START_S) + SLEEP_S and self._operator.idle_s < QUIET_S
        is_overdue = self._waited_s > self.patience_s + START_S + SLEEP_S
        return self._has_exited or is_late or is_overdue or self._is_hot

    @property
    def _is_hot(self) -> bool:
        return max(self._writes.values(), default=0) > HOT_WRITES

    def _is_final(self, idle_s: float) -> bool:
        """Returns whether the operator has been idle for so long, and no pod is about to become ready."""
        if self._operator.idle_s < idle_s:
            return False
        is_due = self._waited_s < self.patience_s and self._operator.has_timer_within(self.patience_s)
        return not (is_due and is_warming_up(self._recorder.read_recorded()))

    async def _settle(self, idle_s: float | None = None) -> bool:
        """Waits until nothing more is expected, not even a retry. Returns False if that does not happen."""
        while True:
            if self._is_final(self._timers.settled_s if idle_s is None else idle_s):
                has_failed = bool(self._find_failure())
                if not has_failed or self._waited_s > self.patience_s:
                    return not has_failed
            if self._is_restless:
                return False
            await self._sample()

    def _find_failure(self) -> str:
        """Returns what the operator has failed to do, and will retry; "" if nothing shows. Its backoff looks like idleness."""
        if rejected := self._operator.find_rejected_write():
            return f"the operator keeps sending a write that the server rejects: {rejected}"
        return find_failing_handler(self._recorder.read_recorded())

    def _find_contact(self, state: EndState, earlier_log: Collection[str] = ()) -> str:
        """Returns the evidence that the operator has tried to reach one of its pods since the last step, if any."""
        log = [line for line in self._operator.read_last_lines() if line not in earlier_log]
        return state.redact(find_contact(self._step_requests, log, state))

    async def _record(self, label: str) -> EndState:
        state = self._states[label] = await self._recorder.read()
        return state

    def _describe_activity(self) -> str:
        if self._has_exited:
            return f"the operator exits with code {self._operator.exit_codes[-1]}"
        requests = self._step_requests
        frequent = self._operator.find_frequent_request(filter(_is_update, requests) if self._is_hot else requests)
        return self._find_failure() or f"the operator keeps sending: {frequent}"


def _is_update(request: LoggedRequest) -> bool:
    """Creates are left out, since all of one resource have the same path."""
    return is_write(request) and request.verb != "create"


class Recording(NamedTuple):
    """The result of a run that has created a sample, or a changed one.

    Attributes:
        run: The run, whose verdict is "passed", "never idle" or "operator exited".
        empty: The state before the create.
        state: The state after it.
        watched: The resources that the operator watches once it has started.
        requests: The operator's requests since the create.
        rejected: The writes of any client since then that the server has rejected as invalid or forbidden.
        is_hot: Whether the operator has written one object again and again without a pause.
    """

    run: Run
    empty: EndState
    state: EndState
    watched: frozenset[str]
    requests: Sequence[LoggedRequest]
    rejected: Sequence[LoggedRequest]
    is_hot: bool

    def list_dependents(self) -> list[ObjectName]:
        """Returns the objects that the operator has created, and that still exist."""
        created = {(one.group, one.resource, one.namespace, one.name) for one in self.requests if one.status == 201}
        return [
            name
            for name in self.state.written & self.state.objects.keys()
            if (resource := self.state.resources.get(name.group_kind))
            and (name.group, resource.plural, name.namespace, name.name) in created
        ]


class RecordingRun(SampleRun[Recording]):
    """Creates the sample, and records the state. Its `execute` raises ExplorationError if the operator cannot run.

    Attributes:
        changed: The changed sample to create instead.
        survey: Called at the end, while the sample exists and the operator's webhooks respond.
    """

    role = "reference"
    changed: Object | None = None
    survey: Callable[[Client], Awaitable[None]] | None = None

    async def _drive(self) -> Recording:
        sample, operator = self.sample, self._operator
        await self._start_up()
        await self._apply_companions()
        await self._settle(QUIET_S if self.changed else None)
        empty, first = await self._record("before"), len(operator.requests)
        error = ""
        if self.changed is None:
            await self._apply([sample.obj])
        else:
            try:
                await self._take([{"apply": self.changed}])
            except STEP_ERRORS as rejection:
                error = f"the server rejects it: {rejection}"
        if not error and not await self._settle():
            error = self._describe_activity()
        if operator.exit_codes and self.changed is None:
            await self._fail_for_exit()
        verdict: Verdict = "operator exited" if operator.exit_codes else "never idle" if error else "passed"
        if operator.exit_codes:
            error = f"the operator exits with code {operator.exit_codes[0]}"
        state = await self._record("end")
        run = self._report(state, verdict, error=error)
        rejected = [one for one in operator.requests[first:] if is_write(one) and one.status in (400, 403, 422)]
        recording = Recording(
            run, empty, state, self._watched or frozenset(), self._step_requests, rejected, self._is_hot
        )
        if self.survey is not None and not error:
            await self.survey(self._seat.kube.backend.client(user_agent="test/kvcluster"))
        return recording


class Watching(NamedTuple):
    """The result of a WatchRun.

    Attributes:
        run: The run, whose verdict is "passed" or "never idle". Its differences are what changed after the operator was idle.
        pause_s: If the operator went on after it had seemed idle, and then stopped: its longest pause. Otherwise 0.
        contact: If the run has failed, the evidence that the operator has tried to reach a simulated pod, if any.
    """

    run: Run
    pause_s: float
    contact: str = ""


class WatchRun(SampleRun[Watching]):
    """Checks convergence: after the create, the operator becomes idle, and stays so for SLEEP_S.

    Args:
        is_reported: Whether convergence is among the checks. If it only serves others, a short patience shortens it.

    Attributes:
        is_suspect: Whether the run will probably fail.
    """

    role = "convergence"

    def __init__(
        self, subject: Subject, sample: Sample, pause_s: float, masks: Tolerances, *, is_reported: bool
    ) -> None:
        super().__init__(subject, sample, pause_s)
        self.is_suspect = False
        self._masks = masks
        self._is_reported = is_reported

    async def _drive(self) -> Watching:
        sample, operator = self.sample, self._operator
        await self._start_up()
        await self._apply_companions()
        await self._apply([sample.obj])
        has_settled = await self._settle()
        first, pauses_s = await self._record("idle"), list[float]()
        hold_s = max(SLEEP_S if self._is_reported else min(SLEEP_S, self.patience_s), self._timers.late_s)
        while has_settled and operator.unchanged_s < hold_s:
            changes, unchanged_s = operator.changes, operator.unchanged_s
            await self._sample()
            if operator.changes != changes:
                pauses_s.append(unchanged_s)
                self.is_suspect = len(pauses_s) >= SUSPECT_ROUNDS
                has_settled = self._waited_s < self.patience_s + hold_s and await self._settle()
        has_settled = has_settled and (not self._find_failure() or await self._settle())  # a slow retry shows only now
        # A loop of reads or of failing writes changes nothing, and passes for polling in the other runs.
        is_looping = operator.is_looping(2 * LOOP_RATE)
        state = await self._record("end")
        steps = format_steps(sample, [], state)
        if has_settled and not is_looping and not operator.exit_codes:
            run = self._report(state, "passed")._replace(reproduction=steps)
            return Watching(run, max(pauses_s) if pauses_s and compare_within_run(first, state, self._masks) else 0.0)
        if operator.exit_codes:  # perhaps because of another run, and otherwise the references report it
            await self._fail_for_exit()
        error = f"after the create of {sample.label}, {self._describe_activity()}"
        moved = compare_with_times(first, state, self._masks)
        run = self._report(state, "never idle", moved, error)._replace(reproduction=steps)
        is_own_fault = is_looping or operator.find_rejected_write() or self._is_hot  # no real pod would prevent these
        return Watching(run, 0.0, "" if is_own_fault else self._find_contact(state))
