"""The work of the scheduler for pods that differ, third-party plugins with cached results, and percentageOfNodesToScore."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from apiserver.scheduler import (
    SUCCESS,
    PluginError,
    ProfileConfig,
    SchedulerConfig,
    Simulation,
    check_config,
    error,
    parse_config,
    simulate,
    unschedulable,
)
from apiserver.scheduler.plugins import ImageLocality
from apiserver.scheduler.runtime.plugin_results import MAX_SIGNATURES
from tests.apiserver.scheduler.configurations import HEADER
from tests.apiserver.scheduler.conftest import add_node, pod_with_cpu, unscheduled_because
from tests.apiserver.scheduler.reference import HOSTNAME, PREFERRED, REQUIRED, ZONE
from tests.helpers import builders
from tests.helpers.call_counter import CountedCalls

Object = dict[str, Any]


def make_nodes(count: int, *, zones: int = 3) -> list[Object]:
    """Returns nodes that are listed zone by zone."""
    nodes = []
    for number in range(count):
        labels = {HOSTNAME: f"n{number}", ZONE: f"z{number * zones // count}"}
        allocatable = {"cpu": "8", "memory": "32Gi", "pods": "110"}
        nodes.append(builders.node(f"n{number}", metadata={"labels": labels}, status={"allocatable": allocatable}))
    return nodes


def make_pod(name: str, cpu: str = "100m", **spec: Any) -> Object:
    return builders.pod(name, containers=builders.requesting(cpu=cpu), **spec)


def spread_pod(application: int, **spec: Any) -> Object:
    """Returns a pod with its own label, image, request, spread constraint and anti-affinity."""
    labels = {"app": f"a{application}"}
    selector = {"labelSelector": {"matchLabels": labels}}
    term = {"weight": 1, "podAffinityTerm": {"topologyKey": HOSTNAME, **selector}}
    return builders.pod(
        f"a{application}",
        metadata={"labels": labels},
        containers=[{"image": f"a{application}", "resources": {"requests": {"cpu": f"{100 + application}m"}}}],
        topologySpreadConstraints=[
            {"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule", **selector}
        ],
        affinity={"podAntiAffinity": {PREFERRED: [term]}},
        **spec,
    )


def count_calls_of_five_applications(nodes: int, bound: int, **spec: Any) -> int:
    """Returns the calls for the pods of five new applications. All `bound` pods of other applications are on one node."""
    counts = []
    others = [spread_pod(100 + number, nodeName="n0") for number in range(bound)]
    for applications in (1, 6):
        pending = [spread_pod(number, **spec) for number in range(applications)]
        simulation = Simulation(make_nodes(nodes), [*others, *pending])
        with CountedCalls("apiserver") as calls:
            assert all(placement.node for placement in simulation.run())
        counts.append(len(calls.names))
    return counts[1] - counts[0]


@pytest.mark.parametrize("spec", [{}, {"nodeSelector": {ZONE: "z1"}}], ids=["all nodes", "selected nodes"])
def test_a_new_application_costs_no_call_for_each_node_or_each_other_pod(spec: Object):
    in_small_cluster = count_calls_of_five_applications(15, 1, **spec)
    assert count_calls_of_five_applications(150, 100, **spec) < in_small_cluster + 100


class Recording:
    """Accepts all nodes, and records for which nodes it was called."""

    name = "Recording"

    def __init__(self) -> None:
        self.filtered: list[str] = []
        self.scored: list[str] = []

    def sign(self, pod):
        return None

    def filter(self, state, pod, node):
        self.filtered.append(node.name)
        return SUCCESS

    def score(self, state, pod, node):
        self.scored.append(node.name)
        return 0


def test_pods_share_the_results_of_a_plugin_that_does_not_read_their_differences():
    plugin, nodes = Recording(), make_nodes(5)
    nodes[4]["spec"] = {"unschedulable": True}
    first, second, _ = simulate(nodes, map(spread_pod, range(3)), SchedulerConfig(plugins=[plugin]))
    # The plugin gets each node that other plugins accept once, and again after a pod was placed there.
    assert plugin.filtered == plugin.scored == ["n0", "n1", "n2", "n3", first.node, second.node]


def test_slightly_more_signatures_than_are_cached_still_share_most_results():
    signatures = MAX_SIGNATURES * 11 // 10

    class ByApplication(Recording):
        def sign(self, pod):
            return pod.labels["app"]

        def filter(self, state, pod, node):
            self.filtered.append(node.name)
            return unschedulable("closed")  # so the node never changes, and its results stay valid

    plugin = ByApplication()
    pods = [make_pod(f"p{number}") for number in range(4 * signatures)]
    for number, pod in enumerate(pods):
        pod["metadata"]["labels"] = {"app": f"a{number % signatures}"}
    simulate(make_nodes(1), pods, SchedulerConfig(plugins=[plugin]))
    assert signatures <= len(plugin.filtered) < 0.7 * len(pods)


def test_an_error_of_a_plugin_is_not_cached():
    statuses = iter([error("not yet"), SUCCESS, SUCCESS])

    class Flaky(Recording):
        def filter(self, state, pod, node):
            return next(statuses)

    placements = simulate(make_nodes(1), [make_pod("a"), make_pod("b")], SchedulerConfig(plugins=[Flaky()]))
    assert [(placement.pod, placement.node) for placement in placements] == [("default/b", "n0"), ("default/a", "n0")]


class ZoneTracker:
    """Allows two pods in each zone, and prefers the emptier zones."""

    filters = True

    def __init__(self) -> None:
        self.zones: dict[str, str] = {}
        self.pods: dict[str, int] = {}

    def add_node(self, node):
        self.zones[node.name] = node.labels[ZONE]
        self.pods[node.name] = len(node.pods)

    def remove_node(self, name):
        del self.zones[name], self.pods[name]

    def add_pod(self, pod, node_name):
        self.pods[node_name] += 1

    def remove_pod(self, pod, node_name):
        self.pods[node_name] -= 1

    def group(self, node_name):
        return self.zones[node_name]

    def _count(self, zone):
        return sum(count for name, count in self.pods.items() if self.zones[name] == zone)

    def filter(self, group):
        return SUCCESS if self._count(group) < 2 else unschedulable("node(s) were in a full zone")

    def score(self, groups):
        return {zone: 100 - 50 * self._count(zone) for zone in groups}


class TwoInEachZone:
    name = "TwoInEachZone"

    def sign(self, pod):
        return None

    def track(self, pod, topology_keys):
        return ZoneTracker()


def test_a_third_party_tracker_filters_and_scores_also_during_preemption():
    nodes = make_nodes(4, zones=2)
    zones = {node["metadata"]["name"]: node["metadata"]["labels"][ZONE] for node in nodes}
    config = SchedulerConfig(plugins=[TwoInEachZone])
    placements = simulate(nodes, [make_pod(f"p{number}") for number in range(5)], config)
    assert [placement.scores[placement.node]["TwoInEachZone"] for placement in placements[:4]] == [100, 100, 50, 50]
    assert Counter(zones[placement.node] for placement in placements[:4]) == {"z0": 2, "z1": 2}
    assert placements[4].why.startswith("0/4 nodes are available: 4 node(s) were in a full zone.")

    bound = [make_pod(f"on-{name}", nodeName=name, priority=1 if name == "n2" else 2) for name in zones]
    important, victim = simulate(nodes, [*bound, make_pod("important", priority=9)], config)
    assert (zones[important.node], important.why, victim.node) == ("z1", "preempted default/on-n2", "")


class SeesFeasibleNodes:
    """Records the nodes that are scored for each pod."""

    name = "SeesFeasibleNodes"

    def __init__(self) -> None:
        self.nodes: dict[str, set[int]] = {}

    def score(self, state, pod, node):
        self.nodes.setdefault(pod.key.name, set()).add(int(node.name[1:]))
        return 0


def scored_nodes(nodes: list[Object], percentage: int, pods: int = 1) -> list[set[int]]:
    plugin = SeesFeasibleNodes()
    config = SchedulerConfig((ProfileConfig(percentage_of_nodes_to_score=percentage),), plugins=[plugin])
    simulate(nodes, [make_pod(f"p{number}") for number in range(pods)], config)
    return list(plugin.nodes.values())


@pytest.mark.parametrize(("nodes", "percentage", "scored"), [(250, 0, 250), (250, 50, 125), (250, 1, 100), (90, 1, 90)])
def test_percentage_of_nodes_to_score_limits_the_scored_nodes(nodes: int, percentage: int, scored: int):
    assert [len(sample) for sample in scored_nodes(make_nodes(nodes), percentage)] == [scored]


def test_a_sample_alternates_zones_skips_infeasible_nodes_and_starts_where_the_last_one_ended():
    nodes = make_nodes(200, zones=2)
    for node in nodes[:10]:
        node["spec"] = {"unschedulable": True}
    first, second = scored_nodes(nodes, 50, pods=2)
    assert first == {*range(10, 55), *range(100, 155)}
    assert second == {*range(55, 100), *range(155, 200), *range(100, 110)}


def test_a_pod_that_fits_nowhere_is_tried_on_all_nodes_despite_sampling():
    config = SchedulerConfig((ProfileConfig(percentage_of_nodes_to_score=1),))
    (placement,) = simulate(make_nodes(150), [make_pod("large", "9")], config)
    assert placement.why.startswith("0/150 nodes are available: 150 Insufficient cpu.")


def test_the_percentage_of_a_profile_overrides_that_of_the_configuration():
    profiles = [
        {"schedulerName": "inherits"},
        {"schedulerName": "own", "percentageOfNodesToScore": 70},
        {"schedulerName": "all", "percentageOfNodesToScore": 0},
    ]
    config = parse_config({**HEADER, "percentageOfNodesToScore": 30, "profiles": profiles})
    assert [profile.percentage_of_nodes_to_score for profile in config.profiles] == [30, 70, 0]
    with pytest.raises(PluginError, match="percentage_of_nodes_to_score 101 is not between 0 and 100"):
        check_config(SchedulerConfig((ProfileConfig(percentage_of_nodes_to_score=101),)))


@pytest.mark.parametrize(("version", "labels"), [("1.34", {}), ("1.35", {ZONE: "z0"})])
def test_an_assumed_pod_has_the_labels_that_a_binding_adds_in_its_version(version: str, labels: dict[str, str]):
    """Otherwise the bound pod differs from the assumed one, and its node is scored twice."""
    simulation = Simulation(make_nodes(1), [make_pod("p")], version=version)
    simulation.run()
    assert [pod.labels for pod in simulation.nodes[0].pods.values()] == [labels]


def test_pods_of_different_namespaces_do_not_share_the_results_of_a_third_party_plugin():
    class OwnNode(Recording):
        def filter(self, state, pod, node):
            return SUCCESS if node.name == pod.key.namespace else unschedulable("node(s) had another tenant")

    pods = [builders.pod("p", namespace=name) for name in ("n0", "n1")]
    placements = simulate(make_nodes(2), pods, SchedulerConfig(plugins=[OwnNode()]))
    assert [placement.node for placement in placements] == ["n0", "n1"]


@pytest.mark.pure  # a compiled class cannot have subclasses
def test_a_subclass_of_image_locality_has_results_for_each_image():
    class NamedLikeImage(ImageLocality):
        def score(self, state, pod, node):
            return 100 if node.name == pod.spec["containers"][0]["image"] else 0

    pods = [builders.pod(image, containers=[{"image": image}]) for image in ("n0", "n1", "n2")]
    placements = simulate(make_nodes(3), pods, SchedulerConfig(plugins=[NamedLikeImage()]))
    assert [placement.node for placement in placements] == ["n0", "n1", "n2"]


@pytest.mark.pure  # a compiled class cannot have subclasses
def test_the_tracker_of_a_subclass_replaces_the_built_in_results():
    class ByZone(ImageLocality):
        def track(self, pod, topology_keys):
            return ZoneTracker()

    nodes = make_nodes(1)
    nodes[0]["status"]["images"] = [{"names": ["large:1"], "sizeBytes": 2**31}]
    pod = builders.pod("p", containers=[{"image": "large:1"}])
    (placement,) = simulate(nodes, [pod], SchedulerConfig(plugins=[ByZone()]))
    assert placement.scores["n0"]["ImageLocality"] == 100


def test_node_names_are_not_enforced_without_node_affinity():
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["other"]}]}
    pod = make_pod("p", affinity={"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}})
    (placement,) = simulate(make_nodes(1), [pod], SchedulerConfig((ProfileConfig(disabled=("NodeAffinity",)),)))
    assert placement.node == "n0"


class AvoidsMarkedNodes:
    """Rejects a node if the word "marked" occurs in any field of the node or of its pods."""

    name = "AvoidsMarkedNodes"

    def sign(self, pod):
        return None

    def filter(self, state, pod, node):
        objects = [node.node, *(other.pod for other in node.pods.values())]
        return unschedulable("the node is marked") if "'marked'" in repr(objects) else SUCCESS


class RejectsAllPods:
    """Runs after AvoidsMarkedNodes, so that its result stays cached: no pod changes the node."""

    name = "RejectsAllPods"

    def filter(self, state, pod, node):
        return unschedulable("the node is not marked")


@pytest.mark.parametrize(
    ("resource", "name", "patch", "subresource"),
    [
        ("nodes", "a", {"status": {"nodeInfo": {"kernelVersion": "marked"}}}, "status"),
        ("pods", "bound", {"metadata": {"annotations": {"note": "marked"}}}, ""),
        ("pods", "bound", {"status": {"reason": "marked"}}, "status"),
    ],
)
async def test_a_third_party_plugin_sees_changes_that_no_built_in_plugin_reads(
    api, client, run, eventually, resource: str, name: str, patch: Object, subresource: str
):
    await add_node(client, "a")
    await client.create("pods", pod_with_cpu("bound", nodeName="a"))
    scheduler = run(AvoidsMarkedNodes(), RejectsAllPods())
    await client.create("pods", pod_with_cpu("first"))
    await eventually(lambda: "the node is not marked" in unscheduled_because(api, "first"))

    namespace = "default" if resource == "pods" else ""
    await client.patch(resource, name, patch, namespace=namespace, subresource=subresource)
    await eventually(lambda: not AvoidsMarkedNodes().filter({}, None, scheduler.cache.nodes["a"]).ok)
    await client.create("pods", pod_with_cpu("second"))
    await eventually(lambda: unscheduled_because(api, "second"))
    assert "the node is marked" in unscheduled_because(api, "second")


def test_a_simulation_explains_a_decision_with_the_scores_that_made_it():
    class Countdown:
        name = "Countdown"
        remaining = [100, 0]

        def score(self, state, pod, node):
            return self.remaining.pop()

    [placement] = simulate(make_nodes(2), [make_pod("web")], SchedulerConfig(plugins=[Countdown]))
    assert placement.why == "without Countdown, n0 would have been as good"
