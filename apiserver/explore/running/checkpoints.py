"""Compares the state of one run at its checkpoints, which are the moments before the first step and after each step.

A difference that an earlier checkpoint has already shown is not blamed on a later fault or check, and is not reported
again.
"""

from __future__ import annotations

from collections.abc import Hashable
from math import inf

from apiserver.explore.comparing.assessment import Assessment, Tolerated
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import ObjectName
from apiserver.explore.running.experiment import Activity, Checkpoint
from apiserver.explore.running.situation import Situation
from apiserver.explore.tolerances import ALSO_WITHOUT_FAULT


class Checkpoints:
    """Compares the states of a run, and keeps the checkpoints.

    Attributes:
        passed: The checkpoints that the run has passed.
        longest_step_s: The longest time from the start of a step to its last change.
    """

    def __init__(self, run: Situation) -> None:
        self.passed: list[Checkpoint] = []
        self.longest_step_s = 0.0
        self._run = run
        self._assessed: tuple[EndState, Assessment] | None = None
        self._chance_keys: set[Hashable] = set()
        self._tolerated_creates: dict[ObjectName, int] = {}

    def forget_assessment(self) -> None:
        """Drops the cached result of `assess`. Call it when the expectation may have changed."""
        self._assessed = None

    def assess(self) -> Assessment:
        """Compares the present state with the expected one. Nothing is computed again unless an object has changed."""
        run = self._run
        state, assess = run.sample.state, run.expectation.assess
        if assess is None:
            return Assessment()
        if self._assessed is not None and self._assessed[0] is state:
            return self._assessed[1]

        assessment = assess(self.passed, state)
        violations, warnings = [], list(assessment.warnings)
        for difference in assessment.violations:
            tolerated_creates = self._tolerated_creates.get(difference.name, -inf)
            if difference.kind == "recreated" and difference.extra_creates <= tolerated_creates:
                continue
            if run.is_tested and run.conditions.tolerances.covers(
                ALSO_WITHOUT_FAULT, {difference.key}, self._chance_keys
            ):
                warnings.append(Tolerated(difference, ALSO_WITHOUT_FAULT.id))
            else:
                violations.append(difference)
        assessment = assessment._replace(violations=violations, warnings=warnings)
        self._assessed = (state, assessment)
        return assessment

    def build(self, assessment: Assessment | None) -> Checkpoint:
        """Returns a `Checkpoint` with the present state and the requests since the last step.

        `assessment` is None if the next step starts without a comparison.
        """
        run, log = self._run, self._run.step_log
        return Checkpoint(
            number=run.checkpoint_number,
            state=run.sample.state,
            assessment=assessment or Assessment(),
            is_skipped=assessment is None,
            is_tested=run.is_tested,
            activity=Activity(log.counts.copy(), log.pause_s, is_polling=run.operator.quiet_s < run.judgment.idle_s),
            requests=list(log.requests),
            rejected=list(log.rejected),
            watched=run.sample.client.watched,
            pending_pods={},
        )

    def add(self, checkpoint: Checkpoint) -> None:
        """Records a checkpoint that the run passes."""
        self.passed.append(checkpoint)
        self.longest_step_s = max(self.longest_step_s, self._run.operator.changed_s - self._run.step_log.began_s)
        self._assessed = None

        # Until its trial begins, every run is a control: what differs now differs by chance.
        self._chance_keys.update(difference.key for difference in checkpoint.assessment.violations)
        # The counts of creates and deletes are cumulative, so later checkpoints would report the same ones again.
        for difference, _ in checkpoint.assessment.warnings:
            if difference.kind in ("recreated", "transient"):
                self._tolerated_creates[difference.name] = difference.extra_creates
