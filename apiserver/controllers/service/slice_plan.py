"""Distributes endpoints among EndpointSlices, so that a change writes few slices. Pure functions.

Every proxy of the cluster receives each written slice. So an endpoint stays in its slice, and slices are never
rebalanced, even if that leaves many of them nearly empty.

Upstream: reconciler.go in k8s.io/endpointslice and in pkg/controller/endpointslicemirroring.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from typing import NamedTuple

from apiserver.controllers.service.backends import TRIGGER_TIME
from apiserver.objects import api


class SlicePlan(NamedTuple):
    """The slices to write, in this order. The slices in `create` have no names yet."""

    create: list[api.EndpointSlice]
    update: list[api.EndpointSlice]
    delete: list[api.EndpointSlice]


@dataclass(slots=True)
class _Draft:
    """A slice as it will be.

    Attributes:
        group: The desired slice whose ports, labels and annotations it gets.
        endpoints: Its endpoints so far.
        current: The existing slice that it replaces, or None if it is new.
    """

    group: api.EndpointSlice
    endpoints: list[api.Endpoint]
    current: api.EndpointSlice | None = None


def group_key(endpoint_slice: api.EndpointSlice) -> Hashable:
    """Returns what all endpoints of a slice share: the address type, and the ports in any order."""
    ports = frozenset(
        (port.get("name") or "", port.get("port"), port.get("protocol"), port.get("appProtocol"))
        for port in endpoint_slice.get("ports") or ()
    )
    return endpoint_slice["addressType"], ports


def endpoint_key(endpoint: api.Endpoint) -> Hashable:
    """Returns what identifies an endpoint. As upstream, that does not include the UID of its pod."""
    target = endpoint.get("targetRef") or {}
    return tuple(endpoint["addresses"]), endpoint.get("hostname"), target.get("namespace"), target.get("name")


def plan_slices(existing: list[api.EndpointSlice], groups: list[api.EndpointSlice], capacity: int) -> SlicePlan:
    """Returns the writes after which the slices of one owner have exactly the desired endpoints.

    Args:
        existing: The owner's slices. They are not changed. If an endpoint is in two of them, it stays in the first.
        groups: The desired state, as one slice of unlimited size for each `group_key`. A group without endpoints gets
            one empty slice. If a group has no `annotations`, its slices keep theirs.
        capacity: The number of endpoints up to which a slice is filled.
    """
    by_group: dict[Hashable, list[api.EndpointSlice]] = {}
    for current in existing:
        by_group.setdefault(group_key(current), []).append(current)

    drafts: list[_Draft] = []
    surplus: list[api.EndpointSlice] = []
    for group in groups:
        group_drafts, emptied = _distribute(group, by_group.pop(group_key(group), []), capacity)
        drafts += group_drafts
        surplus += emptied
    for unwanted in by_group.values():
        surplus += unwanted

    plan = SlicePlan(create=[], update=[], delete=surplus)
    for draft in drafts:
        # Reusing a surplus slice saves a deletion and a creation. But the address type of a slice is immutable.
        replaced = draft.current or _pop_of_type(surplus, draft.group["addressType"])
        if replaced is None:
            plan.create.append({**draft.group, "endpoints": draft.endpoints})
        elif _has_other_header(replaced, draft.group) or draft.endpoints != _endpoints_of(replaced):
            plan.update.append(_build_update(replaced, draft))
    return plan


def _distribute(
    group: api.EndpointSlice, existing: list[api.EndpointSlice], capacity: int
) -> tuple[list[_Draft], list[api.EndpointSlice]]:
    """Distributes the endpoints of one group. Returns its slices, and the existing ones that are no longer needed."""
    if not group["endpoints"]:
        return [_Draft(group, [], existing[0] if existing else None)], existing[1:]

    # Each endpoint that is still desired stays where it is.
    unplaced = {endpoint_key(endpoint): endpoint for endpoint in group["endpoints"]}
    changed: list[_Draft] = []
    unchanged: list[_Draft] = []
    emptied: list[api.EndpointSlice] = []
    for current in existing:
        before = _endpoints_of(current)
        kept = [unplaced.pop(key) for key in map(endpoint_key, before) if key in unplaced]
        if before and not kept:
            emptied.append(current)
        elif _has_other_header(current, group) or _differ_beyond_hints(before, kept):
            changed.append(_Draft(group, kept, current))
        else:
            unchanged.append(_Draft(group, kept, current))
    remaining = list(unplaced.values())

    # New endpoints first fill the slices that are written anyway, beginning with the fullest.
    for draft in sorted(changed, key=_size, reverse=True):
        room = max(capacity - _size(draft), 0)
        draft.endpoints += remaining[:room]
        del remaining[:room]

    # Then they fill whole new slices.
    new: list[_Draft] = []
    while len(remaining) >= capacity:
        new.append(_Draft(group, remaining[:capacity]))
        del remaining[:capacity]

    # The rest stays together, because one new slice costs less than updates of several others.
    if remaining:
        fitting = [draft for draft in unchanged if _size(draft) + len(remaining) <= capacity]
        if fitting:
            max(fitting, key=_size).endpoints += remaining
        else:
            new.append(_Draft(group, remaining))

    # A slice that has lost all its endpoints is reused within its group first.
    for draft in new:
        if emptied:
            draft.current = emptied.pop(0)
    return [*changed, *unchanged, *new], emptied


def _size(draft: _Draft) -> int:
    return len(draft.endpoints)


def _endpoints_of(endpoint_slice: api.EndpointSlice) -> list[api.Endpoint]:
    return endpoint_slice.get("endpoints") or []


def _differ_beyond_hints(before: list[api.Endpoint], after: list[api.Endpoint]) -> bool:
    """Ignores topology hints, because upstream adds them only after the distribution."""
    if len(before) != len(after):
        return True
    pairs = zip(before, after, strict=True)
    return any(_without_hints(old) != _without_hints(new) for old, new in pairs if old != new)


def _without_hints(endpoint: api.Endpoint) -> api.Endpoint:
    stripped = endpoint.copy()
    stripped.pop("hints", None)
    return stripped


def _has_other_header(current: api.EndpointSlice, group: api.EndpointSlice) -> bool:
    """Returns whether a slice needs other ports, labels or annotations to belong to the group."""
    metadata, desired = current["metadata"], group["metadata"]
    if group_key(current) != group_key(group) or metadata.get("labels") != desired["labels"]:
        return True
    if "annotations" not in desired:
        return False
    annotations = {name: value for name, value in (metadata.get("annotations") or {}).items() if name != TRIGGER_TIME}
    return annotations != desired["annotations"]


def _pop_of_type(slices: list[api.EndpointSlice], address_type: str) -> api.EndpointSlice | None:
    """Removes and returns the first slice of this address type."""
    for index, endpoint_slice in enumerate(slices):
        if endpoint_slice["addressType"] == address_type:
            return slices.pop(index)
    return None


def _build_update(current: api.EndpointSlice, draft: _Draft) -> api.EndpointSlice:
    metadata = current["metadata"].copy()
    for field in ("labels", "annotations"):
        if field in draft.group["metadata"]:
            metadata[field] = draft.group["metadata"][field]
    return {**current, "metadata": metadata, "ports": draft.group["ports"], "endpoints": draft.endpoints}
