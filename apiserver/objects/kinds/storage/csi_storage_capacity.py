"""CSIStorageCapacity (storage.k8s.io/v1): the available capacity of a StorageClass in one topology segment.

Upstream: pkg/apis/storage/validation.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import dns_subdomain, immutable_fields, quantity
from apiserver.objects.kinds.selectors import deprecated_label_warning, label_selector


def _validate(capacity: api.CSIStorageCapacity) -> Causes:
    yield from label_selector(capacity.get("nodeTopology"), "nodeTopology")
    yield from dns_subdomain(capacity.get("storageClassName", ""), "storageClassName")
    if capacity.get("capacity") is not None:  # upstream accepts any maximumVolumeSize
        yield from quantity(capacity["capacity"], "capacity")


def _warn(capacity: api.CSIStorageCapacity, old: api.CSIStorageCapacity | None) -> list[str]:
    topology, warnings = capacity.get("nodeTopology") or {}, []
    for index, expression in enumerate(topology.get("matchExpressions") or ()):
        if why := deprecated_label_warning(expression.get("key", "")):
            warnings.append(f"nodeTopology.matchExpressions[{index}].key: {expression['key']} is {why}")
    for label in topology.get("matchLabels") or ():
        if why := deprecated_label_warning(label):
            warnings.append(f"nodeTopology.matchLabels.{label}: {why}")
    return warnings


RESOURCE = declare(
    "storage.k8s.io/v1 csistoragecapacities",
    api.CSIStorageCapacity,
    unconditional_update=False,
    validate=_validate,
    validate_update=immutable_fields("nodeTopology", "storageClassName"),
    warn=_warn,
)
