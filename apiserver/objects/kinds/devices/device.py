"""Validates the devices of a ResourceSlice: attributes, capacities, taints and consumed counters.

A device that allows multiple allocations has consumable capacities, of which each ResourceClaim takes a share. A
request policy defines which shares are valid.

Upstream: pkg/apis/resource/validation.
"""

from __future__ import annotations

from decimal import Decimal

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.devices.rules import (
    binding_conditions,
    bounded,
    key_path,
    no_duplicates,
    qualified_name,
    taint,
)
from apiserver.objects.kinds.fields import NOT_NEGATIVE, POSITIVE, dns_label, too_many
from apiserver.objects.meta import (
    SEMVER,
    forbidden,
    format_quantity,
    invalid,
    missing,
    parse_quantity,
    too_long,
)
from apiserver.objects.meta.values.quantity import equal_quantities

MAX_ATTRIBUTES = 32
"""Maximum number of attributes and capacities of a device."""
MAX_VALUE_CHARS = 64
MAX_TAINTS = 16
MAX_CONSUMPTIONS = 2
MAX_COUNTERS = 32
MAX_VALUES = 10

_NOT_VALID = "default value is not valid according to the requestPolicy"
_MAX_INT64 = 2**63 - 1
_TWO_POLICIES = 'exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time'


def validate_device(device: api.Device, path: str) -> Causes:
    attributes, capacity = device.get("attributes") or {}, device.get("capacity") or {}
    yield from dns_label(device.get("name", ""), f"{path}.name")
    count = len(attributes) + len(capacity)
    if count > MAX_ATTRIBUTES:
        yield invalid(path, count, f"the total number of attributes and capacities must not exceed {MAX_ATTRIBUTES}")
        return
    for name, attribute in attributes.items():
        yield from qualified_name(name, key_path(f"{path}.attributes", name))
        yield from _validate_attribute(attribute, f"{path}.attributes[{name}]")
    for name, value in capacity.items():
        yield from qualified_name(name, key_path(f"{path}.capacity", name))
        policy, where = value.get("requestPolicy"), f"{path}.capacity[{name}].requestPolicy"
        if policy is not None and not device.get("allowMultipleAllocations"):
            yield forbidden(where, "allowMultipleAllocations must be true")
        elif policy is not None:
            yield from _validate_request_policy(policy, parse_quantity(value["value"]), str(value["value"]), where)
    yield from bounded(device.get("taints"), f"{path}.taints", MAX_TAINTS, taint)
    consumed, where = device.get("consumesCounters"), f"{path}.consumesCounters"
    yield from bounded(
        consumed,
        where,
        MAX_CONSUMPTIONS,
        _validate_consumption,
        lambda consumption: consumption.get("counterSet", ""),
        "counterSet",
    )
    yield from binding_conditions(device, path)


def _validate_attribute(attribute: api.DeviceAttribute, path: str) -> Causes:
    version = attribute.get("version")
    if version is not None and not SEMVER.fullmatch(version):
        yield invalid(f"{path}.version", version, "must be a string compatible with semver.org spec 2.0.0")
    for kind, value in (("string", attribute.get("string", "")), ("version", attribute.get("version", ""))):
        if len(value.encode()) > MAX_VALUE_CHARS:
            yield too_long(f"{path}.{kind}", MAX_VALUE_CHARS)
    why = "exactly one value must be specified"
    if not attribute and not is_enabled("DeviceErrorsReworded"):
        yield missing(path, why)
    elif len(attribute) != 1:
        yield invalid(path, attribute or "", why)


def _validate_consumption(consumption: api.DeviceCounterConsumption, path: str) -> list[Cause]:
    name, where = consumption.get("counterSet"), f"{path}.counterSet"
    causes = dns_label(name, where) if name else [missing(where)]
    return causes + counters(consumption.get("counters"), f"{path}.counters")


def counters(by_name: dict[str, api.Counter] | None, path: str) -> list[Cause]:
    if not by_name:
        return [missing(path)]
    if len(by_name) > MAX_COUNTERS:
        return [too_many(path, len(by_name), MAX_COUNTERS)]
    return [cause for name in by_name for cause in dns_label(name, path)]


# Request policies -----------------------------------------------------------------------------------------------------


def _validate_request_policy(
    policy: api.CapacityRequestPolicy, capacity: Decimal, capacity_text: str, path: str
) -> list[Cause]:
    """Validates a request policy. `capacity` is the device's capacity as a number, `capacity_text` as a string."""
    values, limits, default = policy.get("validValues"), policy.get("validRange"), policy.get("default")
    if not values and limits is None:
        return []
    if values and limits is not None:
        return [forbidden(path, _TWO_POLICIES)]
    if default is None:
        return [missing(f"{path}.default", f"required when {'validValues' if values else 'validRange'} is defined")]
    if limits is None:
        return _validate_valid_values(policy["validValues"], default, capacity, capacity_text, f"{path}.validValues")
    return _validate_range(limits, default, capacity, capacity_text, f"{path}.validRange")


def _validate_valid_values(
    values: list[str], default: str, capacity: Decimal, capacity_text: str, path: str
) -> list[Cause]:
    quantities = [parse_quantity(value) for value in values]
    causes = [
        invalid(f"{path}[{index}]", values[index], "values must be sorted in ascending order")
        for index in range(1, len(values))
        if quantities[index - 1] > quantities[index]
    ]
    if len(values) > MAX_VALUES:
        causes.append(too_many(path, len(values), MAX_VALUES))
    else:
        for index, quantity in enumerate(quantities):
            if quantity > capacity:
                why = f"option is larger than capacity value: {capacity_text}"
                causes.append(invalid(f"{path}[{index}]", values[index], why))
        causes += no_duplicates((format(quantity.normalize(), "f") for quantity in quantities), path)
    if parse_quantity(default) not in quantities[:MAX_VALUES]:
        causes.append(invalid(path, default, _NOT_VALID))
    return causes


def _validate_range(
    limits: api.CapacityRequestPolicyRange, default: str, capacity: Decimal, capacity_text: str, path: str
) -> list[Cause]:
    if limits.get("min") is None:
        return [missing(f"{path}.min", "required when validRange is defined")]
    given = {"default": default, "min": limits["min"], "max": limits.get("max"), "step": limits.get("step")}
    strings = {name: string for name, string in given.items() if string is not None}
    quantities = {name: parse_quantity(string) for name, string in strings.items()}
    minimum, maximum, step = quantities["min"], quantities.get("max"), quantities.get("step")
    checks = [
        ("min", "min", minimum > capacity, f"min is larger than capacity value: {capacity_text}"),
        ("default", "default", quantities["default"] < minimum, f"default is less than min: {strings['min']}"),
    ]
    if maximum is not None:
        checks += [
            ("max", "min", minimum > maximum, f"min is larger than max: {strings['max']}"),
            ("max", "max", maximum > capacity, f"max is larger than capacity value: {capacity_text}"),
            ("default", "default", quantities["default"] > maximum, f"default is more than max: {strings['max']}"),
        ]
    causes = [invalid(f"{path}.{field}", strings[name], why) for field, name, is_invalid, why in checks if is_invalid]
    if any(quantity % 1 for quantity in quantities.values()):
        why = "value cannot be represented as a milli value"
        too_fine = [
            invalid(f"{path}.{name}", strings[name], why)
            for name, quantity in quantities.items()
            if quantity * 1000 % 1
        ]
        if too_fine:
            return causes + too_fine
    return causes if step is None else causes + _validate_step(quantities, strings, capacity, capacity_text, path)


def _exceeds_int64(quantity: Decimal, text: str) -> bool:
    """Returns whether `parse_quantity` has capped the value of `text`."""
    return quantity == _MAX_INT64 and not equal_quantities(text, str(_MAX_INT64))


def _validate_step(
    quantities: dict[str, Decimal], strings: dict[str, str], capacity: Decimal, capacity_text: str, path: str
) -> list[Cause]:
    """Validates the step of a range. The default and the maximum must be the minimum plus a whole number of steps."""
    minimum, step = quantities["min"], quantities["step"]
    if step <= 0:
        return [invalid(f"{path}.step", strings["step"], POSITIVE)]
    causes: list[Cause] = []
    if minimum + step > capacity:
        why = f"one step {format_quantity(minimum + step)} is larger than capacity value: {capacity_text}"
        causes.append(invalid(f"{path}.step", strings["step"], why))
    negative = [
        invalid(f"{path}.{name}", strings[name], NOT_NEGATIVE) for name, quantity in quantities.items() if quantity < 0
    ]
    too_large = [
        invalid(f"{path}.{name}", strings[name], f"must not be larger than {_MAX_INT64}")
        for name, quantity in quantities.items()
        if _exceeds_int64(quantity, strings[name]) and is_enabled("CapacityRangeFitsInt64")
    ]
    if negative or too_large:
        return causes + negative + too_large
    why = f"value is not a multiple of a given step ({strings['step']}) from ({strings['min']})"
    return causes + [
        invalid(f"{path}.step", strings[name], why)
        for name in ("default", "max")
        if name in quantities and (quantities[name] - minimum) % step
    ]
