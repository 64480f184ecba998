"""ResourceClaim and ResourceClaimTemplate (resource.k8s.io/v1): validation, defaults, table rows and the status."""

from __future__ import annotations

from apiserver.objects.meta import deep_copy
from tests.apiserver.objects.kinds.cases import accepted, create, defaults, error_messages, find, rows, validation

test_validation = validation("""
ResourceClaim
spec.devices.requests.0.exactly = {"deviceClassName": "d", "allocationMode": "All", "count": 2}
> spec.devices.requests[0].exactly.count: Invalid value: 2: must not be specified when allocationMode is 'All'

ResourceClaim
spec.devices.requests.0.exactly.count = -1
> spec.devices.requests[0].exactly.count: Invalid value: -1: must be greater than zero

ResourceClaim
spec.devices.requests.0.exactly.tolerations = [{"operator": "Exists", "value": "a"}, {"key": "a", "effect": "PreferNoSchedule"}]
> spec.devices.requests[0].exactly.tolerations[0].value: Invalid value: "a": must be empty for operator `Exists`
> spec.devices.requests[0].exactly.tolerations[1].effect: Unsupported value: "PreferNoSchedule": supported values: "NoExecute", "NoSchedule", "None"

ResourceClaim
spec.devices.requests.0.exactly.capacity = {"requests": {"a/b/c": "1", "example.com/a-b": "1"}}
> spec.devices.requests[0].exactly.capacity.requests: Invalid value: "a/b/c": must not contain more than one slash
> spec.devices.requests[0].exactly.capacity.requests: Invalid value: "a-b": a valid C identifier must start with…

ResourceClaim
spec.devices.requests = [{"name": "gpu", "firstAvailable": [{"name": "large", "deviceClassName": "l"}, {"name": "large"}]}]
> spec.devices.requests[0].firstAvailable[1].deviceClassName: Required value
> spec.devices.requests[0].firstAvailable[1]: Duplicate value: "large"

ResourceClaim
spec.devices.constraints = [{"requests": ["r", "r", "x", "r/x"], "matchAttribute": "model"}, {}]
> spec.devices.constraints[0].requests[2]: Invalid value: "x": must be the name of a request in the claim or the name of a request and a subrequest separated by '/'
> spec.devices.constraints[0].requests[3]: Invalid value: "r/x": must be the name of a request in the claim or the name of a request and a subrequest separated by '/'
> spec.devices.constraints[0].requests[1]: Duplicate value: "r"
> spec.devices.constraints[0].matchAttribute: Invalid value: "model": a fully qualified name must be a domain and a name separated by a slash
> spec.devices.constraints[1]: Required value: exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields are set

ResourceClaim
then spec.devices.requests.0.exactly.count = 2
> spec: Invalid value: {"devices":{"requests":[{"name":"r","exactly":{"deviceClassName":"d","allocationMode":"ExactCount","count":2}}]}}: field is immutable

ResourceClaimTemplate
spec.metadata = {"labels": {"a": "b"}, "name": "x"}
> spec.metadata.name: Forbidden: cannot be set

ResourceClaimTemplate
then spec.metadata.labels = {"a": "b"}
> spec: Invalid value: …
""")

test_accepted = accepted("""
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: t}
spec:
  metadata: {labels: {app: a}}
  spec:
    devices:
      requests:
      - name: gpu
        exactly: {deviceClassName: gpu.example.com, count: 2, selectors: [{cel: {expression: "true"}}]}
      - name: nic
        firstAvailable: [{name: fast, deviceClassName: x}, {name: slow, deviceClassName: y, allocationMode: All}]
      constraints:
      - {requests: [gpu, nic/fast], matchAttribute: example.com/numa}
      - {distinctAttribute: example.com/card}
      config: [{requests: [nic], opaque: {driver: nic.example.com, parameters: {}}}]
""")

REQUEST = {"name": "r", "exactly": {"deviceClassName": "d", "tolerations": [{"key": "a"}]}}
WITH_DEFAULTS = {"deviceClassName": "d", "allocationMode": "ExactCount", "count": 1}
test_defaults = defaults(
    "resource.k8s.io/v1 resourceclaims",
    ("spec.devices.requests", None, None),
    (
        "spec.devices.requests",
        [REQUEST],
        [{"name": "r", "exactly": {**WITH_DEFAULTS, "tolerations": [{"key": "a", "operator": "Equal"}]}}],
    ),
    (
        "spec.devices.requests",
        [{"name": "r", "firstAvailable": [{"name": "a", "deviceClassName": "d", "allocationMode": "All"}]}],
        [{"name": "r", "firstAvailable": [{"name": "a", "deviceClassName": "d", "allocationMode": "All"}]}],
    ),
)

POD = {"resource": "pods", "name": "p", "uid": "1"}
test_rows = rows(
    "resource.k8s.io/v1 resourceclaims",
    ({}, ["x", "pending", "5m"]),
    ({"status": {"allocation": {}}}, ["x", "allocated", "5m"]),
    ({"status": {"allocation": {}, "reservedFor": [POD]}}, ["x", "allocated,reserved", "5m"]),
    ({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}, ["x", "deleted", "5m"]),
)

# Status ---------------------------------------------------------------------------------------------------------------

CLAIMS = find("resource.k8s.io/v1 resourceclaims")
RESULT = {"request": "r", "driver": "gpu.example.com", "pool": "node-0", "device": "gpu-0"}
ALLOCATION = {"devices": {"results": [RESULT]}}
DEVICE = {"driver": "gpu.example.com", "pool": "node-0", "device": "gpu-0"}


def change_status(before, after, **metadata):
    """Returns the status and the errors of a write to /status."""
    claim = create(CLAIMS, {"spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "d"}}]}}})
    claim["metadata"] |= metadata
    old, new = {**claim, "status": before}, {**deep_copy(claim), "status": deep_copy(after)}
    CLAIMS.prepare_status_update(new, old)
    return new["status"], error_messages(CLAIMS.validate_status(new, old))


def test_an_allocation_names_requests_and_devices():
    assert change_status({}, {"allocation": ALLOCATION, "reservedFor": [POD]})[1] == []
    wrong = {"request": "x", "driver": "gpu.example.com", "pool": "a//b", "device": "gpu-0", "shareID": "1"}
    assert [error[:70] for error in change_status({}, {"allocation": {"devices": {"results": [wrong]}}})[1]] == [
        'status.allocation.devices.results[0].request: Invalid value: "x": must',
        'status.allocation.devices.results[0].pool: Invalid value: "": a lowerc',
        'status.allocation.devices.results[0].shareID: Invalid value: "1": erro',
    ]


def test_an_allocation_is_removed_but_never_changed():
    other = {"devices": {"results": [{**RESULT, "device": "gpu-1"}]}}
    (error,) = change_status({"allocation": ALLOCATION}, {"allocation": other})[1]
    assert error.startswith("status.allocation: Invalid value: ") and error.endswith(": field is immutable")
    assert change_status({"allocation": ALLOCATION}, {})[1] == []


def test_only_allocated_claims_are_reserved():
    assert change_status({}, {"reservedFor": [POD]})[1] == [
        "status.reservedFor: Forbidden: may not be specified when `allocated` is not set"
    ]
    deleted = {"deletionTimestamp": "2026-01-01T00:00:00Z"}
    assert change_status({"allocation": ALLOCATION}, {"allocation": ALLOCATION, "reservedFor": [POD]}, **deleted)[
        1
    ] == [
        "status.reservedFor: Forbidden: new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set"
    ]
    pods = [{**POD, "uid": str(number)} for number in range(257)]
    assert change_status({"allocation": ALLOCATION}, {"allocation": ALLOCATION, "reservedFor": pods})[1] == [
        "status.reservedFor: Too many: 257: must have at most 256 items"
    ]


def test_drivers_report_about_allocated_devices():
    data = {"interfaceName": "net1", "ips": ["10.9.8.7/24", "2001:db8::1/64"]}
    good = {**DEVICE, "data": {"any": 1}, "networkData": data}
    assert change_status({}, {"allocation": ALLOCATION, "devices": [good]})[1] == []
    other = {**DEVICE, "device": "gpu-1", "networkData": {"ips": ["10.9.8.7", "10.09.8.7/24"]}}
    assert change_status({}, {"allocation": ALLOCATION, "devices": [other]})[1] == [
        'status.devices[0]: Invalid value: "gpu.example.com/node-0/gpu-1": must be an allocated device in the claim',
        'status.devices[0].networkData.ips[0]: Invalid value: "10.9.8.7": must be a valid address in CIDR form, '
        "(e.g. 10.9.8.7/24 or 2001:db8::1/64)",
        'status.devices[0].networkData.ips[1]: Invalid value: "10.09.8.7/24": must be a valid address in CIDR form, '
        "(e.g. 10.9.8.7/24 or 2001:db8::1/64)",
    ]


def test_device_statuses_are_removed_with_the_allocation():
    status, errors = change_status({"allocation": ALLOCATION, "devices": [DEVICE]}, {"devices": [DEVICE]})
    assert (status, errors) == ({}, [])
