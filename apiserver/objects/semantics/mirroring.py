"""What Kubernetes mirrors from custom Endpoints to EndpointSlices, for the controller and for diagnoses. Pure functions.

Upstream: pkg/controller/endpointslicemirroring and pkg/api/v1/endpoints (RepackSubsets).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable

from apiserver.objects import api

SKIP_MIRROR = "endpointslice.kubernetes.io/skip-mirror"
LEADER = "control-plane.alpha.kubernetes.io/leader"
"""The annotation of Endpoints that serve as a legacy leader election lock. These are not mirrored."""


def find_exemption(endpoints: api.Endpoints) -> str:
    """Returns the label or annotation that keeps the Endpoints from being mirrored, such as "the label …"; or ""."""
    metadata = endpoints["metadata"]
    if (metadata.get("labels") or {}).get(SKIP_MIRROR) == "true":
        return f"the label {SKIP_MIRROR}"
    if LEADER in (metadata.get("annotations") or {}):
        return f"the annotation {LEADER}"
    return ""


def join_subsets(subsets: Iterable[api.EndpointSubset]) -> list[api.EndpointSubset]:
    """Regroups the subsets, so that ports share a subset exactly if they have the same ready and unready addresses.

    An address is identified by its IP and the UID of its target, and its first entry is kept. If it is listed as both ready
    and unready for a port, it is unready. The result shares its addresses and ports with the argument.
    """
    # Find the addresses of each port. A subset without ports counts as one with an empty port.
    addresses: dict[Hashable, api.EndpointAddress] = {}
    ports: dict[Hashable, api.EndpointPort | None] = {}
    readiness_by_port: dict[Hashable, dict[Hashable, bool]] = {}
    for subset in subsets:
        entries = [(address, True) for address in subset.get("addresses") or ()]
        entries += [(address, False) for address in subset.get("notReadyAddresses") or ()]
        for port in subset.get("ports") or (None,):
            port_key = frozenset((port or {}).items())
            ports[port_key] = port
            for address, is_ready in entries:
                address_key = address["ip"], (address.get("targetRef") or {}).get("uid") or ""
                addresses.setdefault(address_key, address)
                readiness = readiness_by_port.setdefault(port_key, {})
                readiness[address_key] = is_ready and readiness.get(address_key, True)

    # Build one subset for each distinct set of addresses.
    joined: dict[Hashable, api.EndpointSubset] = {}
    for key, readiness in readiness_by_port.items():
        without_ports: api.EndpointSubset = {
            "addresses": [addresses[member] for member, is_ready in readiness.items() if is_ready],
            "notReadyAddresses": [addresses[member] for member, is_ready in readiness.items() if not is_ready],
            "ports": [],
        }
        subset = joined.setdefault(frozenset(readiness.items()), without_ports)
        if (joined_port := ports[key]) is not None:
            subset["ports"].append(joined_port)
    return list(joined.values())


def find_repeated_port_name(subset: api.EndpointSubset | api.EndpointSlice) -> str | None:
    """Returns a name that two ports have, which is "" for unnamed ports; or None. An EndpointSlice with one is invalid."""
    counts = Counter(port.get("name") or "" for port in subset.get("ports") or ())
    return next((name for name, count in counts.items() if count > 1), None)
