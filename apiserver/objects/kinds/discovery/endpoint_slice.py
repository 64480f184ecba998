"""EndpointSlice (discovery.k8s.io/v1): addresses and ports of some of the pods of a service.

Upstream: pkg/apis/discovery/v1/defaults.go, pkg/apis/discovery/validation, pkg/registry/discovery/endpointslice.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import PROTOCOLS, enum
from apiserver.objects.kinds.fields import (
    choice,
    dns_label,
    dns_subdomain,
    ip,
    label_name,
    label_value,
    optional,
    too_many,
    unchanged,
    unique,
    warnings_for_ip,
)
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.kinds.strategy import spec_changed
from apiserver.objects.kinds.tables import AGE, NAME, UNSET, column, table_of, truncated_list
from apiserver.objects.meta import (
    check_dns1123_label,
    check_dns1123_subdomain,
    deep_copy,
    invalid,
    missing,
    parse_legacy_ip,
)

_ADDRESS_TYPES = enum("v1.AddressType")
_MAX_ENDPOINTS, _MAX_ADDRESSES, _MAX_PORTS, _MAX_HINTS = 1000, 100, 20000, 8


def _default(endpoint_slice: api.EndpointSlice) -> None:
    for port in endpoint_slice.get("ports") or ():
        port.setdefault("name", "")
        port.setdefault("protocol", "TCP")


def _drop_topology(endpoint_slice: api.EndpointSlice) -> None:
    """Removes a field that only older API versions can write. As in Kubernetes, sending it raises the generation."""
    for endpoint in endpoint_slice.get("endpoints") or ():
        endpoint.pop("deprecatedTopology", None)


def _generation_changed(endpoint_slice: api.EndpointSlice, old: api.EndpointSlice) -> bool:
    """Returns whether the content or the labels changed. Labels count because they name the slice's Service."""
    labels, before = (version["metadata"].get("labels") for version in (endpoint_slice, old))
    return spec_changed(endpoint_slice, old) or labels != before


def is_api_server_endpoints(obj: api.PartialObjectMetadata) -> bool:
    """Returns whether the object holds the API server's own endpoints, which may be loopback addresses."""
    metadata = obj["metadata"]
    return metadata.get("name") == "kubernetes" and metadata.get("namespace") == "default"


def _validate(endpoint_slice: api.EndpointSlice) -> list[Cause]:
    address_type, ports = endpoint_slice.get("addressType", ""), endpoint_slice.get("ports") or []
    causes = choice(address_type, "addressType", _ADDRESS_TYPES)
    if is_new(endpoint_slice):
        causes += _validate_endpoints(endpoint_slice)
    if len(ports) > _MAX_PORTS:
        return [*causes, too_many("ports", len(ports), _MAX_PORTS)]
    names: set[str] = set()
    for index, entry in enumerate(ports):
        where, name = f"ports[{index}]", entry.get("name") or ""
        causes += optional(name, f"{where}.name", check_dns1123_label)
        causes += unique(name, f"{where}.name", names)
        causes += choice(entry.get("protocol") or "", f"{where}.protocol", PROTOCOLS, nullable=True)
        if entry.get("appProtocol") is not None:
            causes += label_name(entry["appProtocol"], f"{where}.appProtocol")
    return causes


def _validate_update(endpoint_slice: api.EndpointSlice, old: api.EndpointSlice) -> list[Cause]:
    """Validates an update. Unchanged endpoints stay valid."""
    stored = deep_copy(endpoint_slice.get("endpoints"))
    _drop_topology({"endpoints": stored or []})
    causes = [] if stored == old.get("endpoints") else [*_validate_endpoints(endpoint_slice)]
    return causes + unchanged(endpoint_slice.get("addressType"), "addressType", old.get("addressType"))


def _validate_endpoints(endpoint_slice: api.EndpointSlice) -> Causes:
    address_type, endpoints = endpoint_slice.get("addressType", ""), endpoint_slice.get("endpoints") or []
    if len(endpoints) > _MAX_ENDPOINTS:
        yield too_many("endpoints", len(endpoints), _MAX_ENDPOINTS)
        return
    for index, endpoint in enumerate(endpoints):
        yield from _validate_endpoint(
            endpoint, f"endpoints[{index}]", address_type, is_api_server_endpoints(endpoint_slice)
        )


def _validate_fqdn(name: str, path: str) -> list[Cause]:
    if not name:
        return [missing(path)]
    name = name.removesuffix(".")
    if problems := check_dns1123_subdomain(name):
        return [invalid(path, name, ",".join(problems))]
    if "." not in name:
        return [invalid(path, name, "should be a domain with at least two segments separated by dots")]
    for label in name.split("."):
        if problems := check_dns1123_label(label):
            return [invalid(path, label, ",".join(problems))]
    return []


def _validate_endpoint(endpoint: api.Endpoint, path: str, address_type: str, is_api_server: bool) -> Causes:
    addresses = endpoint.get("addresses") or []
    if not addresses:
        yield missing(f"{path}.addresses", "must contain at least 1 address")
    elif len(addresses) > _MAX_ADDRESSES:
        yield too_many(f"{path}.addresses", len(addresses), _MAX_ADDRESSES)
    for index, address in enumerate(addresses):
        where = f"{path}.addresses[{index}]"
        if address_type == "FQDN":
            yield from _validate_fqdn(address, where)
        elif address_type in ("IPv4", "IPv6"):
            errors = ip(address, where, is_canonical=address_type == "IPv6")
            if not errors and f"IPv{parse_legacy_ip(address).version}" != address_type:
                yield invalid(f"{path}.addresses", address, f"must be an {address_type} address")
            yield from errors or ip(address, where, allow_special=is_api_server)
    if endpoint.get("nodeName") is not None:
        yield from dns_subdomain(endpoint["nodeName"], f"{path}.nodeName")
    if endpoint.get("hostname") is not None:
        yield from dns_label(endpoint["hostname"], f"{path}.hostname")
    all_hints = endpoint.get("hints") or {}
    for field, hints, check in (
        ("forZones", all_hints.get("forZones") or [], label_value),
        ("forNodes", all_hints.get("forNodes") or [], dns_subdomain),
    ):
        where = f"{path}.hints.{field}"
        if len(hints) > _MAX_HINTS:
            yield too_many(where, len(hints), _MAX_HINTS)
            continue
        names: set[str] = set()
        for index, hint in enumerate(hints):
            name = hint.get("name", "")
            yield from unique(name, f"{where}[{index}].name", names)
            yield from check(name, f"{where}[{index}].name")


def _warn(endpoint_slice: api.EndpointSlice, old: api.EndpointSlice | None) -> list[str]:
    is_deprecated = old is None and endpoint_slice.get("addressType") == "FQDN"
    warnings = ["spec.addressType: FQDN endpoints are deprecated"] if is_deprecated else []
    manager = (endpoint_slice["metadata"].get("labels") or {}).get("endpointslice.kubernetes.io/managed-by")
    if manager in ("endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"):
        return warnings  # these controllers write only canonical addresses
    return warnings + [
        warning
        for index, endpoint in enumerate(endpoint_slice.get("endpoints") or ())
        for position, address in enumerate(endpoint.get("addresses") or ())
        for warning in warnings_for_ip(address, f"endpoints[{index}].addresses[{position}]")
    ]


def _format_ports(ports: list[api.DiscoveryV1EndpointPort]) -> str:
    return truncated_list(
        [str(port["port"]) if port.get("port") is not None else port.get("name", "*") for port in ports], UNSET
    )


def _format_addresses(endpoints: list[api.Endpoint]) -> str:
    return truncated_list([address for endpoint in endpoints for address in endpoint.get("addresses") or ()], UNSET)


RESOURCE = declare(
    "discovery.k8s.io/v1 endpointslices",
    api.EndpointSlice,
    table=table_of(
        NAME,
        column("AddressType", "addressType"),
        column("Ports", "ports", show=_format_ports),
        column("Endpoints", "endpoints", show=_format_addresses),
        AGE,
    ),
    tracks_generation=True,
    counts_dropped_fields=True,
    defaults=_default,
    generation_changed=_generation_changed,
    validate=_validate,
    canonicalize=_drop_topology,
    warn=_warn,
    validate_update=_validate_update,
)
