"""A scheduler plugin for teams that share GPUs. Each team, which is a namespace, has a guaranteed number of them.

A team may borrow what the others do not use. When the owner needs its GPUs back, the newest borrowing pods are preempted.
Priorities come first: a borrower of a higher priority stays, because its replacement would take the GPUs back at once.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from apiserver.scheduler import CycleState, NodeInfo, NodeToStatus, Nomination, PodInfo, PostFilterPlugin


class TeamQuotas(PostFilterPlugin):
    """Reclaims a resource for a team that has less than its guarantee. Borrowing needs no code: pods run wherever they fit.

    Args:
        guarantees: How much of the resource each namespace can reclaim. Other namespaces only borrow.
        resource: The shared resource.
    """

    name = "TeamQuotas"

    def __init__(self, guarantees: dict[str, int], resource: str = "nvidia.com/gpu") -> None:
        self.guarantees = guarantees
        self.resource = resource

    def post_filter(self, state: CycleState, pod: PodInfo, rejections: NodeToStatus) -> Nomination | None:
        if not self._amount(pod):
            return None
        nominated = rejections.nodes.get(rejections.nominated)
        if nominated is not None and any(other.is_terminating for other in nominated.pods.values()):
            return Nomination(nominated.name, reason="waiting for borrowers to terminate")

        usage = self._count_usage(pod, rejections)
        team = pod.key.namespace
        if usage[team] + self._amount(pod) > self.guarantees.get(team, 0):
            return Nomination(reason=f"team {team} would exceed its guarantee")

        choices = [self._choose_victims(pod, node, usage, rejections) for node in rejections.nodes.values()]
        possible = [choice for choice in choices if choice is not None]
        return min(possible, key=lambda choice: len(choice.victims), default=None)

    def _amount(self, pod: PodInfo) -> int:
        return pod.requests.get(self.resource, 0)

    def _count_usage(self, pod: PodInfo, rejections: NodeToStatus) -> Counter[str]:
        """Returns what each team has, or will have once the earlier preemptions are over."""
        groups: list[Iterable[PodInfo]] = [node.pods.values() for node in rejections.nodes.values()]
        groups += [pods.values() for pods in rejections.nominated_pods.values()]
        usage: Counter[str] = Counter()
        for group in groups:
            for other in group:
                if other.key != pod.key and not other.is_terminating:
                    usage[other.key.namespace] += self._amount(other)
        return usage

    def _choose_victims(
        self, pod: PodInfo, node: NodeInfo, usage: Counter[str], rejections: NodeToStatus
    ) -> Nomination | None:
        """Takes borrowers off a copy of the node until the pod fits. Pods that terminate anyway go first, then the newest."""
        emptied, remaining, victims = node.copy(), usage.copy(), []
        for other in sorted(
            node.pods.values(), key=lambda other: (other.is_terminating, other.start_time), reverse=True
        ):
            team = other.key.namespace
            if not other.is_terminating:
                is_borrower = self._amount(other) and remaining[team] > self.guarantees.get(team, 0)
                if not is_borrower or other.priority > pod.priority:
                    continue
                remaining[team] -= self._amount(other)
                victims.append(other)
            emptied.remove_pod(other.key)
            if rejections.check(emptied) is None:
                return Nomination(node.name, self._drop_needless(emptied, victims, rejections))
        return None

    def _drop_needless(
        self, emptied: NodeInfo, victims: list[PodInfo], rejections: NodeToStatus
    ) -> tuple[PodInfo, ...]:
        """Returns the victims that must go. A large one may have made room enough without the smaller ones before it."""
        needed = []
        for victim in reversed(victims):
            emptied.add_pod(victim)
            if rejections.check(emptied) is not None:
                emptied.remove_pod(victim.key)
                needed.append(victim)
        return tuple(needed)
