"""PriorityLevelConfiguration (flowcontrol.apiserver.k8s.io/v1): the concurrency limit of a priority level.

Upstream: pkg/apis/flowcontrol/v1/defaults.go, pkg/apis/flowcontrol/validation.
"""

from __future__ import annotations

from math import ceil, log2

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import choice
from apiserver.objects.kinds.flowcontrol.flow_schema import CATCH_ALL, EXEMPT, validate_fixed_spec, validate_status
from apiserver.objects.kinds.strategy import empty_status, replace_status_keeping_metadata, set_missing
from apiserver.objects.kinds.tables import AGE, NAME, NONE, column, table_of
from apiserver.objects.meta import forbidden, invalid, missing

_Shares = api.ExemptPriorityLevelConfiguration | api.LimitedPriorityLevelConfiguration

MAX_QUEUES = 10_000_000
MAX_HASH_BITS = 60

_ROUND_TRIP = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares"
_CATCH_ALL_LIMITS = {"nominalConcurrencyShares": 5, "lendablePercent": 0, "limitResponse": {"type": "Reject"}}
_QUEUING = {"handSize": 8, "queues": 64, "queueLengthLimit": 50}


def _default(level: api.PriorityLevelConfiguration) -> None:
    spec = level.setdefault("spec", {})
    for holder, shares in ((spec.get("exempt"), 0), (spec.get("limited"), 30)):
        if holder is not None:
            if holder.get("nominalConcurrencyShares") is None:
                holder["nominalConcurrencyShares"] = shares
            holder.setdefault("lendablePercent", 0)
    queuing = ((spec.get("limited") or {}).get("limitResponse") or {}).get("queuing")
    if queuing is not None:
        for field, value in _QUEUING.items():
            set_missing(queuing, field, value)


def _validate(level: api.PriorityLevelConfiguration) -> Causes:
    if _ROUND_TRIP in (level["metadata"].get("annotations") or {}):
        yield forbidden("metadata.annotations", f"annotation '{_ROUND_TRIP}' is forbidden")
    yield from _validate_spec(level)
    spec = level.get("spec") or {}
    if level["metadata"].get("name") == EXEMPT and (spec.get("type") != "Exempt" or "limited" in spec):
        yield invalid("spec", spec, "spec of 'exempt' except the 'spec.exempt' field must equal the fixed value")
    yield from validate_fixed_spec(level, {CATCH_ALL: {"type": "Limited", "limited": _CATCH_ALL_LIMITS}})


def _validate_spec(level: api.PriorityLevelConfiguration) -> Causes:
    spec = level.get("spec") or {}
    type_, limited, exempt = spec.get("type", ""), spec.get("limited"), spec.get("exempt")
    if (level["metadata"].get("name") == EXEMPT) != (type_ == "Exempt"):
        yield invalid("spec.type", type_, "must be 'Exempt' if and only if `name` is 'exempt'")
    if type_ == "Exempt":
        if limited is not None:
            yield forbidden("spec.limited", "must be nil if the type is not Limited")
        yield from _validate_shares(exempt or {}, "spec.exempt")
        return
    if type_ != "Limited":
        yield from _validate_type(type_, "spec.type", ("Exempt", "Limited"))
        return
    if exempt is not None:
        yield forbidden("spec.exempt", "must be nil if the type is Limited")
    if limited is None:
        yield missing("spec.limited", "must not be empty when type is Limited")
        return
    yield from _validate_limited(limited, "spec.limited")


def _validate_type(type_: str, path: str, choices: tuple[str, ...]) -> list[Cause]:
    return choice(type_, path, choices, nullable=not is_enabled("PriorityLevelTypesRequired"))


def _validate_shares(holder: _Shares, path: str) -> list[Cause]:
    shares, percent = holder.get("nominalConcurrencyShares", 0), holder.get("lendablePercent", 0)
    causes = []
    if shares < 0:
        causes.append(invalid(f"{path}.nominalConcurrencyShares", shares, "must be a non-negative integer"))
    if not 0 <= percent <= 100:
        causes.append(invalid(f"{path}.lendablePercent", percent, "must be between 0 and 100, inclusive"))
    return causes


def _validate_limited(limited: api.LimitedPriorityLevelConfiguration, path: str) -> list[Cause]:
    causes, borrowed = _validate_shares(limited, path), limited.get("borrowingLimitPercent")
    if borrowed is not None and borrowed < 0:
        why = "if specified, must be a non-negative integer"
        causes.append(invalid(f"{path}.borrowingLimitPercent", borrowed, why))
    response, where = limited.get("limitResponse") or {}, f"{path}.limitResponse"
    type_, queuing = response.get("type", ""), response.get("queuing")
    if type_ not in ("Queue", "Reject"):
        causes += _validate_type(type_, f"{where}.type", ("Queue", "Reject"))
    elif queuing is None:
        if type_ == "Queue":
            causes.append(missing(f"{where}.queuing", "must not be empty if limited.limitResponse.type is Limited"))
    elif type_ == "Queue":
        causes += _validate_queuing(queuing, f"{where}.queuing")
    else:
        causes.append(forbidden(f"{where}.queuing", "must be nil if limited.limitResponse.type is not Limited"))
    return causes


def _validate_queuing(queuing: api.QueuingConfiguration, path: str) -> Causes:
    """Validates shuffle sharding: a hash of a request's flow chooses `handSize` candidates from all queues."""
    queues, hand = queuing["queues"], queuing["handSize"]
    for field, value in (("queueLengthLimit", queuing["queueLengthLimit"]), ("queues", queues), ("handSize", hand)):
        if value <= 0:
            yield invalid(f"{path}.{field}", value, "must be positive")
    if queues > MAX_QUEUES:
        yield invalid(f"{path}.queues", queues, f"must not be greater than {MAX_QUEUES}")
    if hand > queues:
        yield invalid(f"{path}.handSize", hand, f"should not be greater than queues ({queues})")
    elif hand > 0 and ceil(log2(queues) * hand) > MAX_HASH_BITS:
        what = f"required entropy bits of deckSize {queues} and handSize {hand}"
        yield invalid(f"{path}.handSize", hand, f"{what} should not be greater than {MAX_HASH_BITS}")


_LIMITED = "spec.limited"
RESOURCE = declare(
    "flowcontrol.apiserver.k8s.io/v1 prioritylevelconfigurations",
    api.PriorityLevelConfiguration,
    table=table_of(
        NAME,
        column("Type", "spec.type"),
        column("NominalConcurrencyShares", f"{_LIMITED}.nominalConcurrencyShares", NONE),
        column("Queues", f"{_LIMITED}.limitResponse.queuing.queues", NONE),
        column("HandSize", f"{_LIMITED}.limitResponse.queuing.handSize", NONE),
        column("QueueLengthLimit", f"{_LIMITED}.limitResponse.queuing.queueLengthLimit", NONE),
        AGE,
    ),
    tracks_generation=True,
    defaults=_default,
    prepare_create=empty_status,
    prepare_status_update=replace_status_keeping_metadata,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    validate=_validate,
    validate_status=validate_status,
)
