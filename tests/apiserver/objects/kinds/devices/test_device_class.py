"""Validation of DeviceClass (resource.k8s.io/v1)."""

from __future__ import annotations

from apiserver.objects.meta import LARGE_BYTES
from tests.apiserver.objects.kinds.cases import accepted, create, find, problems, validation

test_validation = validation("""
DeviceClass
spec.selectors = [{"cel": {"expression": "device.driver"}}, {"cel": {"expression": "gpu"}}, {}]
> spec.selectors[0].cel.expression: Invalid value: "device.driver": must evaluate to bool or the unknown type, not string
> spec.selectors[1].cel.expression: Invalid value: "gpu": compilation failed: ERROR: <input>:1:1: undeclared reference to 'gpu' …
> spec.selectors[2].cel: Required value

DeviceClass
spec.selectors = [{"cel": {"expression": "device.attributes.all(a, device.attributes.all(b, device.attributes.all(c, device.attributes.all(d, a != b))))"}}]
> spec.selectors[0].cel.expression: Forbidden: too complex, exceeds cost limit

DeviceClass
spec.config = [{}, {"opaque": {"driver": "Not_a_name", "parameters": [1]}}, {"opaque": {"driver": "gpu.example.com"}}]
> spec.config[0].opaque: Required value
> spec.config[1].opaque.driver: Invalid value: "Not_a_name": a lowercase RFC 1123 subdomain must consist of…
> spec.config[1].opaque.parameters: Invalid value: "<value omitted>": must be a valid JSON object
> spec.config[2].opaque.parameters: Required value

DeviceClass
spec.extendedResourceName = "cpu"
> spec.extendedResourceName: Invalid value: "cpu": must be a valid extended resource name

DeviceClass
then spec.extendedResourceName = "example.com/gpu"
""")

test_accepted = accepted("""
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: gpu.example.com}
spec:
  selectors: [{cel: {expression: 'device.driver == "gpu.example.com"'}}]
  config: [{opaque: {driver: gpu.example.com, parameters: {apiVersion: gpu.example.com/v1, kind: GpuConfig}}}]
  extendedResourceName: example.com/gpu
""")


def test_a_class_always_has_a_spec():
    """Without one, readers such as the scheduler would fail, also for other classes."""
    assert create(find("resource.k8s.io/v1 deviceclasses"), {"metadata": {"name": "all"}})["spec"] == {}


def test_very_long_selectors_are_not_compiled():
    long = {"cel": {"expression": "true" + " " * 10 * 1024}}
    assert problems("resource.k8s.io/v1 deviceclasses", {"spec": {"selectors": [long]}}) == [
        "spec.selectors[0].cel.expression: Too long: may not be more than 10240 bytes"
    ]
    many = [{"cel": {"expression": "true"}}] * 33
    assert problems("resource.k8s.io/v1 deviceclasses", {"spec": {"selectors": many}}) == [
        "spec.selectors: Too many: 33: must have at most 32 items"
    ]
    long = [{"cel": {"expression": f"true || {number}" + " " * 10_000}} for number in range(20)]
    assert problems("resource.k8s.io/v1 deviceclasses", {"spec": {"selectors": long}}) == [
        "spec.selectors: Too long: may not be more than 131072 bytes"
    ]


def test_long_selectors_are_compiled_in_a_thread():
    classes = find("resource.k8s.io/v1 deviceclasses")
    assert classes.validation_cost is not None
    assert classes.validation_cost({"spec": {"selectors": [{"cel": {"expression": "true" * 1000}}]}}) > LARGE_BYTES
