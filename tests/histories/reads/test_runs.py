"""Informers of two API servers miss nothing under seeded faults."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from tests.histories.history import Problem
from tests.histories.reads.checker import Case
from tests.histories.reads.faults import ALL_FAULTS, ReadFault
from tests.histories.reads.history import EVENTS, RESOURCES, ListKind
from tests.histories.reads.run import ReadReport, find_missing_evidence, run_control_plane, run_reads
from tests.kvcluster.failover.virtual import in_virtual_time

MORE_SEEDS = [pytest.param(seed, 3000, marks=pytest.mark.slow) for seed in range(2, 8)]


@pytest.mark.integration
@pytest.mark.parametrize(("seed", "changes"), [(1, 200), *MORE_SEEDS])
def test_no_fault_causes_a_violation(seed, changes):
    async def run() -> ReadReport:
        async with run_control_plane(seed) as plane:
            return await run_reads(plane, changes, seed, print)

    report = in_virtual_time(run())
    assert not report.violations, str(report)


COMPLETE = ReadReport(
    faults=Counter(ALL_FAULTS),
    cases=Counter([*ListKind, *Case]),
    resumes=Counter(RESOURCES),
    has_shared_revisions=True,
    crd_changes=1,
    batches=1,
)


@pytest.mark.parametrize(
    ("changed", "missing"),
    [
        ({"faults": COMPLETE.faults - Counter([ReadFault.LAG])}, "lag"),
        ({"cases": COMPLETE.cases - Counter([ListKind.EXACT])}, "a list with Exact"),
        ({"cases": COMPLETE.cases - Counter([Case.WITHIN_REVISION])}, "a resume between two events of one revision"),
        ({"resumes": COMPLETE.resumes - Counter([EVENTS])}, "a resume of events"),
        ({"crd_changes": 0}, "a change of the CRD"),
        ({"batches": 0}, "a renewal of several Leases"),
    ],
)
def test_a_run_that_proves_too_little_fails(changed, missing):
    assert find_missing_evidence(COMPLETE, ALL_FAULTS) == []
    violations = find_missing_evidence(replace(COMPLETE, **changed), ALL_FAULTS)
    assert violations == [(Problem.NO_EVIDENCE, (f"it did not reach: {missing}",))]
