"""Validates single field values: numbers, percentages, names, addresses, paths and enums.

Each function takes a value and its field path, and returns its errors; an empty list means that the value is valid.

Upstream, including the messages: apimachinery/pkg/util/validation, pkg/apis/core/validation.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Hashable, Iterable
from typing import Any

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import (
    INVALID_CIDR,
    INVALID_IP,
    AnyObject,
    Object,
    check_dns1035_label,
    check_dns1123_label,
    check_dns1123_subdomain,
    check_label_value,
    check_port_name,
    check_qualified_name,
    cidr_error,
    cidr_warnings,
    duplicate,
    equal_json,
    find_field,
    forbidden,
    invalid,
    ip_error,
    ip_warnings,
    missing,
    not_supported,
    parse_legacy_cidr,
    parse_legacy_ip,
    parse_quantity,
    too_long,
)

NOT_NEGATIVE = "must be greater than or equal to 0"
POSITIVE = "must be greater than zero"
PORT_RANGE = "must be between 1 and 65535, inclusive"
ID_RANGE = "must be between 0 and 2147483647, inclusive"
MODE_RANGE = "must be a number between 0 and 0777 (octal), both inclusive"
PERCENT = (
    "a valid percent string must be a numeric string followed by an ending '%' "
    "(e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')"
)

MAX_INT32 = 2**31 - 1


_PERCENT = re.compile("[0-9]+%")
_URL_PATH = re.compile(r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+")
_REASON = re.compile("[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?")
_REASON_MESSAGE = (
    "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric characters or "
    "'_,:', and must end with an alphanumeric character or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName',  or "
    f"'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex used for validation is '{_REASON.pattern}')"
)


def too_many(path: str, count: int, limit: int) -> Cause:
    return Cause("FieldValueTooMany", f"Too many: {count}: must have at most {limit} items", path)


def check_all(value: str, path: str, check: Callable[[str], list[str]]) -> list[Cause]:
    """Converts the errors that `check` finds in the value to causes."""
    return [invalid(path, value, why) for why in check(value)]


def required_string(value: Any, path: str, check: Callable[[str], list[str]]) -> list[Cause]:
    """Validates a required string with `check`."""
    return check_all(value, path, check) if value else [missing(path)]


def optional(value: Any, path: str, check: Callable[[str], list[str]]) -> list[Cause]:
    """Validates an optional string with `check`."""
    return check_all(value, path, check) if value else []


def check_each[Item](items: Iterable[Item] | None, path: str, check: Callable[[Item, str], Causes]) -> list[Cause]:
    """Validates each item of a list. check(item, path of the item) returns the item's errors."""
    return [cause for index, item in enumerate(items or ()) for cause in check(item, f"{path}[{index}]")]


def as_go_struct(obj: AnyObject, **fields: Any) -> Object:
    """Returns the object as error messages show a Go struct: with all fields, and capitalized field names.

    `fields` holds the field names in Go's order, with their zero values.
    """
    return {name[0].upper() + name[1:]: obj.get(name, value) for name, value in fields.items()}


def label_name(key: str, path: str) -> list[Cause]:
    return check_all(key, path, check_qualified_name)


def label_value(value: str, path: str) -> list[Cause]:
    return check_all(value, path, check_label_value)


def as_prefix(name: str) -> str:
    """Returns the name that is validated in place of a name prefix, which may end with a dash."""
    return f"{name[:-2]}a" if len(name) > 1 and name.endswith("-") else name


def dns_label(value: str, path: str) -> list[Cause]:
    return check_all(value, path, check_dns1123_label)


def dns_subdomain(value: str, path: str) -> list[Cause]:
    return check_all(value, path, check_dns1123_subdomain)


def csi_driver(name: str, path: str) -> list[Cause]:
    """Validates the name of a CSI driver."""
    if not name and is_enabled("EmptyDriverOnlyRequired"):
        return [missing(path)]
    causes = [missing(path)] if not name else [too_long(path, 63)] if len(name) > 63 else []
    return causes + [invalid(path, name, why) for why in check_dns1123_subdomain(name.lower())]


def domain_path(value: str, path: str) -> list[Cause]:
    """Validates a domain-prefixed path, such as "acme.io/foo"."""
    domain, _, rest = value.partition("/")
    if not value:
        return [missing(path)]
    if not domain or not rest:
        return [invalid(path, value, 'must be a domain-prefixed path (such as "acme.io/foo")')]
    causes = [invalid(path, domain, why) for why in check_dns1123_subdomain(domain)]
    if not _URL_PATH.fullmatch(rest):
        causes.append(invalid(path, rest, f"Invalid path (regex used for validation is '{_URL_PATH.pattern}')"))
    return causes


def unique(value: Hashable, path: str, seen: set[Any]) -> list[Cause]:
    """Rejects a value that is already in `seen`; otherwise adds it to `seen`."""
    if value in seen:
        return [duplicate(path, value)]
    seen.add(value)
    return []


def not_negative(value: int | None, path: str) -> list[Cause]:
    return [invalid(path, value, NOT_NEGATIVE)] if value is not None and value < 0 else []


def fields_not_negative(obj: AnyObject, path: str, *fields: str) -> list[Cause]:
    """Validates that these optional fields of the object at `path` are not negative."""
    return [cause for field in fields for cause in not_negative(obj.get(field), f"{path}.{field}")]


def port_number(number: int, path: str) -> list[Cause]:
    return [] if 1 <= number <= 65535 else [invalid(path, number, PORT_RANGE)]


def service_port(number: int, path: str) -> list[Cause]:
    """Validates the port of a Service that the API server calls."""
    return [] if 1 <= number <= 65535 else [invalid(path, number, f"port is not valid: {PORT_RANGE}")]


def port(value: int | str, path: str) -> list[Cause]:
    """Validates a port number, or the name of a container port."""
    return check_all(value, path, check_port_name) if isinstance(value, str) else port_number(value, path)


def choice(
    value: Any, path: str, choices: Iterable[str], why: str = "", *, optional: bool = False, nullable: bool = False
) -> list[Cause]:
    """Validates an enum.

    Args:
        value: The field's value.
        path: The field's path.
        choices: The supported values, in the order of Kubernetes' messages.
        why: The error detail for a missing value.
        optional: Whether the value may be missing or empty.
        nullable: Whether the value may be missing. An empty value is then unsupported.
    """
    if value is None or (value == "" and not nullable):
        return [] if optional or nullable else [missing(path, why)]
    return [] if value in choices else [not_supported(path, value, choices)]


def int_or_percent(value: int | str | None, path: str) -> list[Cause]:
    """Validates a non-negative number or a percentage."""
    if value is None:
        return []
    if isinstance(value, str):
        return [] if _PERCENT.fullmatch(value) else [invalid(path, value, PERCENT)]
    return not_negative(value, path)


def at_most_100_percent(value: int | str | None, path: str) -> list[Cause]:
    if isinstance(value, str) and _PERCENT.fullmatch(value) and float(value[:-1]) > 100:
        return [invalid(path, value, "must not be greater than 100%")]
    return []


def percent_value(value: int | str | None) -> int:
    """Returns the number, or the percentage as a number. An invalid percentage gives 0."""
    if isinstance(value, str):
        return int(min(float(value[:-1]), MAX_INT32)) if _PERCENT.fullmatch(value) else 0
    return value or 0


def ip(value: str, path: str, *, allow_special: bool = True, is_canonical: bool = False) -> list[Cause]:
    """Validates an IP address.

    `allow_special` allows loopback, link-local and unspecified addresses. `is_canonical` is passed to `ip_error`.
    """
    problem = ip_error(value, is_canonical=is_canonical)
    if problem and (is_canonical or _is_reported(problem)):
        return [invalid(path, value, problem)]
    if allow_special:
        return []
    address, causes = parse_legacy_ip(value), []
    if address.is_unspecified:
        causes.append(invalid(path, value, f"may not be unspecified ({value})"))
    if address.is_loopback:
        causes.append(invalid(path, value, "may not be in the loopback range (127.0.0.0/8, ::1/128)"))
    if address.is_link_local:
        causes.append(invalid(path, value, "may not be in the link-local range (169.254.0.0/16, fe80::/10)"))
    if address.is_multicast and address in _LINK_LOCAL_MULTICAST[address.version]:
        causes.append(invalid(path, value, "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)"))
    return causes


def check_service_name(name: str) -> list[str]:
    """Returns the errors of the name of a Service."""
    return check_dns1123_label(name) if is_enabled("RelaxedServiceNameValidation") else check_dns1035_label(name)


def no_ip(host: str, path: str) -> list[Cause]:
    is_ip = ip_error(host) != INVALID_IP  # includes addresses that strict validation rejects
    return [invalid(path, host, "must be a DNS name, not an IP address")] if is_ip else []


_LINK_LOCAL_MULTICAST: dict[int, Any] = {
    4: ipaddress.ip_network("224.0.0.0/24"),
    6: ipaddress.ip_network("ff02::/16"),
}


def cidr(value: str, path: str) -> list[Cause]:
    problem = cidr_error(value)
    return [invalid(path, value, problem)] if problem and _is_reported(problem) else []


def _is_reported(problem: str) -> bool:
    """Returns whether the error of an IP address or CIDR applies. Without strict validation, only syntax errors do."""
    return problem in (INVALID_IP, INVALID_CIDR) or is_enabled("StrictIPCIDRValidation")


def warnings_for_ip(value: str, path: str) -> list[str]:
    return [f"{path}: {warning}" for warning in ip_warnings(value)]


def warnings_for_cidr(value: str, path: str) -> list[str]:
    return [f"{path}: {warning}" for warning in cidr_warnings(value)]


def parse_network_or_none(value: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    """Returns the network of a CIDR, or None if it is invalid."""
    try:
        return parse_legacy_cidr(value).network
    except ValueError:
        return None


def quantity(value: Any, path: str) -> list[Cause]:
    return [invalid(path, value, NOT_NEGATIVE)] if parse_quantity(value) < 0 else []


def positive_quantity(value: Any, path: str) -> list[Cause]:
    return [invalid(path, value, POSITIVE)] if parse_quantity(value) <= 0 else []


def descending_path(value: str, path: str) -> list[Cause]:
    """Validates a relative path that must not leave its directory."""
    causes = [invalid(path, value, "must be a relative path")] if value.startswith("/") else []
    return causes + no_backsteps(value, path)


def no_backsteps(value: str, path: str) -> list[Cause]:
    return [invalid(path, value, "must not contain '..'")] if ".." in value.split("/") else []


def file_path(value: str, path: str) -> list[Cause]:
    """Validates the path of a file in a volume that the kubelet fills. Names that begin with two dots are reserved."""
    causes = descending_path(value, path)
    if value.startswith("..") and not value.startswith("../"):
        causes.append(invalid(path, value, "must not start with '..'"))
    return causes


def unchanged(new: Any, path: str, old: Any) -> list[Cause]:
    return [] if equal_json(new, old) else [invalid(path, new, "field is immutable")]


def immutable_fields(*paths: str) -> Callable[[AnyObject, AnyObject], list[Cause]]:
    """Returns a validate_update hook that rejects changes of these fields."""

    def validate(obj: AnyObject, old: AnyObject) -> list[Cause]:
        return [cause for path in paths for cause in unchanged(find_field(obj, path), path, find_field(old, path))]

    return validate


def forbid_change(new: Any, path: str, old: Any, why: str) -> list[Cause]:
    """Rejects a change like `unchanged`, but with a Forbidden cause and the message `why`."""
    return [] if new == old else [forbidden(path, why)]


def conditions(items: Iterable[api.Condition] | None, path: str) -> list[Cause]:
    """Validates the conditions of a status, of type meta.v1.Condition."""
    causes: list[Cause] = []
    seen: set[str] = set()
    for index, condition in enumerate(items or ()):
        where, condition_type, reason = f"{path}[{index}]", condition.get("type", ""), condition.get("reason", "")
        is_reworded = is_enabled("ConditionErrorsReworded")
        causes += unique(condition_type, where if is_reworded else f"{where}.type", seen)
        if is_reworded and not condition_type:
            causes.append(missing(f"{where}.type", "is required"))
        else:
            causes += label_name(condition_type, f"{where}.type")
        status = condition.get("status", "")
        causes += choice(status, f"{where}.status", ("False", "True", "Unknown"), nullable=not is_reworded)
        causes += not_negative(condition.get("observedGeneration"), f"{where}.observedGeneration")
        if not condition.get("lastTransitionTime"):
            causes.append(missing(f"{where}.lastTransitionTime", "must be set"))
        if not reason:
            causes.append(missing(f"{where}.reason", "must be set"))
        elif not _REASON.fullmatch(reason):
            causes.append(invalid(f"{where}.reason", reason, _REASON_MESSAGE))
        for field, text, limit in (("reason", reason, 1024), ("message", condition.get("message", ""), 32 * 1024)):
            if len(text) > limit:
                causes.append(too_long(f"{where}.{field}", limit))
    return causes
