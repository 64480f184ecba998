"""Which devices claims get: selectors, numbers, alternatives, constraints, admin access, and several claims of one pod."""

from __future__ import annotations

import pytest

from apiserver.scheduler.dra.device_errors import DeviceAllocationError, MissingClassError
from tests.apiserver.scheduler.devices.cluster import (
    Cluster,
    Object,
    claim,
    device,
    device_class,
    first_of,
    pool,
    request,
)

pytestmark = pytest.mark.usefixtures("default_version")

REJECTED = "cannot allocate all claims"
NUMA = "gpu.example.com/numa"


def model(name: str) -> str:
    return f'device.attributes["gpu.example.com"].model == "{name}"'


def test_devices_are_taken_in_the_order_of_the_slice_until_none_is_left():
    cluster = Cluster(pool("z", "b", "c"))
    assert cluster.names(claim(request(number=2))) == ["z", "b"]
    assert cluster.names(claim(request(number=2))) == REJECTED
    assert cluster.names(claim(request())) == ["c"]


def test_a_device_is_free_again_when_its_claim_is_gone():
    cluster = Cluster(pool("a"))
    first = claim(request())
    assert cluster.names(first) == ["a"]
    assert cluster.names(claim(request())) == REJECTED
    cluster.in_use.remove(first["metadata"]["uid"])
    assert cluster.names(claim(request())) == ["a"]


def test_selectors_of_class_and_request_have_to_match():
    slices = pool(device("a", {"model": "small"}), device("b", {"model": "large"}), device("c", {"model": "large"}))
    cluster = Cluster(slices, classes=(device_class("large", model("large")),))
    assert cluster.names(claim(request("r", 1, model("small")))) == ["a"]
    assert cluster.names(claim(request("r", 1, model("small"), deviceClassName="large"))) == REJECTED
    assert cluster.names(claim(request("r", 2, deviceClassName="large"))) == ["b", "c"]


def test_a_selector_fails_only_on_devices_that_are_tried():
    cluster = Cluster(pool(device("a", {"model": "small"}), "b"))
    wanted = request("r", 1, model("small"))
    assert cluster.names(claim(wanted)) == ["a"]
    with pytest.raises(DeviceAllocationError) as caught:
        cluster.names(claim(wanted))
    assert str(caught.value) == (
        "claim default/c: selector #0 on device gpu.example.com/a/b: CEL runtime error: no such key: model. "
        "consider using CEL optional chaining (.? followed by orValue()) or guarding the check with has() for optional fields"
    )


def test_a_missing_class_is_named():
    with pytest.raises(MissingClassError, match="^request r/x: device class tpu does not exist$"):
        Cluster().find(claim(first_of("r", request("x", deviceClassName="tpu"))))


@pytest.mark.parametrize(
    ("wanted", "text"),
    [
        (claim({"name": "r"}), "resource claim default/c, request r: unknown request type"),
        (
            claim(constraints=[{}]),
            r"claim default/c, constraint #0: empty constraint \(unsupported constraint type\?\)",
        ),
        (claim(request("r", 1, "")), "claim default/c: selector #0: CEL compile error: .*"),
    ],
)
def test_what_a_newer_server_accepts_is_an_error(wanted: Object, text: str):
    with pytest.raises(DeviceAllocationError, match=f"^{text}"):
        Cluster(pool("a")).find(wanted)


def test_earlier_requests_give_way_to_later_ones():
    cluster = Cluster(pool(device("a", {"model": "large"}), device("b", {"model": "small"})))
    assert cluster.names(claim(request("any"), request("large", 1, model("large")))) == ["b", "a"]


def test_claims_of_one_pod_are_allocated_together_or_not_at_all():
    cluster = Cluster(pool(device("a", {"model": "large"}), device("b", {"model": "small"})))
    large = claim(request("r", 1, model("large")))
    assert cluster.names(claim(request()), large, claim(request())) == REJECTED
    assert cluster.names(claim(request()), large) == ["b", "a"]


def test_all_devices_means_each_that_matches():
    cluster = Cluster(pool(device("a", {"model": "x"}), device("b", {"model": "y"}), device("c", {"model": "x"})))
    assert cluster.names(claim(request("r", 0, model("z")))) == REJECTED
    assert cluster.names(claim(request("r", 0, model("x")))) == ["a", "c"]
    assert cluster.names(claim(request("r", 0))) == REJECTED


def test_the_first_alternative_that_fits_is_chosen():
    cluster = Cluster(pool("a", "b", "c"))
    wanted = first_of("gpu", request("four", 4), request("two", 2), request("one", 1))
    scores = []
    for names in (["a", "b"], ["c"]):
        scores.append(cluster.find(claim(wanted)).score)
        assert cluster.names(claim(wanted)) == names
    assert scores == [7, 6]
    assert cluster.names(claim(wanted)) == REJECTED


def test_a_later_request_can_cause_a_worse_alternative():
    cluster = Cluster(pool("a", "b", "c"))
    wanted = claim(first_of("gpu", request("three", 3), request("two", 2)), request("other"))
    [allocation] = cluster.allocate(wanted)
    assert [each["request"] for each in allocation["devices"]["results"]] == ["gpu/two", "gpu/two", "other"]


def test_devices_can_be_required_to_have_the_same_attribute():
    devices = [device(f"d{number}", {"numa": number % 2}) for number in range(4)]
    cluster = Cluster(pool(*devices, "without"))
    same = [{"matchAttribute": NUMA}]
    assert cluster.names(claim(request("r", 3), constraints=same)) == REJECTED
    assert cluster.names(claim(request("r", 2), constraints=same)) == ["d0", "d2"]
    assert cluster.names(claim(request("r"), request("s"), constraints=same)) == ["d1", "d3"]


def test_a_group_is_left_to_a_later_request_that_needs_it():
    devices = [
        device("a", {"numa": 0, "model": "large"}),
        *(device(name, {"numa": n // 2}) for n, name in enumerate("bcd", 1)),
    ]
    same = [{"matchAttribute": NUMA, "requests": ["pair"]}]
    first = 'device.attributes["gpu.example.com"].numa == 0 && has(device.attributes["gpu.example.com"].model)'
    assert Cluster(pool(*devices)).names(claim(request("pair", 2), request("one", 1, first), constraints=same)) == [
        "c",
        "d",
        "a",
    ]


def test_devices_can_be_required_to_have_different_attributes():
    devices = [device(f"d{number}", {"numa": number // 2}) for number in range(6)]
    different = [{"distinctAttribute": NUMA, "requests": ["r"]}]
    wanted = claim(request("s"), request("r", 3), constraints=different)
    assert Cluster(pool(*devices)).names(wanted) == ["d0", "d1", "d2", "d4"]


def test_a_constraint_can_apply_to_one_alternative():
    devices = [device("a", {"numa": 0}), device("b", {"numa": 1})]
    wanted = first_of("gpu", request("near", 2), request("far", 2))
    near = [{"matchAttribute": NUMA, "requests": ["gpu/near"]}]
    [allocation] = Cluster(pool(*devices)).allocate(claim(wanted, constraints=near))
    assert [each["request"] for each in allocation["devices"]["results"]] == ["gpu/far", "gpu/far"]


def test_a_constraint_that_excludes_some_of_all_devices_is_an_error():
    devices = [device("a", {"numa": 0}), device("b", {"numa": 1})]
    with pytest.raises(
        DeviceAllocationError, match="^claim default/c, request r: cannot add device gpu.example.com/a/b because"
    ):
        Cluster(pool(*devices)).find(claim(request("r", 0), constraints=[{"matchAttribute": NUMA}]))


def test_admin_access_does_not_need_or_use_free_devices():
    cluster = Cluster(pool("a", "b"))
    assert cluster.names(claim(request())) == ["a"]
    admin = request("r", 0, adminAccess=True)
    [allocation] = cluster.allocate(claim(admin))
    assert [(each["device"], each["adminAccess"]) for each in allocation["devices"]["results"]] == [
        ("a", True),
        ("b", True),
    ]
    assert cluster.names(claim(admin)) == ["a", "b"]
    assert cluster.names(claim(request())) == ["b"]


def test_a_claim_gets_at_most_32_devices():
    slices = pool(*(f"d{number}" for number in range(40)))
    text = "claim default/c, request s: adding 1 devices exceeds the claim limit of 32, with 32 already accounted for"
    with pytest.raises(DeviceAllocationError, match=f"^{text}$"):
        Cluster(slices).find(claim(request("r", 32), request("s", 1)))
    many = first_of("r", request("all", 0), request("32", 32), request("31", 31))
    assert len(Cluster(slices).names(claim(many, request("s")))) == 32


def test_a_search_is_aborted_at_its_step_limit():
    """Each of 4 groups has 32 devices in 11 racks, and each claim needs devices in 12 racks."""
    devices = [device(f"d{n}", {"numa": n % 4, "rack": n % 4 * 11 + n // 4 % 11}) for n in range(128)]
    rules = [{"matchAttribute": NUMA}, {"distinctAttribute": "gpu.example.com/rack"}]
    with pytest.raises(DeviceAllocationError, match="^node a: timed out trying to allocate devices"):
        Cluster(pool(*devices)).find(claim(request("r", 12), constraints=rules))


def test_groups_that_are_too_small_are_noticed_at_once():
    devices = [device(f"d{number}", {"domain": number // 72}) for number in range(720)]
    slices = [pool(*devices[first : first + 120], name=str(first)) for first in range(0, 720, 120)]
    same = [{"matchAttribute": "gpu.example.com/domain"}]
    cluster = Cluster(*slices)
    for number in range(10):
        assert len(cluster.names(claim(request("r", 30), constraints=same))) == 30, number
        assert len(cluster.names(claim(request("r", 30), constraints=same))) == 30, number
    assert cluster.names(claim(request("r", 13), constraints=same)) == REJECTED
    assert len(cluster.names(claim(request("r", 12), constraints=same))) == 12


def test_equal_requests_are_not_tried_in_every_order():
    devices = [device(f"d{number}", {"numa": number % 2}) for number in range(16)]
    requests = [request(f"r{number}") for number in range(9)]
    same = [{"matchAttribute": NUMA}]
    assert Cluster(pool(*devices)).names(claim(*requests, constraints=same)) == REJECTED
