"""Built-in plugins and those of users have one contract. A promise, such as `reads`, only makes a plugin faster."""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.scheduler import (
    SUCCESS,
    FilterNodesPlugin,
    NeedsScorePlugin,
    NodeHintPlugin,
    PluginError,
    PodHintPlugin,
    QueueSignPlugin,
    Reads,
    ReadsPlugin,
    SchedulerConfig,
    ScoreNodesPlugin,
    WeightedPlugin,
    simulate,
    unresolvable,
)
from tests.helpers.builders import node, pod

GUIDE = Path(__file__).parents[3] / "docs/scheduler-plugins.md"
MODULES = ("my_plugins", "apiserver.scheduler.plugins.mine")
ZONE = "topology.kubernetes.io/zone"
LABELS = [{ZONE: f"zone-{'abc'[number % 3]}", "price": str(number % 4 + 1)} for number in range(6)]
ROOM = {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "20"}}
NODES = [node(f"n{number}", metadata={"labels": labels}, status=ROOM) for number, labels in enumerate(LABELS)]
PODS = [pod(f"p{number}", namespace=f"team-{number % 2}") for number in range(12)]


def place(plugin, pods=PODS):
    return simulate(NODES, pods, SchedulerConfig(plugins=[WeightedPlugin(plugin, 10)], seed=1))


@pytest.mark.parametrize("name", ["ZoneSticky", "Cheapest"])
def test_the_examples_of_the_guide_decide_the_same_among_the_built_in_plugins(name: str):
    snippets = re.findall(r"^```python\n(.*?)^```", GUIDE.read_text(), re.M | re.S)
    (source,) = [snippet for snippet in snippets if f"class {name}" in snippet]
    placements = []
    for module in MODULES:
        names = {"__name__": module}
        exec(source, names)
        placements.append(place(names[name]))
    assert placements[0] == placements[1]
    assert placements[0] != simulate(NODES, PODS, SchedulerConfig(seed=1))


@pytest.mark.parametrize("module", MODULES)
@pytest.mark.parametrize(
    ("methods", "message"),
    [
        ({"prefilter": lambda self, state, pod, nodes: SUCCESS}, "did you mean 'pre_filter'"),
        ({"reads": lambda self, pod: Reads.NODE}, "'reads', which is never called without 'sign'"),
        ({"needs_score": lambda self: True}, "has a method 'needs_score', which"),
    ],
)
def test_every_plugin_is_checked_at_the_start(module: str, methods: dict, message: str):
    members = {"__module__": module, "name": "Mine", "score": lambda self, state, pod, node: 0, **methods}
    with pytest.raises(PluginError, match=message):
        place(type("Mine", (), members))


class Plain:
    name = "ZoneA"

    def __init__(self):
        self.calls = Counter()

    def sign(self, pod):
        return None

    def filter(self, state, pod, node):
        self.calls["filter"] += 1
        return unresolvable("too expensive") if node.labels["price"] == "4" else SUCCESS

    def score(self, state, pod, node):
        self.calls["score"] += 1
        return 100 if node.labels[ZONE] == "zone-a" else 0


class Reading(Plain, ReadsPlugin):
    def reads(self, pod):
        return Reads.NODE


class Batched(Plain, FilterNodesPlugin, ScoreNodesPlugin):
    reads = Reading.reads

    def filter_nodes(self, state, pod, nodes):
        self.calls["filter_nodes"] += 1
        return [Plain().filter(state, pod, node) for node in nodes]

    def score_nodes(self, state, pod, nodes):
        self.calls["score_nodes"] += 1
        return [Plain().score(state, pod, node) for node in nodes]


def test_promises_save_calls_and_change_no_placement():
    plain, reading, batched = Plain(), Reading(), Batched()
    assert place(plain) == place(reading) == place(batched)
    assert plain.calls["score"] > 2 * len(NODES), "each namespace has its own results, and each new pod invalidates one"
    assert reading.calls == {"filter": 6, "score": 5}
    assert batched.calls == {"filter_nodes": 1, "score_nodes": 1}


def test_a_subclass_does_not_inherit_a_promise():
    class FewestPods(Batched):
        def score(self, state, pod, node):
            return 0 if node.pods else 100

    assert len({placement.node for placement in place(FewestPods(), PODS[:5])}) == 5


@pytest.mark.parametrize(
    ("method", "result", "message"),
    [
        ("reads", "node", "reads returned 'node'; expected a Reads"),
        ("filter_nodes", [SUCCESS], "expected a list with one item for each of the 6 nodes"),
        ("filter_nodes", [True] * 6, "which is not a Status"),
        ("score_nodes", [101] * 5, "score 101 of node n0 is not between 0 and 100"),
    ],
)
def test_an_invalid_result_of_a_promise_names_the_plugin(method: str, result: object, message: str):
    (placement,) = place(type("Broken", (Plain,), {method: lambda self, *arguments: result}), PODS[:1])
    assert placement.node == "" and placement.why.startswith("plugin ZoneA: ") and message in placement.why


def test_a_score_that_is_not_needed_is_not_called():
    class OnlyFirst(NeedsScorePlugin):
        name = "OnlyFirst"
        scored = set()

        def needs_score(self, state, pod):
            return pod.key.name == "p0"

        def score(self, state, pod, node):
            self.scored.add(pod.key.name)
            return 0

    place(OnlyFirst)
    assert OnlyFirst.scored == {"p0"}


class NeedsLabel(NodeHintPlugin, PodHintPlugin, QueueSignPlugin):
    name = "NeedsLabel"
    events = ("Node/Update", "Pod/Add")

    def __init__(self):
        self.attempts = 0

    def sign_for_queue(self, pod):
        return None

    def filter(self, state, pod, node):
        self.attempts += 1
        return SUCCESS if node.labels.get("open") == "yes" else unresolvable("closed")

    def node_hint(self, pod, old, new):
        return "open" in new.labels

    def pod_hint(self, pod, old, new):
        return False


def test_the_hints_of_a_users_plugin_and_its_signature_save_retries():
    plugin = NeedsLabel()
    with LocalCluster(nodes=1, time="manual", scheduler=SchedulerConfig(plugins=[plugin])) as kube:
        kube.apply([pod(f"web-{number}") for number in range(3)])
        kube.advance(seconds=30)
        plugin.attempts = 0
        kube.patch("node/node-0", {"metadata": {"labels": {"other": "label"}}})
        kube.apply(pod("static", nodeName="node-0"))
        kube.advance(seconds=30)
        assert plugin.attempts == 0
        kube.patch("node/node-0", {"metadata": {"labels": {"open": "no"}}})
        kube.advance(seconds=30)
        assert plugin.attempts == 1, "one pod stands for the three"
        kube.patch("node/node-0", {"metadata": {"labels": {"open": "yes"}}})
        for number in range(3):
            kube.wait(f"pod/web-{number}", "Running")
