"""Validation and table rows of ServiceCIDR (networking.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, problems, rows

test_accepted = accepted("""
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: extra}
spec: {cidrs: [10.100.0.0/24]}
""")


def test_an_invalid_range_has_no_family():
    body = {"metadata": {"name": "a"}, "spec": {"cidrs": ["a", "10.0.0.0/24"]}}
    [problem] = problems("networking.k8s.io/v1 servicecidrs", body)
    assert problem.startswith("spec.cidrs[0]: ")


test_rows = rows(
    "networking.k8s.io/v1 servicecidrs",
    ({"spec": {"cidrs": ["10.0.0.0/16"]}}, ["x", "10.0.0.0/16", "5m"]),
)
