"""Defaults and validation of a ResourceClaimSpec: device requests, constraints and configuration.

Upstream: pkg/apis/resource/v1/defaults.go, pkg/apis/resource/validation.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.devices.rules import (
    COMPILE_WEIGHT,
    MAX_CONFIGURATIONS,
    MAX_SELECTORS_CHARS,
    bounded,
    configuration,
    default_tolerations,
    full_name,
    qualified_name,
    selectors,
    selectors_size,
    toleration,
)
from apiserver.objects.kinds.fields import POSITIVE, check_each, dns_label, required_string
from apiserver.objects.meta import check_dns1123_subdomain, invalid, missing, not_supported, too_long

MAX_REQUESTS = 32
MAX_ALTERNATIVES = 8
MAX_CONSTRAINTS = 32

_ONE_OF = "exactly one of `exactly` or `firstAvailable` is required"
_NO_REQUEST = "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'"

_Configuration = api.DeviceClaimConfiguration | api.DeviceAllocationConfiguration
RequestNames = dict[str, set[str]]
"""The request names of a ResourceClaim, each with the names of its subrequests."""


def _device_requests(spec: api.ResourceClaimSpec) -> Iterator[api.ExactDeviceRequest | api.DeviceSubRequest]:
    """Yields each exact request (`exactly`) and each subrequest (`firstAvailable`)."""
    for request in (spec.get("devices") or {}).get("requests") or ():
        if request.get("exactly") is not None:
            yield request["exactly"]
        yield from request.get("firstAvailable") or ()


def default_claim(spec: api.ResourceClaimSpec) -> None:
    for device_request in _device_requests(spec):
        if not device_request.get("allocationMode"):
            device_request["allocationMode"] = "ExactCount"
        if device_request["allocationMode"] == "ExactCount" and not device_request.get("count"):
            device_request["count"] = 1
        default_tolerations(device_request)


def claim_validation_cost(spec: api.ResourceClaimSpec) -> int:
    """Estimates the cost of compiling the claim's selectors, for `Resource.validation_cost`."""
    return COMPILE_WEIGHT * selectors_size(_device_requests(spec))


def request_names(spec: api.ResourceClaimSpec) -> RequestNames:
    return {
        request.get("name", ""): {alternative.get("name", "") for alternative in request.get("firstAvailable") or ()}
        for request in (spec.get("devices") or {}).get("requests") or ()
    }


def validate_claim(spec: api.ResourceClaimSpec, path: str) -> list[Cause]:
    devices, where, names = spec.get("devices") or {}, f"{path}.devices", request_names(spec)

    def constraint(item: api.DeviceConstraint, location: str) -> Causes:
        yield from references(item.get("requests"), f"{location}.requests", names)
        for field, name in (
            ("matchAttribute", item.get("matchAttribute")),
            ("distinctAttribute", item.get("distinctAttribute")),
        ):
            if name is not None:
                yield from full_name(name, f"{location}.{field}")
                return
        why = 'exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields are set'
        yield missing(location, why) if is_enabled("DRAConsumableCapacity") else missing(f"{location}.matchAttribute")

    if selectors_size(_device_requests(spec)) > MAX_SELECTORS_CHARS:
        return [too_long(f"{where}.requests", MAX_SELECTORS_CHARS)]
    causes = bounded(devices.get("requests"), f"{where}.requests", MAX_REQUESTS, _validate_request, _name, "name")
    causes += bounded(devices.get("constraints"), f"{where}.constraints", MAX_CONSTRAINTS, constraint)
    return causes + configurations(devices.get("config"), f"{where}.config", names, MAX_CONFIGURATIONS)


def configurations(items: Sequence[_Configuration] | None, path: str, names: RequestNames, limit: int) -> list[Cause]:
    """Validates device configurations, which may refer to requests."""

    def check(item: _Configuration, location: str) -> list[Cause]:
        return references(item.get("requests"), f"{location}.requests", names) + configuration(item, location)

    return bounded(items, path, limit, check)


def references(items: list[str] | None, path: str, names: RequestNames) -> list[Cause]:
    """Validates a list of unique request names."""
    return bounded(items, path, MAX_REQUESTS, lambda name, at: reference(name, at, names), lambda name: name)


def reference(name: str, path: str, names: RequestNames) -> list[Cause]:
    """Validates the name of a request, or of a request and a subrequest: "gpu/large"."""
    request, *alternatives = segments = name.split("/")
    if len(segments) > 2:
        return [invalid(path, name, _NO_REQUEST)]
    causes = [cause for segment in segments for cause in dns_label(segment, path)]
    if not names.get(request, set()).issuperset(alternatives) or request not in names:
        causes.append(invalid(path, name, _NO_REQUEST))
    return causes


def _name(request: api.DeviceRequest | api.DeviceSubRequest) -> str:
    return request.get("name", "")


def _validate_request(request: api.DeviceRequest, path: str) -> list[Cause]:
    causes = dns_label(_name(request), f"{path}.name")
    exactly, alternatives = request.get("exactly"), request.get("firstAvailable")
    if exactly is None and not alternatives:
        return [*causes, missing(path, _ONE_OF)]
    has_both = exactly is not None and bool(alternatives)
    if not (has_both and is_enabled("DeviceErrorsReworded")):
        causes += bounded(alternatives, f"{path}.firstAvailable", MAX_ALTERNATIVES, _validate_subrequest, _name, "name")
        causes += [] if exactly is None else _validate_device_request(exactly, f"{path}.exactly")
    return [*causes, invalid(path, None, f"{_ONE_OF}, but multiple fields are set")] if has_both else causes


def _validate_subrequest(device_request: api.DeviceSubRequest, path: str) -> list[Cause]:
    return dns_label(_name(device_request), f"{path}.name") + _validate_device_request(device_request, path)


def _validate_device_request(device_request: api.ExactDeviceRequest | api.DeviceSubRequest, path: str) -> list[Cause]:
    causes = required_string(
        device_request.get("deviceClassName", ""), f"{path}.deviceClassName", check_dns1123_subdomain
    )
    causes += selectors(device_request.get("selectors"), f"{path}.selectors")
    mode, count = device_request.get("allocationMode", ""), device_request.get("count", 0)
    if mode == "All":
        if count:
            causes.append(invalid(f"{path}.count", count, "must not be specified when allocationMode is 'All'"))
    elif mode == "ExactCount":
        if count <= 0:
            causes.append(invalid(f"{path}.count", count, POSITIVE))
    else:
        causes.append(not_supported(f"{path}.allocationMode", mode, ("All", "ExactCount")))
    causes += check_each(device_request.get("tolerations"), f"{path}.tolerations", toleration)
    return causes + capacity_names((device_request.get("capacity") or {}).get("requests"), f"{path}.capacity.requests")


def capacity_names(quantities: dict[str, str] | None, path: str) -> list[Cause]:
    return [cause for name in quantities or () for cause in qualified_name(name, path)]
