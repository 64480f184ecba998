"""`kube.placement` and `apiserver why --node` explain the decision that the scheduler has really made."""

from __future__ import annotations

import json

import pytest

from apiserver import LocalCluster
from apiserver.scheduler import Code, SchedulerConfig, Status, WeightedPlugin, simulate, unschedulable, wait
from tests.apiserver.cli import processes
from tests.helpers.builders import node, pod


class Prefers:
    def __init__(self, name, scores):
        self.name, self.scores = name, scores

    def score(self, state, pod, node):
        return self.scores.get(node.name, 0)


def config_of(*plugins):
    return SchedulerConfig(plugins=[WeightedPlugin(plugin, 1) for plugin in plugins])


def test_a_placement_names_the_deciding_plugin_and_the_filters():
    cost = Prefers("Cost", {"node-0": 100, "node-1": 50})
    with LocalCluster(nodes=4, time="manual", scheduler=config_of(cost, Prefers("Near", {"node-1": 20}))) as kube:
        for name in ("node-2", "node-3"):
            kube.patch(f"node/{name}", {"spec": {"unschedulable": True}})
        kube.settle()
        kube.apply(pod("web"))
        kube.wait("pod/web", "Running")

        # Later changes do not alter the explanation.
        cost.scores = {}
        kube.delete("node/node-2")
        kube.add_node("late")
        kube.apply(pod("other"))
        kube.wait("pod/other", "Running")

        assert str(kube.placement("pod/web")) == (
            "pod default/web is on node-0: without Cost, it would have gone to node-1; "
            "NodeUnschedulable rejected node-2 and 1 other node"
        )
        loser = kube.placement("pod/web", node="node-1")
        assert loser.why == "node-1 fits too, but its score was 30 lower: Cost -50"
        assert (loser.scores["node-0"]["Cost"], loser.scores["node-1"]["Near"]) == (100, 20)
        rejected = kube.placement("pod/web", node="node-2")
        assert rejected.why == "NodeUnschedulable rejected node-2: node(s) were unschedulable"
        assert kube.placement("pod/web", node="node/node-2") == rejected
        assert kube.placement("pod/web", node="late").why == "the cluster had no node late at that time"


def test_a_placement_says_what_it_does_not_know(monkeypatch):
    with LocalCluster(nodes=1, time="manual") as kube:
        kube.apply([pod("pending", nodeSelector={"gpu": "yes"}), pod("foreign", schedulerName="other")])
        kube.apply(pod("static", nodeName="node-0"))
        kube.settle()
        assert str(kube.placement("pod/pending")) == (
            "pod default/pending has no node: no node fits; "
            "NodeAffinity rejected node-0: node(s) didn't match Pod's node affinity/selector"
        )
        assert (
            kube.placement("pod/foreign").why
            == "the decision is not known: the pod belongs to another scheduler, other"
        )
        assert kube.placement("pod/static").why.startswith(
            "the decision is not known: the pod was created with a nodeName"
        )
        with pytest.raises(ValueError, match="node/node-0 is not a pod"):
            kube.placement("node/node-0")

        monkeypatch.setattr("apiserver.scheduler.decisions.MAX_BYTES", 10_000)
        kube.apply([pod(f"web-{number}") for number in range(10)])
        kube.settle()
        assert kube.placement("pod/web-0").why.endswith("the scheduler no longer remembers it")
        assert kube.placement("pod/web-9").why == "the only node that fits"


def test_a_placement_says_that_the_cluster_has_no_node():
    with LocalCluster(nodes=0, time="manual") as kube:
        kube.apply(pod("web"))
        kube.settle()
        assert str(kube.placement("pod/web")) == "pod default/web has no node: no nodes available to schedule pods"
        assert kube.placement("pod/web", node="node-0").why == "no nodes available to schedule pods"


class Inventory:
    name = "Inventory"
    status = Status(Code.UNSCHEDULABLE, "sold out")

    def filter(self, state, pod, node):
        return self.status


def test_the_error_of_a_plugin_replaces_the_earlier_decision():
    plugin = Inventory()
    with LocalCluster(nodes=1, time="manual", scheduler=SchedulerConfig(plugins=[plugin])) as kube:
        kube.apply(pod("web"))
        kube.settle()
        assert kube.placement("pod/web").why == "no node fits; Inventory rejected node-0: sold out"

        plugin.status = Status(Code.ERROR, "the database is down")
        kube.add_node("late")
        kube.advance(15)
        assert "the database is down" in kube.placement("pod/web").why


@pytest.mark.parametrize(
    ("first", "second", "why"),
    [
        ({"a": 30}, {"b": 20}, "without First, it would have gone to b"),
        ({"a": 30}, {}, "without First, b would have been as good"),
        ({"a": 30}, {"a": 10}, "better than b: First +30, Second +10"),
        ({"a": 30}, {"b": 30}, "as good as"),
    ],
)
def test_a_simulation_credits_the_plugin_that_has_won(first, second, why):
    nodes = [node(name, status={"allocatable": {"pods": "10"}}) for name in "ab"]
    (placement,) = simulate(nodes, [pod("web")], config_of(Prefers("First", first), Prefers("Second", second)))
    assert why in placement.why


@pytest.mark.integration
@pytest.mark.parametrize("flags", [[], ["--processes"]], ids=["one process", "processes"])
def test_the_command_asks_the_running_scheduler(tmp_path, flags):
    manifest = tmp_path / "web.json"
    manifest.write_text(json.dumps(pod("web", nodeSelector={"kubernetes.io/hostname": "node-0"})))
    assert processes.run(tmp_path, "up", "--detach", "--nodes=2", f"--apply={manifest}", *flags)[0] == 0
    try:
        done = processes.invoke(tmp_path, "why", "pod/web", "--node", "node-1")
        assert done.exit_code == 0
        assert done.stdout.startswith(
            "pod default/web is on node-0: NodeAffinity rejected node-1: node(s) didn't match"
        )
        assert processes.invoke(tmp_path, "why", "--node", "node-1").exit_code == 2
    finally:
        processes.run(tmp_path, "down")


def reject(*arguments):
    return unschedulable("over budget")


async def reject_later(*arguments):
    return unschedulable("over budget")


NOT_BOUND = "node-0 was chosen, but the pod is not bound to it:"


@pytest.mark.parametrize(
    ("point", "method", "why"),
    [
        ("pre_enqueue", reject, "Budget holds the pod in pre_enqueue: over budget"),
        ("prepare", reject_later, "Budget rejected the pod: over budget"),
        ("pre_filter", reject, "no node fits; Budget rejected node-0: over budget"),
        ("reserve", reject, f"{NOT_BOUND} Budget rejected the pod: over budget; the only node that fits"),
        (
            "permit",
            lambda *arguments: wait(60),
            f"{NOT_BOUND} it waits for a permit of Budget; the only node that fits",
        ),
        ("pre_bind", reject_later, f"{NOT_BOUND} Budget rejected the pod: over budget; the only node that fits"),
    ],
)
def test_a_placement_explains_a_rejection_at_each_extension_point(point, method, why):
    plugin = type("Budget", (), {"name": "Budget", "events": (), point: method})
    with LocalCluster(nodes=1, time="manual", scheduler=SchedulerConfig(plugins=[plugin])) as kube:
        kube.apply(pod("web"))
        kube.settle()
        assert kube.placement("pod/web").why == why


def test_a_placement_names_the_victims_of_a_preemption():
    port = {"containers": [{"name": "main", "image": "app:1", "ports": [{"containerPort": 80, "hostPort": 80}]}]}
    with LocalCluster(nodes=1, time="manual") as kube:
        kube.apply(pod("low", **port))
        kube.wait("pod/low", "Running")
        kube.apply(pod("high", priorityClassName="system-cluster-critical", **port))
        kube.wait("pod/high", "Running")
        assert kube.placement("pod/high").why == "the only node that fits; it preempted default/low"
