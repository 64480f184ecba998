"""Endpoints (v1): the addresses behind a service. Deprecated in favor of EndpointSlice.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation.
"""

from __future__ import annotations

from typing import Literal

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.discovery.endpoint_slice import is_api_server_endpoints
from apiserver.objects.kinds.enums import PROTOCOLS
from apiserver.objects.kinds.fields import (
    choice,
    dns_label,
    dns_subdomain,
    ip,
    label_name,
    optional,
    port_number,
    warnings_for_ip,
)
from apiserver.objects.kinds.strategy import set_missing
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of, truncated_list
from apiserver.objects.meta import INVALID_IP, check_dns1123_label, invalid, missing

_ADDRESS_LISTS: tuple[Literal["addresses", "notReadyAddresses"], ...] = ("addresses", "notReadyAddresses")


def _default(endpoints: api.Endpoints) -> None:
    for subset in endpoints.get("subsets") or ():
        for port in subset.get("ports") or ():
            set_missing(port, "protocol", "TCP")


def _validate(endpoints: api.Endpoints) -> Causes:
    is_api_server = is_api_server_endpoints(endpoints)
    for index, subset in enumerate(endpoints.get("subsets") or ()):
        where = f"subsets[{index}]"
        if not subset.get("addresses") and not subset.get("notReadyAddresses"):
            yield missing(where, "must specify `addresses` or `notReadyAddresses`")
        for field in _ADDRESS_LISTS:
            for position, address in enumerate(subset.get(field) or ()):
                path = f"{where}.{field}[{position}]"
                errors = ip(address.get("ip", ""), f"{path}.ip")
                yield from errors
                yield from optional(address.get("hostname"), f"{path}.hostname", check_dns1123_label)
                if address.get("nodeName") is not None:
                    yield from dns_subdomain(address["nodeName"], f"{path}.nodeName")
                if errors and errors[0].message.endswith(INVALID_IP):  # reported twice, as in Kubernetes
                    yield invalid(f"{path}.ip", address.get("ip", ""), "must be a valid IP address")
                elif not errors and not is_api_server:
                    yield from ip(address["ip"], f"{path}.ip", allow_special=False)
        ports = subset.get("ports") or []
        for position, entry in enumerate(ports):
            path = f"{where}.ports[{position}]"
            if entry.get("name"):
                yield from dns_label(entry["name"], f"{path}.name")
            elif len(ports) > 1:
                yield missing(f"{path}.name")
            yield from port_number(entry.get("port", 0), f"{path}.port")
            yield from choice(entry.get("protocol"), f"{path}.protocol", PROTOCOLS)
            if entry.get("appProtocol") is not None:
                yield from label_name(entry["appProtocol"], f"{path}.appProtocol")


def _warn(endpoints: api.Endpoints, old: api.Endpoints | None) -> list[str]:
    if (endpoints["metadata"].get("labels") or {}).get("endpoints.kubernetes.io/managed-by") == "endpoint-controller":
        return []  # the controller writes only canonical addresses
    return [
        warning
        for index, subset in enumerate(endpoints.get("subsets") or ())
        for field in _ADDRESS_LISTS
        for position, address in enumerate(subset.get(field) or ())
        for warning in warnings_for_ip(address.get("ip", ""), f"subsets[{index}].{field}[{position}].ip")
    ]


def _addresses(endpoints: api.Endpoints) -> str:
    formatted: list[str] = []
    for subset in endpoints.get("subsets") or ():
        addresses = [address.get("ip", "") for address in subset.get("addresses") or ()]
        if subset.get("ports"):
            hosts = [f"[{address}]" if ":" in address else address for address in addresses]
            formatted += [f"{host}:{port.get('port')}" for port in subset["ports"] for host in hosts]
        else:
            formatted += addresses
    return truncated_list(formatted)


RESOURCE = declare(
    "v1 endpoints",
    api.Endpoints,
    table=table_of(NAME, column("Endpoints", _addresses), AGE),
    deprecation="v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
    create_on_update=True,
    defaults=_default,
    validate=_validate,
    warn=_warn,
)
