"""Plays a plan as a user's test would, and checks the five promises of docs/reference/clock.md.

No check depends on the speed of the host. The callees take real time only so that a wrong clock has a chance to outrun them.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from enum import Enum
from time import monotonic
from typing import NamedTuple

from apiserver import LocalCluster
from kvcluster import Cluster
from kvcluster.virtual_time.virtual_clock import START_FRACTION_S, VirtualClock
from tests.helpers.waiting import WAIT_S
from tests.virtual_time import user_code, workloads
from tests.virtual_time.plan import Code, History, Plan
from tests.virtual_time.workloads import Workload

START_S = 1_700_000_017 + START_FRACTION_S
"""The start time of each clock, because promise 5 holds only for equal ones."""
ROUNDING_S = 1e-4
"""The tolerance for times. It is above the clock's own rounding, and below the shortest brief step."""
RETRIES_S = 0.1
"""How much a deadline may be late because writes on its way had conflicts. Their retries are brief steps of milliseconds."""
BRIEF_STEPS_S = {"fast": RETRIES_S, "realistic": 15.0}
"""How far a manual clock may move in one call other than `advance`. The longest chain of brief steps is a whole guard."""
GUARD_S = 20
"""The deadline of a guard (user_code.py). Its two pods need 4 s, or about 12 s with realistic delays."""
POLLED_S = 8
"""How long the Job runs that the poller waits for."""
ALARMS_S = (1.37, 1.38, 4.21, 17.93)
"""The delays of timers that record when they run. The objects show only that a timer has run, and not when."""
WINDOW_STOPS = 23
"""At how many times the test looks at a deadline whose exact time it does not know, to compare the two runs."""
LOOP_STALL_TIMEOUT_S = 0.2
"""The `stall_timeout_s` beside a loop. It is short, because that `advance` must fail anyway."""
LOOP_PATIENCE_S = WAIT_S
"""The real time after which that `advance` counts as hanging."""
PATIENT_REACTION_TIME_S = 2.0
"""The `reaction_time_s` with which a violation beside an outside client is confirmed."""


class Promise(Enum):
    EXACT = 1
    DUE = 2
    ENDS = 3
    NOT_OUTRUN = 4
    REPEATABLE = 5


class BrokenPromiseError(AssertionError):
    def __init__(self, promise: Promise, detail: str) -> None:
        super().__init__(f"promise {promise.value} ({promise.name}): {detail}")
        self.promise = promise


class Deadline(NamedTuple):
    """A workload that has begun. It must pass between two times of the clock."""

    name: str
    workload: Workload
    earliest_s: float
    latest_s: float


Observations = list[tuple[float, set[str]]]
"""For each stop of a test: the seconds since its workloads began, and the deadlines that had passed."""


def check(plans: Sequence[Plan]) -> None:
    """Plays a plan and its variants. Raises BrokenPromiseError."""
    try:
        _play_and_compare(plans)
    except BrokenPromiseError:
        if Code.CLIENT not in plans[0].code:
            raise
        # A busy host may have delayed the client beyond `reaction_time_s`. Then the clock was right not to wait.
        _play_and_compare([replace(plan, reaction_time_s=PATIENT_REACTION_TIME_S) for plan in plans])


def _play_and_compare(plans: Sequence[Plan]) -> None:
    first, *variants = [Run(plan).play() for plan in plans]
    for variant in variants:
        for (after_s, passed), (_, passed_in_variant) in zip(first, variant, strict=True):
            if different := passed ^ passed_in_variant:
                raise BrokenPromiseError(
                    Promise.REPEATABLE, f"after {after_s:g} s, {sorted(different)} had passed in only one of the runs"
                )


class Run:
    """One test with its own cluster."""

    cluster: LocalCluster | Cluster

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.clock = VirtualClock(plan.mode, start_s=START_S)
        self.deadlines: list[Deadline] = []
        self.alarm_errors_s: list[float] = []
        self.began_real_s = monotonic()
        self.guarded = [code for code in plan.code if code in user_code.GUARDED]
        # A clock that passes by itself also counts the time that a busy host takes.
        self.guard_s = GUARD_S if plan.mode == "manual" else GUARD_S + round(WAIT_S)

    def play(self) -> Observations:
        with ExitStack() as stack:
            if self.plan.fixture == "etcd":
                return self._play_etcd(stack)
            return self._play_kube(stack)

    def _play_etcd(self, stack: ExitStack) -> Observations:
        plan = self.plan
        threads = stack.enter_context(ThreadPoolExecutor(len(plan.workloads)))  # they end when the cluster has stopped
        etcd = Cluster(members=plan.members, time=self.clock, seed=plan.cluster_seed, intercept_requests=True)
        self.cluster = stack.enter_context(etcd)
        if plan.history is not History.NEW:
            snapshot = etcd.snapshot()
            workloads.lease(etcd, "earlier", 10, threads).begin()
            self._advance(plan.earlier_advance_s)
            if plan.history is History.RESET:
                etcd.reset()
            else:
                etcd.restore(snapshot)

        for number, (name, seconds) in enumerate(plan.workloads):
            key = f"{name}-{number}"
            self._begin(key, workloads.ETCD[name](etcd, key, seconds, threads))
        return self._visit_stops()

    def _play_kube(self, stack: ExitStack) -> Observations:
        plan = self.plan
        kube = LocalCluster(
            time=self.clock,
            delays=plan.delays,
            seed=plan.cluster_seed,
            reaction_time_s=plan.reaction_time_s,
            **user_code.build_cluster_options(plan),
        )
        self.cluster = stack.enter_context(kube)
        if plan.history is not History.NEW:
            snapshot = kube.snapshot()
            kube.apply(workloads.job("earlier", "sleep 20"))
            self._advance(plan.earlier_advance_s)
            if plan.history is History.RESET:
                kube.reset()
            else:
                kube.restore(snapshot)

        # Prepare the workloads, and let their pods start and their nodes send heartbeats.
        if Code.WEBHOOK in plan.code:
            stack.enter_context(user_code.serving_webhook(kube, plan.latency_s))
        prepared = {name: workloads.KUBE[name](kube, name, seconds) for name, seconds in plan.workloads}
        self._settle()
        self._advance(25)

        # Start the workloads, and give the user's code its work.
        for name, workload in prepared.items():
            self._begin(name, workload)
        if Code.CLIENT in plan.code:
            stack.enter_context(user_code.running_client(kube, plan.latency_s))
        if Code.TICKER in plan.code:
            kube.apply(user_code.build_secret("tick"))
        if Code.POLLER in plan.code:
            self._begin(user_code.POLLED_JOB, workloads.container(kube, user_code.POLLED_JOB, POLLED_S))
            kube.apply([user_code.build_secret(f"poll-{number}") for number in range(user_code.POLLED_KEYS)])
        for code in self.guarded:
            kube.apply(user_code.build_guard(code, self.guard_s))
        self._settle()

        observations = self._visit_stops()
        self._check_guards(kube)
        if Code.LOOP in plan.code:
            self._check_loop(kube)
        return observations

    def _begin(self, name: str, workload: Workload) -> None:
        before_s = self.cluster.now_s()
        workload.begin()
        self._settle()
        latest_s = self.cluster.now_s() + workload.latest_s
        if self.plan.delays == "realistic":
            latest_s += workload.realistic_s
        if self.plan.fixture == "kube":
            latest_s += RETRIES_S
        self._check_no_deadline_was_skipped(before_s, f"the start of {name}")
        self.deadlines.append(Deadline(name, workload, before_s + workload.earliest_s, latest_s))

    def _settle(self) -> None:
        """Lets the user's code finish, however slow the host is. With the other clocks, `settle` would wait for deadlines."""
        if self.plan.mode == "manual" and isinstance(self.cluster, LocalCluster):
            before_s = self.clock.now_s()
            try:
                self.cluster.settle(timeout_s=WAIT_S)
            except TimeoutError as error:
                raise BrokenPromiseError(Promise.EXACT, f"the clock does not come to rest: {error}") from error
            self._check_no_deadline_was_skipped(before_s, "settle")

    def _check_no_deadline_was_skipped(self, before_s: float, action: str) -> None:
        moved_s = self.cluster.now_s() - before_s
        if self.plan.mode == "manual" and moved_s > BRIEF_STEPS_S[self.plan.delays]:
            raise BrokenPromiseError(Promise.EXACT, f"{action} moved the clock by {moved_s:g} s")

    def _list_stops_s(self) -> list[float]:
        """Returns the seconds after which the test looks at its cluster: on both sides of each deadline, and in between."""
        stops_s = set()
        for deadline in self.deadlines:
            first_s, last_s = deadline.workload.earliest_s, deadline.workload.latest_s
            if self.plan.delays == "realistic":
                last_s += deadline.workload.realistic_s
            stops_s |= {first_s - 0.5, last_s, last_s + 0.5}
            if last_s - first_s > 2:
                stops_s |= {first_s + (last_s - first_s) * step / WINDOW_STOPS for step in range(WINDOW_STOPS)}
        if self.guarded:
            stops_s.add(self.guard_s + 1)
        # An outside client's request ends the parking, so the clock may rightly move after an `advance` while the client acts.
        quiet_after_s = GUARD_S if Code.CLIENT in self.plan.code else 0
        return sorted(stop_s for stop_s in stops_s if stop_s > quiet_after_s)

    def _visit_stops(self) -> Observations:
        """Advances the clock from stop to stop, and checks promises 1 and 2 at each."""
        observations: Observations = []
        previous_s = 0.0
        if self.plan.mode == "manual":
            asyncio.run_coroutine_threadsafe(self._set_alarms(), self.clock.loop).result(WAIT_S)
        for stop_s in self._list_stops_s():
            step_s = stop_s - previous_s
            is_client_acting = Code.CLIENT in self.plan.code and previous_s < GUARD_S
            splits = 1 if is_client_acting else self.plan.splits
            before_s = self.cluster.now_s()
            for _ in range(splits):
                self._advance(step_s / splits)
            passed = {deadline.name for deadline in self.deadlines if deadline.workload.has_passed()}
            after_s = self.cluster.now_s()

            excess_s = after_s - before_s - step_s
            # A client's write may begin brief steps after the test has read the clock, and before the `advance` begins.
            allowed_s = BRIEF_STEPS_S[self.plan.delays] if is_client_acting else ROUNDING_S
            if self.plan.mode == "manual" and not -ROUNDING_S <= excess_s <= allowed_s:
                raise BrokenPromiseError(Promise.EXACT, f"advance({step_s:g}) moved the clock {excess_s:+g} s further")
            self._check_deadlines(passed, before_s + step_s, after_s)
            self._check_alarms(stop_s)
            observations.append((stop_s, passed))
            previous_s = stop_s
        return observations

    async def _set_alarms(self) -> None:
        def record(due_s: float) -> None:
            self.alarm_errors_s.append(self.clock.monotonic_s() - due_s)

        for delay_s in ALARMS_S:
            self.clock.call_later(delay_s, record, self.clock.monotonic_s() + delay_s)

    def _check_alarms(self, stop_s: float) -> None:
        if self.plan.mode != "manual":
            return
        if len(self.alarm_errors_s) < sum(delay_s <= stop_s for delay_s in ALARMS_S):
            raise BrokenPromiseError(Promise.DUE, f"a timer that was due within {stop_s:g} s has not run")
        for error_s in self.alarm_errors_s:
            if abs(error_s) > ROUNDING_S:
                raise BrokenPromiseError(Promise.DUE, f"a timer ran {error_s:+g} s from its own time")

    def _check_deadlines(self, passed: set[str], reached_s: float, observed_s: float) -> None:
        """Checks what had passed after an `advance` to `reached_s`. The clock showed `observed_s` after the test had looked."""
        # Unless the clock is manual, each step on the way to a deadline takes real time, which postpones the deadline.
        lag_s = 0.0 if self.plan.mode == "manual" else monotonic() - self.began_real_s
        for name, _, earliest_s, latest_s in self.deadlines:
            if name in passed and observed_s < earliest_s - ROUNDING_S:
                raise BrokenPromiseError(Promise.DUE, f"{name} happened {earliest_s - observed_s:g} s early")
            if name not in passed and reached_s > latest_s + lag_s - ROUNDING_S:
                raise BrokenPromiseError(
                    Promise.DUE, f"{name} had not happened {reached_s - latest_s:g} s after its time"
                )

    def _check_guards(self, kube: LocalCluster) -> None:
        for code in self.guarded:
            status = workloads.read_status(kube, f"job/{user_code.name_guard(code)}")
            if status.get("succeeded") != 2:
                raise BrokenPromiseError(
                    Promise.NOT_OUTRUN, f"the Job that needs the {code.value} has the status {status}"
                )

    def _check_loop(self, kube: LocalCluster) -> None:
        kube.apply(user_code.build_secret("loop"))
        try:
            self._advance_or_give_up(3600, LOOP_STALL_TIMEOUT_S, LOOP_PATIENCE_S)
        except TimeoutError as error:
            if "controller Looper" not in str(error):
                raise BrokenPromiseError(Promise.ENDS, f"the error does not name the loop: {error}") from error
        else:
            raise BrokenPromiseError(Promise.DUE, "advance returned although a controller still had work")

    def _advance(self, seconds: float) -> None:
        try:
            self._advance_or_give_up(seconds, WAIT_S, 2 * WAIT_S)
        except TimeoutError as error:
            raise BrokenPromiseError(Promise.ENDS, f"advance raised beside correct code: {error}") from error

    def _advance_or_give_up(self, seconds: float, stall_timeout_s: float, patience_s: float) -> None:
        """Calls `advance`, and aborts it after `patience_s` of real time."""
        reason = f"advance({seconds:g}) neither returned nor raised"
        has_ended = threading.Event()

        def abort_when_overdue() -> None:
            # It tries again, because the call may not have reached the clock yet.
            while not has_ended.wait(patience_s):
                self.clock.loop.call_soon_threadsafe(self.clock.stop_advancing, reason)

        watchdog = threading.Thread(target=abort_when_overdue)
        watchdog.start()
        try:
            self.cluster.advance(seconds, stall_timeout_s=stall_timeout_s)
        except RuntimeError as error:
            if str(error) != reason:
                raise
            raise BrokenPromiseError(Promise.ENDS, reason) from None
        finally:
            has_ended.set()
            watchdog.join()
