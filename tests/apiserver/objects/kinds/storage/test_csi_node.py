"""Validation, defaults and table rows of CSINode (storage.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import rows, validation

test_validation = validation("""
CSINode
spec.drivers = [{"name": "d", "nodeID": ""}, {"name": "d", "nodeID": "n"}]
> spec.drivers[0].nodeID: Required value
> spec.drivers[1].name: Duplicate value: "d"
""")

test_rows = rows(
    "storage.k8s.io/v1 csinodes",
    ({"spec": {"drivers": None}}, ["x", 0, "5m"]),
)
