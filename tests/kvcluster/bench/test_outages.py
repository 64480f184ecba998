"""The writes that succeed do not hide a kind, a namespace or a writer whose writes keep failing."""

from __future__ import annotations

import random
from collections.abc import Container
from dataclasses import replace

import pytest

from kvcluster.bench import DataSet, Model, Writers
from kvcluster.bench.engine.events import UPDATE
from kvcluster.bench.engine.history import REJECTED, WriteLog
from kvcluster.bench.engine.outages import find_partial_outage
from tests.helpers.repetitions import integration_after
from tests.kvcluster.bench.faulty_stub import WATCHES, Bug, run_once

WRITES = 300
DATA = DataSet(keys=15, kinds=("configmaps", "secrets", "leases"), namespaces=5)


def find_part(failed: Container[int]) -> str | None:
    tickets = list(range(WRITES))
    revisions = [REJECTED if ticket in failed else ticket + 1 for ticket in tickets]
    log = WriteLog(revisions, [ticket % DATA.keys for ticket in tickets], [UPDATE] * WRITES, tickets)
    outage = find_partial_outage(Model(protocol="kubernetes", data=DATA, writers=(Writers(),)), [(0, log)])
    return outage.part if outage else None


@pytest.mark.parametrize(
    ("failed", "part"),
    [
        (range(1, WRITES, 3), "of secrets"),
        (range(241, WRITES, 3), "of secrets"),
        ([ticket for ticket in range(WRITES) if ticket % 15 < 3], "in namespace number 0"),
        (range(4, WRITES, 15), "of secrets in namespace number 1"),
        (range(1, 250, 3), None),
        (range(200, WRITES - 1), None),
        (range(200, WRITES), None),
    ],
)
def test_a_part_fails_alone_and_until_the_end(failed: Container[int], part: str | None):
    assert find_part(failed) == part


@pytest.mark.parametrize("errors", integration_after(1, [3, 30, 140]))
def test_random_errors_are_no_outage(errors: int):
    for seed in range(50):
        assert find_part(set(random.Random(seed).sample(range(WRITES), errors))) is None


@pytest.mark.integration
def test_a_run_fails_if_all_writes_of_its_slower_writer_fail():
    writers = (Writers(rate=50, keys=10), Writers(rate=10, first_key=10, keys=1))
    plan = replace(WATCHES, model=replace(WATCHES.model, writers=writers))
    assert run_once(plan, Bug()).outcome == "passed"
    result = run_once(plan, Bug(rejected_suffixes=(b"10",)))
    assert result.outcome == "failed"
    assert result.claims[0].detail == "none of the last 20 writes of writers[1] succeeded"
