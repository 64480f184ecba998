"""Replays a recording on our scheduling cycle. After each pod, the cluster follows kube-scheduler's decision.

This is the only module of the comparison that uses the scheduler's internals. `Simulation` could not follow another
scheduler's choices, and a new one for each pod would never use the results that the scheduler has cached.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any, NamedTuple

from apiserver.client import Object
from apiserver.features import find_features, using_features
from apiserver.scheduler import CycleState, PodInfo, parse_config
from apiserver.scheduler.api_calls.evictions import select_evicted
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cache.pod_info import nomination_of
from apiserver.scheduler.cycle.cycle import SchedulingCycle
from apiserver.scheduler.profile_builder import build_profiles
from tests.apiserver.differential.scheduler.decisions import Decision, compare
from tests.apiserver.differential.versions import compared_version
from tests.apiserver.scheduler.informers import fill_informers


class Difference(NamedTuple):
    scenario: str
    pod: str
    fields: list[str]

    def __str__(self) -> str:
        return "\n  ".join([f"scenario {self.scenario}, pod {self.pod}:", *self.fields])


def replay(recording: list[Any]) -> list[Difference]:
    """Returns the pods of one scenario for which our decision differs from the recorded one."""
    with using_features(find_features(compared_version())):
        return list(_replay(*recording))


def _replay(name: str, configuration: Object, objects: list[Object], events: list[Any]) -> Iterator[Difference]:
    cache = Cache()
    profiles = build_profiles(parse_config(configuration, version=compared_version()), None)
    cycles = {}
    for profile_name, profile in profiles.items():
        fill_informers(profile, objects)
        cycles[profile_name] = SchedulingCycle(profile, cache, Random(name).randrange)
    for obj in objects:
        _set(cache, obj)

    for verb, obj, *recorded in events:
        if verb == "delete":
            key = PodInfo(obj).key
            cache.clear_nomination(key)
            cache.remove_pod(key)
            continue
        _set(cache, obj)
        if verb == "set":
            continue
        pod, real = PodInfo(obj), Decision(**recorded[0])
        ours, state = _decide(cycles[pod.scheduler_name], pod)
        if fields := compare(real, ours):
            yield Difference(name, pod.name, fields)
        if real.node:
            cache.assume(pod, real.node)
            for _, reserve in profiles[pod.scheduler_name].points["reserve"]:
                reserve(state, pod, real.node)


def _set(cache: Cache, obj: Object) -> None:
    """Updates the cache as the scheduler's event handlers do."""
    if obj["kind"] == "Node":
        cache.set_node(obj)
    elif obj["kind"] == "Pod":
        pod = PodInfo(obj)
        if pod.node_name:
            if not cache.refresh(pod.key, obj):
                cache.set_pod(pod)
        elif nominated := obj["status"].get("nominatedNodeName"):
            cache.nominate(pod, nominated)
        else:
            cache.clear_nomination(pod.key)


def _decide(cycle: SchedulingCycle, pod: PodInfo) -> tuple[Decision, CycleState]:
    result = cycle.schedule_pod(pod)
    if result.node_name is None:
        nomination = result.nomination
        candidates = {}
        for candidate in nomination.candidates:
            candidates[candidate.node_name] = sorted(victim.name for victim in candidate.victims)
        decision = Decision(
            message=result.reason,
            nominated=nomination_of(pod.pod) if nomination.node_name is None else nomination.node_name,
            victims=sorted(victim.name for victim in select_evicted(nomination.victims)),
            candidates=candidates,
        )
        return decision, result.state
    feasible = [node.name for node in cycle.feasible(pod)]
    if len(feasible) == 1 or pod.pod["status"].get("nominatedNodeName") in feasible:
        return Decision(result.node_name), result.state
    scores = {node_name: cycle.explain(pod, node_name)[node_name] for node_name in feasible}
    return Decision(result.node_name, scores), result.state
