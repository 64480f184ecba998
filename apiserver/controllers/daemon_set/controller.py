"""The DaemonSet controller: runs one pod on every eligible node, and replaces the pods when the template changes.

A reconcile adopts and releases pods, and finds the revision of the template. It creates a pod on each node that lacks
one, and deletes pods that failed, are duplicates or are on an ineligible node. With RollingUpdate, it replaces old pods
within maxUnavailable or maxSurge. It then writes the status. pods.py decides which nodes are eligible.

Upstream: pkg/controller/daemon.
"""

from __future__ import annotations

from typing import Never

from apiserver.client import is_deleting, is_finished, is_ready, key_of
from apiserver.controllers.controller import ControllerContext
from apiserver.controllers.daemon_set.pods import (
    NodeEligibility,
    allows_surge,
    build_pod,
    is_updated,
    node_eligibility,
    node_of,
    plan_update,
)
from apiserver.controllers.daemon_set.steady import SteadyNode, SteadyNodes
from apiserver.controllers.workload import revisions
from apiserver.controllers.workload.ownership import claim, index_orphans
from apiserver.controllers.workload.pod_control import BURST, is_namespace_terminating
from apiserver.controllers.workload.pod_owner import PodOwnerController
from apiserver.controllers.workload.pods import batch_period_s, is_available, oldest_first, without_zeros
from apiserver.errors import StatusError
from apiserver.objects import api
from apiserver.objects.meta import label_selector_of
from kvcluster.support.timing.clock import backoff_s
from kvcluster.support.timing.timers import BRIEF_S

INITIAL_BACKOFF_S, MAX_BACKOFF_S = 1.0, 900.0
"""The backoff before a failed daemon pod is replaced. It doubles per failure, and resets after 30 minutes.

The values are those of upstream's failedPodsBackoff.
"""


class DaemonSetController(PodOwnerController[api.DaemonSet, Never]):
    workers = 2
    resource = api.DAEMON_SETS
    kind = "DaemonSet"
    component = "daemonset-controller"

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._nodes = context.informers.informer(api.NODES)
        self._revisions = context.informers.informer(api.CONTROLLER_REVISIONS)
        # The time of the last failure and the failure count, by (DaemonSet UID, node name).
        self._failed: dict[tuple[str, str], tuple[float, int]] = {}
        self._steady: dict[str, SteadyNodes] = {}  # by key
        index_orphans(self._revisions)
        self._nodes.add_handler(on_add=self._node_changed, on_update=self._node_updated, on_delete=self._node_changed)

    # ------------------------------------------------------------------------------------------------ events

    def _delay_s(self, owner: api.DaemonSet) -> float:
        return batch_period_s(len(self._nodes.store))

    def _owner_updated(self, old: api.DaemonSet, owner: api.DaemonSet) -> None:
        """A status write joins the next batch of pod changes. A new spec does not wait."""
        if old["spec"] == owner["spec"]:
            self.queue.add_after(key_of(owner), self._delay_s(owner), is_brief=True)
        else:
            self.enqueue(owner)

    def _owner_deleted(self, owner: api.DaemonSet) -> None:
        super()._owner_deleted(owner)
        for backoff_key in [backoff_key for backoff_key in self._failed if backoff_key[0] == owner["metadata"]["uid"]]:
            del self._failed[backoff_key]

    def _node_changed(self, node: api.Node) -> None:
        for owner in self._owners.list():
            self.enqueue(owner)

    def _node_updated(self, old: api.Node, node: api.Node) -> None:
        """Handles changes of labels and taints, and ignores heartbeats. Cordoning a node also adds a taint."""
        same_labels = old["metadata"].get("labels") == node["metadata"].get("labels")
        if same_labels and (old.get("spec") or {}).get("taints") == (node.get("spec") or {}).get("taints"):
            return
        for owner in self._owners.list():
            if node_eligibility(owner, old) != node_eligibility(owner, node):
                self.enqueue(owner)

    # ------------------------------------------------------------------------------------------------ reconcile

    async def reconcile(self, key: str) -> None:
        owner = self._owners.store.find(key)
        if owner is None:
            self._expectations.forget(key)
            self._steady.pop(key, None)
            return
        selector = label_selector_of(owner["spec"]["selector"])
        if selector.is_everything:
            message = "This daemon set is selecting all pods. A non-empty selector is required."
            self._recorder.event(owner, "Warning", "SelectingAll", message)
            return
        if is_deleting(owner) or self._is_held(self.kind, owner):
            return

        now_s = self._clock.now_s()
        history = await revisions.ensure_revision(self._client, owner, self._revisions, revisions.REVISION_LABEL)
        hash_value = revisions.hash_of(history.current)

        # Find the nodes and the pods that need to be examined.
        steady = self._steady.get(key)
        if steady is None or not steady.is_valid_for(owner, hash_value):
            steady = self._steady[key] = SteadyNodes(owner, hash_value)
        owned = steady.find_other_pods(self._pods.owned_by(owner["metadata"]["uid"]))
        claimed = await claim(self._client, api.PODS, owner, self._pods, self.matcher(owner), owned=owned)
        nodes, pods, skipped = steady.split(self._nodes.list(), claimed)
        by_node: dict[str, list[api.Pod]] = {}
        for pod in oldest_first(pods):
            if not (is_deleting(pod) and is_finished(pod)):  # it no longer runs, so its successor need not wait
                by_node.setdefault(node_of(pod), []).append(pod)
        eligibilities: dict[str, NodeEligibility] = {}
        for node in nodes:
            name = node["metadata"]["name"]
            eligibilities[name] = node_eligibility(owner, node)
            if eligibilities[name].run:
                steady.remember(node, by_node.get(name, []), now_s)

        failure: StatusError | None = None
        if self._expectations.satisfied(key):
            try:
                await self._manage(key, owner, eligibilities, by_node, skipped, hash_value, now_s)
            except StatusError as error:
                failure = error
        await self._write_status(owner, eligibilities, by_node, skipped, hash_value, history.collisions, now_s)
        if failure is not None and not is_namespace_terminating(failure):
            raise failure
        live_hashes = {(pod["metadata"].get("labels") or {}).get(revisions.REVISION_LABEL) for pod in pods}
        live_hashes |= {node.hash_value for node in skipped}
        live = [
            revision["metadata"]["name"] for revision in history.revisions if revisions.hash_of(revision) in live_hashes
        ]
        await revisions.truncate(self._client, owner, history, live)
        self._reconcile_when_available(key, owner, pods, now_s)

    async def _manage(
        self,
        key: str,
        owner: api.DaemonSet,
        eligibilities: dict[str, NodeEligibility],
        by_node: dict[str, list[api.Pod]],
        skipped: list[SteadyNode],
        hash_value: str,
        now_s: float,
    ) -> None:
        """Creates and deletes daemon pods. `by_node` has the pods of each examined node, oldest first."""
        nodes_needing_pods: list[str] = []
        to_delete: list[api.Pod] = []
        for node, eligibility in eligibilities.items():
            missing, surplus = self._check_node(key, owner, node, eligibility, by_node.get(node, []), hash_value)
            nodes_needing_pods += missing
            to_delete += surplus
        for node, node_pods in by_node.items():
            if node not in eligibilities:
                # The node is gone. PodGC deletes its bound pods, so only the unbound ones are deleted here.
                to_delete += [pod for pod in node_pods if not pod["spec"].get("nodeName") and not is_deleting(pod)]
        if (
            not nodes_needing_pods
            and not to_delete
            and (owner["spec"].get("updateStrategy") or {}).get("type") != "OnDelete"
        ):
            wanted = [node for node, eligibility in eligibilities.items() if eligibility.run]
            to_delete, nodes_needing_pods = plan_update(
                owner, by_node, wanted, hash_value, len(skipped), lambda pod: _is_available(owner, pod, now_s)
            )
        nodes_needing_pods, to_delete = nodes_needing_pods[:BURST], to_delete[:BURST]
        if not nodes_needing_pods and not to_delete:
            return
        create = [build_pod(owner, node, hash_value) for node in nodes_needing_pods]
        await self._control.change(key, owner, create=create, delete=to_delete)

    def _check_node(
        self,
        key: str,
        owner: api.DaemonSet,
        node: str,
        eligibility: NodeEligibility,
        pods: list[api.Pod],
        hash_value: str,
    ) -> tuple[list[str], list[api.Pod]]:
        """Returns the nodes that need a pod (`[node]` or `[]`) and the pods to delete. `pods` is sorted oldest first."""
        alive = [pod for pod in pods if not is_deleting(pod)]
        if not eligibility.stay:
            return [], alive
        to_delete: list[api.Pod] = []
        running: list[api.Pod] = []
        for pod in alive:
            phase = (pod.get("status") or {}).get("phase")
            if phase not in ("Failed", "Succeeded"):
                running.append(pod)
                continue
            if phase == "Succeeded":
                message = f"Found succeeded daemon pod {key_of(pod)} on node {node}, will try to delete it"
                self._recorder.event(owner, "Normal", "SucceededDaemonPod", message)
            elif self._may_replace(key, owner, node):
                message = f"Found failed daemon pod {key_of(pod)} on node {node}, will try to kill it"
                self._recorder.event(owner, "Warning", "FailedDaemonPod", message)
            else:
                continue
            to_delete.append(pod)
        if not pods and eligibility.run:
            return [node], []
        if not allows_surge(owner):
            return [], to_delete + running[1:]
        new = [pod for pod in running if is_updated(owner, pod, hash_value)]
        old = [pod for pod in running if not is_updated(owner, pod, hash_value)]
        if new and old and (not is_ready(old[0]) or _is_available(owner, new[0], self._clock.now_s())):
            to_delete.append(old[0])
        return ([node] if not running and not to_delete and eligibility.run else []), to_delete + new[1:] + old[1:]

    def _may_replace(self, key: str, owner: api.DaemonSet, node: str) -> bool:
        """Returns whether the backoff for replacing a failed pod on this node has expired."""
        now_s = self._clock.monotonic_s()
        backoff_key = (owner["metadata"]["uid"], node)
        since_s, failures = self._failed.get(backoff_key, (now_s, 0))
        if now_s - since_s > 2 * MAX_BACKOFF_S:
            failures = 0  # the backoff has been reset
        delay_s = backoff_s(failures, INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        remaining_s = since_s + delay_s - now_s
        if remaining_s > 0:
            self.queue.add_after(key, remaining_s, is_brief=delay_s <= BRIEF_S)
            return False
        self._failed[backoff_key] = (now_s, failures + 1)
        return True

    # ------------------------------------------------------------------------------------------------ status

    async def _write_status(
        self,
        owner: api.DaemonSet,
        eligibilities: dict[str, NodeEligibility],
        by_node: dict[str, list[api.Pod]],
        skipped: list[SteadyNode],
        hash_value: str,
        collisions: int,
        now_s: float,
    ) -> None:
        wanted = [node for node, eligibility in eligibilities.items() if eligibility.run]
        oldest = [by_node[node][0] for node in wanted if node in by_node]
        available = sum(1 for pod in oldest if _is_available(owner, pod, now_s))
        updated = sum(1 for pod in oldest if is_updated(owner, pod, hash_value))
        skipped_updated = [node for node in skipped if node.is_updated]
        status: api.DaemonSetStatus = {
            "currentNumberScheduled": len(oldest) + len(skipped),
            "numberMisscheduled": sum(
                1 for node, eligibility in eligibilities.items() if not eligibility.run and node in by_node
            ),
            "desiredNumberScheduled": len(wanted) + len(skipped),
            "numberReady": sum(1 for pod in oldest if is_ready(pod)) + len(skipped),
            "observedGeneration": owner["metadata"].get("generation", 0),
            "updatedNumberScheduled": updated + len(skipped_updated),
            "numberAvailable": available + len(skipped),
            "numberUnavailable": len(wanted) - available,
            "collisionCount": collisions,
        }
        before = owner.get("status") or {}
        if status == {name: before.get(name, 0) for name in status} and "observedGeneration" in before:
            return
        always: tuple[str, ...] = (
            "currentNumberScheduled",
            "numberMisscheduled",
            "desiredNumberScheduled",
            "numberReady",
        )
        always += ("collisionCount",) if "collisionCount" in before else ()  # the server rejects its removal
        status = without_zeros(status, keep=always)
        if before.get("conditions"):
            status["conditions"] = before["conditions"]
        await self._update_status(self.resource, owner, status)


def _is_available(owner: api.DaemonSet, pod: api.Pod, now_s: float) -> bool:
    return is_available(pod, owner["spec"].get("minReadySeconds") or 0, now_s)
