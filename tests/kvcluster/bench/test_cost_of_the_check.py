"""The check after a run costs what its events cost, and does not count as load."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from unittest import mock

from kvcluster.bench import DataSet, Model, Plan, Watchers, Writers
from kvcluster.bench.engine import group
from kvcluster.bench.engine.key_index import KeyIndex
from kvcluster.bench.worker import run_worker
from tests.kvcluster.bench import stub
from tests.kvcluster.bench.stub import in_virtual_time, run_workers
from tests.kvcluster.bench.test_parts import RangeStub


def plan_with(keys: int, watchers: Watchers) -> Plan:
    model = Model(data=DataSet(keys=keys), writers=(Writers(rate=10),), watchers=(watchers,))
    return Plan(workload="watch", model=model, duration_s=1, warm_up_s=0)


def test_the_index_selects_what_a_scan_would():
    random = Random(1)
    keys = set(random.sample(range(200), 60))
    index = KeyIndex(keys)
    for _ in range(500):
        selection = range(random.randrange(200), random.randrange(220), random.randrange(1, 9))
        assert list(index.select(selection)) == [key for key in selection if key in keys]


def test_the_check_does_not_visit_the_keys_that_nobody_wrote():
    """These watchers select five billion keys together, so a visit of each would not end."""
    plan = plan_with(100_000_000, Watchers(count=100, per_stream=50, watched="overlapping"))
    result = in_virtual_time(RangeStub(), run_workers(plan))
    assert (result.watch.delivered, result.watch.violations, result.watch.groups[0].idle_watchers) == (55, 0, 90)


def test_an_expensive_check_does_not_saturate_the_generator():
    clock = SimpleNamespace(cpu_s=0.0)
    clock.process_time = lambda: clock.cpu_s
    check_watchers, workers = group.check_watchers, []

    def check_for_a_minute(*arguments, **options):
        clock.cpu_s += 60
        return check_watchers(*arguments, **options)

    async def run_and_keep(*arguments):
        workers.append(await run_worker(*arguments))
        return workers[-1]

    with (
        mock.patch("kvcluster.bench.worker.time", clock),
        mock.patch.object(group, "check_watchers", check_for_a_minute),
        mock.patch.object(stub, "run_worker", run_and_keep),
    ):
        in_virtual_time(RangeStub(), run_workers(plan_with(10, Watchers(count=3))))
    assert max(worker.cpu_s for worker in workers) == 60
    assert max(worker.cpu_share for worker in workers) == 0
