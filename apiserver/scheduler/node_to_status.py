"""The arguments and results of `post_filter` methods: why a pod fits on no node, and which pods could be deleted for it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from apiserver.scheduler.framework import Status
from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.pod_info import PodInfo, PodKey


class Candidate(NamedTuple):
    """A node where the pod fits once the victims are deleted. victims: the most important first.

    violations: the number of victims whose disruption budgets allow no disruption.
    """

    node_name: str
    victims: tuple[PodInfo, ...]
    violations: int


class Nomination(NamedTuple):
    """node_name: the node where the pod fits once the victims are deleted; None: there is none.

    reason: is added to the message about the pod. candidates: the nodes among which this one was chosen. is_last: no other
    plugin is asked.
    """

    node_name: str | None = None
    victims: tuple[PodInfo, ...] = ()
    reason: str = ""
    candidates: tuple[Candidate, ...] = ()
    is_last: bool = False


@dataclass(eq=False, kw_only=True, slots=True)
class Rejections(Mapping[str, Status]):
    """Why a pod fits on no node: the status of each node, by name."""

    nodes: Mapping[str, NodeInfo]
    # The number of nodes with each status.
    counts: Mapping[Status, int]
    # The status of a node; None if there is no such node.
    find: Callable[[str], Status | None]
    # Why the pod does not fit on a changed copy of a node; None if it does.
    check: Callable[[NodeInfo], Status | None]
    # Of the pods that have a node.
    lowest_priority: int
    # The node for which the pod is already nominated, or "".
    nominated: str
    # The pods that are nominated for each node.
    expected: Mapping[str, Mapping[PodKey, PodInfo]]
    # Why a `pre_filter` method rejects the pod on all nodes, or None.
    everywhere: Status | None = None
    # Equal for pods with the same rejections; None if these depend on more than each node and the pods expected there.
    alike: Hashable = None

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
        """The reasons in kube-scheduler's words."""
        if self.everywhere is not None:
            return f"0/{len(self)} nodes are available: {self.everywhere.reason}."
        return fit_message(len(self), self.counts)


def fit_message(total: int, counts: Mapping[Status, int]) -> str:
    """ "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) were unschedulable." """
    reasons: Counter[str] = Counter()
    for status, count in counts.items():
        for reason in filter(None, status.reason.split("\n")):
            reasons[reason] += count
    if not reasons:
        return f"0/{total} nodes are available."
    text = ", ".join(sorted(f"{count} {reason}" for reason, count in reasons.items() if count))
    return f"0/{total} nodes are available: {text}."
