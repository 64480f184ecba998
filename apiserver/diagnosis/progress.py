"""Root cause analysis: explains why an object is not ready by following its dependencies.

    Ingress ─► Service ────────────────────────────────┐
    HorizontalPodAutoscaler ─┐                         ▼
    any owner ───────────────┴► Deployment ─► ReplicaSet ─► Pod ─► Node, PersistentVolumeClaim
                                CronJob ────► Job ─────┘

The reported cause is that of the deepest dependency with a known reason. Its message comes from the scheduler, a
kubelet, a controller or an Event.

`kube.wait`, test failure reports, the dashboard and `apiserver why`, `top`, `try` and `up` all use this module.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import cached_property

from apiserver.client import is_deleting, is_finished
from apiserver.client.conditions import status_of
from apiserver.diagnosis.checks import CHECKS
from apiserver.diagnosis.conventions import explain_by_convention
from apiserver.diagnosis.dangling import is_redundant
from apiserver.diagnosis.deletions import DELETING, TERMINATING, explain_deletion, is_blocked
from apiserver.diagnosis.dependents import EXPLAIN
from apiserver.diagnosis.ineffective import explain_missing_volumes
from apiserver.diagnosis.kinds import (
    DEPLOYMENT,
    NODE,
    POD,
    PVC,
    SCALED,
    KubeObject,
    is_kind,
)
from apiserver.diagnosis.known_objects import NO_TARGETS, WORKLOADS, KnownObjects, Targets, has_rules, is_custom
from apiserver.diagnosis.readiness import (
    NOT_OBSERVED,
    PAUSED,
    describe_unready_state,
    drop_outdated_warnings,
    explain_pod,
    find_pod_reason,
)
from apiserver.diagnosis.verdicts import Diagnosis, Obstacle, Problem, Severity, State
from apiserver.objects import api
from apiserver.objects.meta import is_condition_true


class ReadinessExplainer:
    """Explains why objects are not ready.

    Args:
        objects: The objects by kind, as in RESOURCES. A missing kind could not be listed.
        others: The objects of all other kinds, each with its `apiVersion` and `kind`.
        targets: The result of `load_targets`. Without it, only references to the kinds of RESOURCES are checked.
    """

    def __init__(
        self,
        objects: Mapping[str, Collection[KubeObject]],
        others: Sequence[KubeObject] = (),
        targets: Targets = NO_TARGETS,
    ) -> None:
        self._known = KnownObjects(objects, others, targets)

    def diagnose(self, uids: Collection[str] | None = None) -> Diagnosis:
        """Returns the findings. Omits Services and other dependents whose root cause is already reported.

        `uids` selects the objects to check. The default is all objects that no workload manages.
        """
        problems: list[Problem] = []
        sources: set[str] = set()
        for kind, obj in self._known:
            is_managed = self._known.is_managed(obj)
            if (is_managed and not is_blocked(obj)) if uids is None else obj["metadata"]["uid"] not in uids:
                continue
            is_always_reported = not is_managed and (kind in WORKLOADS or is_custom(obj) or is_deleting(obj))
            for problem in self.examine(kind, obj):
                if problem.severity is Severity.PROBLEM:
                    source = problem.obstacle.source
                    if source["metadata"]["uid"] in sources and not is_always_reported:
                        continue
                    sources.add(source["metadata"]["uid"])
                problems.append(problem)
        return Diagnosis(problems)

    def find_unready(self) -> list[Problem]:
        """Returns the objects of `diagnose` that are not ready."""
        return self.diagnose().select(Severity.PROBLEM)

    def examine(self, kind: str, obj: KubeObject) -> list[Problem]:
        """Returns an object's obstacle, if it has one, and then its warnings."""
        obstacles = self._check(kind, obj, Severity.WARNING)
        if obstacle := self.explain(kind, obj):
            obstacles = [obstacle, *(warning for warning in obstacles if not is_redundant(warning, obstacle))]
        return [Problem(kind, obj, obstacle) for obstacle in obstacles]

    def explain(self, kind: str, obj: KubeObject) -> Obstacle | None:
        """Returns why an object is not ready, or why that is unknown; None if it is ready."""
        own = self._explain_own_state(kind, obj)
        if has_rules(kind, obj) or is_deleting(obj):
            return own
        owned = self._owned_problems.get(obj["metadata"]["uid"])
        is_unready = own is not None and own.severity is Severity.PROBLEM
        if owned is None or (_is_terminal(owned) and not is_unready):
            return own  # a failed Job may belong to an earlier run
        cause = f"{owned.kind.lower()}/{owned.object['metadata']['name']}: {owned.message}"
        summary = str(own) if is_unready else "an object that it owns is not ready"
        return owned.obstacle.inherited(summary)._replace(explanation=cause, reason=owned.reason, detail=owned.detail)

    @cached_property
    def _owned_problems(self) -> dict[str, Problem]:
        """The most relevant problem among the descendants of each owner, by the owner's UID.

        Problems propagate to owners in rank order. Each owner is visited once, so the cost is linear even with cycles.
        """
        problems = [
            Problem(kind, obj, obstacle)
            for kind, obj in self._known
            if obj["metadata"].get("ownerReferences") and not self._known.is_managed(obj)
            if (obstacle := self._explain_own_state(kind, obj)) and obstacle.severity is Severity.PROBLEM
            if not obstacle.is_progressing and not (is_deleting(obj) and not is_blocked(obj))
        ]
        problems.sort(key=self._rank)
        by_owner: dict[str, Problem] = {}
        for problem in problems:
            pending = [problem.object]
            while pending:
                for owner in self._known.owners(pending.pop()):
                    uid = owner["metadata"]["uid"]
                    if uid not in by_owner and owner is not problem.object:
                        by_owner[uid] = problem
                        pending.append(owner)
        return by_owner

    def _rank(self, problem: Problem) -> tuple[bool | str, ...]:
        """Sorts current problems first, then those with a cause, those of pods, and those at the end of a chain."""
        is_owner = bool(self._known.owned(problem.object))
        return _is_terminal(problem), not problem.obstacle.explanation, not problem.pods, is_owner, problem.name

    def _explain_own_state(self, kind: str, obj: KubeObject) -> Obstacle | None:
        obstacle = self._explain_status(kind, obj)
        if obstacle is not None and obstacle.severity is Severity.PROBLEM and not obstacle.is_progressing:
            return obstacle
        return next(iter(self._check(kind, obj, Severity.PROBLEM)), obstacle)

    def _check(self, kind: str, obj: KubeObject, severity: Severity) -> list[Obstacle]:
        if is_custom(obj):
            return []
        return [
            obstacle for check in CHECKS for obstacle in check(self._known, kind, obj) if obstacle.severity is severity
        ]

    def _explain_status(self, kind: str, obj: KubeObject) -> Obstacle | None:
        has_own_rules = has_rules(kind, obj)
        if has_own_rules and is_kind(obj, kind, POD):
            obstacle = self._explain_deleted_pod(obj) if is_deleting(obj) else self._explain_pod(obj)
            return obstacle and obstacle._replace(pods=(obj,))
        if is_deleting(obj):
            return explain_deletion(self._known, kind, obj)
        if has_own_rules and kind in EXPLAIN:
            return EXPLAIN[kind](self._known, self.explain, obj)
        if has_own_rules and kind in WORKLOADS:
            return self._explain_workload(kind, obj)
        return explain_by_convention(obj, is_custom=is_custom(obj))

    def _explain_workload(self, kind: str, obj: KubeObject) -> Obstacle | None:
        summary, metadata = describe_unready_state(kind, obj), obj["metadata"]
        if not summary:
            return self._explain_lost_pods(obj) if kind in SCALED else None
        children = sorted(self._known.children(obj), key=lambda child: not is_deleting(child[1]))
        causes = [cause for child in children if (cause := self.explain(*child)) and cause.explanation]
        if causes:
            return causes[-1].inherited(summary)._replace(pods=tuple(pod for cause in causes for pod in cause.pods))
        if explanation := explain_missing_volumes(self._known, kind, obj):
            return Obstacle(summary, explanation, obj, reason="FailedUpdate")
        if explanation := self._known.last_event(obj):
            return Obstacle(summary, explanation, obj, reason=next(reversed(self._known.warnings(obj))))
        if is_kind(obj, kind, DEPLOYMENT) and obj["spec"].get("paused"):
            return Obstacle(summary, PAUSED, obj, reason=PAUSED)
        if kind == "Job":
            return Obstacle(
                summary, "", obj, state=State.OTHER if is_condition_true(obj, "Failed") else State.NOT_COMPLETE
            )
        observed = status_of(obj).get("observedGeneration", 0)
        is_ignored = observed < metadata.get("generation", 0)
        return Obstacle(summary, NOT_OBSERVED if is_ignored else "", obj)

    def _explain_lost_pods(self, workload: KubeObject) -> Obstacle | None:
        """The status of a workload counts the pods of a deleted node as ready until they are garbage collected."""
        causes, lost_pods = [], []
        for kind, obj in self._known.descendants(workload):
            if not is_kind(obj, kind, POD) or not has_rules(kind, obj) or is_deleting(obj):
                continue
            if cause := self._explain_missing_node(obj, "a pod is lost"):
                causes.append(cause)
                lost_pods.append(obj)
        return causes[0]._replace(pods=tuple(lost_pods)) if causes else None

    def _explain_deleted_pod(self, pod: api.Pod) -> Obstacle:
        """A terminating pod waits for its finalizers, or for the kubelet of its node."""
        if not is_blocked(pod) and (cause := self._explain_node_of(pod, DELETING)):
            return cause
        return (
            explain_deletion(self._known, "Pod", pod)
            if is_blocked(pod)
            else Obstacle(DELETING, "", pod, reason=TERMINATING)
        )

    def _explain_missing_node(self, pod: api.Pod, summary: str) -> Obstacle | None:
        node_name = pod["spec"].get("nodeName")
        if not node_name or is_finished(pod) or "Node" not in self._known or self._known.find(NODE, "", node_name):
            return None
        name = f"node/{node_name}"
        return Obstacle(summary, f"{name} does not exist", pod, reason="NodeNotFound", detail=name)

    def _explain_node_of(self, pod: api.Pod, summary: str) -> Obstacle | None:
        node = self._known.find(NODE, "", pod["spec"].get("nodeName", ""))
        if node is None or is_finished(pod):
            return self._explain_missing_node(pod, summary)
        name = f"node/{node['metadata']['name']}"
        cause = self.explain("Node", node)
        return cause and Obstacle(summary, f"{name} is {cause}", node, reason="NodeNotReady", detail=name)

    def _explain_pod(self, pod: api.Pod) -> Obstacle | None:
        summary, namespace = describe_unready_state("Pod", pod), pod["metadata"]["namespace"]
        if not summary:
            return self._explain_missing_node(pod, "it is lost")
        if cause := self._explain_node_of(pod, summary):
            return cause
        warnings = drop_outdated_warnings(pod, self._known.warnings(pod))
        explanation, crash = explain_pod(pod, warnings)
        reason = find_pod_reason(pod, warnings)
        for volume in pod["spec"].get("volumes") or ():
            name = (volume.get("persistentVolumeClaim") or {}).get("claimName", "")
            claim = self._known.find(PVC, namespace, name)
            if claim is not None and (cause := self.explain("PersistentVolumeClaim", claim)) and cause.explanation:
                explanation = f"{explanation.removesuffix('.')}. persistentvolumeclaim/{name} is {cause}"
                detail = Problem("PersistentVolumeClaim", claim, cause).detail
                return Obstacle(summary, explanation, claim, reason=reason, detail=detail)
        return Obstacle(summary, explanation, pod, reason=reason, crash=crash)


def _is_terminal(problem: Problem) -> bool:
    """Whether the problem is that of a Job or pod that will not run again."""
    obj = problem.object
    if not has_rules(problem.kind, obj):
        return False
    if is_kind(obj, problem.kind, POD):
        return is_finished(obj)
    return problem.kind == "Job" and is_condition_true(obj, "Failed")
