"""The watchers and the pool of the Kubernetes driver, against our API server. They run in this process, without the engine."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.load.driver import make_driver
from apiserver.load.driver.connection import Connection, Response
from apiserver.load.driver.reflector import Reflector
from kvcluster.bench import LoadError, Plan
from kvcluster.bench.driver import CREATE, DELETE, UPDATE, Deliveries, DriverContext, Failure, Watcher
from kvcluster.bench.model import DataSet, Incident, Model, Readers, Watchers, Writers
from kvcluster.bench.recorder import Recorder
from tests.helpers.waiting import WAIT_S

DATA = DataSet(keys=6, shards=2)
POD_SPEC = {"nodeName": "node-1", "containers": [{"name": "a", "image": "a"}]}
DEPLOYMENT = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "spec": {
        "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": POD_SPEC},
    },
}
WIDGET = {"apiVersion": "example.com/v1", "kind": "Widget", "spec": {"size": 1, "pruned": 2}}
WIDGET_CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {size: {type: integer}}}}}}
"""


class Run:
    """A driver with one group of watchers, and what it has reported."""

    def __init__(self, url: str, group: Watchers, data: DataSet, model: dict[str, Any], **plan: Any) -> None:
        self.errors: list[str] = []
        self.counters: Counter[str] = Counter()
        context = DriverContext(
            plan=Plan(workload="kube-watch", endpoints=[url], **{"timeout_s": WAIT_S, **plan}),
            model=Model(protocol="kubernetes", data=data, watchers=(group,), **model),
            run_id="0123456789abcdef",
            fail=self.errors.append,
            interrupt=lambda reason, cause=None: self.errors.append(reason),
            count=lambda name: self.counters.update([name]),
            member_failed=lambda endpoint, reason: None,
        )
        self.driver = make_driver(context)
        self.deliveries = Deliveries(Recorder(), lambda: 1000, keeps_stamps=True)
        self.watchers = [
            Watcher(number, group.key_range(number, data), self.deliveries) for number in range(group.count)
        ]
        self.group = self.driver.open_watchers(group, self.watchers, self.deliveries)

    async def write(self, *writes: tuple[int, int], settings: Writers | None = None) -> list[Any]:
        """Sends each (verb, key) at once, with the stamp 5, or 6 for an update. Returns the failures."""
        done: asyncio.Queue[Any] = asyncio.Queue()
        write = await self.driver.open_writer(
            settings or Writers(), lambda ticket, revision, failure: done.put_nowait(failure)
        )
        for ticket, (verb, key) in enumerate(writes):
            write(ticket, verb, key, 6 if verb == UPDATE else 5, 0)
        return [failure for _ in writes if (failure := await done.get())]

    def received(self, number: int = 0) -> list[tuple[int | str, int, int]]:
        """Returns (key, verb, stamp) of each event of a watcher."""
        record = self.watchers[number].record()
        runs = [
            self.deliveries.tape[start:stop]
            for start, stop in zip(record[::2], record[1::2], strict=True)
            if start >= 0
        ]
        return [event[1:4] for run in runs for event in run]


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(WAIT_S):
        while not condition():  # noqa: ASYNC110 - the driver reports to plain objects
            await asyncio.sleep(0.002)


@pytest.fixture
async def cluster() -> AsyncIterator[LocalCluster]:
    async with LocalCluster(nodes=0, controllers=None, scheduler=None) as cluster:
        yield cluster


@pytest.fixture
async def start(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Any]:
    """Returns a function that sets a run up."""
    monkeypatch.setattr("apiserver.client.reflector.INITIAL_BACKOFF_S", 0.001)
    runs: list[Run] = []

    async def start(group: Watchers | None = None, data: DataSet = DATA, model: Any = None, **plan: Any) -> Run:
        runs.append(Run(plan.pop("url", cluster.url), group or Watchers(), data, model or {}, **plan))
        await runs[-1].driver.set_up()
        return runs[-1]

    yield start
    for run in runs:
        await run.driver.close()


@pytest.mark.parametrize(
    "group",
    [
        Watchers(count=2, watched="field", encoding="protobuf", page_size=2),
        Watchers(count=2, watched="label", sync="watch-list"),
        Watchers(count=2, watched="label", sync="watch-list", encoding="protobuf"),
    ],
)
async def test_each_watcher_syncs_and_then_gets_the_events_of_its_shard(start: Any, cluster: Any, group: Watchers):
    run = await start(group, replace(DATA, resource="pods", preloaded=6))
    await run.write(*[(CREATE, key) for key in range(6)])
    await run.group.connect()
    assert len(run.deliveries.syncs_us) == 2
    assert cluster.requests.count(verb="list", resource="pods", user_agent="kvcluster-load") == 4 * (
        group.sync == "list"
    )
    await run.write((UPDATE, 0), (UPDATE, 1), (DELETE, 2), (DELETE, 3))
    await until(lambda: len(run.received(0) + run.received(1)) == 4)
    assert run.received(0) == [(0, UPDATE, 6), (2, DELETE, 5)]
    assert run.received(1) == [(1, UPDATE, 6), (3, DELETE, 5)]
    assert not run.errors and not run.counters and not run.deliveries.strays


async def test_a_slow_turn_of_the_event_loop_hides_no_latency(start: Any, monkeypatch: pytest.MonkeyPatch):
    """The bytes of three watches are held back, and then read in one turn: after 1, 1.1 and 3 ms."""
    held: dict[Reflector, bytes] = {}
    read = Reflector._on_body
    monkeypatch.setattr(Reflector, "_on_body", lambda reflector, data: held.update({reflector: data}))
    run = await start(Watchers(count=3))
    await run.group.connect()
    await run.write((CREATE, 0))
    await until(lambda: len(held) == 3)

    run.deliveries.now_ns = iter([1_000_000, 1_100_000, 3_000_000]).__next__
    for reflector, data in held.items():
        read(reflector, data)
    await until(lambda: run.deliveries.events == 3)
    assert (run.deliveries.first_seen_ns, run.deliveries.last_seen_ns) == (1_100_000, 3_000_000)


async def test_custom_resources_are_watched_but_have_no_protobuf(start: Any, cluster: Any):
    data = replace(DATA, manifest=WIDGET)
    with pytest.raises(LoadError, match=r"does not serve the kind Widget of example\.com/v1"):
        await start(data=data, yes=True)
    cluster.apply(WIDGET_CRD)
    with pytest.raises(LoadError, match="no protobuf for the kind Widget"):
        await start(Watchers(encoding="protobuf"), data, yes=True)
    run = await start(Watchers(watched="key"), data, yes=True)
    await run.group.connect()
    await run.write((CREATE, 1), (CREATE, 0))
    await until(run.received)
    assert run.received() == [(0, CREATE, 5)]


@pytest.mark.parametrize("sync", ["list", "watch-list"])
async def test_watcher_resumes_after_a_drop_and_relists_after_a_410(start: Any, cluster: Any, sync: Any):
    run = await start(Watchers(sync=sync))
    await run.group.connect()
    await run.write((CREATE, 0))
    await until(run.received)
    cluster.drop_watches(resource="configmaps")
    await run.write((CREATE, 1))
    await until(lambda: len(run.received()) == 2)
    assert run.counters == {"terminated": 1}

    cluster.expire_watches(resource="configmaps")
    await until(lambda: run.counters["relists"] and run.watchers[0].is_confirmed)
    await run.write((CREATE, 2))
    await until(lambda: len(run.received()) == 3)
    assert run.received() == [(key, CREATE, 5) for key in range(3)]
    assert run.counters == {"terminated": 2, "relists": 1} and len(run.deliveries.syncs_us) == 2
    assert not run.errors


async def test_incidents_disconnect_relist_and_throttle_the_watchers(start: Any):
    run = await start()
    await run.group.connect()
    run.group.disconnect()
    await run.write((CREATE, 0))
    await run.group.connect()
    await until(run.received)

    run.group.disconnect(relist=True)
    await run.write((CREATE, 1))
    await run.group.connect()
    assert run.counters == {"relists": 1} and len(run.watchers[0].gaps) == 1

    run.group.throttle(0)
    await run.write((CREATE, 2), (CREATE, 3), (CREATE, 4))
    assert len(run.received()) == 1
    run.group.throttle(20)
    await until(lambda: len(run.received()) > 1)
    run.group.throttle(None)
    await until(lambda: len(run.received()) == 4)
    assert [key for key, _, _ in run.received()] == [0, 2, 3, 4]


async def test_changes_by_other_clients_are_not_damage(start: Any, cluster: Any):
    run = await start(data=replace(DATA, manifest={"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "1"}}))
    await run.group.connect()
    await run.write((CREATE, 0), (CREATE, 1))
    cluster.patch("configmaps/bench-01234567-0", {"data": {"a": "2"}}, namespace="bench")
    cluster.patch("configmaps/bench-01234567-1", {"data": None}, namespace="bench")
    await until(lambda: len(run.received()) == 4)
    assert run.received()[2:] == [(0, UPDATE, 5), (1, UPDATE, 5)]


async def test_writes_share_a_bounded_pool_of_connections(start: Any, monkeypatch: pytest.MonkeyPatch):
    run = await start(data=DataSet(keys=200))
    connections: set[Connection] = set()
    send = Connection.send
    monkeypatch.setattr(Connection, "send", lambda self, *arguments: (connections.add(self), send(self, *arguments))[1])
    assert not await run.write(*[(CREATE, key) for key in range(200)], settings=Writers(rate=2000))
    assert len(connections) == 64


async def test_conflicts_and_rejections_are_told_apart(start: Any, cluster: Any):
    run = await start()
    (exists,) = await run.write((CREATE, 0), (CREATE, 0))
    (absent,) = await run.write((UPDATE, 1))
    assert (exists.current_revision, absent.current_revision) == (1, 0)
    for status, may_be_applied in ((429, False), (500, True)):
        cluster.fail(status, verb="patch", times=1)
        (failure,) = await run.write((UPDATE, 0))
        assert (failure.may_be_applied, failure.current_revision) == (may_be_applied, None)


@pytest.mark.parametrize(
    ("readers", "verb", "count"),
    [(Readers(), "get", 1), (Readers(request="list"), "list", 1), (Readers(request="list", page_size=2), "list", 2)],
)
async def test_readers_get_and_list(start: Any, cluster: Any, readers: Readers, verb: str, count: int):
    run = await start()
    await run.write((CREATE, 0), (CREATE, 1), (CREATE, 2))
    done: asyncio.Queue[Failure | None] = asyncio.Queue()
    read = await run.driver.open_reader(readers, lambda ticket, error, listed: done.put_nowait(error))
    read(0, 1)
    assert await done.get() is None
    assert cluster.requests.count(verb=verb, resource="configmaps", user_agent="kvcluster-load") == count


async def test_failure_says_that_a_request_has_timed_out(start: Any, cluster: Any):
    run = await start()
    reads: asyncio.Queue[Failure] = asyncio.Queue()
    read = await run.driver.open_reader(Readers(), lambda ticket, failure, listed: reads.put_nowait(failure))
    cluster.hang(resource="configmaps", optional=True)
    run.driver._servers._timeout_s = 0.01  # in the plan, it would also apply to the set-up
    read(0, 0)
    (failure,) = await run.write((CREATE, 0))
    assert failure.is_timeout
    assert (await reads.get()).is_timeout


# -- safety ------------------------------------------------------------------------------------------------------------


async def test_kind_that_may_create_pods_needs_consent_before_any_write(start: Any, cluster: Any):
    with pytest.raises(LoadError, match="the kind Deployment may create pods in the cluster at http.*add --yes"):
        await start(data=replace(DATA, manifest=DEPLOYMENT))
    assert cluster.requests.count(verb="create", user_agent="kvcluster-load") == 0


@pytest.mark.parametrize("replaces_ours", [False, True])
async def test_object_of_another_client_with_one_of_our_names_is_left_alone(
    start: Any, cluster: Any, replaces_ours: bool
):
    run = await start()
    if replaces_ours:
        await run.write((CREATE, 0))
        cluster.delete("configmaps/bench-01234567-0", namespace="bench")
    metadata = {"name": "bench-01234567-0", "namespace": "bench"}
    theirs = cluster.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
    failures = await run.write((CREATE, 0), (UPDATE, 0), (DELETE, 0))
    assert failures == [Failure("an object of another client has the same name", may_be_applied=False)] * 3
    await run.driver.clean_up()
    assert cluster.list("configmaps", namespace="bench") == theirs


async def test_object_that_another_worker_has_preloaded_is_recognized(start: Any):
    await (await start()).write((CREATE, 0))
    run = await start()
    (conflict,) = await run.write((UPDATE, 0))
    assert conflict.current_revision  # so the engine retries
    assert not await run.write((UPDATE, 0), (DELETE, 0))


async def test_pods_of_a_template_never_reach_the_node_that_it_names(start: Any):
    async with LocalCluster(nodes=1) as cluster:
        (node,) = cluster.list("nodes")
        manifest = json.loads(json.dumps(DEPLOYMENT).replace("node-1", node["metadata"]["name"]))
        run = await start(data=replace(DATA, manifest=manifest), url=cluster.url, yes=True)
        await run.write((CREATE, 0))
        cluster.requests.wait(verb="create", resource="pods", namespace="bench", user_agent="*")
        (pod,) = cluster.list("pods", namespace="bench")
    assert pod["spec"]["nodeName"] == f"kvcluster-load-{node['metadata']['name']}"


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        (
            {"data": DataSet(manifest={"apiVersion": "v1", "kind": "Secret", "data": 1})},
            "the server rejects the Secret",
        ),
        ({"group": Watchers(watched="field")}, r"a ConfigMap has no field spec\.nodeName"),
        ({"model": {"incidents": (Incident(at=1, action="compaction"),)}}, "no request for a compaction"),
    ],
)
async def test_impossible_run_gets_one_sentence(start: Any, settings: dict[str, Any], text: str):
    with pytest.raises(LoadError, match=text):
        await start(**settings)


@pytest.mark.parametrize("has_deletecollection", [True, False])
async def test_cleanup_deletes_only_the_objects_of_its_run(
    start: Any, cluster: Any, capsys: Any, has_deletecollection: bool
):
    run = await start()
    assert f"Writing configmaps in the namespace bench of {cluster.url}" in capsys.readouterr().err
    await run.write((CREATE, 0), (CREATE, 1))
    other = {"name": "bench-0", "namespace": "bench", "labels": {"kvcluster-load": "another-run"}}
    cluster.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": other})
    if not has_deletecollection:
        cluster.fail(403, verb="deletecollection")
    await run.driver.clean_up()
    assert [obj["metadata"]["name"] for obj in cluster.list("configmaps", namespace="bench")] == ["bench-0"]


async def test_cleanup_that_fails_prints_the_command_for_the_rest(start: Any, cluster: Any, capsys: Any):
    run = await start()
    await run.write((CREATE, 0))
    cluster.fail(403, verb="delete*")
    await run.driver.clean_up()
    command = f"--server {cluster.url} delete configmaps --namespace bench --selector kvcluster-load=0123456789abcdef"
    printed = capsys.readouterr().err
    assert "Some configmaps of this run are left" in printed and command in printed


async def test_cleanup_gives_up_early_on_a_frozen_server(start: Any, capsys: Any, monkeypatch: pytest.MonkeyPatch):
    run = await start()
    monkeypatch.setattr("apiserver.load.driver.driver.PROBE_SHARE", 0.01 / WAIT_S)
    monkeypatch.setattr(Connection, "send", lambda *arguments: Response())  # a response that never arrives
    await run.driver.clean_up()
    assert "did not respond within 0.01 s). This removes them:" in capsys.readouterr().err
