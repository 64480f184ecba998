"""Decides whether a fault is to blame for a failure. It must fail twice, in a way that the controls do not show.

Like Hypothesis with a flaky example, an exploration never drops a failure that it cannot repeat: it becomes a warning.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

from apiserver.explore.results import FAILURES, PlannedFault, Run
from apiserver.explore.running.checked_runs import Outcome, Symptoms

Role = Literal["run", "confirmation"]
ATTEMPTS: dict[Role, int] = {"run": 2, "confirmation": 3}
"""How often a run may miss its point. Whether an operator makes a write can depend on a race.

A confirmation gets more attempts, because the point is known to exist, and an alarm depends on it.
"""

FindNoise = Callable[[Outcome], Symptoms | None]
"""Returns what is also wrong without a fault, where and when a run has failed; None while the controls are running."""


class Case:
    """The runs of one fault: the first, and the one that confirms its failure.

    Args:
        fault: The fault.
        spans: Whether the fault continues when the next step is due.
        is_fast: Whether the first run has a faster clock. Its timeouts may then expire only because the host is not faster
            too, so the confirmation runs at normal speed, and is the one that counts.
    """

    def __init__(self, fault: PlannedFault, *, spans: bool = False, is_fast: bool = False) -> None:
        self.fault = fault
        self.spans = spans
        self.is_fast = is_fast
        self._outcomes: dict[Role, Outcome] = {}
        self._attempts = dict.fromkeys(ATTEMPTS, 0)

    def record(self, role: Role, outcome: Outcome) -> None:
        """Takes the result of a run."""
        self._attempts[role] += 1
        if outcome.run.verdict != "not reached" or self._attempts[role] == ATTEMPTS[role]:
            self._outcomes[role] = outcome
        elif role == "run":
            self.is_fast = False  # the faster clock may be the reason

    def needs(self, role: Role) -> bool:
        """Returns whether this run has no result yet."""
        return role not in self._outcomes

    @property
    def failures(self) -> list[Outcome]:
        """The runs that have failed. The one to report is first."""
        roles: list[Role] = ["confirmation", "run"] if self.is_fast else ["run", "confirmation"]
        outcomes = [self._outcomes[role] for role in roles if role in self._outcomes]
        return [outcome for outcome in outcomes if outcome.run.verdict in FAILURES]

    def decide(self, find_noise: FindNoise) -> Run | None:
        """Returns the final result; None while a run or a control is still needed."""
        first, second, failures = self._outcomes.get("run"), self._outcomes.get("confirmation"), self.failures
        if first is None or not failures:
            return first and first.run
        if second is None:
            return None
        failure, *others = failures
        if not others:
            other = second if failure is first else first
            how = "passed" if other.run.verdict != "not reached" else "did not reach the point"
            speed = " at normal speed" if self.is_fast and other is second else ""
            return _doubt(failure, f"another run with this fault {how}{speed}")
        if (noise := find_noise(failure)) is None:
            return None
        if failure.symptoms <= noise:
            remark = f"{failure.run.verdict}, but a run without a fault shows the same"
            return failure.run._replace(verdict="also without a fault", remark=remark)
        if others[0].checkpoint == failure.checkpoint and others[0].symptoms <= noise:
            return _doubt(failure, "another run with this fault showed only what also happens without one")
        remarks = [failure.run.remark, "confirmed at normal speed" if self.is_fast else ""]
        blamed = [difference for difference in failure.run.differences if difference.key not in noise]
        return failure.run._replace(differences=blamed, remark="; ".join(filter(None, remarks)))

    def abandon(self, reason: str = "the exploration ended before it was confirmed") -> Run | None:
        """Returns what is known of a case that cannot be decided; None if nothing is."""
        return _doubt(self.failures[0], reason) if self.failures else None


def _doubt(failure: Outcome, reason: str) -> Run:
    remarks = [failure.run.remark, f"{failure.run.verdict}, but {reason}"]
    return failure.run._replace(verdict="unconfirmed", remark="; ".join(filter(None, remarks)))
