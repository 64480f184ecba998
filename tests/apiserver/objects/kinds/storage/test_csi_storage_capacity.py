"""Warnings of CSIStorageCapacity (storage.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import warnings

OLD, WHY = "beta.kubernetes.io/os", 'deprecated since v1.14; use "kubernetes.io/os" instead'

test_warnings = warnings(
    "storage.k8s.io/v1 csistoragecapacities",
    ({}, []),
    ({"nodeTopology": {"matchLabels": {"a": "a", OLD: "a"}}}, [f"nodeTopology.matchLabels.{OLD}: {WHY}"]),
    ({"nodeTopology": {"matchExpressions": [{"key": OLD}]}}, [f"nodeTopology.matchExpressions[0].key: {OLD} is {WHY}"]),
)
