"""Validates the operating system of a pod (`spec.os`) and the options of Windows containers.

Upstream: pkg/apis/core/validation.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from apiserver.errors import Cause
from apiserver.features import current_features
from apiserver.objects import api
from apiserver.objects.kinds.fields import check_all, choice
from apiserver.objects.kinds.pod_template.container_lists import containers_of
from apiserver.objects.meta import check_dns1123_subdomain, forbidden, invalid

_NOT_FOR_WINDOWS = "cannot be set for a windows pod"
_POD_CONTEXT_FIELDS = (
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "fsGroup",
    "fsGroupChangePolicy",
    "sysctls",
    "runAsUser",
    "runAsGroup",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "seLinuxChangePolicy",
)
_CONTEXT_FIELDS = (
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
)

_MAX_CREDENTIALS_KIB = 64
_MAX_DOMAIN, _MAX_USER = 256, 104
_NETBIOS = re.compile(r'[^\\/:*?"<>|.][^\\/:*?"<>|]{0,14}')
_DNS = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?(?:\.[a-zA-Z0-9](?:[a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?)*")
_FORBIDDEN_IN_USER = re.compile(r'["/\\:;|=,+*?<>@\[\]]')


def _containers(spec: api.PodSpec, path: str) -> Iterator[tuple[api.SecurityContext, str]]:
    """Yields the security context of each container, with its field path."""
    for container, where in containers_of(spec, path):
        yield container.get("securityContext") or {}, f"{where}.securityContext"


def validate_os(spec: api.PodSpec, path: str) -> list[Cause]:
    """Validates `os`, and rejects the fields that do not exist on that system."""
    name, where = spec["os"].get("name", ""), f"{path}.securityContext"
    causes = choice(name, f"{path}.os" if name else f"{path}.os.name", ("linux", "windows"))
    contexts = ((spec.get("securityContext") or {}, where), *_containers(spec, path))
    if name == "linux":
        return [
            forbidden(f"{context_path}.windowsOptions", "windows options cannot be set for a linux pod")
            for context, context_path in contexts
            if context.get("windowsOptions") is not None
        ]
    if name != "windows":
        return causes
    given = [field for field in ("hostPID", "hostIPC") if spec.get(field)]
    given += [field for field in ("hostUsers", "shareProcessNamespace") if spec.get(field) is not None]
    causes += [forbidden(f"{path}.{field}", _NOT_FOR_WINDOWS) for field in given]
    for context, context_path in contexts:
        fields = _POD_CONTEXT_FIELDS if context_path == where else _CONTEXT_FIELDS
        given = [field for field in fields if context.get(field) not in (None, [])]
        causes += [forbidden(f"{context_path}.{field}", _NOT_FOR_WINDOWS) for field in given]
    return causes


def validate_host_process(spec: api.PodSpec, path: str) -> list[Cause]:
    """Validates that either no container or every container is a HostProcess container, which requires hostNetwork."""
    shared = ((spec.get("securityContext") or {}).get("windowsOptions") or {}).get("hostProcess")
    causes: list[Cause] = []
    host_process_flags: list[bool] = []
    for context, context_path in _containers(spec, path):
        own = (context.get("windowsOptions") or {}).get("hostProcess")
        if None not in (shared, own) and own != shared:
            why = f"pod hostProcess value must be identical if both are specified, was {str(shared).lower()}"
            causes.append(invalid(f"{context_path}.windowsOptions.hostProcess", own, why))
        host_process_flags.append(bool(shared if own is None else own))
    if any(host_process_flags):
        if not all(host_process_flags):
            why = "If pod contains any hostProcess containers then all containers must be HostProcess containers"
            causes.append(invalid(path, "", why))
        if not spec.get("hostNetwork"):
            why = "hostNetwork must be true if pod contains any hostProcess containers"
            causes.append(invalid(f"{path}.hostNetwork", False, why))
        if not current_features().allows_privileged:
            causes.append(forbidden(path, "hostProcess containers are disallowed by cluster policy"))
    return causes


def validate_windows_options(options: api.WindowsSecurityContextOptions, path: str) -> list[Cause]:
    """Validates the `windowsOptions` of a security context."""
    name, credentials = options.get("gmsaCredentialSpecName"), options.get("gmsaCredentialSpec")
    user = options.get("runAsUserName")
    causes = [] if name is None else check_all(name, f"{path}.gmsaCredentialSpecName", check_dns1123_subdomain)
    if credentials == "":
        causes.append(invalid(f"{path}.gmsaCredentialSpec", "", "gmsaCredentialSpec cannot be an empty string"))
    elif credentials and len(credentials.encode()) > _MAX_CREDENTIALS_KIB * 1024:
        why = f"gmsaCredentialSpec size must be under {_MAX_CREDENTIALS_KIB} KiB"
        causes.append(invalid(f"{path}.gmsaCredentialSpec", credentials, why))
    return causes if user is None else causes + check_all(user, f"{path}.runAsUserName", _check_user)


def _check_user(name: str) -> list[str]:
    """Returns the errors of a runAsUserName, which is "USER" or "DOMAIN\\USER"."""
    if not name:
        return ["runAsUserName cannot be an empty string"]
    if any(ord(char) < 32 or ord(char) == 127 for char in name):
        return ["runAsUserName cannot contain control characters"]
    if name.count("\\") > 1:
        return ["runAsUserName cannot contain more than one backslash"]
    domain, slash, user = name.rpartition("\\")
    problems = []
    if len(domain) >= _MAX_DOMAIN:
        problems.append(f"runAsUserName's Domain length must be under {_MAX_DOMAIN} characters")
    if slash and not _NETBIOS.fullmatch(domain) and not _DNS.fullmatch(domain):
        problems.append("runAsUserName's Domain doesn't match the NetBios nor the DNS format")
    if not user:
        problems.append("runAsUserName's User cannot be empty")
    elif len(user) > _MAX_USER:
        problems.append(f"runAsUserName's User length must not be longer than {_MAX_USER} characters")
    if user and not user.strip(". "):
        problems.append("runAsUserName's User cannot contain only periods or spaces")
    if _FORBIDDEN_IN_USER.search(user):
        problems.append("runAsUserName's User cannot contain the following characters: \"/\\:;|=,+*?<>@[]")
    return problems
