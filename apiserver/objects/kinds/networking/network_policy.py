"""NetworkPolicy (networking.k8s.io/v1): the traffic that pods may receive and send.

Upstream: pkg/apis/networking/v1/defaults.go, pkg/apis/networking/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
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
from apiserver.objects.meta import Object, forbidden, invalid, missing, not_supported

_PROTOCOLS = ("TCP", "UDP", "SCTP")
_TYPES = enum("v1.PolicyType")


def _default(policy: Object) -> None:
    """Sets defaults. A policy applies to ingress traffic, and also to egress traffic if it has egress rules."""
    spec = policy.setdefault("spec", {})
    spec.setdefault("podSelector", {})
    for rule in (*(spec.get("ingress") or ()), *(spec.get("egress") or ())):
        for entry in rule.get("ports") or ():
            entry.setdefault("protocol", "TCP")
    set_missing(spec, "policyTypes", ["Ingress", "Egress"] if spec.get("egress") else ["Ingress"])


def _validate(policy: Object) -> Causes:
    spec = policy.get("spec") or {}
    yield from label_selector(spec.get("podSelector"), "spec.podSelector")
    for direction, peers in (("ingress", "from"), ("egress", "to")):
        for index, rule in enumerate(spec.get(direction) or ()):
            where = f"spec.{direction}[{index}]"
            yield from check_each(rule.get("ports"), f"{where}.ports", _validate_port)
            yield from check_each(rule.get(peers), f"{where}.{peers}", _validate_peer)
    types = spec.get("policyTypes") or []
    if len(types) > 2:
        yield invalid("spec.policyTypes", types, "may not specify more than two policyTypes")
        return
    unsupported = [(index, policy_type) for index, policy_type in enumerate(types) if policy_type not in _TYPES]
    yield from (not_supported(f"spec.policyTypes[{index}]", policy_type, _TYPES) for index, policy_type in unsupported)


def _validate_port(entry: Object, path: str) -> Causes:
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
            yield invalid(f"{path}.endPort", number, "must be greater than or equal to `port`")
        yield from port_number(end, f"{path}.endPort")


def _validate_peer(peer: Object, path: str) -> Causes:
    block, selectors = peer.get("ipBlock"), [f for f in ("podSelector", "namespaceSelector") if peer.get(f) is not None]
    yield from (cause for field in selectors for cause in label_selector(peer[field], f"{path}.{field}"))
    if block is not None:
        yield from _validate_block(block, f"{path}.ipBlock")
        if selectors:
            yield forbidden(path, "may not specify both ipBlock and another peer")
    elif not selectors:
        yield missing(path, "must specify a peer")


def _validate_block(block: Object, path: str) -> list[Cause]:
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


def _warn(policy: Object, old: Object | None) -> list[str]:
    warnings = []
    for direction, peers in (("ingress", "from"), ("egress", "to")):
        for index, rule in enumerate((policy.get("spec") or {}).get(direction) or ()):
            for position, peer in enumerate(rule.get(peers) or ()):
                path, block = f"spec.{direction}[{index}].{peers}[{position}].ipBlock", peer.get("ipBlock") or {}
                warnings += warnings_for_cidr(block.get("cidr", ""), f"{path}.cidr")
                for number, excluded in enumerate(block.get("except") or ()):
                    warnings += warnings_for_cidr(excluded, f"{path}.except[{number}]")
    return warnings


RESOURCE = declare(
    "networking.k8s.io/v1 networkpolicies",
    table=table_of(NAME, column("Pod-Selector", "spec.podSelector", None, show=format_selector), AGE),
    tracks_generation=True,
    defaults=_default,
    validate=_validate,
    warn=_warn,
)
