"""The phases and the pacing of watch tests, also after failures. The server is a stub, in virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.bench import Model, Plan, Readers, Result, Watchers, Writers
from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.driver import Failure, Write, WriteDone
from kvcluster.bench.engine.phases import NOT_SENT, PhaseRunner
from kvcluster.bench.etcd.driver import EtcdDriver
from kvcluster.bench.pacer import MAX_PER_TURN
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.workload import WorkerContext
from kvcluster.wire import codes
from tests.kvcluster.bench.stub import LocalChannel, Queue, Stub, in_virtual_time, run_workers

PLAN = Plan(workload="watch", streams=2, watch_per_stream=1, clients=3, put_total=20, warm_up_s=0.0, timeout_s=2)


class FaultyStub(Stub):
    """Each argument has the numbers of the puts, from 0, that get this fault."""

    def __init__(self, *, delay_s: float = 0.01, **faults: Collection[int]) -> None:
        super().__init__(Queue(0.01), Queue(delay_s))
        self.stamps: list[int] = []
        self._faults = faults

    def _has(self, fault: str, stamp: bytes) -> bool:
        return self.stamps.index(int.from_bytes(stamp[:8])) in self._faults.get(fault, ())

    def _apply(self, call: Any, put: Any) -> None:
        self.stamps.append(int.from_bytes(put.value[:8]))
        if self._has("rejected", put.value):
            call.fail(codes.RESOURCE_EXHAUSTED, "no space")
        elif self._has("applied_but_failed", put.value):
            call.fail(codes.UNAVAILABLE, "timed out")
            super()._apply(call, put)
        elif not self._has("ignored", put.value):
            super()._apply(call, put)

    def _publish(self, kv: Any) -> None:
        if not self._has("dropped", kv.value):
            super()._publish(kv)
        if self._has("ends_the_streams", kv.value):
            for call, _ in self._watchers:
                asyncio.get_running_loop().call_later(0.01, call.finish, codes.CANCELLED, "context canceled")
        if self._has("followed_by_an_invention", kv.value):
            super()._publish(pb.KeyValue(key=kv.key, value=b"x", mod_revision=kv.mod_revision + 1))


def run(stub: Stub, **settings: Any) -> Result:
    return in_virtual_time(stub, run_workers(replace(PLAN, **settings)))


@pytest.mark.parametrize("workers", [1, 3])
def test_the_writers_make_exactly_the_planned_puts(workers: int):
    stub = FaultyStub()
    result = run(stub, workers=workers, watched_keys=1)
    assert len(set(stub.stamps)) == len(stub.stamps) == result.watch.puts == result.series["writes"].operations == 20
    assert (result.watch.delivered, result.watch.expected, result.watch.violations) == (40, 40, 0)
    assert result.generator.workers == min(workers, 2) + workers


def test_the_warm_up_ends_when_the_watchers_have_its_events():
    stub = FaultyStub(delay_s=1.5)
    result = run(stub, warm_up_s=0.05)
    assert len(stub.stamps) > 20 and result.watch.puts == 20
    assert result.watch.delivered == result.watch.expected == sum(row.ops for row in result.timeline) == 40


def test_a_violation_in_the_warm_up_counts():
    assert run(FaultyStub(dropped=[1]), warm_up_s=0.05).watch.lost == 2


def test_a_gap_is_lost_and_a_missing_last_event_is_undelivered():
    watch = run(FaultyStub(dropped=[3, 19]), workers=2).watch
    assert (watch.lost, watch.undelivered, watch.delivered, watch.expected) == (2, 2, 36, 40)
    assert (watch.first_violation.kind, watch.first_violation.revision) == ("lost", 5)


def test_the_watchers_of_a_store_that_begins_at_revision_0_are_checked():
    stub = FaultyStub(dropped=[3])
    stub._revision = 0
    watch = run(stub).watch
    assert (watch.lost, watch.delivered, watch.violations) == (2, 38, 2)


@pytest.mark.parametrize("revision", [0, 1])
def test_a_run_does_not_pass_if_the_responses_do_not_tell_which_events_are_due(revision: int):
    """The server acknowledges all puts with the same revision, and sends no event."""

    class Forgetful(FaultyStub):
        def _apply(self, call: Any, put: Any) -> None:
            call.respond(pb.PutResponse(header=pb.ResponseHeader(revision=revision)).SerializeToString())

    result = run(Forgetful())
    assert result.outcome != "passed" and "without a revision of their own" in result.watch.unchecked


def test_a_run_is_inconclusive_if_announced_gaps_cover_all_events():
    """The server sends no event. After the last put, it cancels the watchers as compacted."""

    class Compacting(FaultyStub):
        def _publish(self, kv: Any) -> None:
            if kv.mod_revision == 1 + PLAN.put_total:
                for call, watch_id in self._watchers:
                    response = pb.WatchResponse(watch_id=watch_id, canceled=True, compact_revision=kv.mod_revision + 1)
                    call.send(response.SerializeToString())

        def _watch(self, call: Any, payload: bytes) -> None:
            if pb.WatchRequest.FromString(payload).HasField("create_request"):
                super()._watch(call, payload)

    result = run(Compacting())
    assert (result.watch.compacted_events, result.watch.violations) == (40, 0)
    assert (
        result.outcome == "inconclusive" and "2 watchers of the group 'watchers' received none" in result.claims[-1].gap
    )


@pytest.mark.parametrize(("tells_revision", "outcome"), [(True, "failed"), (False, "inconclusive")])
def test_a_list_from_the_future_does_not_pass(tells_revision: bool, outcome: str):
    class Inventive(FaultyStub):
        has_listed = False

        def _range(self, call: Any, payload: bytes) -> None:
            request = pb.RangeRequest.FromString(payload)
            if request.range_end and not request.count_only and not request.limit:
                self.has_listed = True
                call.respond(pb.RangeResponse(header=pb.ResponseHeader(revision=10_000)).SerializeToString())
            elif self.has_listed and not tells_revision:
                call.fail(codes.UNAVAILABLE, "no leader")
            else:
                super()._range(call, payload)

    model = Model(readers=(Readers(request="list", rate=10),))
    result = in_virtual_time(Inventive(), run_workers(Plan(workload="watch", model=model, duration_s=1, warm_up_s=0.0)))
    assert result.outcome == outcome, result.claims


def test_an_event_that_is_invented_after_the_last_one_is_wrong():
    watch = run(FaultyStub(followed_by_an_invention=[19])).watch
    assert (watch.wrong, watch.violations, watch.foreign_events) == (2, 2, 0)


def test_events_of_failed_puts_are_expected_only_if_they_were_applied():
    result = run(FaultyStub(rejected=[3, 4], applied_but_failed=[7]), workers=2)
    assert result.error_messages == {"no space (code 8)": 2, "timed out (code 14)": 1}
    assert (result.watch.puts, result.watch.delivered, result.watch.expected) == (17, 36, 36)
    assert result.watch.violations == 0


def test_a_wrong_response_is_an_error_and_its_caller_continues():
    class Empty(FaultyStub):
        def _range(self, call: Any, payload: bytes) -> None:
            self._respond(pb.RangeResponse(header={"revision": self._revision}), call, payload)

    result = run(Empty(), workload="range", total=7, key_space_size=1)
    assert result.error_messages == {"the response does not contain the key": 7}


def test_a_put_without_a_response_stops_the_run():
    result = run(FaultyStub(ignored=[5]))
    assert result.interrupted == "no response for 2 s"
    assert (result.errors, result.watch.delivered, result.watch.violations) == (1, 38, 0)


@pytest.mark.parametrize(("is_timeout", "interrupted"), [(True, "no response for 2 s"), (False, None)])
def test_timeouts_of_the_driver_do_not_count_as_responses(
    monkeypatch: pytest.MonkeyPatch, is_timeout: bool, interrupted: str | None
):
    """Otherwise a run on a frozen server would last until each queued write has timed out in its turn."""

    async def open_writer(driver: EtcdDriver, writers: Writers, done: WriteDone, is_preload: bool) -> Write:
        failure = Failure("failed", is_timeout=is_timeout)
        return lambda ticket, *_: asyncio.get_running_loop().call_later(1.9, done, ticket, 0, failure)

    monkeypatch.setattr(EtcdDriver, "open_writer", open_writer)
    model = Model(writers=(Writers(transactions=True),))
    plan = Plan(workload="watch", model=model, put_total=100, warm_up_s=0.0, timeout_s=2)
    assert in_virtual_time(FaultyStub(), run_workers(plan)).interrupted == interrupted


def test_requests_that_were_not_sent_do_not_count_as_responses(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("kvcluster.bench.workloads.unary.MAX_IN_FLIGHT", 5)
    plan = Plan(workload="put", rate=10, total=600, warm_up_s=0.0, timeout_s=2)
    result = in_virtual_time(Stub(Queue(0.01, pause=(1, 1000))), run_workers(plan))
    assert result.interrupted == "no response for 2 s"
    assert result.error_messages[NOT_SENT] < 60, "the run ended long before its 60 s"


@pytest.mark.parametrize("stopped_worker", [0, 1, 2], ids=["first watchers", "other watchers", "writer"])
def test_if_one_worker_is_stopped_all_end_and_the_deliveries_are_checked(stopped_worker: int):
    channels: list[LocalChannel] = []

    class Stopping(FaultyStub):
        def _apply(self, call: Any, put: Any) -> None:
            super()._apply(call, put)
            if len(self.stamps) == 30:
                channels[stopped_worker]._inbox.put_nowait(("stop", None))

    stub = Stopping(dropped=[3])
    watch = in_virtual_time(stub, run_workers(replace(PLAN, workers=2, clients=1, put_total=10**9), channels)).watch
    assert 30 <= watch.puts <= 32 and watch.notes == []
    assert (watch.delivered, watch.lost, watch.violations) == (2 * (watch.puts - 1), 2, 2)


def test_an_open_loop_stamps_puts_with_the_time_when_they_were_due():
    stub = FaultyStub()
    run(stub, rate=10_000.0, put_total=50)
    assert len(stub.stamps) == 50 and {later - earlier for earlier, later in pairwise(stub.stamps)} == {100_000}


def test_an_open_loop_stops_after_its_duration():
    stub = FaultyStub()
    assert run(stub, rate=1000.0, duration_s=0.03, warm_up_s=0.02).watch.puts == 30 and len(stub.stamps) == 50


async def test_an_open_loop_that_is_behind_sends_a_bounded_number_in_each_turn():
    context = WorkerContext(PLAN, 0, 1, Recorder(), print)
    runner = PhaseRunner(context, context.recorder, lambda due_times_ns: runner.succeed(due_times_ns), rate=1e12)
    running = asyncio.ensure_future(runner.run(total=5 * MAX_PER_TURN))
    counts = [0]
    while not running.done():
        await asyncio.sleep(0)
        counts.append(runner.sent)
    assert max(later - earlier for earlier, later in pairwise(counts)) == MAX_PER_TURN
    assert counts[-1] == 5 * MAX_PER_TURN


def test_watchers_that_are_slow_on_purpose_do_not_fail_the_run():
    watchers = (Watchers(name="healthy"), Watchers(name="slow", read_rate=5))
    result = run(FaultyStub(), model=Model(writers=(Writers(rate=20),), watchers=watchers), duration_s=2)
    healthy, slow = result.watch.groups
    assert (healthy.delivered, healthy.is_slow, slow.is_slow, result.watch.violations) == (40, False, True, 0)
    assert slow.delivered == pytest.approx(10, abs=1) and slow.delivered + slow.undelivered == slow.expected == 40
    assert result.series["healthy_events"].latency_ms.max < 25 and result.series["slow_events"].latency_ms.max > 1000


def test_a_slow_watcher_resumes_if_the_server_ends_its_stream():
    stub = FaultyStub(ends_the_streams=[9])
    model = Model(writers=(Writers(rate=5),), watchers=(Watchers(read_rate=100),))
    result = run(stub, model=model, duration_s=4)
    assert (result.interrupted, result.watch.terminated, result.watch.violations) == (None, 1, 0)
    assert result.watch.delivered >= 19


def test_the_operations_of_a_test_without_watchers_are_its_requests():
    result = run(FaultyStub(), model=Model(writers=(Writers(rate=10),), readers=(Readers(rate=30),)), duration_s=1)
    assert (result.unit, result.operations, result.series["reads"].operations) == ("requests", 40, 30)
    assert result.throughput == pytest.approx(40, rel=0.05)


@pytest.mark.logs_errors("KeyError: 'planted'")
@pytest.mark.parametrize(
    "task",
    [
        "engine.incidents.Conductor.run",
        "worker.GeneratorMeter.sample_lag",
        "worker._run_timer",
    ],
)
def test_a_task_that_fails_interrupts_the_run(monkeypatch: pytest.MonkeyPatch, task: str):
    async def fail(*_: object) -> None:
        raise KeyError("planted")

    monkeypatch.setattr(f"kvcluster.bench.{task}", fail)
    assert run(FaultyStub()).interrupted == "a task of the load tester failed: KeyError('planted')"


@pytest.mark.logs_errors("KeyError: 'planted'")
@pytest.mark.parametrize("task", ["_receive", "_forward_stop"])
def test_a_task_that_fails_before_the_start_ends_all_workers(monkeypatch: pytest.MonkeyPatch, task: str):
    async def fail(*_: object) -> None:
        raise KeyError("planted")

    monkeypatch.setattr(f"kvcluster.bench.engine.peers.Peers.{task}", fail)
    with pytest.raises(LoadError, match="planted"):
        run(FaultyStub())
