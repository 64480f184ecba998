"""The file of a watch test: its errors, and complete runs on our store, on etcd and through etcd's grpc-proxy."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import signal
import subprocess
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

import pytest

from kvcluster import AsyncCluster
from kvcluster.bench import (
    DataSet,
    Incident,
    LoadError,
    Model,
    Part,
    Plan,
    PlanError,
    Readers,
    Result,
    Sweep,
    Watchers,
    Writers,
    build_result,
    read_model_file,
    run_on_dask,
)
from kvcluster.bench.etcd.codec import Codec
from kvcluster.bench.sweep.settings import build_step_plan
from kvcluster.bench.workers import MIN_PRELOAD_RATE, find_prepare_timeout_s
from kvcluster.client import connect, prefix_end
from tests.helpers.processes import etcd_command, run_process
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.stub import run_workers
from tests.kvcluster.bench.test_command_integration import run_bench, start_bench

EVERYTHING = """
put_total: 60
warm_up_s: 0
val_size: 40
data: {keys: 12, preloaded: 8, history: 10}
writers:
  - {clients: 4, transactions: true, delete_after: 2}
readers:
  - {request: list, page_size: 5, connections_of: prefix}
  - {rate: 100, consistent: false}
watchers:
  - {name: prefix, count: 4, per_stream: 2, conns: 2, prev_kv: true}
  - {name: keys, count: 12, per_stream: 6, watched: key}
  - {name: late, count: 2, connected: false, since: history, prev_kv: true}
incidents:
  - {at: 30%, action: drop, watchers: keys}
  - {at: 50%, action: catch-up, watchers: late}
"""


def write(tmp_path: Path, text: str) -> Path:
    (tmp_path / "test.yaml").write_text(text)
    return tmp_path / "test.yaml"


def plan_of(tmp_path: Path, text: str, url: str = "127.0.0.1:1") -> Plan:
    return Plan(**read_model_file(write(tmp_path, text)), endpoints=[url], timeout_s=WAIT_S, workers=2)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "the file is empty, but must be a mapping"),
        ("a: [", "not YAML"),
        ("watchers: [{name: a}]\nwatchers: [{name: b}]", 'line 2: key "watchers" already set'),
        ("watchers:\n# - count: 1", "watchers is empty, but must be a list"),
        ("watchers: [{prev_kv: }]", "watchers[0].prev_kv is empty, but must be"),
        ("watcher: []", "the file has the unknown key 'watcher'; did you mean watchers?"),
        ("watchers: [{}, {prevkv: true}]", "watchers[1] has the unknown key 'prevkv'; did you mean prev_kv?"),
        ("writers: [{x: 1}]", "the keys are part, rate, clients, "),
        ("watchers: {count: 2}", "watchers must be a list"),
        ("watchers: [{count: many}]", "watchers[0].count must be a whole number, not 'many'"),
        ("watchers: [{count: 3e6}, {name: b, count: 3e6}]", "count of all watchers must be at most 5,000,000"),
        ("{writers: [{}], data: {keys: 1e10}}", "data: keys must be at most 100,000,000"),
        (f"duration_s: {'9' * 400}", "duration_s must be a number"),
        ("watchers: [{count: 0}]", "watchers[0]: count must be at least 1"),
        ("writers: [{rate: .nan}]", "line 1: unsupported value"),
        ("watchers: [{watched: all}]", "watchers[0].watched must be one of prefix, key, "),
        ("watchers: [{watched: label}]", "watched: label needs kubernetes, but this test is for etcd"),
        ("{protocol: kubernetes, watchers: [{prev_kv: true}]}", "prev_kv is a setting for etcd"),
        ("watchers: [{}, {}]", "a name of its own"),
        ("watchers: [{connected: false}]", "never connect"),
        ("writers: [{transactions: true}, {}]", "need keys of their own"),
        ("{writers: [{}], incidents: [{action: drop}]}", "incidents[0] needs the key at"),
        ("{writers: [{}], incidents: [{at: 1, action: drop, watchers: x}]}", "no group of watchers has the name 'x'"),
        ("{writers: [{}], incidents: [{at: 11, action: compaction}]}", "after the end of the run (10 s)"),
        ("{writers: [{}], incidents: [{at: 2, action: drop}, {at: 1, action: drop}]}", "in the order of their times"),
        ("{put_total: 5, watchers: [{}]}", "put_total needs exactly one entry in writers"),
        ("{protocol: kubernetes, data: {manifest: no.yaml}}", "no.yaml: No such file or directory"),
    ],
)
def test_an_invalid_file_gets_one_sentence(tmp_path: Path, text: str, message: str):
    with pytest.raises(PlanError, match=re.escape(message)) as raised:
        plan_of(tmp_path, text)
    assert "\n" not in str(raised.value)


def test_the_example_of_the_docs_is_valid_and_every_key_is_documented(tmp_path: Path):
    guide = (Path(__file__).parents[3] / "docs/bench-file.md").read_text()
    assert plan_of(tmp_path, guide.partition("```yaml")[2].partition("```")[0]).rate == 500
    page = (Path(__file__).parents[3] / "docs/reference/load-test-file.md").read_text()
    for part in (Model, DataSet, Part, Writers, Readers, Watchers, Incident):
        assert [field.name for field in fields(part) if f"`{field.name}`" not in page] == []


def test_a_sweep_scales_all_writers_or_the_first_group(tmp_path: Path):
    plan = plan_of(tmp_path, "{writers: [{rate: 10}, {rate: 30}], watchers: [{name: a}, {name: b}]}")
    assert [writers.rate for writers in build_step_plan(plan, Sweep(), 80).build_model().writers] == [20, 60]
    model = build_step_plan(plan, Sweep(vary="watchers"), 7).build_model()
    assert ([group.count for group in model.watchers], model.rate) == ([7, 1], 40)


@pytest.mark.parametrize("is_in_model", [False, True])
def test_a_result_does_not_have_the_contents_of_a_manifest(is_in_model: bool):
    secret = {"apiVersion": "v1", "kind": "Secret", "stringData": {"password": "hunter2"}}
    plan = Plan(workload="kube-watch", manifest=secret)
    if is_in_model:
        plan = Plan(workload="kube-watch", model=plan.build_model())
    result = build_result(plan, [])
    text = json.dumps(result.to_json())
    assert '"kind": "Secret"' in text and "hunter2" not in text + repr(result)
    assert json.dumps(Result.from_json(json.loads(text)).to_json()) == text


def test_flags_get_as_much_time_for_a_large_preload_as_a_file():
    flags = Plan(workload="kube-watch", objects=50_000, preload=True, informers=5000)
    file = Plan(workload="kube-watch", model=flags.build_model())
    assert find_prepare_timeout_s(flags) == find_prepare_timeout_s(file) > 50_000 / MIN_PRELOAD_RATE


@pytest.mark.parametrize(
    ("watched", "expected"),
    [("prefix", (b"bench/", b"bench0")), ("key", (b"bench/02", b"")), ("overlapping", (b"bench/02", b"bench/03\0"))],
)
def test_the_keys_that_a_watcher_asks_for(watched: Any, expected: tuple[bytes, bytes]):
    keys = Watchers(watched=watched).key_range(6, DataSet(keys=4))
    group = Watchers(watched=watched)
    codec = Codec(Plan(workload="watch", key_size=8), Model(data=DataSet(keys=4), watchers=(group,)))
    assert codec.key_range(group, keys) == expected


def check_everything(result: Result) -> None:
    assert (result.interrupted, result.error_messages, result.watch.first_violation) == (None, {}, None)
    delivered = {group.name: group.delivered for group in result.watch.groups}
    assert delivered == {"prefix": 4 * 60, "keys": 60, "late": 2 * (8 + 10 + 60)}
    assert result.watch.expected == result.watch.delivered and result.watch.scenario.not_caught_up == 0
    assert result.series["reads"].operations > 0
    assert Result.from_json(json.loads(json.dumps(result.to_json()))).plan.model == result.plan.model


@pytest.mark.integration
async def test_a_file_runs_on_our_store_and_again_on_the_keys_that_it_has_left(tmp_path: Path):
    async with AsyncCluster(members=1) as cluster:
        plan = plan_of(tmp_path, EVERYTHING, await cluster.listen())
        for _ in range(2):
            check_everything(await run_workers(plan))
        async with await connect(plan.endpoints) as client:
            assert 0 < len((await client.range(b"bench/", prefix_end(b"bench/"))).kvs) < 12, "some keys are deleted"


@pytest.mark.integration
async def test_a_file_runs_on_etcd_and_through_its_proxy(tmp_path: Path, etcd_url: str):
    plan = replace(plan_of(tmp_path, EVERYTHING, etcd_url), prefix="everything/")
    check_everything(await run_workers(plan))
    (etcd, *_), url = etcd_command(tmp_path)
    proxy = [etcd, "grpc-proxy", "start", "--endpoints", etcd_url, "--listen-addr", url.removeprefix("http://")]
    with run_process([*proxy, "--data-dir", str(tmp_path)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
        async with await connect([url], timeout_s=WAIT_S) as client:
            await client.get(b"ready")
        flags = Plan(workload="watch", endpoints=[url], prefix="proxy/", put_total=50, warm_up_s=0, watched="key")
        watch = (await run_workers(replace(flags, watched_keys=25, timeout_s=WAIT_S))).watch
        assert (watch.delivered, watch.violations) == (200, 0)


@pytest.mark.integration
@pytest.mark.logs_errors("Failed to communicate with scheduler during heartbeat")  # if Dask's worker closes during one
async def test_a_file_runs_on_dask(tmp_path: Path):
    distributed = pytest.importorskip("distributed")
    text = "{put_total: 10, warm_up_s: 0, data: {preloaded: 5}, writers: [{}], watchers: [{since: history}]}"
    async with (
        AsyncCluster(members=1) as cluster,
        distributed.Scheduler(host="127.0.0.1", port=0, dashboard_address="127.0.0.1:0") as scheduler,
        distributed.Worker(scheduler.address, nthreads=2, dashboard_address="127.0.0.1:0"),
    ):
        plan = replace(plan_of(tmp_path, text, await cluster.listen()), clock="time")
        result = await run_on_dask(plan, scheduler.address, lambda progress: None)
    assert (result.interrupted, result.watch.puts, result.watch.violations) == (None, 10, 0)
    assert result.watch.delivered == result.watch.expected >= 10


@pytest.mark.integration
async def test_changes_by_another_client_are_counted_separately(tmp_path: Path):
    async with AsyncCluster(members=1) as cluster, await connect([url := await cluster.listen()]) as client:
        plan = plan_of(tmp_path, "{put_total: 50, warm_up_s: 0, writers: [{}], watchers: [{prev_kv: true}]}", url)
        await client.put(b"bench/0000000001", b"theirs")
        running = asyncio.ensure_future(run_workers(replace(plan, yes=True)))  # it may overwrite that key
        while not running.done():
            await client.put(b"bench/0000000001", b"theirs")
            await client.put(b"bench/other", b"theirs")
            await client.delete(b"bench/", prefix_end(b"bench/"))
        watch = running.result().watch
    assert (watch.delivered, watch.expected, watch.first_violation) == (50, 50, None) and watch.foreign_events > 0


@pytest.mark.integration
async def test_a_compaction_of_a_store_with_other_keys_needs_yes():
    async with AsyncCluster(members=1) as cluster, await connect([url := await cluster.listen()]) as client:
        plan = Plan(workload="watch", endpoints=[url], scenarios=["compaction"], put_total=4, warm_up_s=0, streams=1)
        revision = (await client.put(b"bench/valuable", b"")).revision
        with pytest.raises(LoadError, match="such as 'bench/valuable'; pass --yes"):
            await run_workers(plan)
        assert (await client.range(b"bench/valuable")).revision == revision, "nothing was written"
        assert (await run_workers(replace(plan, yes=True))).watch.scenario.compaction_ms is not None


@pytest.mark.integration
@pytest.mark.parametrize("flags", [["--delete"], []])
async def test_after_sigterm_the_keys_are_deleted_or_the_command_for_that_is_printed(tmp_path: Path, flags: list[str]):
    file = write(tmp_path, "{duration_s: 600, prefix: theirs/, writers: [{rate: 50}], watchers: [{}]}")
    async with AsyncCluster(members=1) as cluster, await connect([url := await cluster.listen()]) as client:
        arguments = ("--endpoints", url, "--file", str(file), "--prefix", "ours/", "--warm-up", "0", "--no-progress")
        process = await start_bench("watch", *arguments, *flags)
        async with asyncio.timeout(WAIT_S):
            async for _ in await client.watch(b"ours/", prefix_end(b"ours/"), start_revision=1):
                break
            process.send_signal(signal.SIGTERM)
            out, err = await process.communicate()
        assert process.returncode == 143 and b"stopped by the user" in out
        if not flags:
            removal = shlex.split(err.decode().partition("and no others: kvcluster bench ")[2])
            assert "Deleted" in (await run_bench(*removal)).out
        assert not (await client.range(b"ours/", prefix_end(b"ours/"))).kvs


@pytest.mark.integration
async def test_flags_that_the_file_replaces_are_rejected(tmp_path: Path):
    output = await run_bench("watch", "--file", str(write(tmp_path, EVERYTHING)), "--streams", "2")
    assert output.code == 2 and "--streams cannot be combined with --file" in output.err


def test_an_entry_may_override_a_key_that_it_merges(tmp_path: Path):
    plan = plan_of(tmp_path, "watchers: [&first {name: a, count: 3}, {<<: *first, name: b}]")
    assert [(group.name, group.count) for group in plan.build_model().watchers] == [("a", 3), ("b", 3)]


@pytest.mark.integration
async def test_a_run_is_inconclusive_if_its_watchers_select_no_written_key(tmp_path: Path):
    file = write(tmp_path, "{put_total: 5, warm_up_s: 0, writers: [{first_key: 1}], watchers: [{watched: key}]}")
    async with AsyncCluster(members=1) as cluster:
        output = await run_bench("watch", "--file", str(file), "--endpoints", await cluster.listen())
    assert output.code == 3 and "no event was checked" in output.err


def test_a_ttl_that_no_request_can_hold_is_rejected():
    with pytest.raises(PlanError, match="lease_ttl_s must be at most 9000000000"):
        Writers(lease_ttl_s=2**63)
