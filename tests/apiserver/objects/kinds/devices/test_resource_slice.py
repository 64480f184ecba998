"""ResourceSlice (resource.k8s.io/v1): validation, fields of disabled feature gates, and table rows."""

from __future__ import annotations

from apiserver.objects.meta import deep_copy
from tests.apiserver.objects.kinds.cases import accepted, create, find, problems, rows, validation, warnings

SLICES = "resource.k8s.io/v1 resourceslices"

test_validation = validation("""
ResourceSlice
spec.devices = [{"name": "a", "attributes": {"v": {"version": "1.2"}, "s": {"string": "x", "int": 1}, "a/b": {"int": 1}}}, {"name": "a"}]
> spec.devices[0].attributes[v].version: Invalid value: "1.2": must be a string compatible with semver.org spec 2.0.0
> spec.devices[0].attributes[s]: Invalid value: {"string":"x","int":1}: exactly one value must be specified
> spec.devices[1]: Duplicate value: "a"

ResourceSlice
unset spec.nodeName
spec.perDeviceNodeSelection = true
spec.devices = [{"name": "a", "nodeName": "n"}, {"name": "b"}, {"name": "c", "allNodes": true, "nodeName": "n"}]
> spec.devices[1]: Required value: exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the ResourceSlice spec
> spec.devices[2]: Invalid value: "{`nodeName`, `allNodes`}": exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the ResourceSlice spec

ResourceSlice
spec.devices = [{"name": "a", "capacity": {"memory": {"value": "8", "requestPolicy": {"default": "1"}}}}]
> spec.devices[0].capacity[memory].requestPolicy: Forbidden: allowMultipleAllocations must be true

ResourceSlice
spec.devices = [{"name": "a", "allowMultipleAllocations": true, "capacity": {"memory": {"value": "8", "requestPolicy": {"default": "3", "validValues": ["2", "1", "9"]}}}}]
> spec.devices[0].capacity[memory].requestPolicy.validValues[1]: Invalid value: "1": values must be sorted in ascending order
> spec.devices[0].capacity[memory].requestPolicy.validValues[2]: Invalid value: "9": option is larger than capacity value: 8
> spec.devices[0].capacity[memory].requestPolicy.validValues: Invalid value: "3": default value is not valid according to the requestPolicy

ResourceSlice
spec.devices = [{"name": "a", "allowMultipleAllocations": true, "capacity": {"memory": {"value": "8", "requestPolicy": {"default": "4", "validRange": {"min": "1", "max": "9", "step": "2"}}}}}]
> spec.devices[0].capacity[memory].requestPolicy.validRange.max: Invalid value: "9": max is larger than capacity value: 8
> spec.devices[0].capacity[memory].requestPolicy.validRange.step: Invalid value: "4": value is not a multiple of a given step (2) from (1)

ResourceSlice
spec.devices = [{"name": "a", "allowMultipleAllocations": true, "capacity": {"cores": {"value": "2", "requestPolicy": {"default": "500m", "validRange": {"min": "100m", "step": "100m"}}}}}]

ResourceSlice
then spec.nodeName = "other"
> spec.nodeName: Invalid value: "other": field is immutable
""")

test_accepted = accepted("""
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: gpus}
spec:
  driver: gpu.example.com
  nodeName: n
  pool: {name: n, generation: 1, resourceSliceCount: 2}
  devices:
  - name: gpu-0
    attributes: {model: {string: a}, driverVersion: {version: 1.2.3-beta.1+x}, example.com/numa: {int: 0}, ecc: {bool: false}}
    capacity: {memory: {value: 1Gi}}
    consumesCounters: [{counterSet: gpu-0, counters: {memory: {value: 1Gi}}}]
    taints: [{key: example.com/hot, effect: NoSchedule}]
    bindingConditions: [example.com/attached]
    bindingFailureConditions: [example.com/broken]
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: counters}
spec:
  driver: gpu.example.com
  nodeSelector: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a]}]}]}
  pool: {name: racks/r7, generation: 1, resourceSliceCount: 2}
  sharedCounters: [{name: gpu-0, counters: {memory: {value: 80Gi}}}]
""")

test_rows = rows(
    SLICES,
    ({"spec": {"nodeName": "n", "driver": "d", "pool": {"name": "p"}}}, ["x", "n", "d", "p", "5m"]),
    ({"spec": {"allNodes": True, "driver": "d", "pool": {"name": "p"}}}, ["x", "", "d", "p", "5m"]),
)

test_warnings = warnings(
    SLICES,
    (
        {"spec": {"driver": "GPU.example.com"}},
        ['spec.driver: driver names should be lowercase; "GPU.example.com" contains uppercase characters'],
    ),
)


def _slice(devices):
    pool = {"name": "p", "generation": 1, "resourceSliceCount": 1}
    return {"spec": {"driver": "d.example.com", "nodeName": "n", "pool": pool, "devices": devices}}


def test_number_of_devices_is_limited():
    devices = [{"name": f"gpu-{number}"} for number in range(10_000)]
    assert problems(SLICES, _slice(devices)) == ["spec.devices: Too many: 10000: must have at most 128 items"]
    assert problems(SLICES, _slice(devices[:128])) == []
    devices[0]["taints"] = [{"key": "a", "effect": "None"}]
    assert problems(SLICES, _slice(devices[:65])) == ["spec.devices: Too many: 65: must have at most 64 items"]


def test_number_of_attributes_and_capacities_is_limited():
    attributes, capacity = {f"a{n}": {"int": n} for n in range(30)}, {f"c{n}": {"value": "1"} for n in range(3)}
    assert problems(SLICES, _slice([{"name": "a", "attributes": attributes, "capacity": capacity}])) == [
        "spec.devices[0]: Invalid value: 33: the total number of attributes and capacities must not exceed 32"
    ]


def test_fields_of_disabled_feature_gates_are_dropped():
    body = _slice(
        [{"name": "a", "attributes": {"x": {"int": 1, "ints": [1]}}, "nodeAllocatableResources": {"cpu": {}}}]
    )
    body["spec"]["skipNodeOperations"] = ["*"]
    spec = create(find(SLICES), body)["spec"]
    assert spec["devices"] == [{"name": "a", "attributes": {"x": {"int": 1}}}]
    assert "skipNodeOperations" not in spec


def test_a_missing_quantity_is_zero():
    """Readers can rely on the field, as with kube-apiserver."""
    counters = {"counterSet": "s", "counters": {"a": {}}}
    body = _slice([{"name": "a", "capacity": {"a": {}}, "consumesCounters": [counters]}])
    [device] = create(find(SLICES), body)["spec"]["devices"]
    assert device["capacity"] == device["consumesCounters"][0]["counters"] == {"a": {"value": "0"}}


def test_new_taints_get_a_timestamp():
    slices = find(SLICES)
    assert slices.set_timestamps is not None
    old = create(slices, _slice([{"name": "a", "taints": [{"key": "k", "effect": "None"}]}]))
    slices.set_timestamps(old, None, "2026-01-02T03:04:05Z")
    new = deep_copy(old)
    new["spec"]["devices"][0]["taints"].append({"key": "l", "effect": "NoExecute"})
    slices.set_timestamps(new, old, "2026-01-02T03:04:06Z")
    assert [taint["timeAdded"][-3:] for taint in new["spec"]["devices"][0]["taints"]] == ["05Z", "06Z"]
