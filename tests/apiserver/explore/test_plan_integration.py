"""The plan of an exploration: how points are named and recognized, which faults can happen, and which are selected."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import pytest

from apiserver import Client, ExplorationError
from apiserver.client import ResourceName
from apiserver.errors import StatusError
from apiserver.explore.planning.effects import find_changes
from apiserver.explore.planning.points import Trace
from apiserver.explore.planning.selection import Selection, order_for_execution
from apiserver.explore.planning.tracker import PointTracker
from apiserver.explore.results import Point, Step
from apiserver.server.auth.user import User
from apiserver.server.fault_injection import LoggedRequest
from apiserver.testing.local_backend import LocalBackend

REPLICA_SETS = ResourceName("apps", "v1", "replicasets")
Behavior = Callable[[], Awaitable[object]]


class Bench:
    """Plays the operator's part in runs of one cluster, which has the ReplicaSet `web` at the start of each."""

    def __init__(self, cluster: LocalBackend) -> None:
        self.cluster = cluster
        self.operator: Client = cluster.client(user_agent="operator")

    async def _start_run(self) -> PointTracker:
        await self.cluster.snapshots.reset()
        self.tracker = PointTracker(self.cluster.fault_injector, "*")
        self.tracker.step = 1
        return self.tracker

    async def trace(self, behavior: Behavior) -> Trace:
        with await self._start_run() as tracker:
            tracker.record()
            await behavior()
        requests = self.cluster.fault_injector.requests.filter(user_agent="*")
        own = [request for request in requests if request.client == "operator"]
        observations = {request.number: tracker.observations.get(request.number) for request in own}
        steps = [Step(number, "apply") for number in range(1, tracker.step + 1)]
        return Trace(requests, own.__contains__, steps, observations)

    async def reject(self, point: Point | Step, behavior: Behavior) -> LoggedRequest | None:
        """Returns the request that a 500 at a point has hit."""
        assert isinstance(point, Point)
        with await self._start_run() as tracker, suppress(StatusError):
            tracker.on_point(point, lambda match: self.cluster.fault_injector.faults.fail(500, **match))
            await behavior()
        hit = next((each for each in self.cluster.fault_injector.requests if each.number == tracker.hit_number), None)
        assert hit is None or hit.status == 500
        return hit

    async def create(self, name: str, resource: str = "configmaps", namespace: str = "default") -> dict:
        return await self.operator.create(resource, {"metadata": {"name": name, "namespace": namespace}})

    async def report(self, *progress: int | dict[str, Any]) -> None:
        """Patches the status of `web` once for each argument. A number is that of its ready replicas."""
        for status in progress:
            status = {"readyReplicas": status} if isinstance(status, int) else status
            await self.operator.patch(REPLICA_SETS, "web", {"status": status}, "default", subresource="status")


@pytest.fixture
async def bench() -> AsyncIterator[Bench]:
    async with LocalBackend(nodes=0, controllers=None, scheduler=None) as cluster:
        client, labels = cluster.client(), {"app": "web"}
        template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "main", "image": "nginx"}]}}
        spec = {"selector": {"matchLabels": labels}, "template": template}
        await client.create(REPLICA_SETS, {"metadata": {"name": "web", "namespace": "default"}, "spec": spec})
        await client.patch(REPLICA_SETS, "web", {"status": {"replicas": 9}}, "default", subresource="status")
        await cluster.snapshots.set_baseline()
        yield Bench(cluster)


def plan(*traces: Trace, **selection: Any) -> list[str]:
    return [fault.id for fault in Selection(**selection).choose(traces).faults]


WEB = "500:patch:replicasets/status:web"


# ---- names ----


@pytest.mark.parametrize(
    ("before", "after", "changes"),
    [
        ({"status": {"ready": 1}}, {"status": {"ready": 2}}, ["status.ready=2"]),
        ({}, {"status": {"conditions": [{"type": "A b", "status": "True"}]}}, ["status.conditions.A_b.status=True"]),
        ({"metadata": {"finalizers": ["a"], "resourceVersion": "1"}}, {}, ["metadata.finalizers=null"]),
        ({}, {"status": {"at": "2030-01-01T00:00:00Z"}}, ["status.at"]),
        ({}, {"data": {"state": "secret"}}, ["data.state=hash-c198"]),
        ({"spec": {"items": []}}, {"spec": {}}, []),
    ],
)
def test_a_change_is_described_without_secrets_and_times(before: dict, after: dict, changes: list[str]):
    assert sorted(str(change) for change in find_changes(before, after) if not change.path.endswith("type")) == changes


async def test_a_step_that_names_a_generated_object_gets_one_run(bench: Bench):
    trace = await bench.trace(partial(bench.create, "a"))
    traces = [trace._replace(steps=[Step(1, f"delete pod/web-{suffix}")]) for suffix in ("x7k2p", "b4n9q")]
    assert plan(*traces, faults=["down"]) == ["down:step:1"]


async def test_a_point_hits_the_same_write_however_many_precede_it(bench: Bench):
    traces = [await bench.trace(partial(bench.report, *progress)) for progress in [(1, 3), (3,), (1, 2, 3)]]
    [fault] = Selection(only=f"{WEB}:status.readyReplicas=3@1:1").choose(traces).faults
    for progress in [(3,), (1, 1, 2, 4, 3)]:
        hit = await bench.reject(fault.at, partial(bench.report, *progress))
        assert hit and hit.json() == {"status": {"readyReplicas": 3}}


async def test_the_last_write_has_the_same_id_whether_or_not_progress_is_merged(bench: Bench):
    first, last = {"fullyLabeledReplicas": 2}, {"readyReplicas": 2}
    merged = await bench.trace(partial(bench.report, first | last))
    split = await bench.trace(partial(bench.report, first, last))
    for traces in [(merged, merged), (merged, split), (split, split)]:
        assert f"{WEB}:status.readyReplicas=2@1:1" in plan(*traces, faults=["500"])


async def test_an_intermediate_value_of_an_earlier_step_is_not_counted(bench: Bench):
    async def scale_down(*progress: int) -> None:
        await bench.report(*progress)
        bench.tracker.step = 2
        await bench.report(1)

    trace = await bench.trace(partial(scale_down, 2))
    [fault] = Selection(only=f"{WEB}:status.readyReplicas=1@2:1").choose([trace]).faults
    assert await bench.reject(fault.at, partial(scale_down, 1, 2))
    assert bench.tracker.step == 2


async def test_a_write_that_fails_by_itself_is_passed_over_and_the_dry_run_leaves_no_trace(bench: Bench):
    async def update(*, is_stale_at_first: bool) -> None:
        stale = await bench.create("a")
        fresh = await bench.operator.patch("configmaps", "a", {"data": {"other": "x"}}, "default")
        for version in [stale, fresh] if is_stale_at_first else [fresh]:
            with suppress(StatusError):
                await bench.operator.update("configmaps", {**version, "data": {"other": "x", "done": "yes"}})

    traces = [await bench.trace(partial(update, is_stale_at_first=is_stale)) for is_stale in (True, False)]
    [fault] = Selection(only="500:update:*").choose(traces).faults
    await bench.reject(fault.at, partial(update, is_stale_at_first=True))
    assert [request.status for request in bench.cluster.fault_injector.requests.filter(verb="update")] == [409, 500]
    assert (await bench.operator.get("configmaps", "a", "default"))["data"] == {"other": "x"}


async def test_random_names_keys_and_values_are_no_part_of_an_id(bench: Bench):
    async def behave(random: str) -> None:
        await bench.operator.create("configmaps", {"metadata": {"generateName": "web-", "namespace": "default"}})
        await bench.create(f"key-{random}", "secrets")
        await bench.create("a")
        await bench.operator.patch("configmaps", "a", {"data": {"token": random}}, "default")
        await bench.operator.patch("configmaps", "a", {"data": {random: "x"}}, "default")

    traces = [await bench.trace(partial(behave, random)) for random in ("x7", "q2", "b5")]
    faults = Selection(faults=["500"]).choose(traces).faults
    assert [fault.id.removeprefix("500:") for fault in faults] == [
        "create:configmaps:web-%:1", "create:secrets:%:1", "create:configmaps:a:1",
        "patch:configmaps:a:data.token@1:1", "patch:configmaps:a:any-change@1:2",
    ]  # fmt: skip
    hits = [await bench.reject(fault.at, partial(behave, "z9")) for fault in faults]
    assert [hit and hit.name for hit in hits] == ["", "key-z9", "a", "a", "a"]


async def test_the_namespace_is_part_of_a_point(bench: Bench):
    async def copy(*namespaces: str) -> None:
        for namespace in namespaces:
            await bench.create("a", namespace=namespace)

    trace = await bench.trace(partial(copy, "default", "kube-public"))
    faults = Selection(faults=["500"]).choose([trace]).faults
    assert [fault.id for fault in faults] == ["500:create:configmaps:a:1", "500:create:configmaps:kube-public/a:1"]
    hits = [await bench.reject(fault.at, partial(copy, "kube-public", "default")) for fault in faults]
    assert [hit and hit.namespace for hit in hits] == ["default", "kube-public"]


# ---- faults ----


async def test_a_conflict_is_planned_only_where_it_can_happen(bench: Bench):
    async def behave() -> None:
        operator = bench.operator
        await operator.update("configmaps", {**await bench.create("a"), "data": {"first": ""}})
        patched = await operator.patch("configmaps", "a", {"data": {"second": ""}}, "default")
        version = {"resourceVersion": patched["metadata"]["resourceVersion"]}
        await operator.patch("configmaps", "a", {"metadata": version, "data": {"third": ""}}, "default")
        await operator.delete("configmaps", "a", "default")

    ids = [run_id.partition("=")[0] for run_id in plan(await bench.trace(behave), faults=["409"])]
    assert ids == ["409:update:configmaps:a:data.first", "409:patch:configmaps:a:data.third"]


async def test_a_write_without_effect_gets_one_error_and_no_kill(bench: Bench):
    async def behave() -> None:
        await bench.operator.create(
            ResourceName("coordination.k8s.io", "v1", "leases"), {"metadata": {"name": "lock", "namespace": "default"}}
        )
        for _ in range(3):
            with suppress(StatusError):
                await bench.create("a")
            await bench.report(0)

    assert plan(await bench.trace(behave), faults=["kill", "500"]) == [
        "kill:create:configmaps:a:1", "500:create:configmaps:a:1",
        f"{WEB}:no-effect@1:1", "500:create:configmaps:a:no-effect@1:1",
    ]  # fmt: skip


async def test_the_effect_of_a_patch_is_known_although_the_operator_may_not_get_the_object(bench: Bench):
    async def behave() -> None:
        rule = {"apiGroups": ["apps"], "resources": ["replicasets/status"], "verbs": ["patch"]}
        rbac, metadata = {"apiVersion": "rbac.authorization.k8s.io/v1"}, {"name": "patch"}
        binding = {
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "patch"},
            "subjects": [{"kind": "User", "name": "ada"}],
        }
        await bench.cluster.objects.apply(
            [
                {**rbac, "kind": "Role", "metadata": metadata, "rules": [rule]},
                {**rbac, "kind": "RoleBinding", "metadata": metadata, **binding},
            ]
        )
        await bench.cluster.api_server.enforce_rbac()
        await bench.report(1, 1)
        with pytest.raises(StatusError, match="forbidden"):
            await bench.operator.get(REPLICA_SETS, "web", "default")

    bench.operator = bench.cluster.client(User("ada"), user_agent="operator")
    assert f"{WEB}:no-effect@1:1" in plan(await bench.trace(behave), faults=["500"])


async def test_reads_get_errors_except_for_repetitions_and_informers(bench: Bench):
    async def behave() -> None:
        await bench.operator.raw("/api/v1/pods")
        await bench.operator.raw("/api/v1/secrets")
        with bench.cluster.fault_injector.faults.fail(500, verb="watch"), suppress(StatusError):
            await bench.operator.raw("/api/v1/secrets", query={"watch": "true"})
        with suppress(StatusError):
            await bench.operator.get("configmaps", "a", "default")
        await bench.create("a")
        for _ in range(3):
            await bench.operator.get("configmaps", "a", "default")

    faults = Selection(only=["*:get:*", "*:list:*"]).choose([await bench.trace(behave)]).faults
    ids = ["500:get:configmaps:a:missing@1:1", "500:get:configmaps:a:exists@1:1", "500:list:pods:%:@1:1"]
    assert [fault.id for fault in faults] == ids
    await bench.reject(faults[1].at, behave)
    assert [request.status for request in bench.cluster.fault_injector.requests.filter(verb="get")] == [404, 500]


async def test_equal_writes_to_bystanders_are_tried_on_one_of_them(bench: Bench):
    async def annotate(*names: str) -> None:
        await bench.cluster.objects.patch("namespace/kube-system", {"metadata": {"labels": {"by": "scenario"}}})
        for name in names:
            for stage in ("begun", "done"):
                await bench.operator.patch("namespaces", name, {"metadata": {"annotations": {"at": f"{stage} {name}"}}})

    names = ["kube-public", "kube-system", "default", "kube-node-lease"]
    for order in (names, names[::-1]):
        trace = await bench.trace(partial(annotate, *order))
        chosen = Selection(faults=["kill"]).choose([trace])
        assert sorted(fault.at.name for fault in chosen.faults) == ["default", "default", "kube-system", "kube-system"]
        assert sum(reason == "equal write" for _, reason in chosen.left_out) == 4
        assert len(plan(trace, faults=["kill"], all_writes=True)) == 8


# ---- selection ----


@pytest.fixture
async def trace(bench: Bench) -> Trace:
    async def behave() -> None:
        for name in "ab":
            await bench.create(name)
        await bench.create("c", "secrets")
        bench.tracker.step = 2
        await bench.report(1)

    return await bench.trace(behave)


def test_patterns_select_and_skip_but_an_id_always_runs(trace: Trace):
    assert plan(trace, only="kill:*", skip=["*:secrets:*", "*:patch:*"]) == [
        "kill:create:configmaps:a:1", "kill:create:configmaps:b:1",
    ]  # fmt: skip
    assert plan(trace, only="*:step:2", faults=["early"]) == ["early:step:2"]
    assert plan(trace, only="down:step:1", faults=["kill"], skip="down:*") == ["down:step:1"]
    assert Selection(skip="*:pods:*").choose([trace]).notes == ["skip *:pods:* matches no run."]


def test_an_id_may_name_a_write_that_these_references_lack(trace: Trace):
    ids = [f"{WEB}:status.readyReplicas=7@2:1", "stale-cache:create:secrets:c:2:pods"]
    assert plan(trace, only=ids) == ids


def test_shards_divide_the_plan_by_id_alone(trace: Trace):
    shards = [plan(trace, shard=(number, 3)) for number in (1, 2, 3)]
    assert sorted(run_id for shard in shards for run_id in shard) == sorted(plan(trace))
    assert plan(trace, shard=(1, 3), skip=shards[0][0]) == shards[0][1:]


@pytest.mark.parametrize(
    ("selection", "error", "message"),
    [
        ({"only": "kill:create:configmaps:x:1"}, ExplorationError, "no run with the id .*; did you mean kill:"),
        ({"only": ["kill:*", "*:pods:*"]}, ExplorationError, r"no run with the id \*:pods:\*"),
        ({"faults": ["409"]}, ExplorationError, "no fault of the kinds 409 can happen"),
        ({"skip": "*"}, ExplorationError, "no run is left, .*skipped: "),
        ({"skip": "blog"}, ValueError, "skip 'blog': expected the id of a run"),
        ({"shard": (0, 2)}, ValueError, "expected the number of this shard"),
        ({"shard": (3, 2)}, ValueError, "expected the number of this shard"),
    ],
)
def test_a_selection_of_nothing_is_an_error(trace: Trace, selection: dict, error: type[Exception], message: str):
    with pytest.raises(error, match=message):
        plan(trace, **selection)


def test_kinds_and_resources_take_turns_within_a_budget_and_otherwise_timers_start_first(trace: Trace):
    faults = Selection(faults=["kill", "500"], only="*:create:*").choose([trace]).faults

    def order(*, has_budget: bool) -> str:
        return " ".join(f"{fault.kind}:{fault.at.name}" for fault in order_for_execution(faults, has_budget=has_budget))

    assert order(has_budget=True) == "kill:a 500:c kill:c 500:b kill:b 500:a"
    assert order(has_budget=False) == "500:c 500:b 500:a kill:a kill:c kill:b"
