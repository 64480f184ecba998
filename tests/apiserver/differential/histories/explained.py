"""The rules for what the original decides at random, although the copies of a history may happen to agree.

Each rule returns the parts of a state that are not compared after a step, or single fields such as "status.Progressing". Its
docstring gives the reason. Other random decisions are avoided by the generator (scenarios.py).
"""

from __future__ import annotations

from apiserver.client import is_deleting
from tests.apiserver.differential.fields import FieldDifference, differing_fields
from tests.apiserver.differential.histories.player import History
from tests.apiserver.differential.histories.scenarios import Step
from tests.apiserver.differential.histories.states import State

_STALE_CACHE_WARNINGS = frozenset(
    {
        "StatefulSet FailedUpdate",
        "StatefulSet FailedDelete",
        "Endpoints FailedToUpdateEndpoint",
        "Service FailedToUpdateEndpointSlices",
    }
)


def unexplained_differences(history: History, step: Step, real: State) -> list[FieldDifference]:
    """Compares our state after a step with the original's state `real`."""
    explained = {path for rule in _RULES for path in rule(history, step, real)}
    differences = []
    for part in sorted(real.keys() - explained):
        differences += differing_fields(real[part], history.seen.state[part], part)
    return [difference for difference in differences if difference.path not in explained]


def _failures_of_one_second(history: History, step: Step, real: State) -> set[str]:
    """The original takes a Job's failures of one second together. We take them one by one, and may replace a pod between them."""
    terminating = [pod for pod in history.seen_before.objects["Pod"] if is_deleting(pod)]
    have_both_failed = all("FailureTarget" in (state.get("status") or {}) for state in (real, history.seen.state))
    if step == ["progress"] and len(terminating) > 1 and have_both_failed:
        return {"pods", "status", "quota"}
    return set()


def _order_of_nodes(history: History, step: Step, real: State) -> set[str]:
    """A DaemonSet visits nodes in the order of a Go map, so it may replace either of two equally available pods first."""
    if history.kind != "DaemonSet" or real["pods"] == history.seen.state["pods"]:
        return set()

    def without_nodes(state: State) -> list[str]:
        pods = [description.partition(" on ")[0] for description in state["pods"]]
        if not history.spec.get("minReadySeconds"):
            pods = [description.replace(" ready", " available") for description in pods]
        return sorted(pods)

    return {"pods", "endpoints"} if without_nodes(real) == without_nodes(history.seen.state) else set()


def _foreground_deletion(history: History, step: Step, real: State) -> set[str]:
    """A StatefulSet that is being deleted creates its revision again, while the garbage collector deletes it."""
    if history.kind == "StatefulSet" and history.seen.workload and is_deleting(history.seen.workload):
        return {"revisions", "status"}
    return set()


def _successor_under_a_bare_strategy(history: History, step: Step, real: State) -> set[str]:
    """Without a rollingUpdate block, status.currentReplicas decides the revision of a StatefulSet's new pod.

    If a pod vanishes as soon as it is deleted, its successor races with the write of that status. Only the image of such
    a successor is random, and not which pods are replaced.
    """
    if history.kind != "StatefulSet" or history.spec["updateStrategy"] != {"type": "RollingUpdate"}:
        return set()
    has_grace_period = history.spec["template"]["spec"]["terminationGracePeriodSeconds"] > 0
    if has_grace_period and step[-1] not in ("failed", "succeeded"):
        return set()

    uids_before = {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in history.seen_before.pods.values()}
    replaced_ordinals = set()
    for description, pod in history.seen.pods.items():
        if uids_before.get(pod["metadata"]["name"]) not in (None, pod["metadata"]["uid"]):
            replaced_ordinals.add(description.split()[0])

    def without_images_of_successors(state: State) -> list[list[str]]:
        pods = [description.split() for description in state["pods"]]
        return [[ordinal, "" if ordinal in replaced_ordinals else image, *rest] for ordinal, image, *rest in pods]

    ours = history.seen.state
    if real["pods"] != ours["pods"] and without_images_of_successors(real) == without_images_of_successors(ours):
        return {"pods", "status"}
    return set()


def _rivals_for_a_quota(history: History, step: Step, real: State) -> set[str]:
    """If two ReplicaSets are both denied pods, whichever retries first gets the room that a quota has again."""
    ours = history.seen.state
    wanting = [each for each in history.seen.objects["ReplicaSet"] if each["spec"]["replicas"]]
    is_denied = "ReplicaFailure" in (real.get("status") or {})
    if is_denied and len(wanting) > 1 and real["pods"] != ours["pods"] and len(real["pods"]) == len(ours["pods"]):
        return {"pods", "status", "revisions"}
    return set()


def _charges_for_a_taken_name(history: History, step: Step, real: State) -> set[str]:
    """The original charges a quota before it finds that a name is taken, so each retry of a StatefulSet adds to the usage.

    The sum depends on how many retries have followed the last recount. Our quotas are charged only for stored objects.
    """
    if not history.has_a_taken_name or not real.get("quota"):
        return set()
    is_overcharged = int(real["quota"]["pods"]) > int(history.seen.state["quota"]["pods"])
    return {"quota.pods"} if is_overcharged else set()


def _counts_of_a_failed_budget(history: History, step: Step, real: State) -> set[str]:
    """A PDB whose pods have lost their controller keeps the counts of its last successful sync, and allows no eviction.

    That sync may or may not fall between the deletion of a Deployment and that of its ReplicaSets, which it then adds up.
    """
    conditions = [(state.get("budget") or {}).get("DisruptionAllowed") for state in (real, history.seen.state)]
    if history.kind == "Deployment" and "remove" in history.verbs and conditions == ["False SyncFailed"] * 2:
        return {"budget.expectedPods", "budget.desiredHealthy"}
    return set()


def _warnings_of_races(history: History, step: Step, real: State) -> set[str]:
    """Some warnings depend on a race. Their Events remain for the rest of the history."""
    real_warnings, our_warnings = set(real.get("warnings", ())), set(history.seen.state["warnings"])
    # The original warns of a conflict when it has acted on a stale cache.
    differing = (real_warnings - our_warnings - _STALE_CACHE_WARNINGS) | (our_warnings - real_warnings)
    # A PDB may or may not see the pods of a deleted workload before the garbage collector is done with them.
    if "remove" in history.verbs:
        differing -= {"PodDisruptionBudget CalculateExpectedPodCountFailed", "PodDisruptionBudget UnmanagedPods"}
    # It may or may not see a pod that has got its label back before the pod is adopted.
    if "relabel" in history.verbs:
        differing -= {"PodDisruptionBudget UnmanagedPods"}
    # A successor may be created before the quota has released its predecessor, or before a terminating PVC is gone.
    if history.has_lost_a_pod and ("ResourceQuota" in history.setup or "delete-claim" in history.verbs):
        differing = {warning for warning in differing if not warning.endswith(" FailedCreate")}
    # The charges for a taken name may have filled the original's quota.
    if history.has_had_a_taken_name and "ResourceQuota" in history.setup:
        differing -= {"StatefulSet FailedCreate"} - our_warnings
    return set() if differing else {"warnings"}


def _resumed_without_progress(history: History, step: Step, real: State) -> set[str]:
    """A known difference: the original stays at DeploymentResumed until the first pod of the new ReplicaSet exists."""
    reasons = [(state.get("status") or {}).get("Progressing") for state in (real, history.seen.state)]
    return {"status.Progressing"} if reasons == ["Unknown DeploymentResumed", "True NewReplicaSetCreated"] else set()


_RULES = (
    _failures_of_one_second,
    _order_of_nodes,
    _foreground_deletion,
    _successor_under_a_bare_strategy,
    _rivals_for_a_quota,
    _charges_for_a_taken_name,
    _counts_of_a_failed_budget,
    _warnings_of_races,
    _resumed_without_progress,
)
