"""The extension points of the scheduling framework, one Protocol each.

Built-in plugins implement the same protocols as those of users. A plugin needs no base class.
If it inherits from the protocols that it implements, type checkers verify each of its methods.
Arguments are passed positionally.

If a method raises an exception, times out or returns `error(reason)`, the attempt fails: the pod's condition names the plugin,
and the pod is retried after a backoff. The methods below mention only the other outcomes, and the exceptions to this rule.

Upstream: pkg/scheduler/framework/interface.go.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Collection, Hashable, Iterable, Sequence
from typing import Any, Protocol

from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.framework import CycleState, Reads, Status, Tracker
from apiserver.scheduler.handle import Handle
from apiserver.scheduler.node_to_status import Candidate, NodeToStatus, Nomination


class NamedPlugin(Protocol):
    """The base of all extension points.

    Attributes:
        name: Identifies the plugin in profiles and in messages. It must be unique in a profile.
    """

    name: str


# -- the queue ----------------------------------------------------------------------------------------------------------


class PreEnqueuePlugin(NamedPlugin, Protocol):
    """Keeps pods out of the queue until they are ready to be scheduled, as SchedulingGates does."""

    @abstractmethod
    def pre_enqueue(self, pod: PodInfo, /) -> Status:
        """Decides whether a pod may enter the queue.

        Args:
            pod: A pod without a node.

        Returns:
            `SUCCESS` admits the pod. `unschedulable(reason)` keeps it out until it is updated, or one of the plugin's
            `events` occurs. `unresolvable(reason, *events)` names other events.
        """


class QueueSortPlugin(NamedPlugin, Protocol):
    """Orders the queue. A profile has exactly one such plugin, so disable PrioritySort to use your own."""

    @abstractmethod
    def sort_key(self, pod: PodInfo, added_s: float, /) -> tuple[Any, ...]:
        """Computes the position of a pod in the queue.

        Args:
            pod: A pod that enters the queue.
            added_s: When the pod was added, in seconds of a monotonic clock.

        Returns:
            A key. Pods with smaller keys are scheduled first. If the method fails, the pod comes first. If two
            keys cannot be compared, a warning is logged, and None comes last.
        """


# -- the scheduling cycle -----------------------------------------------------------------------------------------------


class PreparePlugin(NamedPlugin, Protocol):
    """Does I/O before the scheduling cycle, whose methods must not block. Kubernetes has no such extension point."""

    @abstractmethod
    async def prepare(self, pod: PodInfo, nodes: Sequence[NodeInfo], /) -> Status:
        """Fetches what the plugin's other methods need, for example from another server. No other pod is scheduled meanwhile.

        Args:
            pod: The next pod to be scheduled.
            nodes: The nodes that pass all filters, except those of this plugin and of later plugins with `prepare`. The
                method is not called if there are none.

        Returns:
            `SUCCESS` starts the scheduling cycle. After `unschedulable(reason)`, the pod waits for the plugin's `events`. Any
            other status fails the attempt.
        """


class PreFilterPlugin(NamedPlugin, Protocol):
    """Checks a pod, or computes values for `filter`, once per scheduling cycle."""

    @abstractmethod
    def pre_filter(self, state: CycleState, pod: PodInfo, nodes: Collection[NodeInfo], /) -> Status:
        """Runs before any node is filtered.

        Args:
            state: Values for later methods of this attempt. Use the plugin's name as the key.
            pod: The pod that is being scheduled.
            nodes: All nodes.

        Returns:
            `SUCCESS` continues. `SKIP` continues without this plugin's `filter`, unless the plugin is a `SignPlugin`.
            `unschedulable(reason)` and `unresolvable(reason)` reject all nodes, with the meaning that they have in `filter`.
        """


class FilterPlugin(NamedPlugin, Protocol):
    """Excludes the nodes on which a pod cannot run.

    Example:
        ```python
        class NoSpotNodes(FilterPlugin):
            name = "NoSpotNodes"

            def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> Status:
                return unresolvable("node(s) were spot instances") if "spot" in node.labels else SUCCESS
        ```
    """

    @abstractmethod
    def filter(self, state: CycleState, pod: PodInfo, node: NodeInfo, /) -> Status:
        """Decides whether a pod can run on a node.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that is being scheduled.
            node: A node with its pods. During preemption, it is a copy without the possible victims.

        Returns:
            `SUCCESS` keeps the node. `unschedulable(reason)` excludes it, although preemption might help.
            `unresolvable(reason)` excludes it, even from preemption. If no node is left, the pod's condition shows the reasons.
        """


class PostFilterPlugin(NamedPlugin, Protocol):
    """Tries to make an unschedulable pod schedulable, as DefaultPreemption does."""

    @abstractmethod
    def post_filter(self, state: CycleState, pod: PodInfo, rejections: NodeToStatus, /) -> Nomination | None:
        """Searches for a node on which the pod could run in a later attempt.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that fits on no node.
            rejections: The status of each node, by name.

        Returns:
            `Nomination(node_name, victims)` nominates the node and deletes the victims; no further plugin is called.
            `Nomination(reason=reason)` adds the reason to the pod's condition and continues with the next plugin.
            `Nomination("", reason=reason)` also clears the pod's nomination. None continues silently.
        """


class PreemptPlugin(NamedPlugin, Protocol):
    """Restricts where pods are preempted, as the `preemptVerb` of a scheduler extender does."""

    @abstractmethod
    async def preempt(self, pod: PodInfo, candidates: Sequence[Candidate], /) -> Sequence[Candidate]:
        """Chooses among the candidates that `post_filter` has found.

        Args:
            pod: The preemptor.
            candidates: The possible nodes, each with its victims.

        Returns:
            The acceptable candidates, of which the best is nominated. If there are none, or if the method fails, no pod is
            preempted.
        """


class PreScorePlugin(NamedPlugin, Protocol):
    """Computes values for `score` once per scheduling cycle. It is not called for a `SignPlugin`."""

    @abstractmethod
    def pre_score(self, state: CycleState, pod: PodInfo, nodes: Sequence[NodeInfo], /) -> Status:
        """Runs before any node is scored.

        Args:
            state: Values for later methods of this attempt. Use the plugin's name as the key.
            pod: The pod that is being scheduled.
            nodes: The nodes that have passed all filters.

        Returns:
            `SUCCESS` continues. `SKIP` continues without this plugin's `score`. Any other status fails the attempt.
        """


class ScorePlugin(NamedPlugin, Protocol):
    """Ranks the nodes that have passed all filters. The node with the highest weighted sum of scores is chosen.

    Example:
        ```python
        class PreferEmpty(ScorePlugin):
            name = "PreferEmpty"

            def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
                return 0 if node.pods else MAX_NODE_SCORE
        ```
    """

    @abstractmethod
    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo, /) -> int:
        """Scores a node for a pod.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that is being scheduled.
            node: A node on which the pod can run.

        Returns:
            An integer, also one of numpy, from 0 (worst) to `MAX_NODE_SCORE` (best); a `NormalizeScorePlugin` may use
            any scale. A float, or a final score outside the range, fails the attempt.
        """


class NormalizeScorePlugin(ScorePlugin, Protocol):
    """Scales its scores once all of them are known (upstream: ScoreExtensions)."""

    @abstractmethod
    def normalize_scores(self, state: CycleState, pod: PodInfo, scores: dict[Any, int], /) -> None:
        """Changes the scores in place to integers from 0 to `MAX_NODE_SCORE`, for example with `normalize_to_max`.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that is being scheduled.
            scores: This plugin's scores by node name. A `SignPlugin` gets one entry for each distinct score instead.
        """


class ReservePlugin(NamedPlugin, Protocol):
    """Reserves resources for a pod before it is bound, so that the following pods do not get them too."""

    @abstractmethod
    def reserve(self, state: CycleState, pod: PodInfo, node_name: str, /) -> Status:
        """Records in the plugin that the pod uses a node.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that is being scheduled.
            node_name: The chosen node.

        Returns:
            `SUCCESS` continues. `SKIP` continues without this plugin's `pre_bind`. `unschedulable(reason)` rejects the node:
            every `unreserve` is called, and the pod returns to the queue.
        """


class UnreservePlugin(NamedPlugin, Protocol):
    """Undoes `reserve` or `permit` (upstream: the second method of ReservePlugin)."""

    @abstractmethod
    def unreserve(self, state: CycleState, pod: PodInfo, node_name: str, /) -> None:
        """Releases what the plugin holds for a pod that will not be bound. An exception is only logged.

        Plugins are called in reverse order, even those whose `reserve` has not run, so the method must be idempotent.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that returns to the queue.
            node_name: The node that had been chosen.
        """


class PermitPlugin(NamedPlugin, Protocol):
    """Approves, denies or delays the binding of a pod, for example for gang scheduling."""

    @abstractmethod
    def permit(self, state: CycleState, pod: PodInfo, node_name: str, /) -> Status:
        """Decides whether the pod may be bound now.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that is being scheduled.
            node_name: The chosen node.

        Returns:
            `SUCCESS` approves. `allow(pods)` also ends this plugin's wait for `pods`. `unschedulable(reason)` denies: every
            `unreserve` is called, and the pod returns to the queue. `wait(timeout_s)` holds the pod on its node until this
            plugin allows it, and denies after the timeout. Each plugin has its own wait and timeout.
        """


# -- the binding cycle, which runs while the next pods are scheduled ----------------------------------------------------


class PreBindPlugin(NamedPlugin, Protocol):
    """Performs work that must complete before a pod is bound, such as provisioning a volume."""

    @abstractmethod
    async def pre_bind(self, state: CycleState, pod: PodInfo, node_name: str, /) -> Status:
        """Prepares the node for the pod.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that is being bound.
            node_name: The chosen node.

        Returns:
            `SUCCESS` continues. After any other status, every `unreserve` is called, and the pod returns to the queue.
        """


class BindPlugin(NamedPlugin, Protocol):
    """Binds pods. Plugins are called in the order of the profile, so disable DefaultBinder to use your own."""

    @abstractmethod
    async def bind(self, state: CycleState, pod: PodInfo, node_name: str, /) -> Status:
        """Assigns the pod to the node in the API server.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that is being bound.
            node_name: The chosen node.

        Returns:
            `SUCCESS` means that the pod is bound. `SKIP` leaves it to the next plugin. After any other status, every
            `unreserve` is called, and the pod returns to the queue.
        """


class PostBindPlugin(NamedPlugin, Protocol):
    """Receives a notification for each bound pod."""

    @abstractmethod
    async def post_bind(self, state: CycleState, pod: PodInfo, node_name: str, /) -> Status:
        """Cleans up after a successful binding.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that was bound.
            node_name: Its node.

        Returns:
            Any status. The pod stays bound, even if the method fails.
        """


# -- optional additions to an extension point ---------------------------------------------------------------------------


class EnqueueExtensions(NamedPlugin, Protocol):
    """Limits when a pod that this plugin has rejected is retried. Without it, any change of a node, pod or volume does.

    Attributes:
        events: The events that may make such a pod schedulable, such as "Node/Add", "Pod/Delete" or
            "storage.k8s.io/v1/storageclasses/Update". With "*", the pod is also polled: it is retried after each backoff.
    """

    events: Sequence[str]


class QueueingHintPlugin(EnqueueExtensions, Protocol):
    """Ignores events that cannot help any pod (upstream: QueueingHintFn)."""

    @abstractmethod
    def queueing_hint(self, event: str, /, *objects: Any) -> bool:
        """Examines a change of an object other than a node or a pod.

        Args:
            event: One of `events`.
            *objects: The old and the new version of an updated object, or just the object if it was added or deleted.
                They are dicts, which a plugin may annotate with their kind, such as `api.StorageClass`.

        Returns:
            True retries the pods that wait for this event. False leaves them waiting.
        """


class HandlePlugin(NamedPlugin, Protocol):
    """Needs the scheduler's clock, client, informers, queue or waiting pods (upstream: the plugin's factory)."""

    @abstractmethod
    def start(self, handle: Handle, /) -> None:
        """Runs in the event loop before the first decision, and again if the scheduler restarts. An exception stops it.

        Args:
            handle: The plugin's own access to the scheduler.
        """


class ClosablePlugin(NamedPlugin, Protocol):
    """Owns connections or tasks (upstream: a plugin that implements io.Closer)."""

    @abstractmethod
    async def close(self) -> None:
        """Releases the connections and tasks when the scheduler stops. An exception is only logged."""


class SignPlugin(NamedPlugin, Protocol):
    """Lets the scheduler cache the results of `filter` and `score` for equal pods, until the node changes."""

    @abstractmethod
    def sign(self, pod: PodInfo, /) -> Hashable:
        """Computes the signature of a pod. Pods with equal signatures share one `state` in `filter` and `score`.

        Args:
            pod: The pod that is being scheduled.

        Returns:
            Everything that the results depend on, besides the pod's namespace, the node and its pods.
        """


class StaleNodesPlugin(SignPlugin, Protocol):
    """Invalidates cached results that depend on other objects, such as the devices of a node."""

    @abstractmethod
    def stale_nodes(self) -> Iterable[str]:
        """Runs before cached results are used.

        Returns:
            The names of the nodes whose results have changed since the last call.
        """


class RuleCountPlugin(SignPlugin, Protocol):
    """Declares the cost of an expensive `filter`, so that the scheduler yields to other tasks between nodes."""

    @abstractmethod
    def rules(self, pod: PodInfo, /) -> int:
        """Estimates the cost of `filter`.

        Args:
            pod: The pod that is being scheduled.

        Returns:
            The number of rules that are compared with each node.
        """


class TrackPlugin(SignPlugin, Protocol):
    """Replaces `filter` and `score` if the results for a node depend on other nodes, as in PodTopologySpread."""

    @abstractmethod
    def track(self, pod: PodInfo, topology_keys: Iterable[str], /) -> Tracker | None:
        """Creates the tracker for all pods with this pod's signature.

        Args:
            pod: One of these pods.
            topology_keys: The topology keys in the affinity terms of all pods that have a node.

        Returns:
            A tracker that filters and scores nodes for these pods, or None if the plugin ignores them.
        """


# -- promises that make a plugin faster ---------------------------------------------------------------------------------
# Each describes the other methods of its own class, so a subclass does not inherit it.


class ReadsPlugin(SignPlugin, Protocol):
    """Keeps cached results for longer. Without it, any change of a node or of its pods invalidates the node's results."""

    @abstractmethod
    def reads(self, pod: PodInfo, /) -> Reads:
        """Declares what `filter` and `score` read of a node. Pods of all namespaces then share the results of a signature.

        Args:
            pod: One of the pods with a signature. If the results depend on its namespace, `sign` must return that too.

        Returns:
            `Reads.NODE`, `Reads.RESOURCES` or `Reads.PODS`.
        """


class FilterNodesPlugin(FilterPlugin, SignPlugin, Protocol):
    """Filters many nodes in one call, so that the pod is examined only once."""

    @abstractmethod
    def filter_nodes(self, state: CycleState, pod: PodInfo, nodes: list[NodeInfo], /) -> list[Status]:
        """Does what `filter` does, for each of these nodes.

        Args:
            state: As in `filter`.
            pod: The pod that is being scheduled.
            nodes: The nodes without a cached result.

        Returns:
            The status of each node, in the same order.
        """


class ScoreNodesPlugin(ScorePlugin, SignPlugin, Protocol):
    """Scores many nodes in one call, so that the pod is examined only once."""

    @abstractmethod
    def score_nodes(self, state: CycleState, pod: PodInfo, nodes: list[NodeInfo], /) -> list[int]:
        """Does what `score` does, for each of these nodes.

        Args:
            state: As in `score`.
            pod: The pod that is being scheduled.
            nodes: The nodes without a cached result.

        Returns:
            The score of each node, in the same order.
        """


class NeedsScorePlugin(ScorePlugin, Protocol):
    """Lets a plugin without `sign` cost nothing for most pods. Unlike `pre_score`, it needs no list of the nodes."""

    @abstractmethod
    def needs_score(self, state: CycleState, pod: PodInfo, /) -> bool:
        """Runs before `pre_score`.

        Args:
            state: The state of this scheduling attempt.
            pod: The pod that is being scheduled.

        Returns:
            False if all nodes would get the same score. Neither `pre_score` nor `score` is then called.
        """


class QueueSignPlugin(NamedPlugin, Protocol):
    """Lets the queue retry only one of many unschedulable pods, although the plugin has a `post_filter`, or lacks `sign`."""

    @abstractmethod
    def sign_for_queue(self, pod: PodInfo, /) -> Hashable:
        """Runs after a rejection.

        Args:
            pod: The pod that fits on no node.

        Returns:
            A value that is equal for the pods of a namespace that the plugin treats the same in any one state of the cluster.
        """


class NodeHintPlugin(EnqueueExtensions, Protocol):
    """Ignores the changes of nodes that cannot help a pod (upstream: QueueingHintFn)."""

    @abstractmethod
    def node_hint(self, pod: PodInfo, old: NodeInfo | None, new: NodeInfo, /) -> bool:
        """Examines a new or changed node, if that is among the plugin's `events`.

        Args:
            pod: A pod that the plugin has rejected.
            old: The node before the change, or None for a new node.
            new: The node now.

        Returns:
            True retries the pod. False leaves it waiting.
        """


class PodHintPlugin(EnqueueExtensions, Protocol):
    """Ignores the changes of other pods that cannot help a pod, and all changes of only the annotations or the status of pods."""

    @abstractmethod
    def pod_hint(self, pod: PodInfo, old: PodInfo | None, new: PodInfo | None, /) -> bool:
        """Examines a change of a pod with a node, if that is among the plugin's `events`.

        Args:
            pod: A pod that the plugin has rejected.
            old: The other pod before the change, or None if it is new on its node.
            new: The other pod now, or None if it is gone.

        Returns:
            True retries the pod. False leaves it waiting.
        """


Plugin = (
    PreEnqueuePlugin
    | QueueSortPlugin
    | PreparePlugin
    | PreFilterPlugin
    | FilterPlugin
    | PostFilterPlugin
    | PreemptPlugin
    | PreScorePlugin
    | ScorePlugin
    | TrackPlugin
    | ReservePlugin
    | UnreservePlugin
    | PermitPlugin
    | PreBindPlugin
    | BindPlugin
    | PostBindPlugin
)
"""An object that implements at least one extension point."""

OptionalExtension = (
    NormalizeScorePlugin
    | QueueingHintPlugin
    | HandlePlugin
    | ClosablePlugin
    | SignPlugin
    | StaleNodesPlugin
    | RuleCountPlugin
)
"""The protocols whose methods have an effect only together with an extension point."""

Promise = (
    ReadsPlugin
    | FilterNodesPlugin
    | ScoreNodesPlugin
    | NeedsScorePlugin
    | QueueSignPlugin
    | NodeHintPlugin
    | PodHintPlugin
)
"""The protocols that change no decision if the plugin keeps their promise."""
