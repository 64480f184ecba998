"""Status patches of other clients that a kubelet, simulated or real, has to undo."""

from __future__ import annotations

from apiserver.client import Object

POD_CHANGES: list[Object] = [
    {"conditions": [{"type": "Ready", "status": "False", "reason": "NodeLost"}]},
    {"conditions": None},
    {"phase": "Pending", "startTime": None},
    {"containerStatuses": None},
    {"podIP": "192.0.2.9", "podIPs": [{"$patch": "replace"}, {"ip": "192.0.2.9"}]},
]
NODE_CHANGES: list[Object] = [
    {"conditions": [{"type": "MemoryPressure", "status": "Unknown"}]},
    {"addresses": None},
]


def summarize(obj: Object) -> Object:
    """Returns the object's status, with its conditions by type and without timestamps."""
    status = obj["status"]
    conditions = {each["type"]: (each["status"], each.get("reason")) for each in status.get("conditions") or ()}
    return {**status, "conditions": conditions}
