"""The distribution of endpoints among EndpointSlices. tests/decisions/questions/slices.txt has Kubernetes' own."""

from __future__ import annotations

from copy import deepcopy
from itertools import count
from random import Random

import pytest

from apiserver.client import Object, Objects
from apiserver.controllers.service.slice_plan import SlicePlan, plan_slices
from apiserver.controllers.service.zone_hints import choose_zones, keep_hints

CAPACITY = 4
PORTS = (80, 81)
STEPS = 40

Pods = dict[str, tuple[int, bool]]
"""The port and the readiness of each pod, by name."""


def endpoint(name: str, is_ready: bool = True, **fields: object) -> Object:
    return {"addresses": ["10.0.0.1"], "conditions": {"ready": is_ready}, "targetRef": {"name": name}, **fields}


def group(endpoints: Objects, *ports: int, address_type: str = "IPv4") -> Object:
    listed = [{"port": port} for port in ports]
    return {"metadata": {"labels": {}}, "addressType": address_type, "ports": listed, "endpoints": endpoints}


def stored(name: str, endpoint_slice: Object) -> Object:
    return {**endpoint_slice, "metadata": {**endpoint_slice["metadata"], "name": name}}


def build_groups(pods: Pods) -> Objects:
    groups = []
    for port in PORTS:
        endpoints = [endpoint(name, is_ready) for name, (own_port, is_ready) in pods.items() if own_port == port]
        if endpoints:
            groups.append(group(endpoints, port))
    return groups or [group([])]


class Service:
    """Pods that change at random, and the slices that the plans have written."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.pods: Pods = {}
        self.slices: dict[str, Object] = {}
        self._numbers = count()

    def change_pods(self, number: int) -> None:
        adding = self.random.random()  # so that the Service grows in some steps, and shrinks in others
        for _ in range(number):
            if not self.pods or self.random.random() < adding:
                self.pods[f"pod-{next(self._numbers)}"] = self.random.choice(PORTS), True
                continue
            name = self.random.choice(list(self.pods))
            port, is_ready = self.pods.pop(name)
            if self.random.random() < 0.3:
                self.pods[name] = port, not is_ready

    def damage_slices(self) -> None:
        """Another client, or a late write, deletes, copies, empties or overfills a slice."""
        victim = self.slices[self.random.choice(list(self.slices))]
        name = victim["metadata"]["name"]
        match self.random.randrange(4):
            case 0:
                del self.slices[name]
            case 1:
                self._add(victim)
            case 2:
                self.slices[name] = {**victim, "endpoints": None}
            case 3:
                self.slices[name] = {**victim, "endpoints": [*(victim["endpoints"] or ()), endpoint("unknown")] * 2}

    def _add(self, endpoint_slice: Object) -> None:
        name = f"slice-{next(self._numbers)}"
        self.slices[name] = stored(name, endpoint_slice)

    def reconcile(self) -> SlicePlan:
        existing, groups = list(self.slices.values()), build_groups(self.pods)
        arguments = deepcopy((existing, groups))
        plan = plan_slices(existing, groups, CAPACITY)
        assert (existing, groups) == arguments, "objects of an informer must not change"
        for new in plan.create:
            self._add(new)
        for updated in plan.update:
            assert updated != self.slices[updated["metadata"]["name"]]
            self.slices[updated["metadata"]["name"]] = updated
        for surplus in plan.delete:
            del self.slices[surplus["metadata"]["name"]]
        return plan

    def places(self) -> dict[str, str]:
        """Returns the slice of each pod, after checking that each pod is published once, and correctly."""
        places, published = {}, {}
        for name, endpoint_slice in self.slices.items():
            for each in endpoint_slice["endpoints"] or ():
                pod = each["targetRef"]["name"]
                assert pod not in places
                places[pod] = name
                published[pod] = endpoint_slice["ports"][0]["port"], each["conditions"]["ready"]
        assert published == self.pods
        return places


@pytest.mark.parametrize("seed", range(10))
def test_an_endpoint_stays_in_its_slice_and_a_change_writes_at_most_one_slice(seed: int):
    service = Service(seed)
    service.reconcile()
    for _ in range(STEPS):
        before, changes = service.places(), service.random.choice((1, 1, 3, 12))
        service.change_pods(changes)
        plan = service.reconcile()
        after = service.places()

        assert all(after[pod] == before[pod] for pod in before.keys() & after.keys())
        assert sum(map(len, plan)) <= changes
        assert not (plan.create and plan.delete), "a surplus slice is reused"
        sizes = [len(each["endpoints"]) for each in service.slices.values()]
        if service.pods:
            assert all(1 <= size <= CAPACITY for size in sizes)
        else:
            assert sizes == [0], "one placeholder"
        assert service.reconcile() == SlicePlan([], [], [])


@pytest.mark.parametrize("seed", range(10))
def test_one_plan_repairs_damaged_slices(seed: int):
    service = Service(seed)
    service.reconcile()
    for _ in range(STEPS):
        service.damage_slices()
        service.change_pods(service.random.choice((0, 1, 6)))
        service.reconcile()
        service.places()
        assert service.reconcile() == SlicePlan([], [], [])


@pytest.mark.parametrize(
    ("sizes", "leaving", "joining", "expected"),
    [
        pytest.param([], 0, 9, [4, 4, 1], id="new slices are filled"),
        pytest.param([1, 2, 3], 0, 2, [1, 4, 3], id="the fullest slice with room for all"),
        pytest.param([3, 3], 0, 2, [3, 3, 2], id="one create, not two updates"),
        pytest.param([2, 3], 1, 1, [2, 3], id="a changed slice comes first"),
        pytest.param([2, 2], 1, 9, [4, 4, 4], id="changed, then new, then unchanged"),
        pytest.param([1, 1], 0, 0, [1, 1], id="no rebalancing"),
    ],
)
def test_where_new_endpoints_go(sizes: list[int], leaving: int, joining: int, expected: list[int]):
    service = Service(seed=0)
    for number, size in enumerate(sizes):
        names = [f"old-{number}-{index}" for index in range(size)]
        service.slices[f"old-{number}"] = stored(f"old-{number}", group([endpoint(name) for name in names], 80))
        service.pods |= dict.fromkeys(names, (80, True))
    for name in list(service.pods)[:leaving]:
        del service.pods[name]
    service.pods |= {f"new-{index}": (80, True) for index in range(joining)}
    service.reconcile()
    assert [len(each["endpoints"]) for each in service.slices.values()] == expected


def test_a_slice_is_not_reused_for_another_address_type():
    old = stored("old", group([endpoint("a")], 80))
    new = group([endpoint("a")], 80, address_type="IPv6")
    assert plan_slices([old], [new], CAPACITY) == SlicePlan(create=[new], update=[], delete=[old])


def test_the_order_of_ports_causes_no_write():
    old = stored("old", group([endpoint("a")], 80, 81))
    assert plan_slices([old], [group([endpoint("a")], 81, 80)], CAPACITY) == SlicePlan([], [], [])


def test_one_endpoint_less_changes_few_zone_hints():
    """All endpoints are in one of three zones, so most of them serve another zone."""

    def add_hints(endpoints: Objects, existing: Objects) -> list[str]:
        chosen = choose_zones([each["zone"] for each in endpoints], dict.fromkeys("abc", 1 / 3))
        zones = keep_hints(endpoints, chosen, existing)
        assert sorted(zones) == sorted(chosen)
        for each, zone in zip(endpoints, zones, strict=True):
            each["hints"] = {"forZones": [{"name": zone}]}
        return zones

    endpoints = [endpoint(f"pod-{number}", zone="a") for number in range(30)]
    before = add_hints(endpoints, [])
    after = add_hints(deepcopy(endpoints[1:]), [group(endpoints, 80)])
    assert sum(old != new for old, new in zip(before[1:], after, strict=True)) <= 1
