"""DRA consumable capacity: computes how much of a device's capacity a request consumes.

A device publishes capacities such as {"memory": {"value": "80Gi", "requestPolicy": {…}}}. A request names some of them, and
the policy rounds the amount up: to one of `validValues`, or to `validRange.min` plus a multiple of `validRange.step`. For any
other capacity, the request consumes the policy's `default`, or all of it.

Amounts are integers: billionths, the precision of a Kubernetes quantity.

Upstream: k8s.io/dynamic-resource-allocation/structured/internal/experimental/consumable_capacity.go.
"""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal
from functools import lru_cache

from apiserver.objects import api
from apiserver.objects.meta import canonical_quantity, format_quantity, parse_quantity, quantity_format

Quantity = str | int | float

_UNIT = 10**9
_MILLI = 10**6
_MAX = 2**63 - 1


class CapacityError(Exception):
    """A capacity request cannot be represented in the range arithmetic of a device's policy."""


@lru_cache(maxsize=4096, typed=True)
def nano_value(quantity: Quantity) -> int:
    return int(parse_quantity(quantity).scaleb(9))


def consumed_capacity(
    requests: Mapping[str, Quantity], capacity: Mapping[str, api.DeviceCapacity]
) -> dict[str, str] | None:
    """Returns the quantity consumed of each capacity, or None if the device is too small or lacks a capacity.

    `requests` is the request's `capacity.requests`, and `capacity` is the device's. Raises CapacityError.
    """
    if any(name not in capacity for name in requests):
        return None
    consumed = {name: _round_up(name, requests.get(name), capacity[name]) for name in sorted(capacity)}
    fits = all(
        nano_value(amount) <= nano_value(capacity[name]["value"])
        and _allows(capacity[name].get("requestPolicy"), amount)
        for name, amount in consumed.items()
    )
    return consumed if fits else None


def _round_up(name: str, request: Quantity | None, capacity: api.DeviceCapacity) -> str:
    policy = capacity.get("requestPolicy") or {}
    if request is None:
        return canonical_quantity(policy.get("default") or capacity["value"])
    if (policy.get("validRange") or {}).get("min") is not None:
        try:
            return _round_up_in_range(request, policy["validRange"])
        except CapacityError as error:
            raise CapacityError(f'capacity "{name}": {error}') from None
    larger = [value for value in policy.get("validValues") or () if nano_value(request) <= nano_value(value)]
    return canonical_quantity(larger[0] if larger else request)


def _unit_of(valid_range: api.CapacityRequestPolicyRange) -> int:
    """Returns the unit of a range: thousandths, or whole units if it has smaller fractions or is very large."""
    quantities = valid_range.get("min"), valid_range.get("max"), valid_range.get("step")
    limits = [nano_value(quantity) for quantity in quantities if quantity is not None]
    exact = all(limit % _MILLI == 0 and limit // _MILLI <= _MAX for limit in limits)
    return _MILLI if exact and nano_value(valid_range["step"]) else _UNIT


def _round_up_in_range(request: Quantity, valid_range: api.CapacityRequestPolicyRange) -> str:
    amount = nano_value(request)
    lowest = nano_value(valid_range["min"])
    step = valid_range.get("step")
    if amount < lowest:
        return canonical_quantity(valid_range["min"])
    if step is None:
        return canonical_quantity(request)
    unit = _unit_of(valid_range)
    problem = "capacity request cannot be represented in the device's range arithmetic"
    if unit == _MILLI and (amount % unit or amount // unit > _MAX):
        raise CapacityError(f"{problem}: request {canonical_quantity(request)} is not a representable milli value")
    amount, lowest, size = (-(-nanos // unit) for nanos in (amount, lowest, nano_value(step)))
    rounded = lowest + -(-(amount - lowest) // max(size, 1)) * size
    if rounded > _MAX:
        limit = "the milli-value range" if unit == _MILLI else "MaxInt64"
        raise CapacityError(
            f"{problem}: rounding request {canonical_quantity(request)} up to the next step passes {limit}"
        )
    return format_quantity(Decimal(rounded * unit).scaleb(-9), quantity_format(step))


def _allows(policy: api.CapacityRequestPolicy | None, quantity: str) -> bool:
    """Returns whether a policy accepts an amount that was rounded up."""
    if not policy:
        return True
    amount = nano_value(quantity)
    if policy.get("default") is not None and amount == nano_value(policy["default"]):
        return True
    valid_range = policy.get("validRange")
    if not valid_range:
        values = policy.get("validValues") or ()
        return not values or any(amount == nano_value(value) for value in values)
    if valid_range.get("max") is not None and amount > nano_value(valid_range["max"]):
        return False
    if valid_range.get("step") is None:
        return True
    unit = _unit_of(valid_range)
    if unit == _MILLI and amount % unit:
        return False
    amount, lowest, size = (
        -(-nanos // unit) for nanos in (amount, nano_value(valid_range["min"]), nano_value(valid_range["step"]))
    )
    return (amount - lowest) % max(size, 1) == 0
