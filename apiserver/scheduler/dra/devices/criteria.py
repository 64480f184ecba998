"""Matches devices against a request's CEL selectors, capacity and tolerations, regardless of what is in use.

Upstream: the selector matching in k8s.io/dynamic-resource-allocation/structured.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.semantics.devices import device_selector
from apiserver.objects.semantics.nodes import tolerates
from apiserver.scheduler.dra.devices.capacity import CapacityError, consumed_capacity
from apiserver.scheduler.dra.devices.pools import Pool, PoolDevice
from kvcluster.support.caches import make_room

Alternative = api.ExactDeviceRequest | api.DeviceSubRequest
"""One way to satisfy a request: its `exactly`, or an entry of its `firstAvailable`."""

MISSING_KEY_ADVICE = (
    ". consider using CEL optional chaining (.? followed by orValue()) "
    "or guarding the check with has() for optional fields"
)
MAX_CACHED_MATCHES = 64
"""The number of criteria for which a device or pool caches its result. A full cache drops some.

It equals the number of cached classes of pods (cycle.py).
"""


class DeviceMatch(NamedTuple):
    """The result of matching a device: a match, the reason for a mismatch, or an error.

    Attributes:
        consumed: The quantity used of each capacity. None if the device does not match.
        reason: Why the device does not match.
        error: The prefix and message of an error in the DeviceClass or the claim. The prefix has placeholders for the
            claim and request names.
    """

    consumed: dict[str, str] | None = None
    reason: str = ""
    error: tuple[str, str] | None = None


class MatchingDevices(NamedTuple):
    """The devices of a pool that match, or for which a selector raises an error. `has_errors` flags the latter."""

    devices: list[PoolDevice]
    has_errors: bool


class Criteria:
    """The criteria of a request or subrequest: its own selectors and those of its class, its capacity and tolerations."""

    __slots__ = ("device_class", "request", "tolerations")

    def __init__(self, device_class: api.DeviceClass, request: Alternative) -> None:
        self.device_class = device_class
        self.request = request
        self.tolerations: list[api.DeviceToleration] = request.get("tolerations") or []

    def match(self, device: PoolDevice) -> DeviceMatch:
        """Matches one device. The result is cached in the device, because a selector takes several microseconds."""
        match: DeviceMatch | None = device.matches.get(self)
        if match is None:
            make_room(device.matches, MAX_CACHED_MATCHES)
            match = device.matches[self] = self._match(device)
        return match

    def matching_devices(self, pool: Pool) -> MatchingDevices:
        """Returns the pool's matching devices. The result is cached in the pool."""
        matching: MatchingDevices | None = pool.matching.get(self)
        if matching is None:
            devices = []
            has_errors = False
            for device in pool.devices:
                consumed, _, error = self.match(device)
                has_errors |= error is not None
                if error is not None or (consumed is not None and self.tolerates(device)):
                    devices.append(device)
            make_room(pool.matching, MAX_CACHED_MATCHES)
            matching = pool.matching[self] = MatchingDevices(devices, has_errors)
        return matching

    def tolerates(self, device: PoolDevice) -> bool:
        return all(tolerates(self.tolerations, taint) for taint in device.taints)

    def _match(self, device: PoolDevice) -> DeviceMatch:
        class_name = self.device_class["metadata"]["name"]
        owners: list[tuple[str, str, api.DeviceClassSpec | Alternative]] = [
            (f"class {class_name}", f"class {class_name}: ", self.device_class.get("spec") or {}),
            ("the request", "claim {claim}: ", self.request),
        ]
        for owner, prefix, spec in owners:
            for number, selector in enumerate(spec.get("selectors") or ()):
                problem = _evaluate_selector((selector.get("cel") or {}).get("expression", ""), device)
                if problem is None:
                    return DeviceMatch(reason=f"excluded by selector #{number} of {owner}")
                if problem:
                    return DeviceMatch(error=(prefix, f"selector #{number}{problem}"))
        requests = (self.request.get("capacity") or {}).get("requests") or {}
        try:
            consumed = consumed_capacity(requests, device.body.get("capacity") or {})
        except CapacityError as error:
            message = f"checking capacity for device {'/'.join(device.id)}: {error}"
            return DeviceMatch(error=("claim {claim}, request {request}: ", message))
        return DeviceMatch(consumed, reason="without the requested capacity" if consumed is None else "")


def _evaluate_selector(expression: str, device: PoolDevice) -> str | None:
    """Returns "" if the selector matches, None if it does not, or an error message."""
    try:
        selector = device_selector(expression)
    except ValueError as error:
        return f": CEL compile error: {error}"
    try:
        return "" if selector.matches(device.id[0], device.body) else None
    except ValueError as error:
        if not is_enabled("SelectorErrorsNameDevice"):
            return f": CEL runtime error: {error}"
        advice = MISSING_KEY_ADVICE if "no such key:" in str(error) else ""
        return f" on device {'/'.join(device.id)}: CEL runtime error: {error}{advice}"
