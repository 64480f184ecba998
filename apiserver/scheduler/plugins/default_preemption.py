"""DefaultPreemption: preempts pods of lower priority for an unschedulable pod.

On each node where the pod would fit without such pods, as few of them as possible become victims. Pods that a
PodDisruptionBudget (PDB) protects are reprieved first, then those with a higher priority. The chosen node has, in this
order: the fewest PDB violations, the lowest priority of its most important victim, the lowest sum of priorities, the
fewest victims, and the latest start of the most important victims. scheduler.py deletes the victims. Until they are
gone, the pod is nominated for the node.

Upstream: pkg/scheduler/framework/plugins/defaultpreemption and pkg/scheduler/framework/preemption.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any

from apiserver.client import find_condition
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import label_selector_of
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.framework import Code, CycleState, Status, unschedulable
from apiserver.scheduler.handle import Handle
from apiserver.scheduler.node_to_status import Candidate, NodeToStatus, Nomination, fit_message

MIN_CANDIDATES, MIN_CANDIDATES_PERCENT = 100, 10
"""Upstream's minCandidateNodesAbsolute and minCandidateNodesPercentage. The search may miss better victims on other nodes."""
NO_VICTIMS = unschedulable("No preemption victims found for incoming pod")
NOT_HELPFUL = unschedulable("Preemption is not helpful for scheduling")


def _importance(pod: PodInfo) -> tuple[int, str]:
    """Returns a sort key that orders pods by descending priority, then by start time."""
    return -pod.priority, pod.start_time


def is_terminating_victim(pod: PodInfo) -> bool:
    """Returns whether a preemption has deleted the pod. A preemptor does not wait for pods that others have deleted."""
    if not pod.is_terminating:
        return False
    condition = find_condition(pod.pod, "DisruptionTarget") or {}
    return condition.get("status") == "True" and condition.get("reason") == "PreemptionByScheduler"


def _pdb_violating_pods(pods: Iterable[PodInfo], pdbs: Iterable[api.PodDisruptionBudget]) -> list[PodInfo]:
    """Returns the pods whose deletion would violate a PDB, if all of these pods were deleted in this order."""
    rules = [
        (pdb["metadata"]["namespace"], label_selector_of((pdb.get("spec") or {}).get("selector")), pdb) for pdb in pdbs
    ]
    allowed = [int((pdb.get("status") or {}).get("disruptionsAllowed") or 0) for _, _, pdb in rules]
    protected = []
    for pod in pods:
        violates = False
        for index, (namespace, selector, pdb) in enumerate(rules):
            # Unlike for evictions, an empty selector protects no pod, and no selector protects a pod without labels.
            if namespace != pod.key.namespace or not selector.requirements or not pod.labels:
                continue
            if not selector.matches(pod.labels):
                continue
            if pod.key.name not in ((pdb.get("status") or {}).get("disruptedPods") or {}):
                allowed[index] -= 1
                violates = violates or allowed[index] < 0
        if violates:
            protected.append(pod)
    return protected


def select_victims(
    pod: PodInfo, node: NodeInfo, check: Callable[[NodeInfo], Status | None], pdbs: Iterable[api.PodDisruptionBudget]
) -> Candidate | Status:
    """Returns the victims on this node, or why the pod would not fit even without all pods of lower priority."""
    lower = sorted((other for other in node.pods.values() if other.priority < pod.priority), key=_importance)
    node_copy = node.copy()
    for other in lower:
        node_copy.remove_pod(other.key)
    rejection = check(node_copy) if lower else NO_VICTIMS
    if rejection is not None:
        return rejection
    protected = _pdb_violating_pods(lower, pdbs)
    victims = []
    for other in protected + [victim for victim in lower if victim not in protected]:
        node_copy.add_pod(other)
        if check(node_copy) is not None:
            node_copy.remove_pod(other.key)
            victims.append(other)
    violations = sum(1 for victim in victims if victim in protected)
    return Candidate(node.name, tuple(sorted(victims, key=_importance)), violations)


def candidate_sort_key(candidate: Candidate) -> tuple[Any, ...]:
    """Returns a sort key for all selection criteria except the victims' start time. Smaller is better."""
    victims = candidate.victims
    priorities = [victim.priority + 2**31 for victim in victims]  # so that more victims have a larger sum
    return candidate.violations, priorities[0] if priorities else 0, sum(priorities), len(victims)


def best_candidate(candidates: Sequence[Candidate]) -> Candidate:
    ranks = list(map(candidate_sort_key, candidates))
    lowest = min(ranks)
    equal = [candidate for candidate, rank in zip(candidates, ranks, strict=True) if rank == lowest]
    return max(equal, key=_earliest_start)


def nominate_best(candidates: Sequence[Candidate]) -> Nomination:
    best = best_candidate(candidates)
    reason = ""
    if is_enabled("PreemptionNamesNode"):
        place = f"on node {best.node_name}, preempting {len(best.victims)} victims"
        reason = f"preemption: found a potential placement for pod {place}"
    return Nomination(best.node_name, best.victims, reason, tuple(candidates))


def _earliest_start(candidate: Candidate) -> str:
    victims = candidate.victims
    return min((victim.start_time for victim in victims if victim.priority == victims[0].priority), default="")


class DefaultPreemption:
    name = "DefaultPreemption"
    events = ()

    def __init__(self) -> None:
        self._pdbs: Callable[[], Iterable[api.PodDisruptionBudget]] = tuple
        self._class: Hashable = None  # the equivalence class of the last preemptor
        # The cached results for this class, by node.
        self._results: dict[str, tuple[NodeInfo, list[PodKey], Candidate | Status]] = {}

    def start(self, handle: Handle) -> None:
        self._pdbs = handle.informers.informer(api.POD_DISRUPTION_BUDGETS).store.objects

    def sign_for_queue(self, pod: PodInfo) -> Hashable:
        return pod.spec.get("preemptionPolicy") == "Never"

    def post_filter(self, state: CycleState, pod: PodInfo, rejections: NodeToStatus) -> Nomination:
        if pod.spec.get("preemptionPolicy") == "Never":
            return Nomination(reason="preemption: not eligible due to preemptionPolicy=Never.")
        nominated = rejections.nodes.get(rejections.nominated)
        if nominated is not None and rejections[nominated.name].code is not Code.UNRESOLVABLE:
            lower = [other for other in nominated.pods.values() if other.priority < pod.priority]
            if any(is_terminating_victim(other) for other in lower):
                message = "preemption: not eligible due to a terminating pod on the nominated node."
                return Nomination(reason=message)
        unresolvable_count = sum(
            count for status, count in rejections.counts.items() if status.code is Code.UNRESOLVABLE
        )
        counts = Counter({NOT_HELPFUL: unresolvable_count})
        if rejections.lowest_priority < pod.priority:
            candidates = self._candidates(pod, rejections, counts)
            if candidates:
                return nominate_best(candidates)
        else:
            counts[NO_VICTIMS] = len(rejections) - unresolvable_count
        return Nomination("", reason=f"preemption: {fit_message(len(rejections), counts)}")

    def _candidates(self, pod: PodInfo, rejections: NodeToStatus, counts: Counter[Status]) -> list[Candidate]:
        """Finds candidates on up to 10 % of the nodes, or 100 nodes if that is more, as upstream.

        Rejected nodes are counted in `counts`.
        """
        pdbs = list(self._pdbs())
        versions = [pdb["metadata"].get("resourceVersion") for pdb in pdbs]
        preemptors = (rejections.equivalence_key, pod.priority, *versions)
        if rejections.equivalence_key is None or preemptors != self._class:
            self._class, self._results = preemptors, {}
        limit = max(MIN_CANDIDATES, len(rejections) * MIN_CANDIDATES_PERCENT // 100)
        candidates: list[Candidate] = []
        for name, node in rejections.nodes.items():
            if rejections[name].code is not Code.UNRESOLVABLE:
                selection = self._select(pod, node, rejections, pdbs)
                if isinstance(selection, Status):
                    counts[selection] += 1
                else:
                    candidates.append(selection)
                    if len(candidates) == limit:
                        break
        return candidates

    def _select(
        self, pod: PodInfo, node: NodeInfo, rejections: NodeToStatus, pdbs: list[api.PodDisruptionBudget]
    ) -> Candidate | Status:
        """Selects the victims on a node. The result is cached for equivalent pods until the node changes."""
        nominated = [key for key in rejections.nominated_pods.get(node.name, ()) if key != pod.key]
        cached = self._results.get(node.name)
        if cached is not None and cached[0] is node and cached[1] == nominated:
            return cached[2]
        selection = select_victims(pod, node, rejections.check, pdbs)
        self._results[node.name] = node, nominated, selection
        return selection
