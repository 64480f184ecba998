"""Places pods on nodes without a cluster: makes the same decisions as the scheduler, and explains them.

    for placement in simulate(nodes, pods):
        print(placement.pod, placement.node, placement.why)

Pods are placed in the order of their priority, as by the scheduler. Victims of preemption are removed at once, and placed again
after all other pods.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from copy import deepcopy
from random import Random
from typing import Any, NamedTuple

from apiserver.objects.placement import default_requests
from apiserver.scheduler.cache import Cache
from apiserver.scheduler.config import SchedulerConfig, build_profiles
from apiserver.scheduler.cycle import Decider
from apiserver.scheduler.given_claims import GivenClaims, explain_devices, make_claims, show_objects
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.plugin_calls import call_plugin
from apiserver.scheduler.plugins import DynamicResources
from apiserver.scheduler.pod_info import PodInfo

Object = dict[str, Any]


class Placement(NamedTuple):
    """pod: namespace/name. node: "" if none fits. scores: of the chosen node and the next best ones, by node and plugin.

    devices: those allocated to the claims of the pod, as "pool/device".
    """

    pod: str
    node: str
    why: str
    scores: dict[str, dict[str, int]]
    devices: tuple[str, ...] = ()


class Simulation:
    """Pods that are placed by `run`.

    nodes, pods  objects as `kubectl get -o yaml` prints them
    others       further objects that plugins use, such as claims and their volumes, disruption budgets, or namespaces; if there
                 are no claims for volumes among them, the volumes of pods are ignored; without ResourceSlices, so are devices
    again        also places pods that have a node, except those of DaemonSets

    Raises PluginError for an invalid configuration.
    """

    def __init__(
        self,
        nodes: Iterable[Object],
        pods: Iterable[Object],
        config: SchedulerConfig | None = None,
        *,
        others: Collection[Object] = (),
        again: bool = False,
    ) -> None:
        config = config or SchedulerConfig()
        self._cache = Cache()
        dice = Random(config.seed)
        profiles = build_profiles(config, None)
        self._deciders = {name: Decider(profile, self._cache, dice.randrange) for name, profile in profiles.items()}
        nodes = list(nodes)
        complete, claims = make_claims([_complete(pod, number) for number, pod in enumerate(pods)], others)
        shown = [*({**node, "kind": "Node"} for node in nodes), *others, *claims]
        self._profiles = profiles
        self._claims = [GivenClaims(show_objects(profile, shown)) for profile in profiles.values()][0]
        for node in nodes:
            self._cache.set_node(node)
        infos = [PodInfo(pod) for pod in complete]
        infos = [info for info in infos if not info.is_finished]
        if not any(each.get("kind") == "PersistentVolumeClaim" for each in others):
            for info in infos:
                info.claims = ()
        staying = [info for info in infos if info.node_name and not (again and info.owner_kind != "DaemonSet")]
        for info in staying:
            self._cache.set_pod(info)
        stays = {info.key for info in staying}
        free = [info.without_node() for info in infos if info.key not in stays]
        for info in free if again else ():
            self._claims.free(info)
        self._waiting = deque(sorted(free, key=lambda info: -info.priority))

    @property
    def nodes(self) -> list[NodeInfo]:
        """The nodes with their present pods."""
        return list(self._cache.nodes.values())

    def run(self) -> list[Placement]:
        """Places all pods. A pod that was preempted has two placements."""
        placements = []
        while self._waiting:
            placements.append(self._place(self._waiting.popleft()))
        return placements

    def _place(self, pod: PodInfo) -> Placement:
        decider = self._deciders.get(pod.scheduler_name)
        if decider is None:
            return Placement(pod.name, "", f"no profile is called {pod.scheduler_name}", {})
        if pod.gates:
            return Placement(pod.name, "", "waits for its scheduling gates", {})
        decision = decider.decide(pod)
        why = decision.reason
        if decision.nomination.victims:
            victims = decision.nomination.victims
            for victim in victims:
                self._cache.remove_pod(victim.key)
                self._claims.free(victim)
                self._waiting.append(victim.without_node())
            decision = decider.decide(pod)
            why = f"preempted {', '.join(victim.name for victim in victims)}"
        if decision.node_name is None:
            if DynamicResources.name in decision.rejected_by:
                why = "\n".join([why, *explain_devices(decision.state, self.nodes)])
            return Placement(pod.name, "", why, {})
        scores = decider.explain(pod, decision.node_name)
        chosen = scores.pop(decision.node_name)
        self._cache.assume(pod, decision.node_name)
        for name, method in self._profiles[pod.scheduler_name].points["reserve"]:
            call_plugin(name, method, decision.state, pod, decision.node_name)
        devices = tuple(self._claims.bind(decision.state, pod))
        all_scores = {decision.node_name: chosen, **scores}
        return Placement(pod.name, decision.node_name, why or _compare(chosen, scores), all_scores, devices)


def simulate(nodes: Iterable[Object], pods: Iterable[Object], config: SchedulerConfig | None = None) -> list[Placement]:
    """Places the pods that have no node."""
    return Simulation(nodes, pods, config).run()


def _compare(chosen: dict[str, int], others: dict[str, dict[str, int]]) -> str:
    """Describes why the chosen node is better than the next best one."""
    if not others:
        return "the only node that fits"
    name, next_best = next(iter(others.items()))
    differences = {plugin: score - next_best.get(plugin, 0) for plugin, score in chosen.items()}
    if not sum(differences.values()):
        return f"as good as {name}"
    parts = [f"{plugin} {change:+}" for plugin, change in sorted(differences.items(), key=lambda i: -i[1]) if change]
    return f"better than {name}: {', '.join(parts)}"


def _complete(pod: Object, number: int) -> Object:
    """Adds what the server would set: namespace, uid, name, and the requests of containers with limits."""
    metadata = {"namespace": "default", "uid": f"pod-{number}", **pod["metadata"]}
    metadata.setdefault("name", metadata.get("generateName", "pod-") + str(number))
    complete = deepcopy({**pod, "metadata": metadata, "spec": pod.get("spec") or {}})
    for container in [*(complete["spec"].get("initContainers") or ()), *(complete["spec"].get("containers") or ())]:
        default_requests(container)
    return complete
