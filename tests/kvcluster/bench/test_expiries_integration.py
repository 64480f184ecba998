"""Keys that expire with their leases: whole runs, and the check of their events."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kvcluster import AsyncCluster, pb
from kvcluster.bench import Plan, Readers, Result, read_model_file
from kvcluster.bench.engine.checker import Tally, check_watchers
from kvcluster.bench.engine.deliveries import Deliveries, Watcher
from kvcluster.bench.engine.events import CREATE, DELETE, FOREIGN, PUT, UPDATE, Event
from kvcluster.bench.engine.expiries import Lease
from kvcluster.bench.engine.history import History, Rules, WriteLog
from kvcluster.bench.metrics import metrics_of
from kvcluster.bench.recorder import Recorder
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.lies import Message, Progress
from tests.kvcluster.bench.lying_etcd import lying_etcd
from tests.kvcluster.bench.stub import run_workers

EXAMPLE = Path(__file__).resolve().parents[3] / "examples/load/etcd/expiring-keys.yaml"


async def test_the_example_measures_the_expiry_of_each_key():
    model = replace(read_model_file(EXAMPLE)["model"], readers=(Readers(request="list", rate=10),))
    async with AsyncCluster(members=1) as cluster:
        url = await cluster.listen()
        result = await run_workers(
            Plan(workload="watch", endpoints=[url], model=model, duration_s=0.3, warm_up_s=0.1, timeout_s=WAIT_S)
        )
    watch = result.watch
    assert watch is not None and result.outcome == "passed", watch
    assert watch.expiries == 10 * watch.puts > 0
    assert (watch.delivered, watch.foreign_events) == (2 * watch.expiries, 0)
    assert "expiry_p99_ms" in metrics_of(result)


async def test_the_expiries_after_the_last_write_are_checked_but_are_no_load():
    async with AsyncCluster(members=1) as cluster:
        plan = Plan(workload="watch", endpoints=[await cluster.listen()], streams=1, warm_up_s=0.0, timeout_s=WAIT_S)
        result = await run_workers(replace(plan, put_total=1, lease_ttl_s=2))
    watch = result.watch
    assert watch is not None and result.outcome == "passed", watch
    assert (watch.delivered, watch.expected, watch.final_expiries, watch.expiries) == (20, 20, 10, 10)
    assert (result.operations, watch.fan_out) == (10, 10)
    # The run lasts until the last event of its only put, however slow the machine is.
    assert result.duration_s * 1e3 == pytest.approx(result.latency_ms.max, rel=0.1, abs=500)


class ExpiryLiar:
    """Lies once to a watcher: about the first expiry, or about the lease of the first put."""

    def __init__(self, lie: str) -> None:
        self._lie = lie
        self.leases: set[int] = set()

    def pass_on(self, message: Message) -> list[Message]:
        if isinstance(message, Progress):
            return [message]
        events = []
        for event in message:
            self.leases.add(event.kv.lease)
            if self._lie == "other lease":
                event.kv.lease ^= 1
                self._lie = ""
            if event.type == pb.Event.DELETE:
                lie, self._lie = self._lie, ""
                if lie == "drop":
                    continue
                if lie == "repeat":
                    events.append(event)
            events.append(event)
        return [events] if events else []


async def test_a_server_that_lies_about_one_expiry_fails():
    async def run(lie: str) -> Result:
        liar: Any = ExpiryLiar(lie)
        async with AsyncCluster(members=1) as cluster, lying_etcd(await cluster.listen(), liar, victim=0) as url:
            plan = Plan(workload="watch", endpoints=[url], streams=1, put_total=6, warm_up_s=0.0, timeout_s=WAIT_S)
            result = await run_workers(replace(plan, clients=6, lease_ttl_s=3, keys_per_lease=3))
        assert len(liar.leases - {0}) == 2
        return result

    honest, *lied_to = await asyncio.gather(*map(run, ["", "drop", "repeat", "other lease"]))
    assert honest.outcome == "passed"
    assert [result.outcome for result in lied_to] == ["failed"] * 3
    assert [result["watch"].first_violation.kind for result in lied_to] == ["lost", "duplicate", "wrong"]


def expiry(revision: int, key: int) -> Event:
    return (revision, key, DELETE, FOREIGN, 0, 0, 0, 0)


# The keys 0 and 1 share a lease, 2 has its own, and 3 has none. At revision 17, key 2 is written again without a lease.
DUE_NS = 5 * 10**9
LEASES = {101: Lease(1, DUE_NS), 102: Lease(1, DUE_NS), 103: Lease(2, DUE_NS)}
LOG = WriteLog([11, 12, 13, 14, 17], [0, 1, 2, 3, 2], [PUT] * 5, [101, 102, 103, 104, 105])
PUTS = [(11 + key, key, CREATE, 101 + key, 0, 0, 11 + key, 1) for key in range(4)]
CREATED_AGAIN = (17, 2, CREATE, 105, 0, 0, 17, 1)
UPDATED = (17, 2, UPDATE, 105, 0, 0, 13, 2)
SHARED = [expiry(15, 0), expiry(15, 1)]


def check(*streams: list[Event], keys: range = range(4), **rules: Any) -> Tally:
    """Checks watchers that have each received the first puts, and then one of the streams."""
    deliveries = Deliveries(Recorder(), lambda: 0)
    watchers = [Watcher(number, keys, deliveries) for number in range(len(streams))]
    for watcher, events in zip(watchers, streams, strict=True):
        watcher.confirm(10)
        watcher.deliver(deliveries.register([*(PUTS[key] for key in keys), *events], 0))
    return check_watchers(History([LOG], deliveries.tape, Rules(leases=LEASES, **rules)), watchers, "all")[0]


def test_a_key_expires_unless_it_is_written_again_before():
    assert check([*SHARED, expiry(16, 2), CREATED_AGAIN]) == Tally(received=8)
    assert check([*SHARED, UPDATED], [*reversed(SHARED), UPDATED]) == Tally(received=14)


@pytest.mark.parametrize(
    ("events", "violation"),
    [
        pytest.param([expiry(15, 0), UPDATED], "undelivered", id="one key of a lease never expires"),
        pytest.param([*SHARED, CREATED_AGAIN], "wrong", id="an expiry between two puts is missing"),
        pytest.param([*SHARED, expiry(16, 2), UPDATED], "wrong", id="an expiry between two puts is invented"),
        pytest.param([expiry(15, 0), expiry(16, 1), UPDATED], "wrong", id="a lease expires in two steps"),
        pytest.param([*SHARED, expiry(15, 2), CREATED_AGAIN], "wrong", id="it takes the key of another lease"),
        pytest.param([*SHARED, expiry(15, 3), UPDATED], "wrong", id="it takes a key without a lease"),
        pytest.param([expiry(15, 0), UPDATED, expiry(15, 1)], "out_of_order", id="an expiry is overtaken"),
    ],
)
def test_a_lie_to_the_only_watcher_is_found(events: list[Event], violation: str):
    assert getattr(check(events), violation) == 1


def test_a_duplicate_does_not_hide_the_loss_of_another_key_of_its_lease():
    tally = check([*SHARED, UPDATED], [expiry(15, 0), expiry(15, 0), UPDATED])
    assert (tally.duplicates, tally.lost) == (1, 1)


def test_an_expiry_must_reach_only_its_watchers_with_its_prev_kv_and_not_early():
    assert check([expiry(15, 0)], keys=range(1), arrivals_ns={1: DUE_NS}) == Tally(received=2)
    assert check([expiry(15, 0)], keys=range(1), arrivals_ns={1: DUE_NS - 10**9}).wrong == 1
    assert check([expiry(15, 0)], keys=range(1), has_prev_kv=True).wrong == 1
    assert check(SHARED, keys=range(1)).wrong == 1
