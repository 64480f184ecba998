"""The result of a diagnosis: three verdicts, and the problems behind them.

    Diagnosis ─► Problem (which object) ─► Obstacle (why)

`Obstacle.__str__` builds the one-line reason that `why`, `try`, `kube.wait` and the dashboard show.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, StrEnum, auto
from typing import NamedTuple

from apiserver.diagnosis.crashes import Crash
from apiserver.diagnosis.details import find_detail
from apiserver.diagnosis.kinds import (
    KubeObject,
)
from apiserver.objects import api
from apiserver.objects.semantics.references import Reference


class Verdict(StrEnum):
    """Whether objects are ready. UNKNOWN means that the evidence is missing, such as the status of a custom resource."""

    READY = "ready"
    NOT_READY = "not ready"
    UNKNOWN = "unknown"


class Severity(StrEnum):
    """What an obstacle means for its object: it is not ready, it is ready but suspect, or it cannot be evaluated."""

    PROBLEM = "problem"
    WARNING = "warning"
    UNKNOWN = "unknown"


class State(Enum):
    """The states of an object that callers treat differently. Code compares these, never the messages."""

    NOT_COMPLETE = auto()
    """A Job has neither completed nor failed."""
    NOT_OBSERVED = auto()
    """No controller has written the status of an HPA."""
    NO_CONSUMER = auto()
    """A PVC waits for its first pod."""
    NO_BALANCER = auto()
    """A Service of type LoadBalancer has no address."""
    NO_POD = auto()
    """A selector matches no pod."""
    NO_ENDPOINTS = auto()
    """A Service has neither a selector nor an EndpointSlice."""
    PARTLY_SERVED = auto()
    """A Service also selects a workload that does not declare its port."""
    MISSING_TARGET = auto()
    """The object that a reference names does not exist."""
    UNUSABLE_TARGET = auto()
    """The object that a reference names lacks a key or a port, or has the wrong type."""
    OTHER = auto()


class Obstacle(NamedTuple):
    """The reason why an object is not ready, has a warning, or cannot be evaluated.

    Attributes:
        summary: The object's progress, such as "1 of 3 pods are ready".
        explanation: The cause in full; "" if none is reported.
        source: The object that the cause refers to, which may be a dependency.
        reason: The cause in a word or a few, such as "CrashLoopBackOff"; "" if `summary` is short enough.
        detail: The actionable part of `explanation`, such as "exit code 7"; "" to let details.py extract it.
        pods: The pods that the cause affects.
        state: The state that `summary` describes.
        target: The reference, if the state is MISSING_TARGET or UNUSABLE_TARGET.
        crash: The crash of a container of `source` that `explanation` reports.
    """

    summary: str
    explanation: str
    source: KubeObject
    severity: Severity = Severity.PROBLEM
    reason: str = ""
    detail: str = ""
    pods: tuple[api.Pod, ...] = ()
    state: State = State.OTHER
    target: Reference | None = None
    crash: Crash | None = None

    def inherited(self, summary: str) -> Obstacle:
        """Returns the obstacle of an object that depends on this one's: the same cause, but not the same state."""
        return self._replace(summary=summary, state=State.OTHER, target=None)

    @property
    def is_dangling_reference(self) -> bool:
        """Whether this is a warning about the target of a reference."""
        return self.target is not None and self.severity is Severity.WARNING

    @property
    def is_progressing(self) -> bool:
        """Whether this is normal progress: a Job is running, an HPA is new, or a PVC waits for a pod."""
        return self.state in (State.NOT_COMPLETE, State.NOT_OBSERVED, State.NO_CONSUMER) and not self.explanation

    def __str__(self) -> str:
        """Returns the summary and the cause on one line."""
        if self.summary.endswith(f": {self.explanation}"):  # the condition and the Event of a Job may agree
            return " ".join(self.summary.split())
        line = (
            self.explanation
            if self.summary in self.explanation
            else ": ".join(filter(None, (self.summary, self.explanation)))
        )
        return " ".join(line.split())


class Problem(NamedTuple):
    """An object with an obstacle of any severity."""

    kind: str
    object: KubeObject
    obstacle: Obstacle

    @property
    def name(self) -> str:
        """The object's display name, such as "deployment/web -n shop"."""
        return name_of(self.object, self.kind)

    @property
    def severity(self) -> Severity:
        return self.obstacle.severity

    @property
    def reason(self) -> str:
        """The cause in a word or a few, such as "CrashLoopBackOff"."""
        return self.obstacle.reason or self.obstacle.summary

    @property
    def detail(self) -> str:
        """The actionable part of the message, such as "exit code 7"; "" if the reason says everything."""
        return self.obstacle.detail or find_detail(self.obstacle.explanation, self.reason)

    @property
    def message(self) -> str:
        """The one-line reason, such as "0 of 1 pods are ready: 0/1 nodes are available: …"."""
        return str(self.obstacle)

    @property
    def pods(self) -> tuple[api.Pod, ...]:
        """The pods that the cause affects."""
        return self.obstacle.pods

    @property
    def label(self) -> str:
        """The prefix of its line: "warning: ", "unknown: ", or "" if the object is not ready."""
        return "" if self.severity is Severity.PROBLEM else f"{self.severity}: "

    def __str__(self) -> str:
        """Returns the label, the name and the message."""
        return f"{self.label}{self.name}: {self.message}"


class Diagnosis(NamedTuple):
    """The findings for a set of objects.

    Attributes:
        problems: The findings of all severities. An object may have several warnings.
        unlisted: The resources that could not be listed, such as "pods".
    """

    problems: Sequence[Problem]
    unlisted: Sequence[str] = ()

    def select(self, severity: Severity) -> list[Problem]:
        """Returns the problems of one severity."""
        return [problem for problem in self.problems if problem.severity is severity]

    def without_progress(self) -> Diagnosis:
        """Returns the diagnosis without the objects that only need more time, such as running Jobs."""
        return self._replace(problems=[problem for problem in self.problems if not problem.obstacle.is_progressing])

    @property
    def verdict(self) -> Verdict:
        """READY only if everything was examined and nothing is wrong. Warnings do not change the verdict."""
        if self.select(Severity.PROBLEM):
            return Verdict.NOT_READY
        return Verdict.UNKNOWN if self.unlisted or self.select(Severity.UNKNOWN) else Verdict.READY


def name_of(obj: KubeObject, kind: str = "") -> str:
    """Returns a name such as "deployment/web -n shop". Pass `kind` for list items, which lack that field."""
    metadata = obj.get("metadata") or {}
    namespace = metadata.get("namespace", "default")
    name = f"{(kind or obj['kind']).lower()}/{metadata.get('name') or metadata.get('generateName', '')}"
    return name if namespace == "default" else f"{name} -n {namespace}"
