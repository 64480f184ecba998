"""Runs the checks of properties: builds an experiment from the script of each check, and judges the recording of its run."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Self

from apiserver.client import Object
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.assessment import Assessment
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import Difference
from apiserver.explore.properties.additions import derive_additions, find_fate
from apiserver.explore.properties.dependents import derive_drifts, locate_dependents
from apiserver.explore.properties.first_reference import FirstReference, find_defect, list_dependents
from apiserver.explore.properties.goals import SampleStates, Start, Target, compare_with_times
from apiserver.explore.properties.scripts import Goal, Script, Stage, create_directly, name_convergence, write_scripts
from apiserver.explore.properties.wording import build_wait, complain, drop_consequences, format_steps
from apiserver.explore.results import Check, FieldCoverage, PlannedFault, Run
from apiserver.explore.running.cases import Case, Control
from apiserver.explore.running.experiment import Checkpoint, Ending, Expectation, Experiment, Recording, Trial, Wait
from apiserver.explore.running.pods import list_pending_pods
from apiserver.explore.running.pool import ClusterPool
from apiserver.explore.running.references import merge_activities, merge_profiles
from apiserver.explore.running.verdicts import mark_not_checked, report_stack_traces, summarize, tolerate
from apiserver.explore.steps import build_scenario
from apiserver.explore.tolerances import ADDITION_REMOVED, EDIT_NOT_REVERTED, SIMULATED_POD
from apiserver.testing.operator.writes import is_write

CHECKS_PER_RUN = 5
"""How many checks share a run at most.

More checks per run would save few starts of the operator, and a longer run would overrun a budget by more.
"""
WITHIN_RUN = (Goal.UNCHANGED, Goal.UNDISTURBED, Goal.INTACT)
"""The goals that compare with an earlier state of the same run.

Such a goal is already met before the operator reacts, so a run must wait as long as a reference before it passes.
"""
NOTHING_BROKEN = "the spec that cannot work has no effect on another object, so there is nothing to recover from"


class SampleChecks:
    """The checks of one sample, and what they expect.

    Args:
        first: The first reference of the sample.
        references: References that begin with the creation of the sample. They may have further steps.

    Attributes:
        states: The states that the checks must reach, learned from the references before and after the creation of the
            sample.
        created: The checkpoint after that creation, in each reference.
        scripts: All checks.
        has_effect: For each change that has been created directly, whether it ends differently from the sample.
    """

    def __init__(self, first: FirstReference, references: Sequence[Recording], tolerances: Tolerances) -> None:
        sample = self.sample = first.sample
        self.first = first
        self.tolerances = tolerances
        self.has_effect: dict[Check, bool] = {}
        self._empty_checkpoint = len(sample.companions)
        columns = [
            [reference.checkpoints[number] for reference in references] for number in range(self._empty_checkpoint + 2)
        ]
        *_, empty, self.created = columns
        self._usual = [merge_activities(checkpoints) for checkpoints in columns]
        # The further steps of the references change the sample as checks do. What those steps crash must be reported.
        self._profile = merge_profiles(references)._replace(stack_traces=merge_profiles([first.recording]).stack_traces)

        states = [checkpoint.state for checkpoint in self.created]
        written = {
            request.resource for checkpoint in self.created for request in checkpoint.requests if is_write(request)
        }
        self.states = SampleStates(
            sample, [checkpoint.state for checkpoint in empty], states, {*written, sample.plural}, tolerances
        )
        dependents = list(locate_dependents(states, list_dependents(self.created[0])))
        drifts = [
            drift
            for drift in derive_drifts(dependents)
            if not tolerances.is_excluded(drift.name, drift.path)  # its check could not fail
        ]
        additions = [
            addition
            for addition in derive_additions(dependents)
            if not tolerances.is_excluded(addition.name, addition.annotation.path)
        ]
        changes = first.changes
        self.scripts = write_scripts(sample, changes.list_checked(), changes.broken, drifts, additions, changes.main)

    def build_experiment(self, checks: Sequence[tuple[Script, Target | None]], *, needs_sample: bool) -> Experiment:
        """Returns an experiment that executes checks one after another.

        Each script comes with the state that its change must reach, or with None if it has no such target.
        """
        steps: list[Object] = [{"apply": obj} for obj in self.sample.companions]
        expectations = [Expectation(Wait.QUIET, usual=usual) for usual in self._usual[:-1]]
        if needs_sample:
            steps.append({"apply": self.sample.obj})
            expectations.append(self.expect(Goal.SAMPLE, self._empty_checkpoint)._replace(usual=self._usual[-1]))
        trials = []
        for script, target in checks:
            start = len(steps)
            trials.append(Trial(script.check, start + 1))
            for stage in script.stages:
                if stage.goal is Goal.BESIDE:
                    start = len(steps)
                steps += stage.steps
                expectations += [Expectation(Wait.NONE)] * (len(stage.steps) - 1)
                expectations.append(self.expect(stage.goal, start, target))
        assert len(expectations) == len(steps) + 1
        return Experiment("run", build_scenario(steps), expectations, trials, self._profile, is_derived=True)

    def expect(self, goal: Goal, start: int, target: Target | None = None) -> Expectation:
        """Returns how long a run waits for a goal, and how it compares the state with that goal.

        `start` is the number of the checkpoint before the check.
        """
        if goal is Goal.BROKEN:
            return Expectation(Wait.OPERATOR)
        if goal in (Goal.ANY, Goal.HANDLED):
            return Expectation(Wait.SETTLED)
        wait = Wait.SETTLED if goal in WITHIN_RUN else Wait.QUIET
        return Expectation(wait, partial(self._assess, goal, start, target), is_irreversible=goal is Goal.UNCHANGED)

    def _assess(
        self, goal: Goal, start: int, target: Target | None, earlier: Sequence[Checkpoint], state: EndState
    ) -> Assessment:
        return self.states.assess(goal, state, self.find_start(earlier, start), target)

    def find_start(self, checkpoints: Sequence[Checkpoint], start: int) -> Start:
        return Start(checkpoints[self._empty_checkpoint].state, checkpoints[start].state)

    def list_coverage(self, results: Mapping[PlannedFault | Check, Run]) -> Iterator[FieldCoverage]:
        """Yields the coverage of each change of the sample: whether it had an effect, had none, or was left out."""
        label = self.sample.label
        for script in self.scripts:
            if script.change is None:
                continue
            run, field = results.get(script.check), script.change.field
            if run is None:
                yield FieldCoverage(label, field, "left out", "its check did not run")
            elif run.verdict == "not checked" or script.check not in self.has_effect:
                yield FieldCoverage(label, field, "left out", run.remark)
            else:
                yield FieldCoverage(label, field, "changed" if self.has_effect[script.check] else "no effect")
        for field, reason in self.first.changes.left_out:
            yield FieldCoverage(label, field, "left out", self.created[0].state.redact(reason))


class ConvergenceCase(Case):
    """The check of the property `convergence`. It needs no run of its own, because it judges the sample's first reference."""

    def __init__(self, first: FirstReference, tolerances: Tolerances) -> None:
        super().__init__(name_convergence(first.sample), position=0)
        self.has_started = True
        self._first = first
        self._tolerances = tolerances

    async def prepare(self) -> Recording:
        return self._first.recording

    def can_follow(self, earlier: Sequence[Case]) -> bool:
        return False

    @classmethod
    def build(cls, cases: Sequence[Self]) -> Experiment:
        [case] = cases
        return case._first.recording.experiment._replace(inspect=None)

    def build_control(self, failure: Recording, hold_s: float) -> None:
        return None

    def judge(self, recording: Recording) -> Run:
        run, sample = summarize(recording, self.planned), self._first.sample
        if not recording.has_failed:
            return run
        return run._replace(
            error=f"after the create of {sample.label}, {run.error}",
            differences=_list_late_changes(recording, self._tolerances),
            reproduction=format_steps(sample, [], recording.last.state),
        )

    def tolerate(self, failure: Run, recording: Recording) -> Run:
        return _tolerate_simulated_pod(failure, recording, self._tolerances)


class CheckCase(Case):
    """The check of a property other than `convergence`, such as the deletion of one dependent for `drift`."""

    planned: Check

    def __init__(self, checks: SampleChecks, script: Script, pool: ClusterPool) -> None:
        self._checks = checks
        self._script = script
        self._pool = pool
        self._target: Target | None = None
        self._direct_creates: list[Recording] = []
        self._obstacle = ""
        # A restart would repair what earlier checks have left in the operator's memory. A step with a selector waits
        # for its objects, which an earlier check may have destroyed.
        first_stage = script.stages[0]
        has_selector = any("label_selector" in step for step in first_stage.steps)
        self._must_be_first = first_stage.goal is Goal.UNCHANGED or has_selector
        self._restores_sample = script.needs_sample and script.stages[-1].goal in (Goal.SAMPLE, Goal.UNCHANGED)
        position = 1
        if self._must_be_first:
            position = 0
        elif not self._restores_sample:
            position = 2
        super().__init__(script.check, position)

    def can_follow(self, earlier: Sequence[Case]) -> bool:
        if self._must_be_first or not self._script.needs_sample or len(earlier) >= CHECKS_PER_RUN:
            return False
        return all(
            isinstance(other, CheckCase) and other._checks is self._checks and other._restores_sample
            for other in earlier
        )

    @classmethod
    def build(cls, cases: Sequence[Self]) -> Experiment:
        checks = [(case._script, case._target) for case in cases]
        experiment = cases[0]._checks.build_experiment(checks, needs_sample=cases[0]._script.needs_sample)
        return experiment._replace(is_patient=not cases[0]._needs_second_target)

    def build_control(self, failure: Recording, hold_s: float) -> Control:
        *_, (stage, _) = self._walk_stages(failure)
        goal = stage.goal if stage.goal in (*WITHIN_RUN, Goal.GONE) else Goal.SAMPLE
        checks = self._checks
        experiment = checks.build_experiment([], needs_sample=goal is not Goal.GONE)
        afterward = checks.expect(goal, start=len(experiment.expectations) - 1)._replace(hold_s=hold_s)
        late_changes = _list_late_changes(checks.first.recording, checks.tolerances)
        return Control(
            (checks.sample.label, goal),
            experiment._replace(role="control", afterward=afterward),
            frozenset(difference.key for difference in late_changes),
        )

    # ---- the goal of a change: the changed sample, created directly ----

    @property
    def _needs_second_target(self) -> bool:
        """Whether the changed sample has been created directly only once, so that a failure cannot be trusted yet.

        One direct create is enough for a pass. Before a failure counts, a second one must show which values are random.
        """
        return self._target is not None and len(self._target.states) == 1 and not self._obstacle

    async def prepare(self) -> Recording | None:
        if self._script.change is None or self._target is not None:
            return None
        checks = self._checks
        recording = await self._create_directly()
        if not recording.trials:
            return recording
        if recording.ending in (Ending.EXITED, Ending.HOT_LOOP):  # no spec justifies these
            self._script = create_directly(self._script)
            checks.has_effect[self.planned] = True
            return recording
        target = checks.states.learn_target([recording.last.state])
        self._obstacle = self._find_defect(recording, target)
        if self._obstacle:
            return recording
        self._target = target
        checks.states.own_resources |= {request.resource for request in recording.last.requests if is_write(request)}
        effects = {(effect.name, effect.path) for effect in checks.states.list_effects(target.effects)}
        effects.discard((checks.sample.name, self.planned.field))  # a changed annotation is no effect
        checks.has_effect[self.planned] = bool(effects)
        if not effects:
            self.why_vacuous = "the changed field has no effect, even when the sample is created with it"
        return None

    async def refine(self, recording: Recording) -> bool:
        if not self._needs_second_target:
            return False
        assert self._target is not None
        states = self._checks.states
        second = await self._create_directly()
        self._obstacle = self._find_defect(second, states.learn_target([second.last.state]))
        if self._obstacle:
            return True
        self._target = states.learn_target([*self._target.states, second.last.state])
        _, checkpoint = next(self._walk_stages(recording))
        assessment = checkpoint.assessment
        earlier = [*assessment.violations, *(warning.difference for warning in assessment.warnings)]
        remaining = {difference.key for difference in states.compare_changed(checkpoint.state, self._target)}
        return bool(earlier) and not recording.error and remaining.isdisjoint(one.key for one in earlier)

    async def _create_directly(self) -> Recording:
        experiment = self._checks.build_experiment([(create_directly(self._script), None)], needs_sample=False)
        expectations = [*experiment.expectations[:-1], Expectation(awaits_retries=True)]
        recording = await self._pool.run(experiment._replace(role="changed-sample", expectations=expectations))
        self._direct_creates.append(recording)
        return recording

    def _find_defect(self, direct_create: Recording, target: Target) -> str:
        """Returns why the changed sample does not work even when it is created directly; "" if it works.

        Its state is then no goal for the check, because an operator rightly keeps the old objects that still work.
        """
        checkpoint, references = direct_create.last, self._checks.created
        lacks_objects = any(effect.kind == "missing" for effect in target.effects)
        defect = direct_create.error if direct_create.has_failed else find_defect(checkpoint, references)
        if not defect and lacks_objects and list_dependents(references[0]) and not list_dependents(checkpoint):
            defect = "the operator creates nothing for it"
        if not defect:
            return ""
        return f"the changed sample does not work when it is created: {defect}"

    # ---- the result ----

    def _walk_stages(self, recording: Recording) -> Iterator[tuple[Stage, Checkpoint]]:
        """Yields the stages that a run has begun, each with its last checkpoint."""
        trial, _ = recording.find_trial(self.planned)
        number = trial.step - 1
        for stage in self._script.stages:
            if number < recording.last.number:
                number = min(number + len(stage.steps), recording.last.number)
                yield stage, recording.checkpoints[number]

    def judge(self, recording: Recording) -> Run:
        run = self._judge_states(recording)
        for logged in (*self._direct_creates, recording):
            run = report_stack_traces(run, logged, self._checks.tolerances)
        return run

    def _judge_states(self, recording: Recording) -> Run:
        trial, _ = recording.find_trial(self.planned)
        stages = list(self._walk_stages(recording))
        own_checkpoints = recording.checkpoints[trial.step : stages[-1][1].number + 1]
        requests = [request for checkpoint in own_checkpoints for request in checkpoint.requests]
        run = summarize(recording, self.planned)._replace(requests=requests)
        if self._obstacle:
            return mark_not_checked(run, self._obstacle)

        if recording.ending in (Ending.STEP_REJECTED, Ending.SCENARIO_FAILED):
            reason = recording.last.state.redact(str(recording.exception))
            if self._target is None or len(stages) == 1:
                return mark_not_checked(run, f"the server rejects a step: {reason}")
            # Only the undo is impossible, as for a volume that can grow but not shrink. The change itself was checked.
            del stages[-1]
            recording = recording._replace(ending=Ending.FINISHED, error="", checkpoints=recording.checkpoints[:-1])
            remark = f"the server does not allow the change back: {reason}"
            run = summarize(recording, self.planned)._replace(requests=requests, remark=remark)

        if recording.ending not in (Ending.EXITED, Ending.HOT_LOOP):
            for stage, checkpoint in stages:
                if obstacle := self._find_obstacle(stage, checkpoint, recording, trial.step - 1):
                    return mark_not_checked(run, obstacle, is_applicable=obstacle != NOTHING_BROKEN)

        if recording.has_failed:
            return self._describe_violation(run, stages, recording.last.state)
        for count, (_, checkpoint) in enumerate(stages, 1):
            if checkpoint.assessment.warnings:
                return self._describe_violation(run, stages[:count], checkpoint.state)
        if self._script.additions:
            return self._judge_additions(run, recording.checkpoints[trial.step - 1], own_checkpoints)
        return run

    def _judge_additions(self, run: Run, before: Checkpoint, checkpoints: Sequence[Checkpoint]) -> Run:
        """Returns the result of a check that has added annotations. `checkpoints` has one for each of its steps.

        A removal needs no second run and no control, because the run has recorded the operator's write.
        """
        checks, script, state = self._checks, self._script, checkpoints[-1].state
        requests = [checkpoint.requests for checkpoint in checkpoints]
        fate = find_fate(script.additions, checks.sample.name, checks.states.references, before.state, state, requests)
        if fate.obstacle:
            return mark_not_checked(run, state.redact(fate.obstacle))
        if not ADDITION_REMOVED.holds(len(fate.removed)):
            return run
        complaints = [addition.annotation.complaint.format(addition.name) for addition in fate.removed]
        failure = run._replace(
            verdict="wrong state",
            error=state.redact("\n".join(complaints)),
            reproduction=format_steps(checks.sample, script.stages[0].steps, state),
        )
        return tolerate(failure, ADDITION_REMOVED, checks.tolerances)

    def _find_obstacle(self, stage: Stage, checkpoint: Checkpoint, recording: Recording, start: int) -> str:
        """Returns why the state after a stage says nothing about the property; "" if it does."""
        states, violations = self._checks.states, checkpoint.assessment.violations
        writes = [request for request in checkpoint.requests if is_write(request)]
        if stage.goal in (Goal.HANDLED, Goal.UNDISTURBED) and not writes:
            return "the operator ignores the new object"
        if stage.goal is Goal.BROKEN:
            by_chance = {difference.key for difference in recording.checkpoints[start].assessment.violations}
            before = self._checks.find_start(recording.checkpoints, start)
            if not states.has_moved_others(checkpoint.state, before, by_chance):
                return NOTHING_BROKEN
        if stage.goal is Goal.BESIDE and violations:
            is_rejected = any(write.status in (403, 422) for write in writes)
            if is_rejected or list_pending_pods(checkpoint.state):
                return "the two objects compete for something, such as a node port or the capacity of the nodes"
        unwatched = recording.experiment.profile.watched - checkpoint.watched
        if stage.goal is Goal.UNCHANGED and unwatched and not violations:
            return f"the restarted operator does not watch {', '.join(sorted(unwatched))}"
        # The server or a webhook may default a patched sample differently, and the dependents then rightly differ too.
        if stage.goal in (Goal.SAMPLE, Goal.CHANGED) and self.planned.kind != "drift":
            for violation in filter(states.is_in_spec, violations):
                if not self._checks.first.has_written(violation.field):
                    return f"the sample itself ends with other defaults: {violation}"
        return ""

    def _describe_violation(self, run: Run, stages: Sequence[tuple[Stage, Checkpoint]], state: EndState) -> Run:
        """Adds a sentence about the last of these stages to a result, and the steps that reproduce it."""
        script, states = self._script, self._checks.states
        stage, _ = stages[-1]
        shown: Sequence[Difference] = ()
        if run.error:
            error = f"{script.check.action}; afterward, {run.error}"
        else:
            shown = drop_consequences(run.differences, states)
            error = complain(script, stage, shown, states.expected.compare(state).differences)
            if script.edit is not None and script.edit.stays_in(state):
                error = f"{script.edit.name}: an edit of {script.edit.field} stays"

        wait = None
        if stage.goal is Goal.CHANGED and self._target is not None:
            wait = build_wait(shown, self._target.states)
        elif stage.goal is Goal.GONE:
            wait = build_wait(shown, states.empty)
        elif stage.goal not in WITHIN_RUN:  # a wait cannot show that something stays as it is
            wait = build_wait(shown, states.references)
        steps = [step for taken, _ in stages for step in taken.steps]
        reproduction = format_steps(states.sample, steps, state, needs_sample=script.needs_sample, last=wait)
        return run._replace(differences=shown, error=state.redact(error), reproduction=reproduction)

    def tolerate(self, failure: Run, recording: Recording) -> Run:
        edit, last = self._script.edit, recording.last
        has_edit_stayed = edit is not None and recording.ending is Ending.WRONG_STATE and edit.stays_in(last.state)
        if EDIT_NOT_REVERTED.holds(last.assessment.violations, has_edit_stayed=has_edit_stayed):
            return tolerate(failure, EDIT_NOT_REVERTED, self._checks.tolerances)
        return _tolerate_simulated_pod(failure, recording, self._checks.tolerances)


def _tolerate_simulated_pod(failure: Run, recording: Recording, tolerances: Tolerances) -> Run:
    """Turns a failure into a warning if a real pod might have prevented it. No pod prevents an exit or a hot loop."""
    if recording.ending in (Ending.EXITED, Ending.HOT_LOOP):
        return failure
    for request in recording.last.requests:
        if SIMULATED_POD.holds(request, has_exec_handlers=recording.has_exec_handlers):
            reason = f"the operator tried to reach a simulated pod ({request.resource_path})"
            return tolerate(failure, SIMULATED_POD, tolerances, reason)
    return failure


def _list_late_changes(convergence: Recording, tolerances: Tolerances) -> list[Difference]:
    """Returns what an operator that does not converge has changed after it had seemed idle."""
    if not convergence.has_failed or len(convergence.checkpoints) <= len(convergence.experiment.expectations):
        return []
    return compare_with_times(convergence.checkpoints[-2].state, convergence.last.state, tolerances)
