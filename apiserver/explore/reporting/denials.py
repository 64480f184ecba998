"""Gives a verdict to the runs in which RBAC has denied a request of the operator.

A denial needs no confirmation, since it does not depend on timing. What it means depends on where it happens:

    only in a run with a fault     an alarm: the error path needs a right that ordinary tests never use
    a write without a fault        an alarm
    a read without a fault         a warning, because operators probe for optional rights and go on without them
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.explore.results import FAILURES, Run
from apiserver.testing.operator.permissions import MissingRule, list_missing_rules


def blame_missing_rules(run: Run, usual: Iterable[MissingRule]) -> Run:
    """Returns a run with the verdict "permission denied" if it has lacked other rules than the usual ones."""
    known = {missing.rule for missing in usual}
    further = [str(missing) for missing in list_missing_rules(run.requests) if missing.rule not in known]
    if not further:
        return run
    differences, remark = (run.differences, run.error or run.remark) if run.verdict in FAILURES else ((), "")
    return run._replace(verdict="permission denied", error="\n".join(further), differences=differences, remark=remark)
