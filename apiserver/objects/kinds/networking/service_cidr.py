"""ServiceCIDR (networking.k8s.io/v1): an IP range from which Services get cluster IPs.

Upstream: pkg/apis/networking/validation, pkg/registry/networking/servicecidr.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import parse_network_or_none, unchanged
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.kinds.strategy import empty_status, keep_status, replace_only_status
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import cidr_error, invalid, missing


def _prepare_create(service_cidr: api.ServiceCIDR) -> None:
    if is_enabled("ServiceCIDRStatusFieldWiping"):
        empty_status(service_cidr)


def _prepare_update(service_cidr: api.ServiceCIDR, old: api.ServiceCIDR) -> None:
    if is_enabled("ServiceCIDRStatusFieldWiping"):
        keep_status(service_cidr, old)


def _validate(service_cidr: api.ServiceCIDR) -> list[Cause]:
    return _validate_cidrs((service_cidr.get("spec") or {}).get("cidrs") or []) if is_new(service_cidr) else []


def _validate_cidrs(cidrs: list[str]) -> list[Cause]:
    if not cidrs:
        return [missing("spec.cidrs", "at least one CIDR required")]
    if len(cidrs) > 2:
        return [invalid("spec.cidrs", {"CIDRs": cidrs}, "may only hold up to 2 values")]
    causes: list[Cause] = []
    for index, value in enumerate(cidrs):
        if problem := cidr_error(value, is_canonical=True):
            causes.append(invalid(f"spec.cidrs[{index}]", value, problem))
    versions = [network and network.version for network in map(parse_network_or_none, cidrs)]
    if versions in ([4, 4], [6, 6]):
        why = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64"
        causes.append(invalid("spec.cidrs", cidrs, why))
    return causes


def _validate_update(service_cidr: api.ServiceCIDR, old: api.ServiceCIDR) -> list[Cause]:
    cidrs, before = (service_cidr.get("spec") or {}).get("cidrs") or [], (old.get("spec") or {}).get("cidrs") or []
    is_upgrade = (len(before), len(cidrs)) == (1, 2)  # from single to dual stack
    if len(cidrs) != len(before) and not is_upgrade:
        return [invalid("spec.cidrs", cidrs, "field is immutable")]
    causes = [
        cause for index, was in enumerate(before) for cause in unchanged(cidrs[index], f"spec.cidrs[{index}]", was)
    ]
    return causes + _validate_cidrs(cidrs) if is_upgrade else causes


RESOURCE = declare(
    "networking.k8s.io/v1 servicecidrs",
    api.ServiceCIDR,
    table=table_of(NAME, column("CIDRs", "spec.cidrs", show=",".join), AGE),
    reset_fields_gate="ServiceCIDRStatusFieldWiping",
    prepare_create=_prepare_create,
    prepare_update=_prepare_update,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    prepare_status_update=replace_only_status,
    validate=_validate,
    validate_update=_validate_update,
)
