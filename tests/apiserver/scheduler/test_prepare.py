"""Plugins with `prepare`: which nodes they get, and when their filters run."""

from __future__ import annotations

import pytest

from apiserver.scheduler import SUCCESS, PodInfo, ProfileConfig, SchedulerConfig, unschedulable
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cycle.cycle import SchedulingCycle
from apiserver.scheduler.profile_builder import build_profiles
from tests.apiserver.scheduler.conftest import add_node, node_of, pod_with_cpu
from tests.helpers import builders


class Vetoes:
    """Rejects the nodes that `prepare` has seen, except the allowed ones."""

    def __init__(self, name: str = "Vetoes", allowed: tuple[str, ...] = ()) -> None:
        self.name = name
        self.allowed = allowed
        self.seen: set[str] = set()

    async def prepare(self, pod, nodes):
        self.seen = {node.name for node in nodes}
        return SUCCESS

    def filter(self, state, pod, node):
        return unschedulable("vetoed") if node.name in self.seen and node.name not in self.allowed else SUCCESS


class SignedVetoes(Vetoes):
    def sign(self, pod):
        return None


def make_cycle(plugin, nodes: int) -> tuple[SchedulingCycle, Cache]:
    cache = Cache()
    for number in range(nodes):
        cache.set_node(builders.node(f"n{number}", status={"allocatable": {"cpu": "1", "pods": "10"}}))
    config = SchedulerConfig((ProfileConfig(percentage_of_nodes_to_score=10),), plugins=[plugin])
    (profile,) = build_profiles(config, None).values()
    return SchedulingCycle(profile, cache, lambda count: 0), cache


@pytest.mark.usefixtures("default_version")
@pytest.mark.parametrize("plugin_class", [Vetoes, SignedVetoes])
async def test_a_rejected_sample_is_not_extended_and_preemption_skips_the_other_nodes(plugin_class):
    plugin = plugin_class()
    cycle, cache = make_cycle(plugin, 150)
    cache.set_pod(PodInfo(pod_with_cpu("low", nodeName="n149", priority=-1)))
    pod = PodInfo(pod_with_cpu("p"))
    await plugin.prepare(pod, cycle.feasible(pod))
    result = cycle.schedule_pod(pod)
    assert (result.node_name, result.failed) == (None, False)
    assert result.reason.startswith("0/150 nodes are available: 100 vetoed.")
    assert "50 Preemption is not helpful for scheduling" in result.reason


@pytest.mark.usefixtures("default_version")
def test_the_filter_of_a_plugin_with_prepare_sees_nominated_pods():
    class OnlyEmpty(Vetoes):
        def filter(self, state, pod, node):
            return unschedulable("not empty") if node.pods else SUCCESS

    cycle, cache = make_cycle(OnlyEmpty(), 1)
    cache.nominate(PodInfo(pod_with_cpu("nominated")), "n0")
    assert cycle.schedule_pod(PodInfo(pod_with_cpu("p"))).reason.startswith("0/1 nodes are available: 1 not empty.")


async def test_prepare_gets_the_nodes_that_earlier_plugins_have_accepted(api, client, run, eventually):
    for name in ("a", "b", "c"):
        await add_node(client, name)
    first, second = Vetoes("First", ("a", "b")), Vetoes("Second", ("b",))
    run(first, second)
    for name in ("p", "q"):
        await client.create("pods", pod_with_cpu(name))
    await eventually(lambda: node_of(api, "p") == node_of(api, "q") == "b")
    assert (first.seen, second.seen) == ({"a", "b", "c"}, {"a", "b"})
