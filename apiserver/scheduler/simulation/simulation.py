"""Offline scheduling simulation: makes the scheduler's decisions without a cluster, and explains them.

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
from typing import Literal, NamedTuple, cast

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Object
from apiserver.objects.placement.resources import default_requests, resource_list_of
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.config.config import SchedulerConfig
from apiserver.scheduler.cycle.cycle import SchedulingCycle
from apiserver.scheduler.plugins import DynamicResources
from apiserver.scheduler.profile_builder import build_profiles
from apiserver.scheduler.runtime.plugin_calls import call_plugin
from apiserver.scheduler.simulation.simulated_claims import (
    SimulatedClaims,
    explain_devices,
    fill_informers,
    find_unread,
    generate_claims,
)


class Placement(NamedTuple):
    """The simulated decision for one pod.

    Attributes:
        pod: The pod, as "namespace/name".
        node: The chosen node, or "" if the pod is unschedulable.
        why: A human-readable explanation.
        scores: The weighted scores of the chosen node and the runners-up, by node and plugin.
        devices: The devices allocated to the pod's ResourceClaims, as "pool/device".
    """

    pod: str
    node: str
    why: str
    scores: dict[str, dict[str, int]]
    devices: tuple[str, ...] = ()


class Simulation:
    """Schedules pods offline. Use it instead of `simulate` if plugins need other objects, or to reschedule bound pods.

    Args:
        nodes: The Node objects, as `kubectl get -o yaml` prints them.
        pods: The Pod objects, both pending and bound.
        config: The profiles and plugins. Defaults to kube-scheduler's default profile.
        others: Other objects that plugins read, such as PVCs, PersistentVolumes, PodDisruptionBudgets or Namespaces.
            Without PVCs, the pods' volumes are ignored. Without ResourceSlices, their devices are ignored.
        reschedule: Also reschedules bound pods, except those of DaemonSets.
        version: The Kubernetes version whose rules apply.

    Raises:
        PluginError: The configuration is invalid.

    Example:

        for placement in Simulation(nodes, pods, reschedule=True).run():
            print(placement.pod, placement.node or placement.why)
    """

    def __init__(
        self,
        nodes: Iterable[api.Node | Object],
        pods: Iterable[api.Pod | Object],
        config: SchedulerConfig | None = None,
        *,
        others: Collection[Object] = (),
        reschedule: bool = False,
        version: str = DEFAULT_VERSION,
    ) -> None:
        self._features = find_features(version)
        with using_features(self._features):
            self._load(nodes, pods, config or SchedulerConfig(), others, reschedule)

    def _load(
        self,
        nodes: Iterable[api.Node | Object],
        pods: Iterable[api.Pod | Object],
        config: SchedulerConfig,
        others: Collection[Object],
        reschedule: bool,
    ) -> None:
        self._cache = Cache(adds_topology_labels=self._features.enabled["PodTopologyLabelsAdmission"])
        rng = Random(config.seed)
        profiles = build_profiles(config, None)
        self._cycles = {
            name: SchedulingCycle(profile, self._cache, rng.randrange) for name, profile in profiles.items()
        }
        # A user's dicts get their types here.
        given_nodes, given_pods = cast(list[api.Node], list(nodes)), cast(Iterable[api.Pod], pods)
        defaulted, claims = generate_claims(
            [_with_defaults(pod, number) for number, pod in enumerate(given_pods)], others
        )
        objects: list[AnyObject] = [*({**node, "kind": "Node"} for node in given_nodes), *others, *claims]
        self._profiles = profiles
        informers = [fill_informers(profile, objects) for profile in profiles.values()]
        self._ignored = find_unread(others, informers)
        self._claims = SimulatedClaims(informers[0])
        for node in given_nodes:
            self._cache.set_node(node)
        infos = [PodInfo(pod) for pod in defaulted]
        infos = [info for info in infos if not info.is_finished]
        if not any(manifest.get("kind") == "PersistentVolumeClaim" for manifest in others):
            for info in infos:
                info.claims = ()
        staying = [info for info in infos if info.node_name and not (reschedule and info.owner_kind != "DaemonSet")]
        for info in staying:
            self._cache.set_pod(info)
        stays = {info.key for info in staying}
        free = [info.without_node() for info in infos if info.key not in stays]
        for info in free if reschedule else ():
            self._claims.free(info)
        self._waiting = deque(sorted(free, key=lambda info: -info.priority))

    @property
    def nodes(self) -> list[NodeInfo]:
        """The nodes with their current pods."""
        return list(self._cache.nodes.values())

    @property
    def ignored(self) -> list[Object]:
        """The objects among `others` that no plugin reads, such as ConfigMaps and Deployments."""
        return list(self._ignored)

    def run(self) -> list[Placement]:
        """Schedules all pending pods, and returns their placements in order. A preempted pod is scheduled again."""
        placements = []
        with using_features(self._features):
            while self._waiting:
                placements.append(self._place(self._waiting.popleft()))
        return placements

    def _place(self, pod: PodInfo) -> Placement:
        cycle = self._cycles.get(pod.scheduler_name)
        if cycle is None:
            return Placement(pod.name, "", f"no profile is named {pod.scheduler_name}", {})
        if pod.gates:
            return Placement(pod.name, "", "blocked by scheduling gates", {})
        decision = cycle.schedule_pod(pod)
        why = decision.reason
        if decision.nomination.victims:
            victims = decision.nomination.victims
            for victim in victims:
                self._cache.remove_pod(victim.key)
                self._claims.free(victim)
                self._waiting.append(victim.without_node())
            decision = cycle.schedule_pod(pod)
            why = f"preempted {', '.join(victim.name for victim in victims)}"
        if decision.node_name is None:
            if DynamicResources.name in decision.rejected_by:
                why = "\n".join([why, *explain_devices(decision.state, self.nodes)])
            return Placement(pod.name, "", why, {})
        scores = cycle.explain(pod, decision.node_name)
        chosen = scores.pop(decision.node_name)
        self._cache.assume(pod, decision.node_name)
        for name, method in self._profiles[pod.scheduler_name].points["reserve"]:
            call_plugin(name, method, decision.state, pod, decision.node_name)
        devices = tuple(self._claims.bind(decision.state, pod))
        all_scores = {decision.node_name: chosen, **scores}
        return Placement(pod.name, decision.node_name, why or _compare(chosen, scores), all_scores, devices)


def simulate(
    nodes: Iterable[api.Node | Object],
    pods: Iterable[api.Pod | Object],
    config: SchedulerConfig | None = None,
    *,
    version: str = DEFAULT_VERSION,
) -> list[Placement]:
    """Schedules pods offline, with the decisions of the real scheduler. Use it to test a plugin or plan capacity.

    Args:
        nodes: The Node objects.
        pods: The Pod objects. Bound pods stay on their nodes unless they are preempted.
        config: The profiles and plugins. Defaults to kube-scheduler's default profile.
        version: The Kubernetes version whose rules apply.

    Returns:
        The placements, in scheduling order.

    Raises:
        PluginError: The configuration is invalid.
    """
    return Simulation(nodes, pods, config, version=version).run()


def _compare(chosen: dict[str, int], others: dict[str, dict[str, int]]) -> str:
    """Describes why the chosen node is better than the next best one."""
    if not others:
        return "the only node that fits"
    name, next_best = next(iter(others.items()))
    differences = {plugin: score - next_best.get(plugin, 0) for plugin, score in chosen.items()}
    if not sum(differences.values()):
        return f"as good as {name}"
    largest_first = sorted(differences.items(), key=lambda difference: -difference[1])
    changes = [f"{plugin} {change:+}" for plugin, change in largest_first if change]
    return f"better than {name}: {', '.join(changes)}"


def _with_defaults(pod: api.Pod, number: int) -> api.Pod:
    """Applies the server's defaults: namespace, UID, name, and the requests of containers with limits."""
    metadata: api.ObjectMeta = {"namespace": "default", "uid": f"pod-{number}", **pod["metadata"]}
    metadata.setdefault("name", metadata.get("generateName", "pod-") + str(number))
    spec: api.PodSpec = {**(pod.get("spec") or {})}
    fields: tuple[Literal["initContainers", "containers"], ...] = ("initContainers", "containers")
    for field in fields:
        # Copying a pod takes as long as parsing it, so only containers that may get a default are copied.
        if any(resource_list_of(container, "limits") for container in spec.get(field) or ()):
            spec[field] = deepcopy(spec[field])
            for container in spec[field]:
                default_requests(container)
    return {**pod, "metadata": metadata, "spec": spec}
