"""The scheduling framework: what the methods of plugins are given, and what they return.

    pre_enqueue ──▶ queue (sort_key) ──▶ pre_filter ─▶ filter ─▶ (post_filter) ─▶ pre_score ─▶ score ─▶ normalize_scores
        ──▶ reserve ─▶ permit ──▶ [binding, while the next pod is scheduled:] pre_bind ─▶ bind ─▶ post_bind
                        └── any rejection after reserve: unreserve, in reverse order

extension_points.py declares each method. Source: Kubernetes' scheduling framework, KEP-624.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from enum import IntEnum
from typing import Any, NamedTuple, Protocol

from apiserver.scheduler.node_info import NodeInfo
from apiserver.scheduler.pod_info import PodInfo, PodKey

MAX_NODE_SCORE = 100
"""The highest score of a node. The lowest is 0."""

CycleState = dict[str, Any]
"""Values that plugins keep during one attempt to schedule a pod, each under its own name."""


class Code(IntEnum):
    """The result of a plugin. UNRESOLVABLE: unschedulable, even if other pods were deleted."""

    SUCCESS = 0
    ERROR = 1
    UNSCHEDULABLE = 2
    UNRESOLVABLE = 3
    WAIT = 4
    SKIP = 5


class Status(NamedTuple):
    """What a method of a plugin returns."""

    code: Code
    # Shown in the pod's events.
    reason: str = ""
    # Set by the scheduler.
    plugin: str = ""
    # For WAIT: how long the pod is held.
    timeout_s: float = 0.0
    # Pods held by `permit` that may be bound now.
    allows: tuple[PodKey, ...] = ()
    # For a rejection of `pre_enqueue` or `pre_filter`: the events after which the pod is tried again, instead of the plugin's. They
    # may name an object: "resource.k8s.io/v1/resourceclaims/Add default/gpu".
    queueing_hints: tuple[str, ...] = ()

    @property
    def ok(self) -> bool:
        return self.code is Code.SUCCESS

    @property
    def rejected(self) -> bool:
        return self.code in (Code.UNSCHEDULABLE, Code.UNRESOLVABLE)


class Tracker(Protocol):
    """Keeps statistics about the pods of all nodes, for one class of equal pods.

    Nodes for which `group` returns equal values get the same results from `filter` and `score`. filters: whether `filter` can
    reject a node.
    """

    filters: bool

    def add_node(self, node: NodeInfo) -> None: ...

    def remove_node(self, name: str) -> None:
        """Forgets the node and its pods."""

    def add_pod(self, pod: PodInfo, node_name: str) -> None: ...

    def remove_pod(self, pod: PodInfo, node_name: str) -> None: ...

    def group(self, node_name: str) -> Hashable: ...

    def filter(self, group: Any) -> Status: ...

    def score(self, groups: Mapping[Any, int]) -> dict[Any, int]:
        """groups: the number of nodes that fit, by group. Returns a score from 0 to 100 for each group; {}: all are equal."""


SUCCESS = Status(Code.SUCCESS)
SKIP = Status(Code.SKIP)


def unschedulable(reason: str) -> Status:
    """Rejects a pod or a node in a way that preemption might resolve.

    Args:
        reason: Appears in the pod's condition and events.
    """
    return Status(Code.UNSCHEDULABLE, reason)


def unresolvable(reason: str, *queueing_hints: str) -> Status:
    """Rejects a pod or a node in a way that preemption cannot resolve (upstream: UnschedulableAndUnresolvable).

    Args:
        reason: Appears in the pod's condition and events.
        *queueing_hints: In `pre_enqueue` and `pre_filter`, the events that cause a retry, instead of the plugin's `events`.
    """
    return Status(Code.UNRESOLVABLE, reason, queueing_hints=queueing_hints)


def wait(timeout_s: float) -> Status:
    """Holds a pod in `permit` until another call of `permit` allows it.

    Args:
        timeout_s: After this many seconds, the pod returns to the queue. 0 means no limit.
    """
    return Status(Code.WAIT, timeout_s=timeout_s)


def allow(pods: Iterable[PodKey]) -> Status:
    """Approves a pod in `permit`, together with pods that wait.

    Args:
        pods: The keys of the waiting pods. Keys of other pods are ignored.
    """
    return Status(Code.SUCCESS, allows=tuple(pods))


def error(reason: str) -> Status:
    """Fails the attempt because of a temporary problem. The pod is retried after a backoff.

    Args:
        reason: Appears in the pod's condition and in the log.
    """
    return Status(Code.ERROR, reason)


def normalize_to_max(scores: dict[Any, int], *, reverse: bool = False) -> None:
    """Scales scores in place, so that the highest becomes `MAX_NODE_SCORE`.

    Args:
        scores: The argument of `normalize_scores`.
        reverse: Whether the lowest score is the best.
    """
    top = max(scores.values(), default=0)
    for name, value in scores.items():
        share = value * MAX_NODE_SCORE // top if top else 0
        scores[name] = MAX_NODE_SCORE - share if reverse else share
