"""The cluster events after which a rejected pod is retried.

An event is a string such as "Node/Add". An event about a single object ends with a space and the object's key:
"resource.k8s.io/v1/resourceclaims/Add default/gpu".

Upstream: pkg/scheduler/framework/events.go.
"""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.features import is_enabled
from apiserver.objects import api

NODE_AND_POD_EVENTS = (
    "Node/Add",
    "Node/Update",
    "Node/UpdateTaint",
    "Node/Delete",
    "Pod/Add",
    "Pod/Update",
    "Pod/ScaleDown",
    "Pod/Delete",
)
"""The events of nodes and pods that a plugin can name."""

ANY_POD_UPDATE = "Pod/UpdateAny"
"""A change of a pod's annotations, status or other field that `Reads.PODS` lacks. Without `pod_hint`, it is a Pod/Update."""
POLL = "Poll"
"""The end of the pod's own backoff. A plugin asks for it with "*"."""

_OTHER_RESOURCES = (
    api.PERSISTENT_VOLUMES,
    api.PERSISTENT_VOLUME_CLAIMS,
    api.STORAGE_CLASSES,
    api.CSI_NODES,
    api.CSI_DRIVERS,
    api.CSI_STORAGE_CAPACITIES,
    api.RESOURCE_CLAIMS,
    api.DEVICE_CLASSES,
)
DEFAULT_EVENTS = (
    *NODE_AND_POD_EVENTS,
    ANY_POD_UPDATE,
    *(f"{resource}/{change}" for resource in _OTHER_RESOURCES for change in ("Add", "Update", "Delete")),
)
"""The events of an extender, and of a plugin without `events` (upstream: UnrollWildCardResource).

They start no watch, so those of a resource that no other plugin reads do not occur.
"""


def list_new_node_events() -> tuple[str, ...]:
    """Returns the events that count as a new node. Before 1.37, any change of taints does: a new node has the taint not-ready."""
    return ("Node/Add",) if is_enabled("TaintChangesRetryFewerPods") else ("Node/Add", "Node/UpdateTaint")


def expand_events(events: Iterable[str], *, has_pod_hint: bool) -> list[str]:
    """Returns the events for which the queue waits, given those that a plugin has named."""
    expanded = []
    for event in events:
        if event == "*":
            expanded += [*DEFAULT_EVENTS, POLL]
        elif event == "Pod/Update" and not has_pod_hint:
            expanded += [event, ANY_POD_UPDATE]
        else:
            expanded.append(event)
    return list(dict.fromkeys(expanded))
