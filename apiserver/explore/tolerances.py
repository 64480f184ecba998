"""The one table of everything that `explore` tolerates: what it ignores, and what it reports only as a warning.

Each entry has its condition. That is `covers_field` or `covers_difference` if one field or one difference decides, and
otherwise the function above the entry, to which the caller passes the facts:

    if tolerances.covers(FEWER_WRITES, count, usual_count):

`make reference` generates the manual's list of tolerances from this table. active_tolerances.py applies the table.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from enum import Enum

from apiserver.client import Object
from apiserver.explore.comparing import predicates
from apiserver.explore.comparing.predicates import CheckContext
from apiserver.explore.differences import POD, REPLICA_SET, VOLUMES, Difference, DifferenceContent, ObjectName, overlaps
from apiserver.explore.kopf import PEERING_KINDS
from apiserver.explore.paths import ANNOTATIONS, SPEC, STATUS, Path, is_within
from apiserver.explore.results import Run
from apiserver.explore.running.stack_traces import StackTrace
from apiserver.server.interception import LoggedRequest
from apiserver.testing.processes.permissions import MissingRule

_ACTIVITY_KINDS = frozenset(
    [
        ("", "Event"),
        ("events.k8s.io", "Event"),
        ("coordination.k8s.io", "Lease"),
        ("coordination.k8s.io", "LeaseCandidate"),
        *PEERING_KINDS,
    ]
)


class Effect(Enum):
    """Whether a tolerance ignores a finding, or reports it as a warning. Without the tolerance, the finding would be an alarm."""

    IGNORE = "ignore"
    WARN = "warn"


@dataclass(frozen=True, eq=False)
class Tolerance:
    """A rule for a difference that is no alarm, such as "a UID differs between runs".

    Attributes:
        id: The name by which a report refers to it, and by which it is turned off.
        effect: What it does.
        condition: When it applies, in sentences for users. A report prints them without any other explanation.
        reason: Why that is no alarm, in sentences for users. A warning prints them after the condition.
        example: A case to which it applies, for the manual.
        details: The finer rules of the condition, for the manual.
        not_covered: Similar cases to which it does not apply, for the manual.
        covers_field: Returns whether a field is not compared at all.
        covers_difference: Returns whether it applies to a difference. Outside of a check, the context is None.
    """

    id: str
    effect: Effect
    condition: str
    reason: str
    example: str
    details: str = ""
    not_covered: str = ""
    covers_field: Callable[[ObjectName, Path], bool] | None = None
    covers_difference: Callable[[Difference, CheckContext | None], bool] | None = None


@dataclass(frozen=True, eq=False)
class ToleranceWithCondition[**Facts](Tolerance):
    """A tolerance whose condition needs more facts than one field or one difference. The function `holds` is that condition."""

    holds: Callable[Facts, bool] = field(kw_only=True)


# ---- all comparisons ----


def _references_disagree(observations: Iterable[Hashable]) -> bool:
    """Returns whether the references differ in something, such as the number of objects with one name.

    `observations` has the value of each reference.
    """
    return len(set(observations)) > 1


VARYING = ToleranceWithCondition(
    "varying",
    Effect.IGNORE,
    "A field, the order of a list, or how often an object is created differs even between the reference runs.",
    "What varies without any fault, such as a generated password, has no single right value.",
    example="Each reference run generates another password.",
    holds=_references_disagree,
)

INCIDENTAL = Tolerance(
    "incidental",
    Effect.IGNORE,
    "A value differs only in a UID, an IP address, a generated name, a pod's node, the cluster's CA certificate, or a "
    "timestamp from the run. Or the status of an APIService differs.",
    "These values change from run to run, even with a correct operator.",
    example="A pod has another IP address.",
    not_covered="A UID or an IP address that belongs to the wrong object.",
    covers_field=predicates.is_incidental,
)

BOOKKEEPING = Tolerance(
    "bookkeeping",
    Effect.IGNORE,
    "A field differs in which Kubernetes keeps track of writes, such as `metadata.generation` or "
    "`metadata.managedFields`.",
    "Two runs can reach the same content of an object with different writes, for example after a retry.",
    example="`metadata.generation` is 3 instead of 2.",
    details="An object's own `metadata.uid` belongs to this tolerance. A UID in another field, such as an owner "
    "reference, is `incidental`.",
    covers_field=predicates.is_bookkeeping,
)


def _only_shows_activity(name: ObjectName) -> bool:
    return name.group_kind in _ACTIVITY_KINDS


EVENTS_AND_LEASES = ToleranceWithCondition(
    "events-and-leases",
    Effect.IGNORE,
    "Events, Leases, LeaseCandidates and the peering objects of the kopf framework are not compared.",
    "These objects only show that a process was active, and are no part of the operator's result.",
    example="A run has one more Event.",
    holds=_only_shows_activity,
)


def _has_other_forms(path: Path, *, is_quantity: bool = False, is_empty: bool = False) -> bool:
    """Returns whether a field can be written in several forms with the same meaning.

    An operator in Go rewrites the quantity 10 as "10" with each update, and omits or adds empty structs.
    """
    return is_quantity or (is_empty and (path == SPEC or is_within(path, STATUS)))


EQUIVALENT_FORM = ToleranceWithCondition(
    "equivalent-form",
    Effect.IGNORE,
    "A quantity is written in another form, such as `1000m` instead of `1`. Or a whole spec, a whole status, or a map "
    "or list in a status is empty in one run and absent in another.",
    "Both forms mean the same, and a client library may turn one form into the other when it updates an object.",
    example='A custom resource has the quantity `"10"` instead of `10`.',
    holds=_has_other_forms,
)

LIST_ORDER = Tolerance(
    "list-order",
    Effect.IGNORE,
    "A list has the same items in another order. In a run with a fault, this covers only unordered lists, such as "
    "conditions. In a property check, it covers every list.",
    "An operator often appends items in the order in which things happen, and that order varies between runs.",
    example="Two conditions are swapped.",
    details="Conditions are always unordered. Another list is unordered if its list type is `map` or `set`, except for "
    "`initContainers`. A list in the status of a custom resource is unordered unless its schema says "
    "`x-kubernetes-list-type: atomic`.",
    covers_difference=predicates.is_order,
)

STATUS_MESSAGE = Tolerance(
    "status-message",
    Effect.IGNORE,
    "The `message` of a status condition differs. In a property check, this also covers other status fields that are "
    "named `message` or `reason`.",
    "Such a text often says how the state was reached, so two correct runs can have different texts.",
    example="The condition `Ready` has another message.",
    not_covered="A custom resource's message that is still that of the previous step, and a custom resource's "
    "`message` or `reason` that depends on the spec field that a property check changed. See `history-field`.",
    covers_field=predicates.is_built_in_condition_message,
    covers_difference=predicates.is_wording,
)

KOPF_RECORD = Tolerance(
    "kopf-record",
    Effect.IGNORE,
    "The kopf framework has recorded another retry count or error message for a handler. In a property check, this "
    "covers kopf's own annotations and `status.kopf` as a whole.",
    "These records describe kopf's progress with its handlers, and not the result of those handlers.",
    example="kopf has counted one more retry.",
    covers_field=predicates.is_kopf_attempt,
    covers_difference=predicates.is_kopf_record,
)


def _is_retired(name: ObjectName, obj: Object) -> bool:
    """Returns whether an object is only left over from a rollout or a deletion, such as a ReplicaSet without replicas.

    Such an object counts as absent, because an operator that was down may rightly skip a rollout.
    """
    if name.group == "apps" and obj["metadata"].get("ownerReferences"):
        is_scaled_to_zero = name.kind == "ReplicaSet" and obj.get("spec", {}).get("replicas") == 0
        return is_scaled_to_zero or name.kind == "ControllerRevision"
    return predicates.is_terminating_pod(name, obj)


RETIRED_OBJECT = ToleranceWithCondition(
    "retired-object",
    Effect.IGNORE,
    "A leftover object counts as absent: a terminating pod without finalizers, an owned ReplicaSet that is scaled to "
    "zero, or an owned ControllerRevision.",
    "Kubernetes keeps such objects after a deletion or a rollout, and a correct run may have had fewer rollouts.",
    example="The old ReplicaSet of a Deployment remains.",
    holds=_is_retired,
)

HISTORY_FIELD = Tolerance(
    "history-field",
    Effect.WARN,
    "A field differs that seems to record the past, such as a duration in a status, or a condition's message from the "
    "previous step. In a property check, this also covers counters and additional fields in a status, and a larger "
    "number in a label or annotation.",
    "A record of the past may rightly differ between runs. But explore only guesses what the field means, so make "
    "sure that its value is not stale.",
    example="`status.syncDuration` differs.",
    details="In any run, a status field is covered if its name has the word `duration`, `elapsed` or `generation`, "
    "except for `observedGeneration`. A property check also covers names such as `retries`, `lastBackup` and "
    "`syncMessage`, but no additional field whose name reports a failure, such as `error`. If a field depends on the "
    "spec field that the property check changed, it is covered only if it is a message or a reason, and no longer has "
    "its old value.",
    covers_difference=predicates.may_record_history,
)

# ---- checks ----

ADDED_RECORD = Tolerance(
    "added-record",
    Effect.IGNORE,
    "A property check left a record of its steps, such as an additional annotation with a timestamp, a pod's higher "
    "`restartCount`, or an additional status field in a kind that the operator does not write.",
    "A property check takes more steps than the reference runs, so it leaves more records behind.",
    example="A pod's `restartCount` has grown during a property check.",
    not_covered="A field that depends on the spec field that the property check changed, and an additional status "
    "field whose name reports a failure, such as `failed`.",
    covers_difference=predicates.is_added_record,
)

MANAGED_OBJECT = Tolerance(
    "managed-object",
    Effect.IGNORE,
    "In a property check, a ReplicaSet, Endpoints, EndpointSlice or IPAddress differs, or a volume is left over. The "
    "operator itself writes no object of that kind.",
    "Kubernetes manages these objects, so the difference is not the operator's work.",
    example="A StatefulSet's PVC remains after a scale-down.",
    details="A volume is a PersistentVolumeClaim (PVC), a PersistentVolume or a VolumeAttachment. When a property "
    "check adds a second custom resource beside the sample, the sample's ReplicaSets and endpoints are still compared.",
    covers_difference=predicates.is_managed_by_kubernetes,
)


def _may_be_shared(difference: Difference, *, is_sample_second: bool, existed: bool, has_controller: bool) -> bool:
    """Returns whether a dependent may differ because it serves two custom resources, as a common list of routes does.

    Args:
        difference: A difference in a dependent, in a check with two custom resources.
        is_sample_second: Whether the sample was created after the other custom resource.
        existed: Whether the dependent has existed before the second one.
        has_controller: Whether it has a controller, which no other object can then be.
    """
    if has_controller:
        return False
    if is_sample_second:
        return existed
    return difference.is_excess and not difference.is_derived


SHARED_OBJECT = ToleranceWithCondition(
    "shared-object",
    Effect.IGNORE,
    "In a property check with two custom resources, the second one changes an object that the operator created for "
    "the first one. No owner reference of that object has `controller: true`.",
    "An object without a controlling owner may be meant to serve both custom resources.",
    example="Each Site adds a key to one ConfigMap.",
    details="Explore creates the two custom resources in both orders. If the sample is created first, only additional "
    "fields, additional items and larger numbers are covered.",
    holds=_may_be_shared,
)


def _is_named_by_both_specs(name: ObjectName, sample_values: Iterable[str], other_values: Iterable[str]) -> bool:
    """Returns whether the name of a dependent contains a value that the specs of both custom resources have, such as a host.

    A value in which the two specs already differ, such as `replicas`, cannot be the reason for the common name.
    """
    common = {*map(_as_words, sample_values)} & {*map(_as_words, other_values)}
    return any(value in _as_words(name.name) for value in common)


def _as_words(text: str) -> str:
    """Returns "-blog-example-com-" for "Blog.example.com", since operators turn values into valid names in that way."""
    return "-{}-".format("-".join(re.findall(r"[a-z0-9]+", text.lower())))


SHARED_NAME = ToleranceWithCondition(
    "shared-name",
    Effect.WARN,
    "In a property check, two custom resources each need an object with the same name. That name contains a value "
    "that both specs have, such as a host name.",
    "Explore made the second custom resource by copying the sample. A real user might choose different values, and "
    "then the names would not collide.",
    example="Two Sites with one `spec.host` want an Ingress named after that host.",
    holds=_is_named_by_both_specs,
)


def _is_missing_after_deletion(difference: Difference, *, is_sample_deleted: bool) -> bool:
    return is_sample_deleted and difference.kind == "missing"


DESTROYED_OBJECT = ToleranceWithCondition(
    "destroyed-object",
    Effect.WARN,
    "A property check deleted the sample custom resource. Now an object is missing that existed before the sample was "
    "created.",
    "The operator may have adopted that object on purpose. If not, the operator deletes an object that belongs to "
    "another client.",
    example="Deleting a Site deletes the user's Secret.",
    holds=_is_missing_after_deletion,
)


def _are_hashes_of_dependents(
    differences: Sequence[Difference],
    objects: Mapping[ObjectName, Object],
    sample: ObjectName,
    own_resources: Collection[str],
) -> bool:
    """Returns whether all differences are hashes in the annotations of dependents, outside of any pod template.

    `objects` is the state with the differences, and `own_resources` has the resources that the operator writes.
    """
    template_annotations: set[str] = set()
    for name, obj in objects.items():
        if name.group in ("apps", "batch"):
            template_annotations.update(
                obj.get("spec", {}).get("template", {}).get("metadata", {}).get("annotations", ())
            )

    for difference in differences:
        name, path = difference.name, difference.field
        if difference.content is not DifferenceContent.HASH or path[:-1] != ANNOTATIONS or name == sample:
            return False
        if name.group_kind == POD and path[-1].label in template_annotations:
            return False  # with the hash of an earlier template, the pod has missed a rollout
        # A ReplicaSet has a copy of the annotations of its Deployment.
        if name.group_kind != REPLICA_SET and difference.resource not in own_resources:
            return False
    return True


OPAQUE_ANNOTATION = ToleranceWithCondition(
    "opaque-annotation",
    Effect.WARN,
    "In a property check, the only differences are hashes in the annotations of objects that the operator manages.",
    "Explore cannot tell what was hashed. The hash may include a value that rightly differs, such as "
    "`metadata.generation`.",
    example="A Deployment has another hash in an annotation.",
    not_covered="A hash on the sample itself, or in a pod template.",
    holds=_are_hashes_of_dependents,
)

# ---- runs with a fault ----


def _is_less_often(count: int, usual_count: int) -> bool:
    return count < usual_count


FEWER_WRITES = ToleranceWithCondition(
    "fewer-writes",
    Effect.IGNORE,
    "An object was created or deleted fewer times than in the reference runs.",
    "An operator may skip intermediate states, as long as it reaches the right state in the end.",
    example="The operator was down, and never created a short-lived pod.",
    holds=_is_less_often,
)


def _is_due_to_missed_steps(
    difference: Difference,
    from_equivalent: Sequence[Difference] | None,
    deleted: Collection[ObjectName],
    *,
    may_lack_volumes: bool,
) -> bool:
    """Returns whether a difference is only due to steps that the operator has missed, for example while it was down.

    Missed steps never explain the lack of an object that the run has deleted.

    Args:
        difference: A difference from the state of the references.
        from_equivalent: The differences from their earlier state with the same spec; None if there is no such state.
        deleted: The objects that the run has deleted.
        may_lack_volumes: Whether steps may have been missed, and only Kubernetes creates PVCs.
    """
    if difference.kind == "missing" and difference.name in deleted:
        return False
    if from_equivalent is not None and not overlaps(difference, from_equivalent):
        return True
    return may_lack_volumes and difference.kind == "missing" and difference.name.group_kind in VOLUMES


MISSED_STEP = ToleranceWithCondition(
    "missed-step",
    Effect.IGNORE,
    "The operator may have missed steps, for example while it was down. Either those steps undid each other and an "
    "object is still as it was before them, or Kubernetes never created a volume that the reference runs have.",
    "An operator acts only on the newest spec, so it need not leave the traces of a spec that it never saw.",
    example="The operator missed a scale-up and its undo, so one PVC was never created.",
    not_covered="A missing object that the run has deleted, and a missing volume if the operator creates PVCs itself.",
    holds=_is_due_to_missed_steps,
)

TRANSIENT_OBJECT = Tolerance(
    "transient-object",
    Effect.WARN,
    "An extra object, which the reference runs did not have, was created and then deleted again.",
    "The extra object is gone, and it did not replace an object that was needed.",
    example="The operator created a fourth pod although the spec asks for three, and deleted that pod again.",
    covers_difference=predicates.is_transient,
)


def _has_lost_its_owner(
    recreated: Difference, collected: Collection[ObjectName], *, has_deleted_sample: bool, has_deleted: bool
) -> bool:
    """Returns whether an object was created again because a step has deleted its owner.

    A reconcile that is under way when its object is deleted creates the dependents again. No operator can prevent that.

    Args:
        recreated: The difference of an object that was created too often.
        collected: The objects whose owner the run has deleted.
        has_deleted_sample: Whether a step has deleted a sample.
        has_deleted: Whether a step has deleted any object.
    """
    # These kinds come and go with a Service, but have no owner reference to it. The Service has a difference of its own.
    follows_service = recreated.name.kind in ("Endpoints", "IPAddress") and recreated.is_derived
    return has_deleted_sample or (has_deleted and (follows_service or recreated.name in collected))


RECREATED_DEPENDENT = ToleranceWithCondition(
    "recreated-dependent",
    Effect.WARN,
    "After a step deleted the sample custom resource or another owner, a dependent object was created again.",
    "Most operators do this now and then: a reconcile that is already under way, or that reads a stale cache, still "
    "sees the deleted owner.",
    example="A deleted Site briefly gets its ConfigMap back.",
    holds=_has_lost_its_owner,
)


def _has_recovered_from_exit(run: Run, *, has_fault_begun: bool) -> bool:
    """Returns whether the operator exited only after the fault, and the run passed otherwise. `run` is the result apart
    from the exit.
    """
    return has_fault_begun and run.verdict == "passed"


EXIT_AFTER_FAULT = ToleranceWithCondition(
    "exit-after-fault",
    Effect.IGNORE,
    "The operator exited after an injected fault. Explore restarted the operator, and the run then passed.",
    "In a real cluster, the kubelet restarts the operator too, so an exit is a valid way to handle an error.",
    example="The operator exits on a status 500.",
    holds=_has_recovered_from_exit,
)

# ---- whole runs ----


def _has_failed_only_once(failed_runs: int) -> bool:
    """Returns whether a failure lacks a second failed run that confirms it.

    A failure with a faster clock does not count, and neither does one whose controls have failed on their way.
    """
    return failed_runs < 2


UNCONFIRMED = ToleranceWithCondition(
    "unconfirmed",
    Effect.WARN,
    "A run failed, but explore could not confirm the failure with a second run.",
    "A single failure may be chance, such as a rare race or a busy machine.",
    example="A race goes wrong only once.",
    holds=_has_failed_only_once,
)


def _also_shows_without_fault(symptoms: Set[Hashable], without_fault: Set[Hashable]) -> bool:
    """Returns whether all symptoms of a failure also occur without the fault.

    `without_fault` has the symptoms of the controls, or those of the same run before its fault.
    """
    return bool(symptoms) and symptoms <= without_fault


ALSO_WITHOUT_FAULT = ToleranceWithCondition(
    "also-without-fault",
    Effect.WARN,
    "The same failure also occurred without the injected fault or the property check, either in a separate control "
    "run or earlier in the same run.",
    "So the fault or the property check is not the cause. The operator or the scenario may be flaky.",
    example="A ConfigMap is sometimes missing, with or without the fault.",
    holds=_also_shows_without_fault,
)


def _has_only_kept_edit(violations: Iterable[Difference], *, has_edit_stayed: bool) -> bool:
    """Returns whether the edit of a dependent has stayed, and no object is missing.

    Missing pods do not count, because the edit of a pod template replaces pods.
    """
    has_lost_object = any(one.kind == "missing" and not one.is_derived for one in violations)
    return has_edit_stayed and not has_lost_object


EDIT_NOT_REVERTED = ToleranceWithCondition(
    "edit-not-reverted",
    Effect.WARN,
    "A property check edited an object that the operator had created, and the operator did not undo the edit.",
    "Many operators create an object once and deliberately leave later edits alone.",
    example="A value in a ConfigMap stays edited.",
    not_covered="A run in which an object is missing too. Objects that Kubernetes derives from others, such as pods "
    "and ReplicaSets, do not count.",
    holds=_has_only_kept_edit,
)


def _has_removed_addition(removed_annotations: int) -> bool:
    return removed_annotations > 0


ADDITION_REMOVED = ToleranceWithCondition(
    "addition-removed",
    Effect.WARN,
    "A property check added an annotation to an object that the operator had created, as `kubectl rollout restart` and "
    "other tools do, and the operator removed it.",
    "Some operators deliberately remove all that they have not written. To keep such annotations, use server-side apply, "
    "or merge the operator's annotations into the existing ones.",
    example="The operator overwrites the annotations of a pod template, and so rolls back `kubectl rollout restart`.",
    not_covered="An operator that exits, or that never becomes idle, after the annotation was added.",
    holds=_has_removed_addition,
)


def _needs_real_pod(request: LoggedRequest, *, has_exec_handlers: bool) -> bool:
    if request.subresource == "exec":
        return not has_exec_handlers
    return request.subresource in ("attach", "portforward", "proxy")


SIMULATED_POD = ToleranceWithCondition(
    "simulated-pod",
    Effect.WARN,
    "A property check failed after the operator sent an attach, portforward or proxy request, or an exec request "
    "while the test had no `on_exec` handler.",
    "Simulated pods run no programs. With a real pod that responds, the property check might have passed.",
    example="The operator execs into its database.",
    not_covered="An operator that exits, or that never stops sending requests at a high rate.",
    holds=_needs_real_pod,
)


def _is_new_stack_trace(trace: StackTrace, usual_frames: Collection[str]) -> bool:
    return trace.frame not in usual_frames


STACK_TRACE = ToleranceWithCondition(
    "stack-trace",
    Effect.WARN,
    "The operator logged a stack trace from a place in the code that logged none in the reference runs.",
    "Explore judges an operator by the objects in the cluster, and those gave no cause for an alarm. The stack trace "
    "may still point to a bug.",
    example="The framework catches and logs a `KeyError`.",
    holds=_is_new_stack_trace,
)


def _reports_injected_error(trace: StackTrace, requests: Iterable[LoggedRequest], *, has_faults: bool) -> bool:
    return has_faults and trace.reports_failure_of(requests)


INJECTED_ERROR = ToleranceWithCondition(
    "injected-error",
    Effect.IGNORE,
    "In a run with a fault, the operator logged the stack trace of a failed request. The error has a type such as "
    "`ApiException`, or its message has the HTTP status of a failed request.",
    "Faults make requests fail, and an operator is right to log such an error.",
    example="The log has an `ApiException` for the injected status 500.",
    holds=_reports_injected_error,
)


def _is_denied_read(missing: MissingRule) -> bool:
    return missing.is_read


DENIED_READ = ToleranceWithCondition(
    "denied-read",
    Effect.WARN,
    "RBAC denied a read request of the operator in a run without a fault.",
    "Some operators try to read optional resources, and go on without them. If your operator needs this resource, add "
    "the RBAC rule.",
    example="The operator may not list an optional kind.",
    holds=_is_denied_read,
)


def _is_pending(pod: Object) -> bool:
    """Returns whether a pod is Pending. If the cluster is idle, such a pod will never start."""
    return bool(pod.get("status", {}).get("phase") == "Pending")


PENDING_POD = ToleranceWithCondition(
    "pending-pod",
    Effect.WARN,
    "A pod stayed Pending in a reference run, which is a run without a fault.",
    "The operator may not be to blame: the fake cluster may lack something that the pod needs, such as a node with a "
    "certain label.",
    example="A pod selects a node label that no node has.",
    holds=_is_pending,
)


def _has_obstacle(obstacle: str) -> bool:
    """Returns whether a sample, or one of its changes, cannot be checked.

    `obstacle` says why no run can use a sample, or one of its changes; it is "" if they can.
    """
    return bool(obstacle)


SAMPLE_NOT_CHECKED = ToleranceWithCondition(
    "sample-not-checked",
    Effect.WARN,
    "Explore could not test a sample custom resource, or left one of the sample's steps out of the runs with a fault, "
    "because that sample or step already fails without a fault.",
    "Explore can still test the other samples and steps, but the result says nothing about the part that was left out.",
    example="A webhook rejects one of two samples.",
    holds=_has_obstacle,
)


def _is_unused(*, has_matched: bool, has_untried_faults: bool) -> bool:
    """Returns whether an accepted alarm has matched no run, although all of its faults were tried."""
    return not has_matched and not has_untried_faults


UNUSED_ENTRY = ToleranceWithCondition(
    "unused-entry",
    Effect.WARN,
    "An entry in the file of accepted alarms matched no run.",
    "The bug that the entry describes may have been fixed. If so, remove the entry.",
    example="The file still lists a fixed bug.",
    holds=_is_unused,
)

_TABLE: Sequence[Tolerance] = (
    VARYING,
    INCIDENTAL,
    BOOKKEEPING,
    EVENTS_AND_LEASES,
    EQUIVALENT_FORM,
    LIST_ORDER,
    STATUS_MESSAGE,
    KOPF_RECORD,
    RETIRED_OBJECT,
    HISTORY_FIELD,
    ADDED_RECORD,
    MANAGED_OBJECT,
    SHARED_OBJECT,
    SHARED_NAME,
    DESTROYED_OBJECT,
    OPAQUE_ANNOTATION,
    FEWER_WRITES,
    MISSED_STEP,
    TRANSIENT_OBJECT,
    RECREATED_DEPENDENT,
    EXIT_AFTER_FAULT,
    UNCONFIRMED,
    ALSO_WITHOUT_FAULT,
    EDIT_NOT_REVERTED,
    ADDITION_REMOVED,
    SIMULATED_POD,
    STACK_TRACE,
    INJECTED_ERROR,
    DENIED_READ,
    PENDING_POD,
    SAMPLE_NOT_CHECKED,
    UNUSED_ENTRY,
)
TOLERANCES: Mapping[str, Tolerance] = {tolerance.id: tolerance for tolerance in _TABLE}
