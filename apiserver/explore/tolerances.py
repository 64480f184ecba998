"""The one table of everything that `explore` tolerates: what it ignores, and what it reports only as a warning.

A tolerance that depends only on one field or one difference has its predicate in the table. For any other, the code that
knows the condition calls `Tolerances.apply` with the id.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from typing import NamedTuple

from apiserver.explore.comparing import predicates
from apiserver.explore.comparing.masks import Mask
from apiserver.explore.comparing.predicates import CheckContext
from apiserver.explore.differences import Difference, ObjectName
from apiserver.explore.paths import Path

VARYING = "varying"
INCIDENTAL = "incidental"
BOOKKEEPING = "bookkeeping"
EVENTS_AND_LEASES = "events-and-leases"
EQUIVALENT_FORM = "equivalent-form"
LIST_ORDER = "list-order"
STATUS_MESSAGE = "status-message"
KOPF_RECORD = "kopf-record"
RETIRED_OBJECT = "retired-object"
HISTORY_FIELD = "history-field"
ADDED_RECORD = "added-record"
MANAGED_OBJECT = "managed-object"
SHARED_OBJECT = "shared-object"
SHARED_NAME = "shared-name"
DESTROYED_OBJECT = "destroyed-object"
OPAQUE_ANNOTATION = "opaque-annotation"
FEWER_WRITES = "fewer-writes"
MISSED_STEP = "missed-step"
TRANSIENT_OBJECT = "transient-object"
RECREATED_DEPENDENT = "recreated-dependent"
EXIT_AFTER_FAULT = "exit-after-fault"
UNCONFIRMED = "unconfirmed"
ALSO_WITHOUT_FAULT = "also-without-fault"
EDIT_NOT_REVERTED = "edit-not-reverted"
SIMULATED_POD = "simulated-pod"
STACK_TRACE = "stack-trace"
INJECTED_ERROR = "injected-error"
DENIED_READ = "denied-read"
PENDING_POD = "pending-pod"
SAMPLE_NOT_CHECKED = "sample-not-checked"
UNUSED_ENTRY = "unused-entry"


class Effect(Enum):
    """What becomes of a finding that would otherwise be an alarm."""

    IGNORE = "ignore"
    WARN = "warn"


class Tolerance(NamedTuple):
    """A row of the table.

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


_TABLE = (
    # ---- all comparisons ----
    Tolerance(VARYING, Effect.IGNORE, "The references disagree on it.", "It is random, like a password."),
    Tolerance(
        INCIDENTAL,
        Effect.IGNORE,
        "A UID, address, generated name, node, CA or time of the run differs, or an APIService's status.",
        "Each run has its own.",
        covers_field=predicates.is_incidental,
    ),
    Tolerance(
        BOOKKEEPING,
        Effect.IGNORE,
        "Kubernetes records writes in the field, as in `generation` or `managedFields`.",
        "Retries change it.",
        covers_field=predicates.is_bookkeeping,
    ),
    Tolerance(
        EVENTS_AND_LEASES,
        Effect.IGNORE,
        "The object is an Event, a Lease or a kopf peering.",
        "It only shows activity.",
    ),
    Tolerance(
        EQUIVALENT_FORM,
        Effect.IGNORE,
        "A quantity is written differently, or a spec or status field is empty instead of absent.",
        "The meaning is the same.",
    ),
    Tolerance(
        LIST_ORDER,
        Effect.IGNORE,
        "A list that is not atomic has another order; in a check, any list.",
        "Items are added as things happen.",
        covers_difference=predicates.is_order,
    ),
    Tolerance(
        STATUS_MESSAGE,
        Effect.IGNORE,
        "A condition's `message` differs; in a check, any `message` or `reason` field of a status. "
        "The references do not show that the field follows the spec.",
        "It says how the state was reached.",
        covers_field=predicates.is_built_in_condition_message,
        covers_difference=predicates.is_wording,
    ),
    Tolerance(
        KOPF_RECORD,
        Effect.IGNORE,
        "kopf's records of retries differ; in a check, any of its records.",
        "They say what was handled.",
        covers_field=predicates.is_kopf_attempt,
        covers_difference=predicates.is_kopf_record,
    ),
    Tolerance(
        RETIRED_OBJECT,
        Effect.IGNORE,
        "A terminating pod, a ControllerRevision or a ReplicaSet without replicas exists.",
        "It is left from a deletion or rollout.",
    ),
    Tolerance(
        HISTORY_FIELD,
        Effect.WARN,
        "A status field looks like a duration or generation; in a check also like a counter, "
        "message or past value, or is additional, or a number in metadata grows.",
        "It may record history, but that is a guess.",
        covers_difference=predicates.may_record_history,
    ),
    # ---- checks ----
    Tolerance(
        ADDED_RECORD,
        Effect.IGNORE,
        "A check adds an annotation with a time, or Kubernetes adds a status field that reports no failure.",
        "A check takes more steps than its references.",
        covers_difference=predicates.is_added_record,
    ),
    Tolerance(
        MANAGED_OBJECT,
        Effect.IGNORE,
        "In a check, ReplicaSets or endpoints differ or volumes remain, and the operator writes none.",
        "Kubernetes manages them.",
        covers_difference=predicates.is_managed_by_kubernetes,
    ),
    Tolerance(
        SHARED_OBJECT,
        Effect.IGNORE,
        "A second custom resource adds to a dependent without a controller.",
        "The object may serve both.",
    ),
    Tolerance(
        SHARED_NAME,
        Effect.WARN,
        "Two custom resources want one dependent, whose name contains a value of both specs.",
        "A user might choose different values.",
    ),
    Tolerance(
        DESTROYED_OBJECT,
        Effect.WARN,
        "After the sample's deletion, an object that existed before the sample is missing.",
        "The operator may have adopted it.",
    ),
    Tolerance(
        OPAQUE_ANNOTATION,
        Effect.WARN,
        "In a check, only hashes in dependents' own annotations differ.",
        "A hash may include the generation.",
    ),
    # ---- runs with a fault ----
    Tolerance(
        FEWER_WRITES,
        Effect.IGNORE,
        "An object is created or deleted less often.",
        "An operator may skip intermediate states.",
    ),
    Tolerance(
        MISSED_STEP,
        Effect.IGNORE,
        "After missed steps, something is as it was earlier with the same spec, or a volume was never needed.",
        "An operator acts only on the newest state.",
    ),
    Tolerance(
        TRANSIENT_OBJECT,
        Effect.WARN,
        "A surplus object existed for a while.",
        "Nothing was lost.",
        covers_difference=predicates.is_transient,
    ),
    Tolerance(
        RECREATED_DEPENDENT,
        Effect.WARN,
        "A dependent is created again after its owner's deletion.",
        "A stale cache makes most operators do so.",
    ),
    Tolerance(
        EXIT_AFTER_FAULT,
        Effect.IGNORE,
        "The operator exits after a fault, and recovers when it is restarted.",
        "A kubelet restarts it too.",
    ),
    # ---- whole runs ----
    Tolerance(UNCONFIRMED, Effect.WARN, "No second run has failed.", "The failure may be chance."),
    Tolerance(
        ALSO_WITHOUT_FAULT, Effect.WARN, "A run without the fault shows the same.", "The fault is not the cause."
    ),
    Tolerance(
        EDIT_NOT_REVERTED,
        Effect.WARN,
        "An edit of a dependent stays, and no object is lost.",
        "Many operators create objects only once.",
    ),
    Tolerance(
        SIMULATED_POD,
        Effect.WARN,
        "A check fails after an exec, attach, portforward or proxy request without a handler.",
        "A real pod might have responded.",
    ),
    Tolerance(STACK_TRACE, Effect.WARN, "The log has a stack trace that no reference has.", "Only the state decides."),
    Tolerance(
        INJECTED_ERROR, Effect.IGNORE, "A stack trace reports the injected fault.", "Logging an error is correct."
    ),
    Tolerance(DENIED_READ, Effect.WARN, "RBAC denies a read without a fault.", "Operators probe for optional rights."),
    Tolerance(PENDING_POD, Effect.WARN, "A pod stays Pending in a reference.", "The cluster may lack something."),
    Tolerance(
        SAMPLE_NOT_CHECKED, Effect.WARN, "A sample is rejected or does not work.", "Other samples can be checked."
    ),
    Tolerance(UNUSED_ENTRY, Effect.WARN, "An accepted alarm matches no run.", "The bug may be fixed."),
)
TOLERANCES: Mapping[str, Tolerance] = {tolerance.id: tolerance for tolerance in _TABLE}

Exclusion = Mask | Tolerance
"""What keeps an object or a field from being compared."""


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

    def is_enabled(self, tolerance_id: str) -> bool:
        """Returns whether a tolerance is turned on. It does not count as applied."""
        return tolerance_id not in self._disabled

    def apply(self, tolerance_id: str) -> bool:
        """Returns False if a tolerance is turned off. Otherwise records that it was applied, and returns True."""
        assert tolerance_id in TOLERANCES, tolerance_id
        if tolerance_id in self._disabled:
            return False
        self._applied.add(tolerance_id)
        return True

    def list_applied(self) -> list[Tolerance]:
        """Returns the tolerances that were applied so far, in the order of the table."""
        return [tolerance for tolerance in _TABLE if tolerance.id in self._applied]

    def list_notes(self) -> list[str]:
        """Returns a sentence for each mask that has excluded nothing so far. It may be misspelt, or no longer needed."""
        return [f"The mask {mask.text} has matched nothing." for mask in self._masks if mask not in self._used_masks]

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
