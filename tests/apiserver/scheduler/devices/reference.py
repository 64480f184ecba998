"""A slow reference model of the DRA allocator, for differential tests.

It has no caches and no indexes: it reads the rules of kube-scheduler from the objects again for each device that it tries.
"""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from typing import Any, NamedTuple

from apiserver.objects.meta import parse_quantity
from apiserver.objects.semantics.devices import device_selector, device_taints
from apiserver.objects.semantics.nodes import term_matches, tolerates

Object = dict[str, Any]


class InvalidInputError(Exception):
    """A claim or a pool is invalid, so no further node is tried."""


class Device(NamedTuple):
    """A device. `pool` holds all slices of its pool."""

    slice: Object
    body: Object
    pool: list[Object]

    @property
    def id(self) -> tuple[str, str, str]:
        spec = self.slice["spec"]
        return spec["driver"], spec["pool"]["name"], self.body["name"]


class Choice(NamedTuple):
    """A chosen device. `request` is the alternative, with the name "request/alternative"."""

    claim: int
    request: Object
    device: Device


class Cluster(NamedTuple):
    """The cluster's objects. `claims` holds the allocated claims."""

    slices: list[Object]
    rules: list[Object]
    classes: dict[str, Object]
    claims: list[Object]

    def results(self) -> Iterator[Object]:
        for claim in self.claims:
            for result in claim["status"]["allocation"]["devices"]["results"]:
                if not result.get("adminAccess"):
                    yield result


# Which devices a node reaches ---------------------------------------------------------------------------------------------


def _selects(spec: Object, name: str, labels: dict[str, str]) -> bool:
    if spec.get("perDeviceNodeSelection"):
        return any(_selects(device, name, labels) for device in spec["devices"])
    terms = spec.get("nodeSelector", {}).get("nodeSelectorTerms", ())
    return (
        spec.get("nodeName") == name or bool(spec.get("allNodes")) or any(term_matches(t, name, labels) for t in terms)
    )


def _generation(slice: Object) -> int:
    return slice["spec"]["pool"]["generation"]


def _names(slices: list[Object], field: str) -> list[str]:
    return [each["name"] for slice in slices for each in slice["spec"].get(field, ())]


def _is_valid(near: list[Object], every: list[Object]) -> bool:
    """Returns whether names are unique, and devices consume only counters that exist."""
    names, sets = _names(near, "devices"), _names(every, "sharedCounters")
    counters = {(name, counter) for name, counter, _ in _counters(every)}
    used = [
        (each["counterSet"], counter)
        for slice in every
        for device in slice["spec"].get("devices", ())
        for each in device.get("consumesCounters", ())
        for counter in each["counters"]
    ]
    return len(names) == len(set(names)) and len(sets) == len(set(sets)) and set(used) <= counters


def _counters(slices: list[Object]) -> Iterator[tuple[str, str, Decimal]]:
    for slice in slices:
        for counter_set in slice["spec"].get("sharedCounters", ()):
            for name, counter in counter_set["counters"].items():
                yield counter_set["name"], name, parse_quantity(counter["value"])


class Reach(NamedTuple):
    """The devices that a node reaches, and whether a pool is incomplete (`missing`) or `invalid`."""

    devices: list[Device]
    missing: bool
    invalid: bool


def reach(cluster: Cluster, name: str, labels: dict[str, str]) -> Reach:
    pools: list[tuple[bool, tuple[str, str], list[Device]]] = []
    missing = invalid = False
    for id in {(slice["spec"]["driver"], slice["spec"]["pool"]["name"]) for slice in cluster.slices}:
        every = [each for each in cluster.slices if (each["spec"]["driver"], each["spec"]["pool"]["name"]) == id]
        near = [each for each in every if _selects(each["spec"], name, labels)]
        near = [each for each in near if _generation(each) == max(map(_generation, near))]
        if not near:
            continue
        size = near[0]["spec"]["pool"]["resourceSliceCount"]
        if len(near) < size:
            if _generation(near[0]) < max(map(_generation, every)):
                continue
            every = [each for each in every if _generation(each) == _generation(near[0])]
        else:
            every = near
        if len(every) != size:
            missing = True
        elif not _is_valid(near, every):
            invalid = True
        else:
            found = [
                Device(slice, device, every)
                for slice in sorted(near, key=lambda each: each["metadata"]["name"])
                for device in slice["spec"].get("devices", ())
            ]
            waits = any(device.body.get("bindingConditions") for device in found)
            separate = [each for each in found if each.slice["spec"].get("perDeviceNodeSelection")]
            away = [each.id for each in separate if not _selects(each.body, name, labels)]
            pools.append((waits, id, [each for each in found if each.id not in away]))
    pools.sort(key=lambda pool: pool[:2])
    return Reach([device for _, _, devices in pools for device in devices], missing, invalid)


# Whether a device suits a request -----------------------------------------------------------------------------------------


def consumption(request: Object, device: Device) -> dict[str, Decimal] | None:
    """Returns how much the request uses of each capacity, or None if the device does not match."""
    requests = request.get("capacity", {}).get("requests", {})
    capacities = device.body.get("capacity", {})
    if not requests.keys() <= capacities.keys():
        return None
    amounts = {name: _amount(requests.get(name), capacity) for name, capacity in capacities.items()}
    return None if None in amounts.values() else amounts  # type: ignore[return-value]


def _amount(request: str | None, capacity: Object) -> Decimal | None:
    policy, total = capacity.get("requestPolicy", {}), parse_quantity(capacity["value"])
    if request is None:
        return parse_quantity(policy.get("default", capacity["value"]))
    amount = parse_quantity(request)
    if "validValues" in policy:
        valid = [parse_quantity(value) for value in policy["validValues"]]
        amount = min((value for value in valid if value >= amount), default=total + 1)
    if "validRange" in policy:
        valid_range = {name: parse_quantity(value) for name, value in policy["validRange"].items()}
        rounded = valid_range["min"]
        while rounded < amount:
            rounded += valid_range["step"]
        amount = rounded if rounded <= valid_range["max"] else total + 1
    return amount if amount <= total else None


def suits(cluster: Cluster, request: Object, device: Device) -> bool:
    selectors = [
        *cluster.classes[request["deviceClassName"]]["spec"].get("selectors", ()),
        *request.get("selectors", ()),
    ]
    for selector in selectors:
        try:
            if not device_selector(selector["cel"]["expression"]).matches(device.id[0], device.body):
                return False
        except ValueError as error:
            raise InvalidInputError from error
    return consumption(request, device) is not None


def is_tolerated(cluster: Cluster, request: Object, device: Device) -> bool:
    taints = device_taints(device.slice, device.body, cluster.rules)
    hard = [taint for taint in taints if taint["effect"] in ("NoSchedule", "NoExecute")]
    return all(tolerates(request.get("tolerations", ()), taint) for taint in hard)


# Whether devices can be taken together ------------------------------------------------------------------------------------


def is_taken(cluster: Cluster, choice: Choice, others: list[Choice]) -> bool:
    """Returns whether another claim holds the whole device."""
    if choice.request.get("adminAccess"):
        mine = [other for other in others if other.claim == choice.claim and other.device.id == choice.device.id]
        return bool(mine) and not choice.device.body.get("allowMultipleAllocations")
    whole = [(each["driver"], each["pool"], each["device"]) for each in cluster.results() if not each.get("shareID")]
    chosen = [other.device.id for other in others if not other.device.body.get("allowMultipleAllocations")]
    return choice.device.id in [*whole, *chosen]


def has_counters(cluster: Cluster, choices: list[Choice]) -> bool:
    """Returns whether there are enough counters for the last device, besides all others that are in use."""
    device = choices[-1].device
    chosen = [choice.device for choice in choices[:-1]]
    allocated = {(each["driver"], each["pool"], each["device"]) for each in cluster.results()}
    # kube-scheduler skips the check only for a further share (deviceCapacityInUse in its source). A device that was
    # allocated as a whole, and has become shareable since, consumes its counters again.
    in_shares = {(each["driver"], each["pool"], each["device"]) for each in cluster.results() if each.get("shareID")}
    is_shared = device.body.get("allowMultipleAllocations")
    if not device.body.get("consumesCounters"):
        return True
    if is_shared and (device.id in in_shares or device.id in [other.id for other in chosen]):
        return True
    free = {(name, counter): value for name, counter, value in _counters(device.pool)}
    in_pool = [Device(slice, body, []) for slice in device.pool for body in slice["spec"].get("devices", ())]
    users = [each for each in in_pool if each.id in allocated]
    for number, each in enumerate([*chosen, device]):
        has_share = each.id in in_shares or each.id in [other.id for other in chosen[:number]]
        again = each.body.get("allowMultipleAllocations") and has_share
        if each.id[:2] == device.id[:2] and not again:
            users.append(each)
    for user in users:
        for used in user.body.get("consumesCounters", ()):
            for counter, value in used["counters"].items():
                free[used["counterSet"], counter] -= parse_quantity(value["value"])
    return min(free.values()) >= 0


def has_capacity(cluster: Cluster, choices: list[Choice]) -> bool:
    """Returns whether the capacity of the last device is enough for all claims that share it."""
    device = choices[-1].device
    for name, capacity in device.body.get("capacity", {}).items():
        total = sum(
            parse_quantity(each["consumedCapacity"].get(name, 0))
            for each in cluster.results()
            if each.get("shareID") and (each["driver"], each["pool"], each["device"]) == device.id
        )
        for choice in choices:
            if choice.device.id == device.id and (device.body.get("allowMultipleAllocations") or choice is choices[-1]):
                total += (consumption(choice.request, device) or {})[name]
        if total > parse_quantity(capacity["value"]):
            return False
    return True


def keeps_constraints(claims: list[Object], choices: list[Choice]) -> bool:
    claim = choices[-1].claim
    for constraint in claims[claim]["spec"]["devices"].get("constraints", ()):
        scope = constraint.get("requests")
        names = [(choice, choice.request["name"]) for choice in choices if choice.claim == claim]
        devices = [choice.device for choice, name in names if not scope or {name, name.split("/")[0]} & set(scope)]
        attribute = (constraint.get("matchAttribute") or constraint["distinctAttribute"]).split("/")[1]
        values = [str(device.body.get("attributes", {}).get(attribute)) for device in devices]
        distinct = len(set(values))
        if "None" in values or (values and distinct != (1 if constraint.get("matchAttribute") else len(values))):
            return False
    return True


# The search ---------------------------------------------------------------------------------------------------------------


class Search(NamedTuple):
    cluster: Cluster
    claims: list[Object]
    devices: list[Device]

    def serve(self, requests: list[tuple[int, Object]], chosen: list[Choice]) -> list[Choice] | None:
        """Returns the first solution for all requests, or None."""
        if not requests:
            return chosen
        (claim, request), *later = requests
        for alternative in alternatives_of(request):
            if alternative["allocationMode"] == "All":
                found = self.take_all(claim, alternative, later, chosen)
            else:
                found = self.take(claim, alternative, alternative["count"], self.devices, later, chosen)
            if found is not None:
                return found
        return None

    def take(
        self,
        claim: int,
        request: Object,
        number: int,
        devices: list[Device],
        later: list[tuple[int, Object]],
        chosen: list[Choice],
    ) -> list[Choice] | None:
        if not number:
            return self.serve(later, chosen)
        for index, device in enumerate(devices, 1):
            choice = Choice(claim, request, device)
            if is_taken(self.cluster, choice, chosen) or not suits(self.cluster, request, device):
                continue
            choices = [*chosen, choice]
            if (
                self.is_possible(choices)
                and keeps_constraints(self.claims, choices)
                and has_capacity(self.cluster, choices)
            ):
                found = self.take(claim, request, number - 1, devices[index:], later, choices)
                if found is not None:
                    return found
        return None

    def take_all(
        self, claim: int, request: Object, later: list[tuple[int, Object]], chosen: list[Choice]
    ) -> list[Choice] | None:
        wanted = [Choice(claim, request, device) for device in self.devices if suits(self.cluster, request, device)]
        for choice in wanted:
            if is_taken(self.cluster, choice, chosen) or not self.is_possible([*chosen, choice]):
                return None
            chosen = [*chosen, choice]
            if not keeps_constraints(self.claims, chosen):
                raise InvalidInputError
            if not has_capacity(self.cluster, chosen):
                return None
        return self.serve(later, chosen) if wanted else None

    def is_possible(self, choices: list[Choice]) -> bool:
        last = choices[-1]
        return is_tolerated(self.cluster, last.request, last.device) and has_counters(self.cluster, choices)


def alternatives_of(request: Object) -> list[Object]:
    if "exactly" in request:
        return [{**request["exactly"], "name": request["name"]}]
    return [{**each, "name": f"{request['name']}/{each['name']}"} for each in request["firstAvailable"]]


def allocate(cluster: Cluster, claims: list[Object], name: str, labels: dict[str, str]) -> list[Choice] | str:
    """Returns the chosen devices on one node, or the reason why there are none. Raises InvalidInputError."""
    found = reach(cluster, name, labels)
    requests = [(claim, each) for claim, body in enumerate(claims) for each in body["spec"]["devices"]["requests"]]
    for _, request in requests:
        for alternative in alternatives_of(request):
            if alternative["allocationMode"] == "All":
                if found.missing or found.invalid:
                    raise InvalidInputError
                for device in found.devices:
                    suits(cluster, alternative, device)
    choices = Search(cluster, claims, found.devices).serve(requests, [])
    if choices is None:
        return "invalid resource pools were encountered" if found.invalid else "cannot allocate all claims"
    return choices
