"""Makes the extended resources allocatable that a client adds to a Node's capacity. Pure functions.

A kubelet derives `allocatable` from `capacity` in every status. Our nodes follow only the changes of the capacity, so that a
test can set `allocatable` itself, for example to take a device away.

Upstream: MachineInfo in pkg/kubelet/nodestatus/setters.go.
"""

from __future__ import annotations

from collections.abc import Mapping

from apiserver.objects import api
from apiserver.objects.semantics.resources import is_extended_resource

AllocatableChanges = Mapping[str, str | None]
"""The quantities that a node has yet to write to `allocatable`, by resource name. None removes a resource."""


def find_allocatable_changes(
    before: api.NodeStatus, after: api.NodeStatus, unwritten: AllocatableChanges
) -> AllocatableChanges:
    """Returns what a node has to write after its status has changed.

    Args:
        before: The status that the node has seen last; {} if there is none.
        after: The present status.
        unwritten: The result for `before`.
    """
    old_capacity, capacity = before.get("capacity") or {}, after.get("capacity") or {}
    old_allocatable, allocatable = before.get("allocatable") or {}, after.get("allocatable") or {}
    changes: dict[str, str | None] = {}
    for name in {**unwritten, **old_capacity, **capacity}:
        if allocatable.get(name) == capacity.get(name) or not is_extended_resource(name):
            continue
        if allocatable.get(name) != old_allocatable.get(name):
            continue  # A client has set this value.
        if name in unwritten or capacity.get(name) != old_capacity.get(name):
            changes[name] = capacity.get(name)
    return changes
