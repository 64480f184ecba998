"""The one table of everything that `explore` tolerates: what it ignores, and what it reports only as a warning.

Each entry has its condition. That is `covers_field` or `covers_difference` if one field or one difference decides, and
otherwise the function above the entry, to which the caller passes the facts:

    if tolerances.covers(FEWER_WRITES, count, usual_count):
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from enum import Enum
from typing import Generic, ParamSpec

from apiserver.client import Object
from apiserver.explore.comparing import predicates
from apiserver.explore.comparing.masks import Mask
from apiserver.explore.comparing.predicates import CheckContext
from apiserver.explore.differences import POD, REPLICA_SET, VOLUMES, Difference, DifferenceContent, ObjectName, overlaps
from apiserver.explore.kopf import PEERING_KINDS
from apiserver.explore.paths import ANNOTATIONS, SPEC, STATUS, Path, is_within
from apiserver.explore.results import Run
from apiserver.explore.running.stack_traces import StackTrace
from apiserver.server.interception import LoggedRequest
from apiserver.testing.operator.permissions import MissingRule

Facts = ParamSpec("Facts")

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
        condition: When it applies, as a sentence for users.
        reason: Why that is no alarm, as a sentence for users.
        covers_field: Returns whether a field is not compared at all.
        covers_difference: Returns whether it applies to a difference. Outside of a check, the context is None.
    """

    id: str
    effect: Effect
    condition: str
    reason: str
    covers_field: Callable[[ObjectName, Path], bool] | None = None
    covers_difference: Callable[[Difference, CheckContext | None], bool] | None = None


@dataclass(frozen=True, eq=False)
class ToleranceWithCondition(Tolerance, Generic[Facts]):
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
    "The references disagree on it.",
    "It is random, like a password.",
    holds=_references_disagree,
)

INCIDENTAL = Tolerance(
    "incidental",
    Effect.IGNORE,
    "A UID, address, generated name, node, CA or time of the run differs, or an APIService's status.",
    "Each run has its own.",
    covers_field=predicates.is_incidental,
)

BOOKKEEPING = Tolerance(
    "bookkeeping",
    Effect.IGNORE,
    "Kubernetes records writes in the field, as in `generation` or `managedFields`.",
    "Retries change it.",
    covers_field=predicates.is_bookkeeping,
)


def _only_shows_activity(name: ObjectName) -> bool:
    return name.group_kind in _ACTIVITY_KINDS


EVENTS_AND_LEASES = ToleranceWithCondition(
    "events-and-leases",
    Effect.IGNORE,
    "The object is an Event, a Lease or a kopf peering.",
    "It only shows activity.",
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
    "A quantity is written differently, or a spec or status field is empty instead of absent.",
    "The meaning is the same.",
    holds=_has_other_forms,
)

LIST_ORDER = Tolerance(
    "list-order",
    Effect.IGNORE,
    "A list that is not atomic has another order; in a check, any list.",
    "Items are added as things happen.",
    covers_difference=predicates.is_order,
)

STATUS_MESSAGE = Tolerance(
    "status-message",
    Effect.IGNORE,
    "A condition's `message` differs; in a check, any `message` or `reason` field of a status. "
    "The references do not show that the field follows the spec.",
    "It says how the state was reached.",
    covers_field=predicates.is_built_in_condition_message,
    covers_difference=predicates.is_wording,
)

KOPF_RECORD = Tolerance(
    "kopf-record",
    Effect.IGNORE,
    "kopf's records of retries differ; in a check, any of its records.",
    "They say what was handled.",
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
    "A terminating pod, a ControllerRevision or a ReplicaSet without replicas exists.",
    "It is left from a deletion or rollout.",
    holds=_is_retired,
)

HISTORY_FIELD = Tolerance(
    "history-field",
    Effect.WARN,
    "A status field looks like a duration or generation; in a check also like a counter, "
    "message or past value, or is additional, or a number in metadata grows.",
    "It may record history, but that is a guess.",
    covers_difference=predicates.may_record_history,
)

# ---- checks ----

ADDED_RECORD = Tolerance(
    "added-record",
    Effect.IGNORE,
    "A check adds an annotation with a time, or Kubernetes adds a status field that reports no failure.",
    "A check takes more steps than its references.",
    covers_difference=predicates.is_added_record,
)

MANAGED_OBJECT = Tolerance(
    "managed-object",
    Effect.IGNORE,
    "In a check, ReplicaSets or endpoints differ or volumes remain, and the operator writes none.",
    "Kubernetes manages them.",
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
    "A second custom resource adds to a dependent without a controller.",
    "The object may serve both.",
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
    "Two custom resources want one dependent, whose name contains a value of both specs.",
    "A user might choose different values.",
    holds=_is_named_by_both_specs,
)


def _is_missing_after_deletion(difference: Difference, *, is_sample_deleted: bool) -> bool:
    return is_sample_deleted and difference.kind == "missing"


DESTROYED_OBJECT = ToleranceWithCondition(
    "destroyed-object",
    Effect.WARN,
    "After the sample's deletion, an object that existed before the sample is missing.",
    "The operator may have adopted it.",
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
    "In a check, only hashes in dependents' own annotations differ.",
    "A hash may include the generation.",
    holds=_are_hashes_of_dependents,
)

# ---- runs with a fault ----


def _is_less_often(count: int, usual_count: int) -> bool:
    return count < usual_count


FEWER_WRITES = ToleranceWithCondition(
    "fewer-writes",
    Effect.IGNORE,
    "An object is created or deleted less often.",
    "An operator may skip intermediate states.",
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
    "After missed steps, something is as it was earlier with the same spec, or a volume was never needed.",
    "An operator acts only on the newest state.",
    holds=_is_due_to_missed_steps,
)

TRANSIENT_OBJECT = Tolerance(
    "transient-object",
    Effect.WARN,
    "A surplus object existed for a while.",
    "Nothing was lost.",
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
    "A dependent is created again after its owner's deletion.",
    "A stale cache makes most operators do so.",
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
    "The operator exits after a fault, and recovers when it is restarted.",
    "A kubelet restarts it too.",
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
    "No second run failed.",
    "The failure may be chance.",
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
    "A run without the fault shows the same.",
    "The fault is not the cause.",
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
    "An edit of a dependent stays, and no object is lost.",
    "Many operators create objects only once.",
    holds=_has_only_kept_edit,
)


def _needs_real_pod(request: LoggedRequest, *, has_exec_handlers: bool) -> bool:
    if request.subresource == "exec":
        return not has_exec_handlers
    return request.subresource in ("attach", "portforward", "proxy")


SIMULATED_POD = ToleranceWithCondition(
    "simulated-pod",
    Effect.WARN,
    "A check fails after an exec, attach, portforward or proxy request without a handler.",
    "A real pod might have responded.",
    holds=_needs_real_pod,
)


def _is_new_stack_trace(trace: StackTrace, usual_frames: Collection[str]) -> bool:
    return trace.frame not in usual_frames


STACK_TRACE = ToleranceWithCondition(
    "stack-trace",
    Effect.WARN,
    "The log has a stack trace that no reference has.",
    "Only the state decides.",
    holds=_is_new_stack_trace,
)


def _reports_injected_error(trace: StackTrace, requests: Iterable[LoggedRequest], *, has_faults: bool) -> bool:
    return has_faults and trace.reports_failure_of(requests)


INJECTED_ERROR = ToleranceWithCondition(
    "injected-error",
    Effect.IGNORE,
    "A stack trace reports the injected fault.",
    "Logging an error is correct.",
    holds=_reports_injected_error,
)


def _is_denied_read(missing: MissingRule) -> bool:
    return missing.is_read


DENIED_READ = ToleranceWithCondition(
    "denied-read",
    Effect.WARN,
    "RBAC denies a read without a fault.",
    "Operators probe for optional rights.",
    holds=_is_denied_read,
)


def _is_pending(pod: Object) -> bool:
    """Returns whether a pod is Pending. If the cluster is idle, such a pod will never start."""
    return bool(pod.get("status", {}).get("phase") == "Pending")


PENDING_POD = ToleranceWithCondition(
    "pending-pod",
    Effect.WARN,
    "A pod stays Pending in a reference.",
    "The cluster may lack something.",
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
    "A sample is rejected or does not work.",
    "Other samples can be checked.",
    holds=_has_obstacle,
)


def _is_unused(*, has_matched: bool, has_untried_faults: bool) -> bool:
    """Returns whether an accepted alarm has matched no run, although all of its faults were tried."""
    return not has_matched and not has_untried_faults


UNUSED_ENTRY = ToleranceWithCondition(
    "unused-entry",
    Effect.WARN,
    "An accepted alarm matches no run.",
    "The bug may be fixed.",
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
    SIMULATED_POD,
    STACK_TRACE,
    INJECTED_ERROR,
    DENIED_READ,
    PENDING_POD,
    SAMPLE_NOT_CHECKED,
    UNUSED_ENTRY,
)
TOLERANCES: Mapping[str, Tolerance] = {tolerance.id: tolerance for tolerance in _TABLE}

Exclusion = Mask | Tolerance
"""The reason why an object or a field is not compared: a mask of the user, or a tolerance."""


def describe_exclusion(exclusion: Exclusion) -> str:
    """Returns the reason for the list of what was not compared."""
    if isinstance(exclusion, Mask):
        return "a mask excludes it"
    return f"the tolerance {exclusion.id} ignores it"


class Tolerances:
    """The tolerances and masks of one exploration. Several threads may use an instance.

    Args:
        masks: The user's masks.
        disabled: The ids of the tolerances that are turned off.

    Raises:
        ValueError: A mask is invalid, or an id is unknown.
    """

    def __init__(self, masks: Iterable[str] = (), disabled: Iterable[str] = ()) -> None:
        self._masks = [Mask(text) for text in ([masks] if isinstance(masks, str) else masks)]
        self._used_masks: set[Mask] = set()
        self._disabled = frozenset([disabled] if isinstance(disabled, str) else disabled)
        if unknown := self._disabled - TOLERANCES.keys():
            raise ValueError(f"the tolerance {min(unknown)!r} is unknown: expected one of {', '.join(TOLERANCES)}")
        self._applied: set[str] = set()
        self._enabled = [tolerance for tolerance in _TABLE if tolerance.id not in self._disabled]
        self._exclusions: dict[tuple[ObjectName, Path], Exclusion | None] = {}

    def is_enabled(self, tolerance: Tolerance) -> bool:
        """Returns whether a tolerance is turned on. It does not count as applied."""
        return tolerance.id not in self._disabled

    def covers(self, tolerance: ToleranceWithCondition[Facts], *facts: Facts.args, **named_facts: Facts.kwargs) -> bool:
        """Returns whether the condition of a tolerance holds, and the tolerance is turned on. It then counts as applied."""
        return tolerance.holds(*facts, **named_facts) and self.apply(tolerance)

    def apply(self, tolerance: Tolerance) -> bool:
        """Marks a tolerance as applied, so that the report lists it, and returns True. Returns False if it is turned off.

        Unlike `covers`, it does not test the condition. The caller already knows that the condition holds.
        """
        if tolerance.id in self._disabled:
            return False
        self._applied.add(tolerance.id)
        return True

    def list_applied(self) -> list[Tolerance]:
        """Returns the tolerances that were applied so far, in the order of the table."""
        return [tolerance for tolerance in _TABLE if tolerance.id in self._applied]

    def list_notes(self) -> list[str]:
        """Returns a sentence for each mask that has excluded nothing so far. It may be misspelled, or no longer needed."""
        return [f"The mask {mask.text} matched nothing." for mask in self._masks if mask not in self._used_masks]

    def is_excluded(self, name: ObjectName, path: Path) -> bool:
        """Returns whether a field is never compared; with the empty path, whether the object is."""
        return self.find_exclusion(name, path) is not None

    def find_exclusion(self, name: ObjectName, path: Path = ()) -> Exclusion | None:
        """Returns what excludes a field or an object. A tolerance does not count as applied until the field differs."""
        key = name, path
        if key not in self._exclusions:
            masks = [mask for mask in self._masks if mask.covers(name, path)]
            self._used_masks.update(masks)
            rows = (row for row in self._enabled if row.covers_field and row.covers_field(name, path))
            self._exclusions[key] = masks[0] if masks else next(rows, None)
        return self._exclusions[key]

    def find(self, difference: Difference, check: CheckContext | None = None) -> Tolerance | None:
        """Returns a tolerance that covers a difference, if possible one that ignores it. It does not count as applied."""
        warning = None
        for tolerance in self._enabled:
            if tolerance.covers_difference and tolerance.covers_difference(difference, check):
                if tolerance.effect is Effect.IGNORE:
                    return tolerance
                warning = tolerance
        return warning
