"""Service (v1): a stable virtual IP and DNS name for a set of pods.

The registry allocates cluster IPs, IP families and node ports. service_update.py has the rules for updates.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/registry/core/service, pkg/printers.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.objects.kinds.core.service_update import (
    CLUSTER_IP,
    EXTERNAL_NAME,
    LOAD_BALANCER,
    NODE_PORT,
    is_externally_accessible,
    needs_health_check_node_port,
    prepare_update,
    sync_cluster_ips,
    validate_update,
)
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import PROTOCOLS, enum
from apiserver.objects.kinds.fields import (
    check_service_name,
    choice,
    cidr,
    dns_label,
    ip,
    label_name,
    port,
    port_number,
    required_string,
    unique,
    warnings_for_cidr,
    warnings_for_ip,
)
from apiserver.objects.kinds.load_balancers import (
    load_balancer_addresses,
    load_balancer_entries,
    validate_load_balancer_entry,
    warnings_for_load_balancer,
)
from apiserver.objects.kinds.metadata import validate_labels
from apiserver.objects.kinds.resource import field_reader
from apiserver.objects.kinds.strategy import set_missing
from apiserver.objects.kinds.tables import AGE, NAME, NONE, column, format_labels, nested, table_of, wide
from apiserver.objects.meta import (
    Object,
    check_dns1123_subdomain,
    duplicate,
    forbidden,
    invalid,
    missing,
    not_supported,
    parse_legacy_ip,
)
from apiserver.objects.placement import HEADLESS, is_headless

FAMILIES = ("IPv4", "IPv6")

_TYPES = (CLUSTER_IP, EXTERNAL_NAME, LOAD_BALANCER, NODE_PORT)
_FAMILY_POLICIES = enum("v1.IPFamilyPolicy")
_TRAFFIC_POLICIES = enum("v1.ServiceExternalTrafficPolicy")
_KUBELET_PORT = 10250
_DEFAULT_AFFINITY_S, _MAX_AFFINITY_S = 10800, 86400


def _default(service: Object) -> None:
    spec = service.setdefault("spec", {})
    set_missing(spec, "sessionAffinity", "None")
    set_missing(spec, "type", CLUSTER_IP)
    if spec["sessionAffinity"] == "ClientIP":
        client = spec.setdefault("sessionAffinityConfig", {}).setdefault("clientIP", {})
        client.setdefault("timeoutSeconds", _DEFAULT_AFFINITY_S)
    else:
        spec.pop("sessionAffinityConfig", None)
    for entry in spec.get("ports") or ():
        set_missing(entry, "protocol", "TCP")
        set_missing(entry, "targetPort", entry.get("port", 0))
    if is_externally_accessible(spec):
        set_missing(spec, "externalTrafficPolicy", "Cluster")
    if spec["type"] == LOAD_BALANCER:
        spec.setdefault("allocateLoadBalancerNodePorts", True)
        for entry in load_balancer_entries(service):
            if entry.get("ip"):
                entry.setdefault("ipMode", "VIP")
    if spec["type"] != EXTERNAL_NAME:
        spec.setdefault("internalTrafficPolicy", "Cluster")


def _prepare_create(service: Object) -> None:
    service["status"] = {"loadBalancer": {}}
    if service["spec"].get("clusterIP"):
        sync_cluster_ips(service["spec"])


# Validation -----------------------------------------------------------------------------------------------------------


def _validate(service: Object) -> Causes:
    spec = service.get("spec") or {}
    type_, ports = spec.get("type", ""), spec.get("ports") or []
    if not ports and type_ != EXTERNAL_NAME and not is_headless(spec):
        yield missing("spec.ports")
    yield from _validate_type(spec, type_, ports)
    yield from _validate_ports(ports)
    yield from validate_labels(spec.get("selector") or {}, "spec.selector")
    yield from choice(spec.get("sessionAffinity"), "spec.sessionAffinity", enum("v1.ServiceAffinity"))
    yield from _validate_affinity(spec)
    if type_ != EXTERNAL_NAME:
        yield from _validate_addresses(spec)
    for index, address in enumerate(spec.get("externalIPs") or ()):
        yield from ip(address, f"spec.externalIPs[{index}]", allow_special=False)
    yield from choice(type_, "spec.type", _TYPES)
    yield from _validate_unique_ports(ports, type_)
    yield from _validate_load_balancer(spec, type_)
    yield from _validate_traffic_policies(spec, type_)


def _validate_type(spec: Object, type_: str, ports: list[Object]) -> Causes:
    if type_ == LOAD_BALANCER:
        why = f"may not expose port {_KUBELET_PORT} externally since it is used by kubelet"
        for index, entry in enumerate(ports):
            if entry.get("port") == _KUBELET_PORT:
                yield invalid(f"spec.ports[{index}]", _KUBELET_PORT, why)
    if type_ in (LOAD_BALANCER, NODE_PORT) and is_headless(spec):
        yield invalid("spec.clusterIPs[0]", HEADLESS, f"may not be set to 'None' for {type_} services")
    if type_ == EXTERNAL_NAME:
        for field in ("clusterIPs", "ipFamilies", "ipFamilyPolicy"):
            if spec.get(field):
                yield forbidden(f"spec.{field}", "may not be set for ExternalName services")
        yield from required_string(
            spec.get("externalName", "").removesuffix("."), "spec.externalName", check_dns1123_subdomain
        )


def _validate_ports(ports: list[Object]) -> Causes:
    names: set[str] = set()
    for index, entry in enumerate(ports):
        where, name = f"spec.ports[{index}]", entry.get("name", "")
        if name:
            yield from dns_label(name, f"{where}.name")
            yield from unique(name, f"{where}.name", names)
        elif len(ports) > 1:
            yield missing(f"{where}.name")
        yield from port_number(entry.get("port", 0), f"{where}.port")
        yield from choice(entry.get("protocol"), f"{where}.protocol", PROTOCOLS)
        yield from port(entry.get("targetPort", 0), f"{where}.targetPort")
        if entry.get("appProtocol") is not None:
            yield from label_name(entry["appProtocol"], f"{where}.appProtocol")


_NO_PORT = {"Name": "", "Protocol": "", "AppProtocol": None, "Port": 0, "TargetPort": 0, "NodePort": 0}


def _validate_unique_ports(ports: list[Object], type_: str) -> Causes:
    if type_ == CLUSTER_IP:
        why = "may not be used when `type` is 'ClusterIP'"
        yield from (
            forbidden(f"spec.ports[{n}].nodePort", why) for n, entry in enumerate(ports) if entry.get("nodePort")
        )
    taken: set[tuple[str, str, int]] = set()
    for field in ("nodePort", "port"):
        for index, entry in enumerate(ports):
            number, protocol = entry.get(field, 0), entry.get("protocol", "")
            if field == "nodePort" and not number:
                continue
            if (field, protocol, number) in taken:
                where, value = f"spec.ports[{index}].nodePort", number
                if field == "port":  # the message contains a Go struct with two fields set
                    where, value = f"spec.ports[{index}]", {**_NO_PORT, "Protocol": protocol, "Port": number}
                yield duplicate(where, value)
            taken.add((field, protocol, number))


def _validate_affinity(spec: Object) -> list[Cause]:
    config, type_, where = spec.get("sessionAffinityConfig"), spec.get("sessionAffinity"), "spec.sessionAffinityConfig"
    if type_ == "None" and config is not None:
        return [forbidden(where, "must not be set when session affinity is None")]
    if type_ != "ClientIP":
        return []
    if config is None:
        return [missing(where, "when session affinity type is ClientIP")]
    seconds, where = (config.get("clientIP") or {}).get("timeoutSeconds"), f"{where}.clientIP.timeoutSeconds"
    if seconds is None:
        return [missing(where, "when session affinity type is ClientIP")]
    if not 0 < seconds <= _MAX_AFFINITY_S:
        return [invalid(where, seconds, f"must be greater than 0 and less than {_MAX_AFFINITY_S}")]
    return []


def _validate_addresses(spec: Object) -> Causes:
    """Validates clusterIPs and ipFamilies, and that they match."""
    addresses, families = spec.get("clusterIPs") or [], spec.get("ipFamilies") or []
    path = "spec.clusterIPs"
    if addresses and spec.get("clusterIP", "") != addresses[0]:
        yield invalid(path, addresses, "first value must match `clusterIP`")
    yield from choice(spec.get("ipFamilyPolicy"), "spec.ipFamilyPolicy", _FAMILY_POLICIES, nullable=True)
    seen: set[str] = set()
    for index, family in enumerate(families):
        if family not in FAMILIES:
            yield not_supported(f"spec.ipFamilies[{index}]", family, FAMILIES)
        else:
            yield from unique(family, f"spec.ipFamilies[{index}]", seen)
    versions: list[int] = []  # the IP versions of the addresses; 0 for an invalid one
    for index, address in enumerate(addresses):
        if address == HEADLESS and index == 0:
            if len(addresses) > 1:
                yield invalid(path, addresses, "'None' must be the first and only value")
            continue
        errors = ip(address, f"{path}[{index}]")
        yield from errors
        versions.append(0 if errors else parse_legacy_ip(address).version)
    if len(addresses) > 2:
        yield invalid(path, addresses, "may only hold up to 2 values")
    if versions in ([4, 4], [6, 6]):
        why = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and fd00::/64"
        yield invalid(path, addresses, why)
    for index, (version, family) in enumerate(zip(versions, families, strict=False)):
        if version and family in FAMILIES and family != f"IPv{version}":
            why = f"expected an {family} value as indicated by `ipFamilies[{index}]`"
            yield invalid(f"{path}[{index}]", addresses[index], why)


def _validate_load_balancer(spec: Object, type_: str) -> list[Cause]:
    sources, why = spec.get("loadBalancerSourceRanges") or [], "may only be used when `type` is 'LoadBalancer'"
    path = "spec.LoadBalancerSourceRanges"  # Kubernetes' spelling
    causes = [forbidden(path, why)] if sources and type_ != LOAD_BALANCER else []
    for index, source in enumerate(sources):
        causes += cidr(source.strip(), f"{path}[{index}]")
    if type_ == LOAD_BALANCER:
        if spec.get("loadBalancerClass") is not None:
            causes += label_name(spec["loadBalancerClass"], "spec.loadBalancerClass")
        return causes
    fields = ("allocateLoadBalancerNodePorts", "loadBalancerClass")
    return causes + [forbidden(f"spec.{field}", why) for field in fields if spec.get(field) is not None]


def _validate_traffic_policies(spec: Object, type_: str) -> Causes:
    external, internal = spec.get("externalTrafficPolicy", ""), spec.get("internalTrafficPolicy")
    if is_externally_accessible(spec):
        yield from choice(external, "spec.externalTrafficPolicy", _TRAFFIC_POLICIES)
    elif external:
        yield invalid("spec.externalTrafficPolicy", external, "may only be set for externally-accessible services")
    health = spec.get("healthCheckNodePort", 0)
    if health and not needs_health_check_node_port(spec):
        why = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"
        yield invalid("spec.healthCheckNodePort", health, why)
    yield from choice(internal, "spec.internalTrafficPolicy", _TRAFFIC_POLICIES, optional=type_ == EXTERNAL_NAME)
    choices = ("PreferClose", "PreferSameZone", "PreferSameNode")
    yield from choice(spec.get("trafficDistribution"), "spec.trafficDistribution", choices, nullable=True)


def _validate_status(service: Object, old: Object) -> Causes:
    entries, path = load_balancer_entries(service), "status.loadBalancer.ingress"
    if entries and nested(service, "spec").get("type") != LOAD_BALANCER:
        yield forbidden(path, "may only be used when `spec.type` is 'LoadBalancer'")
        return
    for index, entry in enumerate(entries):
        yield from validate_load_balancer_entry(entry, f"{path}[{index}]")
        yield from choice(entry.get("ipMode"), f"{path}[{index}].ipMode", ("Proxy", "VIP"), nullable=True)
        if "ipMode" in entry and not entry.get("ip"):
            yield forbidden(f"{path}[{index}].ipMode", "may not be specified when `ip` is not set")


def _warn(service: Object, old: Object | None) -> list[str]:
    warnings, spec = [], service.get("spec") or {}
    if "service.kubernetes.io/topology-aware-hints" in (service["metadata"].get("annotations") or {}):
        warnings.append(
            "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use "
            "service.kubernetes.io/topology-mode instead"
        )
    for index, address in enumerate(spec.get("clusterIPs") or ()):
        warnings += warnings_for_ip(address, f"spec.clusterIPs[{index}]")
    if spec.get("clusterIPs") == [HEADLESS]:
        ignored = [field for field in ("loadBalancerIP", "externalIPs") if spec.get(field)]
        if spec.get("sessionAffinity", "None") != "None":
            ignored.append("SessionAffinity")
        warnings += [f"spec.{field} is ignored for headless services" for field in ignored]
    for index, address in enumerate(spec.get("externalIPs") or ()):
        warnings += warnings_for_ip(address, f"spec.externalIPs[{index}]")
    if spec.get("loadBalancerIP"):
        warnings += warnings_for_ip(spec["loadBalancerIP"], "spec.loadBalancerIP")
    for index, source in enumerate(spec.get("loadBalancerSourceRanges") or ()):
        warnings += warnings_for_cidr(source, f"spec.loadBalancerSourceRanges[{index}]")
    return warnings


# Table ----------------------------------------------------------------------------------------------------------------


def _cluster_address(spec: Object) -> str:
    return (spec.get("clusterIPs") or [spec.get("clusterIP")])[0] or NONE


def _format_port(entry: Object) -> str:
    node_port = f":{entry['nodePort']}" if entry.get("nodePort") else ""
    return f"{entry.get('port')}{node_port}/{entry.get('protocol', 'TCP')}"


def _external_address(service: Object) -> str:
    spec = nested(service, "spec")
    given = spec.get("externalIPs") or []
    if spec.get("type") == EXTERNAL_NAME:
        return str(spec.get("externalName", ""))
    if spec.get("type") == LOAD_BALANCER:
        return ",".join(load_balancer_addresses(service) + given) or "<pending>"
    return ",".join(given) or NONE


RESOURCE = declare(
    "v1 services",
    table=table_of(
        NAME,
        column("Type", "spec.type"),
        column("Cluster-IP", "spec", {}, show=_cluster_address),
        column("External-IP", _external_address),
        column("Port(s)", "spec.ports", show=lambda ports: ",".join(map(_format_port, ports)) or NONE),
        AGE,
        wide("Selector", "spec.selector", show=format_labels),
    ),
    create_on_update=True,
    returns_deleted=True,
    field_labels={"spec.clusterIP": field_reader("spec", "clusterIP"), "spec.type": field_reader("spec", "type")},
    check_name=check_service_name,
    defaults=_default,
    prepare_create=_prepare_create,
    prepare_update=prepare_update,
    validate=_validate,
    validate_update=validate_update,
    validate_status=_validate_status,
    warn=_warn,
    warn_status=warnings_for_load_balancer,
)
