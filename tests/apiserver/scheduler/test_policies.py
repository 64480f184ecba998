"""What real scheduling policies need from the framework: the handle, permits, events, and no way to stop the scheduler."""

from __future__ import annotations

import asyncio
import bdb
import re
import signal
import threading
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.cli.clients import LostLeadershipError, run_with_leader_election
from apiserver.client import LeaderElector
from apiserver.scheduler import (
    SKIP,
    SUCCESS,
    Candidate,
    Code,
    Nomination,
    PluginError,
    ProfileConfig,
    SchedulerConfig,
    Simulation,
    Status,
    allow,
    check_config,
    error,
    normalize_to_max,
    parse_config,
    simulate,
    unresolvable,
    unschedulable,
    wait,
)
from apiserver.scheduler.runtime import watchdog
from tests.helpers import builders
from tests.helpers.repetitions import divide_seeds
from tests.helpers.waiting import WAIT_S

from .conftest import add_node, node_of, pod_with_cpu, unscheduled_because

SLOT = "example.com/slot"
WITHOUT_PRIORITY_SORT = (ProfileConfig(disabled=("PrioritySort",)),)


def plugin(name: str = "Mine", **members: Any) -> Any:
    """Returns a plugin with these attributes. Functions among them get no `self`."""

    def start(self: Any, handle: Any) -> None:
        self.handle = handle

    methods = {key: staticmethod(value) if callable(value) else value for key, value in members.items()}
    return type(name, (), {"name": name, "start": start, **methods})()


def configure(*plugins: Any) -> SchedulerConfig:
    sorts = any(hasattr(plugin, "sort_key") for plugin in plugins)
    return SchedulerConfig(WITHOUT_PRIORITY_SORT if sorts else (ProfileConfig(),), plugins=plugins)


def node_with_slots(name: str, slots: int) -> dict[str, Any]:
    return builders.node(name, status={"allocatable": {SLOT: str(slots), "pods": "99"}})


def pod_with_slots(name: str, slots: int = 1, labels: dict[str, str] | None = None, **spec: Any) -> dict[str, Any]:
    container = builders.container(resources={"limits": {SLOT: str(slots)}})
    pod = builders.pod(name, containers=[container], **spec)
    pod["metadata"]["labels"] = labels or {}
    return pod


def load_gang_plugin() -> Any:
    page = (Path(__file__).parents[3] / "docs/scheduler-plugins.md").read_text()
    names = {"__name__": "conftest"}
    exec(re.search(r"# Start the pods of a gang together.*?```python\n(.*?)```", page, re.S)[1], names)
    return names["Gang"]()


# ---- the handle and permits ----


async def test_each_permit_plugin_has_its_own_wait_and_timeout(run, client, api, clock, eventually, settle):
    undone = []
    short = plugin("Short", permit=lambda *_: wait(10), events=())
    long = plugin(
        "Long", permit=lambda *_: wait(100), unreserve=lambda _, pod, __: undone.append(pod.key.name), events=()
    )
    run(short, long)
    await add_node(client, "n")
    for name in ("both", "short", "long"):
        await client.create("pods", pod_with_cpu(name), "default")
    await eventually(lambda: hasattr(long, "handle") and len(long.handle.waiting_pods()) == 3)
    keys = {pod.key.name: pod.key for pod in long.handle.waiting_pods() if pod.node_name == "n"}

    for name in ("both", "short"):
        short.handle.allow(keys[name])
    long.handle.allow(keys["long"])
    await eventually(lambda: undone, step_s=1)
    assert undone == ["long"] and clock.monotonic_s() < 50 and not node_of(api, "both")

    await asyncio.to_thread(long.handle.allow, keys["both"])
    await eventually(lambda: node_of(api, "both"))
    await eventually(lambda: undone == ["long", "short"], step_s=5)
    assert clock.monotonic_s() >= 100


async def test_a_plugin_rejects_and_activates_pods(run, client, api, eventually):
    statuses = iter([wait(0), SUCCESS])
    mine = plugin(permit=lambda *_: next(statuses), events=())
    run(mine)
    await add_node(client, "n")
    await client.create("pods", pod_with_cpu("a"), "default")
    await eventually(lambda: hasattr(mine, "handle") and mine.handle.waiting_pods())
    (pod,) = mine.handle.waiting_pods()
    with pytest.raises(TypeError, match="`key` of a PodInfo"):
        mine.handle.allow(pod)
    mine.handle.reject(pod.key, "no budget")
    await eventually(lambda: unscheduled_because(api, "a") == "no budget")
    mine.handle.activate([pod.key])
    await eventually(lambda: node_of(api, "a"))


async def bind(*_: object) -> Status:
    return SUCCESS


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"use": lambda informers: None}, "'use', which is never called.*handle.informers"),
        ({"start": None, "setup": lambda handle: None}, "did you mean 'start'"),
        ({"bind": bind}, "'bind', which is never called, because DefaultBinder"),
    ],
)
def test_a_method_that_would_never_be_called_is_rejected(members: dict[str, Any], message: str):
    with pytest.raises(PluginError, match=message):
        check_config(configure(plugin(score=lambda *_: 0, **members)))


def test_other_methods_are_called_or_are_helpers():
    calls = []
    mine = plugin(
        sign=lambda pod: None, rules=lambda pod: calls.append("rules") or 1, score=lambda *_: 0, restart=print
    )
    assert simulate([node_with_slots("n", 1)], [pod_with_slots("a")], configure(mine))[0].node and calls == ["rules"]
    check_config(SchedulerConfig((ProfileConfig(disabled=("DefaultBinder",)),), plugins=[plugin(bind=bind)]))
    check_config(SchedulerConfig((ProfileConfig(disabled_at=(("bind", "Mine"),)),), plugins=[plugin(bind=bind)]))


def test_the_time_at_a_breakpoint_does_not_count(monkeypatch: pytest.MonkeyPatch):
    checks, may_continue = Counter(), threading.Event()
    is_in_debugger = watchdog.is_in_debugger

    def count_checks(frame: Any) -> bool:
        is_held = is_in_debugger(frame) or not checks["entered"] or may_continue.is_set()
        checks["held"] += 1
        if checks["entered"] and checks["held"] > 50:  # five times the limit
            may_continue.set()
        return is_held

    class Debugger(bdb.Bdb):
        def user_line(self, frame: Any) -> None:
            checks["entered"] += 1
            may_continue.wait(WAIT_S)
            self.set_continue()

    def score(*_: object) -> int:
        Debugger().set_trace()
        return 0

    monkeypatch.setattr(watchdog, "DEBUGGER_CHECK_S", 0.001)
    monkeypatch.setattr(watchdog, "is_in_debugger", count_checks)
    config = configure(plugin(score=score))._replace(plugin_limit_s=0.01)
    try:
        assert simulate([node_with_slots("n", 1)], [pod_with_slots("a")], config)[0].node
    finally:
        may_continue.set()
    assert checks["entered"] == 1


# ---- values that plugins return ----


class Integer:
    """Like numpy's integers, it is no int."""

    def __index__(self) -> int:
        return 100


class Incomparable:
    def __eq__(self, other: object) -> bool:
        raise ValueError("the truth value is ambiguous")


GARBAGE = [
    None, "text", 0.5, [[]], {"a": []}, Incomparable(), Status(2), Status(Code.UNSCHEDULABLE, None), wait(-1),
    Status(Code.WAIT, timeout_s="30"),  # in the compiled build, `wait` itself would raise
    allow([[]]), unresolvable("no", 5), Nomination(5), Nomination("n", ("low",)), [Candidate("n", None, 0)],
]  # fmt: skip
METHODS = [
    "pre_enqueue",
    "sort_key",
    "pre_filter",
    "filter",
    "post_filter",
    "pre_score",
    "score",
    "reserve",
    "permit",
    "prepare",
    "preempt",
]


@pytest.mark.logs_errors("")
@pytest.mark.parametrize("method", [*METHODS, "sign", "stale_nodes", "track", "rules"])
def test_no_returned_value_stops_the_scheduler(method: str, caplog: pytest.LogCaptureFixture):
    for value in GARBAGE:

        async def respond(*_: object, value: object = value) -> object:
            return value

        members = {"sign": lambda pod: None, "filter": lambda *_: SUCCESS} if method not in METHODS else {}
        members[method] = respond if method in ("prepare", "preempt") else lambda *_, value=value: value
        pods = [pod_with_slots("low", nodeName="n"), pod_with_slots("high", 2, priority=1), pod_with_slots("huge", 9)]
        caplog.clear()
        placements = simulate([node_with_slots("n", 2)], pods, configure(plugin(**members)))
        assert {placement.pod for placement in placements} >= {"default/high", "default/huge"}
        assert all("Mine" in record.getMessage() for record in caplog.records), value


@pytest.mark.parametrize(
    ("method", "status", "message"),
    [
        ("reserve", error("boom"), 'running Reserve plugin "Mine": boom'),
        ("permit", error("boom"), 'running Permit plugin "Mine": boom'),
        ("permit", SKIP, 'running Permit plugin "Mine": SKIP'),
        ("permit", Status(Code.WAIT, timeout_s=10**400), "plugin Mine: <lambda> returned"),
        ("prepare", SKIP, 'running "Mine" filter plugin: SKIP'),
        ("prepare", wait(1), 'running "Mine" filter plugin: WAIT'),
        ("pre_score", error("boom"), 'running PreScore plugin "Mine": boom'),
    ],
)
def test_a_status_that_fails_an_attempt_names_its_plugin(method: str, status: Status, message: str):
    async def prepare(*_: object) -> Status:
        return status

    mine = plugin(**{method: prepare if method == "prepare" else lambda *_: status})
    (placement,) = simulate([node_with_slots("n", 1)], [pod_with_slots("a")], configure(mine))
    assert not placement.node and placement.why.startswith(message)


def test_sort_keys_that_cannot_be_compared_are_reported(caplog: pytest.LogCaptureFixture):
    mine = plugin(sort_key=lambda pod, added_s: (pod.labels.get("deadline"), added_s))
    pods = [
        pod_with_slots("b", labels={"deadline": "2"}),
        pod_with_slots("c"),
        pod_with_slots("a", labels={"deadline": "1"}),
    ]
    assert [placement.pod[-1] for placement in simulate([node_with_slots("n", 9)], pods, configure(mine))] == [*"abc"]
    assert ["plugin Mine" in message for message in caplog.messages] == [True]


@pytest.mark.parametrize("members", [{}, {"sign": lambda pod: None}], ids=["uncached", "cached"])
def test_any_integer_is_a_score(members: dict[str, Any]):
    mine = plugin(score=lambda state, pod, node: Integer() if node.name == "b" else 0, **members)
    (placement,) = simulate([node_with_slots(name, 1) for name in "abc"], [pod_with_slots("p")], configure(mine))
    assert (placement.node, placement.scores["b"]["Mine"]) == ("b", 100)


# ---- events ----

NOTE = {"metadata": {"annotations": {"go": "yes"}}}
CHANGES = {
    "a binding": lambda client: client.create("pods", pod_with_cpu("new"), "default"),
    "its annotation": lambda client: client.patch("pods", "waiter", NOTE, "default"),
    "another's annotation": lambda client: client.patch("pods", "other", NOTE, "default"),
    "a node": lambda client: add_node(client, "m"),
    "a class": lambda client: client.create(
        "storage.k8s.io/v1/storageclasses", {"metadata": {"name": "fast"}, "provisioner": "example.com/disk"}
    ),
    "nothing": lambda client: asyncio.sleep(0),
}


@pytest.mark.parametrize("method", ["filter", "pre_enqueue"])
@pytest.mark.parametrize(
    ("events", "change", "is_retried"),
    [
        (("Pod/Add",), "a binding", True),
        (("Pod/Update",), "its annotation", True),
        (("Pod/Update",), "another's annotation", True),
        (("Node/Add",), "a node", True),
        (("Node/Add",), "another's annotation", False),
        (None, "a class", True),
        (None, "nothing", False),
        (("*",), "nothing", True),
    ],
)
async def test_events_retry_a_pod(run, client, api, clock, eventually, settle, method, events, change, is_retried):
    is_open = False

    def decide(*arguments: Any) -> Status:
        pod = arguments[method == "filter"]
        return SUCCESS if is_open or pod.key.name != "waiter" else unschedulable("not yet")

    await add_node(client, "n")
    run(plugin(**{method: decide}, **({} if events is None else {"events": events})))
    for name in ("other", "waiter"):
        await client.create("pods", pod_with_cpu(name), "default")
    await eventually(lambda: node_of(api, "other") and clock.monotonic_s() > 30, step_s=2)
    is_open = True
    await CHANGES[change](client)
    await eventually(lambda: clock.monotonic_s() > 60, step_s=2)
    assert bool(node_of(api, "waiter")) == is_retried


@pytest.mark.parametrize("members", [{}, {"events": ("*",)}], ids=["no events", "polled"])
async def test_a_rejection_by_any_plugin_keeps_the_order_of_priorities(run, client, api, clock, eventually, members):
    await add_node(client, "spot")
    await add_node(client, "n")
    high = {"metadata": {"name": "high"}, "value": 9, "preemptionPolicy": "Never"}
    await client.create("scheduling.k8s.io/v1/priorityclasses", high)
    run(plugin(filter=lambda _, pod, node: unresolvable("spot") if node.name == "spot" else SUCCESS, **members))
    for name, spec in {"first": {}, "high": {"priorityClassName": "high"}, "low": {}}.items():
        await client.create("pods", pod_with_cpu(name, "1", **spec), "default")
        end_s = clock.monotonic_s() + 23
        await eventually(lambda end_s=end_s: clock.monotonic_s() > end_s, step_s=1)
    await client.delete("pods", "first", "default", grace_period_s=0)
    await eventually(lambda: node_of(api, "high") or node_of(api, "low"), step_s=1)
    assert node_of(api, "high")


@pytest.mark.parametrize("members", [{}, {"events": ("Pod/Delete",)}], ids=["no events", "Pod/Delete"])
async def test_two_rejected_pods_wake_each_other_only_after_a_backoff(run, client, clock, eventually, members):
    attempts = []

    async def pre_bind(state: Any, pod: Any, node_name: str) -> Status:
        attempts.append(pod.key)
        return unschedulable("no license is free") if len(attempts) < 40 else SUCCESS

    await add_node(client, "n")
    for name in "ab":
        await client.create("pods", pod_with_cpu(name), "default")
    run(plugin(pre_bind=pre_bind, **members))
    await eventually(lambda: len(attempts) > 6, step_s=1)
    assert len(attempts) < 10 and clock.monotonic_s() >= 1 + 2 + 4


async def test_a_rejection_in_prepare_keeps_the_order_of_priorities(run, client, api, clock, eventually):
    async def prepare(pod: Any, nodes: Any) -> Status:
        is_used = any(node.pods for node in nodes)
        return unschedulable("it needs a whole node") if pod.key.name == "high" and is_used else SUCCESS

    await add_node(client, "n")
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 9})
    run(plugin(prepare=prepare, events=("Pod/Delete",)))
    for pod in (pod_with_cpu("first"), pod_with_cpu("high", priorityClassName="high"), pod_with_cpu("low", "1")):
        await client.create("pods", pod, "default")
        end_s = clock.monotonic_s() + 23
        await eventually(lambda end_s=end_s: clock.monotonic_s() > end_s, step_s=1)
    await client.delete("pods", "first", "default", grace_period_s=0)
    await eventually(lambda: node_of(api, "high") or node_of(api, "low"), step_s=1)
    assert node_of(api, "high")


def test_held_pods_activate_each_other_only_after_a_backoff():
    times: dict[Any, list[float]] = {}

    def pre_enqueue(pod: Any) -> Status:
        times.setdefault(pod.key, []).append(mine.handle.clock.monotonic_s())
        mine.handle.activate(times)
        return unschedulable("the gang is incomplete") if len(times[pod.key]) < 10 else SUCCESS

    mine = plugin(pre_enqueue=pre_enqueue, events=())
    placements = simulate([node_with_slots("n", 2)], [pod_with_slots("a"), pod_with_slots("b")], configure(mine))
    assert [placement.node for placement in placements] == ["n", "n"]
    assert all(checked_s[-1] > checked_s[0] for checked_s in times.values())


def test_why_names_the_plugin_that_holds_a_pod():
    config = configure(plugin("Budget", pre_enqueue=lambda pod: unschedulable("the team has no budget")))
    with LocalCluster(nodes=1, time="manual", scheduler=config) as kube:
        kube.create(builders.pod("a"))
        kube.settle()
        assert "plugin Budget holds it in pre_enqueue: the team has no budget" in kube.why("pod/a")
        assert not kube.get("pod/a")["status"].get("conditions")


def test_why_names_the_plugin_whose_permit_a_pod_awaits():
    with LocalCluster(nodes=1, time="manual", scheduler=configure(plugin("Gang", permit=lambda *_: wait(60)))) as kube:
        kube.create(builders.pod("a"))
        kube.settle()
        assert "it waits on node node-0 for a permit of Gang" in kube.why("pod/a")


class Byte(int):
    """Like numpy's uint8, it overflows."""

    def __mul__(self, other: int) -> int:
        return int(self) * other % 256


def test_small_integers_do_not_overflow_when_they_are_normalized():
    scores: dict[str, int] = {"a": Byte(100), "b": Byte(2)}
    normalize_to_max(scores)
    assert scores == {"a": 100, "b": 2}


async def test_ctrl_c_ends_a_simulation_inside_a_running_loop():
    async def wait_forever(*_: object) -> Status:
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        await asyncio.Event().wait()
        return SUCCESS

    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            simulate(
                [builders.node("n", status={"allocatable": {"pods": "9"}})],
                [builders.pod("a")],
                configure(plugin("Slow", prepare=wait_forever)),
            )
    finally:
        signal.signal(signal.SIGINT, previous)


async def test_a_scheduler_waits_for_its_own_lease_and_says_so(client, api, clock, eventually, caplog):
    election = {"resourceName": "batch", "resourceNamespace": "default"}
    header = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    config = parse_config(header | {"leaderElection": election})
    first = LeaderElector(client, "batch", "first", namespace="default", clock=clock)
    tasks = [asyncio.create_task(first.run(asyncio.Event().wait))]
    await eventually(lambda: first.is_leader)
    second = run_with_leader_election(client, config.lease_name, True, asyncio.Event().wait, config.lease_namespace)
    tasks.append(asyncio.create_task(second))
    await eventually(lambda: "waiting for the Lease default/batch, which first holds" in caplog.text)
    for task in tasks:
        task.cancel()
    results = await asyncio.gather(*tasks, return_exceptions=True)
    assert not any(isinstance(result, LostLeadershipError) for result in results)


# ---- the gang plugin of the documentation ----


@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=4, total=60))
def test_generated_gangs_start_whole_and_finish(seed: int):
    """The pods arrive shuffled, one gang is too large, and a member of another one is replaced."""
    random = Random(seed)
    slots = [random.randint(1, 3) for _ in range(2)]
    sizes = {f"g{number}": random.randint(1, sum(slots)) for number in range(4)} | {"huge": sum(slots) + 1}
    arrivals = [(gang, str(number)) for gang, size in sizes.items() for number in range(size)]
    random.shuffle(arrivals)
    replaced = random.choice([arrival for arrival in arrivals if arrival[0] != "huge"])
    bound: dict[str, set[str]] = {gang: set() for gang in sizes}

    def create(gang: str, suffix: str) -> None:
        labels = {"gang": gang, "gang-size": str(sizes[gang])}
        pod = pod_with_slots(f"{gang}-{suffix}", labels=labels, restartPolicy="Never", terminationGracePeriodSeconds=0)
        pod["metadata"]["annotations"] = {"nodes.kvcluster/complete-after-seconds": "20"}
        kube.create(pod)

    def advance(seconds: float) -> None:
        kube.advance(seconds)
        for pod in kube.list("pods"):
            if pod["spec"].get("nodeName"):
                bound[pod["metadata"]["labels"]["gang"]].add(pod["metadata"]["name"])
        assert all(len(names) >= sizes[gang] for gang, names in bound.items() if names), "a partial gang has started"

    with LocalCluster(nodes=1, time="manual", scheduler=configure(load_gang_plugin())) as kube:
        for number, count in enumerate(slots):
            kube.add_node(f"n{number}", capacity={SLOT: str(count)})
        for gang, suffix in arrivals:
            create(gang, suffix)
            advance(random.choice([0, 0, 1, 7]))
        kube.delete(f"pod/{'-'.join(replaced)}")
        advance(random.choice([0, 5]))
        create(replaced[0], "again")
        for _ in range(10):
            advance(30)
        phases = {(pod["metadata"]["labels"]["gang"], pod["status"]["phase"]) for pod in kube.list("pods")}
    assert phases == {(gang, "Pending" if gang == "huge" else "Succeeded") for gang in sizes}


# ---- simulate ----


def generate_profile(random: Random) -> SchedulerConfig:
    """Returns a profile whose plugins reject, delay and order pods by their labels."""

    def reject_if(label: str) -> Any:
        return lambda state, pod, *_: unschedulable(label) if pod.labels["fate"] == label else SUCCESS

    async def prepare(pod: Any, nodes: Any) -> Status:
        return reject_if("prepare")({}, pod)

    choices = [
        plugin("Sort", sort_key=lambda pod, added_s: (pod.labels["rank"],)),
        plugin("Held", pre_enqueue=lambda pod: reject_if("pre_enqueue")({}, pod)),
        plugin("Prepare", prepare=prepare),
        plugin("Filter", filter=reject_if("filter")),
        plugin("Reserve", reserve=reject_if("reserve")),
        plugin("Permit", permit=lambda _, pod, __: wait(5) if pod.labels["fate"] == "permit" else SUCCESS, events=()),
    ]
    # The scores leave no tie, which the two schedulers would break with different random numbers.
    by_name = plugin("ByName", score=lambda _, pod, node: 100 if node.name == "n0" else 0)
    return configure(*random.sample(choices, random.randint(0, len(choices))), by_name)


@pytest.mark.parametrize("seed", divide_seeds(test=2, ci=8, total=100))
async def test_simulate_places_the_same_pods_as_a_cluster(run, client, api, clock, eventually, seed: int):
    random = Random(seed)
    for name in ("n0", "n1"):
        await add_node(client, name, cpu=str(random.randint(2, 5)))
        await client.patch("nodes", name, {"metadata": {"labels": {"host": name}}})
    for number, rank in enumerate(random.sample(range(10), 10)):
        pod = pod_with_cpu(f"p{number}", random.choice(["500m", "1", "2"]))
        fate = random.choice(["pre_enqueue", "prepare", "filter", "reserve", "permit", *["none"] * 8])
        pod["metadata"]["labels"] = {"fate": fate, "rank": str(rank)}
        if random.random() < 0.25:
            # Its retry races with the bindings of later pods, so even two clusters could differ if it competed for CPUs.
            pod["spec"]["containers"] = builders.requesting(cpu="0")
            term = {"topologyKey": "host", "labelSelector": {"matchLabels": {"rank": str(random.randrange(10))}}}
            pod["spec"]["affinity"] = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        await client.create("pods", pod, "default")
    nodes, pods = (await client.list_all("nodes"))[0], (await client.list_all("pods"))[0]

    placements = simulate(nodes, pods, generate_profile(Random(seed)))  # inside a running event loop
    run(config=generate_profile(Random(seed)))
    await eventually(lambda: clock.monotonic_s() > 60, step_s=1)
    assert {placement.pod: placement.node for placement in placements} == {
        f"default/p{number}": node_of(api, f"p{number}") for number in range(10)
    }


def test_simulate_binds_nothing_and_gives_plugins_their_objects():
    seen = []

    def start(handle: Any) -> None:
        seen.append(handle.informers.informer("configmaps", label_selector="policy"))

    async def fail(*_: object) -> Status:
        raise AssertionError("simulate has called a method of the binding cycle")

    mine = plugin(start=start, pre_bind=fail, bind=fail, post_bind=fail)
    config = SchedulerConfig((ProfileConfig(disabled=("DefaultBinder",)),), plugins=[mine])
    others = [builders.config_map(name) | {"apiVersion": "v1", "kind": "ConfigMap"} for name in "ab"]
    others[0]["metadata"]["labels"] = {"policy": "yes"}
    placements = Simulation([node_with_slots("n", 2)], [pod_with_slots("same")] * 3, config, others=others).run()
    assert [(placement.pod, placement.node) for placement in placements] == [
        ("default/same", node) for node in ("n", "n", "")
    ]
    assert seen[0].list() == others[:1]


def test_a_preempt_that_hangs_is_cancelled(caplog: pytest.LogCaptureFixture):
    class Mine:
        name = "Mine"
        binding_limit_s = 0.0

        async def preempt(self, pod: Any, candidates: Any) -> Any:
            await asyncio.Event().wait()

    pods = [pod_with_slots("low", nodeName="n"), pod_with_slots("high", priority=1)]
    (placement,) = simulate([node_with_slots("n", 1)], pods, configure(Mine()))
    assert not placement.node and "plugin Mine: preempt took more than" in caplog.text


def test_simulate_ends_a_preemption_that_is_in_progress():
    victim, preemptor = pod_with_slots("low", nodeName="n"), pod_with_slots("high", priority=1)
    victim["metadata"]["deletionTimestamp"] = "2030-01-01T00:00:00Z"
    condition = {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}
    victim["status"], preemptor["status"] = {"conditions": [condition]}, {"nominatedNodeName": "n"}
    (placement,) = simulate([node_with_slots("n", 1)], [victim, preemptor])
    assert (placement.pod, placement.node) == ("default/high", "n")


def test_simulate_gives_plugins_a_time_of_creation_in_place_of_null():
    pod = pod_with_slots("a")
    pod["metadata"]["creationTimestamp"] = None  # as from `kubectl create --dry-run=client`
    seen = []
    mine = plugin(score=lambda state, info, node: seen.append(info.pod["metadata"]["creationTimestamp"]) or 0)
    simulate([node_with_slots("n", 1)], [pod], configure(mine))
    assert seen and all(seen)


def preempt_anything(state: Any, pod: Any, rejections: Any) -> Nomination:
    return Nomination("n", tuple(rejections.nodes["n"].pods.values()))


@pytest.mark.parametrize("case", ["waits", "preempts", "activates", "polls", "fails"])
def test_simulate_always_ends(case: str):
    def activate_itself(state: Any, pod: Any, rejections: Any) -> None:
        mine.handle.activate([pod.key])

    mine = plugin(
        **{
            "waits": {"permit": lambda *_: wait(0)},
            "preempts": {"post_filter": preempt_anything},
            "activates": {"post_filter": activate_itself},
            "polls": {"filter": lambda *_: unschedulable("never"), "events": ("*",)},
            "fails": {"filter": lambda *_: 1 / 0},
        }[case]
    )
    placements = simulate([node_with_slots("n", 1)], [pod_with_slots("a"), pod_with_slots("b")], configure(mine))
    last = {placement.pod: placement for placement in placements}
    assert len(last) == 2 and all(placement.why for placement in last.values())
    assert sum(bool(placement.node) for placement in last.values()) == (case in ("preempts", "activates"))
