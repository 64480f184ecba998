"""CSIStorageCapacity (storage.k8s.io/v1): the available capacity of a StorageClass in one topology segment.

Upstream: pkg/apis/storage/validation.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import dns_subdomain, immutable_fields, quantity
from apiserver.objects.kinds.selectors import label_selector
from apiserver.objects.kinds.tables import NAME, UNSET, column, table_of
from apiserver.objects.meta import Object


def _validate(capacity: Object) -> Causes:
    yield from label_selector(capacity.get("nodeTopology"), "nodeTopology")
    yield from dns_subdomain(capacity.get("storageClassName", ""), "storageClassName")
    if capacity.get("capacity") is not None:  # upstream accepts any maximumVolumeSize
        yield from quantity(capacity["capacity"], "capacity")


RESOURCE = declare(
    "storage.k8s.io/v1 csistoragecapacities",
    table=table_of(NAME, column("StorageClassName", "storageClassName"), column("Capacity", "capacity", UNSET)),
    unconditional_update=False,
    validate=_validate,
    validate_update=immutable_fields("nodeTopology", "storageClassName"),
)
