"""NetworkPolicy (networking.k8s.io/v1): the traffic that pods may receive and send.

Upstream: pkg/apis/networking/v1/defaults.go, pkg/apis/networking/validation.
"""

from __future__ import annotations

from collections.abc import Iterator

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import (
    check_each,
    choice,
    cidr,
    parse_network_or_none,
    port,
    port_number,
    warnings_for_cidr,
)
from apiserver.objects.kinds.selectors import label_selector
from apiserver.objects.kinds.strategy import set_missing
from apiserver.objects.kinds.tables import AGE, NAME, column, format_selector, table_of
from apiserver.objects.meta import forbidden, invalid, missing, not_supported

_PROTOCOLS = ("TCP", "UDP", "SCTP")
_TYPES = enum("v1.PolicyType")


def _default(policy: api.NetworkPolicy) -> None:
    """Sets defaults. A policy applies to ingress traffic, and also to egress traffic if it has egress rules."""
    spec = policy.setdefault("spec", {})
    spec.setdefault("podSelector", {})
    for _, ports, _, _ in _rules(spec):
        for entry in ports:
            entry.setdefault("protocol", "TCP")
    set_missing(spec, "policyTypes", ["Ingress", "Egress"] if spec.get("egress") else ["Ingress"])


def _rules(
    spec: api.NetworkPolicySpec,
) -> Iterator[tuple[str, list[api.NetworkPolicyPort], str, list[api.NetworkPolicyPeer]]]:
    """Yields (field path, ports, the name of the field with the peers, peers) for each rule."""
    for index, ingress in enumerate(spec.get("ingress") or ()):
        yield f"spec.ingress[{index}]", ingress.get("ports") or [], "from", ingress.get("from") or []
    for index, egress in enumerate(spec.get("egress") or ()):
        yield f"spec.egress[{index}]", egress.get("ports") or [], "to", egress.get("to") or []


def _validate(policy: api.NetworkPolicy) -> Causes:
    spec = policy.get("spec") or {}
    yield from label_selector(spec.get("podSelector"), "spec.podSelector")
    for where, ports, field, peers in _rules(spec):
        yield from check_each(ports, f"{where}.ports", _validate_port)
        yield from check_each(peers, f"{where}.{field}", _validate_peer)
    types = spec.get("policyTypes") or []
    if len(types) > 2:
        yield invalid("spec.policyTypes", types, "may not specify more than two policyTypes")
        return
    unsupported = [(index, policy_type) for index, policy_type in enumerate(types) if policy_type not in _TYPES]
    yield from (not_supported(f"spec.policyTypes[{index}]", policy_type, _TYPES) for index, policy_type in unsupported)


def _validate_port(entry: api.NetworkPolicyPort, path: str) -> Causes:
    protocol, number, end = entry.get("protocol"), entry.get("port"), entry.get("endPort")
    yield from choice(protocol, f"{path}.protocol", _PROTOCOLS, nullable=True)
    if number is not None:
        yield from port(number, f"{path}.port")
    if end is None:
        return
    if number is None:
        yield invalid(f"{path}.endPort", end, "may not be specified when `port` is not specified")
    elif isinstance(number, str):
        yield invalid(f"{path}.endPort", end, "may not be specified when `port` is non-numeric")
    else:
        if end < number:
            shown = end if is_enabled("EndPortErrorShowsEndPort") else number
            yield invalid(f"{path}.endPort", shown, "must be greater than or equal to `port`")
        yield from port_number(end, f"{path}.endPort")


def _validate_peer(peer: api.NetworkPolicyPeer, path: str) -> Causes:
    block, pods, namespaces = peer.get("ipBlock"), peer.get("podSelector"), peer.get("namespaceSelector")
    has_selector = pods is not None or namespaces is not None
    yield from label_selector(pods, f"{path}.podSelector")
    yield from label_selector(namespaces, f"{path}.namespaceSelector")
    if block is not None:
        yield from _validate_block(block, f"{path}.ipBlock")
        if has_selector:
            yield forbidden(path, "may not specify both ipBlock and another peer")
    elif not has_selector:
        yield missing(path, "must specify a peer")


def _validate_block(block: api.IPBlock, path: str) -> list[Cause]:
    value = block.get("cidr", "")
    if not value:
        return [missing(f"{path}.cidr")]
    network, causes = parse_network_or_none(value), cidr(value, f"{path}.cidr")
    for index, excluded in enumerate(block.get("except") or ()):
        where, inner = f"{path}.except[{index}]", parse_network_or_none(excluded)
        causes += cidr(excluded, where)
        if (
            inner is not None
            and network is not None
            and (
                inner.version != network.version or inner.prefixlen <= network.prefixlen or not inner.subnet_of(network)  # type: ignore[arg-type]
            )
        ):
            causes.append(invalid(where, excluded, "must be a strict subset of `cidr`"))
    return causes


def _warn(policy: api.NetworkPolicy, old: api.NetworkPolicy | None) -> list[str]:
    warnings = []
    for where, _, field, peers in _rules(policy.get("spec") or {}):
        for position, peer in enumerate(peers):
            path, block = f"{where}.{field}[{position}].ipBlock", peer.get("ipBlock") or {}
            warnings += warnings_for_cidr(block.get("cidr", ""), f"{path}.cidr")
            for number, excluded in enumerate(block.get("except") or ()):
                warnings += warnings_for_cidr(excluded, f"{path}.except[{number}]")
    return warnings


RESOURCE = declare(
    "networking.k8s.io/v1 networkpolicies",
    api.NetworkPolicy,
    table=table_of(NAME, column("Pod-Selector", "spec.podSelector", None, show=format_selector), AGE),
    tracks_generation=True,
    defaults=_default,
    validate=_validate,
    warn=_warn,
)
