"""A load test deletes, overwrites and compacts only what load tests have written, whatever the names of other keys are."""

from __future__ import annotations

import shlex
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from typing import Any

import pytest
from click.testing import CliRunner

from kvcluster import Cluster
from kvcluster.bench import DataSet, LoadError, Model, Plan, Watchers, Writers, cleanup, delete_keys, ownership
from kvcluster.bench.cleanup import describe_removal
from kvcluster.bench.ownership import MARK, NOT_OURS
from kvcluster.bench.workloads.txn import build_put_if
from kvcluster.cli.bench_group import bench
from kvcluster.client import RangeResult, RemoteClient, connect
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.stub import LocalChannel, run_workers

TRANSACTIONS = Model(
    data=DataSet(keys=2), writers=(Writers(transactions=True, delete_after=1),), watchers=(Watchers(),)
)
WORKLOADS: dict[str, tuple[dict[str, Any], bytes]] = {
    "put": ({}, b"k01"),
    "range": ({}, b"k01"),
    "mixed": ({}, b"k01"),
    "txn put": ({"mode": "put"}, b"k01"),
    "txn cas": ({"mode": "cas"}, b"k00/0"),
    "watch": ({}, b"k01"),
    "watch transactions": ({"model": TRANSACTIONS}, b"k01"),
    "watch-latency": ({}, b"k00"),
}
"""The workloads that can overwrite a key: their settings, and one key that they write."""
NEIGHBORS = [b"k0", b"k00/7", b"k000", b"k00x", b"k02", b"knew/123456789/000/000000000007"]
"""Keys that look like those of a load test, or lie between them."""


@pytest.fixture
def store() -> Iterator[Cluster]:
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
async def client(store: Cluster) -> AsyncIterator[RemoteClient]:
    async with await connect(store.url) as client:
        yield client


def build_plan(store: Cluster, case: str, **settings: Any) -> Plan:
    plan = Plan(
        workload="put", endpoints=[store.url], prefix="k", key_size=3, val_size=0, key_space_size=2, watched_keys=2,
        sequential_keys=True, total=6, put_total=6, streams=1, watch_per_stream=1, warm_up_s=0, timeout_s=WAIT_S,
    )  # fmt: skip
    own_settings = WORKLOADS[case][0] if case in WORKLOADS else {}
    return replace(plan, **{"workload": case.split()[0], **own_settings, **settings})


async def read_all(client: RemoteClient) -> dict[bytes, bytes]:
    return {kv.key: kv.value for kv in (await client.range(b"\0", b"\0")).kvs}


def write_at_start(store: Cluster, monkeypatch: pytest.MonkeyPatch, key: str) -> None:
    """Lets another client write a key when a worker is ready, which is after the checks before the run."""
    send = LocalChannel.send

    def send_and_write(channel: LocalChannel, kind: str, data: Any = None) -> None:
        if kind == "ready":
            store.put(key, "mine")
        send(channel, kind, data)

    monkeypatch.setattr(LocalChannel, "send", send_and_write)


@pytest.mark.parametrize("case", [*WORKLOADS, "txn create"])
async def test_runs_reuse_and_delete_their_own_keys_and_no_others(store: Cluster, client: RemoteClient, case: str):
    for key in NEIGHBORS:
        await client.put(key, b"mine")
    for seed in (1, 2):
        result = await run_workers(build_plan(store, case, seed=seed, val_size=seed**6))
        assert result.operations and not result.errors
    await delete_keys(build_plan(store, "put"))
    assert await read_all(client) == dict.fromkeys(NEIGHBORS, b"mine")


@pytest.mark.parametrize("case", WORKLOADS)
async def test_another_key_is_overwritten_only_with_yes(store: Cluster, client: RemoteClient, case: str):
    key = WORKLOADS[case][1]
    await client.put(key, b"")
    with pytest.raises(LoadError, match=f"would overwrite the key '{key.decode()}'.*--yes"):
        await run_workers(build_plan(store, case))
    assert await read_all(client) == {key: b""}
    assert not (await run_workers(build_plan(store, case, yes=True))).errors


async def test_transactions_keep_a_key_that_is_written_during_the_run(store: Cluster, monkeypatch: pytest.MonkeyPatch):
    write_at_start(store, monkeypatch, "k01")
    result = await run_workers(build_plan(store, "watch transactions"))
    assert NOT_OURS in result.error_messages
    assert store.get("k01") == "mine"


async def test_compare_and_swap_keeps_a_key_that_is_written_during_the_run(
    store: Cluster, monkeypatch: pytest.MonkeyPatch
):
    def build_after_write(*arguments: Any) -> bytes:
        if not written:
            written.append(store.put("k00/0", "mine"))
        return build_put_if(*arguments)

    written: list[int] = []
    monkeypatch.setattr("kvcluster.bench.workloads.txn.build_put_if", build_after_write)
    result = await run_workers(build_plan(store, "txn cas"))
    assert NOT_OURS in result.error_messages
    assert store.get("k00/0") == "mine"


async def test_a_store_with_another_key_is_not_compacted(
    store: Cluster, client: RemoteClient, monkeypatch: pytest.MonkeyPatch
):
    plan = build_plan(store, "watch", scenarios=["compaction"])
    write_at_start(store, monkeypatch, "k99")
    assert "others, such as 'k99'" in str((await run_workers(plan)).interrupted)
    with pytest.raises(LoadError, match="others, such as 'k99'"):
        await run_workers(plan)
    assert (await client.get(b"k99", revision=1)).kv is None  # it would raise CompactedError


@pytest.mark.parametrize("key", [b"k1", b"k1x"], ids=["changed", "created"])
async def test_a_key_that_is_written_during_the_deletion_is_kept(
    store: Cluster, client: RemoteClient, monkeypatch: pytest.MonkeyPatch, key: bytes
):
    async def read_and_write(*arguments: Any) -> AsyncIterator[RangeResult]:
        async for page in ownership.read_pages(*arguments):
            await client.put(key, b"mine")
            yield page

    for number in range(40):  # more than one page
        await client.put(b"k%d" % number, MARK)
    monkeypatch.setattr(cleanup, "read_pages", read_and_write)
    await delete_keys(build_plan(store, "put"))
    assert await read_all(client) == {key: b"mine"}


def test_the_command_for_an_interrupted_run_deletes_no_other_key(store: Cluster):
    store.put("k00", b"an earlier run" + MARK)
    store.put("k01", "mine")
    command = str(describe_removal(build_plan(store, "put"))).partition(": kvcluster bench ")[2]
    assert CliRunner().invoke(bench, shlex.split(command)).exit_code == 0
    assert store.keys() == ["k01"]


async def test_an_unreachable_server_is_reported():
    with pytest.raises(LoadError, match="were not all deleted"):
        await delete_keys(Plan(workload="put", endpoints=["127.0.0.1:1"], timeout_s=0.05))
