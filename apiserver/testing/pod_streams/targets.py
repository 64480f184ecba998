"""Finds the pod and the port that a reference stands for. Upstream: kubectl/pkg/cmd/portforward."""

from __future__ import annotations

from typing import cast

from apiserver.client import Object
from apiserver.objects import api
from apiserver.objects.semantics.network_policies import find_target_port


def find_pod_port(obj: Object, pod: Object, port: int) -> int:
    """Returns the port of the pod behind a port of an object. Only a Service translates it. Raises LookupError."""
    if obj["kind"] != "Service":
        return port
    name, entries = obj["metadata"]["name"], obj["spec"].get("ports") or []
    entry = next((each for each in entries if (each["port"], each["protocol"]) == (port, "TCP")), None)
    if entry is None:
        ports = ", ".join(f"{each['port']}/{each['protocol']}" for each in entries) or "none"
        raise LookupError(f"service/{name} has no port {port}/TCP; it has {ports}")
    if obj["spec"].get("clusterIP") == "None":
        return port
    if (number := find_target_port(entry, cast("api.PodSpec", pod["spec"]))) is None:
        raise LookupError(
            f"port {port} of service/{name} leads to the port {entry['targetPort']!r}, "
            f"which pod/{pod['metadata']['name']} does not have"
        )
    return number
