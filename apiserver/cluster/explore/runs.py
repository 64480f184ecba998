"""One run of the scenario, in the event loop of its own cluster.

    reset ─▶ start the operator ─▶ scenario ─▶ reference: wait until nothing happens, and record the state
                                            └▶ with a fault: wait until the state is right and the operator is idle

A run polls: every POLL_S it restarts the operator if necessary and moves its fault on. All durations are in real time.
"""

from __future__ import annotations

import asyncio
import inspect
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from math import inf
from time import monotonic
from typing import Any, NamedTuple

from apiserver.cluster.explore.comparison import ExpectedState
from apiserver.cluster.explore.end_state import EndState, StateRecorder
from apiserver.cluster.explore.injections import inject
from apiserver.cluster.explore.plan import Trace
from apiserver.cluster.explore.results import ExplorationError, PlannedFault, Run, Step, Verdict
from apiserver.cluster.explore.scenario import READS, STEPS, WAITS, Call, Scenario, describe_error, start_scenario
from apiserver.cluster.explore.supervisor import Supervisor
from apiserver.cluster.sync import LocalCluster
from apiserver.errors import StatusError
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES

POLL_S = 0.02
SLOW_POLL_S = 0.2
"""The interval of a run that waits for a retry timer."""
QUIET_S = 0.25
"""The operator is idle after this time without activity. client-go checks every 0.1 s whether its caches are filled."""
SETTLED_S = 1.0
"""The same for a reference run, which does not know what to wait for."""
BRIEF_S = 2.5
"""A run in which nothing has changed for this long, besides the pauses of the references, is waiting for a timer."""
CONNECT_S = 30.0
"""How long an operator may take until its first request, unless the patience is longer."""
REWATCH_S = 10.0
"""How long a run whose state is right waits for the operator to open its watches again."""
POLLING_ROUNDS = 3
"""An operator that has repeated a request this often without changing anything has nothing left to do."""
HOT_REQUESTS = 500
"""A run is in a hot loop once it has this many requests more than ten times those of a reference."""


class Subject(NamedTuple):
    """What all runs have in common: the arguments of `explore` with these names."""

    scenario: Scenario
    operator: Sequence[str]
    env: Mapping[str, str]
    patience: float


class Habits(NamedTuple):
    """How the operator behaves without a fault.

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
    def merge(habits: Sequence[Habits]) -> Habits:
        """Returns the watches that all have, and the maximum of the other fields."""
        watched, *others = zip(*habits, strict=True)
        return Habits(frozenset.intersection(*watched), *map(max, others))


class Reference(NamedTuple):
    """The result of a reference run."""

    run: Run
    trace: Trace
    state: EndState
    habits: Habits


class BaseRun:
    """The course that all runs share. `execute` must be called in the event loop of `kube`.

    Attributes:
        kube: The cluster, which is reset first.
        waiting_since_s: When the run began to wait for a timer, by `time.monotonic`; None if it has not.
    """

    def __init__(self, kube: LocalCluster, subject: Subject, fault: PlannedFault | None = None) -> None:
        self.kube = kube
        self.waiting_since_s: float | None = None
        self._subject = subject
        self._fault = fault
        self._steps: list[Step] = []
        self._calls: set[asyncio.Task[Any]] = set()
        self._is_over = False

    async def execute(self) -> Any:
        """Carries out the run, and returns its result."""
        raise NotImplementedError

    @asynccontextmanager
    async def _running(self) -> AsyncIterator[None]:
        cluster = self.kube._inner
        self._began_s = monotonic()
        await cluster.reset()
        async with StateRecorder(cluster) as self._recorder:
            self._operator = Supervisor(cluster, self._subject.operator, self._subject.env)
            try:
                self._injection = inject(self._fault, cluster.fault_injector.faults, self._operator)
                self._operator.start()
                yield
            finally:
                self._is_over = True
                self._operator.close()
                for call in self._calls:
                    call.cancel()

    async def _poll(self) -> None:
        await asyncio.sleep(POLL_S if self.waiting_since_s is None else SLOW_POLL_S)
        await self._injection.poll()
        await self._operator.check(may_exit=self._fault is not None)

    async def _connect(self) -> None:
        limit_s = max(CONNECT_S, self._subject.patience) if self._fault else CONNECT_S
        while not self._operator.has_connected:
            await self._poll()
            if monotonic() - self._began_s > limit_s and not self._operator.own_requests:
                raise ExplorationError(
                    f"the operator sent no request within {limit_s:g} s; it must use the kubeconfig that is named by "
                    "$KUBECONFIG, or by {kubeconfig} in its command"
                )

    async def _play(self) -> BaseException | None:
        """Runs the scenario, and returns its error."""
        outcome = start_scenario(self._subject.scenario, self.kube, self._intercept)
        while not outcome.done():
            await self._poll()
        return outcome.result()

    async def _intercept(self, call: Call) -> Any:
        if self._is_over:
            raise asyncio.CancelledError
        task = asyncio.current_task()
        assert task is not None
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)
        if call.method not in STEPS:
            return await self._invoke(call)
        number = len(self._steps) + 1
        self._steps.append(Step(number, call.method))
        await self._injection.before_step(number)
        result = await self._invoke(call)
        self._steps[number - 1] = Step(number, call.describe(result))
        return result

    async def _invoke(self, call: Call) -> Any:
        result = call.invoke(**call.options)
        return await result if inspect.isawaitable(result) else result

    def _count_requests(self) -> Counter[str]:
        """Counts the operator's requests since the start, such as "update sites/status"."""
        requests = (each for each in self._operator.own_requests if each.resource not in ROUTINE_RESOURCES)
        return Counter(f"{each.verb} {each.resource_path or each.path}" for each in requests)

    def _finish(self, state: EndState, verdict: Verdict, differences: Sequence[str] = ()) -> Run:
        differences, log = ([*map(state.redact, lines)] for lines in (differences, self._operator.read_log()))
        return Run(self._fault, verdict, differences, self._operator.own_requests, log, monotonic() - self._began_s)


class ReferenceRun(BaseRun):
    """A run without a fault."""

    async def execute(self) -> Reference:
        """Carries out the run. Raises ExplorationError if the operator or the scenario fails."""
        self._pause_s = 0.0
        async with self._running():
            operator = self._operator
            await self._connect()
            await self._settle(SETTLED_S / 2)
            watched, self._pause_s, operator.changed_s = operator.watched, 0.0, monotonic()
            if error := await self._play():
                raise ExplorationError(f"the scenario fails without a fault: {describe_error(error)}") from error
            pause_s = self._pause_s
            is_polling = await self._settle(SETTLED_S)
            state = await self._recorder.read()
            run = self._finish(state, "passed")
            habits = Habits(watched, is_polling, len(run.requests), run.duration_s, pause_s)
            return Reference(run, Trace(operator.requests, operator.is_operator, self._steps), state, habits)

    async def _poll(self) -> None:
        await super()._poll()
        self._pause_s = max(self._pause_s, self._operator.unchanged_s)

    async def _settle(self, quiet_s: float) -> bool:
        """Waits until the operator has nothing left to do. Returns whether it polls."""
        operator = self._operator
        limit_s = max(CONNECT_S, self._subject.patience)
        deadline_s, changed_s, first = monotonic() + limit_s, -inf, 0
        while monotonic() < deadline_s:
            await self._poll()
            if changed_s != operator.changed_s:
                changed_s, first = operator.changed_s, len(operator.own_requests)
            # Without a watch, a quiet operator may only be sleeping before it looks again.
            if await operator.idle_s() >= (quiet_s if operator.watched else REWATCH_S):
                return False
            since = operator.own_requests[first:]
            rounds = Counter((each.method, each.path) for each in since if each.resource not in ("", "leases"))
            if max(rounds.values(), default=0) >= POLLING_ROUNDS and operator.unchanged_s >= 2 * quiet_s:
                return True
        [(request, _)] = self._count_requests().most_common(1) or [("none", 0)]
        raise ExplorationError(
            f"without a fault, objects still change after {limit_s:g} s; the operator's most frequent request: {request}"
        )


class FaultRun(BaseRun):
    """A run with one fault, which is judged by the references."""

    def __init__(
        self, kube: LocalCluster, subject: Subject, fault: PlannedFault, expected: ExpectedState, habits: Habits
    ) -> None:
        super().__init__(kube, subject, fault)
        self._expected = expected
        self._habits = habits
        self._lasting_since_s = self._recovering_since_s = inf

    async def execute(self) -> Run:
        """Carries out the run, and returns it with its verdict."""
        async with self._running():
            await self._connect()
            while not self._is_ready():
                await self._poll()
            if error := await self._play():
                return self._judge(await self._recorder.read(), "scenario failed", [describe_error(error)])
            if self._fault is not None and self._fault.kind == "stale-restart":
                await self._await_verdict()
                await self._injection.after_scenario()
            return await self._await_verdict()

    # ---- the fault ----

    async def _poll(self) -> None:
        await super()._poll()
        now_s, habits = monotonic(), self._habits
        brief_s = BRIEF_S + 2 * habits.pause_s
        if self._injection.is_lasting:
            self._lasting_since_s = min(self._lasting_since_s, now_s)
            if await self._is_blocked(now_s - self._lasting_since_s):
                await self._injection.end()
                self._recovering_since_s = self._operator.changed_s = monotonic()
        elif self.waiting_since_s is None:
            is_stalled = self._operator.has_connected and self._operator.unchanged_s > brief_s
            if (
                is_stalled and await self._idle_s() > QUIET_S
            ) or now_s - self._began_s > 3 * habits.duration_s + REWATCH_S:
                self.waiting_since_s = now_s

    async def _is_blocked(self, lasting_s: float) -> bool:
        """Returns whether a lasting fault must end. An operator that retries because of it never becomes idle."""
        if lasting_s > self._habits.duration_s + BRIEF_S:
            return True
        is_down = self._fault is not None and self._fault.kind == "down"
        return (is_down or self._is_ready()) and min(lasting_s, await self._idle_s()) >= QUIET_S

    async def _invoke(self, call: Call) -> Any:
        """Carries out a call of the scenario so that it does not fail only because the operator is late."""
        patience = self._subject.patience
        deadline_s = monotonic() + patience
        if call.method in WAITS:
            timeout_s = max(call.options.get("timeout_s", 0), patience + self._habits.duration_s // 1)
            call = call._replace(options={**call.options, "timeout_s": timeout_s})
        if call.method in READS and self._injection.is_reached and isinstance(self._fault.at, Step):
            while not await self._is_idle() and monotonic() < deadline_s:  # noqa: ASYNC110 - idle has no event
                await asyncio.sleep(POLL_S)
        while True:
            try:
                return await super()._invoke(call)
            except StatusError as error:  # the operator serves no webhooks while it is down
                if "webhook" not in str(error) or error.code != 500 or monotonic() > deadline_s:
                    raise
            await asyncio.sleep(QUIET_S)

    # ---- the verdict ----

    def _is_ready(self) -> bool:
        """Returns whether the operator has connected and opened its watches, or has had enough time for them."""
        operator = self._operator
        return operator.has_connected and (operator.watched >= self._habits.watched or operator.unchanged_s > REWATCH_S)

    async def _idle_s(self) -> float:
        return self._operator.unchanged_s if self._habits.is_polling else await self._operator.idle_s()

    async def _is_idle(self) -> bool:
        return not self._injection.is_lasting and self._is_ready() and await self._idle_s() >= QUIET_S

    async def _await_verdict(self) -> Run:
        deadline_s = monotonic() + self._subject.patience
        compared_s = -inf
        while True:
            await self._poll()
            is_idle = await self._is_idle()
            is_hot = (
                not self._habits.is_polling
                and len(self._operator.own_requests) > 10 * self._habits.requests + HOT_REQUESTS
            )
            is_final = not self._injection.is_lasting and (is_hot or monotonic() > deadline_s)
            if not is_final and (not is_idle or compared_s == self._operator.changed_s):
                continue
            compared_s = self._operator.changed_s
            state = await self._recorder.read()
            differences, extra = self._expected.differences(state), self._expected.extra_writes(state)
            if not is_idle:
                return self._judge(state, "never idle", [self._describe_activity(), *differences])
            if not differences:
                return self._judge(state, "extra creates or deletes" if extra else "passed", extra)
            if is_final:
                return self._judge(state, "wrong end state", differences)

    def _describe_activity(self) -> str:
        if self._operator.exits > 1:
            return "the operator keeps exiting"
        [(request, _)] = self._count_requests().most_common(1)
        return f"the operator keeps sending: {request}"

    def _judge(self, state: EndState, verdict: Verdict, differences: Sequence[str]) -> Run:
        if not self._injection.is_reached:
            verdict = "not reached"
        elif verdict == "passed" and self.waiting_since_s is not None:
            verdict = "recovered late"
        return self._finish(state, verdict, differences)
