"""Node (v1): a worker host that runs pods.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/printers/internalversion.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable

import orjson

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import (
    POSITIVE,
    as_go_struct,
    choice,
    cidr,
    forbid_change,
    label_name,
    parse_network_or_none,
    warnings_for_cidr,
)
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.kinds.pod_template.placement import TAINT_EFFECTS
from apiserver.objects.kinds.resource import field_reader
from apiserver.objects.kinds.resource_lists import resource_quantity, round_quantities
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.kinds.strategy import no_defaults
from apiserver.objects.kinds.tables import AGE, NAME, NONE, UNKNOWN, Cell, Table, column, table_of, wide
from apiserver.objects.meta import (
    DecodeError,
    Object,
    check_label_value,
    decode_typed,
    duplicate,
    find_field,
    forbidden,
    go_quote,
    invalid,
)

_TAINTS, _AVOID_PODS = "scheduler.alpha.kubernetes.io/taints", "scheduler.alpha.kubernetes.io/preferAvoidPods"
_MAX_FEATURE_BYTES = 253
_FEATURE = re.compile("[A-Z][A-Za-z0-9]*(/[A-Za-z][A-Za-z0-9]*)*")
_FEATURE_MESSAGE = (
    "must start with an UpperCamelCase segment, with subsequent segments separated by '/' (e.g., MyFeature or "
    "MyFeature/mySubFeature), and contain only alphanumeric characters and slashes"
)


def _default(node: api.Node) -> None:
    _align_pod_cidrs(node.setdefault("spec", {}))
    status = node.setdefault("status", {})
    round_quantities(status.get("capacity"))
    round_quantities(status.get("allocatable"))
    if "capacity" in status and "allocatable" not in status:
        status["allocatable"] = dict(status["capacity"])


def _align_pod_cidrs(spec: api.NodeSpec) -> None:
    """Synchronizes the legacy field podCIDR with podCIDRs[0]. If they differ, podCIDR wins."""
    first, networks = spec.get("podCIDR"), spec.get("podCIDRs") or []
    if first and networks[:1] != [first]:
        spec["podCIDRs"] = [first]
    elif networks and not first:
        spec["podCIDR"] = networks[0]


def _validate(node: api.Node) -> Causes:
    yield from _validate_taints((node.get("spec") or {}).get("taints") or (), "metadata.taints")
    yield from _validate_status(node, node)
    yield from _validate_pod_cidrs((node.get("spec") or {}).get("podCIDRs") or [])
    swap_bytes = find_field(node, "status.nodeInfo.swap.capacity")
    if swap_bytes is not None and swap_bytes <= 0:
        yield invalid("metadata.nodeSwapStatus.capacity", swap_bytes, POSITIVE)


def _validate_taints(taints: Iterable[api.Taint], path: str) -> Causes:
    seen: set[tuple[str, str]] = set()
    for index, taint in enumerate(taints):
        where, key, effect = f"{path}[{index}]", taint.get("key", ""), taint.get("effect", "")
        yield from label_name(key, f"{where}.key")
        if problems := check_label_value(taint.get("value", "")):
            yield invalid(f"{where}.value", taint["value"], ";".join(problems))
        yield from choice(effect, f"{where}.effect", TAINT_EFFECTS)
        if (key, effect) in seen:
            cause = duplicate(where, as_go_struct(taint, key="", value="", effect="", timeAdded=None))
            yield cause._replace(message=f"{cause.message}: taints must be unique by key and effect pair")
        seen.add((key, effect))


def _validate_annotations(annotations: dict[str, str]) -> Causes:
    """Validates the annotations that hold JSON."""
    path = "metadata.annotations"
    if annotations.get(_TAINTS):
        try:
            spec = {"taints": orjson.loads(annotations[_TAINTS])}
            decode_typed(spec, find_type("core.v1.NodeSpec"))
            yield from _validate_taints(spec.get("taints") or (), f"{path}.{_TAINTS}")
        except (ValueError, DecodeError) as error:
            yield invalid(path, _TAINTS, str(error))
    if annotations.get(_AVOID_PODS):
        try:
            orjson.loads(annotations[_AVOID_PODS])
        except ValueError as error:
            yield invalid(f"{path}.AvoidPods", _AVOID_PODS, str(error))


def _validate_pod_cidrs(networks: list[str]) -> Causes:
    for index, value in enumerate(networks):
        yield from cidr(value, f"spec.podCIDRs[{index}]")
    versions = [network and network.version for network in map(parse_network_or_none, networks)]
    if len(networks) > 1 and None in versions:
        at = versions.index(None)
        why = f"failed to check with dual stack with error:invalid CIDR[{at}]: <nil> (invalid CIDR address: {networks[at]})"
        yield Cause("InternalError", f"Internal error: invalid PodCIDRs. {why}", "spec.podCIDRs")
    if len(networks) > 1 and versions not in ([4, 6], [6, 4]):
        yield invalid("spec.podCIDRs", networks, "may specify no more than one CIDR for each IP family")


def _validate_status(node: api.Node, old: api.Node) -> Causes:
    status = node.get("status") or {}
    yield from _validate_annotations(node["metadata"].get("annotations") or {})
    for field, quantities in (("capacity", status.get("capacity")), ("allocatable", status.get("allocatable"))):
        for name, amount in (quantities or {}).items():
            yield from resource_quantity(name, amount, f"status.{field}.{name}")
    seen = []
    for index, address in enumerate(() if is_new(node) else status.get("addresses") or ()):
        if address in seen:
            yield duplicate(f"status.addresses[{index}]", as_go_struct(address, type="", address=""))
        seen.append(address)
    yield from _validate_declared_features(status.get("declaredFeatures") or [])


def _validate_declared_features(features: list[str]) -> Causes:
    for index, feature in enumerate(features):
        path = f"status.declaredFeatures[{index}]"
        if index and feature == features[index - 1]:
            yield duplicate(path, feature)
        elif index and feature < features[index - 1]:
            yield invalid(path, feature, "list must be sorted alphabetically")
        if len(feature.encode()) > _MAX_FEATURE_BYTES:
            why = f"must be no more than {_MAX_FEATURE_BYTES} characters"
            yield invalid(path, feature, f"invalid feature name {go_quote(feature)}: {why}")
        elif not _FEATURE.fullmatch(feature):
            yield invalid(path, feature, f"invalid feature name {go_quote(feature)}: {_FEATURE_MESSAGE}")


def _validate_update(node: api.Node, old: api.Node) -> list[Cause]:
    spec, before = node.get("spec") or {}, old.get("spec") or {}
    causes = forbid_change(spec.get("externalID"), "spec.externalID", before.get("externalID"), "may not be updated")
    for field, name in (("podCIDRs", "podCIDR"), ("providerID", "providerID")):
        if not before.get(field) or spec.get(field) == before.get(field):
            continue
        if field == "providerID" and is_enabled("ProviderIdErrorsReworded"):
            change = "modified" if spec.get(field) else "cleared"
            causes.append(invalid("spec.providerID", None, f"field cannot be {change} once set"))
        else:
            causes.append(forbidden(f"spec.{field}", f'node updates may not change {name} except from "" to valid'))
    return causes


def _warn(node: api.Node, old: api.Node | None) -> list[str]:
    spec, warnings = node.get("spec") or {}, []
    if spec.get("externalID"):
        warnings.append("spec.externalID: this field is deprecated, and is unused by Kubernetes")
    for index, value in enumerate(spec.get("podCIDRs") or ()):
        warnings += warnings_for_cidr(value, f"spec.podCIDRs[{index}]")
    return warnings


_ROLE_PREFIX = "node-role.kubernetes.io/"
_ROLE_LABEL = "kubernetes.io/role"


def node_status(node: api.Node | Object) -> str:
    ready = [
        condition
        for condition in (node.get("status") or {}).get("conditions") or ()
        if condition.get("type") == "Ready"
    ]
    words = [("Ready" if condition.get("status") == "True" else "NotReady") for condition in ready] or ["Unknown"]
    if (node.get("spec") or {}).get("unschedulable"):
        words.append("SchedulingDisabled")
    return ",".join(words)


def _roles(labels: dict[str, str]) -> str:
    roles = {key[len(_ROLE_PREFIX) :] for key in labels if key.startswith(_ROLE_PREFIX) and key != _ROLE_PREFIX}
    roles |= {labels[_ROLE_LABEL]} if labels.get(_ROLE_LABEL) else set()
    return ",".join(sorted(roles)) or NONE


def _address(address_type: str) -> Callable[[list[api.NodeAddress]], str]:
    return lambda addresses: next(
        (str(address.get("address")) for address in addresses if address.get("type") == address_type), NONE
    )


def _or_unknown(value: str) -> str:
    return value or UNKNOWN


def _kernel_with_architecture(info: api.NodeSystemInfo) -> str:
    kernel = _or_unknown(info.get("kernelVersion", ""))
    return f"{kernel} ({info['architecture']})" if info.get("architecture") else kernel


def _build_table(kernel: Cell) -> Table:
    return table_of(
        NAME,
        column("Status", node_status, description="The status of the node"),
        column("Roles", "metadata.labels", {}, show=_roles, description="The roles of the node"),
        AGE,
        column("Version", "status.nodeInfo.kubeletVersion", description="Kubelet Version reported by the node."),
        wide("Internal-IP", "status.addresses", show=_address("InternalIP")),
        wide("External-IP", "status.addresses", show=_address("ExternalIP")),
        wide("OS-Image", "status.nodeInfo.osImage", show=_or_unknown),
        kernel,
        wide("Container-Runtime", "status.nodeInfo.containerRuntimeVersion", show=_or_unknown),
    )


RESOURCE = declare(
    "v1 nodes",
    api.Node,
    table=_build_table(wide("Kernel-Version", "status.nodeInfo", {}, show=_kernel_with_architecture)),
    earlier_table=(
        "KernelWithArchitecture",
        _build_table(wide("Kernel-Version", "status.nodeInfo.kernelVersion", show=_or_unknown)),
    ),
    field_labels={"spec.unschedulable": field_reader("spec", "unschedulable", default="false")},
    defaults=_default,
    prepare_create=no_defaults,  # keeps the status, because nodes register with it
    validates_annotations=True,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=_validate_status,
    warn=_warn,
)
