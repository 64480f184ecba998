"""Table rows of IPAddress (networking.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import cells


def test_a_row_also_has_the_age():
    address = {"spec": {"parentRef": {"resource": "services", "namespace": "default", "name": "kubernetes"}}}
    assert cells("networking.k8s.io/v1 ipaddresses", address) == ["x", "services/default/kubernetes", "5m"]
