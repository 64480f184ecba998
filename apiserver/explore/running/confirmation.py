"""Decides whether a failure is an alarm. The rule is the same for faults and for checks:

1. The case has failed alone, at normal speed, and with the whole patience.
2. Controls without the fault or the check do not show all of its symptoms.
3. A second run of the case has failed too, or all of its symptoms have been confirmed for other cases.

Like Hypothesis with a flaky example, an exploration never drops a failure that it cannot repeat: it becomes a warning.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Hashable
from functools import partial

from apiserver.explore.results import FAILURES, Run
from apiserver.explore.running.cases import Case, Control
from apiserver.explore.running.experiment import Recording, Symptoms
from apiserver.explore.running.pool import ClusterPool
from apiserver.explore.running.verdicts import mark_not_checked, summarize, tolerate
from apiserver.explore.tolerances import ALSO_WITHOUT_FAULT, UNCONFIRMED
from kvcluster.support.concurrency.tasks import Nursery

CONTROLS = 3
"""The number of control runs for each checkpoint at which a run fails.

If the failed run has waited for a timer of the operator, one control waits as long.

With the three references, a race must then stay hidden in six runs without a fault to cause a false alarm.
"""
MORE_CONTROLS = 6
"""The number of control runs if only the order of a list differs.

More are needed then, because two items from a Go map have the same order in most runs.
"""
CONTROL_ATTEMPTS = 2
"""How often a control may fail on the way to its checkpoint. Once can be chance; twice shows a flaky scenario or operator."""
REPEAT_ATTEMPTS = 3
"""How often a repeated run is attempted if the request for its fault does not come.

That request is known to exist, and an alarm depends on the repetition.
"""


def judge_alone(case: Case, recording: Recording) -> Run:
    """Returns the result of a case from a run that has tried no other case. If the case never began, it is "not checked"."""
    if any(record.has_begun for record in recording.trials):
        return case.judge(recording)
    return describe_miss(case, recording)


def describe_miss(case: Case, recording: Recording) -> Run:
    """Returns the result "not checked" for a case whose fault was never injected, or whose check never started."""
    run = summarize(recording, case.planned)
    reason = ""
    if recording.has_failed and not recording.last.is_tested:
        reason = "; ".join(["the run failed before it got there", *run.symptoms[:1]])
        # The failure has needed no fault, so the case stays undecided.
        run = run._replace(superseded=((run.verdict, ALSO_WITHOUT_FAULT.id),))
    elif case.planned.kind == "stale-cache" and _has_reached_point(case, recording):
        return mark_not_checked(run, "", is_applicable=False)  # no event has followed the write, so none was held back
    return mark_not_checked(run, reason)


def _has_reached_point(case: Case, recording: Recording) -> bool:
    records = zip(recording.experiment.trials, recording.trials, strict=False)
    return any(trial.planned == case.planned and record.hit is not None for trial, record in records)


class Confirmation:
    """Repeats failed runs and executes control runs, to decide which failures of an exploration are alarms.

    Attributes:
        suspects: The cases that have failed or are in a wrong state, and are not decided yet, each with its result so far.
    """

    def __init__(self, pool: ClusterPool, nursery: Nursery) -> None:
        self.suspects: dict[Case, Run] = {}
        self._pool = pool
        self._nursery = nursery  # for the controls, which several cases share
        self._tolerances = pool.settings.tolerances
        self._controls: dict[Hashable, asyncio.Task[Symptoms | None]] = {}
        self._confirmed: defaultdict[Hashable, set[Hashable]] = defaultdict(set)  # by the key of the control
        self._locks: defaultdict[Hashable, asyncio.Lock] = defaultdict(asyncio.Lock)

    def note_interim(self, case: Case, recording: Recording) -> None:
        """Records a case as a suspect while its run is still waiting in a wrong state.

        It also starts the control that waits for the whole patience, so that the two long waits overlap.
        It does not if the runs must take turns, or if the run has a faster clock.
        """
        run = case.judge(recording)
        if run.verdict in FAILURES and run.symptoms:
            self.suspects[case] = run
        if not self._pool.takes_turns and not recording.experiment.is_fast:
            self._start_control(case, recording, 0)

    async def run_alone(self, case: Case, *, is_fast: bool = False, is_patient: bool = True) -> Recording:
        """Runs a case again, without others."""
        experiment = case.build([case])
        experiment = experiment._replace(
            role="confirmation", is_fast=experiment.is_fast and is_fast, is_patient=is_patient
        )
        for _ in range(REPEAT_ATTEMPTS):
            recording = await self._pool.run(experiment, partial(self._on_interim, case))
            if recording.trials and recording.trials[0].has_begun:
                break
        return recording

    def _on_interim(self, case: Case, recording: Recording | None) -> None:
        if recording is not None:
            self.note_interim(case, recording)

    async def decide(self, case: Case, recording: Recording, earlier: Recording | None = None) -> Run:
        """Returns the final result of a case.

        Args:
            case: The case.
            recording: A run in which only this case has begun. If it has failed, it has had the whole patience.
            earlier: Another run in which the case has failed, if there is one.
        """
        run = judge_alone(case, recording)
        if run.verdict not in FAILURES:
            return run
        # A stack trace or an exit whose tolerance is turned off is a fact of this run, and needs no patience.
        if not recording.has_failed:
            return run
        assert recording.is_conclusive
        self.suspects[case] = run

        # With a faster clock, a timeout may expire only because the host is not faster too.
        if recording.experiment.is_fast:
            at_normal_speed = await self.decide(case, await self.run_alone(case), recording)
            if at_normal_speed.verdict in FAILURES:
                remarks = [at_normal_speed.remark, "confirmed at normal speed"]
                return at_normal_speed._replace(remark="; ".join(filter(None, remarks)))
            if at_normal_speed.verdict == "warning":
                return at_normal_speed
            return self.doubt(run, "another run did not fail at normal speed")

        run = case.tolerate(run, recording)
        if run.verdict not in FAILURES:
            return run

        # What the controls show too is not the case's doing.
        noise = await self._find_noise(case, recording)
        if noise is None:
            return self.doubt(run, "control runs fail before they get as far")
        if ALSO_WITHOUT_FAULT.holds(recording.symptoms, noise):
            return tolerate(run, ALSO_WITHOUT_FAULT, self._tolerances, "a control run shows the same")
        blamed = [difference for difference in run.differences if not ALSO_WITHOUT_FAULT.holds({difference.key}, noise)]
        if blamed and len(blamed) < len(run.differences) and self._tolerances.apply(ALSO_WITHOUT_FAULT):
            run = run._replace(differences=blamed)

        failed_runs = 2 if await self._is_repeatable(case, recording, earlier, noise) else 1
        if UNCONFIRMED.holds(failed_runs):
            return self.doubt(run, "another run did not show the same")
        return run

    def doubt(self, failure: Run, reason: str) -> Run:
        """Turns a failure into the warning `unconfirmed`, with a reason such as "another run did not show the same"."""
        return tolerate(failure, UNCONFIRMED, self._tolerances, reason)

    async def _is_repeatable(self, case: Case, failure: Recording, other: Recording | None, noise: Symptoms) -> bool:
        control = case.build_control(failure, 0.0)
        place = case if control is None else control.key
        symptoms = failure.symptoms - noise
        async with self._locks[place, symptoms]:  # one bug shows under many faults, whose runs fail at the same time
            if symptoms <= self._confirmed[place]:
                return True
            if other is None or not _shows_same_failure(other, failure, noise):
                # The first run has shown that no timer repairs this, so the second need not wait for one.
                other = await self.run_alone(case, is_patient=False)
                if judge_alone(case, other).verdict not in FAILURES or not _shows_same_failure(other, failure, noise):
                    return False
            self._confirmed[place] |= symptoms
            return True

    async def _find_noise(self, case: Case, failure: Recording) -> Symptoms | None:
        """Runs the controls, and returns the symptoms that they show without any fault or check.

        Returns None if a control fails before it reaches the checkpoint of the failure.
        """
        kinds = {difference.kind for difference in failure.last.assessment.violations}
        count = MORE_CONTROLS if kinds == {"order"} else CONTROLS
        noise: Symptoms = frozenset()
        for task in [self._start_control(case, failure, number) for number in range(count)]:
            if task is not None:
                symptoms = await task
                if symptoms is None:
                    return None
                noise |= symptoms
        control = case.build_control(failure, 0.0)
        return noise if control is None else noise | control.known_symptoms

    def _start_control(self, case: Case, failure: Recording, number: int) -> asyncio.Task[Symptoms | None] | None:
        hold_s = self._pool.settings.patience_s if number == 0 and failure.is_late else 0.0
        control = case.build_control(failure, hold_s)
        if control is None:
            return None
        key = (control.key, number, hold_s)
        if key not in self._controls:
            self._controls[key] = self._nursery.start(self._run_control(control), "control run", is_daemon=True)
        return self._controls[key]

    async def _run_control(self, control: Control) -> Symptoms | None:
        experiment = control.experiment
        target = experiment.last_checkpoint
        if target is None:
            target = len(experiment.expectations) - 1
        for _ in range(CONTROL_ATTEMPTS):
            recording = await self._pool.run(experiment)
            if recording.last.number >= target:
                return recording.symptoms
        return None


def _shows_same_failure(other: Recording, failure: Recording, noise: Symptoms) -> bool:
    """Returns whether a second run supports a failure.

    Races decide how much damage a bug does, so any lasting damage counts. A run that has given up might only have been
    late, so it must have a difference in common with the failure, or be stuck at the same checkpoint.
    """
    if not other.has_failed:
        return False
    if other.is_conclusive or not other.is_late:
        return not other.symptoms <= noise
    if other.symptoms & failure.symptoms - noise:
        return True
    return bool(failure.error) and other.last.number == failure.last.number
