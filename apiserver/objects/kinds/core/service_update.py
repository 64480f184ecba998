"""Service updates: restores allocated values that the client omitted, and validates changes.

Clients such as `kubectl apply` omit the cluster IPs and node ports that were allocated to the service. If the type
changes, fields that the new type does not have are removed, unless the client has changed them as well.

Upstream: pkg/registry/core/service (strategy.go, storage/storage.go), pkg/apis/core/validation (ValidateServiceUpdate).
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.strategy import MutableObject, keep_status, restore
from apiserver.objects.meta import AnyObject, Object, forbidden, invalid
from apiserver.objects.semantics.services import HEADLESS

CLUSTER_IP, NODE_PORT, LOAD_BALANCER, EXTERNAL_NAME = "ClusterIP", "NodePort", "LoadBalancer", "ExternalName"

_SET_ONCE = "may not change once set"


def is_only_headless(spec: api.ServiceSpec) -> bool:
    """Returns whether validation takes a Service for headless. It does not if an address follows "None" in clusterIPs."""
    return spec.get("clusterIPs") == [HEADLESS]


def has_node_ports(spec: api.ServiceSpec | Object) -> bool:
    return spec.get("type") in (NODE_PORT, LOAD_BALANCER)


def allocates_node_ports(spec: api.ServiceSpec | Object) -> bool:
    """Returns whether ports get a node port without asking for one."""
    return has_node_ports(spec) and (
        spec["type"] == NODE_PORT or spec.get("allocateLoadBalancerNodePorts") is not False
    )


def is_externally_accessible(spec: api.ServiceSpec) -> bool:
    return has_node_ports(spec) or (spec.get("type") == CLUSTER_IP and bool(spec.get("externalIPs")))


def needs_health_check_node_port(spec: api.ServiceSpec | Object) -> bool:
    return spec.get("type") == LOAD_BALANCER and spec.get("externalTrafficPolicy") == "Local"


def node_ports_of(spec: api.ServiceSpec | Object) -> list[int]:
    """Returns the node ports in spec.ports. The health check node port is not among them."""
    return [port["nodePort"] for port in spec.get("ports") or () if port.get("nodePort")]


def prepare_update(service: api.Service, old: api.Service) -> None:
    keep_status(service, old)
    spec, before = service["spec"], old.get("spec") or {}
    _keep_allocated_values(spec, before)
    _follow_cluster_ip(spec, before)
    _drop_type_dependent_fields(spec, before)
    if spec["type"] != LOAD_BALANCER:
        service["status"] = {**(service.get("status") or {}), "loadBalancer": {}}


def _keep_allocated_values(spec: api.ServiceSpec, before: api.ServiceSpec) -> None:
    """Restores each omitted value that both the old and the new type have."""
    fields = []
    if EXTERNAL_NAME not in (spec["type"], before.get("type")):
        fields += ["clusterIP", "clusterIPs"]
    if needs_health_check_node_port(spec) and needs_health_check_node_port(before):
        fields.append("healthCheckNodePort")
    restore(spec, before, *(field for field in fields if not spec.get(field)))
    if allocates_node_ports(spec) and allocates_node_ports(before):
        _keep_node_ports(spec, before)


def _keep_node_ports(spec: api.ServiceSpec, before: api.ServiceSpec) -> None:
    """Gives each port the node port of the old port with its name, unless the client has assigned that one."""
    allocated = {port.get("name", ""): port.get("nodePort") for port in before.get("ports") or ()}
    assigned = frozenset(node_ports_of(spec))
    for port in spec.get("ports") or ():
        number = allocated.get(port.get("name", ""))
        if not port.get("nodePort") and number and number not in assigned:
            port["nodePort"] = number


def _follow_cluster_ip(spec: api.ServiceSpec, before: api.ServiceSpec) -> None:
    """Adjusts clusterIPs for a client that knows only clusterIP."""
    if spec.get("clusterIP", "") == before.get("clusterIP", ""):
        if not spec.get("clusterIPs"):
            restore(spec, before, "clusterIPs")
    elif _is_unchanged(spec, before, "clusterIPs"):
        spec.pop("clusterIPs", None)
        if spec.get("clusterIP"):
            spec["clusterIPs"] = [spec["clusterIP"]]


def _drop_type_dependent_fields(spec: api.ServiceSpec, before: api.ServiceSpec) -> None:
    now, was = spec["type"], before.get("type")
    if now == EXTERNAL_NAME and was != EXTERNAL_NAME:
        _drop_unchanged(spec, before, "clusterIP", "clusterIPs")
        _drop_unchanged(spec, before, "ipFamilies")
        _drop_unchanged(spec, before, "ipFamilyPolicy")
    if has_node_ports(before) and not has_node_ports(spec) and {*node_ports_of(spec)} <= {*node_ports_of(before)}:
        for port in spec.get("ports") or ():
            port.pop("nodePort", None)
    if needs_health_check_node_port(before) and not needs_health_check_node_port(spec):
        _drop_unchanged(spec, before, "healthCheckNodePort")
    if now != LOAD_BALANCER and was == LOAD_BALANCER:
        _drop_unchanged(spec, before, "allocateLoadBalancerNodePorts")
        _drop_unchanged(spec, before, "loadBalancerClass")
    if is_externally_accessible(before) and not is_externally_accessible(spec):
        _drop_unchanged(spec, before, "externalTrafficPolicy")


def _is_unchanged(spec: AnyObject, before: AnyObject, field: str) -> bool:
    return (spec.get(field) or []) == (before.get(field) or [])


def _drop_unchanged(spec: MutableObject, before: AnyObject, *fields: str) -> None:
    """Removes the fields if none of them has changed."""
    if all(spec.get(field) == before.get(field) for field in fields):
        for field in fields:
            spec.pop(field, None)


def validate_update(service: api.Service, old: api.Service) -> Causes:
    """Validates an update. The primary cluster IP and IP family are immutable; a secondary one can be added or removed."""
    spec, before = service["spec"], old.get("spec") or {}
    if EXTERNAL_NAME not in (spec.get("type"), before.get("type")):
        if not (is_only_headless(spec) and is_only_headless(before)):
            yield from _validate_cluster_ips(spec.get("clusterIPs") or [], before.get("clusterIPs") or [])
        if not is_only_headless(spec) and not is_only_headless(before):
            yield from _validate_families(spec, before.get("ipFamilies") or [])
    if spec.get("type") == before.get("type") == LOAD_BALANCER:
        old_class, new_class = before.get("loadBalancerClass"), spec.get("loadBalancerClass")
        if new_class != old_class:
            yield invalid("spec.loadBalancerClass", new_class, _SET_ONCE)
    has_health_check = needs_health_check_node_port(spec) and needs_health_check_node_port(before)
    if has_health_check and not _is_unchanged(spec, before, "healthCheckNodePort"):
        yield forbidden("spec.healthCheckNodePort", "field is immutable")


def _validate_cluster_ips(addresses: list[str], before: list[str]) -> Causes:
    for index, (address, old) in enumerate(zip(addresses, before, strict=False)):
        if address != old and (index == 0 or len(addresses) == len(before)):
            yield invalid(f"spec.clusterIPs[{index}]", addresses, _SET_ONCE)


def _validate_families(spec: api.ServiceSpec, before: list[str]) -> Causes:
    families = spec.get("ipFamilies") or []
    # If the number of families changes, Kubernetes' message shows the cluster IPs.
    shown = families if len(families) == len(before) else spec.get("clusterIPs")
    for family, old in zip(families, before, strict=False):
        if family != old:
            yield invalid("spec.ipFamilies[0]", shown, _SET_ONCE)
