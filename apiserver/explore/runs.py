"""One run of the scenario, in the event loop of its own cluster.

    reset ─▶ start the operator ─▶ scenario ─▶ reference: wait until nothing happens, and record the state
                                            └▶ with a fault: wait until the state is right and the operator is idle

A run polls: every POLL_S it restarts the operator if necessary and advances its fault. All durations are in real time.
The timeouts for the operator do not count the time in which it waits for a CPU (`Supervisor.now_s`).
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from math import ceil, inf
from time import monotonic
from typing import Any, NamedTuple

from apiserver.errors import StatusError
from apiserver.explore.cluster_copy import Call, ClusterCopy
from apiserver.explore.comparison import ExpectedState
from apiserver.explore.end_state import EndState, StateRecorder
from apiserver.explore.injections import inject
from apiserver.explore.points import Trace
from apiserver.explore.results import ExplorationError, PlannedFault, Run, Step, Verdict
from apiserver.explore.scenario import describe_error, start_scenario
from apiserver.explore.supervisor import Supervisor
from apiserver.explore.tracker import PointTracker
from apiserver.explore.variation import reset_varied
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES
from kvcluster.errors import UnusedFaultError
from kvcluster.process.loop_thread import Effect
from kvcluster.security.pki import PrivateKey

POLL_S = 0.02
"""The polling interval of a run. It is less than a tenth of QUIET_S, so that it adds little to each wait."""
SLOW_POLL_S = 0.2
"""The polling interval of a run that waits for a retry timer.

Up to MAX_WAITING runs wait at once; at POLL_S, they would take CPU time from the active ones.
"""
QUIET_S = 0.25
"""The operator is idle after this time without activity. client-go checks every 0.1 s whether its caches are filled.

Every run waits this long at least once. An operator that pauses for longer between two writes is judged by the expected
state.
"""
SETTLED_S = 1.0
"""The idle threshold of a reference run, which has no expected state to wait for.

So it is four times QUIET_S. A write that comes later is missing from the expected state.
"""
BRIEF_S = 2.5
"""A run in which nothing has changed for this long, besides the pauses of the references, is waiting for a timer.

It exceeds REACTION_S and REQUEUE_S, which a healthy run may spend idle. The run then frees its job, and passes only as
"recovered late".
"""
REACTION_S = 2.0
"""How long the operator gets to react to a lost response. The state may be right until it retries.

It covers a first backoff of one second, twice. A later retry is not seen if the state is already right.
"""
REQUEUE_S = 1.2
"""How long a cache stays stale after the last change. Many operators reconcile again after a second, without an event."""
START_S = 30.0
"""How long an operator may take until its first request. If it is still waiting for a CPU, `patience` is added.

Operators start within seconds, but `go run` compiles first. Then the exploration fails.
"""
UNWATCHED_S = 10.0
"""How long an operator without watches may sleep between polls.

Each run of such an operator waits this long at its end. One that sleeps for longer is taken for idle.
"""
LOG_LINES = 15
"""The lines of the operator's output that a run keeps: a short traceback, with room for the report on one screen."""
HOT_REQUESTS = 500
"""A run is in a hot loop once its request count exceeds ten times that of a reference run by this number.

Restarts and retries with a backoff stay far below it, and a loop without one reaches it within seconds.
"""

_variants = itertools.count()


class Subject(NamedTuple):
    """What all runs share: the arguments of `explore` with the same names, and the operator's private key.

    The client certificates of all its processes have this key, because a new one costs 45 ms of CPU time.
    """

    operator: Sequence[str]
    env: Mapping[str, str]
    patience: float
    key: PrivateKey


class OperatorProfile(NamedTuple):
    """The operator's baseline behavior, without a fault.

    Attributes:
        watched: The resources that it watches once it has started.
        is_polling: Whether it keeps sending requests when it has nothing to do.
        requests: The number of its requests.
        duration_s: The duration of the run.
        pause_s: The longest time without a change during the scenario.
    """

    watched: frozenset[str] = frozenset()
    is_polling: bool = False
    requests: int = 0
    duration_s: float = 0.0
    pause_s: float = 0.0

    @staticmethod
    def merge(profiles: Sequence[OperatorProfile]) -> OperatorProfile:
        """Returns the watches common to all profiles, and the maximum of the other fields."""
        watched, *others = zip(*profiles, strict=True)
        return OperatorProfile(frozenset.intersection(*watched), *map(max, others))


class Reference(NamedTuple):
    """The result of a reference run."""

    run: Run
    trace: Trace
    state: EndState
    profile: OperatorProfile


class BaseRun:
    """The base class of all runs. `execute` must be called in the event loop of `kube`.

    Attributes:
        kube: The cluster, which is reset first.
        waiting_since_s: When the run began to wait for a timer, by `time.monotonic`; None if it has not.
    """

    def __init__(self, kube: ClusterCopy, subject: Subject, fault: PlannedFault | None = None) -> None:
        self.kube = kube
        self.waiting_since_s: float | None = None
        self._subject = subject
        self._fault = fault
        self._steps: list[Step] = []
        self._calls: set[asyncio.Task[object]] = set()
        self._is_over = False

    async def execute(self) -> Any:
        """Executes the run, and returns its result."""
        raise NotImplementedError

    @asynccontextmanager
    async def _running(self) -> AsyncIterator[None]:
        cluster = self.kube.backend
        self._began_s = monotonic()
        await reset_varied(cluster, next(_variants))
        async with StateRecorder(cluster) as self._recorder:
            self._operator = Supervisor(cluster, self._subject.operator, self._subject.env, self._subject.key)
            faults = cluster.fault_injector.faults
            # A run need not reach its fault, and that fault may keep the operator from reaching those of the scenario.
            faults.rules.are_optional = self._fault is not None
            self._tracker = PointTracker(cluster.fault_injector, self._operator.users)
            try:
                self._injection = inject(self._fault, faults, self._operator, self._tracker)
                self._operator.start()
                yield
            finally:
                self._is_over = True
                faults.rules.waive()
                self._tracker.close()
                self._operator.close()
                for call in self._calls:
                    call.cancel()

    async def _poll(self) -> None:
        await asyncio.sleep(POLL_S if self.waiting_since_s is None else SLOW_POLL_S)
        await self._injection.poll()
        await self._operator.check(may_exit=self._fault is not None)

    async def _run_scenario(self) -> BaseException | None:
        """Runs the scenario until it ends or is stuck, and returns its error."""
        outcome = start_scenario(self.kube, self._intercept)
        while not outcome.done():
            if self._is_stuck():
                return TimeoutError("the scenario does not finish")
            await self._poll()
        return outcome.result()

    def _is_stuck(self) -> bool:
        """Returns whether the scenario is still polling, although nothing changes any more."""
        return not self._calls and self._operator.unchanged_s > self._subject.patience + START_S

    async def _is_quiet(self, quiet_s: float) -> bool:
        """Returns whether the operator does nothing. Without a watch, it may only be sleeping between two polls."""
        return await self._operator.idle_s() >= (quiet_s if self._operator.watched else UNWATCHED_S)

    async def _intercept(self, call: Call) -> object:
        if self._is_over:
            raise asyncio.CancelledError
        task = asyncio.current_task()
        assert task is not None
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)
        if Effect.WRITES not in call.effect:
            return await self._invoke(call)
        number = len(self._steps) + 1
        self._steps.append(Step(number, call.method))
        self._recorder.mark_step()
        self._tracker.step = number
        await self._injection.before_step(number)
        result = await self._invoke(call)
        self._steps[number - 1] = Step(number, call.describe(result))
        return result

    async def _invoke(self, call: Call) -> object:
        result = call.invoke(**call.options)
        return await result if inspect.isawaitable(result) else result

    def _find_frequent_request(self) -> str:
        """Returns the request that the operator has sent most often, such as "update sites/status"."""
        requests = (request for request in self._operator.own_requests if request.resource not in ROUTINE_RESOURCES)
        counts = Counter(f"{request.verb} {request.resource_path or request.path}" for request in requests)
        return max(counts, key=counts.__getitem__, default="none")

    def _finish(self, state: EndState, verdict: Verdict, differences: Sequence[str] = ()) -> Run:
        differences, log = (
            [*map(state.redact, lines)] for lines in (differences, self._operator.read_log()[-LOG_LINES:])
        )
        return Run(self._fault, verdict, differences, self._operator.own_requests, log, monotonic() - self._began_s)


class ReferenceRun(BaseRun):
    """A run without a fault."""

    _pause_s = 0.0

    async def execute(self) -> Reference:
        """Executes the run. Raises ExplorationError if the operator or the scenario fails."""
        async with self._running():
            operator = self._operator
            await self._connect()
            await self._settle(SETTLED_S / 2)
            watched, self._pause_s = operator.watched, 0.0
            operator.note_change()
            if error := await self._run_scenario():
                raise ExplorationError(f"the scenario fails without a fault: {describe_error(error)}") from error
            pause_s = self._pause_s
            is_polling = await self._settle(min(SETTLED_S + pause_s, UNWATCHED_S))
            try:
                self.kube.backend.fault_injector.faults.rules.check()
            except UnusedFaultError as unused:
                raise ExplorationError(f"the scenario fails without a fault: {describe_error(unused)}") from unused
            state = await self._recorder.read()
            run = self._finish(state, "passed")
            profile = OperatorProfile(watched, is_polling, len(run.requests), run.duration_s, pause_s)
            return Reference(
                run,
                Trace(operator.requests, operator.is_operator, self._steps, self._tracker.observations),
                state,
                profile,
            )

    async def _poll(self) -> None:
        await super()._poll()
        self._pause_s = max(self._pause_s, self._operator.unchanged_s)

    async def _connect(self) -> None:
        started_s = self._operator.now_s()
        while not self._operator.has_connected:
            limit_s = START_S + (self._subject.patience if self._operator.is_computing else 0)
            if (waited_s := self._operator.now_s() - started_s) > limit_s:
                raise ExplorationError(
                    f"the operator sent no request within {waited_s:.0f} s; it must use the kubeconfig that is named by "
                    "$KUBECONFIG, or by {kubeconfig} in its command; "
                    f"the end of its log: {self._operator.read_last_line()}"
                )
            await self._poll()
        self._operator.note_change()

    async def _settle(self, quiet_s: float) -> bool:
        """Waits until the operator has nothing left to do. Returns whether it polls."""
        limit_s = max(START_S, self._subject.patience)
        deadline_s = monotonic() + limit_s
        while monotonic() < deadline_s:
            await self._poll()
            if await self._is_quiet(quiet_s):
                return False
            if self._operator.is_repeating and self._operator.unchanged_s >= 2 * quiet_s:
                return True
        raise ExplorationError(
            f"without a fault, objects still change after {limit_s:g} s; "
            f"the operator's most frequent request is: {self._find_frequent_request()}"
        )


class FaultRun(BaseRun):
    """A run with one fault, which is checked against the reference runs."""

    _fault: PlannedFault

    def __init__(
        self,
        kube: ClusterCopy,
        subject: Subject,
        fault: PlannedFault,
        expected: ExpectedState,
        profile: OperatorProfile,
    ) -> None:
        super().__init__(kube, subject, fault)
        self._expected = expected
        self._profile = profile
        self._max_lasting_s = profile.duration_s + BRIEF_S
        self._lasting_since_s = inf
        self._excused_requests = 0  # a fault in effect may cause any number of retries
        self._changed_before_step_s: float | None = None  # while a step executes: `changed_s` at its start

    async def execute(self) -> Run:
        """Executes the run, and returns it with its verdict."""
        async with self._running():
            deadline_s = self._operator.now_s() + START_S + self._profile.duration_s
            while not self._is_ready() and self._operator.now_s() < deadline_s:
                await self._poll()
            error = await self._run_scenario()
            if error is not None and not self._is_in_hot_loop():
                return self._judge(await self._recorder.read(), "scenario failed", [describe_error(error)])
            if self._fault.kind == "stale-restart":
                await self._await_verdict()
                await self._injection.after_scenario()
            return await self._await_verdict()

    async def _poll(self) -> None:
        await super()._poll()
        if self._injection.is_in_effect:
            now_s = self._operator.now_s()
            self._lasting_since_s = min(self._lasting_since_s, now_s)
            self._excused_requests = len(self._operator.own_requests)
            if await self._should_end_fault(now_s - self._lasting_since_s):
                await self._injection.end()
                self._operator.note_change()
        elif self.waiting_since_s is None and await self._seems_to_await_timer():
            self.waiting_since_s = monotonic()

    async def _invoke(self, call: Call) -> object:
        """Executes a scenario call, without letting it fail merely because the operator is slow."""
        timeout_s = ceil(self._subject.patience + self._max_lasting_s)
        deadline_s = monotonic() + timeout_s
        if Effect.WAITS in call.effect:
            call.options["timeout_s"] = max(call.options.get("timeout_s", 0), timeout_s)
        if Effect.READS in call.effect and self._injection.is_reached and isinstance(self._fault.at, Step):
            while not await self._is_done() and monotonic() < deadline_s:  # noqa: ASYNC110 - there is no such event
                await asyncio.sleep(POLL_S)
        while True:
            if Effect.WRITES in call.effect:
                self._changed_before_step_s = self._operator.changed_s
            try:
                return await super()._invoke(call)
            except StatusError as error:  # the operator serves no webhooks while it is down
                if "webhook" not in str(error) or error.code != 500 or monotonic() > deadline_s:
                    raise
            finally:
                self._changed_before_step_s = None
            await asyncio.sleep(QUIET_S)

    # ---- what the operator is doing ----

    def _is_ready(self) -> bool:
        """Returns whether the operator has connected and opened its watches, or has had enough time for them."""
        operator = self._operator
        has_watches = operator.watched >= self._profile.watched or operator.unchanged_s > UNWATCHED_S
        return operator.has_connected and has_watches

    async def _is_idle(self) -> bool:
        operator = self._operator
        if not self._is_ready() or operator.unchanged_s < QUIET_S:
            return False
        if self._profile.is_polling:
            return operator.is_repeating or await self._is_quiet(SETTLED_S + self._profile.pause_s)
        may_retry = self._fault.kind == "lost-response" and any(
            request.faults for request in operator.own_requests[-1:]
        )
        return await operator.idle_s() >= (REACTION_S if may_retry else QUIET_S)

    async def _is_done(self) -> bool:
        return not self._injection.is_in_effect and await self._is_idle()

    async def _should_end_fault(self, lasting_s: float) -> bool:
        """Returns whether a lasting fault must end. An operator that retries because of it never becomes idle."""
        if lasting_s > self._max_lasting_s:
            return True
        if self._changed_before_step_s == self._operator.changed_s:
            return False  # a slow step has not written yet, so the operator would miss nothing
        if min(lasting_s, self._operator.unchanged_s) < (REQUEUE_S if self._fault.kind == "stale-cache" else QUIET_S):
            return False
        return self._fault.kind == "down" or await self._is_idle()

    async def _seems_to_await_timer(self) -> bool:
        if self._operator.now_s() - self._began_s > 3 * self._profile.duration_s + UNWATCHED_S:
            return True
        operator = self._operator
        if not operator.has_connected or operator.unchanged_s < BRIEF_S + 2 * self._profile.pause_s:
            return False
        return operator.is_repeating if self._profile.is_polling else await operator.idle_s() >= QUIET_S

    def _is_in_hot_loop(self) -> bool:
        requests = len(self._operator.own_requests) - self._excused_requests
        return not self._profile.is_polling and requests > 10 * self._profile.requests + HOT_REQUESTS

    def _is_stuck(self) -> bool:
        return self._is_in_hot_loop() or super()._is_stuck()

    # ---- the verdict ----

    async def _await_verdict(self) -> Run:
        """Waits until the state is right and the operator is idle, or until `patience` expires."""
        began_s = recovering_s = self._operator.now_s()
        compared_s = -inf
        while True:
            await self._poll()
            now_s, is_hot, is_done = self._operator.now_s(), self._is_in_hot_loop(), await self._is_done()
            if self._injection.is_in_effect or (not self._is_ready() and now_s - began_s < START_S):
                recovering_s = now_s  # the `patience` timeout starts when the fault is over and the operator is running
            # A wrong state is judged at an idle moment, so that a periodic resync does not change the verdict.
            is_final = is_hot or now_s - recovering_s > self._subject.patience + (0 if is_done else UNWATCHED_S)
            if not is_final and (not is_done or compared_s == self._operator.changed_s):
                continue
            compared_s = self._operator.changed_s
            state = await self._recorder.read()
            comparison = self._expected.compare(state)
            differences = [*map(str, comparison.differences)]
            extra = [*map(str, comparison.recreated + comparison.transient)]
            is_looping = is_final and not self._profile.is_polling and self._operator.is_looping
            if is_hot or is_looping or not is_done:
                return self._judge(state, "never idle", [self._describe_activity(), *differences])
            if not differences:
                return self._judge(state, "extra creates or deletes" if extra else "passed", extra)
            if is_final:
                return self._judge(state, "wrong end state", differences)

    def _describe_activity(self) -> str:
        if self._operator.exits > 1:
            return "the operator keeps exiting"
        if not self._operator.has_connected:
            return "the operator sends no request after its restart"
        return f"the operator keeps sending: {self._find_frequent_request()}"

    def _judge(self, state: EndState, verdict: Verdict, differences: Sequence[str]) -> Run:
        if not self._injection.is_reached:
            verdict = "not reached"
        elif verdict == "passed" and self.waiting_since_s is not None:
            verdict = "recovered late"
        return self._finish(state, verdict, differences)
