"""Completes ipFamilyPolicy and ipFamilies of a Service, which decide how many cluster IPs it gets.

Upstream: pkg/registry/core/service/storage/alloc.go (initIPFamilies).
"""

from __future__ import annotations

from collections.abc import Sequence

from apiserver.errors import Cause, Causes
from apiserver.objects.kinds.core.service import FAMILIES, validate_addresses
from apiserver.objects.meta import Object, invalid, parse_legacy_ip
from apiserver.objects.semantics.services import HEADLESS

_SINGLE, _PREFER_DUAL, _REQUIRE_DUAL = "SingleStack", "PreferDualStack", "RequireDualStack"
_POLICY = "spec.ipFamilyPolicy"
_LISTS = (("clusterIPs", "cluster IP", "cluster IPs"), ("ipFamilies", "IP family", "IP families"))
"""The fields that have one item for each family, with the singular and the plural for messages."""


def complete_families(spec: Object, before: Object, configured: Sequence[str]) -> list[Cause]:
    """Sets the policy and the families in place. Returns the errors of the first step that fails.

    Args:
        spec: The spec of a Service that is not of type ExternalName.
        before: The stored spec, or {} for a new Service.
        configured: The families for which the cluster has a network, the default family first.
    """
    if _keeps_preference(spec, before):
        return []
    # The endpoints of such a Service are not the cluster's business, so they may be of any family.
    is_unrestricted = spec.get("clusterIP") == HEADLESS and not spec.get("selector")
    spec.setdefault("ipFamilyPolicy", before.get("ipFamilyPolicy") or (_REQUIRE_DUAL if is_unrestricted else _SINGLE))
    available = [configured[0], *(family for family in FAMILIES if family != configured[0])]
    causes = validate_addresses(spec, known=before.get("clusterIPs") or ())
    causes = causes or [*_apply_policy(spec, before), *_infer_families(spec, configured)]
    if not causes and not is_unrestricted:
        causes, available = [*_validate_configured(spec, configured)], [*configured]
    if not causes:
        families = spec.get("ipFamilies") or available[:1]
        others = [] if spec["ipFamilyPolicy"] == _SINGLE else [family for family in available if family not in families]
        spec["ipFamilies"] = families + others
    return causes


def _keeps_preference(spec: Object, before: Object) -> bool:
    """Returns whether an update leaves a Service with PreferDualStack as it is.

    Such a Service neither gains nor loses an address when the networks of the cluster change.
    """
    fields = ("type", "ipFamilyPolicy", "clusterIPs", "ipFamilies")
    return spec.get("ipFamilyPolicy") == _PREFER_DUAL and all(spec.get(field) == before.get(field) for field in fields)


def _apply_policy(spec: Object, before: Object) -> Causes:
    """Drops the secondary address and family of a Service that becomes SingleStack, and validates their number."""
    policy = spec["ipFamilyPolicy"]
    for field, singular, plural in _LISTS:
        items, old_items = spec.get(field) or [], before.get(field) or []
        if policy != _SINGLE:
            if 0 < len(items) < len(old_items):
                yield invalid(_POLICY, policy, f"must be 'SingleStack' to release the secondary {singular}")
        elif len(items) > 1 and items == old_items:
            spec[field] = items[:1]
        elif len(items) > 1:
            why = f"must be 'RequireDualStack' or 'PreferDualStack' when multiple {plural} are specified"
            yield invalid(_POLICY, policy, why)


def _infer_families(spec: Object, configured: Sequence[str]) -> Causes:
    """Adds the families of the requested addresses."""
    addresses = spec.get("clusterIPs") or []
    for index, address in enumerate(addresses):
        families = spec.get("ipFamilies") or []
        if address == HEADLESS or index < len(families):
            continue
        family = f"IPv{parse_legacy_ip(address).version}"
        if family in configured:
            spec["ipFamilies"] = [*families, family]
        else:
            yield invalid(f"spec.clusterIPs[{index}]", addresses, f"{family} is not configured on this cluster")


def _validate_configured(spec: Object, configured: Sequence[str]) -> Causes:
    if spec["ipFamilyPolicy"] == _REQUIRE_DUAL and len(configured) < len(FAMILIES):
        yield invalid(_POLICY, _REQUIRE_DUAL, "this cluster is not configured for dual-stack services")
    for index, family in enumerate(spec.get("ipFamilies") or ()):
        if family not in configured:
            yield invalid(f"spec.ipFamilies[{index}]", family, "not configured on this cluster")
