"""Validates the security contexts of pods and containers, and the deprecated seccomp and AppArmor annotations.

Upstream: pkg/apis/core/validation, pkg/api/pod/warnings.go.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from apiserver.errors import Cause, Causes
from apiserver.features import current_features, is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import ID_RANGE, MAX_INT32, as_go_struct, choice, descending_path
from apiserver.objects.kinds.pod_template.container_lists import containers_of
from apiserver.objects.kinds.pod_template.windows import validate_windows_options
from apiserver.objects.meta import AnyObject, duplicate, forbidden, invalid, missing, shown, too_long

_PROFILES = enum("v1.SeccompProfileType")
_SYSCTL = re.compile(r"[a-z0-9]([-_a-z0-9]*[a-z0-9])?([./][a-z0-9]([-_a-z0-9]*[a-z0-9])?)*")
_IPC_SYSCTLS = frozenset(
    f"kernel.{name}"
    for name in ("sem", "shm", "shmall", "shmmax", "shmmni", "shm_rmid_forced", "msg", "msgmax", "msgmnb", "msgmni")
)
_MAX_SYSCTL = 253
_MAX_PATH = 4095
_SYSCTL_MESSAGE = (
    "must have at most 253 characters and match regex "
    "^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
)


def _validate_ids(context: AnyObject, path: str, *fields: str) -> list[Cause]:
    return [
        invalid(f"{path}.{field}", context[field], ID_RANGE)
        for field in fields
        if context.get(field) is not None and not 0 <= context[field] <= MAX_INT32
    ]


def _validate_seccomp(profile: api.SeccompProfile, path: str) -> Causes:
    kind, local, where = profile.get("type", ""), profile.get("localhostProfile"), f"{path}.localhostProfile"
    yield from choice(kind, f"{path}.type", _PROFILES, "type is required when seccompProfile is set")
    if kind == "Localhost":
        if local is None:
            yield missing(where, "must be set when seccomp type is Localhost")
        else:
            yield from descending_path(local, where)
    elif local is not None:
        value = as_go_struct(profile, type="", localhostProfile=None)
        yield invalid(where, value, "can only be set when seccomp type is Localhost")


def _validate_app_armor(profile: api.AppArmorProfile, path: str) -> list[Cause]:
    kind, local, where = profile.get("type", ""), profile.get("localhostProfile"), f"{path}.localhostProfile"
    causes = choice(kind, f"{path}.type", _PROFILES, "type is required when appArmorProfile is set")
    if kind == "Localhost":
        if local and local != local.strip():
            causes.append(invalid(where, local, "must not be padded with whitespace"))
        elif not local:
            causes.append(missing(where, "must be set when AppArmor type is Localhost"))
        if local and len(local.encode()) > _MAX_PATH:
            causes.append(too_long(where, _MAX_PATH))
    elif local is not None and not causes:
        causes.append(invalid(where, local, "can only be set when AppArmor type is Localhost"))
    return causes


def _validate_common_fields(context: api.SecurityContext | api.PodSecurityContext, path: str) -> list[Cause]:
    """Validates the fields that pod and container security contexts share."""
    options, profile = context.get("windowsOptions"), context.get("appArmorProfile")
    causes = [] if options is None else validate_windows_options(options, f"{path}.windowsOptions")
    return causes if profile is None else causes + _validate_app_armor(profile, f"{path}.appArmorProfile")


def validate_container_context(context: api.SecurityContext, path: str, host_users: bool) -> Causes:
    if context.get("privileged") and not current_features().allows_privileged:
        yield forbidden(f"{path}.privileged", "disallowed by cluster policy")
    yield from _validate_ids(context, path, "runAsUser", "runAsGroup")
    mount = context.get("procMount")
    yield from choice(mount, f"{path}.procMount", enum("v1.ProcMountType"), nullable=True)
    if host_users and mount == "Unmasked":
        yield invalid(f"{path}.procMount", mount, "`hostUsers` must be false to use `Unmasked`")
    if context.get("seccompProfile") is not None:
        yield from _validate_seccomp(context["seccompProfile"], f"{path}.seccompProfile")
    if context.get("allowPrivilegeEscalation") is False:
        if context.get("privileged"):
            why = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"
            yield invalid(path, context, why)
        if "CAP_SYS_ADMIN" in ((context.get("capabilities") or {}).get("add") or ()):
            why = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN"
            yield invalid(path, context, why)
    yield from _validate_common_fields(context, path)


def validate_pod_context(context: api.PodSecurityContext, spec: api.PodSpec, path: str) -> Causes:
    yield from _validate_ids(context, path, "fsGroup", "runAsUser", "runAsGroup")
    for index, group in enumerate(context.get("supplementalGroups") or ()):
        if not 0 <= group <= MAX_INT32:
            yield invalid(f"{path}.supplementalGroups[{index}]", group, ID_RANGE)
    if spec.get("shareProcessNamespace") and spec.get("hostPID"):
        why = "ShareProcessNamespace and HostPID cannot both be enabled"
        holder = path.removesuffix(".securityContext") if is_enabled("SharedProcessErrorAtSpec") else path
        yield invalid(f"{holder}.shareProcessNamespace", True, why)
    if context.get("sysctls"):
        yield from _validate_sysctls(context["sysctls"], f"{path}.sysctls", spec)
    policy = context.get("fsGroupChangePolicy")
    yield from choice(policy, f"{path}.fsGroupChangePolicy", enum("v1.PodFSGroupChangePolicy"), nullable=True)
    if context.get("seccompProfile") is not None:
        yield from _validate_seccomp(context["seccompProfile"], f"{path}.seccompProfile")
    yield from _validate_common_fields(context, path)
    for field, choices in (
        ("supplementalGroupsPolicy", enum("v1.SupplementalGroupsPolicy")),
        ("seLinuxChangePolicy", ("MountOption", "Recursive") if is_enabled("SELinuxMount") else ("Recursive",)),
    ):
        yield from choice(context.get(field), f"{path}.{field}", choices, nullable=True)


def _validate_sysctls(given: list[api.Sysctl], path: str, spec: api.PodSpec) -> Causes:
    names: set[str] = set()
    for index, sysctl in enumerate(given):
        where, name = f"{path}[{index}].name", sysctl.get("name", "")
        if not name:
            yield missing(where)
        elif len(name) > _MAX_SYSCTL or not _SYSCTL.fullmatch(name):
            yield invalid(where, name, _SYSCTL_MESSAGE)
        elif name in names:
            yield duplicate(where, name)
        dotted = name.replace("/", ".")
        if spec.get("hostNetwork") and dotted.startswith("net."):
            yield invalid(where, name, "may not be specified when 'hostNetwork' is true")
        if spec.get("hostIPC") and (dotted in _IPC_SYSCTLS or dotted.startswith("fs.mqueue.")):
            yield invalid(where, name, "may not be specified when 'hostIPC' is true")
        names.add(name)


def host_namespaces(spec: api.PodSpec, path: str) -> list[Cause]:
    """Rejects the host's namespaces and devices for a pod that has its own user namespace (`hostUsers: false`)."""
    spellings = {"hostNetwork": "hostNetwork", "hostPID": "HostPID", "hostIPC": "HostIPC"}  # as in Kubernetes' errors
    paths = [f"{path}.{spelling}" for field, spelling in spellings.items() if spec.get(field)]
    paths += [
        f"{where}.volumeDevices" for container, where in containers_of(spec, path) if container.get("volumeDevices")
    ]
    return [forbidden(where, "when `hostUsers` is false") for where in paths]


# Annotations with security profiles: deprecated ---------------------------------------------------------

_SECCOMP_POD = "seccomp.security.alpha.kubernetes.io/pod"
_SECCOMP_CONTAINER = "container.seccomp.security.alpha.kubernetes.io/"
APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
_PROFILE_NAMES: Mapping[str, api.AppArmorProfile] = {
    "runtime/default": {"type": "RuntimeDefault"},
    "unconfined": {"type": "Unconfined"},
}
_LOCAL = "localhost/"
_APP_ARMOR_DEPRECATED = 'deprecated since v1.30; use the "appArmorProfile" field instead'


def validate_profile_annotations(annotations: dict[str, str], spec: api.PodSpec, path: str) -> Causes:
    """Validates the seccomp and AppArmor annotations. `path` is the field path of the annotations."""
    for key, value in annotations.items():
        if key == _SECCOMP_POD or key.startswith(_SECCOMP_CONTAINER):
            if value.startswith(_LOCAL):
                yield from descending_path(value.removeprefix(_LOCAL), f"{path}.{key}")
            elif value not in ("runtime/default", "docker/default", "unconfined"):
                yield invalid(f"{path}.{key}", value, "must be a valid seccomp profile")
        elif key.startswith(APP_ARMOR):
            name = key.removeprefix(APP_ARMOR)
            if not any(container.get("name") == name for container, _ in containers_of(spec, "")):
                yield invalid(f"{path}[{key}]", name, "container not found")
            if value and value not in _PROFILE_NAMES and not value.startswith(_LOCAL):
                yield invalid(f"{path}[{key}]", value, f"invalid AppArmor profile name: {shown(value)}")


def validate_profiles_match(annotations: dict[str, str], spec: api.PodSpec, path: str) -> Causes:
    """Validates that a profile is the same in an annotation and in its field. `path` is the field path of the spec."""
    shared = spec.get("securityContext") or {}
    if shared.get("seccompProfile") is not None and _SECCOMP_POD in annotations:
        yield from _validate_match(annotations[_SECCOMP_POD], shared["seccompProfile"], path, "seccomp")
    for container, where in containers_of(spec, path):
        own, name = container.get("securityContext") or {}, container.get("name", "")
        if own.get("seccompProfile") is not None and f"{_SECCOMP_CONTAINER}{name}" in annotations:
            yield from _validate_match(
                annotations[f"{_SECCOMP_CONTAINER}{name}"], own["seccompProfile"], where, "seccomp"
            )
        profile = own.get("appArmorProfile") or shared.get("appArmorProfile")
        if profile and f"{APP_ARMOR}{name}" in annotations and not _is_windows(spec):
            yield from _validate_match(annotations[f"{APP_ARMOR}{name}"], profile, where, "appArmor")


def _validate_match(annotation: str, profile: api.SeccompProfile | api.AppArmorProfile, path: str, kind: str) -> Causes:
    where, annotated = f"{path}.securityContext.{kind}Profile", _parse_profile(annotation)
    if kind == "seccomp" and annotation == "docker/default":
        annotated = _PROFILE_NAMES["runtime/default"]
    if profile.get("type") not in _PROFILES:
        return
    if profile["type"] != annotated.get("type"):
        yield forbidden(f"{where}.type", f"{kind.lower()} type in annotation and field must match")
    elif profile["type"] == "Localhost" and profile != annotated:
        yield forbidden(f"{where}.localhostProfile", f"{kind.lower()} profile in annotation and field must match")


def _parse_profile(annotation: str) -> api.AppArmorProfile:
    """Returns the profile that an annotation names, in the form of the field; {} for an unknown name."""
    if annotation.startswith(_LOCAL):
        return {"type": "Localhost", "localhostProfile": annotation.removeprefix(_LOCAL)}
    return _PROFILE_NAMES.get(annotation, {}).copy()


def _is_windows(spec: api.PodSpec) -> bool:
    return (spec.get("os") or {}).get("name") == "windows"


def _only_annotated(spec: api.PodSpec, annotations: dict[str, str]) -> Iterator[tuple[api.Container, str]]:
    """Yields the containers whose AppArmor profile is in an annotation and in no field, each with the key."""
    shared = (spec.get("securityContext") or {}).get("appArmorProfile")
    for container, _ in containers_of(spec, ""):
        key = f"{APP_ARMOR}{container.get('name', '')}"
        has_field = "appArmorProfile" in (container.get("securityContext") or {})
        if key in annotations and not has_field and _parse_profile(annotations[key]) != shared:
            yield container, key


def copy_app_armor_annotations(spec: api.PodSpec, annotations: dict[str, str]) -> None:
    """Copies a pod's AppArmor profiles from its annotations to the fields, because the kubelet reads only the fields."""
    for container, key in () if _is_windows(spec) else _only_annotated(spec, annotations):
        profile = _parse_profile(annotations[key])
        if not _validate_app_armor(profile, ""):
            container.setdefault("securityContext", {})["appArmorProfile"] = profile


def warnings_for_app_armor(pod: api.Pod) -> list[str]:
    """Returns warnings for the AppArmor annotations of a new pod, before they are copied to its fields."""
    annotations = pod["metadata"].get("annotations")
    if not annotations or _is_windows(pod["spec"]):
        return []
    return [
        f"metadata.annotations[{key}]: {_APP_ARMOR_DEPRECATED}" for _, key in _only_annotated(pod["spec"], annotations)
    ]


def warnings_for_profiles(spec: api.PodSpec, annotations: dict[str, str], path: str, *, is_template: bool) -> list[str]:
    """Returns warnings for deprecated security profile annotations, whose field path is `path`.

    For a pod, `warnings_for_app_armor` has those about AppArmor.
    """
    holders: list[tuple[api.PodSpec | api.Container, str]] = [(spec, _SECCOMP_POD)]
    holders += [
        (container, f"{_SECCOMP_CONTAINER}{container.get('name', '')}") for container, _ in containers_of(spec, "")
    ]
    warnings = [
        f'{path}[{key}]: non-functional in v1.27+; use the "seccompProfile" field instead'
        for holder, key in holders
        if key in annotations and "seccompProfile" not in (holder.get("securityContext") or {})
    ]
    if is_template:
        warnings += [f"{path}[{key}]: {_APP_ARMOR_DEPRECATED}" for _, key in _only_annotated(spec, annotations)]
    return warnings
