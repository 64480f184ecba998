"""Checks what writes leave behind: the allocations of Services, and the dependents of deleted objects.

No two Services may share a node port or a cluster IP at any revision. The other rules hold only once the repair loop and
the controllers have had their time.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterable, Mapping

from tests.histories.history import Change, Key, Object, Problem, Violation, state_of

SERVICES = "/registry/services/specs/"
ENDPOINTS = "/registry/services/endpoints/"
IP_ADDRESSES = "/registry/ipaddresses/"
NODE_PORTS = "/registry/ranges/servicenodeports"

Contents = Mapping[str, Object]
"""The objects in the store at one revision, by their keys."""


def find_shared_allocations(changes: Iterable[Change]) -> list[Violation]:
    """Replays the changes, and reports each one that gives a Service what another Service has."""
    held: dict[Key, set[int | str]] = {}
    violations = []
    for change in changes:
        earlier = held.pop(change.key, set())
        if change.after is None:
            continue
        current: set[int | str] = {*change.after.node_ports, *change.after.cluster_ips}
        for other, allocations in held.items():
            if allocations & (current - earlier):
                violations.append(Violation(Problem.SHARED_ALLOCATION, (change, other)))
        held[change.key] = current
    return violations


def find_leftovers(contents: Contents) -> list[Violation]:
    """Reports allocations that differ from the Services, and objects whose owners are gone."""
    return _compare_allocations(contents) + _find_orphans(contents)


def _select(contents: Contents, prefix: str) -> dict[str, Object]:
    return {key.removeprefix(prefix): obj for key, obj in contents.items() if key.startswith(prefix)}


def _compare_allocations(contents: Contents) -> list[Violation]:
    used = set()
    for name, service in _select(contents, SERVICES).items():
        state = state_of(service, revision=0)
        used |= {f"node port {port}" for port in state.node_ports}
        used |= {f"cluster IP {address} of {name}" for address in state.cluster_ips}

    allocated = set()
    if NODE_PORTS in contents:
        allocated |= {f"node port {port}" for port in _decode_ports(contents[NODE_PORTS])}
    for address, obj in _select(contents, IP_ADDRESSES).items():
        parent = obj["spec"]["parentRef"]
        allocated.add(f"cluster IP {address} of {parent['namespace']}/{parent['name']}")

    leaked = [Violation(Problem.LEAKED_ALLOCATION, (allocation,)) for allocation in sorted(allocated - used)]
    missing = [Violation(Problem.MISSING_ALLOCATION, (allocation,)) for allocation in sorted(used - allocated)]
    return leaked + missing


def _decode_ports(allocation: Object) -> list[int]:
    """Decodes a RangeAllocation: a big-endian number, whose lowest bit stands for the first port of the range."""
    bits = int.from_bytes(b64decode(allocation.get("data") or ""), "big")
    first_port = int(allocation["range"].partition("-")[0])
    return [first_port + offset for offset in range(bits.bit_length()) if bits >> offset & 1]


def _find_orphans(contents: Contents) -> list[Violation]:
    uids = {obj.get("metadata", {}).get("uid") for obj in contents.values()}
    violations = []
    for key, obj in contents.items():
        owners = obj.get("metadata", {}).get("ownerReferences")
        if owners and not any(owner["uid"] in uids for owner in owners):
            violations.append(Violation(Problem.ORPHAN, (key,)))
    # Endpoints have no owner reference. They belong to the Service with their name.
    for name in _select(contents, ENDPOINTS):
        if SERVICES + name not in contents:
            violations.append(Violation(Problem.ORPHAN, (ENDPOINTS + name,)))
    return violations
