"""Which PersistentVolumes can be bound to a PVC."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.client import Object
from apiserver.objects.semantics.volumes import smallest_volume, volume_fits_node, volume_matches_claim
from tests.helpers import builders


def available_pv(name: str, size: str, labels: dict[str, str] | None = None, **spec: Any) -> Object:
    return builders.pv(name, size, labels, status={"phase": "Available"}, **spec)


VOLUMES = [
    available_pv("large", "10Gi"),
    available_pv("small", "1Gi"),
    available_pv("taken", "1Gi", claimRef={"name": "other"}),
    available_pv("ssd", "3Gi", {"disk": "ssd"}),
    available_pv("shared", "3Gi", accessModes=["ReadWriteMany", "ReadOnlyMany"]),
    available_pv("fast", "3Gi", storageClassName="fast"),
]


@pytest.mark.parametrize(
    ("size", "claim", "expected"),
    [
        ("1Gi", {}, "small"),
        ("4Gi", {}, "large"),
        ("20Gi", {}, None),
        ("1Gi", {"accessModes": ["ReadWriteMany"]}, "shared"),
        ("1Gi", {"volumeMode": "Block"}, None),
        ("1Gi", {"selector": {"matchLabels": {"disk": "ssd"}}}, "ssd"),
        ("1Gi", {"storageClassName": "fast"}, "fast"),
    ],
)
def test_claims_get_the_smallest_suitable_volume(size: str, claim: Object, expected: str | None):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, **claim}
    pvc = {"metadata": {"namespace": "default", "name": "data", "uid": "1"}, "spec": spec}
    suiting = [each for each in VOLUMES if volume_matches_claim(each, pvc)]
    chosen = smallest_volume(suiting)
    assert (chosen and chosen["metadata"]["name"]) == expected


def test_node_affinity_limits_the_nodes_of_a_volume():
    terms = [{"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]}]
    zonal = available_pv("v", "1Gi", nodeAffinity={"required": {"nodeSelectorTerms": terms}})
    assert volume_fits_node(zonal, "n", {"zone": "a"}) and not volume_fits_node(zonal, "n", {"zone": "b"})
    assert volume_fits_node(VOLUMES[0], "n", {})
