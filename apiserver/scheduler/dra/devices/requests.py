"""Parses the device requests and constraints of a pod's unallocated ResourceClaims.

Upstream: k8s.io/dynamic-resource-allocation/structured.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from apiserver.objects import api
from apiserver.objects.meta import encode
from apiserver.scheduler.dra.device_errors import DeviceAllocationError, MissingClassError
from apiserver.scheduler.dra.devices.criteria import Alternative, Criteria
from apiserver.scheduler.dra.devices.inventory import DeviceInventory
from apiserver.scheduler.dra.devices.pools import PoolDevice

Scopes = Mapping[int, Sequence[str]]
"""The names of the requests that each constraint applies to, by constraint index. Empty means all requests."""


@dataclass(eq=False, slots=True)
class DeviceRequest:
    """A request of a ResourceClaim, or one of its subrequests (`firstAvailable`).

    Attributes:
        claim: The index of the claim.
        name: "request", or "request/subrequest".
        short_name: The last segment of `name`.
        number: The number of devices, or None for all.
        constraints: The indexes of the constraints that apply.
    """

    claim: int
    name: str
    short_name: str
    criteria: Criteria
    number: int | None
    is_admin: bool
    constraints: tuple[int, ...]


class DeviceConstraint(NamedTuple):
    """A `matchAttribute` or `distinctAttribute` constraint."""

    attribute: str
    is_distinct: bool


class PodDeviceRequests:
    """The device requests of one pod. It is built once per scheduling attempt.

    Attributes:
        claims: The unallocated claims, in the order of the pod's `resourceClaims`.
        key: Equal for pods with equal requests.
        specs: `spec.devices` of each claim.
        requests: The requests of all claims, each as a list of its alternatives.
        constraints: The constraints of all claims.

    Raises:
        MissingClassError: A DeviceClass does not exist.
        DeviceAllocationError: The type of a request or constraint is newer than this scheduler.
    """

    def __init__(self, claims: Sequence[api.ResourceClaim], inventory: DeviceInventory) -> None:
        self.claims = list(claims)
        self.specs: list[api.DeviceClaim] = [claim["spec"].get("devices") or {} for claim in claims]
        self.key = encode(self.specs)
        self.requests: list[list[DeviceRequest]] = []
        self.constraints: list[DeviceConstraint] = []
        for claim, spec in enumerate(self.specs):
            scopes = {}
            for number, constraint in enumerate(spec.get("constraints") or ()):
                scopes[len(self.constraints)] = constraint.get("requests") or ()
                distinct = constraint.get("distinctAttribute")
                attribute = distinct or constraint.get("matchAttribute")
                if not attribute:
                    raise DeviceAllocationError(
                        f"claim {self._name(claim)}, constraint #{number}: empty constraint (unsupported constraint type?)"
                    )
                self.constraints.append(DeviceConstraint(attribute, bool(distinct)))
            for request in spec.get("requests") or ():
                alternatives = _parse_alternatives(claim, request, scopes, inventory)
                if not alternatives:
                    message = f"resource claim {self._name(claim)}, request {request['name']}: unknown request type"
                    raise DeviceAllocationError(message)
                self.requests.append(alternatives)

    def _name(self, claim: int) -> str:
        metadata = self.claims[claim]["metadata"]
        return f"{metadata.get('namespace', '')}/{metadata['name']}"

    def name_of(self, request: DeviceRequest) -> str:
        """Returns the name of the request's claim, with its namespace."""
        return self._name(request.claim)

    def consumption(self, request: DeviceRequest, device: PoolDevice) -> dict[str, str] | None:
        """Returns the capacity that the request would consume, or None if the device does not match.

        Raises DeviceAllocationError.
        """
        consumed, _, error = request.criteria.match(device)
        if error is not None:
            prefix, message = error
            raise DeviceAllocationError(
                prefix.format(claim=self.name_of(request), request=request.short_name) + message
            )
        return consumed


def _parse_alternatives(
    claim: int, request: api.DeviceRequest, scopes: Scopes, inventory: DeviceInventory
) -> list[DeviceRequest]:
    """Parses the request's `exactly`, or else its subrequests."""
    parent = request["name"]
    if exactly := request.get("exactly"):
        return [_parse_request(claim, parent, exactly, scopes, inventory, is_admin=bool(exactly.get("adminAccess")))]
    return [
        _parse_request(claim, parent, subrequest, scopes, inventory, subrequest_name=subrequest.get("name"))
        for subrequest in request.get("firstAvailable") or ()
    ]


def _parse_request(
    claim: int,
    parent: str,
    alternative: Alternative,
    scopes: Scopes,
    inventory: DeviceInventory,
    *,
    subrequest_name: str | None = None,
    is_admin: bool = False,
) -> DeviceRequest:
    """Parses `exactly` or one subrequest of the request named `parent`."""
    short_name = subrequest_name or parent
    name = f"{parent}/{short_name}" if subrequest_name is not None else parent
    criteria = inventory.find_criteria(alternative)
    if criteria is None:
        raise MissingClassError(f"request {name}: device class {alternative['deviceClassName']} does not exist")
    return DeviceRequest(
        claim,
        name,
        short_name,
        criteria,
        number=None if alternative.get("allocationMode") == "All" else alternative.get("count", 1),
        is_admin=is_admin,
        constraints=tuple(index for index, scope in scopes.items() if not scope or parent in scope or name in scope),
    )
