"""Offline scheduling simulation: makes the scheduler's decisions without a cluster, and explains them.

    for placement in simulate(nodes, pods):
        print(placement.pod, placement.node, placement.why)

It runs the scheduler itself (simulated_scheduler.py) on a virtual clock, with all pods pending at the start. Victims of
preemption are removed at once, and become pending again when the scheduler is idle.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Collection, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from copy import deepcopy
from typing import Any, Literal, cast

from apiserver.client import resource_name
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects import api
from apiserver.objects.meta import Object, format_time
from apiserver.objects.semantics.resources import default_requests, resource_list_of
from apiserver.objects.semantics.volumes import pvc_name_of
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.config.config import SchedulerConfig
from apiserver.scheduler.placement import Placement
from apiserver.scheduler.plugins import DynamicResources
from apiserver.scheduler.plugins.default_preemption import is_terminating_victim
from apiserver.scheduler.runtime.plugin_calls import PluginFailure
from apiserver.scheduler.runtime.profile import PluginError
from apiserver.scheduler.simulation.offline import ResourceKey, find_resources
from apiserver.scheduler.simulation.simulated_claims import explain_devices, free_claims, generate_claims
from apiserver.scheduler.simulation.simulated_scheduler import Outcome, SimulatedScheduler, make_pending
from kvcluster.support.concurrency.tasks import race
from kvcluster.virtual_time.virtual_clock import VirtualClock

STEP_S = 10.0
"""The virtual seconds after which a simulation checks whether it is over. It is the default maximum backoff."""
MAX_WAIT_S = 86_400.0
"""A longer timeout of a Permit plugin counts as no timeout, because a plugin's timers run throughout the wait."""


class Simulation:
    """Schedules pods offline. Use it instead of `simulate` if plugins need other objects, or to reschedule bound pods.

    Args:
        nodes: The Node objects, as `kubectl get -o yaml` prints them.
        pods: The Pod objects, both pending and bound.
        config: The profiles and plugins. Defaults to kube-scheduler's default profile.
        others: Other objects that plugins read, such as PVCs, PersistentVolumes, PodDisruptionBudgets or Namespaces.
            A custom resource needs its CRD among them.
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
        self._config = config or SchedulerConfig()
        self._features = find_features(version)
        self._clock = VirtualClock("manual")
        self._placements: list[Placement] | None = None
        self._others = list(zip(find_resources(others), others, strict=True))
        self._names: dict[str, str] = {}
        """The given name of each pod that needs another one here, because an earlier pod has that name."""
        with using_features(self._features):
            self._load(nodes, pods, others, reschedule, version)

    def _load(
        self,
        nodes: Iterable[api.Node | Object],
        pods: Iterable[api.Pod | Object],
        others: Collection[Object],
        reschedule: bool,
        version: str,
    ) -> None:
        # A user's dicts get their types here.
        given_nodes, given_pods = cast(list[api.Node], list(nodes)), cast(Iterable[api.Pod], pods)
        created = format_time(self._clock.now_s())
        defaulted = [_with_defaults(pod, number, created) for number, pod in enumerate(given_pods)]
        self._rename_duplicates(defaulted)
        if not any(manifest.get("kind") == "PersistentVolumeClaim" for manifest in others):
            defaulted = list(map(_without_pvcs, defaulted))
        defaulted, claims = generate_claims(defaulted, others)

        # The pods are parsed here, so that an invalid one raises an error. An informer would only log it.
        loaded_pods, staying, leaving = [], [], []
        self._to_place: dict[PodKey, PodInfo] = {}
        for pod in defaulted:
            info = PodInfo(pod)
            if is_terminating_victim(info):  # pods never finish here, so its preemptor would wait forever
                leaving.append(info)
                continue
            is_active = not info.is_finished and not info.is_terminating
            if info.node_name and reschedule and is_active and info.owner_kind != "DaemonSet":
                leaving.append(info)
                pod = make_pending(pod)
            elif info.node_name:
                staying.append(info)
            if is_active:
                self._to_place[info.key] = info
            loaded_pods.append(pod)

        objects: dict[ResourceKey, list[Any]] = {
            resource_name(api.NODES): given_nodes,
            resource_name(api.PODS): loaded_pods,
            resource_name(api.RESOURCE_CLAIMS): list(claims),
        }
        for resource, manifest in self._others:
            if resource and resource not in (resource_name(api.NODES), resource_name(api.PODS)):
                objects.setdefault(resource, []).append(manifest)
        self._scheduler = SimulatedScheduler(self._config, self._clock, version, objects)
        for info in leaving:
            free_claims(self._scheduler.informers, info)
        for node in given_nodes:
            self._scheduler.cache.set_node(node)
        for info in staying:
            self._scheduler.cache.set_pod(info)

    def _rename_duplicates(self, pods: list[api.Pod]) -> None:
        """Lets a caller pass one manifest many times. The pods' metadata is our own copy."""
        uses: Counter[str] = Counter()
        for pod in pods:
            metadata = pod["metadata"]
            name = f"{metadata['namespace']}/{metadata['name']}"
            uses[name] += 1
            if uses[name] > 1:
                metadata["name"] += f"~{uses[name]}"
                metadata["uid"] += f"~{uses[name]}"
                self._names[f"{metadata['namespace']}/{metadata['name']}"] = name

    @property
    def nodes(self) -> list[NodeInfo]:
        """The nodes with their current pods."""
        return list(self._scheduler.cache.nodes.values())

    @property
    def ignored(self) -> list[Object]:
        """The objects among `others` that no plugin reads, such as ConfigMaps and Deployments. It runs the simulation."""
        self.run()
        return [
            manifest
            for resource, manifest in self._others
            if not self._scheduler.informers.is_read(resource) and manifest.get("kind") != "ResourceClaimTemplate"
        ]

    def run(self) -> list[Placement]:
        """Schedules all pending pods, and returns their placements in order. A preempted pod is scheduled again.

        It blocks, also inside a running event loop. A second call returns the same placements.

        Raises:
            PluginError: The method `start` of a plugin has failed.
        """
        if self._placements is None:
            try:
                asyncio.get_running_loop()
            except RuntimeError:
                has_loop = False
            else:
                has_loop = True
            if has_loop:  # a thread can run only one
                self._placements = self._run_in_own_thread()
            else:
                self._placements = self._run_in_own_loop(Future())
        return list(self._placements)

    def _run_in_own_thread(self) -> list[Placement]:
        abandoned: Future[None] = Future()
        with ThreadPoolExecutor(1, "simulation") as pool:
            try:
                return pool.submit(copy_context().run, self._run_in_own_loop, abandoned).result()
            except KeyboardInterrupt:  # only the caller's thread gets it, and the pool would wait for the whole run
                abandoned.set_result(None)
                raise

    def _run_in_own_loop(self, abandoned: Future[None]) -> list[Placement]:
        async def simulate() -> list[Placement]:
            task = asyncio.current_task()
            assert task is not None
            abandoned.add_done_callback(lambda _: _cancel_from_another_thread(task))
            try:
                placements = await race(self._scheduler.run(), self._drive(), expected=(Exception,))
            except PluginFailure as failure:  # only that of `start` ends the scheduler
                raise PluginError(str(failure)) from failure
            assert placements is not None, "the scheduler runs until it is cancelled"
            return placements

        with using_features(self._features), asyncio.Runner(loop_factory=self._clock.new_event_loop) as runner:
            return runner.run(simulate())

    async def _drive(self) -> list[Placement]:
        """Lets the virtual time pass until no further pod can be expected to get a node."""
        scheduler, clock = self._scheduler, self._clock
        await scheduler.is_watching.wait()
        progress, progress_s = scheduler.progress, clock.monotonic_s()
        while True:
            await clock.advance(0, stall_timeout_s=math.inf)
            if scheduler.recreate_victims():
                continue
            if scheduler.progress != progress:
                progress, progress_s = scheduler.progress, clock.monotonic_s()
            is_quiet = clock.monotonic_s() - progress_s >= self._find_patience_s()
            if not len(scheduler.queue) or (is_quiet and not scheduler.calls_in_progress):
                return self._list_placements()
            await clock.advance(STEP_S, stall_timeout_s=math.inf)

    def _find_patience_s(self) -> float:
        """Returns for how long after the last binding or eviction a pending pod may still get a node."""
        scheduler, config = self._scheduler, self._config
        if not any(profile.may_depend_on_time for profile in scheduler.profiles.values()):
            return 2 * config.max_backoff_s if scheduler.queue.counts()["backoff"] else 0.0
        # A plugin may depend on the time. So each pod gets its retry without an event, and each wait in `permit` can end.
        retry_s = config.max_unschedulable_s + 2 * config.max_backoff_s
        return min(retry_s + 2 * scheduler.longest_wait_s, MAX_WAIT_S)

    def _list_placements(self) -> list[Placement]:
        scheduler = self._scheduler
        for key in self._to_place:  # such as the pods that never entered the queue
            pod = scheduler.informers.find(api.PODS, key.namespace, key.name)
            if pod is not None and not pod["spec"].get("nodeName"):
                scheduler.find_outcome(key)
        return [self._build_placement(outcome) for outcome in scheduler.outcomes]

    def _name(self, key: PodKey) -> str:
        name = f"{key.namespace}/{key.name}"
        return self._names.get(name, name)

    def _build_placement(self, outcome: Outcome) -> Placement:
        if not outcome.node_name:
            return Placement(self._name(outcome.key), "", self._explain_pending(outcome), {})
        why = f"preempted {', '.join(map(self._name, outcome.victims))}" if outcome.victims else outcome.why
        return Placement(self._name(outcome.key), outcome.node_name, why, outcome.scores, outcome.devices)

    def _explain_pending(self, outcome: Outcome) -> str:
        scheduler, pod = self._scheduler, self._to_place[outcome.key]
        if pod.scheduler_name not in scheduler.profiles:
            return f"no profile is named {pod.scheduler_name}"
        queued = scheduler.queue.find(outcome.key)
        if queued is not None and queued.gated_by[0]:
            if queued.gated_by[0] == "SchedulingGates":
                return "blocked by scheduling gates"
            return scheduler.explain_hold(outcome.key) or queued.gated_by[1]
        if scheduler.is_waiting(outcome.key):
            return f"still waiting for a permit of {', '.join(outcome.waits_for)}"
        rejection = outcome.rejection
        if rejection is None:
            return "the simulation ended before its first attempt"
        if DynamicResources.name in rejection.rejected_by:
            return "\n".join([rejection.reason, *explain_devices(rejection.state, self.nodes)])
        return rejection.reason


def simulate(
    nodes: Iterable[api.Node | Object],
    pods: Iterable[api.Pod | Object],
    config: SchedulerConfig | None = None,
    *,
    version: str = DEFAULT_VERSION,
) -> list[Placement]:
    """Schedules pods offline, with the decisions of the real scheduler. Use it to test a plugin or plan capacity.

    Pods never finish, and backoffs and timeouts take no real time. It contacts extenders, but calls no `pre_bind`, `bind` or
    `post_bind` of a plugin, and no `bind` of an extender.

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


def _cancel_from_another_thread(task: asyncio.Task[Any]) -> None:
    with suppress(RuntimeError):  # the simulation has ended meanwhile, and closed its loop
        task.get_loop().call_soon_threadsafe(task.cancel)


def _without_pvcs(pod: api.Pod) -> api.Pod:
    if not pod["spec"].get("volumes"):
        return pod
    volumes = [volume for volume in pod["spec"]["volumes"] if not pvc_name_of(volume, pod["metadata"]["name"])]
    return {**pod, "spec": {**pod["spec"], "volumes": volumes}}


def _with_defaults(pod: api.Pod, number: int, created: str) -> api.Pod:
    """Applies the server's defaults: namespace, UID, name, time of creation, and the requests of containers with limits."""
    metadata: api.ObjectMeta = {"namespace": "default", "uid": f"pod-{number}", **pod["metadata"]}
    metadata["creationTimestamp"] = metadata.get("creationTimestamp") or created  # kubectl's dry run prints null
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
