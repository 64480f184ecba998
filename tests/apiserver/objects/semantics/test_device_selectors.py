"""CEL selectors of devices have the values, errors and estimated costs that Kubernetes documents for them."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.objects.semantics.devices import device_selector

GPU: dict[str, Any] = {
    "name": "gpu-0",
    "attributes": {
        "model": {"string": "a100"},
        "cores": {"int": 108},
        "healthy": {"bool": True},
        "driverVersion": {"version": "570.10.1"},
        "topology.example.org/rack": {"string": "r7"},
    },
    "capacity": {"memory": {"value": "80Gi"}},
}


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("device.driver == 'gpu.example.com'", True),
        (
            "device.attributes['gpu.example.com'].model.startsWith('a') && device.attributes['gpu.example.com'].cores > 100",
            True,
        ),
        ("device.attributes['gpu.example.com'].healthy", True),
        ("device.attributes['gpu.example.com'].driverVersion.compareTo(semver('570.9.0')) > 0", True),
        ("device.attributes['gpu.example.com'].driverVersion.major() == 570", True),
        ("device.capacity['gpu.example.com'].memory.isGreaterThan(quantity('40Gi'))", True),
        ("device.capacity['gpu.example.com'].memory == quantity('81920Mi')", True),
        ("device.attributes['topology.example.org'].rack == 'r7'", True),
        ("'rack' in device.attributes['gpu.example.com']", False),
        ("'other.example.com' in device.attributes", False),
        ("'model' in device.attributes['other.example.com']", False),
        ("device.attributes['other.example.com'].?model.orValue('none') == 'none'", True),
        ("has(device.attributes['gpu.example.com'].model)", True),
        ("cel.bind(gpu, device.attributes['gpu.example.com'], gpu.healthy && gpu.cores == 108)", True),
        ("device.attributes.exists_one(domain, domain == 'topology.example.org')", True),
        ("device.allowMultipleAllocations", False),
    ],
)
def test_selects_by_driver_attributes_and_capacity(expression, expected):
    assert device_selector(expression).matches("gpu.example.com", GPU) is expected


def test_a_device_without_the_attribute_is_an_error_not_a_mismatch():
    selector = device_selector("device.attributes['gpu.example.com'].memory == 5")
    with pytest.raises(ValueError, match="^no such key: memory$"):
        selector.matches("gpu.example.com", GPU)


def test_a_value_that_is_no_list_is_named():
    selector = device_selector("dyn(device.attributes['gpu.example.com'].driverVersion).exists(x, x == 1)")
    with pytest.raises(ValueError, match="^got 'cel.Semver', expected iterable type$"):
        selector.matches("gpu.example.com", GPU)


@pytest.mark.parametrize(
    ("expression", "problem"),
    [
        ("device.driver", "must evaluate to bool or the unknown type, not string"),
        ("device.vendor == 'a'", "compilation failed: ERROR: <input>:1:7: undefined field 'vendor'"),
        (
            "device.attributes['gpu.example.com'].models.exists(x, x > 0)",
            "type 'any' cannot be range of a comprehension",
        ),
        ("gpu == 1", "undeclared reference to 'gpu'"),
    ],
)
def test_a_wrong_selector_is_rejected_when_it_is_compiled(expression, problem):
    with pytest.raises(ValueError, match="bool|compilation") as rejection:
        device_selector(expression)
    assert problem in str(rejection.value)


@pytest.mark.parametrize(
    ("expression", "cost"),
    [
        ("device.driver == 'gpu.example.com'", 4),
        ("device.attributes['gpu.example.com'].cores > 0", 5),
        ("device.capacity['gpu.example.com'].memory.isGreaterThan(quantity('1Ki'))", 6),
        ("device.attributes['gpu.example.com'].model.matches('[^a]?sym')", 18),
        ("device.attributes['gpu.example.com'].model.split('example').size() >= 2", 19),
        ("device.attributes.exists_one(domain, domain == 'gpu.example.com')", 164),
        ("cel.bind(gpu, device.attributes['gpu.example.com'], gpu.healthy)", 15),
    ],
)
def test_costs_are_estimated_from_the_limits_of_a_device(expression, cost):
    assert device_selector(expression).cost == cost
