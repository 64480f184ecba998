"""CSINode (storage.k8s.io/v1): the CSI drivers on a node. The object has the node's name.

Upstream: pkg/apis/storage/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import csi_driver, label_name, not_negative, unique
from apiserver.objects.kinds.strategy import empty_status, replace_only_status
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import invalid, missing


def _prepare_create(node: api.CSINode) -> None:
    if is_enabled("CSINodeStatus"):
        empty_status(node)


def _validate(node: api.CSINode) -> list[Cause]:
    causes: list[Cause] = []
    names: set[str] = set()
    for index, driver in enumerate((node.get("spec") or {}).get("drivers") or ()):
        where, name, id = f"spec.drivers[{index}]", driver.get("name", ""), driver.get("nodeID", "")
        causes += csi_driver(name, f"{where}.name")
        if not id:
            causes.append(missing(f"{where}.nodeID"))
        elif len(id) > 256:
            causes.append(invalid(f"{where}.nodeID", id, "must be 256 characters or less"))
        causes += not_negative((driver.get("allocatable") or {}).get("count"), f"{where}.allocatable.count")
        causes += unique(name, f"{where}.name", names)
        keys: set[str] = set()
        for key in driver.get("topologyKeys") or ():
            causes += [] if key else [missing(where)]
            causes += unique(key, where, keys) + label_name(key, where)
    return causes


def _validate_update(node: api.CSINode, old: api.CSINode) -> Causes:
    """Rejects changes of a registered driver, except for `allocatable` if its feature gate is enabled."""
    ignored = {"allocatable": None} if is_enabled("MutableCSINodeAllocatableCount") else {}
    before = {driver.get("name"): driver for driver in (old.get("spec") or {}).get("drivers") or ()}
    for driver in (node.get("spec") or {}).get("drivers") or ():
        previous = before.get(driver.get("name"))
        if previous is not None and {**driver, **ignored} != {**previous, **ignored}:
            yield invalid("spec.drivers", driver, "field is immutable")


RESOURCE = declare(
    "storage.k8s.io/v1 csinodes",
    api.CSINode,
    table=table_of(NAME, column("Drivers", "spec.drivers", type="integer", show=len), AGE),
    unconditional_update=False,
    returns_deleted=True,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    prepare_create=_prepare_create,
    prepare_status_update=replace_only_status,
    validate=_validate,
    validate_update=_validate_update,
)
