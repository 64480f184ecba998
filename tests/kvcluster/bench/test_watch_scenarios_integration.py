"""Watch scenarios: watchers fall behind and catch up, and faults of the server are still detected."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kvcluster import AsyncCluster, pb
from kvcluster.bench import LoadError, Plan, PlanError, Result, run_plan
from kvcluster.bench.channels.connections import BenchChannel
from kvcluster.bench.metrics import is_measured_in
from kvcluster.bench.report import build_html, build_text, parse_condition
from kvcluster.client import connect
from tests.helpers.processes import run_etcd
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.stub import run_workers

PUTS, WATCHERS = 80, 6
PLAN = Plan(
    workload="watch", conns=2, streams=2, watch_per_stream=3, put_total=PUTS, watched_keys=4, warm_up_s=0.0, val_size=32,
    read_rate=0.0, timeout_s=WAIT_S,
)  # fmt: skip
SCENARIOS = [
    ["old-revision"], ["reconnect"], ["slow"], ["compaction"], ["leader-change"], ["old-revision", "compaction"],
]  # fmt: skip


async def run(urls: list[str], **settings: Any) -> dict[str, Any]:
    """Runs the workers in this process, and returns the result's JSON."""
    return (await run_workers(replace(PLAN, endpoints=urls, **settings))).to_json()


def faults_of(result: dict[str, Any]) -> tuple[int, int, int]:
    return result["watch"]["lost"], result["watch"]["duplicates"], result["watch"]["out_of_order"]


def failure(condition: str, result: dict[str, Any]) -> str | None:
    """Returns why the condition does not pass, apart from doubts about the host."""
    parsed, measured = parse_condition(condition), Result.from_json(result)
    return parsed.failure(measured) if is_measured_in(measured, parsed.metric) else parsed.claim(measured).gap


@pytest.fixture(params=["kvcluster", "etcd"])
async def urls(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[list[str]]:
    """A store of the test's own, because a compaction affects all keys."""
    if request.param == "etcd":
        with run_etcd(tmp_path, "--heartbeat-interval", "10", "--election-timeout", "100") as url:
            yield [url]
    else:
        async with AsyncCluster(members=1) as cluster:
            yield [await cluster.listen()]


async def test_watchers_catch_up_in_each_scenario(urls: list[str]):
    for scenario in ("old-revision", "reconnect", "slow", "compaction"):
        result = await run(urls, scenarios=[scenario])
        watch = result["watch"]
        assert result["interrupted"] is None and result["error_messages"] == {}
        assert faults_of(result) == (0, 0, 0) and watch["compacted"] == 0
        assert watch["delivered"] == watch["expected"] == WATCHERS * PUTS
        first_step = "disconnect" if scenario == "reconnect" else scenario
        assert [step["name"] for step in watch["scenario"]["steps"]] == [first_step, "catch-up"]
        assert watch["scenario"]["not_caught_up"] == 0 and "catch_up_ms" in watch["scenario"]
        assert watch["scenario"]["backlog"] > 0 or scenario == "compaction"


async def test_compacted_watchers_are_reported_and_lose_nothing(urls: list[str]):
    for watched in ("prefix", "key", "overlapping"):
        result = await run(urls, scenarios=["old-revision", "compaction"], affected_streams=1, watched=watched)
        watch = result["watch"]
        assert faults_of(result) == (0, 0, 0) and result["errors"] == 0
        assert watch["compacted"] == 3 and watch["compacted_events"] > 0
        assert watch["delivered"] + watch["compacted_events"] == watch["expected"]
    assert failure("compacted > 0", result) == "compacted > 0: it is 3"
    assert failure("catch_up_ms > 1e9", result) == "catch_up_ms > 1e+09: a run has no catch_up_ms"
    assert failure("unaffected_p99_ms > 1e9", result) is None
    for report in (build_text(Result.from_json(result)), build_html(Result.from_json(result))):
        assert "Compaction cancelled 3 watchers" in report and "duration of the compaction" in report


async def test_old_revision_is_the_first_one_after_the_warm_up():
    async with AsyncCluster(members=1) as cluster:
        plan = replace(PLAN, endpoints=[await cluster.listen()], scenarios=["old-revision"], warm_up_s=0.02)
        result = (await run_plan(plan)).to_json()
    assert faults_of(result) == (0, 0, 0) and result["watch"]["delivered"] == WATCHERS * PUTS
    assert result["watch"]["scenario"]["backlog"] >= WATCHERS * PUTS // 2
    assert failure("catch_up_ms > 0", result) and "catch-up time, slowest watcher" in build_text(
        Result.from_json(result)
    )


async def test_timeline_does_not_end_with_the_length_of_the_warm_up():
    """The writer's timeline once began before the warm-up, and the readers' after it: the plot ended in a collapse.

    The workers share an event loop, because one that waits for a stalled worker records idle seconds, too.
    """
    async with AsyncCluster(members=1) as cluster:
        result = await run([await cluster.listen()], warm_up_s=2.1, rate=20.0, put_total=2)
    assert result["timeline"][-1]["ops"] > 0


async def test_slow_watchers_receive_more_than_their_window():
    async with AsyncCluster(members=1) as cluster:
        result = await run([await cluster.listen()], scenarios=["slow"], val_size=16_000, outage=0.5, read_rate=100.0)
    assert faults_of(result) == (0, 0, 0) and result["watch"]["delivered"] == WATCHERS * PUTS


async def test_leader_change_starts_a_new_term():
    async with AsyncCluster(members=3) as cluster:
        urls = [await cluster.listen(member=member) for member in range(3)]
        async with await connect(urls, timeout_s=WAIT_S) as client:
            await client.put(b"elected", b"")
            before = await client.status()
            result = await run(urls, scenarios=["leader-change", "reconnect"], conns=3, streams=3)
            assert (await client.status()).raft_term > before.raft_term
    assert result["interrupted"] is None and faults_of(result) == (0, 0, 0)
    assert failure("leader_change_ms <= 0", result) is None


async def test_leader_change_of_a_single_member_is_rejected_before_the_run():
    async with AsyncCluster(members=1) as cluster:
        plan = replace(PLAN, endpoints=[await cluster.listen()], scenarios=["leader-change"])
        with pytest.raises(LoadError, match="needs the leader and another voting member"):
            await run_plan(plan)


async def test_failed_step_interrupts_the_run_without_lost_events(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("kvcluster.bench.etcd.driver.COMPACT", "/etcdserverpb.KV/Unknown")
    monkeypatch.setattr("kvcluster.bench.engine.group.STOPPED_QUIET_S", 0.0)
    async with AsyncCluster(members=1) as cluster:
        result = await run([await cluster.listen()], scenarios=["old-revision", "compaction"])
    assert result["interrupted"].startswith("the compaction failed at ")
    assert faults_of(result) == (0, 0, 0) and result["watch"]["scenario"]["not_caught_up"] == WATCHERS


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"scenarios": ["storm"]}, "scenario must be one of old-revision, "),
        ({"scenarios": ["slow", "reconnect"]}, "only one of"),
        ({"scenarios": ["slow"], "workload": "put"}, "need the workload watch"),
        ({"scenarios": ["slow"], "affected_streams": 3}, "affected_streams must be from 0 to streams"),
        ({"affected_streams": 1}, "affected_streams needs"),
        ({"outage": 2.0}, "fraction of the run"),
    ],
)
def test_invalid_scenarios_are_rejected(settings: dict[str, Any], message: str):
    with pytest.raises(PlanError, match=message):
        replace(PLAN, **settings)


# -- a faulty server ---------------------------------------------------------------------------------------------------


class FaultyServer:
    """Alters the events that one watcher receives. Each fault affects the first event from revision `skip`, once."""

    def __init__(self, fault: str, skip: int, monkeypatch: pytest.MonkeyPatch) -> None:
        self._fault = fault
        self._skip = skip
        self._watch_id: int | None = None
        self._delayed: pb.Event | None = None
        open_stream = BenchChannel.open_stream

        def open_faulty_stream(channel: BenchChannel, path: str, on_message: Callable[[bytes], object], on_end: Any):
            return open_stream(channel, path, lambda payload: self._deliver(payload, on_message), on_end)

        monkeypatch.setattr(BenchChannel, "open_stream", open_faulty_stream)

    def _deliver(self, payload: bytes, on_message: Callable[[bytes], object]) -> None:
        response = pb.WatchResponse.FromString(payload)
        if response.events and self._watch_id is None:  # the server assigns the ids
            self._watch_id = response.watch_id
        if response.watch_id != self._watch_id or not response.events:
            on_message(payload)
            return
        for event in response.events:
            for altered in self._alter(event):
                on_message(
                    pb.WatchResponse(
                        header=response.header, watch_id=self._watch_id, events=[altered]
                    ).SerializeToString()
                )

    def _alter(self, event: pb.Event) -> list[pb.Event]:
        if self._delayed is not None:
            delayed, self._delayed = self._delayed, None
            return [event, delayed]
        if event.kv.mod_revision < self._skip or not self._fault:
            return [event]
        fault, self._fault = self._fault, ""
        self._delayed = event if fault == "reorder" else None
        return [event, event] if fault == "duplicate" else []


@pytest.mark.parametrize("scenarios", SCENARIOS, ids="+".join)
async def test_lost_duplicate_and_reordered_events_are_detected(scenarios: list[str], monkeypatch: pytest.MonkeyPatch):
    """The faults hit the backlog of the outage, or the first event after the compacted revisions."""
    async with AsyncCluster(members=3 if "leader-change" in scenarios else 1) as cluster:
        members = range(3 if "leader-change" in scenarios else 1)
        urls = [await cluster.listen(member=member) for member in members]
        async with await connect(urls, timeout_s=WAIT_S) as client:
            for fault, expected in {"lose": (1, 0, 0), "duplicate": (0, 1, 0), "reorder": (0, 0, 1)}.items():
                revision = (await client.range(b"elected")).revision
                with monkeypatch.context() as patch:
                    FaultyServer(fault, revision + PUTS * 3 // 8, patch)
                    result = await run(urls, scenarios=scenarios, streams=1, conns=1)
                assert faults_of(result) == expected
                assert result["watch"]["compacted"] == (3 if len(scenarios) == 2 else 0)
