"""Validation shared by the Dynamic Resource Allocation kinds: names, selectors, configuration, taints and tolerations.

Upstream: pkg/apis/resource/validation.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.fields import (
    check_each,
    choice,
    csi_driver,
    dns_subdomain,
    label_name,
    label_value,
    too_many,
)
from apiserver.objects.meta import compile_failure, duplicate, encode, forbidden, invalid, missing, too_long
from apiserver.objects.semantics.devices import MAX_SELECTOR_COST, device_selector

MAX_SELECTORS = 32
MAX_SELECTOR_BYTES = 10 * 1024
MAX_SELECTORS_CHARS = 128 * 1024
"""Limit for all selectors of an object together.

Kubernetes has no such limit, but compiles faster. It allows twelve selectors of the maximum length; an object with more
is invalid.
"""
COMPILE_WEIGHT = 100
"""The time to compile a selector, relative to decoding JSON of the same length. See `Resource.validation_cost`."""
MAX_CONFIGURATIONS = 32
MAX_PARAMETERS_BYTES = 10 * 1024
MAX_POOL_NAME = 253
MAX_IDENTIFIER = 32
MAX_BINDING_CONDITIONS = 4


_EFFECTS = ("NoExecute", "NoSchedule")
_OPERATORS = ("Equal", "Exists")

_IDENTIFIER = re.compile("[A-Za-z_][A-Za-z0-9_]*")
_IDENTIFIER_MESSAGE = (
    "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_' "
    f"(e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is '{_IDENTIFIER.pattern}')"
)


def bounded[Item](
    items: Sequence[Item] | None,
    path: str,
    limit: int,
    check: Callable[[Item, str], Causes],
    key: Callable[[Item], Hashable] | None = None,
    key_field: str = "",
) -> list[Cause]:
    """Validates a list of at most `limit` items. `key` returns the value that must be unique, and `key_field` names it."""
    if len(items or ()) > limit:
        return [too_many(path, len(items or ()), limit)]
    causes = check_each(items, path, check)
    return causes if key is None else [*causes, *no_duplicates(map(key, items or ()), path, key_field)]


def no_duplicates(keys: Iterable[Hashable], path: str, key_field: str = "") -> Causes:
    suffix = f".{key_field}" if key_field and not is_enabled("DeviceErrorsReworded") else ""
    seen: set[Hashable] = set()
    for index, key in enumerate(keys):
        if key in seen:
            yield duplicate(f"{path}[{index}]{suffix}", key)
        seen.add(key)


# Names ----------------------------------------------------------------------------------------------------------------


def pool_name(name: str, path: str) -> list[Cause]:
    """Validates a pool name: DNS subdomains, separated by slashes."""
    if not name:
        return [missing(path)]
    causes = [too_long(path, MAX_POOL_NAME)] if len(name) > MAX_POOL_NAME else []
    return causes + [cause for segment in name.split("/") for cause in dns_subdomain(segment, path)]


def qualified_name(name: str, path: str) -> list[Cause]:
    """Validates the name of an attribute or capacity: an identifier with an optional domain prefix."""
    segments = name.split("/", 2)
    if not is_enabled("DeviceErrorsReworded") and (not name or len(segments) > 2):
        return [] if name else [missing(path, "name required")]
    if len(segments) == 1:
        return _validate_identifier(name, path)
    if len(segments) > 2:
        return [invalid(path, name, "must not contain more than one slash")]
    domain, identifier = segments
    causes = csi_driver(domain, path) if domain else [_empty(path, "domain")]
    return causes + (_validate_identifier(identifier, path) if identifier else [_empty(path, "name")])


def _empty(path: str, part: str) -> Cause:
    why = f"the {part} must not be empty"
    return invalid(path, "", why) if is_enabled("DeviceErrorsReworded") else missing(path, why)


def key_path(path: str, key: str) -> str:
    """Returns the field path for the errors of a key in the map at `path`."""
    return path if is_enabled("DeviceErrorsReworded") else f"{path}[{key}]"


def full_name(name: str, path: str) -> Causes:
    """Validates a fully qualified name, which must have a domain prefix."""
    yield from qualified_name(name, path)
    if "/" not in name and (name or is_enabled("DeviceErrorsReworded")):
        why = "a fully qualified name must be a domain and a name separated by a slash"
        yield invalid(path, name, why if is_enabled("DeviceErrorsReworded") else "must include a domain")


def _validate_identifier(name: str, path: str) -> list[Cause]:
    causes = [too_long(path, MAX_IDENTIFIER)] if len(name) > MAX_IDENTIFIER else []
    return causes if _IDENTIFIER.fullmatch(name) else [*causes, invalid(path, name, _IDENTIFIER_MESSAGE)]


# Selectors and configuration ------------------------------------------------------------------------------------------


def selectors(items: list[api.DeviceSelector] | None, path: str) -> list[Cause]:
    return bounded(items, path, MAX_SELECTORS, _validate_selector)


def _validate_selector(selector: api.DeviceSelector, path: str) -> list[Cause]:
    cel = selector.get("cel")
    if cel is None:
        return [missing(f"{path}.cel")]
    where, expression = f"{path}.cel.expression", cel.get("expression", "")
    if len(expression.encode()) > MAX_SELECTOR_BYTES:
        return [too_long(where, MAX_SELECTOR_BYTES)]
    try:
        compiled = device_selector(expression)
    except ValueError as error:
        return [compile_failure(where, expression, str(error))]
    return [forbidden(where, "too complex, exceeds cost limit")] if compiled.cost > MAX_SELECTOR_COST else []


def selectors_size(items: Iterable[api.ExactDeviceRequest | api.DeviceSubRequest | api.DeviceClassSpec]) -> int:
    """Returns the total number of characters in the selectors of device requests or DeviceClasses."""
    chosen = (selector.get("cel") or {} for item in items for selector in item.get("selectors") or ())
    return sum(len(cel.get("expression") or "") for cel in chosen)


def configuration(config: api.DeviceClassConfiguration, path: str) -> list[Cause]:
    """Validates opaque parameters for a driver."""
    opaque = config.get("opaque")
    if opaque is None:
        return [missing(f"{path}.opaque")]
    causes = csi_driver(opaque.get("driver", ""), f"{path}.opaque.driver")
    return causes + raw_object(opaque.get("parameters"), f"{path}.opaque.parameters", MAX_PARAMETERS_BYTES)


def raw_object(value: Any, path: str, limit: int) -> list[Cause]:
    """Validates an arbitrary JSON object that must not exceed the size limit."""
    if value is None:
        return [missing(path)]
    if len(encode(value)) > limit:
        return [too_long(path, limit)]
    return [] if isinstance(value, dict) else [invalid(path, "<value omitted>", "must be a valid JSON object")]


# Taints and tolerations -----------------------------------------------------------------------------------------------


def _effects() -> tuple[str, ...]:
    return (*_EFFECTS, "None") if is_enabled("DeviceTaintEffectNone") else _EFFECTS


def taint(item: api.DeviceTaint, path: str) -> list[Cause]:
    causes = label_name(item.get("key", ""), f"{path}.key") + label_value(item.get("value", ""), f"{path}.value")
    return causes + choice(item.get("effect"), f"{path}.effect", _effects())


def toleration(item: api.DeviceToleration, path: str) -> list[Cause]:
    key, operator, value = item.get("key", ""), item.get("operator", ""), item.get("value", "")
    causes = label_name(key, f"{path}.key") if key else []
    if operator == "Exists":
        if value:
            causes.append(invalid(f"{path}.value", value, "must be empty for operator `Exists`"))
    elif operator == "Equal":
        causes += label_value(value, f"{path}.value")
    else:
        causes += choice(operator, f"{path}.operator", _OPERATORS)
    return causes + choice(item.get("effect"), f"{path}.effect", _effects(), optional=True)


def default_tolerations(
    holder: api.DeviceRequestAllocationResult | api.ExactDeviceRequest | api.DeviceSubRequest,
) -> None:
    for item in holder.get("tolerations") or ():
        item.setdefault("operator", "Equal")


def binding_conditions(device: api.Device | api.DeviceRequestAllocationResult, path: str) -> Causes:
    """Validates bindingConditions and bindingFailureConditions. Neither may be set without the other."""
    wanted, failures = device.get("bindingConditions") or (), device.get("bindingFailureConditions") or ()
    yield from bounded(wanted, f"{path}.bindingConditions", MAX_BINDING_CONDITIONS, label_name)
    yield from bounded(failures, f"{path}.bindingFailureConditions", MAX_BINDING_CONDITIONS, label_name)
    yield from no_duplicates(wanted, f"{path}.bindingConditions")
    yield from no_duplicates(failures, f"{path}.bindingFailureConditions")
    for index, name in enumerate(failures):
        if name in wanted:
            why = "bindingFailureConditions must not overlap with bindingConditions"
            yield invalid(f"{path}.bindingFailureConditions[{index}]", name, why)
    if failures and not wanted:
        why = "bindingConditions are required to use bindingFailureConditions"
        yield invalid(f"{path}.bindingConditions", None, why)
    if wanted and not failures:
        why = "bindingFailureConditions are required to use bindingConditions"
        yield invalid(f"{path}.bindingFailureConditions", None, why)
