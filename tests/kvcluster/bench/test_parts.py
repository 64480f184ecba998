"""A key space with parts: its names, its errors, complete runs, servers with a planted bug, and a sweep of the whole load."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kvcluster import AsyncCluster, pb
from kvcluster.bench import (
    GroupResult,
    Latency,
    LoadError,
    Model,
    Part,
    Plan,
    PlanError,
    RaftTerms,
    Result,
    Span,
    Sweep,
    Writers,
    read_model_file,
    run_plan,
    run_sweep,
)
from kvcluster.bench.key_names import KeyNames
from kvcluster.bench.metrics import metrics_of
from kvcluster.bench.report import SweepReport, build_sweep_text, build_text, encode_json
from kvcluster.bench.report.compare_sweeps import compare_sweeps_text
from kvcluster.bench.report.files import read_sweep
from kvcluster.bench.sweep.settings import build_search, build_step_plan, parse_slo
from kvcluster.bench.sweep.steps import evaluate_step
from kvcluster.client import connect, prefix_end
from kvcluster.wire.method import ServiceCall
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.stub import Queue, Stub, in_virtual_time, run_workers
from tests.kvcluster.bench.sweep_results import make_result

PRODUCTION = """
duration_s: 2
warm_up_s: 0
parts:
  services: {prefixes: 3, keys: 12, val_size: 40}
  config: {keys: 2, val_size: 500}
writers:
  - {part: services, rate: 30}
  - {part: config, rate: 2}
watchers:
  - {name: proxies, part: services, count: 7, per_stream: 4}
  - {name: leak, part: config, count: 5}
"""


def plan_of(tmp_path: Path, text: str, url: str = "127.0.0.1:1") -> Plan:
    (tmp_path / "test.yaml").write_text(text)
    return Plan(**read_model_file(tmp_path / "test.yaml"), endpoints=[url], timeout_s=WAIT_S)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{parts: [a], writers: [{}]}", "parts must be a mapping from names to their settings"),
        ("{parts: {a: {prefix: 2}}, writers: [{}]}", "parts.a has the unknown key 'prefix'; did you mean prefixes?"),
        ("{parts: {a: {keys: 2, prefixes: 3}}, writers: [{}]}", "parts.a: each prefix needs a key"),
        ("{parts: {a: {keys: 2, preloaded: 3}}, writers: [{}]}", "parts.a: preloaded must be at most keys"),
        ("{parts: {a: {val_size: 1e9}}, writers: [{}]}", "parts.a: val_size must be from 0 to"),
        ("{parts: {a: {keys: 6e7}, b: {keys: 6e7}}, writers: [{}]}", "keys of all parts must be at most 100,000,000"),
        ("{parts: {a: {}, a/b: {}}, writers: [{}]}", "the name of a part may have only letters"),
        ("{parts: {a: {}}, data: {keys: 5}, writers: [{}]}", "parts replaces data"),
        ("{parts: {a: {}}, watchers: [{part: b}]}", "watchers[0] has the unknown part 'b'; the parts are a"),
        ("{readers: [{part: b}]}", "readers[0] has the unknown part 'b'; add it to parts"),
        ("{parts: {a: {keys: 5}, b: {}}, writers: [{part: a, keys: 6}]}", "within the part's 5 keys"),
        ("{parts: {a: {}}, writers: [{part: a, transactions: true}, {}]}", "need keys of their own"),
        ("{parts: {a: {prefixes: 2}}, watchers: [{part: a, watched: overlapping}]}", "needs a part with one prefix"),
        ("{protocol: kubernetes, parts: {a: {}}, writers: [{}]}", "parts is a setting for etcd"),
    ],
)
def test_invalid_parts_get_one_sentence(tmp_path: Path, text: str, message: str):
    with pytest.raises(PlanError, match=re.escape(message)):
        plan_of(tmp_path, text)


def test_each_key_has_one_name_and_no_other_name_is_taken_for_it(tmp_path: Path):
    plan = plan_of(tmp_path, "{parts: {s: {prefixes: 11, keys: 25}, s.1: {keys: 2}}, writers: [{}], key_size: 0x10}")
    names = KeyNames(plan, plan.model)
    keys = [names.build_name(number) for number in range(27)]
    assert (keys[12], keys[26]) == (b"bench/s/01/00012", b"bench/s.1/000026")
    assert [names.find_number(key) for key in keys] == list(range(27))
    assert names.find_bounds() == (min(keys), max(keys))
    for other in (
        b"bench/s/02/00012",
        b"bench/s.1/000012",
        b"bench/s/01/12",
        b"bench/\xff/1",
        b"other/s/01/00012",
        b"",
    ):
        assert names.find_number(other) is None


class RangeStub(Stub):
    """Sends each event to the watchers of its key. `bug` changes that for the tenth event of the part `services`."""

    def __init__(self, bug: str = "") -> None:
        super().__init__(Queue(0.001))
        self._bug = bug
        self._ranges: list[tuple[ServiceCall, int, bytes, bytes]] = []
        self._service_events = 0

    def _watch(self, call: ServiceCall, payload: bytes) -> None:
        super()._watch(call, payload)
        create = pb.WatchRequest.FromString(payload).create_request
        self._ranges.append((*self._watchers[0], create.key, create.range_end or create.key + b"\0"))

    def _publish(self, kv: Any) -> None:
        keys = [kv.key]
        self._service_events += b"services" in kv.key
        if self._service_events == 10 and b"services" in kv.key:
            neighbor = kv.key.replace(b"/0/", b"/1/")
            assert neighbor != kv.key
            keys = {"": keys, "loses": [], "copies": [kv.key, neighbor], "misroutes": [neighbor]}[self._bug]
        header = pb.ResponseHeader(revision=kv.mod_revision)
        for call, watch_id, start, end in self._ranges:
            if any(start <= key < end for key in keys):
                call.send(pb.WatchResponse(header=header, watch_id=watch_id, events=[{"kv": kv}]).SerializeToString())


def test_each_group_gets_the_events_of_its_prefixes_and_has_its_own_latency(tmp_path: Path):
    result = in_virtual_time(RangeStub(), run_workers(plan_of(tmp_path, PRODUCTION)))
    assert result.outcome == "passed"
    assert [(group.name, group.delivered) for group in result.watch.groups] == [("proxies", 7 * 20), ("leak", 5 * 4)]
    assert all(group.latency_ms.p99 == pytest.approx(1.0, abs=0.1) for group in result.watch.groups)
    assert (result.watch.streams, round(result.watch.puts_per_s)) == (2 + 5, 32)
    assert metrics_of(result)["opening_ms"] > 0
    assert re.search(r"proxies +7 +140 +140 +0 +0 +0 +[\d.]+ +[\d.]+ +[\d.]+\n", build_text(result))
    assert Result.from_json(json.loads(encode_json(result))) == result


def test_a_rare_writer_does_not_lower_the_reported_rate(tmp_path: Path):
    plan = plan_of(tmp_path, PRODUCTION.replace("rate: 2}", "rate: 0.25}"))
    assert in_virtual_time(RangeStub(), run_workers(plan)).watch.puts_per_s == pytest.approx(30.25)


@pytest.mark.parametrize(("bug", "lost", "wrong"), [("loses", 3, 0), ("copies", 0, 2), ("misroutes", 3, 2)])
def test_an_event_that_is_lost_or_goes_to_a_neighboring_prefix_fails_the_run(tmp_path: Path, bug, lost, wrong):
    result = in_virtual_time(RangeStub(bug), run_workers(plan_of(tmp_path, PRODUCTION)))
    assert (result.outcome, result.watch.lost, result.watch.wrong) == ("failed", lost, wrong)
    assert [bool(group.wrong_watchers) for group in result.watch.groups] == [True, False]


EVERYTHING = """
duration_s: 0.5
warm_up_s: 0
val_size: 64
parts:
  services: {prefixes: 3, keys: 9, val_size: 40, preloaded: 6}
  config: {keys: 4, val_size: 500, preloaded: 4, history: 2}
  state: {keys: 4, preloaded: 4}
writers:
  - {part: services, rate: 24, lease_ttl_s: 1}
  - {part: config, rate: 8, first_key: 2}
  - {part: state, rate: 16, transactions: true}
readers:
  - {part: services, request: list, rate: 8, page_size: 1}
  - {request: list, rate: 4}
watchers:
  - {name: proxies, part: services, count: 5, per_stream: 2, prev_kv: true}
  - {name: keys, part: config, count: 4, watched: key, since: history}
  - {name: ranges, part: state, count: 2, watched: overlapping}
  - {name: all}
"""


async def check_everything(tmp_path: Path, url: str) -> None:
    plan = replace(plan_of(tmp_path, EVERYTHING, url), prefix="parts/")
    result = await run_workers(plan)
    assert (result.interrupted, result.watch.first_violation, result.watch.lists) == (None, None, 6)
    delivered = {group.name: group.delivered for group in result.watch.groups}
    assert (delivered["keys"], delivered["ranges"]) == (4 + 2 + 4, 8)
    assert delivered["proxies"] > 0 and delivered["all"] > 12 + 4 + 8, "the expiries are events too"
    async with await connect([url]) as client:
        kvs = (await client.range(b"parts/", prefix_end(b"parts/"))).kvs
        sizes = {kv.key.split(b"/")[1]: len(kv.value) for kv in kvs}
        assert (sizes[b"config"], sizes[b"state"]) == (500, 64)
        await client.put(kvs[-1].key, b"not from a load test")
        with pytest.raises(LoadError, match="would overwrite the key 'parts/state/"):
            await run_workers(plan)
        await client.delete(kvs[-1].key)


@pytest.mark.integration
async def test_parts_run_on_our_store(tmp_path: Path):
    async with AsyncCluster(members=1) as cluster:
        await check_everything(tmp_path, await cluster.listen())


@pytest.mark.integration
async def test_parts_run_on_etcd(tmp_path: Path, etcd_url: str):
    await check_everything(tmp_path, etcd_url)


def test_a_factor_scales_all_rates_and_all_groups_but_not_the_keys(tmp_path: Path):
    plan = plan_of(tmp_path, PRODUCTION + "readers: [{rate: 4}, {clients: 2}]")
    model = build_step_plan(plan, Sweep(vary="load"), 3.5).build_model()
    assert [writers.rate for writers in model.writers] == [105, 7]
    assert [(readers.rate, readers.clients) for readers in model.readers] == [(14, 1), (0, 7)]
    assert [(group.count, group.conns) for group in model.watchers] == [(24, 4), (18, 4)]
    assert model.parts == plan.model.parts


def test_a_sweep_that_cannot_change_the_load_is_rejected(tmp_path: Path):
    for plan, vary, message in (
        (Plan(workload="watch"), "load", "name that file with --file"),
        (plan_of(tmp_path, "writers: [{rate: 5}, {}]"), "load", "needs writers that each have a rate"),
        (plan_of(tmp_path, PRODUCTION), "val-size", "each part has a val_size of its own"),
    ):
        with pytest.raises(PlanError, match=message):
            build_search(plan, Sweep(vary=vary))
    with pytest.raises(PlanError, match="start must be a whole number"):
        Sweep(start=2.5)


async def sweep_load(plan: Plan, capacity: float, sweep: Sweep | None = None, **above_capacity: Any) -> SweepReport:
    """Above its capacity, the server is slow for the small group only, unless the test names another failure."""

    async def run(step: Plan) -> Result:
        is_overloaded = step.rate > capacity * plan.rate
        slow_ms = 500 if is_overloaded and not above_capacity else 5
        groups = [
            GroupResult(name=name, watchers=1, delivered=1, expected=1, latency_ms=Latency(p99=p99_ms))
            for name, p99_ms in (("proxies", 5), ("leak", slow_ms))
        ]
        return make_result(step, groups=groups, **(above_capacity if is_overloaded else {}))

    sweep = sweep or Sweep(vary="load")
    curve = await run_sweep(plan, sweep, run=run)
    return SweepReport(workload="watch", vary="load", slo=sweep.slo, curves=[("etcd", curve)])


@pytest.mark.parametrize(("capacity", "knee"), [(3.6, "3.5"), (0.3, "0.29")])
async def test_a_sweep_answers_with_a_factor_and_the_group_that_fails_first(tmp_path: Path, capacity: float, knee: str):
    report = await sweep_load(plan_of(tmp_path, PRODUCTION), capacity)
    text = build_sweep_text(report)
    assert f"etcd: sustains {knee} times this load; the group leak fails first\n" in text
    assert "p99_ms of the group leak is 500" in text
    (tmp_path / "sweep.json").write_bytes(json.dumps(report.to_json()).encode())
    saved = read_sweep(tmp_path / "sweep.json")
    assert compare_sweeps_text("a", report, "b", saved).endswith("The second knee is 1.00 times the first.\n")


async def test_sweeps_of_one_file_are_compared_although_they_start_at_different_factors(tmp_path: Path):
    plan = plan_of(tmp_path, PRODUCTION)
    a, b = [await sweep_load(plan, 2, Sweep(vary="load", start=start)) for start in (1, 0.5)]
    assert compare_sweeps_text("a", a, "b", b).endswith("The second knee is 1.00 times the first.\n")


@pytest.mark.parametrize("slo", ["p99_ms < 100", "elections == 0"])
def test_a_step_after_which_the_term_is_unknown_is_inconclusive(slo: str):
    result = make_result(Plan(workload="watch", rate=10, duration_s=1), raft_terms=RaftTerms(before=2, ready=2))
    step = evaluate_step(10, result, [parse_slo(slo)])
    assert (step.verdict, step.reasons) == ("inconclusive", ["it is unknown whether the leader changed"])


def test_a_sweep_of_watchers_starts_at_a_count_that_is_no_multiple_of_the_streams(tmp_path: Path):
    plan = plan_of(tmp_path, "writers: [{rate: 5}]\nwatchers: [{count: 1950, per_stream: 16}]")
    assert build_search(plan, Sweep(vary="watchers")).start == 1950


def test_the_name_of_a_group_cannot_add_a_line_to_the_report():
    groups = [GroupResult(name=name, watchers=1, delivered=1, expected=1) for name in ("a", "b\nforged")]
    assert "\nforged" not in build_text(make_result(Plan(workload="watch", rate=1, duration_s=1), groups=groups))


async def test_a_step_that_deposes_the_leader_fails_and_blames_no_group(tmp_path: Path):
    report = await sweep_load(plan_of(tmp_path, PRODUCTION), 2, raft_terms=RaftTerms(before=2, ready=3, after=3))
    assert "etcd: sustains 2 times this load\n" in build_sweep_text(report)
    assert report.curves[0][1].limit.reasons == ["the leader changed"]


@pytest.mark.parametrize(
    ("terms", "line"),
    [
        ((2, 2, 2), "The leader did not change."),
        (
            (2, 4, 4),
            "The leader changed while the keys were preloaded and the watchers opened: the cluster held 2 elections.",
        ),
        (
            (2, 3, None),
            "The leader changed while the keys were preloaded and the watchers opened: the cluster held 1 election.",
        ),
        ((2, 2, 3), "The leader changed during the run: the cluster held 1 election."),
        ((2, 2, None), "It is unknown whether the leader changed"),
        ((5, 5, 1), "It is unknown whether the leader changed"),
    ],
)
def test_the_report_says_whether_the_leader_changed(terms: tuple, line: str):
    raft_terms = RaftTerms(**dict(zip(("before", "ready", "after"), terms, strict=True)))
    assert line in build_text(make_result(Plan(workload="watch", rate=1, duration_s=1), raft_terms=raft_terms))


@pytest.mark.integration
async def test_a_run_notices_an_election_that_closes_no_connection():
    async with AsyncCluster(members=3) as cluster:
        endpoints = [await cluster.listen(member) for member in range(3)]
        plan = Plan(workload="watch", endpoints=endpoints, put_total=10, warm_up_s=0, timeout_s=WAIT_S)
        result = await run_plan(replace(plan, scenarios=["leader-change"], streams=1))
    assert result.raft_terms.after > result.raft_terms.ready and metrics_of(result)["elections"] >= 1


def test_the_parts_follow_each_other_in_the_numbers_of_the_keys():
    model = Model(
        parts={"services": Part(keys=30, prefixes=3), "config": Part(keys=2)}, writers=(Writers(part="config"),)
    )
    assert model.find_span(29).part == "services"
    assert model.find_span(30) == Span("config", 30, model.parts["config"].data, 1, model.parts["config"].val_size)
