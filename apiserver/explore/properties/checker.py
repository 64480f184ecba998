"""Drives the studies of all samples on one pool, and collects their results."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from apiserver.client import Object
from apiserver.explore.planning.selection import Selection
from apiserver.explore.properties.samples import Sample, identify
from apiserver.explore.properties.scripts import name_convergence, write_life_cycle
from apiserver.explore.properties.study import Study
from apiserver.explore.properties.survey import Survey
from apiserver.explore.reporting.evidence import describe_failure
from apiserver.explore.reporting.layout import pluralize
from apiserver.explore.reporting.progress import Progress
from apiserver.explore.results import Alarm, Check, Exploration, ExplorationError, FieldCoverage, LeftOut, Omission, Run
from apiserver.explore.running.pool import ClusterPool
from apiserver.explore.running.runs import Subject
from apiserver.explore.tolerances import Tolerances
from kvcluster.support.timing.unpatched import monotonic

ALL_FIELDS_HINT = "all_fields=True (--all-fields) changes them too, and a pattern for `only` selects some."


class Checker:
    """Checks the properties of samples.

    Args:
        all_fields: Whether to change all fields of the schemas.
        deadline_s: When the budget ends, by `time.monotonic`.

    Attributes:
        planned: The checks to execute, once `plan` has returned.
        left_out: The other checks.
    """

    def __init__(
        self,
        pool: ClusterPool,
        subject: Subject,
        samples: Sequence[Sample],
        masks: Tolerances,
        selection: Selection,
        *,
        all_fields: bool,
        deadline_s: float,
    ) -> None:
        self.planned: list[Check] = []
        self._pool = pool
        self._subject = subject
        self._masks = masks
        self._selection = selection
        self._all_fields = all_fields
        self._deadline_s = deadline_s
        self._names = {identify(obj).name for sample in samples for obj in (sample.obj, *sample.companions)}
        self._studies = [self._open(sample, 0.0) for sample in samples]
        self.left_out: list[LeftOut] = []

    def _open(self, sample: Sample, pause_s: float) -> Study:
        survey = Survey(
            sample, self._names, self._selection.includes, all_fields=self._all_fields, deadline_s=self._deadline_s
        )
        arguments = (self._pool, self._subject, sample, self._masks, survey, pause_s)
        is_selected = self._selection.will_execute(name_convergence(sample))
        return Study(*arguments, may_learn=not pause_s, reports_convergence=is_selected)

    def plan(self, *, will_run: bool) -> None:
        """Runs the references, whatever the budget is. Raises ExplorationError if the operator works on no sample."""
        for study in self._studies:
            if will_run and study.scripts is None:
                study.watch()
        self._drive(lambda: all(study.scripts is not None for study in self._studies), self._relearn)
        if all(script.obstacle for study in self._studies for script in study.scripts or ()):
            study = self._studies[0]
            if not study.references:
                raise ExplorationError(study.obstacle)
            message = study.obstacle.replace("the sample", f"the sample {study.sample.label}", 1)
            raise ExplorationError(describe_failure(message, study.references[0].run))
        checks = [script.check for study in self._studies for script in study.scripts or ()]
        try:
            self.planned, self.left_out = self._selection.choose_checks(checks)
        except ExplorationError as error:  # the id may be that of a sample without checks
            raise ExplorationError("\n".join([str(error), *self.list_gaps()])) from None
        if not self.planned:  # `run` will not be called, and the faults need the pool for themselves
            for study in self._studies:
                study.stop()

    def run(self, progress: Progress) -> None:
        """Executes the planned checks. After the budget, it only decides those that have begun."""
        progress.say(f"the samples were created; the plan has {pluralize(len(self.planned), 'check')} of properties")

        def show() -> None:
            runs = [run for study in self._studies for run in study.sum_up(is_final=False).values()]
            progress(runs, len(self.planned), sum(study.waiting for study in self._studies))

        def is_over() -> bool:
            if monotonic() > self._deadline_s:
                for study in self._studies:
                    study.drop_waiting()
            return all(study.is_done for study in self._studies)

        begun: set[Study] = set()
        while True:
            for study in self._studies:
                if study not in begun:
                    chosen = [script for script in study.scripts or () if script.check in self.planned]
                    study.begin(chosen)
                    if all(script.obstacle for script in chosen):
                        study.stop()
            begun.update(self._studies)
            self._drive(is_over, show)
            if monotonic() > self._deadline_s or not self._relearn():
                break
            self.plan(will_run=False)
        for study in self._studies:
            study.stop()

    def _relearn(self) -> bool:
        """Starts those studies again that have taken a quiet state for the final one. Returns whether there were any."""
        outdated = [number for number, study in enumerate(self._studies) if study.learned_pause_s]
        for number in outdated:
            self._studies[number] = self._open(self._studies[number].sample, self._studies[number].learned_pause_s)
            self._studies[number].watch()
        return bool(outdated)

    def _drive(self, is_over: Callable[[], bool], after_turn: Callable[[], object]) -> None:
        pool = self._pool
        while not is_over():
            while pool.has_capacity and (starts := [start for study in self._studies for start in study.find_starts()]):
                starts[0]()
            for run, result in pool.collect():
                for study in self._studies:
                    study.record(run, result)
            for study in self._studies:
                study.update()
            after_turn()

    @property
    def pause_s(self) -> float:
        """The longest time for which the operator has paused before it went on."""
        return max((study.pause_s for study in self._studies), default=0.0)

    def list_gaps(self) -> list[str]:
        """Returns a sentence for each sample whose checks cannot tell anything, or not all of them."""
        return [f"{study.sample.label}: {gap}" for study in self._studies if (gap := study.find_gap())]

    def write_scenario(self) -> list[Object]:
        """Returns the steps for the faults. Raises ExplorationError if no sample has references."""
        usable = [(study.sample, study.survey.main) for study in self._studies if not study.obstacle]
        if not usable:
            raise ExplorationError(self._studies[0].obstacle)
        return write_life_cycle(usable)

    def add_results(self, exploration: Exploration) -> Exploration:
        """Adds all that is known, even if the checks were stopped."""
        reason: Omission = "interrupted" if exploration.interrupted else "over budget"
        results: dict[Check, Run] = {}
        coverage: list[FieldCoverage] = []
        not_compared, notes = [], []
        for study in self._studies:
            own = {} if study.learned_pause_s else study.sum_up(is_final=True)
            results |= own
            if any(check.kind == "path-independence" for check in own):
                coverage += study.list_coverage(own)
                if not study.survey.is_complete:
                    hint = "The budget or `only` has left them out." if self._all_fields else ALL_FIELDS_HINT
                    notes.append(f"The schema of {study.sample.label} has further fields. {hint}")
            if study.judge is not None and study.warning:
                notes.append(
                    f"The operator reports a problem in each run that creates {study.sample.label}: {study.warning}"
                )
            if study.judge is not None and own:
                not_compared += study.judge.list_not_compared()
        missing = [LeftOut(check, reason) for check in self.planned if check not in results]
        return exploration._replace(
            references=[*(one.run for study in self._studies for one in study.references), *exploration.references],
            runs=[*results.values(), *exploration.runs],
            left_out=[*self.left_out, *missing, *exploration.left_out],
            not_compared=list(dict.fromkeys([*not_compared, *exploration.not_compared])),
            coverage=coverage,
            warnings=[Alarm("sample not checked", [gap]) for gap in self.list_gaps()],
            notes=[*exploration.notes, *notes],
        )
