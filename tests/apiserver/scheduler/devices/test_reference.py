"""The allocator finds the same devices as reference.py while slices, rules, claims and nodes change."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from apiserver.scheduler.dra.device_errors import DeviceAllocationError, DeviceRejection
from apiserver.scheduler.dra.devices import DeviceInventory, DevicesInUse, PodDeviceRequests, allocate
from tests.apiserver.scheduler.devices import reference
from tests.apiserver.scheduler.devices.cluster import (
    Node,
    Object,
    claim,
    device_class,
    first_of,
    pool,
    request,
    selectors,
)
from tests.helpers.repetitions import integration_after

pytestmark = pytest.mark.usefixtures("default_version")

MODEL = 'device.attributes["gpu.example.com"].model == "large"'
CLASSES = [device_class("gpu"), device_class("large", MODEL), device_class("any", 'device.driver != "x"')]
TAINT = {"key": "broken", "effect": "NoExecute"}


def rarely(field: str, *values: Any, often: int = 3) -> st.SearchStrategy[Object]:
    """Generates {field: one of the values}, but {} in most cases, so that most claims fit."""
    return st.sampled_from([{}] * often * len(values) + [{field: value} for value in values])


def merge(*strategies: st.SearchStrategy[Object]) -> st.SearchStrategy[Object]:
    return st.tuples(*strategies).map(lambda found: {key: value for fields in found for key, value in fields.items()})


# ---- slices ----

POLICIES = merge(
    st.just({"value": "8"}),
    rarely(
        "requestPolicy",
        {"default": "2", "validValues": ["2", "4"]},
        {"default": "1", "validRange": {"min": "1", "max": "5", "step": "2"}},
        {"default": "500m", "validRange": {"min": "500m", "max": "4", "step": "500m"}},
        often=1,
    ),
)
ATTRIBUTES = merge(
    st.sampled_from([{"model": {"string": each}} for each in ("large", "small") * 6] + [{}]),
    st.sampled_from([{"numa": {"int": each}} for each in (0, 0, 1, 1, 2) * 3] + [{}]),
)
CONSUMED = [
    [{"counterSet": name, "counters": {"slots": {"value": size}}}]
    for name, size in (("s", "1"), ("s", "2"), ("s", "3"), ("t", "1"))
]
SHARING = st.one_of(
    st.just({}),
    merge(
        rarely("allowMultipleAllocations", True, often=1), POLICIES.map(lambda memory: {"capacity": {"memory": memory}})
    ),
)
ZONE = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "zone", "operator": "In", "values": ["x"]}]}]}
PLACES = [{"nodeName": "a"}, {"nodeName": "b"}, {"allNodes": True}, {"nodeSelector": ZONE}]


def devices(*, names: str, counters: bool, places: bool) -> st.SearchStrategy[list[Object]]:
    strategies = [
        ATTRIBUTES.map(lambda found: {"attributes": found}),
        SHARING,
        rarely("taints", [TAINT], [{"key": "slow", "effect": "None"}], often=5),
        rarely("bindingConditions", ["attached"], often=8),
        st.sampled_from([{"consumesCounters": each} for each in CONSUMED] if counters else [{}]),
        st.sampled_from(PLACES if places else [{}]),
    ]
    return st.lists(merge(*strategies), min_size=len(names) - 1, max_size=len(names)).map(
        lambda found: [{"name": name, **each} for name, each in zip(names, found, strict=False)]
    )


@st.composite
def pools(draw: st.DrawFn, name: str) -> list[Object]:
    """Generates the slices of a pool. Some pools are incomplete, invalid, or about to be replaced."""
    counters, generation = draw(st.booleans()), draw(st.integers(1, 2))
    specs = []
    for names in draw(st.sampled_from([("abcd",), ("ab", "cd")] * 6 + [("ab", "bc")])):
        place = draw(st.sampled_from([*PLACES[:1] * 3, *PLACES, {"allNodes": True}, {"perDeviceNodeSelection": True}]))
        found = draw(devices(names=names, counters=counters, places="perDeviceNodeSelection" in place))
        specs.append({**place, "devices": found})
    if counters:
        value = {"counters": {"slots": {"value": draw(st.sampled_from(["4", "8"]))}}}
        specs.append({**draw(st.sampled_from(PLACES)), "sharedCounters": [{"name": each, **value} for each in "st"]})
    size = len(specs) + draw(st.sampled_from([0] * 19 + [1]))
    made = []
    for number, spec in enumerate(specs):
        about = {"generation": generation - draw(st.sampled_from([0] * 29 + [1])), "resourceSliceCount": size}
        slice = pool(name=name, node="", **about, **spec)
        made.append({**slice, "metadata": {"name": f"{name}-{number}"}})
    return made


# ---- claims ----

REQUESTS = st.builds(
    lambda name, number, fields: request(name, number, **fields),
    st.just("r"),
    st.sampled_from([1] * 8 + [2, 2, 2, 3, 0]),
    merge(
        st.sampled_from([{"deviceClassName": name} for name in ("gpu", "gpu", "any", "large")]),
        rarely("selectors", selectors(MODEL), selectors('device.attributes["gpu.example.com"].numa != 1')),
        rarely("tolerations", [{"operator": "Exists"}]),
        rarely("capacity", *({"requests": {"memory": amount}} for amount in ("1", "3", "2500m"))),
    ),
)
ADMIN = REQUESTS.map(lambda made: {**made, "exactly": {**made["exactly"], "adminAccess": True}})


def alternatives(requests: list[Object]) -> Object:
    return first_of("r", *({**each, "name": name} for name, each in zip("xyz", requests, strict=False)))


ANY_REQUEST = st.one_of(
    REQUESTS, REQUESTS, REQUESTS, ADMIN, st.lists(REQUESTS, min_size=2, max_size=3).map(alternatives)
)
CONSTRAINTS = st.lists(
    merge(
        st.sampled_from([{kind: "gpu.example.com/numa"} for kind in ("matchAttribute", "distinctAttribute")]),
        rarely("requests", ["r0"], ["r1"], ["r0/x"], often=1),
    ),
    max_size=2,
)
CLAIMS = st.builds(
    lambda requests, constraints: (
        [{**each, "name": f"r{number}"} for number, each in enumerate(requests)],
        constraints,
    ),
    st.lists(ANY_REQUEST, min_size=1, max_size=3),
    st.one_of(st.just([]), CONSTRAINTS),
)


class Comparison:
    """Holds the same cluster twice: as plain objects for the reference, and in the inventory."""

    def __init__(self) -> None:
        self.slices: dict[str, Object] = {}
        self.rules: dict[str, Object] = {}
        self.claims: list[Object] = []
        self.labels = {"a": {"zone": "x"}, "b": {"zone": "y"}}
        self.inventory, self.in_use = DeviceInventory(), DevicesInUse()
        self.shares = 0
        for each in CLASSES:
            self.inventory.set_class(each)

    def set_pool(self, slices: list[Object]) -> None:
        """Replaces all slices of the pool, in any order."""
        new = {each["metadata"]["name"]: each for each in slices}
        name = slices[0]["spec"]["pool"]["name"]
        for old in [old for old in self.slices if old.startswith(name) and old not in new]:
            del self.slices[old]
            self.inventory.remove_slice(old)
        for each in new.values():
            self.inventory.set_slice(each)
        self.slices |= new

    def set_rule(self, name: str, is_active: bool) -> None:
        if is_active:
            spec = {"deviceSelector": {"device": name}, "taint": TAINT}
            self.rules[name] = {"metadata": {"name": name}, "spec": spec}
            self.inventory.set_rule(self.rules[name])
        elif self.rules.pop(name, None):
            self.inventory.remove_rule(name)

    def set_zone(self, node: str, zone: str) -> None:
        self.labels[node] = {"zone": zone}

    def remove_claim(self, number: int) -> None:
        if self.claims:
            self.in_use.remove(self.claims.pop(number % len(self.claims))["metadata"]["uid"])

    def new_uid(self) -> str:
        self.shares += 1
        return f"share-{self.shares}"

    def allocate(self, node: str, wanted: list[tuple[list[Object], list[Object]]]) -> None:
        """Runs both allocators on each node, compares their results, and allocates on `node`."""
        claims = [claim(*requests, constraints=constraints) for requests, constraints in wanted]
        found = {name: self.compare(claims, name) for name in self.labels}[node]
        for each, allocation in zip(claims, found or (), strict=False):
            self.claims.append({**each, "status": {"allocation": allocation}})
            self.in_use.add(self.claims[-1])

    def compare(self, claims: list[Object], node: str) -> list[Object] | None:
        labels = self.labels[node]
        classes = {each["metadata"]["name"]: each for each in CLASSES}
        cluster = reference.Cluster(list(self.slices.values()), list(self.rules.values()), classes, self.claims)
        try:
            expected = reference.allocate(cluster, claims, node, labels)
        except reference.InvalidInputError:
            expected = "error"
        try:
            found = allocate(PodDeviceRequests(claims, self.inventory), Node(node, labels), self.inventory, self.in_use)
        except DeviceAllocationError as error:
            assert expected == "error" or "timed out" in str(error)  # the reference has no limit
            return None
        if isinstance(found, DeviceRejection):
            assert expected == found.reason
            return None
        allocations = found.allocations(self.new_uid)
        results = [
            (number, each["request"], (each["driver"], each["pool"], each["device"]), amounts_of(each))
            for number, allocation in enumerate(allocations)
            for each in allocation["devices"]["results"]
        ]
        assert not isinstance(expected, str), f"{expected}, but found {results}"
        assert results == [
            (choice.claim, choice.request["name"], choice.device.id, reference_amounts(choice)) for choice in expected
        ]
        return allocations


def amounts_of(result: Object) -> dict[str, Any]:
    return {name: reference.parse_quantity(each) for name, each in result.get("consumedCapacity", {}).items()}


def reference_amounts(choice: reference.Choice) -> dict[str, Any]:
    is_shared = choice.device.body.get("allowMultipleAllocations")
    return (reference.consumption(choice.request, choice.device) or {}) if is_shared else {}


NODES = st.sampled_from("aaab")
ALLOCATE = st.tuples(st.just(Comparison.allocate), NODES, st.lists(CLAIMS, min_size=1, max_size=2))
STEPS = st.one_of(
    ALLOCATE,
    ALLOCATE,
    ALLOCATE,
    st.tuples(st.just(Comparison.remove_claim), st.integers(0, 9)),
    st.tuples(st.just(Comparison.set_pool), st.one_of(pools("p"), pools("q"))),
    st.tuples(st.just(Comparison.set_rule), st.sampled_from("abcd"), st.booleans()),
    st.tuples(st.just(Comparison.set_zone), st.sampled_from("ab"), st.sampled_from("xy")),
)


@pytest.mark.parametrize(
    "examples",
    [*integration_after(1, [25, 50]), pytest.param(2000, marks=[pytest.mark.slow, pytest.mark.timeout(1800)])],
)
def test_allocations_equal_those_of_the_reference(examples: int):
    @settings(max_examples=examples)
    @given(pools("p"), pools("q"), st.lists(STEPS, min_size=3, max_size=12))
    def compare(first: list[Object], second: list[Object], steps: list[tuple[Any, ...]]) -> None:
        comparison = Comparison()
        comparison.set_pool(first)
        comparison.set_pool(second)
        for step, *arguments in steps:
            step(comparison, *arguments)

    compare()
