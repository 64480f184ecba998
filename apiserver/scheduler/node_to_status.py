"""The inputs and results of PostFilter: the filter status of each node, preemption candidates and nominations.

Upstream: NodeToStatus and PostFilterResult in pkg/scheduler/framework/interface.go.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.framework import Status


class Candidate(NamedTuple):
    """A preemption candidate: a node where the pod fits once the victims are deleted.

    Attributes:
        node_name: The node's name.
        victims: The pods to delete, the most important first.
        violations: The number of victims whose deletion violates a PodDisruptionBudget.
    """

    node_name: str
    victims: tuple[PodInfo, ...]
    violations: int


class Nomination(NamedTuple):
    """The result of `post_filter` (upstream: PostFilterResult).

    Attributes:
        node_name: The node where the pod fits once the victims are deleted. None keeps the pod's nomination, and ""
            clears it.
        victims: The pods that the scheduler deletes.
        reason: Appended to the message in the pod's condition.
        candidates: The candidates from which this node was chosen.
        is_last: Skips the remaining PostFilter plugins.
    """

    node_name: str | None = None
    victims: tuple[PodInfo, ...] = ()
    reason: str = ""
    candidates: tuple[Candidate, ...] = ()
    is_last: bool = False


@dataclass(eq=False, kw_only=True, slots=True)
class NodeToStatus(Mapping[str, Status]):
    """The filter status of each node, by name, for an unschedulable pod. `post_filter` receives it.

    Attributes:
        nodes: All nodes, by name.
        counts: The number of nodes with each status.
        find: Returns the status of a node, or None if there is no such node.
        check: Runs the filters on a modified copy of a node. Returns the rejection, or None if the pod fits.
        lowest_priority: The lowest priority of any assigned pod.
        nominated: The node for which the pod is already nominated, or "".
        nominated_pods: The nominated pods of each node.
        pre_filter_status: The status with which `pre_filter` rejected all nodes, or None.
        equivalence_key: A key that is equal for pods with the same statuses. None if a status depends on more than its node
            and that node's nominated pods.
    """

    nodes: Mapping[str, NodeInfo]
    counts: Mapping[Status, int]
    find: Callable[[str], Status | None]
    check: Callable[[NodeInfo], Status | None]
    lowest_priority: int
    nominated: str
    nominated_pods: Mapping[str, Mapping[PodKey, PodInfo]]
    pre_filter_status: Status | None = None
    equivalence_key: Hashable = None

    def __getitem__(self, node_name: str) -> Status:
        status = self.find(node_name)
        if status is None:
            raise KeyError(node_name)
        return status

    def __iter__(self) -> Iterator[str]:
        return iter(self.nodes)

    def __len__(self) -> int:
        return len(self.nodes)

    @property
    def message(self) -> str:
        """The summary of the reasons, in kube-scheduler's format."""
        if self.pre_filter_status is not None:
            return f"0/{len(self)} nodes are available: {self.pre_filter_status.reason}."
        return fit_message(len(self), self.counts)


def fit_message(total: int, counts: Mapping[Status, int]) -> str:
    """Formats a message such as "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) were unschedulable"."""
    reasons: Counter[str] = Counter()
    for status, count in counts.items():
        for reason in filter(None, status.reason.split("\n")):
            reasons[reason] += count
    if not reasons:
        return f"0/{total} nodes are available:"  # as upstream, if an extender gives no reasons
    summary = ", ".join(sorted(f"{count} {reason}" for reason, count in reasons.items() if count))
    return f"0/{total} nodes are available: {summary}."
