"""The outcome of a test tool, derived from the claims of its result.

`explore`, `apiserver load` and `kvcluster bench` share these outcomes and their exit codes. A result does not pass because
nothing has objected. It lists what it claims, and it passes only if each claim has evidence and no violation.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple


class Outcome(StrEnum):
    """How a test has ended. The value is the `outcome` in a tool's JSON."""

    PASSED = "passed"
    FAILED = "failed"
    ERROR = "error"
    """The test could not run."""
    INCONCLUSIVE = "inconclusive"

    @property
    def exit_code(self) -> int:
        """The exit code of a command with this outcome: 0, 1, 2 or 3, in the order above."""
        return _EXIT_CODES[self]


_EXIT_CODES = {Outcome.PASSED: 0, Outcome.FAILED: 1, Outcome.ERROR: 2, Outcome.INCONCLUSIVE: 3}


class Claim(NamedTuple):
    """One thing that a pass asserts, with what was checked. What the user has left out is no claim.

    Attributes:
        statement: What a pass asserts, such as "each watcher gets each event once".
        checked: How many things were checked. A claim with 0 has no evidence.
        unit: What was counted, in the plural, such as "events" or "runs".
        violations: How many violations the checks have found.
        gap: Why the checks are not enough whatever their number, with the remedy if there is one; otherwise "".
        detail: What a violation looks like, such as "p99_ms > 20: it is 35"; otherwise "".
    """

    statement: str
    checked: int
    unit: str
    violations: int = 0
    gap: str = ""
    detail: str = ""

    @property
    def outcome(self) -> Outcome:
        """Failed, inconclusive or passed. A violation is a fact even if other evidence is missing."""
        if self.violations > 0:
            return Outcome.FAILED
        if self.checked <= 0 or self.gap:
            return Outcome.INCONCLUSIVE
        return Outcome.PASSED

    def __str__(self) -> str:
        """Describes the claim in one line, such as "passed: each watcher gets each event once (events checked: 1,200)"."""
        text = f"{self.outcome}: {self.statement} ({self.unit} checked: {self.checked:,})"
        return "; ".join(part for part in (text, self.detail, self.gap) if part)

    def to_json(self) -> dict[str, object]:
        """Returns the attributes and the outcome, as an entry of `claims` in a tool's JSON."""
        return {**self._asdict(), "outcome": self.outcome.value}


def derive_outcome(claims: Sequence[Claim], *, has_error: bool = False) -> Outcome:
    """Returns the outcome of a result. A result without claims is inconclusive.

    Args:
        has_error: Whether the test could not run, or not to its end, for a reason that says nothing about the system
            under test. An example is a kubeconfig that cannot be read.
    """
    if has_error:
        return Outcome.ERROR
    outcomes = {claim.outcome for claim in claims}
    if Outcome.FAILED in outcomes:
        return Outcome.FAILED
    if outcomes == {Outcome.PASSED}:
        return Outcome.PASSED
    return Outcome.INCONCLUSIVE
