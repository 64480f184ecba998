"""The data types of an exploration: points, faults, checks, runs, alarms and the result."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from typing import Literal, NamedTuple, get_args

from apiserver.explore.differences import Difference, NotCompared
from apiserver.server.interception import LoggedRequest

FaultKind = Literal[
    "kill", "lost-response", "500", "429", "409", "stale-cache", "down", "expired", "early", "stale-restart"
]
FAULT_KINDS: tuple[FaultKind, ...] = get_args(FaultKind)

Property = Literal["convergence", "restart", "path-independence", "drift", "cleanup", "independence", "recovery"]
PROPERTIES: tuple[Property, ...] = get_args(Property)

Verdict = Literal[
    "passed",
    "not checked",
    "warning",
    "wrong state",
    "never idle",
    "operator exited",
    "scenario failed",
    "permission denied",
]
FAILURES: tuple[Verdict, ...] = ("wrong state", "never idle", "operator exited", "scenario failed", "permission denied")
"""The verdicts that raise an alarm. A "warning" is a failure that a tolerance covers (tolerances.py)."""

DOUBTS = ("unconfirmed", "also-without-fault", "simulated-pod")
"""The tolerances that mean "this failure may have another cause", so that a run with one of them is undecided.

All other tolerances mean that what has happened is acceptable.
"""

Omission = Literal["interrupted", "over budget", "other shard", "skipped", "not selected", "equal write"]
"""Why a fault or a check got no run."""

_SENTENCES: dict[FaultKind, str] = {
    "kill": "killed after: {at}",
    "lost-response": "response lost: {at}",
    "500": "status 500 for: {at}",
    "429": "status 429 for: {at}",
    "409": "status 409 for: {at}",
    "stale-cache": "events of {held} held back from: {at}",
    "down": "down during {at}",
    "expired": "watches expired during {at}",
    "early": "started early: {at}",
    "stale-restart": "restarted at the end, and first saw the state before: {at}",
}


class Point(NamedTuple):
    """A request of the operator at which a fault can be injected, such as "the first create of the Secret blog".

    A point names the request by what it does, so that the request can be recognized in another run.

    Attributes:
        verb: The verb, as in RBAC rules.
        resource: The resource's plural, with its subresource, such as "pods" or "sites/status".
        name: The object's name. `*` stands for a generated part.
        occurrence: Its position among the operator's requests that agree in all other fields; 1 is the first.
        namespace: The namespace; "" for `default`, and if there is none.
        effect: For an update or patch, one of its changes, such as "status.phase=Ready". For a get, "exists" or
            "missing". For a write that changes nothing, "no-effect". Otherwise "".
        step: The number of the scenario's latest step, if `has_step`; 0 before the first.
    """

    verb: str
    resource: str
    name: str
    occurrence: int = 1
    namespace: str = ""
    effect: str = ""
    step: int = 0

    @property
    def has_step(self) -> bool:
        """Whether the point includes the number of its step, as the "@1" in an id.

        A create or a delete that takes effect has no step, because an operator rarely repeats it.
        """
        return bool(self.effect) or self.verb == "list"

    @property
    def id(self) -> str:
        """The point's part of the id of a run, such as "patch:sites/status:blog:status.phase=Ready@1:1"."""
        name = f"{self.namespace}/{self.name}".removeprefix("/").replace("*", "%")
        effect = [f"{self.effect}@{self.step}"] if self.has_step else []
        return ":".join((self.verb, self.resource, name, *effect, str(self.occurrence)))

    def __str__(self) -> str:
        """Describes the request, such as "delete pods/shop-1" or "patch sites/blog/status (status.phase=Ready, step 1)"."""
        plural, _, subresource = self.resource.partition("/")
        path = "/".join(filter(None, (plural, self.name, subresource)))
        step = (f"step {self.step}" if self.step else "at the start") if self.has_step else ""
        details = ", ".join(filter(None, (self.effect, step, f"#{self.occurrence}" if self.occurrence > 1 else "")))
        namespace = f" -n {self.namespace}" if self.namespace else ""
        return f"{self.verb} {path}{namespace}" + (f" ({details})" if details else "")


class Step(NamedTuple):
    """One call of the scenario that changes the cluster.

    Attributes:
        number: The position among these calls; 1 is the first.
        title: The call in a few words, such as "delete site/blog".
        method: The method of the cluster that it calls, such as "delete".
    """

    number: int
    title: str
    method: str = ""

    def __str__(self) -> str:
        """Describes the step, such as "step 2: delete site/blog"."""
        return f"step {self.number}: {self.title}"


class PlannedFault(NamedTuple):
    """A fault and the place at which it is injected, such as "kill the operator after it has created the Secret blog".

    Attributes:
        kind: The kind of fault.
        at: The operator's request, or for "down", "expired" and "early" the scenario's step.
        held: For "stale-cache", the resource whose events are held back.
    """

    kind: FaultKind
    at: Point | Step
    held: str = ""

    @property
    def id(self) -> str:
        """The id that replays this run, such as "kill:delete:pods:shop-1:1". It needs no quotes in a shell."""
        at = f"step:{self.at.number}" if isinstance(self.at, Step) else self.at.id
        return ":".join(filter(None, (self.kind, at, self.held)))

    def __str__(self) -> str:
        """Describes the fault in one sentence, such as "killed after: delete pods/shop-1"."""
        return _SENTENCES[self.kind].format(at=self.at, held=self.held)


class Check(NamedTuple):
    """A scenario that is derived from a sample to test one property, such as "delete service/blog" for `drift`.

    Attributes:
        kind: The property.
        sample: The sample, such as "site/blog".
        place: The last part of its id, which distinguishes it from the other checks of this property, such as
            "value:spec.image".
        action: What it does, such as "delete service/blog".
        field: The field of the sample that it changes, if any.
    """

    kind: Property
    sample: str
    place: str
    action: str
    field: str = ""

    @property
    def id(self) -> str:
        """The id that replays this check, such as "drift:site/blog:delete:service/blog"."""
        return ":".join(filter(None, (self.kind, self.sample, self.place)))

    def __str__(self) -> str:
        """Describes the check, such as "drift of site/blog: delete service/blog"."""
        return f"{self.kind} of {self.sample}: {self.action}"


class FieldCoverage(NamedTuple):
    """Whether the change of one field of a sample was tried, and whether it had an effect.

    Attributes:
        sample: The sample, such as "site/blog".
        field: The field, such as "spec.image".
        status: "changed"; "no effect" if the changed sample ends like the sample but for its spec; or "left out".
        reason: Why it was left out.
    """

    sample: str
    field: str
    status: Literal["changed", "no effect", "left out"]
    reason: str = ""


class Run(NamedTuple):
    """One run of the scenario, or one check of a property.

    Attributes:
        fault: The injected fault; None in a run without one.
        verdict: How the run ended.
        differences: The differences from the references.
        requests: All requests of the operator, oldest first. `faults` is set in those that the fault affected.
        log: The last lines of the operator's output.
        duration_s: The duration, in seconds of real time. Faults or checks that pass may have shared one run.
        step: The step after which the run failed; None if it reached the end of the scenario.
        hit: The request that the fault hit, if it has one.
        remark: How the verdict came about, such as "a second run passed".
        error: The error of the scenario, or what the operator does instead of becoming idle. For a check, a sentence
            that names the field and the objects.
        check: The check, if the run is one.
        reproduction: For a check that has failed, its steps as a file for `--steps`.
        tolerance: For a warning, the id of the tolerance because of which it is no alarm, such as "transient-object".
        is_late: Whether the state became right only after a delay, such as a retry timer.
        is_applicable: False if the run is "not checked" because there is nothing to check. For example, a sample has
            no image that could be broken.
        superseded: The run's other verdicts, each with its tolerance or "". For example, a run that has missed its fault
            and lacked an RBAC rule has the verdict "permission denied", which supersedes "not checked".
    """

    fault: PlannedFault | None
    verdict: Verdict
    differences: Sequence[Difference] = ()
    requests: Sequence[LoggedRequest] = ()
    log: Sequence[str] = ()
    duration_s: float = 0.0
    step: Step | None = None
    hit: LoggedRequest | None = None
    remark: str = ""
    error: str = ""
    check: Check | None = None
    reproduction: str = ""
    tolerance: str = ""
    is_late: bool = False
    is_applicable: bool = True
    superseded: Sequence[tuple[Verdict, str]] = ()

    @property
    def is_evidence(self) -> bool:
        """Whether the run has really injected its fault or executed its check, so that its verdict says something."""
        return all(verdict != "not checked" for verdict, _ in list_verdicts(self))

    @property
    def is_undecided(self) -> bool:
        """Whether the run has failed, but its fault or its check is not known to be the cause."""
        return any(tolerance in DOUBTS for _, tolerance in list_verdicts(self))

    @property
    def trial(self) -> PlannedFault | Check | None:
        """What the run has tried: its fault or its check. None for a reference."""
        return self.fault or self.check

    @property
    def symptoms(self) -> list[str]:
        """What went wrong, in sentences: the error, and then the differences."""
        return [*filter(None, [self.error]), *map(str, self.differences)]


def list_verdicts(run: Run) -> tuple[tuple[Verdict, str], ...]:
    """Returns the verdict of a run and those that it supersedes, each with its tolerance."""
    return ((run.verdict, run.tolerance), *run.superseded)


class Alarm(NamedTuple):
    """A group of failed runs that probably have the same cause. Warnings and accepted alarms have this type too.

    Attributes:
        verdict: The verdict of the first run.
        symptoms: What went wrong in the first run, in sentences.
        runs: The runs. The first has the fewest differences, and the others may have more. There are none if the
            cause needs no fault or check, such as a Pending pod or a denied request.
        reason: Why the alarm is accepted, if it is.
        tolerance: For a warning, the id of the tolerance because of which it is no alarm.
    """

    verdict: Verdict
    symptoms: Sequence[str]
    runs: Sequence[Run] = ()
    reason: str = ""
    tolerance: str = ""


class LeftOut(NamedTuple):
    """A fault that could happen in the scenario, or a check, that got no run.

    Attributes:
        fault: The fault or the check.
        reason: "interrupted", "over budget", "other shard", "skipped", "not selected" or "equal write".
    """

    fault: PlannedFault | Check
    reason: Omission


class Exploration(NamedTuple):
    """The result of `explore`.

    Attributes:
        references: The runs without a fault.
        runs: One run for each fault and each check that was tried, in the order of the plan.
        duration_s: The duration of all runs together, in seconds of real time.
        notes: Remarks about the exploration itself.
        left_out: The checks and faults that were not tried.
        not_compared: The objects and fields that were not compared, each with the reason.
        interrupted: Whether Ctrl-C or a signal has stopped the exploration.
        clock_rate: How much faster than real time the operator's clock ran.
        planned: If only a list was asked for, the checks and faults that would be tried, in order.
        alarms: The failed runs, grouped by cause. In a strict exploration, they include the warnings.
        warnings: The doubtful runs, grouped by cause, and the unused entries of the accepted alarms.
        accepted: The alarms and warnings that the file of accepted alarms covers.
        error: Why the exploration could not run to its end; "" if it could.
        coverage: The changes of the samples' fields, each with its outcome.
        tolerances: The ids of the tolerances that were applied.
        claimed: The subjects of the claims, each of which needs a successful run for a pass: "references", properties,
            kinds of faults, and the ids in `only`.
        obstacle: Why no fault could be tried, although some were selected; otherwise "".
        budget_s: The duration of the budget; infinite if there is none.
        vacuous: The faults and checks whose pass proves nothing about their claim, each with the reason. An example is
            the change of a field that has no effect.
        stack_traces: The stack traces that the runs without a fault have logged, each once, as its error and its frames
            from the inside out. They change no verdict.
        network_note: A note that the operator's pod has no network, if the log of a run shows that it needed one; otherwise "".
    """

    references: Sequence[Run]
    runs: Sequence[Run]
    duration_s: float
    notes: Sequence[str] = ()
    left_out: Sequence[LeftOut] = ()
    not_compared: Sequence[NotCompared] = ()
    interrupted: bool = False
    clock_rate: float = 1.0
    planned: Sequence[PlannedFault | Check] = ()
    alarms: Sequence[Alarm] = ()
    warnings: Sequence[Alarm] = ()
    accepted: Sequence[Alarm] = ()
    error: str = ""
    coverage: Sequence[FieldCoverage] = ()
    tolerances: Sequence[str] = ()
    claimed: Sequence[str] = ()
    obstacle: str = ""
    budget_s: float = inf
    vacuous: Mapping[PlannedFault | Check, str] = frozendict()
    stack_traces: Sequence[str] = ()
    network_note: str = ""


class ExplorationError(Exception):
    """The exploration cannot be run, for example because the operator exits at once, or it is inconclusive.

    Attributes:
        exploration: The result, if the runs have taken place; otherwise None.
    """

    def __init__(self, message: str, exploration: Exploration | None = None) -> None:
        super().__init__(message)
        self.exploration = exploration


class ExplorationInterrupted(KeyboardInterrupt):
    """Ctrl-C has stopped the exploration. As a KeyboardInterrupt, it also stops pytest. The message is the report.

    Attributes:
        exploration: The results that were known by then.
    """

    def __init__(self, message: str, exploration: Exploration) -> None:
        super().__init__(message)
        self.exploration = exploration


class ExplorationWarning(UserWarning):
    """The exploration has no alarms, but warnings. The message has their evidence."""
