"""The scheduling framework: the statuses and cycle state that plugins exchange with the scheduler.

    pre_enqueue ──▶ queue (sort_key) ──▶ pre_filter ─▶ filter ─▶ (post_filter) ─▶ pre_score ─▶ score ─▶ normalize_scores
        ──▶ reserve ─▶ permit ──▶ [binding, while the next pod is scheduled:] pre_bind ─▶ bind ─▶ post_bind
                        └── any rejection after reserve: unreserve, in reverse order

extension_points.py declares each method. The design is that of KEP-624.

Upstream: pkg/scheduler/framework.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Hashable, Iterable, Mapping
from enum import Enum, IntEnum
from typing import Any, NamedTuple, Protocol

from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey

MAX_NODE_SCORE = 100
"""The highest score of a node. The lowest is 0. It is upstream's MaxNodeScore, so that weights mean the same."""

CycleState = dict[str, Any]
"""Values that plugins keep during one attempt to schedule a pod, each under its own name."""


class Code(IntEnum):
    """The code of a `Status`. UNRESOLVABLE is upstream's UnschedulableAndUnresolvable: preemption cannot help."""

    SUCCESS = 0
    ERROR = 1
    UNSCHEDULABLE = 2
    UNRESOLVABLE = 3
    WAIT = 4
    SKIP = 5


class Reads(Enum):
    """What the `filter` and the `score` of a `ReadsPlugin` read of a node. The less it is, the longer their results are cached.

    Attributes:
        NODE: The node's name, labels, annotations, spec, capacity, allocatable resources, images, features and attached volumes,
            and the type and status of its conditions. The results stay valid when pods come and go.
        RESOURCES: Only `allocatable`, `requested` and the number of pods, so nodes that agree in these share one result.
        PODS: All that NODE has, and the spec, labels, owners and termination of the node's pods.
    """

    NODE = 1
    RESOURCES = 2
    PODS = 3


class Status(NamedTuple):
    """The result of a plugin method.

    Return `SUCCESS` or `SKIP`, or build one with `unschedulable`, `unresolvable`, `wait`, `allow` or `error`.

    Attributes:
        code: The outcome.
        reason: Appears in the pod's condition and events.
        plugin: The plugin's name. The scheduler sets it.
        timeout_s: For WAIT, how many seconds the pod may wait.
        allows: The pods waiting in `permit` that may be bound now.
        queueing_hints: For a rejection in `pre_enqueue` or `pre_filter`, the events that cause a retry, instead of the
            plugin's `events`. An event may name an object: "resource.k8s.io/v1/resourceclaims/Add default/gpu".

    Example:

        def filter(self, state, pod, node):
            return SUCCESS if "gpu" in node.labels else unresolvable("node(s) had no GPU")
    """

    code: Code
    reason: str = ""
    plugin: str = ""
    timeout_s: float = 0.0
    allows: tuple[PodKey, ...] = ()
    queueing_hints: tuple[str, ...] = ()

    @property
    def ok(self) -> bool:
        """Whether the code is SUCCESS."""
        return self.code is Code.SUCCESS

    @property
    def rejected(self) -> bool:
        """Whether the plugin found that the pod does not fit. An error of the plugin is no rejection."""
        return self.code in (Code.UNSCHEDULABLE, Code.UNRESOLVABLE)


class Tracker(Protocol):
    """Keeps statistics about the pods on all nodes, for the pods with one signature. A `TrackPlugin` returns it.

    Nodes for which `group` returns equal values get the same results from `filter` and `score`.

    Attributes:
        filters: Whether `filter` can reject a node.
    """

    filters: bool

    def add_node(self, node: NodeInfo) -> None:
        """Records a node and the pods on it."""

    def remove_node(self, name: str) -> None:
        """Removes a node and its pods from the statistics."""

    def add_pod(self, pod: PodInfo, node_name: str) -> None:
        """Records a pod that was added to a known node."""

    def remove_pod(self, pod: PodInfo, node_name: str) -> None:
        """Records that a pod was removed from a known node."""

    def group(self, node_name: str) -> Hashable:
        """Returns the node's group, such as its topology domain. `filter` and `score` receive this value."""

    def filter(self, group: Any) -> Status:
        """Returns SUCCESS if the pod may run on the nodes of a group, or else the rejection."""

    def score(self, groups: Mapping[Any, int]) -> dict[Any, int]:
        """Scores the groups of feasible nodes.

        Args:
            groups: The number of feasible nodes, by group.

        Returns:
            A score from 0 to 100 for each group, or {} if all are equal.
        """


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
    """Holds a pod in `permit` until the same plugin allows it, with `allow` or with its `Handle`.

    Args:
        timeout_s: After this many seconds, the pod returns to the queue. 0 means no limit.
    """
    return Status(Code.WAIT, timeout_s=0.0 if timeout_s in (None, math.inf) else timeout_s)


def allow(pods: Iterable[PodKey]) -> Status:
    """Approves a pod in `permit`, and ends this plugin's wait for other pods.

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
    top = operator.index(max(scores.values(), default=0))
    for name, value in scores.items():
        # It rounds down before it reverses, like upstream's DefaultNormalizeScore, so that the same nodes tie.
        share = operator.index(value) * MAX_NODE_SCORE // top if top else 0  # numpy's small integers would overflow
        scores[name] = MAX_NODE_SCORE - share if reverse else share
