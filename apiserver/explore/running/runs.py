"""What all runs share, and the references. A run executes the scenario once, in the event loop of its own cluster.

A run samples the operator every POLL_S, finds the events that hold, and follows the table in states.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from typing import Any, Generic, NamedTuple, TypeVar

from apiserver.explore.cluster_copy import ClusterCopy
from apiserver.explore.comparing.end_state import EndState, StateRecorder
from apiserver.explore.differences import Difference
from apiserver.explore.planning.points import Trace
from apiserver.explore.planning.tracker import PointTracker
from apiserver.explore.reporting.artifacts import Artifacts
from apiserver.explore.reporting.evidence import describe_failure
from apiserver.explore.results import ExplorationError, PlannedFault, Run, Verdict
from apiserver.explore.running.baseline import Checkpoint, Pace, Reference
from apiserver.explore.running.durations import START_S, Timers
from apiserver.explore.running.injections import inject
from apiserver.explore.running.scenario import Scenario, describe_error
from apiserver.explore.running.states import TRANSITIONS, Event, State, find_next_state
from apiserver.testing.operator.durations import MAX_DELAY_S, POLL_S, QUIET_S, SETTLED_S
from apiserver.testing.operator.errors import OperatorStartError
from apiserver.testing.operator.faster_clock import set_cluster_rate
from apiserver.testing.operator.supervisor import LOG_LINES, Command, Habits, Supervisor
from kvcluster.support.errors import UnusedFaultError
from kvcluster.support.process.loop_thread import Effect
from kvcluster.support.timing.unpatched import monotonic

SLOW_POLL_S = 0.2
"""The sampling interval of a run that waits for a timer. Dozens may do so at once, beside the active ones."""
ASSUMED_WEBHOOKS_S = 3.0
"""Without a Deployment, how long after the operator's first request a scenario waits for webhooks.

They may be another server's, which the scenario is about to route. controller-runtime serves its own before it watches.
"""

Result = TypeVar("Result")


class Subject(NamedTuple):
    """What all runs of an exploration share. `is_derived` says that the scenario creates, changes and deletes samples."""

    command: Command
    patience_s: float
    artifacts: Artifacts
    scenario: Callable[[Any], object] | None = None
    is_derived: bool = False

    def at_normal_speed(self) -> Subject:
        """Returns the subject without its faster clock."""
        return self._replace(command=self.command._replace(clock=None))


class Seat(NamedTuple):
    """Where a run takes place.

    Attributes:
        kube: The cluster, which is reset first.
        number: The number of the run, which varies its revisions, generated names and addresses.
        is_alone: Whether no other operator runs meanwhile.
    """

    kube: ClusterCopy
    number: int
    is_alone: bool


class InterferenceError(ExplorationError):
    """The operator has exited without a fault, perhaps because of another run."""


class SharedPortError(InterferenceError):
    """The operator's webhooks listen on a fixed port of the host, where another run's might respond in their place."""


class RejectedSampleError(ExplorationError):
    """Validation or admission rejects a sample or its companion. The runs for other samples can go on."""


class BaseRun(Generic[Result]):
    """The base class of all runs. Other threads may read its attributes.

    Attributes:
        role: The purpose of the run, for the artifacts.
        state: Where the run is.
        is_busy: Whether it needs a CPU.
        is_waiting: Whether it is waiting for a timer, or for the end of the patience.
    """

    role: str

    def __init__(self, subject: Subject, fault: PlannedFault | None = None, pause_s: float = 0.0) -> None:
        self.state = State.STARTING
        self.is_busy = True
        self.is_waiting = False
        self._subject = subject
        self._fault = fault
        self._timers = Timers(subject.command.rate, pause_s)
        self._waiting_since_s = 0.0  # when the present timeout began
        self._states: dict[str, EndState] = {}
        self._last_report: Run | None = None

    async def execute(self, seat: Seat) -> Result:
        """Executes the run in the event loop of its cluster, and returns its result."""
        cluster = seat.kube.backend
        self._seat = seat
        self._began_s = monotonic()
        self._woken = asyncio.Event()
        await seat.kube.reset(seat.number)
        set_cluster_rate(cluster, self._timers.rate)
        self._faults = cluster.fault_injector.faults
        # A run need not reach its fault, and that fault may keep the operator from reaching those of the scenario.
        self._faults.rules.are_optional = True
        async with (
            StateRecorder(cluster) as self._recorder,
            Supervisor(cluster, self._subject.command) as self._operator,
        ):
            with (
                closing(PointTracker(cluster.fault_injector, self._operator.processes)) as self._tracker,
                closing(Scenario(seat.kube, self)) as self._scenario,
            ):
                try:
                    self._injection = inject(self._fault, self._faults, self._operator, self._tracker)
                    self._prepare()
                    await self._operator.start()
                    if self._operator.pod.needs_host_port and not seat.is_alone:
                        raise SharedPortError("the webhooks need a port of the host")
                    return await self._drive()
                except OperatorStartError as error:
                    raise ExplorationError(str(error)) from None
                finally:
                    self._faults.rules.waive()
                    self._save_artifacts()

    async def _drive(self) -> Result:
        """Follows the scenario, once the operator has been started."""
        operator, unconnected_s = self._operator, 0.0
        while self.state in TRANSITIONS:
            await self._sample()
            if self.state is State.STARTING and self._subject.command.deployment is None:
                if not operator.has_connected:
                    unconnected_s = operator.now_s
                elif operator.now_s - unconnected_s > ASSUMED_WEBHOOKS_S:
                    operator.skip_webhooks()
            await self._advance()
        return await self._finish()

    async def _sample(self) -> None:
        is_slow = self.is_waiting and not self.is_busy
        interval_s = SLOW_POLL_S if is_slow else POLL_S
        with suppress(TimeoutError):
            async with asyncio.timeout(interval_s):
                await self._woken.wait()
        self._woken.clear()
        operator = self._operator
        await operator.restart_if_exited()
        await operator.observe(interval_s + MAX_DELAY_S)
        await self._injection.poll()  # last, so that no request can hit the fault unnoticed before the events are found
        operator.habits = self._find_habits()
        self.is_busy = operator.is_busy or not operator.has_connected and operator.unchanged_s < SETTLED_S
        await self._update()

    async def _advance(self) -> None:
        while self.state in TRANSITIONS:
            events = {*self._find_scenario_events(), *await self._find_events()}
            if (state := find_next_state(self.state, events)) is None:
                return
            await self._enter(state, events)

    async def _enter(self, state: State, events: set[Event]) -> None:
        previous, self.state = self.state, state
        self._waiting_since_s = self._operator.now_s
        if previous is State.STARTING and state is State.PLAYING:
            assert self._subject.scenario is not None
            self._scenario.start(self._subject.scenario)
        elif state is State.PLAYING:
            self._operator.note_change()
            self._scenario.resume()
        elif state is State.LEAVING:
            await self._leave_checkpoint(events)

    def _find_scenario_events(self) -> Iterator[Event]:
        scenario = self._scenario
        is_stuck = not scenario.is_in_call and self._operator.unchanged_s > self.patience_s + START_S
        if scenario.is_paused:
            yield Event.STEP_DUE
        elif scenario.error is not None or (is_stuck and not scenario.has_ended):
            yield Event.SCENARIO_ERROR
        elif scenario.has_ended:
            yield Event.SCENARIO_ENDED

    # ---- what differs between the kinds of runs ----

    def _prepare(self) -> None:
        """Called before the operator starts."""

    def _find_habits(self) -> Habits:
        raise NotImplementedError

    async def _update(self) -> None:
        """Called after each sample."""

    async def _find_events(self) -> set[Event]:
        """Returns the events that hold, besides those of the scenario."""
        raise NotImplementedError

    async def _leave_checkpoint(self, events: set[Event]) -> None:
        raise NotImplementedError

    async def _finish(self) -> Result:
        raise NotImplementedError

    # ---- for the scenario (scenario.Director) ----

    @property
    def patience_s(self) -> float:
        return self._timers.scale(self._subject.patience_s)

    def find_time_left_s(self, timeout_s: float) -> float:
        return timeout_s - self._waited_s

    def wake(self) -> None:
        self._woken.set()

    async def restart_operator(self) -> None:
        await self._operator.kill()
        await self._operator.start()

    async def before_call(self, effect: Effect) -> None:
        if effect & (Effect.WAITS | Effect.WRITES):
            self._waiting_since_s = self._operator.now_s

    async def before_step(self, number: int) -> None:
        self._tracker.step = number
        self._recorder.mark_step()
        await self._injection.before_step(number)
        self._operator.note_change()

    # ---- the result ----

    @property
    def _waited_s(self) -> float:
        return self._operator.now_s - self._waiting_since_s

    async def _read_state(self) -> EndState:
        label = "end" if self._scenario.has_ended else f"step-{len(self._scenario.steps)}"
        state = self._states[label] = await self._recorder.read()
        return state

    def _describe_scenario_error(self) -> str:
        return describe_error(self._scenario.error or TimeoutError("the scenario does not finish"))

    def _report(
        self, state: EndState, verdict: Verdict, differences: Sequence[Difference] = (), error: str = ""
    ) -> Run:
        log = [*map(state.redact, self._operator.read_last_lines()[-LOG_LINES:])]
        requests = list(self._operator.own_requests)
        self._last_report = Run(
            self._fault, verdict, differences, requests, log, monotonic() - self._began_s, error=state.redact(error)
        )
        return self._last_report

    def _save_artifacts(self) -> None:
        if self._last_report is not None and self._subject.artifacts.is_enabled:
            # A run that is cancelled may have logged the values of Secrets that its last comparison did not know.
            log, redact = self._operator.read_whole_log(), self._recorder.read_recorded().redact
            self._subject.artifacts.save(self._last_report, self.role, [*map(redact, log)], self._states)

    async def _describe_failure(self, message: str) -> str:
        """Returns the message of an error, with the operator's requests and its log."""
        state = await self._read_state()
        return describe_failure(state.redact(message), self._report(state, "scenario failed", error=message))

    def _describe_limitations(self) -> str:
        """Returns a last paragraph for an error at the operator's start, whose cause it may be."""
        sentence = "" if self._scenario.steps else self._operator.pod.limitations
        return f"\n\n{sentence}" if sentence else ""

    async def _fail_for_exit(self) -> None:
        when = "without a fault" if self._operator.own_requests else "before its first request"
        message = await self._describe_failure(f"the operator exited with code {self._operator.exit_codes[0]} {when}")
        message += self._describe_limitations()
        raise ExplorationError(message) if self._seat.is_alone else InterferenceError(message)


class ReferenceRun(BaseRun[Reference]):
    """A run without a fault and at normal speed, which records the state at each checkpoint.

    Its `execute` raises ExplorationError if the operator or the scenario fails.
    """

    role = "reference"

    def _prepare(self) -> None:
        self._faults.rules.are_optional = False
        self._tracker.record()
        self._checkpoints: list[Checkpoint] = []
        self._watched: frozenset[str] = frozenset()
        self._playing_since_s = self._step_s = 0.0

    def _find_habits(self) -> Habits:
        return Habits.assume(self._operator.watched)

    async def _update(self) -> None:
        operator, timers = self._operator, self._timers
        if operator.exit_codes:
            await self._fail_for_exit()
        if self.state is State.PLAYING:
            pause_s = min(max(operator.quiet_s, operator.idle_s), operator.now_s - self._playing_since_s)
            self._timers = timers._replace(pause_s=max(timers.pause_s, pause_s))

    @property
    def patience_s(self) -> float:
        """A short patience suits an operator that retries soon, and says nothing about how long its work takes."""
        return max(super().patience_s, START_S)

    @property
    def _settled_s(self) -> float:
        """Before the first step, the operator has nothing to reconcile again. Twice QUIET_S lets it open its watches."""
        return max(self._timers.settled_s if self._scenario.steps else 0.0, 2 * QUIET_S)

    async def _find_events(self) -> set[Event]:
        operator = self._operator
        if self.state is State.PLAYING:
            return set()
        if operator.idle_s >= self._settled_s:
            return {Event.READY, Event.SETTLED}
        if self._scenario.is_paused:  # the operator may need the next step, or the scenario may be blocking it
            return {Event.UNCHECKED} if self._waited_s > START_S else set()
        if not operator.describe_unready():
            limit_s = self.patience_s
        else:
            limit_s = START_S + (self.patience_s if operator.is_busy else 0.0)
        return {Event.RESTLESS} if self._waited_s > limit_s else set()

    async def _enter(self, state: State, events: set[Event]) -> None:
        if self.state is State.STARTING:
            self._watched = self._operator.watched
        if state is State.PLAYING:
            self._playing_since_s = self._operator.now_s
        await super()._enter(state, events)

    async def _leave_checkpoint(self, events: set[Event]) -> None:
        operator = self._operator
        state = await self._read_state() if Event.SETTLED in events else None
        self._checkpoints.append(Checkpoint(state, is_polling=operator.quiet_s < self._settled_s))
        self._step_s = max(self._step_s, operator.changed_s - self._playing_since_s)

    async def _finish(self) -> Reference:
        operator = self._operator
        if self.state is State.NEVER_IDLE:
            message = await self._describe_failure(self._describe_restlessness())
            raise ExplorationError(message + self._describe_limitations())
        if self._subject.command.deployment is None and (
            problem := operator.pod.webhook_problem
        ):  # see ASSUMED_WEBHOOKS_S
            cause = f"; the scenario fails: {self._describe_scenario_error()}" if self._scenario.error else ""
            raise ExplorationError(f"{await self._describe_failure(problem + cause)}\n\n{operator.pod.limitations}")
        error = self._describe_scenario_error() if self.state is State.SCENARIO_FAILED else self._find_unused_fault()
        if error:
            message = await self._describe_failure(f"the scenario fails without a fault: {error}")
            raise ExplorationError(message) from self._scenario.error
        run = self._report(self._states["end"], "passed")
        trace = Trace(operator.requests, operator.is_operator, self._scenario.steps, self._tracker.observations)
        pace = Pace(len(run.requests), operator.now_s, self._step_s, self._timers.pause_s)
        return Reference(run, trace, self._checkpoints, self._watched, pace)

    def _find_unused_fault(self) -> str:
        try:
            self._faults.rules.check()
        except UnusedFaultError as error:
            return describe_error(error)
        return ""

    def _describe_restlessness(self) -> str:
        return self._operator.describe_unready() or (
            f"without a fault, objects still change after {self.patience_s:g} s; "
            f"the operator's most frequent request is: {self._operator.find_frequent_request()}"
        )
