"""Decides which run starts next: a new fault, the confirmation of a failure, or a control.

An alarm needs three runs that each wait for the patience. So the other two start as soon as the first looks suspect, and
all alarms together cost about one patience.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import partial
from math import inf

from apiserver.explore.reporting.progress import Progress
from apiserver.explore.results import FAILURES, WARNINGS, PlannedFault, Run
from apiserver.explore.running.baseline import Baseline
from apiserver.explore.running.checked_runs import ControlRun, FaultRun, Outcome, Symptoms
from apiserver.explore.running.confirmation import Case, Role
from apiserver.explore.running.pool import ClusterPool
from apiserver.explore.running.runs import Subject
from kvcluster.support.timing.unpatched import monotonic

CONTROLS = 3
"""The controls for each checkpoint at which a run fails. The first one lasts as long as the failed run.

They double the runs without a fault that a race must escape to cause a false alarm. Each further one delays the alarm.
"""
MORE_CONTROLS = 6
"""The controls if only the order of a list differs. That of two items from a Go map is the same in most runs."""
CONTROL_ATTEMPTS = 2
"""How often a control may fail on the way to its checkpoint. Once can be chance; twice shows a flaky scenario or operator."""

Start = Callable[[], None]


class _Control:
    """One control, which may need several runs."""

    def __init__(self) -> None:
        self.run: ControlRun | None = None
        self.symptoms: Symptoms = frozenset()
        self.age_s = 0.0
        """It serves the failed runs that are at most so old."""
        self.attempts_left = CONTROL_ATTEMPTS


class Schedule:
    """Runs the faults of a plan.

    Attributes:
        baseline: What the runs are compared with.
    """

    def __init__(self, pool: ClusterPool, subject: Subject, baseline: Baseline) -> None:
        self._results: dict[PlannedFault, Run] = {}
        self._pool = pool
        self._subject = subject
        self.baseline = baseline
        self._is_fast = subject.command.clock is not None
        self._new: deque[PlannedFault] = deque()
        self._cases: dict[PlannedFault, list[Case]] = {}  # a second case is for the fault as it spans steps
        self._decided: dict[Case, Run] = {}
        self._running: dict[tuple[Case, Role], FaultRun] = {}
        self._controls: defaultdict[int, list[_Control]] = defaultdict(list)
        self._unfaulted: defaultdict[int, set[Hashable]] = defaultdict(set)

    def run(self, faults: Sequence[PlannedFault], deadline_s: float, progress: Progress) -> None:
        """Runs the faults in this order, until `time.monotonic` reaches the deadline.

        Those that have begun by then are decided: a run that was cut off in a wrong state could neither pass nor fail.
        """
        self._new.extend(faults)
        while self._new or self._cases:
            if monotonic() >= deadline_s:
                self._new.clear()
            self._start_next()
            for run, outcome in self._pool.collect():
                self._record(run, outcome)
            self._watch_controls()
            self._decide()
            waiting = {case.fault for (case, _), run in self._running.items() if run.is_waiting}
            progress(self._results.values(), len(faults), len(waiting))

    def sum_up(self) -> dict[PlannedFault, Run]:
        """Returns the result of each fault that has one. An unconfirmed failure, or a wait in a wrong state, is a warning."""
        for fault, cases in self._cases.items():
            runs = [run for case in cases if (run := self._decided.get(case) or case.abandon())]
            runs += [run.interim for (case, _), run in self._running.items() if case in cases and run.interim]
            if doubtful := [run for run in runs if run.verdict in (*FAILURES, *WARNINGS)]:
                self._results[fault] = _choose_worst(doubtful)
        return self._results

    @property
    def _open_cases(self) -> list[Case]:
        return [case for cases in self._cases.values() for case in cases if case not in self._decided]

    # ---- starting runs ----

    def _start_next(self) -> None:
        """Starts what is urgent even on a busy core, and the rest on free ones."""
        while self._pool.has_room and (start := next(self._find_urgent(), None)):
            start()
        while self._pool.has_capacity and (start := next(self._find_others(), None)):
            start()

    def _find_urgent(self) -> Iterator[Start]:
        """Yields the runs on which the first alarm depends."""
        verdicts = {run.verdict for run in self._results.values()}
        if verdicts.isdisjoint(FAILURES):
            doubtful = [case for case in self._open_cases if case.failures]
            if "recovered late" not in verdicts:  # otherwise the suspects probably wait for a timer too
                doubtful += [case for case in self._open_cases if self._find_suspect(case)]
            for case in doubtful[:1]:
                yield from self._find_checks(case)

    def _find_others(self) -> Iterator[Start]:
        """Yields the other runs. New faults go before suspects, which may still pass."""
        cases = self._open_cases
        for case in cases:
            yield from self._find_run(case, "run")
            if case.failures:
                yield from self._find_checks(case)
        if self._new:
            yield self._open_case
        for case in cases:
            yield from self._find_checks(case)

    def _find_suspect(self, case: Case) -> FaultRun | None:
        """With a faster clock, the first run is over so soon that an early confirmation would gain next to nothing."""
        run = self._running.get((case, "run"))
        return run if run and run.is_suspect and not case.is_fast else None

    def _find_run(self, case: Case, role: Role) -> Iterator[Start]:
        if case.needs(role) and (case, role) not in self._running:
            yield partial(self._start_run, case, role)

    def _find_checks(self, case: Case) -> Iterator[Start]:
        """Yields the confirmation and the controls of a case that has failed or is suspect."""
        if case.failures:
            failure = case.failures[0]
            checkpoint, age_s, count = failure.checkpoint, failure.age_s, _count_controls(failure)
        elif suspect := self._find_suspect(case):
            checkpoint, age_s, count = suspect.checkpoint, inf, CONTROLS
        else:
            return
        yield from self._find_run(case, "confirmation")
        if self._pool.takes_turns and len(case.failures) < 2:
            return
        controls = self._controls[checkpoint]
        controls += [_Control() for _ in range(count - len(controls))]
        for control in controls:
            if control.run is None and control.age_s < age_s and control.attempts_left:
                yield partial(self._start_control, control, checkpoint, is_long=control is controls[0])

    def _open_case(self) -> None:
        fault = self._new.popleft()
        self._cases[fault] = [case := Case(fault, is_fast=self._is_fast)]
        self._start_run(case, "run")

    def _start_run(self, case: Case, role: Role) -> None:
        subject = self._subject if role == "run" and case.is_fast else self._subject.at_normal_speed()
        run = self._running[case, role] = FaultRun(subject, self.baseline, case.fault, spans=case.spans, role=role)
        self._pool.start(run)

    def _start_control(self, control: _Control, checkpoint: int, *, is_long: bool) -> None:
        control.run = ControlRun(self._subject.at_normal_speed(), self.baseline, checkpoint, is_long=is_long)
        self._pool.start(control.run)

    # ---- their results ----

    def _record(self, run: object, outcome: Outcome | None) -> None:
        for checkpoint, symptoms in outcome.unfaulted.items() if outcome else ():
            self._unfaulted[checkpoint] |= symptoms
        if isinstance(run, ControlRun):
            control = next(control for control in self._controls[run.target] if control.run is run)
            control.run = None
            if outcome is not None and outcome.checkpoint < run.target:
                control.attempts_left -= 1
            elif outcome is not None:
                control.symptoms = outcome.symptoms if outcome.checkpoint == run.target else frozenset()
                control.age_s = inf
            return
        case, role = next(key for key, other in self._running.items() if other is run)
        self._note_span(case, self._running.pop((case, role)))
        if outcome is not None:
            case.record(role, outcome)

    def _note_span(self, case: Case, run: FaultRun) -> None:
        cases = self._cases[case.fault]
        if run.could_span and len(cases) == 1:
            cases.append(Case(case.fault, spans=True, is_fast=self._is_fast))

    def _watch_controls(self) -> None:
        ages_s = [case.failures[0].age_s for case in self._open_cases if case.failures]
        for controls in self._controls.values():
            for control in controls:
                if control.run is None or control.run.observed[1] <= control.age_s:
                    continue
                control.symptoms, control.age_s = control.run.observed
                if self._pool.takes_turns and control.age_s >= max(ages_s, default=0.0):
                    self._pool.cancel(control.run)
                    control.run = None

    def _find_noise(self, failure: Outcome) -> Symptoms | None:
        controls = self._controls[failure.checkpoint]
        if len(controls) < _count_controls(failure) or any(control.age_s < failure.age_s for control in controls):
            return None
        # Until its fault begins, every run is a control too.
        own = failure.unfaulted[max(failure.unfaulted)] if failure.unfaulted else frozenset()
        return own.union(self._unfaulted[failure.checkpoint], *(control.symptoms for control in controls))

    def _give_up_without_controls(self, case: Case) -> Run | None:
        if case.failures and not all(control.attempts_left for control in self._controls[case.failures[0].checkpoint]):
            return case.abandon("runs without a fault fail before they get as far")
        return None

    def _decide(self) -> None:
        for (case, _), run in self._running.items():
            self._note_span(case, run)
        for case in self._open_cases:
            if result := case.decide(self._find_noise) or self._give_up_without_controls(case):
                self._decided[case] = result
        for fault, cases in list(self._cases.items()):
            first = self._decided.get(cases[0])
            if first and (first.verdict in FAILURES or all(case in self._decided for case in cases)):
                self._results[fault] = _choose_worst([self._decided[case] for case in cases if case in self._decided])
                del self._cases[fault]
        for case, role in list(self._running):
            if case in self._decided or case.fault in self._results:
                self._pool.cancel(self._running.pop((case, role)))


def _count_controls(failure: Outcome) -> int:
    kinds = {difference.kind for difference in failure.run.differences}
    return MORE_CONTROLS if kinds == {"order"} else CONTROLS


def _choose_worst(runs: Sequence[Run]) -> Run:
    """Returns the result of a fault that was tried in two ways; the first of two equally bad ones."""
    ranks = (FAILURES, WARNINGS, ("recovered late",), ("passed",), ("not reached",))
    return min(runs, key=lambda run: next(rank for rank, verdicts in enumerate(ranks) if run.verdict in verdicts))
