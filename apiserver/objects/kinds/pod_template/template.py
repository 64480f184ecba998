"""Defaults, validation and warnings for a PodSpec and a PodTemplateSpec.

The other modules of this package handle the larger fields of the spec.

Upstream: pkg/apis/core/v1/defaults.go, pkg/apis/core/validation, pkg/api/pod/warnings.go.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Literal

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import (
    MAX_INT32,
    as_go_struct,
    check_all,
    choice,
    dns_label,
    dns_subdomain,
    ip,
    label_name,
    unique,
    warnings_for_ip,
)
from apiserver.objects.kinds.metadata import validate_annotations, validate_labels
from apiserver.objects.kinds.pod_template.annotations import drop_obsolete_annotations, validate_pod_annotations
from apiserver.objects.kinds.pod_template.container_lists import CONTAINER_LISTS
from apiserver.objects.kinds.pod_template.containers import (
    PodContext,
    default_container,
    host_network_ports,
    validate_containers,
    warnings_for_containers,
)
from apiserver.objects.kinds.pod_template.placement import (
    validate_affinity,
    validate_spread,
    validate_tolerations,
    warnings_for_node_selection,
    warnings_for_pod_affinity,
)
from apiserver.objects.kinds.pod_template.resources import validate_pod_resources, validate_resources
from apiserver.objects.kinds.pod_template.security import (
    host_namespaces,
    validate_pod_context,
    validate_profiles_match,
    warnings_for_profiles,
)
from apiserver.objects.kinds.pod_template.volumes import default_volume, validate_volumes, warnings_for_volumes
from apiserver.objects.kinds.pod_template.windows import validate_host_process, validate_os
from apiserver.objects.kinds.resource_lists import round_quantities, warnings_for_fractions
from apiserver.objects.meta import (
    MAX_LABEL,
    AnyObject,
    ResultCache,
    check_dns1123_label,
    check_dns1123_subdomain,
    check_dns_search,
    forbidden,
    invalid,
    missing,
    too_long,
)

# Defaults -------------------------------------------------------------------------------------------------------------


def default_pod_template(template: api.PodTemplateSpec) -> None:
    drop_obsolete_annotations(template.setdefault("metadata", {}))
    default_pod_spec(template.setdefault("spec", {}))


def default_pod_spec(spec: api.PodSpec) -> None:
    if not spec.get("restartPolicy"):
        spec["restartPolicy"] = "Always"
    if spec.get("terminationGracePeriodSeconds") is None:
        spec["terminationGracePeriodSeconds"] = 30
    if not spec.get("dnsPolicy"):
        spec["dnsPolicy"] = "ClusterFirst"
    if not spec.get("schedulerName"):
        spec["schedulerName"] = "default-scheduler"
    spec.setdefault("securityContext", {})
    if spec.get("serviceAccountName"):  # serviceAccount is the old name of this field
        spec["serviceAccount"] = spec["serviceAccountName"]
    elif spec.get("serviceAccount"):
        spec["serviceAccountName"] = spec["serviceAccount"]
    if "overhead" in spec or "resources" in spec:
        resources = spec.get("resources") or {}
        for quantities in (spec.get("overhead"), resources.get("limits"), resources.get("requests")):
            round_quantities(quantities)
    for field in CONTAINER_LISTS:
        for container in spec.get(field) or ():
            default_container(container)
    for volume in spec.get("volumes") or ():
        default_volume(volume)


# Validation -----------------------------------------------------------------------------------------------------------

_RESTART_POLICIES = ("Always", "OnFailure", "Never")
_DNS_POLICIES = enum("v1.DNSPolicy")
_PREEMPTION_POLICIES = enum("v1.PreemptionPolicy")

_NameField = Literal["serviceAccountName", "nodeName", "hostname", "subdomain", "priorityClassName"]
_NAMES: tuple[tuple[_NameField, Callable[[str], list[str]]], ...] = (
    ("serviceAccountName", check_dns1123_subdomain),
    ("nodeName", check_dns1123_subdomain),
    ("hostname", check_dns1123_label),
    ("subdomain", check_dns1123_label),
    ("priorityClassName", check_dns1123_subdomain),
)
_HOSTNAME_CONFLICTS = ("hostNetwork", "setHostnameAsFQDN")  # these conflict with hostnameOverride
_CLAIM_SOURCES: Final = ("resourceClaimName", "resourceClaimTemplateName")
_MAX_HOSTNAME = 64
_MAX_NAMESERVERS = 3
_MAX_SEARCHES = 32
_MAX_SEARCH_CHARS = 2048


_valid_cache: ResultCache[bool] = ResultCache()


def validate_pod_spec(spec: api.PodSpec, path: str, pod_name: str = "") -> list[Cause]:
    """Validates a PodSpec. Caches valid specs, because the pods of a workload differ only in their node.

    `pod_name` is needed only for a pod with ephemeral volumes, whose PVCs are named after it.
    """
    if pod_name and validate_volumes(spec["volumes"], path, pod_name)[1]:  # the cache does not know the name
        return _check_pod_spec(spec, path, pod_name)
    node = spec.get("nodeName")
    key = None if node and check_dns1123_subdomain(node) else _valid_cache.key_of("", {**spec, "nodeName": ""})
    if _valid_cache.find(key):
        return []
    causes = _check_pod_spec(spec, path)
    if not causes:
        _valid_cache.put(key, True)
    return causes


def _check_pod_spec(spec: api.PodSpec, path: str, pod_name: str = "") -> list[Cause]:
    volumes, causes = validate_volumes(spec.get("volumes") or [], f"{path}.volumes", pod_name)
    claims: tuple[str, ...] = ()
    if spec.get("resourceClaims"):
        claims = tuple(claim.get("name", "") for claim in spec["resourceClaims"])
        causes += _validate_resource_claims(spec["resourceClaims"], f"{path}.resourceClaims")
    pod = PodContext(
        volumes,
        claims,
        spec.get("restartPolicy", ""),
        spec.get("terminationGracePeriodSeconds", 30),
        spec.get("hostUsers", True),
    )
    causes += validate_containers(spec, path, pod)
    if spec.get("resources") is not None:
        causes += validate_pod_resources(spec, f"{path}.resources", claims)
    if spec.get("hostNetwork"):
        causes += host_network_ports(spec, path)
    if spec.get("restartPolicy") not in _RESTART_POLICIES:
        causes += choice(spec.get("restartPolicy"), f"{path}.restartPolicy", _RESTART_POLICIES)
    if spec.get("dnsPolicy") not in _DNS_POLICIES:
        causes += choice(spec.get("dnsPolicy"), f"{path}.dnsPolicy", _DNS_POLICIES)
    if spec.get("nodeSelector"):
        causes += validate_labels(spec["nodeSelector"], f"{path}.nodeSelector")
    if spec.get("securityContext") or spec.get("shareProcessNamespace"):
        causes += validate_pod_context(spec.get("securityContext") or {}, spec, f"{path}.securityContext")
    if spec.get("affinity"):
        causes += validate_affinity(spec["affinity"], f"{path}.affinity")
    if spec.get("dnsConfig") or spec.get("dnsPolicy") == "None":
        causes += _validate_dns_config(spec, f"{path}.dnsConfig")
    for index, gate in enumerate(spec.get("readinessGates") or ()):
        causes += label_name(gate.get("conditionType", ""), f"{path}.readinessGates[{index}].conditionType")
    if spec.get("schedulingGates"):
        causes += _validate_gates(spec["schedulingGates"], f"{path}.schedulingGates")
    if spec.get("topologySpreadConstraints"):
        causes += validate_spread(spec["topologySpreadConstraints"], f"{path}.topologySpreadConstraints")
    if _has_windows_options(spec):
        causes += validate_host_process(spec, path)
    if spec.get("hostUsers") is False:
        causes += host_namespaces(spec, path)
    if spec.get("hostnameOverride") is not None:
        causes += _validate_hostname_override(spec, f"{path}.hostnameOverride")
    for field, check in _NAMES:
        value = spec.get(field)
        if value:
            problems = check(value)
            if problems:
                causes += [invalid(f"{path}.{field}", value, why) for why in problems]
    if spec.get("runtimeClassName") is not None:
        causes += dns_subdomain(spec["runtimeClassName"], f"{path}.runtimeClassName")
    deadline = spec.get("activeDeadlineSeconds")
    if deadline is not None and not 1 <= deadline <= MAX_INT32:
        why = f"must be between 1 and {MAX_INT32}, inclusive"
        causes.append(invalid(f"{path}.activeDeadlineSeconds", deadline, why))
    if spec.get("tolerations"):
        causes += validate_tolerations(spec["tolerations"], f"{path}.tolerations")
    if spec.get("hostAliases"):
        causes += _validate_host_aliases(spec["hostAliases"], f"{path}.hostAliases")
    if spec.get("preemptionPolicy") is not None and spec.get("preemptionPolicy") not in _PREEMPTION_POLICIES:
        causes += choice(spec.get("preemptionPolicy"), f"{path}.preemptionPolicy", _PREEMPTION_POLICIES)
    if spec.get("overhead"):
        causes += validate_resources({"limits": spec["overhead"]}, f"{path}.overhead")
    if spec.get("os") is not None:
        causes += validate_os(spec, path)
    return causes


def _has_windows_options(spec: api.PodSpec) -> bool:
    if "windowsOptions" in (spec.get("securityContext") or ()):
        return True
    for field in CONTAINER_LISTS:
        for container in spec.get(field) or ():
            if "windowsOptions" in (container.get("securityContext") or ()):
                return True
    return False


def _validate_hostname_override(spec: api.PodSpec, path: str) -> list[Cause]:
    name = spec["hostnameOverride"]
    causes = [
        forbidden(path, f"may not be specified when {field} is true")
        for field in _HOSTNAME_CONFLICTS
        if spec.get(field)
    ]
    if len(name) > _MAX_HOSTNAME:
        causes.append(too_long(path, _MAX_HOSTNAME))
    return causes + dns_subdomain(name, path)


def validate_pod_template(template: api.PodTemplateSpec, path: str) -> Causes:
    """Validates the template from which a workload creates its pods."""
    spec = template.get("spec") or {}
    yield from _validate_metadata(template, path)
    yield from validate_pod_spec(spec, f"{path}.spec")
    if annotations := (template.get("metadata") or {}).get("annotations"):
        yield from validate_profiles_match(annotations, spec, f"{path}.spec")
    if spec.get("ephemeralContainers"):
        why = "ephemeral containers not allowed in pod template"
        yield forbidden(f"{path}.spec.ephemeralContainers", why)


def _validate_metadata(template: api.PodTemplateSpec, path: str) -> list[Cause]:
    metadata = template.get("metadata") or {}
    causes = validate_labels(metadata.get("labels") or {}, f"{path}.labels")
    annotations, where = metadata.get("annotations") or {}, f"{path}.annotations"
    causes += validate_annotations(annotations, where)
    return [*causes, *validate_pod_annotations(annotations, template.get("spec") or {}, where)]


def validate_long_running_template(template: api.PodTemplateSpec, kind: str) -> Causes:
    """Validates the spec.template of a workload whose pods run until they are deleted.

    Such pods are always restarted, and have no deadline. `kind` is the workload's kind, for messages.
    """
    spec, path = template.get("spec") or {}, "spec.template"
    yield from validate_pod_template(template, path)
    policy = spec.get("restartPolicy", "")
    yield from choice(policy, f"{path}.spec.restartPolicy", ("Always",), nullable=True)
    if spec.get("activeDeadlineSeconds") is not None:
        why = f"activeDeadlineSeconds in {kind} is not Supported"
        yield forbidden(f"{path}.spec.activeDeadlineSeconds", why)


def _validate_dns_config(spec: api.PodSpec, path: str) -> Causes:
    config = spec.get("dnsConfig")
    if spec.get("dnsPolicy") == "None":
        if config is None:
            yield missing(path, "must provide `dnsConfig` when `dnsPolicy` is None")
            return
        if not config.get("nameservers"):
            why = "must provide at least one DNS nameserver when `dnsPolicy` is None"
            yield missing(f"{path}.nameservers", why)
            return
    config = config or {}
    servers, searches = config.get("nameservers") or (), config.get("searches") or ()
    if len(servers) > _MAX_NAMESERVERS:
        why = f"must not have more than {_MAX_NAMESERVERS} nameservers"
        yield invalid(f"{path}.nameservers", servers, why)
    for index, server in enumerate(servers):
        yield from ip(server, f"{path}.nameservers[{index}]")
    if len(searches) > _MAX_SEARCHES:
        yield invalid(f"{path}.searches", searches, f"must not have more than {_MAX_SEARCHES} search paths")
    if sum(map(len, searches)) + max(len(searches) - 1, 0) > _MAX_SEARCH_CHARS:
        why = f"must not have more than {_MAX_SEARCH_CHARS} characters (including spaces) in the search list"
        yield invalid(f"{path}.searches", searches, why)
    for index, search in enumerate(searches):
        if search != ".":
            yield from check_all(search.removesuffix("."), f"{path}.searches[{index}]", check_dns_search)
    for index, option in enumerate(config.get("options") or ()):
        if not option.get("name"):
            yield missing(f"{path}.options[{index}]", "must not be empty")


def _validate_gates(gates: list[api.PodSchedulingGate], path: str) -> Causes:
    names: set[str] = set()
    for index, gate in enumerate(gates):
        name = gate.get("name", "")
        yield from label_name(name, f"{path}[{index}]")
        yield from unique(name, f"{path}[{index}]", names)


def _validate_host_aliases(aliases: list[api.HostAlias], path: str) -> Causes:
    for index, alias in enumerate(aliases):
        yield from ip(alias.get("ip", ""), f"{path}[{index}].ip")
        for position, name in enumerate(alias.get("hostnames") or ()):
            yield from dns_subdomain(name, f"{path}[{index}].hostnames[{position}]")


def _validate_resource_claims(claims: list[api.PodResourceClaim], path: str) -> Causes:
    names: set[str] = set()
    for index, claim in enumerate(claims):
        where, name = f"{path}[{index}]", claim.get("name", "")
        if not name:
            yield missing(f"{where}.name")
        else:
            yield from unique(name, f"{where}.name", names) or dns_label(name, f"{where}.name")
        given = [field for field in _CLAIM_SOURCES if claim.get(field) is not None]
        shown = as_go_struct(claim, name="", resourceClaimName=None, resourceClaimTemplateName=None)
        if len(given) > 1:
            why = "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified"
            yield invalid(where, shown, why)
        elif not given:
            why = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"
            yield invalid(where, shown, why)
        for field in _CLAIM_SOURCES:
            if field in given:
                yield from dns_subdomain(claim[field], f"{where}.{field}")


# Warnings -------------------------------------------------------------------------------------------------------------

_DEPRECATED_ANNOTATIONS = {
    "scheduler.alpha.kubernetes.io/critical-pod": 'non-functional in v1.16+; use the "priorityClassName" field instead',
    "security.alpha.kubernetes.io/sysctls": 'non-functional in v1.11+; use the "sysctls" field instead',
    "security.alpha.kubernetes.io/unsafe-sysctls": 'non-functional in v1.11+; use the "sysctls" field instead',
}


def is_spec_new_or_changed(obj: api.PartialObjectMetadata, old: api.PartialObjectMetadata | None) -> bool:
    """Returns whether a write created the object or changed its spec. Only such writes need warnings."""
    return old is None or obj["metadata"].get("generation") != old["metadata"].get("generation")


def warnings_for_name(obj: api.PartialObjectMetadata, old: api.PartialObjectMetadata | None, used_in: str) -> list[str]:
    """Warns about a new object whose name is not a DNS label. `used_in` says where the name is used, for the message."""
    name = obj["metadata"].get("name", "")
    if old is not None or ("." not in name and len(name) <= MAX_LABEL):  # the name is already a valid DNS subdomain
        return []
    message = f"this is used in {used_in}, which can result in surprising behavior; a DNS label is recommended"
    return [f"metadata.name: {message}: [{' '.join(check_dns1123_label(name))}]"]


def warnings_for_pod_template(template: api.PodTemplateSpec, path: str) -> list[str]:
    """Returns the warnings for a pod template at `path`, such as "spec.template"; "" for a pod itself."""
    spec, annotations = template.get("spec") or {}, (template.get("metadata") or {}).get("annotations") or {}
    inner = f"{path}.spec" if path else "spec"
    where = f"{path}.metadata.annotations" if path else "metadata.annotations"
    warnings = warnings_for_node_selection(spec, inner)
    if annotations:
        warnings += [
            f"{where}[{key}]: {message}" for key, message in _DEPRECATED_ANNOTATIONS.items() if key in annotations
        ]
    if spec.get("volumes"):
        warnings += warnings_for_volumes(spec["volumes"], f"{inner}.volumes")
    if spec.get("hostAliases"):
        warnings += _warnings_for_duplicates(spec["hostAliases"], "ip", f"{inner}.hostAliases")
    if spec.get("imagePullSecrets"):
        warnings += _warnings_for_duplicates(spec["imagePullSecrets"], "name", f"{inner}.imagePullSecrets")
        for index, secret in enumerate(spec["imagePullSecrets"]):
            if not secret.get("name"):
                warnings.append(f'{inner}.imagePullSecrets[{index}].name: invalid empty name ""')
    if spec.get("overhead"):
        warnings += warnings_for_fractions(spec["overhead"], f"{inner}.overhead", "memory", "ephemeral-storage")
    if annotations:
        warnings += warnings_for_profiles(spec, annotations, where, is_template=bool(path))
    warnings += warnings_for_containers(spec, inner)
    if spec.get("terminationGracePeriodSeconds", 0) < 0:
        message = "must be >= 0; negative values are invalid and will be treated as 1"
        warnings.append(f"{inner}.terminationGracePeriodSeconds: {message}")
    if spec.get("affinity"):
        warnings += warnings_for_pod_affinity(spec["affinity"], f"{inner}.affinity")
    for index, server in enumerate((spec.get("dnsConfig") or {}).get("nameservers") or ()):
        warnings += warnings_for_ip(server, f"{inner}.dnsConfig.nameservers[{index}]")
    for index, alias in enumerate(spec.get("hostAliases") or ()):
        warnings += warnings_for_ip(alias.get("ip", ""), f"{inner}.hostAliases[{index}].ip")
    return warnings


def _warnings_for_duplicates(items: Sequence[AnyObject], key: str, path: str) -> list[str]:
    warnings, seen = [], set()
    for index, item in enumerate(items):
        value = item.get(key, "")
        if value in seen:
            warnings.append(f'{path}[{index}].{key}: duplicate {key} "{value}"')
        seen.add(value)
    return warnings
