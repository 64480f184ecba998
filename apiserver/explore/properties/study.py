"""All runs for one sample: its references, the runs of its changed versions, its checks, and their confirmation.

A failure becomes an alarm only if two runs have a symptom in common, and one of them has executed the check alone.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from apiserver.explore.properties.check_runs import Attempt, CheckRun, Queue, Task
from apiserver.explore.properties.dependents import derive_drifts
from apiserver.explore.properties.goals import SampleStates, Target, has_stuck_pod
from apiserver.explore.properties.sample_runs import Recording, RecordingRun, Watching, WatchRun
from apiserver.explore.properties.samples import Sample
from apiserver.explore.properties.scripts import Script, block, create_directly, name_convergence, write_scripts
from apiserver.explore.properties.survey import Survey
from apiserver.explore.results import FAILURES, PROPERTIES, Check, FieldCoverage, Run
from apiserver.explore.running.baseline import REFERENCES
from apiserver.explore.running.pool import AnyRun, ClusterPool
from apiserver.explore.running.runs import RejectedSampleError, Subject
from apiserver.explore.tolerances import Tolerances
from apiserver.server.fault_injection import LoggedRequest
from apiserver.testing.operator.writes import is_write

CHECKS_PER_SERIES = 3
"""Another series starts when so many checks wait for each. Fewer are over before a new operator has created the sample."""
IGNORED = "the operator ignores the sample: it creates nothing, and the status stays empty"
FAILING = "the operator fails on the sample, and creates nothing"
RESTLESS = "the operator does not become idle after the creation of the sample"
UNWORKABLE = "the changed sample does not work when it is created"


class _Job(NamedTuple):
    """A run to start. It is built again if another run has disturbed its operator."""

    build: Callable[[], AnyRun]
    on_result: Callable[[Any], None]
    on_new_copy: bool = False


class Study:
    """The runs for one sample. Use it in the exploring thread.

    Args:
        pause_s: The longest time for which the operator is known to pause before it goes on.
        may_learn: Whether to stop if it pauses for longer, so that the states that were recorded are not final.
        reports_convergence: Whether convergence is among the checks.

    Attributes:
        scripts: All checks; None until the references have finished.
        obstacle: Why the sample has no references, if so.
        warning: An error that the operator has reported in an Event in each of them, if any.
        references: The runs that have created the sample.
        judge: What is known from them.
        learned_pause_s: If it has stopped for a longer pause, that pause; otherwise 0.
    """

    def __init__(
        self,
        pool: ClusterPool,
        subject: Subject,
        sample: Sample,
        masks: Tolerances,
        survey: Survey,
        pause_s: float,
        *,
        may_learn: bool,
        reports_convergence: bool,
    ) -> None:
        self.sample = sample
        self.survey = survey
        self.pause_s = pause_s
        self.scripts: list[Script] | None = None
        self.obstacle = ""
        self.warning = ""
        self.references: list[Recording] = []
        self.judge: SampleStates | None = None
        self.learned_pause_s = 0.0
        self._pool = pool
        self._subject = subject
        self._masks = masks
        self._may_learn = may_learn
        self._reports_convergence = reports_convergence
        self._urgent: deque[_Job] = deque(self._refer(has_survey=not number) for number in range(REFERENCES))
        self._later: deque[_Job] = deque()
        self._running: dict[AnyRun, _Job] = {}
        self._queue = Queue()
        self._chosen: list[Script] = []
        self._awaited_targets = 0
        self._restless = 0
        self._watches: list[Run] = []
        self._contacts: list[str] = []
        self._started_watches = 0
        self._attempts: defaultdict[Check, list[Attempt]] = defaultdict(list)
        self._results: dict[Check, Run] = {}
        self._has_effect: dict[Check, bool] = {}

    # ---- for the checker ----

    def begin(self, chosen: Sequence[Script]) -> None:
        """Queues these checks."""
        self._chosen = list(chosen)
        for script in chosen:
            if script.obstacle:
                self._skip(script.check, script.obstacle)
            elif script.change is not None:
                self._awaited_targets += 1
                self._later.append(self._create_changed(script, partial(self._on_target, script)))
            elif not script.needs_sample:
                self._later.appendleft(self._check(Task(script)))
            elif script.stages:
                self._queue.tasks.append(Task(script))
        self._queue.expects_more = self._awaited_targets > 0

    def watch(self) -> None:
        """Queues a run that checks convergence. It is needed for any check, since it shows whether a quiet state is final."""
        self._started_watches += 1
        build = partial(
            WatchRun, self._subject, self.sample, self.pause_s, self._masks, is_reported=self._reports_convergence
        )
        self._urgent.append(_Job(build, self._on_watch))

    def drop_waiting(self) -> None:
        """Drops the checks that have not begun. The others go on, with their confirmation."""
        self._later.clear()
        self._queue.tasks.clear()
        self._queue.expects_more = False

    def stop(self) -> None:
        """Cancels all runs."""
        for run in self._running:
            self._pool.cancel(run)
        for pending in (self._running, self._urgent, self._later, self._queue.tasks):
            pending.clear()

    @property
    def is_done(self) -> bool:
        return not (self._running or self._urgent or self._later or self._queue.tasks or self._queue.attempts)

    @property
    def waiting(self) -> int:
        """The number of checks that wait for a retry."""
        return sum(run.is_waiting and run.role == "confirmation" for run in self._running)

    def find_starts(self) -> Iterator[Callable[[], None]]:
        """Yields what should start next, most urgent first."""
        if self._urgent:
            yield lambda: self._start(self._urgent.popleft())
        series = [run for run in self._running if isinstance(run, CheckRun) and run.is_series]
        if len(self._queue.tasks) > CHECKS_PER_SERIES * len(series):
            yield lambda: self._start(self._check(None))
        if self._later:
            yield lambda: self._start(self._later.popleft())
        elif len(self._queue.tasks) > 2 * sum(not run.has_begun for run in series) + 1:  # a core would be unused
            yield lambda: self._start(self._check(None))

    def record(self, run: AnyRun, result: object) -> None:
        """Takes the result of a run, if it is one of this study's. Raises ExplorationError."""
        if (job := self._running.pop(run, None)) is None:
            return
        if result is None:
            self._urgent.appendleft(job)
        elif isinstance(result, RejectedSampleError):
            if self.scripts is not None and not self.obstacle:  # the references could create it
                raise result
            self._give_up(str(result), PROPERTIES)
            self.stop()
        else:
            job.on_result(result)

    def update(self) -> None:
        """Takes what the runs in progress have found."""
        while self._queue.attempts and not self.learned_pause_s:
            self._on_attempt(*self._queue.attempts.popleft())
        if self._started_watches == 1 and any(isinstance(run, WatchRun) and run.is_suspect for run in self._running):
            self.watch()

    def sum_up(self, *, is_final: bool) -> dict[Check, Run]:
        """Returns the results so far. Until convergence is decided, a failure is none. At the end, it is then a warning."""
        convergence = self._judge_convergence()
        results = {check: _doubt(attempts[-1].run, "the exploration ended before it was confirmed")
                   for check, attempts in self._attempts.items() if is_final and attempts[-1].has_failed}  # fmt: skip
        for check, run in self._results.items():
            if run.verdict not in FAILURES:
                results[check] = run
            elif convergence is not None:
                results[check] = _soften(_discount(run, convergence))
            elif is_final:
                results[check] = _doubt(
                    run, "the exploration ended before it was known whether the sample's state is final"
                )
        if convergence is not None:
            results.setdefault(name_convergence(self.sample), convergence)
        return {script.check: results[script.check] for script in self._chosen if script.check in results}

    def find_gap(self) -> str:
        """Returns why the sample itself keeps its checks from telling anything; "" if it does not."""
        is_restless = any(run.remark == RESTLESS for run in self.sum_up(is_final=True).values())
        return self.obstacle or (RESTLESS if is_restless else "")

    def list_coverage(self, results: dict[Check, Run]) -> Iterator[FieldCoverage]:
        """Yields what has become of each change. `results` is from `sum_up`."""
        label = self.sample.label
        for script in self.scripts or ():
            if script.change is None:
                continue
            run, field = results.get(script.check), script.change.field
            if run is None or run.verdict == "not checked":
                yield FieldCoverage(label, field, "left out", run.remark if run else "its check did not run")
            else:
                yield FieldCoverage(label, field, "changed" if self._has_effect[script.check] else "no effect")
        redact = self.references[0].state.redact if self.references else str
        yield from (FieldCoverage(label, field, "left out", redact(reason)) for field, reason in self.survey.left_out)

    def _start(self, job: _Job) -> None:
        run = job.build()
        self._running[run] = job
        self._pool.start(run, on_new_copy=job.on_new_copy)

    def _skip(self, check: Check, reason: str, requests: Sequence[LoggedRequest] = ()) -> None:
        """`requests` are those of a run that has led to this. A denied one is reported, although the check is not run."""
        self._results[check] = Run(None, "not checked", requests=requests, remark=reason, check=check)

    # ---- the references ----

    def _refer(self, *, has_survey: bool) -> _Job:
        def build() -> RecordingRun:
            run = RecordingRun(self._subject, self.sample, self.pause_s)
            run.survey = self.survey.run if has_survey else None
            return run

        return _Job(build, partial(self._on_reference, has_survey), on_new_copy=True)

    def _on_reference(self, has_survey: bool, recording: Recording) -> None:
        if self.scripts is not None:
            return
        if recording.run.verdict != "passed":
            self._restless += 1
            if self._restless == 1:
                self._urgent.append(self._refer(has_survey=has_survey))
            else:
                self._give_up(RESTLESS, PROPERTIES[1:])
            return
        self.references.append(recording)
        if len(self.references) < REFERENCES:
            return
        warnings = [_find_warning(reference) for reference in self.references]
        self.warning = recording.state.redact(warnings[-1]) if all(warnings) else ""
        if not any(map(self._shows_work, self.references)):
            self._give_up(f"{FAILING}: {self.warning}" if self.warning else IGNORED, PROPERTIES)
            return
        states = [reference.state for reference in self.references]
        own = {request.resource for reference in self.references for request in reference.requests if is_write(request)}
        empty = [reference.empty for reference in self.references]
        self.judge = SampleStates(self.sample, empty, states, {*own, self.sample.plural}, self._masks)
        drifts = [
            drift
            for drift in derive_drifts(states, self.references[0].list_dependents())
            if not self._masks.is_excluded(drift.name, drift.path)  # its check could not fail
        ]
        self.scripts = write_scripts(self.sample, self.survey.changes, self.survey.broken, drifts, self.survey.main)

    def _shows_work(self, recording: Recording) -> bool:
        """Returns whether the operator has done more than a framework does by itself, which annotates each object."""
        writes = [request for request in recording.requests if is_write(request) and request.status < 300]
        if any((request.resource, request.name) != (self.sample.plural, self.sample.name.name) for request in writes):
            return True
        stored = recording.state.objects.get(self.sample.name, {})
        # The operator may have no work until the deletion. Its webhook may have added the finalizer.
        has_finalizer = any("kopf" not in name for name in stored.get("metadata", {}).get("finalizers") or ())
        has_status = bool(writes) and bool(set(stored.get("status") or ()) - {"kopf"})
        return has_status or (has_finalizer and not self.warning)

    def _give_up(self, obstacle: str, blocked: Sequence[Any]) -> None:
        self.obstacle = obstacle
        self.scripts = [
            block(self.sample, kind, obstacle) if kind in blocked else Script(name_convergence(self.sample))
            for kind in PROPERTIES
        ]

    @property
    def _watched(self) -> frozenset[str]:
        return frozenset.intersection(*(reference.watched for reference in self.references))

    # ---- convergence ----

    def _on_watch(self, watching: Watching) -> None:
        self._watches.append(watching.run)
        self._contacts.append(watching.contact)
        if self._may_learn and watching.pause_s:
            self.learned_pause_s = watching.pause_s
            self.stop()
            self._queue.attempts.clear()
        elif watching.run.verdict != "passed" and self._started_watches == 1 and not self._restless:
            self.watch()

    def _judge_convergence(self) -> Run | None:
        """Returns None while a run is needed. A reference that has not become idle counts as a second run."""
        failures = [run for run in self._watches if run.verdict != "passed"]
        is_confirmed = bool(failures) and len(failures) + self._restless > 1
        if not self._watches or not (is_confirmed or len(self._watches) == self._started_watches):
            return None
        run = (failures or self._watches)[0]._replace(check=name_convergence(self.sample))
        if not failures and not self._restless:
            return run
        if not failures:
            run = run._replace(verdict="never idle", error=RESTLESS)
            is_confirmed = self._restless > 1
        return _allow_for_simulation(run, self._contacts) if is_confirmed else _doubt(run, "another run became idle")

    # ---- the changed samples ----

    def _create_changed(self, script: Script, on_result: Callable[[Recording], None]) -> _Job:
        def build() -> RecordingRun:
            assert script.change is not None
            run = RecordingRun(self._subject, self.sample, self.pause_s, self._watched)
            run.role, run.changed = "changed-sample", script.change.changed
            return run

        return _Job(build, on_result)

    def _on_target(self, script: Script, recording: Recording) -> None:
        assert self.judge is not None
        target = self.judge.learn_target([recording.state])
        if recording.run.verdict == "operator exited" or recording.is_hot:  # no spec excuses these
            symptoms = frozenset([(0, recording.run.verdict)])
            self._attempts[script.check].append(Attempt(recording.run._replace(check=script.check), symptoms))
            self._has_effect[script.check] = True
            self._urgent.append(self._check(Task(create_directly(script)), is_patient=True))
        elif defect := self._find_defect(recording, target):
            self._skip(script.check, f"{UNWORKABLE}: {defect}", recording.requests)
        else:
            self.judge.own_resources |= {request.resource for request in recording.requests if is_write(request)}
            self._has_effect[script.check] = bool(self.judge.list_effects(target.effects))
            self._queue.tasks.append(Task(script, target))
        self._awaited_targets -= 1
        self._queue.expects_more = self._awaited_targets > 0

    def _find_defect(self, recording: Recording, target: Target) -> str:
        """Returns why a changed sample defines no goal. If it cannot work, an operator rightly keeps what still does."""
        usual = {(request.resource, request.status) for one in self.references for request in one.rejected}
        if recording.run.error:
            return recording.run.error
        if request := next((one for one in recording.rejected if (one.resource, one.status) not in usual), None):
            return f"the server rejects a write of {request.resource} with status {request.status}"
        if has_stuck_pod(recording.state) and not has_stuck_pod(self.references[0].state):
            return "a pod does not start"
        if not any(effect.kind == "missing" for effect in target.effects):
            return ""
        if self.references[0].list_dependents() and not recording.list_dependents():
            return "the operator creates nothing for it"
        if _find_warning(recording) and not any(map(_find_warning, self.references)):
            return "the operator reports an error"
        return ""

    def _on_second_target(self, task: Task, recording: Recording) -> None:
        assert self.judge is not None
        assert task.target is not None
        if defect := self._find_defect(recording, self.judge.learn_target([recording.state])):
            del self._attempts[task.script.check]
            self._skip(task.script.check, f"{UNWORKABLE}: {defect}", recording.requests)
        else:
            target = self.judge.learn_target([*task.target.states, recording.state])
            [first] = self._attempts[task.script.check]
            if first.changed is not None and not any(
                (0, difference.key) in first.symptoms
                for difference in self.judge.compare_changed(first.changed, target)
            ):  # it has failed only in what the change makes random
                del self._attempts[task.script.check]
            self._urgent.append(self._check(task._replace(target=target), is_patient=True))

    # ---- the checks ----

    def _check(self, task: Task | None, *, is_patient: bool = False) -> _Job:
        assert self.judge is not None
        arguments = (self._subject, self.judge, self.pause_s, self._watched, self._queue, task)
        return _Job(partial(CheckRun, *arguments, is_patient=is_patient), lambda _: None)

    def _on_attempt(self, task: Task, attempt: Attempt) -> None:
        check = task.script.check
        if check.kind == "path-independence" and task.target is None and not attempt.has_failed:
            self._results[check] = _doubt(self._attempts.pop(check)[0].run, "it did not in another run")
            return
        (attempts := self._attempts[check]).append(attempt)
        if (result := _decide(attempts)) is not None:
            self._results[check] = result
            del self._attempts[check]
        elif (
            task.target is not None and len(task.target.states) == 1
        ):  # a second one shows what the change makes random
            self._urgent.append(self._create_changed(task.script, partial(self._on_second_target, task)))
        else:
            self._urgent.append(self._check(task, is_patient=True))


def _decide(attempts: Sequence[Attempt]) -> Run | None:
    """Returns the result of a check; None if it needs another attempt. All but the first were alone, and patient."""
    *earlier, last = attempts
    if not earlier:
        return None if last.has_failed else last.run
    if any(last.symptoms & attempt.symptoms for attempt in earlier):
        return _allow_for_simulation(last.run, [attempt.contact for attempt in attempts])
    if len(earlier) == 1:
        return last.run if last.run.verdict in ("recovered late", "not checked") else None
    if failure := next((attempt for attempt in attempts[1:] if attempt.has_failed), None):
        return _doubt(failure.run, "other runs of this check did not show the same")
    if last.run.verdict != "passed":
        return last.run
    return _doubt(attempts[0].run, "it then passed twice by itself; it may need a race, or the checks before it")


def _doubt(run: Run, reason: str) -> Run:
    return run._replace(verdict="unconfirmed", remark=f"{run.verdict}, but {reason}")


def _allow_for_simulation(failure: Run, contacts: Sequence[str]) -> Run:
    """Turns a failure into a warning if a real pod might have prevented it. Only the operator's author can tell."""
    contact = next(filter(None, contacts), "")
    return _doubt(failure, f"the operator has tried to reach a simulated pod ({contact})") if contact else failure


def _soften(run: Run) -> Run:
    """Turns an edit that stays into a warning. In public operators, it is usually deliberate."""
    is_edit = run.check is not None and run.check.kind == "drift" and run.check.place.startswith("edit:")
    return run._replace(verdict="edit not reverted") if is_edit and run.verdict == "wrong state" else run


def _discount(failure: Run, convergence: Run) -> Run:
    """Returns a failure, unless an operator that does not converge explains it."""
    moving = {difference.key for difference in convergence.differences}
    is_unexplained = any(difference.key not in moving for difference in failure.differences)
    if convergence.verdict == "passed" or failure.verdict == "operator exited" or is_unexplained:
        return failure
    return Run(None, "not checked", requests=failure.requests, remark=RESTLESS, check=failure.check)


def _find_warning(recording: Recording) -> str:
    """Returns the first line of the operator's first Event that is not of the type Normal; "" if there is none."""
    for request in recording.requests:
        if request.resource == "events" and request.verb == "create":
            with suppress(LookupError, ValueError):  # the body was dropped, or cannot be decoded
                event = request.json()
                if event.get("type", "Normal") != "Normal":
                    return str(event.get("message") or event.get("note") or event["type"]).partition("\n")[0]
    return ""
