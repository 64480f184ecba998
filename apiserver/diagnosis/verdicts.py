"""The result of a diagnosis: three verdicts, and the problems behind them.

    Diagnosis ─► Problem (which object) ─► Obstacle (why)

`Obstacle.__str__` builds the one-line reason that `why`, `try`, `kube.wait` and the dashboard show.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple

from apiserver.client import Object
from apiserver.diagnosis.details import find_detail

NOT_COMPLETE = "not complete"
NOT_OBSERVED = "no controller has observed it yet"
NO_CONSUMER = "it waits for its first consumer"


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


class Obstacle(NamedTuple):
    """The reason why an object is not ready, has a warning, or cannot be evaluated.

    Attributes:
        state: The object's progress, such as "1 of 3 pods are ready".
        explanation: The cause in full; "" if none is reported.
        source: The object that the cause refers to, which may be a dependency.
        reason: The cause in a word or a few, such as "CrashLoopBackOff"; "" if `state` is short enough.
        detail: The actionable part of `explanation`, such as "exit code 7"; "" to let details.py extract it.
        pods: The pods that the cause affects.
    """

    state: str
    explanation: str
    source: Object
    severity: Severity = Severity.PROBLEM
    reason: str = ""
    detail: str = ""
    pods: tuple[Object, ...] = ()

    @property
    def is_progressing(self) -> bool:
        """Whether this is normal progress: a Job is running, an HPA is new, or a PVC waits for a pod."""
        return self.state in (NOT_COMPLETE, NOT_OBSERVED, NO_CONSUMER) and not self.explanation

    def __str__(self) -> str:
        """Returns the state and the cause on one line."""
        if self.state.endswith(f": {self.explanation}"):  # the condition and the Event of a Job may agree
            return " ".join(self.state.split())
        line = (
            self.explanation
            if self.state in self.explanation
            else ": ".join(filter(None, (self.state, self.explanation)))
        )
        return " ".join(line.split())


class Problem(NamedTuple):
    """An object with an obstacle of any severity."""

    kind: str
    object: Object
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
        return self.obstacle.reason or self.obstacle.state

    @property
    def detail(self) -> str:
        """The actionable part of the message, such as "exit code 7"; "" if the reason says everything."""
        return self.obstacle.detail or find_detail(self.obstacle.explanation, self.reason)

    @property
    def message(self) -> str:
        """The one-line reason, such as "0 of 1 pods are ready: 0/1 nodes are available: …"."""
        return str(self.obstacle)

    @property
    def pods(self) -> tuple[Object, ...]:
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
        return [each for each in self.problems if each.severity is severity]

    def without_progress(self) -> Diagnosis:
        """Returns the diagnosis without the objects that only need more time, such as running Jobs."""
        return self._replace(problems=[each for each in self.problems if not each.obstacle.is_progressing])

    @property
    def verdict(self) -> Verdict:
        """READY only if everything was examined and nothing is wrong. Warnings do not change the verdict."""
        if self.select(Severity.PROBLEM):
            return Verdict.NOT_READY
        return Verdict.UNKNOWN if self.unlisted or self.select(Severity.UNKNOWN) else Verdict.READY


def name_of(obj: Object, kind: str = "") -> str:
    """Returns a name such as "deployment/web -n shop". Pass `kind` for list items, which lack that field."""
    metadata = obj.get("metadata") or {}
    namespace = metadata.get("namespace", "default")
    name = f"{(kind or obj['kind']).lower()}/{metadata.get('name') or metadata.get('generateName', '')}"
    return name if namespace == "default" else f"{name} -n {namespace}"
