"""The first run of a sample. It creates the sample, and then waits for the operator's timers.

That run shows whether the operator works on the sample at all, and for how long a quiet state may not be final. It is also
the check of convergence. All other runs start after it, so a wrong setup is reported at once.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from apiserver.errors import StatusError
from apiserver.explore import kopf
from apiserver.explore.differences import ObjectName
from apiserver.explore.paths import SPEC, Path, is_within
from apiserver.explore.properties.accepted_changes import AcceptedChanges
from apiserver.explore.properties.changes import Change
from apiserver.explore.properties.samples import Sample, identify
from apiserver.explore.properties.scripts import name_convergence
from apiserver.explore.results import ExplorationError
from apiserver.explore.running.experiment import (
    Checkpoint,
    Ending,
    Expectation,
    Experiment,
    Profile,
    Recording,
    Trial,
    Wait,
)
from apiserver.explore.running.pods import list_pending_pods
from apiserver.explore.running.pool import ClusterPool
from apiserver.explore.running.references import ReferenceFailedError
from apiserver.explore.steps import build_scenario
from apiserver.server.interception import LoggedRequest
from apiserver.testing.operator.durations import BACKOFF_S, SLEEP_S
from apiserver.testing.operator.writes import REJECTIONS, is_write


def build_creation(sample: Sample) -> Experiment:
    """Returns a reference that applies the companions and then the sample."""
    steps = [{"apply": obj} for obj in (*sample.companions, sample.obj)]
    expectations = [*(Expectation() for _ in steps), Expectation(awaits_retries=True)]
    return Experiment(
        "reference",
        build_scenario(steps),
        expectations,
        is_reference=True,
        is_derived=True,
        own_kinds=[(sample.name.group, sample.plural)],
    )


class FirstReference:
    """The first run of one sample.

    Attributes:
        sample: The sample.
        changes: Its changes that the server accepts.
        recording: The run, once `record` has returned.
        obstacle: Why the sample cannot be used for other runs, for example because the operator ignores it; "" if it
            can be used.
        can_check_convergence: Whether the run says anything about the operator's convergence.
        problem: The first problem that the operator has reported in an Event; "" if there is none. It only explains
            a result and never decides one, since kopf can post any log line as an Event.
    """

    recording: Recording

    def __init__(self, sample: Sample, changes: AcceptedChanges) -> None:
        self.sample = sample
        self.changes = changes
        self.obstacle = ""
        self.can_check_convergence = False
        self.problem = ""
        self._working_change: Change | None = None

    async def record(self, pool: ClusterPool, *, reports_convergence: bool) -> None:
        """Executes the run. Raises ExplorationError if the operator cannot run, or exits.

        Args:
            pool: The pool.
            reports_convergence: Whether convergence is among the checks. Otherwise a short patience shortens the run.
        """
        sample, creation = self.sample, build_creation(self.sample)
        create_step = len(sample.companions) + 1
        hold_s = SLEEP_S
        if not reports_convergence:
            hold_s = max(min(SLEEP_S, pool.settings.patience_s), BACKOFF_S)
        experiment = creation._replace(
            trials=[Trial(name_convergence(sample), create_step)],
            afterward=Expectation(Wait.TIMERS, awaits_retries=True, hold_s=hold_s),
            inspect=self.changes.find,
        )
        recording = self.recording = await pool.run(experiment)
        requests = [request for checkpoint in recording.checkpoints[create_step:] for request in checkpoint.requests]
        self.problem = recording.last.state.redact(_find_reported_problem(requests))

        if recording.ending is Ending.STEP_REJECTED:
            self.obstacle = self._describe_rejection()
            return
        if recording.ending in (Ending.EXITED, Ending.SCENARIO_FAILED) or not recording.trials:
            raise ReferenceFailedError(recording)
        if recording.has_failed and recording.last.pending_pods:  # the operator rightly waits for its pods
            diagnosis = next(iter(recording.last.pending_pods.values()))
            self.obstacle = f"the sample {sample.label} does not converge, and a pod stays Pending: {diagnosis}"
            return

        # An operator that only a timer keeps busy is idle in between, and the other runs can use that time.
        has_been_idle = len(recording.checkpoints) > create_step + 1
        if recording.has_failed and has_been_idle:
            # The other runs will wait for the pauses that this run has shown, and may get to the same failure.
            profile = Profile(pause_s=recording.profile.pause_s)
            repetition = await pool.run(creation._replace(profile=profile, inspect=self.changes.find))
            has_been_idle = not repetition.has_failed
        if not has_been_idle:
            self.obstacle = f"the operator does not become idle after the creation of the sample {sample.label}"
        elif not self._shows_work(requests):
            self.obstacle = self._describe_inaction()
            return
        self.can_check_convergence = True

    async def try_main_change(self, pool: ClusterPool, profile: Profile) -> str:
        """Tries whether the sample works if it is created with its main change (`AcceptedChanges.main`) already applied.

        Returns a note that says why it does not work; "" if it works.

        A change that does not work is replaced by another main change. After such a change, an operator rightly keeps
        the objects of the earlier spec. A fault that makes the operator miss the earlier spec would then lead to
        another state, which would be a false alarm.
        """
        change = self.changes.main
        if change is None or change is self._working_change:
            return ""
        creation = build_creation(self.sample._replace(obj=change.changed))
        recording = await pool.run(creation._replace(role="changed-sample", profile=profile))
        created = self.recording.checkpoints[len(self.sample.companions) + 1]
        usual_kinds = {name.kind for name in list_dependents(created)}
        missing_kinds = usual_kinds - {
            name.kind for name in recording.last.state.objects.keys() & recording.last.state.written
        }
        defect = recording.error if recording.has_failed else find_defect(recording.last, [created])
        if not defect and missing_kinds:
            defect = f"the operator creates no {min(missing_kinds)} for it"
        if not defect:
            self._working_change = change
            return ""
        self.changes.defective.append(change)
        return recording.last.state.redact(
            f"No fault was injected into the change of {self.sample.label} ({change.field}: {change.text}), "
            f"because the changed sample does not work when it is created: {defect}"
        )

    def has_written(self, path: Path) -> bool:
        """Returns whether the operator has written into the part of the sample that has a field.

        A part is a direct member of the spec, or another top-level field such as `data`.
        """
        part = [segment.label for segment in path[: 2 if is_within(path, SPEC) else 1]]
        return any(written.split(".")[: len(part)] == part for written in self._list_written_content())

    def _list_written_content(self) -> list[str]:
        """Returns the paths of the sample's fields that the operator has changed, outside of metadata and status."""
        sample = self.sample
        paths = []
        for observation in self.recording.trace.observations.values():
            is_sample = (observation.resource.partition("/")[0], observation.name) == (sample.plural, sample.name.name)
            if is_sample and (observation.namespace or "default") == (sample.name.namespace or "default"):
                paths += [change.path for change in observation.changes if change.is_content]
        return paths

    def _describe_rejection(self) -> str:
        """Returns why the server rejects the sample. Raises ExplorationError if the server has not been able to decide."""
        error, last = self.recording.exception, self.recording.last
        obj = (*self.sample.companions, self.sample.obj)[last.number - 1]
        message = last.state.redact(f"the sample {identify(obj)} cannot be applied: {error}")
        if not isinstance(error, StatusError) or error.code not in REJECTIONS:
            raise ExplorationError(message)
        return message

    def _describe_inaction(self) -> str:
        if self.problem:
            return f"the operator fails on the sample {self.sample.label}, and creates nothing: {self.problem}"
        return f"the operator ignores the sample {self.sample.label}: it creates nothing, and the status stays empty"

    def _shows_work(self, requests: Sequence[LoggedRequest]) -> bool:
        """Returns whether the operator has worked on the sample, for example by creating an object or writing a status.

        The annotations and the finalizer that kopf adds to every object do not count.
        """
        sample = self.sample
        writes = [request for request in requests if is_write(request) and request.status < 300]
        for write in writes:
            is_elsewhere = sample.name.namespace not in ("", write.namespace)
            if is_elsewhere or (write.resource, write.name) != (sample.plural, sample.name.name):
                return True
        stored = self.recording.last.state.objects.get(sample.name, {})
        if writes and set(stored.get("status") or ()) - {kopf.STATUS_KEY}:
            return True
        # A controller for a built-in kind may only fill in the sample itself, such as the data of a Secret.
        if self._list_written_content():
            return True
        # The operator may have no work until the deletion. Its webhook may have added the finalizer.
        finalizers = stored.get("metadata", {}).get("finalizers") or ()
        return not all(map(kopf.is_own_finalizer, finalizers))


def find_defect(checkpoint: Checkpoint, references: Sequence[Checkpoint]) -> str:
    """Returns evidence that a changed sample does not work, such as "a pod does not start"; "" if there is none.

    `references` are checkpoints of runs without the change.
    """
    usual = {(request.resource, request.status) for reference in references for request in reference.rejected}
    for request in checkpoint.rejected:
        if (request.resource, request.status) not in usual:
            return f"the server rejects a write of {request.resource} with status {request.status}"
    if list_pending_pods(checkpoint.state) and not list_pending_pods(references[0].state):
        return "a pod does not start"
    return ""


def list_dependents(checkpoint: Checkpoint) -> list[ObjectName]:
    """Returns the objects that the operator has created in one step, and that still exist."""
    state = checkpoint.state
    created = {
        (request.group, request.resource, request.namespace, request.name)
        for request in checkpoint.requests
        if request.status == 201
    }
    dependents = []
    for name in state.written & state.objects.keys():
        resource = state.resources.get(name.group_kind)
        if resource is not None and (name.group, resource.plural, name.namespace, name.name) in created:
            dependents.append(name)
    return dependents


def _find_reported_problem(requests: Sequence[LoggedRequest]) -> str:
    """Returns the first line of the operator's first Event that is not of the type Normal; "" if there is none."""
    for request in requests:
        if request.resource == "events" and request.verb == "create":
            with suppress(LookupError, ValueError):  # the body was dropped, or cannot be decoded
                event = request.json()
                if event.get("type", "Normal") != "Normal":
                    return str(event.get("message") or event.get("note") or event["type"]).partition("\n")[0]
    return ""
