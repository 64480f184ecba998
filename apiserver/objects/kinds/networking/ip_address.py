"""IPAddress (networking.k8s.io/v1): an IP that is allocated to a Service. The IP is the object's name.

Upstream: pkg/apis/networking/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import check_all, immutable_fields, optional, required_string
from apiserver.objects.kinds.tables import NAME, NONE, Table, column, object_age, table_of
from apiserver.objects.meta import check_dns1123_subdomain, check_path_segment, ip_error, missing


def _check_name(name: str) -> list[str]:
    problem = ip_error(name, is_canonical=True)
    return [problem] if problem else []


def _validate(address: api.IPAddress) -> list[Cause]:
    parent, path = (address.get("spec") or {}).get("parentRef"), "spec.parentRef"
    if parent is None:
        return [missing(path)]
    causes = check_all(parent["group"], f"{path}.group", check_dns1123_subdomain) if parent.get("group") else []
    causes += required_string(parent.get("resource"), f"{path}.resource", check_path_segment)
    causes += required_string(parent.get("name"), f"{path}.name", check_path_segment)
    return causes + optional(parent.get("namespace"), f"{path}.namespace", check_path_segment)


def _format_parent_ref(parent: api.ParentReference | None) -> str:
    if parent is None:
        return NONE
    resource = ".".join(name for name in (parent.get("resource"), parent.get("group")) if name)
    segments = [resource.lower(), parent.get("namespace"), parent.get("name", "")]
    return "/".join(segment for segment in segments if segment)


_TABLE = table_of(
    NAME,
    column(
        "ParentRef",
        "spec.parentRef",
        None,
        show=_format_parent_ref,
        description="MatchResources is a reference to the parent of the address",
    ),
)
"""The cells that have a column. As in Kubernetes, a row also has the age, which kubectl does not show."""

RESOURCE = declare(
    "networking.k8s.io/v1 ipaddresses",
    api.IPAddress,
    table=Table(_TABLE.columns, lambda address, now: [*_TABLE.row(address, now), object_age(address, now)]),
    check_name=_check_name,
    validate=_validate,
    validate_update=immutable_fields("spec.parentRef"),
)
