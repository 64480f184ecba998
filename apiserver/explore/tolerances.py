"""The one table of everything that `explore` tolerates: what it ignores, and what it reports only as a warning."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import Enum
from typing import NamedTuple

from apiserver.explore.comparing.masks import Masks
from apiserver.explore.differences import ObjectName

MISSED_STEP = "missed-step"
TRANSIENT_OBJECT = "transient-object"
RECREATED_DEPENDENT = "recreated-dependent"
OPAQUE_ANNOTATION = "opaque-annotation"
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
    """A row of the table."""

    id: str
    effect: Effect
    condition: str
    reason: str


_TABLE = (
    # ---- runs with a fault ----
    Tolerance(
        MISSED_STEP,
        Effect.IGNORE,
        "After missed steps, something is as it was earlier with the same spec.",
        "An operator acts only on the newest state.",
    ),
    Tolerance(TRANSIENT_OBJECT, Effect.WARN, "A surplus object existed for a while.", "Nothing was lost."),
    Tolerance(
        RECREATED_DEPENDENT,
        Effect.WARN,
        "A dependent is created again after its sample's deletion.",
        "A stale cache makes most operators do so.",
    ),
    # ---- whole runs ----
    Tolerance(UNCONFIRMED, Effect.WARN, "A second run does not fail.", "The failure may be chance."),
    Tolerance(ALSO_WITHOUT_FAULT, Effect.WARN, "A control run shows the same.", "The fault is not the cause."),
    Tolerance(
        EDIT_NOT_REVERTED, Effect.WARN, "An edit of a dependent stays.", "Many operators create objects only once."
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


class Tolerances(Masks):
    """The tolerances and masks of one exploration. Several threads may use an instance.

    Args:
        masks: The user's masks.
        disabled: The ids of the tolerances that are turned off.

    Raises:
        ValueError: A mask is invalid, or an id is unknown.
    """

    def __init__(self, masks: Iterable[str] = (), disabled: Iterable[str] = ()) -> None:
        super().__init__(masks)
        self._disabled = frozenset([disabled] if isinstance(disabled, str) else disabled)
        if unknown := self._disabled - TOLERANCES.keys():
            raise ValueError(f"the tolerance {min(unknown)!r} is unknown: expected one of {', '.join(TOLERANCES)}")
        self._applied: set[str] = set()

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

    def is_excluded(self, name: ObjectName, path: str) -> bool:
        """Returns whether a field is never compared; with the empty path, whether the object is."""
        return bool(self.find_reason(name, path))
