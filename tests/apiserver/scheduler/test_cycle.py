"""The scheduling cycle, faulty plugins, profiles and configuration files."""

from __future__ import annotations

import pytest

from apiserver.scheduler import (
    SUCCESS,
    PluginError,
    PodInfo,
    SchedulerConfig,
    WeightedPlugin,
    parse_config,
    unschedulable,
)
from apiserver.scheduler.cache.cache import MIN_CHANGES, Cache
from apiserver.scheduler.cycle.cycle import ScheduleResult, SchedulingCycle
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.profile_builder import build_profiles
from apiserver.scheduler.runtime.profile import SchedulingProfile
from tests.apiserver.scheduler.configurations import HEADER
from tests.helpers import builders
from tests.helpers.call_counter import CountedCalls

pytestmark = pytest.mark.usefixtures("default_version")


def make_cache(*names: str, **specs: dict) -> Cache:
    cache = Cache()
    for name in names:
        status = {"allocatable": {"cpu": "1", "memory": "1Gi", "pods": "10"}}
        cache.set_node({"metadata": {"name": name, "labels": {}}, "spec": specs.get(name, {}), "status": status})
    return cache


def pod_info(cpu: str = "100m") -> PodInfo:
    return PodInfo(builders.pod(namespace="d", metadata={"uid": "u"}, containers=builders.requesting(cpu=cpu)))


def default_profile() -> SchedulingProfile:
    return SchedulingProfile(default_plugins(None))


def schedule(profile: SchedulingProfile, pod: PodInfo, cache: Cache, choice: int = 0) -> ScheduleResult:
    """Runs one scheduling cycle. `choice` replaces the random number that breaks ties."""
    return SchedulingCycle(profile, cache, lambda count: choice % count).schedule_pod(pod)


def test_the_message_counts_nodes_by_reason_like_kube_scheduler():
    cache = make_cache("a", "b", "c", a={"unschedulable": True}, b={"taints": [{"key": "k", "effect": "NoSchedule"}]})
    decision = schedule(default_profile(), pod_info("2"), cache)
    assert decision.node_name is None
    assert decision.reason == (
        "0/3 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s), 1 node(s) were unschedulable. "
        "preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling."
    )
    assert decision.rejected_by == ("NodeUnschedulable", "TaintToleration", "NodeResourcesFit")


def test_without_nodes_the_message_says_so():
    decision = schedule(default_profile(), pod_info(), Cache())
    assert decision.reason == "no nodes available to schedule pods"


def test_ties_are_broken_at_random():
    cache = make_cache("a", "b", "c")
    chosen = {schedule(default_profile(), pod_info(), cache, choice).node_name for choice in range(3)}
    assert chosen == {"a", "b", "c"}


def with_plugin(plugin: object) -> SchedulingProfile:
    return SchedulingProfile([*default_plugins(None), WeightedPlugin(plugin)])


class Raising:
    name = "Raising"

    def filter(self, state, pod, node):
        raise RuntimeError("boom")


class NoStatus:
    name = "NoStatus"

    def filter(self, state, pod, node):
        return None


class Unhashable:
    name = "Unhashable"

    def sign(self, pod):
        return []

    def filter(self, state, pod, node):
        return SUCCESS


class HighScore:
    name = "HighScore"

    def score(self, state, pod, node):
        return 1000


@pytest.mark.parametrize(
    ("plugin", "message"),
    [
        (Raising(), "plugin Raising: RuntimeError: boom"),
        (NoStatus(), "plugin NoStatus: filter returned None, which is not a Status"),
        (Unhashable(), "plugin Unhashable: TypeError: unhashable type: 'list'"),
        (HighScore(), "plugin HighScore: score 1000 of node a is not between 0 and 100"),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_a_faulty_plugin_fails_the_decision(plugin: object, message: str):
    decision = schedule(with_plugin(plugin), pod_info(), make_cache("a", "b"))
    assert decision.failed
    assert decision.reason.startswith(message)


class RejectsAll:
    name = "RejectsAll"
    events = ("Node/Update",)

    def filter(self, state, pod, node):
        return unschedulable("node(s) were rejected")


def test_a_plugin_names_the_events_after_which_to_retry():
    profile = with_plugin(RejectsAll())
    decision = schedule(profile, pod_info(), make_cache("a"))
    assert decision.reason.startswith("0/1 nodes are available: 1 node(s) were rejected.")
    assert profile.events_of(decision.rejected_by) == ["Node/Update"]


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ("json:", "expected"),
        ("no.such.module:Thing", "No module named"),
        ("json:Nothing", "has no Nothing"),
        ("json:JSONDecoder", "is not a scheduler plugin"),
        ("json:JSONDecoder=x", "not a whole number"),
    ],
)
def test_errors_explain_why_a_plugin_cannot_be_loaded(spec: str, message: str):
    with pytest.raises(PluginError, match=message):
        build_profiles(SchedulerConfig(plugins=[spec]), None)


def test_built_in_plugins_accept_the_arguments_of_kube_scheduler():
    def build(**args: object) -> SchedulingProfile:
        given = {
            **HEADER,
            "profiles": [{"pluginConfig": [{"name": "NodeResourcesFit", "args": args}]}],
        }
        return build_profiles(parse_config(given), None)["default-scheduler"]

    cache = make_cache("a", "b")
    cache.assume(pod_info("500m"), "b")
    later = PodInfo({**pod_info().pod, "metadata": {"namespace": "d", "name": "later", "uid": "later"}})
    assert schedule(build(), later, cache).node_name == "a"
    assert (
        schedule(build(kind="NodeResourcesFitArgs", scoringStrategy={"type": "MostAllocated"}), later, cache).node_name
        == "b"
    )
    with pytest.raises(
        PluginError, match=r"pluginConfig of NodeResourcesFit: scoringStrategy.type: Unsupported value: .Odd"
    ):
        build(scoringStrategy={"type": "Odd"})
    with pytest.raises(PluginError, match='args for plugin NodeResourcesFit: .* unknown field "shape"'):
        build(shape=1)


def test_a_plugin_can_be_disabled_for_one_extension_point():
    def build(point: str, **lists: object) -> SchedulingProfile:
        given = {**HEADER, "profiles": [{"plugins": {point: lists}}], "parallelism": 16}
        return build_profiles(parse_config(given), None)["default-scheduler"]

    cache = make_cache("a", "b", a={"taints": [{"key": "k", "effect": "NoSchedule"}]})
    assert schedule(build("filter"), pod_info(), cache).node_name == "b"
    lenient = build("filter", disabled=[{"name": "TaintToleration"}])
    assert {schedule(lenient, pod_info(), cache, choice).node_name for choice in range(2)} == {"a", "b"}
    assert build("score", enabled=[{"name": "ImageLocality", "weight": 9}]).weights["ImageLocality"] == 9


def test_an_unknown_plugin_is_rejected():
    with pytest.raises(PluginError, match="plugin Nonsense is unknown"):
        build_profiles(SchedulerConfig(plugins=["Nonsense=3"]), None)


def test_nodes_are_compared_with_very_many_rules_in_steps_while_the_cluster_changes():
    names = [f"n{number}" for number in range(30)]
    cache = make_cache(*names)
    terms = [{"matchExpressions": [{"key": f"k{number}", "operator": "Exists"}]} for number in range(2000)]
    terms.append({"matchExpressions": [{"key": "k", "operator": "DoesNotExist"}]})
    needed = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
    pod = PodInfo({"metadata": {"name": "q", "uid": "q"}, "spec": {**pod_info().spec, "affinity": needed}})
    decider = SchedulingCycle(default_profile(), cache, lambda count: 0)
    assert decider.find_step(pod_info()) == 0, "an ordinary pod needs no steps"
    steps = decider.prepare(pod, decider.find_step(pod))
    for _ in range(15):
        next(steps)
    cache.assume(pod_info("1"), "n0")
    cache.remove_node("n1")
    cache.set_node({**cache.nodes["n2"].node, "metadata": {"name": "new"}})
    assert list(steps)
    with CountedCalls("apiserver.objects.semantics") as calls:
        assert {node.name for node in decider.feasible(pod)} == {*names[2:], "new"}
    assert calls.names.count("node_matches") <= 3, "the decision does not use what was found in the steps"


def test_pods_of_two_deployments_with_equal_templates_share_the_results_of_plugins():
    asked = []

    class Recording:
        name = "Recording"

        def sign(self, pod):
            return None

        def filter(self, state, pod, node):
            asked.append(node.name)
            return SUCCESS

    cache = make_cache("a", "b", "c")
    decider = SchedulingCycle(with_plugin(Recording()), cache, lambda count: 0)
    for number, owner in enumerate(["one", "two", "one", "two"]):
        pod = pod_info().pod
        reference = {"kind": "ReplicaSet", "uid": owner, "controller": True}
        metadata = {**pod["metadata"], "name": f"p{number}", "ownerReferences": [reference]}
        info = PodInfo({**pod, "metadata": metadata})
        cache.assume(info, decider.schedule_pod(info).node_name)
    assert len(asked) == 3 + 3, "each node is asked about once, and again after each change"


def test_the_first_pod_of_a_deployment_does_not_scan_every_node():
    cache = make_cache(*[f"n{number}" for number in range(200)])
    decider = SchedulingCycle(default_profile(), cache, lambda count: 0)
    calls = []
    for owner in ("one", "two"):
        reference = {"kind": "ReplicaSet", "uid": owner, "controller": True}
        metadata = {"namespace": "d", "name": owner, "uid": owner, "ownerReferences": [reference]}
        info = PodInfo({**pod_info().pod, "metadata": metadata})
        with CountedCalls("apiserver.scheduler.plugins") as counted:
            cache.assume(info, decider.schedule_pod(info).node_name)
        calls.append(len(counted.names))
    assert calls[0] > 200 > calls[1]


def test_the_cached_results_of_a_deployment_are_dropped_when_outdated():
    cache = make_cache(*"abcdefghij")
    decider = SchedulingCycle(default_profile(), cache, lambda count: 0)
    for number in range(100):
        reference = {"kind": "ReplicaSet", "uid": f"owner-{number}", "controller": True}
        metadata = {"namespace": "d", "name": f"p{number}", "uid": f"{number}", "ownerReferences": [reference]}
        info = PodInfo({"metadata": metadata, "spec": {"containers": []}})
        cache.assume(info, decider.schedule_pod(info).node_name)
    assert max(len(plugin.results) for plugin in decider._plugins.cached) <= 2 * MIN_CHANGES + 1


def test_a_pod_whose_affinity_names_a_node_is_tried_only_there():
    cache = make_cache("a", "b", "c", c={"unschedulable": True})

    def pod_for(name: str) -> PodInfo:
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
        spec = {"containers": [], "affinity": {"nodeAffinity": required}}
        return PodInfo({"metadata": {"namespace": "d", "name": "p", "uid": "u"}, "spec": spec})

    decision = schedule(default_profile(), pod_for("b"), cache)
    assert decision.node_name == "b"
    decision = schedule(default_profile(), pod_for("c"), cache)
    assert decision.reason.startswith(
        "0/3 nodes are available: 1 node(s) were unschedulable, 2 node(s) didn't satisfy plugin(s) [NodeAffinity]."
    )
    decision = schedule(default_profile(), pod_for("gone"), cache)
    assert decision.reason.startswith("0/3 nodes are available: 3 node(s) didn't satisfy plugin(s) [NodeAffinity].")


def test_affinity_is_counted_anew_when_a_namespace_arrives_after_its_pods():
    cache, profile = Cache(), default_profile()
    cache.set_node(builders.node("a", metadata={"labels": {"host": "a"}}, status={"allocatable": {"pods": "10"}}))
    other = PodInfo(builders.pod("other", namespace="new", nodeName="a"))
    cache.set_pod(other)
    term = {"topologyKey": "host", "labelSelector": {}, "namespaceSelector": {"matchLabels": {"team": "a"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    pod = PodInfo(builders.pod("p", affinity=affinity))
    cycle = SchedulingCycle(profile, cache, lambda count: 0)
    assert cycle.schedule_pod(pod).node_name == "a"

    (plugin,) = [plugin for plugin, _ in profile.plugins if plugin.name == "InterPodAffinity"]
    plugin.set_namespace({"metadata": {"name": "new", "labels": {"team": "a"}}})
    assert cycle.schedule_pod(pod).node_name is None
    cache.remove_pod(other.key)
    assert cycle.schedule_pod(pod).node_name == "a"
