"""The results of device allocation: a rejection, or the chosen devices and their `status.allocation`.

Upstream: k8s.io/dynamic-resource-allocation/structured.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Literal

from apiserver.objects import api
from apiserver.scheduler.dra.device_errors import DeviceAllocationError
from apiserver.scheduler.dra.devices.requests import DeviceRequest, PodDeviceRequests
from apiserver.scheduler.dra.devices.usage import Pick

MAX_ALTERNATIVES = 8
"""The maximum number of alternatives of a request (FirstAvailableDeviceRequestMaxSize)."""


class DeviceChoice:
    """The devices found for the claims of a pod on one node.

    Attributes:
        score: The preference score of the chosen alternatives, before normalization. Each request adds 8 for its first
            alternative, 7 for its second, and so on.
    """

    __slots__ = ("score", "_needs", "_picks", "_node_name")

    def __init__(self, needs: PodDeviceRequests, picks: list[Pick], node_name: str) -> None:
        self._needs = needs
        self._picks = picks
        self._node_name = node_name
        self.score = 0
        if any("/" in requests[0].name for requests in needs.requests):
            self.score = sum(
                MAX_ALTERNATIVES - requests.index(request)
                for requests, request in zip(needs.requests, self._chosen(), strict=True)
                if "/" in request.name
            )

    def allocations(self, new_uid: Callable[[], str]) -> list[api.AllocationResult]:
        """Returns the `status.allocation` of each claim, in the order of the claims, without `allocationTimestamp`.

        `new_uid` returns a new UUID, which becomes the shareID of a device that several claims share.
        """
        requests = self._chosen()
        allocations: list[api.AllocationResult] = []
        for claim, spec in enumerate(self._needs.specs):
            picks = [pick for pick in self._picks if pick.request.claim == claim]
            devices: api.DeviceAllocationResult = (
                {"results": [_result(pick, new_uid) for pick in picks]} if picks else {}
            )
            config = _config(spec, [request for request in requests if request.claim == claim])
            if config:
                devices["config"] = config
            selector = _node_selector(picks, self._node_name)
            allocations.append({"devices": devices, "nodeSelector": selector} if selector else {"devices": devices})
        return allocations

    def _chosen(self) -> list[DeviceRequest]:
        """Returns the chosen alternative (firstAvailable subrequest) of each request."""
        return list({pick.request: None for pick in self._picks})


def _result(pick: Pick, new_uid: Callable[[], str]) -> api.DeviceRequestAllocationResult:
    request, device, consumed, _ = pick
    driver, pool, name = device.id
    result: api.DeviceRequestAllocationResult = {
        "request": request.name,
        "driver": driver,
        "pool": pool,
        "device": name,
    }
    if request.is_admin:
        result["adminAccess"] = True
    if request.criteria.tolerations:
        result["tolerations"] = request.criteria.tolerations
    for field in ("bindingConditions", "bindingFailureConditions"):
        if device.body.get(field):
            result[field] = device.body[field]
    if device.is_shared:
        result["shareID"] = new_uid()
    if consumed:
        result["consumedCapacity"] = consumed
    return result


def _config(spec: api.DeviceClaim, requests: list[DeviceRequest]) -> list[api.DeviceAllocationConfiguration]:
    """Returns the configurations of the DeviceClasses, once per class, followed by the claim's own.

    An entry without `requests` applies to all requests.
    """
    of_class: dict[str, list[DeviceRequest]] = {}
    for request in requests:
        of_class.setdefault(request.criteria.device_class["metadata"]["name"], []).append(request)
    configs: list[tuple[str, list[str], api.DeviceClassConfiguration | api.DeviceClaimConfiguration]] = [
        ("FromClass", [request.name for request in users], config)
        for users in of_class.values()
        for config in users[0].criteria.device_class["spec"].get("config") or ()
    ]
    for claim_config in spec.get("config") or ():
        names = claim_config.get("requests") or []
        if not names or any(_is_named(request, names) for request in requests):
            configs.append(("FromClaim", names, claim_config))
    config = []
    for source, names, given in configs:
        entry: api.DeviceAllocationConfiguration = {**given, "source": source, "requests": names}
        if not names or all(_is_named(request, names) for request in requests):
            del entry["requests"]
        config.append(entry)
    return config


def _is_named(request: DeviceRequest, names: list[str]) -> bool:
    return request.name in names or request.name.partition("/")[0] in names


def _node_selector(picks: Iterable[Pick], node_name: str) -> api.NodeSelector | None:
    """Returns a selector for the nodes that can access all picked devices, or None if every node can."""
    term: api.NodeSelectorTerm = {}
    fields: tuple[Literal["matchFields", "matchExpressions"], ...] = ("matchFields", "matchExpressions")
    for pick in picks:
        spec = pick.device.slice["spec"]
        place = pick.device.body if spec.get("perDeviceNodeSelection") else spec
        if place.get("nodeName") or pick.device.body.get("bindsToNode"):
            here: api.NodeSelectorRequirement = {"key": "metadata.name", "operator": "In", "values": [node_name]}
            return {"nodeSelectorTerms": [{"matchFields": [here]}]}
        terms = (place.get("nodeSelector") or {}).get("nodeSelectorTerms") or ()
        if len(terms) > 1:
            raise DeviceAllocationError(f"unsupported ResourceSlice.NodeSelector with {len(terms)} terms")
        for field in fields:
            for rule in terms[0].get(field) or () if terms else ():
                if not any(_is_same_rule(rule, other) for other in term.get(field, ())):
                    term.setdefault(field, []).append(rule)
    return {"nodeSelectorTerms": [term]} if term else None


def _is_same_rule(rule: api.NodeSelectorRequirement, other: api.NodeSelectorRequirement) -> bool:
    same = rule["key"] == other["key"] and rule["operator"] == other["operator"]
    return same and set(rule.get("values") or ()) == set(other.get("values") or ())
