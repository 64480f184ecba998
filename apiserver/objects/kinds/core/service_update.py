"""Service updates: restores allocated values that the client omitted, and validates changes.

Clients such as `kubectl apply` omit the cluster IPs and node ports that were allocated to the service. If the type
changes, fields that the new type does not have are removed. clusterIP and clusterIPs[0] are always the same address.

Upstream: pkg/registry/core/service/strategy.go, pkg/apis/core/validation (ValidateServiceUpdate).
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects.kinds.strategy import keep_status, restore
from apiserver.objects.meta import Object, invalid
from apiserver.objects.placement import is_headless

CLUSTER_IP, NODE_PORT, LOAD_BALANCER, EXTERNAL_NAME = "ClusterIP", "NodePort", "LoadBalancer", "ExternalName"


def has_node_ports(spec: Object) -> bool:
    return spec.get("type") in (NODE_PORT, LOAD_BALANCER)


def is_externally_accessible(spec: Object) -> bool:
    return has_node_ports(spec) or (spec.get("type") == CLUSTER_IP and bool(spec.get("externalIPs")))


def needs_health_check_node_port(spec: Object) -> bool:
    return spec.get("type") == LOAD_BALANCER and spec.get("externalTrafficPolicy") == "Local"


def prepare_update(service: Object, old: Object) -> None:
    keep_status(service, old)
    spec, before = service["spec"], old.get("spec") or {}
    _drop_type_dependent_fields(spec, before)
    if EXTERNAL_NAME not in (spec["type"], before.get("type")):
        if not spec.get("clusterIP") and not spec.get("clusterIPs"):
            restore(spec, before, "clusterIP", "clusterIPs")
        for field in ("ipFamilies", "ipFamilyPolicy"):
            if not spec.get(field):
                restore(spec, before, field)
        _keep_node_ports(spec, before)
    if (
        not spec.get("healthCheckNodePort")
        and needs_health_check_node_port(spec)
        and needs_health_check_node_port(before)
    ):
        restore(spec, before, "healthCheckNodePort")
    _normalize_cluster_ips(spec, before)
    sync_cluster_ips(spec)


def _drop_type_dependent_fields(spec: Object, before: Object) -> None:
    now, was = spec["type"], before.get("type")
    if now == EXTERNAL_NAME and was != EXTERNAL_NAME:
        _drop_unchanged(spec, before, "clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy")
    if has_node_ports(before) and not has_node_ports(spec):
        old_node_ports = [port.get("nodePort") for port in before.get("ports") or ()]
        ports = spec.get("ports") or ()
        if all(not port.get("nodePort") or port["nodePort"] in old_node_ports for port in ports):
            for port in ports:
                port.pop("nodePort", None)
    if is_externally_accessible(before) and not is_externally_accessible(spec):
        _drop_unchanged(spec, before, "externalTrafficPolicy")
    if needs_health_check_node_port(before) and not needs_health_check_node_port(spec):
        _drop_unchanged(spec, before, "healthCheckNodePort")
    if now != LOAD_BALANCER and was == LOAD_BALANCER:
        _drop_unchanged(spec, before, "allocateLoadBalancerNodePorts", "loadBalancerClass")


def _drop_unchanged(spec: Object, before: Object, *fields: str) -> None:
    for field in fields:
        if field in spec and spec[field] == before.get(field):
            del spec[field]


def _keep_node_ports(spec: Object, before: Object) -> None:
    if not has_node_ports(spec) or not has_node_ports(before):
        return
    allocated = {(port.get("protocol"), port.get("port")): port.get("nodePort") for port in before.get("ports") or ()}
    taken = {port.get("nodePort") for port in spec.get("ports") or ()}
    for port in spec.get("ports") or ():
        number = allocated.get((port.get("protocol"), port.get("port")))
        if not port.get("nodePort") and number and number not in taken:
            port["nodePort"] = number


def _normalize_cluster_ips(spec: Object, before: Object) -> None:
    """Keeps clusterIP and clusterIPs consistent if a client changed only clusterIP, or removed only clusterIPs."""
    address, addresses = spec.get("clusterIP", ""), spec.get("clusterIPs") or []
    was, all_before = before.get("clusterIP", ""), before.get("clusterIPs") or []
    if spec["type"] == EXTERNAL_NAME or not was:
        return
    if address != was and addresses == all_before:
        spec["clusterIPs"] = [address] if address else []
    elif not addresses and all_before and address == was:
        spec.pop("clusterIP", None)


def sync_cluster_ips(spec: Object) -> None:
    """Sets clusterIP from clusterIPs, or the reverse, if only one of them is set."""
    if spec["type"] == EXTERNAL_NAME:
        return
    if spec.get("clusterIP") and not spec.get("clusterIPs"):
        spec["clusterIPs"] = [spec["clusterIP"]]
    elif spec.get("clusterIPs") and not spec.get("clusterIP"):
        spec["clusterIP"] = spec["clusterIPs"][0]


def validate_update(service: Object, old: Object) -> Causes:
    """Validates an update. The primary cluster IP and IP family are immutable; a secondary one can be added or removed."""
    spec, before = service["spec"], old.get("spec") or {}
    if EXTERNAL_NAME in (spec.get("type"), before.get("type")) or (is_headless(spec) and is_headless(before)):
        return
    now, was = cluster_ips_of(spec), cluster_ips_of(before)
    if was and not now:
        yield invalid("spec.clusterIPs[0]", [], "primary clusterIP can not be unset")
    for index, address in enumerate(was if len(now) == len(was) else was[:1]):
        if index < len(now) and now[index] != address:
            yield invalid(f"spec.clusterIPs[{index}]", now, "may not change once set")
    families, families_before = spec.get("ipFamilies") or [], before.get("ipFamilies") or []
    if families and families_before and families[0] != families_before[0]:
        yield invalid("spec.ipFamilies[0]", families, "may not change once set")
    if spec.get("type") == before.get("type") == LOAD_BALANCER:
        old_class, new_class = before.get("loadBalancerClass"), spec.get("loadBalancerClass")
        if new_class != old_class:
            yield invalid("spec.loadBalancerClass", new_class, "may not change once set")


def cluster_ips_of(spec: Object) -> list[str]:
    """Returns the cluster IPs of a Service. A client may have set only the legacy field clusterIP."""
    return spec.get("clusterIPs") or ([spec["clusterIP"]] if spec.get("clusterIP") else [])
