"""API servers, controllers and members in this process, under seeded faults: every request takes effect at most once."""

from __future__ import annotations

import itertools
from collections import Counter
from dataclasses import replace

import pytest

from apiserver.client import Transport
from tests.histories.faults import Fault
from tests.histories.history import Problem, Verb
from tests.histories.in_process import run_in_process
from tests.histories.run import DEPENDENTS, Report, find_missing_evidence, run_faults
from tests.kvcluster.failover.virtual import in_virtual_time

ONE_SERVER = pytest.param(1, 1, 200, marks=pytest.mark.integration)
MORE_SEEDS = [pytest.param(1 + seed % 2, seed, 3000, marks=pytest.mark.slow) for seed in range(3, 13)]


@pytest.mark.parametrize(("servers", "seed", "requests"), [(2, 2, 200), ONE_SERVER, *MORE_SEEDS])
def test_no_fault_causes_a_violation(servers, seed, requests):
    async def run() -> Report:
        async with run_in_process(servers, seed) as plane:
            return await run_faults(plane, requests, seed, print)

    report = in_virtual_time(run())
    assert not report.violations, str(report)


class RetryingTransport:
    """A planted bug: it sends a request again if the outcome is unknown."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def request(self, method, path, **options):
        response = await self._transport.request(method, path, **options)
        if response.status >= 500:
            return await self._transport.request(method, path, **options)
        return response


@pytest.mark.integration
def test_a_run_finds_a_server_that_retries_its_writes():
    async def run() -> Report:
        async with run_in_process(1, seed=1) as plane:
            retrying = plane._replace(transports=[RetryingTransport(plane.transports[0])], repair_s=0)
            return await run_faults(retrying, 1, 1, print, [Fault.LOSE_RESPONSES])

    problems = {violation.problem for violation in in_virtual_time(run()).violations}
    assert problems & {Problem.APPLIED_TWICE, Problem.REJECTED_BUT_APPLIED}


COMPLETE = Report(
    faults=Counter(Fault),
    checked=100,
    acknowledged=Counter(itertools.product(["configmaps", "services"], Verb)),
    deletions=Counter(DEPENDENTS),
    applied_unknown=1,
)


@pytest.mark.parametrize(
    ("changed", "gap"),
    [
        ({"faults": COMPLETE.faults - Counter([Fault.DELAY_WRITES])}, "it did not reach the fault: delay writes"),
        ({"checked": 99, "unknown": 1000}, "only 99 of 100 requests had a definite response"),
        (
            {"acknowledged": COMPLETE.acknowledged - Counter([("services", Verb.PATCH)])},
            "no patch of services succeeded",
        ),
        ({"deletions": COMPLETE.deletions - Counter(["pods"])}, "the controllers created and deleted no pods"),
        ({"applied_unknown": 0}, "no write with an unknown outcome was applied"),
    ],
)
def test_a_run_that_proves_too_little_fails(changed, gap):
    assert find_missing_evidence(COMPLETE, list(Fault), 100) == []
    assert find_missing_evidence(replace(COMPLETE, **changed), list(Fault), 100) == [(Problem.NO_EVIDENCE, (gap,))]
