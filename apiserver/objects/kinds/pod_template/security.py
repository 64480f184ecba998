"""Validates the security contexts of pods and containers, and the deprecated seccomp and AppArmor annotations.

Upstream: pkg/apis/core/validation, pkg/api/pod/warnings.go.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from apiserver.errors import Cause, Causes
from apiserver.features import current_features, is_enabled
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import ID_RANGE, MAX_INT32, as_go_struct, choice, descending_path
from apiserver.objects.kinds.pod_template.windows import validate_windows_options
from apiserver.objects.meta import Object, duplicate, forbidden, invalid, missing, shown, too_long

_PROFILES = enum("v1.SeccompProfileType")
_SYSCTL = re.compile(r"[a-z0-9]([-_a-z0-9]*[a-z0-9])?([./][a-z0-9]([-_a-z0-9]*[a-z0-9])?)*")
_MAX_SYSCTL = 253
_MAX_PATH = 4095
_SYSCTL_MESSAGE = (
    "must have at most 253 characters and match regex "
    "^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
)


def _validate_ids(context: Object, path: str, *fields: str) -> list[Cause]:
    return [
        invalid(f"{path}.{field}", context[field], ID_RANGE)
        for field in fields
        if context.get(field) is not None and not 0 <= context[field] <= MAX_INT32
    ]


def _validate_seccomp(profile: Object, path: str) -> Causes:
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


def _validate_app_armor(profile: Object, path: str) -> list[Cause]:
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


def _validate_common_fields(context: Object, path: str) -> list[Cause]:
    """Validates the fields that pod and container security contexts share."""
    options, profile = context.get("windowsOptions"), context.get("appArmorProfile")
    causes = [] if options is None else validate_windows_options(options, f"{path}.windowsOptions")
    return causes if profile is None else causes + _validate_app_armor(profile, f"{path}.appArmorProfile")


def validate_container_context(context: Object, path: str, host_users: bool) -> Causes:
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


def validate_pod_context(context: Object, spec: Object, path: str) -> Causes:
    yield from _validate_ids(context, path, "fsGroup", "runAsUser", "runAsGroup")
    for index, group in enumerate(context.get("supplementalGroups") or ()):
        if not 0 <= group <= MAX_INT32:
            yield invalid(f"{path}.supplementalGroups[{index}]", group, ID_RANGE)
    if spec.get("shareProcessNamespace") and spec.get("hostPID"):
        why = "ShareProcessNamespace and HostPID cannot both be enabled"
        yield invalid(f"{path}.shareProcessNamespace", True, why)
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


def _validate_sysctls(given: list[Object], path: str, spec: Object) -> Causes:
    names: set[str] = set()
    for index, sysctl in enumerate(given):
        where, name = f"{path}[{index}].name", sysctl.get("name", "")
        if not name:
            yield missing(where)
        elif len(name) > _MAX_SYSCTL or not _SYSCTL.fullmatch(name):
            yield invalid(where, name, _SYSCTL_MESSAGE)
        elif name in names:
            yield duplicate(where, name)
        if spec.get("hostNetwork") and name.startswith("net."):
            yield invalid(where, name, "may not be specified when 'hostNetwork' is true")
        if spec.get("hostIPC") and name.startswith(("kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue.")):
            yield invalid(where, name, "may not be specified when 'hostIPC' is true")
        names.add(name)


def host_namespaces(spec: Object, path: str) -> list[Cause]:
    """Rejects the host's namespaces for a pod that has its own user namespace (`hostUsers: false`)."""
    return [
        forbidden(f"{path}.{field}", "when `hostUsers` is false")
        for field in ("hostNetwork", "hostPID", "hostIPC")
        if spec.get(field)
    ]


# Annotations with security profiles: deprecated ---------------------------------------------------------

_SECCOMP_POD = "seccomp.security.alpha.kubernetes.io/pod"
_SECCOMP_CONTAINER = "container.seccomp.security.alpha.kubernetes.io/"
APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
_APP_ARMOR_PROFILES: Mapping[str, Object] = {
    "runtime/default": {"type": "RuntimeDefault"},
    "unconfined": {"type": "Unconfined"},
}
_LOCAL = "localhost/"
_CONTAINER_LISTS = ("initContainers", "containers", "ephemeralContainers")


def validate_profile_annotations(annotations: Object, spec: Object, path: str) -> Causes:
    """Validates the seccomp and AppArmor annotations. `path` is the field path of the annotations."""
    for key, value in annotations.items():
        if key == _SECCOMP_POD or key.startswith(_SECCOMP_CONTAINER):
            if value.startswith(_LOCAL):
                yield from descending_path(value.removeprefix(_LOCAL), f"{path}.{key}")
            elif value not in ("runtime/default", "docker/default", "unconfined"):
                yield invalid(f"{path}.{key}", value, "must be a valid seccomp profile")
        elif key.startswith(APP_ARMOR):
            name = key.removeprefix(APP_ARMOR)
            if not any(
                container.get("name") == name for field in _CONTAINER_LISTS for container in spec.get(field) or ()
            ):
                yield invalid(f"{path}[{key}]", name, "container not found")
            if value and value not in _APP_ARMOR_PROFILES and not value.startswith(_LOCAL):
                yield invalid(f"{path}[{key}]", value, f"invalid AppArmor profile name: {shown(value)}")


def copy_app_armor_annotations(spec: Object, annotations: Object) -> None:
    """Copies a pod's AppArmor profiles from its annotations to the fields, because the kubelet reads only the fields."""
    if (spec.get("os") or {}).get("name") == "windows":
        return
    for container in (*(spec.get("initContainers") or ()), *(spec.get("containers") or ())):
        value = annotations.get(f"{APP_ARMOR}{container.get('name', '')}")
        if not value or "appArmorProfile" in (container.get("securityContext") or {}):
            continue
        profile = _APP_ARMOR_PROFILES.get(value)
        if value.startswith(_LOCAL) and len(value) > len(_LOCAL):
            profile = {"type": "Localhost", "localhostProfile": value[len(_LOCAL) :]}
        if profile is not None:
            container.setdefault("securityContext", {})["appArmorProfile"] = dict(profile)


def warnings_for_profiles(spec: Object, annotations: Object, path: str, *, is_template: bool) -> list[str]:
    """Returns warnings for deprecated security profile annotations, whose field path is `path`.

    AppArmor annotations of pods still work, so only those of templates get warnings.
    """
    warnings, security = [], spec.get("securityContext") or {}
    seccomp = 'non-functional in v1.27+; use the "seccompProfile" field instead'
    if _SECCOMP_POD in annotations and "seccompProfile" not in security:
        warnings.append(f"{path}[{_SECCOMP_POD}]: {seccomp}")
    for field in _CONTAINER_LISTS:
        for container in spec.get(field) or ():
            own, name = container.get("securityContext") or {}, container.get("name", "")
            if f"{_SECCOMP_CONTAINER}{name}" in annotations and "seccompProfile" not in own:
                warnings.append(f"{path}[{_SECCOMP_CONTAINER}{name}]: {seccomp}")
            has_field = "appArmorProfile" in security or "appArmorProfile" in own
            if is_template and not has_field and f"{APP_ARMOR}{name}" in annotations:
                message = 'deprecated since v1.30; use the "appArmorProfile" field instead'
                warnings.append(f"{path}[{APP_ARMOR}{name}]: {message}")
    return warnings
