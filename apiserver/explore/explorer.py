"""Drives an exploration: the references, the plan, and the runs with faults and checks. `Explorer.run` is the procedure."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf
from typing import Any, NamedTuple

from apiserver.client import Manifests, Object
from apiserver.diagnosis.assumptions import Assumption, Assumptions, describe_assumptions
from apiserver.explore.planning.selection import NoFaultError, Plan, Selection, order_for_execution
from apiserver.explore.properties.accepted_changes import AcceptedChanges
from apiserver.explore.properties.check_cases import CheckCase, ConvergenceCase, SampleChecks
from apiserver.explore.properties.first_reference import FirstReference, build_creation
from apiserver.explore.properties.life_cycle import LifeCycle, Part
from apiserver.explore.properties.samples import MissingCrdError, Sample, identify, read_samples
from apiserver.explore.properties.scripts import Script, block, name_convergence
from apiserver.explore.reporting.claims import list_claimed
from apiserver.explore.results import (
    PROPERTIES,
    Alarm,
    Check,
    Exploration,
    ExplorationError,
    FieldCoverage,
    LeftOut,
    Omission,
    PlannedFault,
    Run,
)
from apiserver.explore.running.cases import Case
from apiserver.explore.running.experiment import Ending, Experiment, Profile, Recording
from apiserver.explore.running.fault_cases import ExpectedScenario, FaultCase, StepMeanings
from apiserver.explore.running.pool import ClusterPool
from apiserver.explore.running.references import (
    REFERENCES,
    ReferenceFailedError,
    describe_pending_pods,
    describe_stack_traces,
    merge_profiles,
    record_reference,
    record_references,
)
from apiserver.explore.running.scheduler import Scheduler
from apiserver.explore.running.stack_traces import find_stack_traces
from apiserver.explore.running.verdicts import VERDICTS, describe_recording, summarize
from apiserver.explore.steps import build_scenario
from apiserver.explore.tolerances import PENDING_POD, SAMPLE_NOT_CHECKED, UNCONFIRMED, Tolerance
from apiserver.testing.operator.network_errors import explain_network_errors
from kvcluster.support.concurrency.tasks import Nursery, run_all
from kvcluster.support.wording import pluralize

ALL_FIELDS_HINT = "all_fields=True (--all-fields) changes them too, and a pattern for `only` selects some."


class Inputs(NamedTuple):
    """The scenario and the samples to explore.

    `crds` and `namespaces` are those that exist in the user's cluster. `LocalCluster.explore` documents the other
    attributes.
    """

    scenario: Callable[[Any], object] | None
    samples: Manifests | None
    crds: Sequence[Object]
    namespaces: Sequence[str]
    all_fields: bool
    list_only: bool


class Explorer:
    """Executes one exploration, and collects its results. `budget_s` is its time budget, and infinite if there is none.

    Attributes:
        scheduler: Runs the faults and checks, and has their results so far.
        planned: The faults and checks in the order in which they start.
        is_running_cases: Whether the references have finished, and those faults and checks have begun.
    """

    def __init__(self, pool: ClusterPool, inputs: Inputs, selection: Selection, budget_s: float) -> None:
        self.scheduler = Scheduler(pool)
        self.planned: list[PlannedFault | Check] = []
        self.is_running_cases = False
        self._pool = pool
        self._tolerances = pool.settings.tolerances
        self._inputs = inputs
        self._selection = selection
        self._budget_s = budget_s
        self._samples: list[FirstReference] = []
        self._checks: list[SampleChecks] = []
        self._references: list[Recording] = []
        self._expected: ExpectedScenario | None = None
        self._plan = Plan([], [], [])
        self._cases: list[Case] = []
        self._left_out_checks: list[LeftOut] = []
        self._findings: list[Alarm] = []  # those without a fault or a check; most are warnings
        self._notes: list[str] = []
        self._obstacle = ""  # why no fault can be tried
        self._error = ""  # why the faults and checks have ended early
        self._network_note = ""
        pool.observers.append(self._note_network_errors)

    async def run(self, say: Callable[[str], None]) -> None:
        """Executes all runs. The budget begins after the references.

        Raises:
            ExplorationError: Nothing can be tested, for example because the operator ignores all samples.
        """
        inputs, selection = self._inputs, self._selection
        # A replay needs the first references too, since they show the timers for which all other references wait.
        if inputs.samples:
            await self._record_first_references()
            say(f"the first reference finished; {REFERENCES} more run without a fault")

        # If the scenario fails without a fault, the checks may still show why.
        references: list[Recording] = []
        if selection.has_faults:
            try:
                references = await self._record_scenario()
            except ExplorationError as error:
                self._give_up_faults(error, can_go_on=selection.has_checks)

        check_cases: list[Case] = []
        checks: list[Check] = []
        if selection.has_checks:
            checks, check_cases = await self._plan_checks(references if inputs.scenario is None else [])
        if self._obstacle and not checks:
            raise ExplorationError(self._obstacle)

        fault_cases: list[Case] = []
        if self._expected is not None:
            try:
                self._plan = selection.choose([reference.trace for reference in references])
            except NoFaultError as error:
                self._give_up_faults(error, can_go_on=True)
            faults = order_for_execution(self._plan.faults, has_budget=self._budget_s < inf)
            fault_cases = [FaultCase(self._expected, fault) for fault in faults]

        self._cases = [*fault_cases, *check_cases]
        self.planned = [*(case.planned for case in fault_cases), *checks]
        if not inputs.list_only:
            size = f"{pluralize(len(fault_cases), 'fault')} and {pluralize(len(checks), 'check')}"
            say(f"the runs without a fault finished; the plan has {size}")
            self.is_running_cases = True
            # A replay has no deadline, but the same scenario as the exploration that has printed it.
            budget_s = inf if selection.is_replay else self._budget_s
            try:
                await self.scheduler.run(self._cases, budget_s)
            except ExplorationError as error:  # the alarms so far must not get lost
                self._error = str(error)

    def _give_up_faults(self, error: ExplorationError, *, can_go_on: bool) -> None:
        if self._inputs.list_only or not can_go_on:
            raise error
        self._obstacle = f"no fault could be tried: {error}"

    def _note_network_errors(self, recording: Recording) -> None:
        if not self._network_note:
            self._network_note = explain_network_errors(recording.log, has_own_network=recording.has_own_network)

    def _warn(self, tolerance: Tolerance, symptom: str) -> None:
        warning = Alarm("not checked", [symptom], tolerance=tolerance.id)
        if warning not in self._findings:
            self._findings.append(warning)

    # ---- the samples ----

    async def _read_samples(self) -> list[Sample]:
        """Reads the samples. If a CRD is missing, the operator gets one run in which to install it."""
        inputs = self._inputs
        assert inputs.samples is not None
        try:
            return read_samples(inputs.samples, inputs.crds, inputs.namespaces)
        except MissingCrdError as error:
            missing = error
        experiment = Experiment("reference", build_scenario([]), is_reference=True, is_derived=True)
        try:
            objects = (await record_reference(self._pool, experiment)).last.state.objects
        except ExplorationError as error:
            raise ExplorationError(f"{missing}\n\nThe operator did not install the CRD either: {error}") from None
        crds = [obj for name, obj in objects.items() if name.kind == "CustomResourceDefinition"]
        return read_samples(inputs.samples, crds, inputs.namespaces)

    async def _record_first_references(self) -> None:
        selection = self._selection
        samples = await self._read_samples()
        names = {identify(obj).name for sample in samples for obj in (sample.obj, *sample.companions)}
        firsts, runs = [], []
        for sample in samples:
            changes = AcceptedChanges(
                sample,
                names,
                selection.includes,
                all_fields=self._inputs.all_fields,
                budget_s=self._budget_s,
            )
            first = FirstReference(sample, changes)
            firsts.append(first)
            runs.append(first.record(self._pool, reports_convergence=selection.will_execute(name_convergence(sample))))
        await run_all(*runs, expected=(ExplorationError,))
        self._samples = firsts

        if not any(first.can_check_convergence for first in firsts):
            if firsts[0].recording.ending is Ending.STEP_REJECTED:
                raise ExplorationError(firsts[0].obstacle)
            raise ExplorationError(describe_recording(firsts[0].obstacle, firsts[0].recording))
        for first in firsts:
            self._references.append(first.recording)
            if SAMPLE_NOT_CHECKED.holds(first.obstacle):
                self._warn(SAMPLE_NOT_CHECKED, f"{first.sample.label}: {first.obstacle}")
                continue
            for diagnosis in describe_pending_pods(first.recording):
                self._warn(PENDING_POD, diagnosis)
            if first.problem:
                self._notes.append(
                    f"The operator reports a problem when {first.sample.label} is created: {first.problem}"
                )

    @property
    def _usable_samples(self) -> list[FirstReference]:
        return [first for first in self._samples if not first.obstacle]

    @property
    def _known_profile(self) -> Profile:
        """What the first run of each sample has shown about the operator: its longest pause, and its usual stack traces.

        The later references need that, because they do not wait as long as those first runs.
        """
        if not self._usable_samples:
            return Profile()
        profile = merge_profiles([first.recording for first in self._usable_samples])
        return Profile(pause_s=profile.pause_s, stack_traces=profile.stack_traces)

    # ---- the scenario for the faults ----

    async def _record_scenario(self) -> list[Recording]:
        if self._inputs.scenario is None:
            references, meanings = await self._record_life_cycle()
        else:
            experiment = Experiment("reference", self._inputs.scenario, profile=self._known_profile, is_reference=True)
            references, meanings = await record_references(self._pool, experiment), StepMeanings()
            for diagnosis in describe_pending_pods(references[0]):
                self._warn(PENDING_POD, diagnosis)
        self._references += references
        self._expected = ExpectedScenario(references, meanings, self._tolerances)
        self._notes += self._expected.list_notes()
        return references

    async def _record_life_cycle(self) -> tuple[list[Recording], StepMeanings]:
        """Runs the references of the scenario that is derived from the samples, and returns them with the meanings of its steps.

        If the operator fails on a change even without a fault, the change is left out, and the references are repeated.
        """
        if not self._usable_samples:
            raise ExplorationError(describe_recording(self._samples[0].obstacle, self._samples[0].recording))
        omitted: set[Part] = set()
        crashes: dict[Part, Alarm] = {}  # those that have happened once
        while True:
            life_cycle = LifeCycle(self._usable_samples, self._budget_s, omitted)
            experiment = Experiment(
                "reference",
                build_scenario(life_cycle.steps),
                life_cycle.expectations,
                profile=self._known_profile,
                is_reference=True,
                is_derived=True,
            )
            try:
                async with Nursery(expected=(ExplorationError,)) as nursery:
                    # Most changes work, so they are tried while the references run.
                    attempts = [
                        nursery.start(first.try_main_change(self._pool, self._known_profile), "trial of a change")
                        for first in self._usable_samples
                    ]
                    references = await record_references(self._pool, experiment)
                defects = [defect for attempt in attempts if (defect := attempt.result())]
            except ReferenceFailedError as error:
                part, failure = life_cycle.find_failed_part(error.recording), error.recording
                if part is None:
                    raise
            else:
                if not defects and (part_and_defect := life_cycle.find_defective_part(references[0])):
                    part, defect = part_and_defect
                    omitted.add(part)
                    defects = [f"No fault was injected into {part.description}, because {defect} without a fault."]
                if not defects:
                    break
                self._notes += defects
                continue

            # No spec justifies a crash or a hot loop. Like any alarm, it must happen twice.
            is_crash = failure.ending in (Ending.EXITED, Ending.HOT_LOOP)
            if is_crash:
                symptoms = [f"without a fault, {part.description} fails: {failure.error}"]
                for trace in find_stack_traces(failure.log):
                    symptoms.append(failure.last.state.redact(f"{trace.error} ({trace.frame})"))
                crash = Alarm(VERDICTS[failure.ending], symptoms)
                if crashes.pop(part, None) is None:
                    crashes[part] = crash
                    continue
                self._findings.append(crash)

            omitted.add(part)
            omission = f"the scenario for the faults omits {part.description}, which fails without a fault"
            if is_crash or failure.ending is Ending.STEP_REJECTED:  # for example, a number may only grow
                self._notes.append(f"{omission[0].upper()}{omission[1:]}: {failure.error}")
            else:
                self._warn(SAMPLE_NOT_CHECKED, f"{omission}: {failure.error}")
        self._findings += [crash._replace(tolerance=UNCONFIRMED.id) for crash in crashes.values()]
        if fields := life_cycle.fields_over_budget:
            self._notes.append(f"Because of the budget, no fault was injected into a change of {', '.join(fields)}.")
        return references, life_cycle.meanings

    # ---- the checks ----

    async def _plan_checks(self, life_cycle: Sequence[Recording]) -> tuple[list[Check], list[Case]]:
        """Returns the selected checks, and a case for each one that needs a run."""
        usable = self._usable_samples
        # The scenario for the faults begins with the creation of the first sample, so they share their references.
        self._checks = await run_all(
            *(self._build_checks(first, life_cycle if first is usable[0] else []) for first in usable),
            expected=(ExplorationError,),
        )
        scripts: list[Script] = []
        cases: dict[Check, Case] = {}
        for first in self._samples:
            if first.can_check_convergence:
                cases[name_convergence(first.sample)] = ConvergenceCase(first, self._tolerances)
            if first.obstacle:
                for kind in PROPERTIES:
                    if kind == "convergence" and first.can_check_convergence:
                        scripts.append(Script(name_convergence(first.sample)))
                    else:
                        scripts.append(block(first.sample, kind, first.obstacle))
                continue
            checks = self._checks[usable.index(first)]
            scripts += checks.scripts
            cases |= {script.check: CheckCase(checks, script, self._pool) for script in checks.scripts if script.stages}

        try:
            chosen, self._left_out_checks = self._selection.choose_checks([script.check for script in scripts])
        except ExplorationError as error:  # the id may be that of a sample without checks
            raise ExplorationError("\n".join([str(error), *self._list_warnings()])) from None
        for script in scripts:
            if script.obstacle and script.check in chosen:
                self.scheduler.results[script.check] = Run(
                    None, "not checked", remark=script.obstacle, check=script.check, is_applicable=script.is_applicable
                )
        return chosen, [cases[check] for check in chosen if check in cases]

    async def _build_checks(self, first: FirstReference, references: Sequence[Recording]) -> SampleChecks:
        if not references:
            experiment = build_creation(first.sample)._replace(profile=self._known_profile)
            references = await record_references(self._pool, experiment)
            self._references += references
        return SampleChecks(first, references, self._tolerances)

    # ---- the result ----

    def _list_warnings(self) -> list[str]:
        return [warning.symptoms[0] for warning in self._findings]

    def _list_assumptions(self) -> list[str]:
        """Returns a note on the containers whose outcome was assumed in the references, if there are any."""
        merged = Assumptions()
        for reference in self._references:
            recorded = reference.assumptions.without_plain_servers()
            pods: dict[Assumption, str] = {}
            for assumption, pod in recorded.pods.items():
                # Each run generates other names for its workloads. An operator may copy a Secret into a command.
                command = reference.last.state.redact(assumption.command)
                pods.setdefault(assumption._replace(workload="", command=command), pod)
            merged = merged.merge(recorded._replace(pods=pods))
        note = describe_assumptions(merged)
        return [note] if note else []

    def build_result(self, *, is_interrupted: bool) -> Exploration:
        """Returns the results so far. `conclude` adds the alarms to them.

        Call it after `run` has ended or has been cancelled.
        """
        exploration = Exploration(
            references=[summarize(reference) for reference in self._references],
            runs=[],
            duration_s=0.0,
            notes=[*self._plan.notes, *self._notes, *self._list_assumptions()],
            left_out=[*self._plan.left_out, *self._left_out_checks],
            interrupted=is_interrupted,
            error=self._error,
            obstacle=self._obstacle,
            stack_traces=describe_stack_traces(self._references),
            network_note=self._network_note,
        )
        if self._inputs.list_only and not is_interrupted:
            return exploration._replace(planned=self.planned, notes=[*self._list_warnings(), *exploration.notes])

        results = self.scheduler.collect_results()
        in_order: list[PlannedFault | Check] = list(self._plan.faults)
        in_order += [planned for planned in self.planned if isinstance(planned, Check)]
        reason: Omission = "interrupted" if is_interrupted or self._error else "over budget"
        not_compared = self._expected.list_not_compared() if self._expected and self._plan.faults else []
        coverage: list[FieldCoverage] = []
        notes = list(exploration.notes)
        for checks in self._checks:
            kinds = {script.check.kind for script in checks.scripts if script.check in results}
            if kinds:
                not_compared += checks.states.list_not_compared()
            if "path-independence" in kinds:
                coverage += checks.list_coverage(results)
                if not checks.first.changes.is_complete:
                    hint = "The budget or `only` left them out." if self._inputs.all_fields else ALL_FIELDS_HINT
                    notes.append(f"The schema of {checks.sample.label} has further fields. {hint}")
        runs = [results[planned] for planned in in_order if planned in results]
        vacuous = {case.planned: case.why_vacuous for case in self._cases if case.why_vacuous}
        has_further_fields = not all(checks.first.changes.is_complete for checks in self._checks)
        claimed = list_claimed(
            in_order, runs, self._selection, exploration.left_out, vacuous, has_further_fields=has_further_fields
        )
        return exploration._replace(
            runs=runs,
            claimed=claimed,
            vacuous=vacuous,
            budget_s=self._budget_s,
            left_out=[*exploration.left_out, *(LeftOut(trial, reason) for trial in in_order if trial not in results)],
            not_compared=list(dict.fromkeys(not_compared)),
            coverage=coverage,
            warnings=self._findings,
            notes=notes,
        )
