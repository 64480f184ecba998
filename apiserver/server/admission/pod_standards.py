"""Checks pods against the Pod Security Standards "baseline" and "restricted" of Kubernetes 1.37.

A namespace may select the standards of an older version. In this module, a version is the minor version of Kubernetes 1.
Upstream: pod-security-admission/policy.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from apiserver.objects.meta import Object

PRIVILEGED, BASELINE, RESTRICTED = LEVELS = ("privileged", "baseline", "restricted")
LATEST = 1000

_PROFILES = ("RuntimeDefault", "Localhost")
_APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
_CAPABILITIES = frozenset(
    (
        "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "SETFCAP", "SETGID",
        "SETPCAP", "SETUID", "SYS_CHROOT",
    )
)  # fmt: skip
_SYSCTLS = {  # name: the first version that allows it
    "kernel.shm_rmid_forced": 0,
    **dict.fromkeys(("net.ipv4.ip_local_port_range", "net.ipv4.tcp_syncookies", "net.ipv4.ping_group_range"), 0),
    "net.ipv4.ip_unprivileged_port_start": 0,
    "net.ipv4.ip_local_reserved_ports": 27,
    **dict.fromkeys(("net.ipv4.tcp_keepalive_time", "net.ipv4.tcp_fin_timeout"), 29),
    **dict.fromkeys(("net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes"), 29),
    **dict.fromkeys(("net.ipv4.tcp_rmem", "net.ipv4.tcp_wmem"), 32),
    **dict.fromkeys(("net.ipv4.tcp_slow_start_after_idle", "net.ipv4.tcp_notsent_lowat"), 37),
}
_VOLUMES = frozenset(
    (
        "configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "image", "persistentVolumeClaim", "projected", "secret",
    )
)  # fmt: skip


class PodViolation(NamedTuple):
    """Why a pod violates a standard. reason: such as "host namespaces"; detail: such as "hostNetwork=true"."""

    reason: str
    detail: str


class Pod(NamedTuple):
    """A pod or a pod template. version: of the standards."""

    metadata: Object
    spec: Object
    version: int

    def containers(self) -> Iterator[Object]:
        for field in ("initContainers", "containers", "ephemeralContainers"):
            yield from self.spec.get(field) or ()

    def setters(self, field: str) -> Iterator[tuple[str, Any]]:
        """(container name, value) for each container that sets securityContext.`field`; the name is "" for the pod itself."""
        for name, part in (("", self.spec), *((each["name"], each) for each in self.containers())):
            value = (part.get("securityContext") or {}).get(field)
            if value is not None:
                yield name, value


def quoted(texts: Iterable[str]) -> str:
    return ", ".join(f'"{text}"' for text in texts)


def _named(word: str, names: list[str]) -> str:
    """Formats names for a message: `container "a"` or `containers "a", "b"`."""
    return f"{word}{'s' if len(names) > 1 else ''} {quoted(names)}"


def _who(names: list[str]) -> str:
    """`pod and container "a"`. names: of containers; "" is the pod itself."""
    containers = [name for name in names if name]
    return " and ".join([*(["pod"] if "" in names else []), *([_named("container", containers)] if containers else [])])


# Baseline -------------------------------------------------------------------------------------------------------------


def _app_armor(pod: Pod) -> PodViolation | None:
    bad = [
        (name, profile["type"]) for name, profile in pod.setters("appArmorProfile") if profile["type"] not in _PROFILES
    ]
    values = sorted({value for _, value in bad})
    who = [_who([name for name, _ in bad])] if bad else []
    notes = [
        f'{key}="{value}"'
        for key, value in sorted((pod.metadata.get("annotations") or {}).items())
        if key.startswith(_APP_ARMOR) and value not in ("", "runtime/default") and not value.startswith("localhost/")
    ]
    if notes:
        who.append("annotation" if len(notes) == 1 else "annotations")
    values += notes
    reason = f"forbidden AppArmor profile{'s' if len(values) > 1 else ''}"
    return (
        PodViolation(reason, f"{' and '.join(who)} must not set AppArmor profile type to {quoted(values)}")
        if who
        else None
    )


def _added_capabilities(pod: Pod, allowed: frozenset[str]) -> str:
    """Which containers add capabilities that are not allowed; "" if none."""
    added = [(name, (value.get("add") or ())) for name, value in pod.setters("capabilities")]
    bad = [name for name, names in added if not allowed.issuperset(names)]
    forbidden = sorted({each for _, names in added for each in names} - allowed)
    return (
        f"{_named('container', bad)} must not include {quoted(forbidden)} in securityContext.capabilities.add"
        if bad
        else ""
    )


def _default_capabilities(pod: Pod) -> PodViolation | None:
    detail = _added_capabilities(pod, _CAPABILITIES)
    return PodViolation("non-default capabilities", detail) if detail else None


def _host_namespaces(pod: Pod) -> PodViolation | None:
    shared = [f"{field}=true" for field in ("hostNetwork", "hostPID", "hostIPC") if pod.spec.get(field)]
    return PodViolation("host namespaces", ", ".join(shared)) if shared else None


def _host_paths(pod: Pod) -> PodViolation | None:
    names = [volume["name"] for volume in pod.spec.get("volumes") or () if volume.get("hostPath") is not None]
    return PodViolation("hostPath volumes", _named("volume", names)) if names else None


def _uses(what: str, found: dict[str, set[str]], show: Callable[[Iterable[str]], str]) -> str:
    """`uses hostPort 80`. found: the values of each container or volume."""
    used = sorted(set().union(*found.values()))
    return f"{'use' if len(found) > 1 else 'uses'} {what}{'s' if len(used) > 1 else ''} {show(used)}"


def _host_ports(pod: Pod) -> PodViolation | None:
    ports = {
        each["name"]: {str(port["hostPort"]) for port in each.get("ports") or () if port.get("hostPort")}
        for each in pod.containers()
    }
    bad = {name: used for name, used in ports.items() if used}
    return (
        PodViolation("hostPort", f"{_named('container', list(bad))} {_uses('hostPort', bad, ', '.join)}")
        if bad
        else None
    )


def _probed_hosts(pod: Pod) -> PodViolation | None:
    bad: dict[str, set[str]] = {}
    for container in pod.containers():
        handlers = [container.get(probe) or {} for probe in ("livenessProbe", "readinessProbe", "startupProbe")]
        handlers += [(container.get("lifecycle") or {}).get(moment) or {} for moment in ("postStart", "preStop")]
        hosts = {(each.get(way) or {}).get("host") or "" for each in handlers for way in ("httpGet", "tcpSocket")}
        if hosts - {"", "127.0.0.1", "::1"}:
            bad[container["name"]] = hosts - {"", "127.0.0.1", "::1"}
    if not bad:
        return None
    forbidden = sorted(set().union(*bad.values()))
    what = "hostProbesOrHostLifecycles" if len(forbidden) > 1 else "hostProbeOrHostLifecycle"
    verb = "use" if len(bad) > 1 else "uses"
    return PodViolation(
        "hostProbesOrHostLifecycle", f"{_named('container', list(bad))} {verb} {what} {quoted(forbidden)}"
    )


def _privileged(pod: Pod) -> PodViolation | None:
    names = [name for name, value in pod.setters("privileged") if value]
    return PodViolation("privileged", f"{_who(names)} must not set securityContext.privileged=true") if names else None


def _proc_mount(pod: Pod) -> PodViolation | None:
    bad = {name: value for name, value in pod.setters("procMount") if value != "Default"}
    detail = f"{_who(list(bad))} must not set securityContext.procMount to {quoted(sorted(set(bad.values())))}"
    return PodViolation("procMount", detail) if bad else None


def _proc_mount_of_host_users(pod: Pod) -> PodViolation | None:
    return None if _has_own_users(pod) else _proc_mount(pod)


def _has_own_users(pod: Pod) -> bool:
    """Whether the pod has its own user namespace, so that its root is not the node's root. Considered since version 1.35."""
    return pod.version >= 35 and pod.spec.get("hostUsers") is False


def _selinux(pod: Pod) -> PodViolation | None:
    allowed = (
        "",
        "container_t",
        "container_init_t",
        "container_kvm_t",
        *(["container_engine_t"] if pod.version >= 31 else []),
    )
    found = list(pod.setters("seLinuxOptions"))
    types = sorted({value.get("type", "") for _, value in found} - set(allowed))
    wrong = [f"type{'s' if len(types) > 1 else ''} {quoted(types)}"] if types else []
    wrong += [f"{field} may not be set" for field in ("user", "role") if any(value.get(field) for _, value in found)]
    names = [name for name, each in found if each.get("type", "") in types or each.get("user") or each.get("role")]
    detail = f"{_who(names)} set forbidden securityContext.seLinuxOptions: {'; '.join(wrong)}"
    return PodViolation("seLinuxOptions", detail) if wrong else None


def _seccomp(pod: Pod) -> PodViolation | None:
    bad = {name: value["type"] for name, value in pod.setters("seccompProfile") if value["type"] not in _PROFILES}
    detail = (
        f"{_who(list(bad))} must not set securityContext.seccompProfile.type to {quoted(sorted(set(bad.values())))}"
    )
    return PodViolation("seccompProfile", detail) if bad else None


def _sysctls(pod: Pod) -> PodViolation | None:
    names = [each["name"] for each in (pod.spec.get("securityContext") or {}).get("sysctls") or ()]
    bad = [name for name in names if _SYSCTLS.get(name, LATEST + 1) > pod.version]
    return PodViolation("forbidden sysctls", ", ".join(bad)) if bad else None


def _windows_host_process(pod: Pod) -> PodViolation | None:
    names = [name for name, value in pod.setters("windowsOptions") if value.get("hostProcess")]
    detail = f"{_who(names)} must not set securityContext.windowsOptions.hostProcess=true"
    return PodViolation("hostProcess", detail) if names else None


# Restricted -----------------------------------------------------------------------------------------------------------


def _is_windows(pod: Pod) -> bool:
    return pod.version >= 25 and (pod.spec.get("os") or {}).get("name") == "windows"


def _escalation(pod: Pod) -> PodViolation | None:
    good = {name for name, value in pod.setters("allowPrivilegeEscalation") if value is False}
    bad = [each["name"] for each in pod.containers() if each["name"] not in good]
    if not bad or _is_windows(pod):
        return None
    detail = f"{_named('container', bad)} must set securityContext.allowPrivilegeEscalation=false"
    return PodViolation("allowPrivilegeEscalation != false", detail)


def _few_capabilities(pod: Pod) -> PodViolation | None:
    good = {name for name, value in pod.setters("capabilities") if "ALL" in (value.get("drop") or ())}
    bad = [each["name"] for each in pod.containers() if each["name"] not in good]
    details = [f'{_named("container", bad)} must set securityContext.capabilities.drop=["ALL"]'] if bad else []
    details += filter(None, [_added_capabilities(pod, frozenset(("NET_BIND_SERVICE",)))])
    return PodViolation("unrestricted capabilities", "; ".join(details)) if details and not _is_windows(pod) else None


def _volume_types(pod: Pod) -> PodViolation | None:
    bad = {volume["name"]: volume.keys() - _VOLUMES - {"name"} for volume in pod.spec.get("volumes") or ()}
    bad = {name: kinds for name, kinds in bad.items() if kinds}
    detail = f"{_named('volume', list(bad))} {_uses('restricted volume type', bad, quoted)}" if bad else ""
    return PodViolation("restricted volume types", detail) if bad else None


def _unset(pod: Pod, field: str) -> list[str]:
    """The containers without a value of the field, if the pod itself has none either."""
    said = {name for name, _ in pod.setters(field)}
    return [] if "" in said else [each["name"] for each in pod.containers() if each["name"] not in said]


def _not_root(pod: Pod) -> PodViolation | None:
    reason = "runAsNonRoot != true"
    bad = [name for name, value in pod.setters("runAsNonRoot") if value is False]
    if _has_own_users(pod):
        return None
    if bad:
        return PodViolation(reason, f"{_who(bad)} must not set securityContext.runAsNonRoot=false")
    unset = _unset(pod, "runAsNonRoot")
    detail = f"pod or {_named('container', unset)} must set securityContext.runAsNonRoot=true"
    return PodViolation(reason, detail) if unset else None


def _user_zero(pod: Pod) -> PodViolation | None:
    names = [name for name, value in pod.setters("runAsUser") if value == 0]
    return (
        PodViolation("runAsUser=0", f"{_who(names)} must not set runAsUser=0")
        if names and not _has_own_users(pod)
        else None
    )


def _seccomp_is_set(pod: Pod) -> PodViolation | None:
    if _is_windows(pod):
        return None
    unset = _unset(pod, "seccompProfile")
    wanted = 'securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost"'
    detail = f"pod or {_named('container', unset)} must set {wanted}"
    return _seccomp(pod) or (PodViolation("seccompProfile", detail) if unset else None)


class Check(NamedTuple):
    """One rule of a standard. since: the first version that has it. is_replaced: "restricted" has a stricter rule instead."""

    find: Callable[[Pod], PodViolation | None]
    since: int = 0
    is_replaced: bool = False


_OF_BASELINE = (
    Check(_app_armor),
    Check(_default_capabilities, is_replaced=True),
    Check(_host_namespaces),
    Check(_host_paths, is_replaced=True),
    Check(_host_ports),
    Check(_probed_hosts, 34),
    Check(_privileged),
    Check(_proc_mount_of_host_users, is_replaced=True),
    Check(_selinux),
    Check(_seccomp, is_replaced=True),
    Check(_sysctls),
    Check(_windows_host_process),
)
_OF_RESTRICTED = (
    Check(_escalation, 8),
    Check(_few_capabilities, 22),
    Check(_proc_mount),
    Check(_volume_types),
    Check(_not_root),
    Check(_user_zero, 23),
    Check(_seccomp_is_set, 19),
)


def violations(level: str, pod: Pod) -> list[PodViolation]:
    """The violations of a level, in Kubernetes' order."""
    if level == PRIVILEGED:
        return []
    checks: tuple[Check, ...] = _OF_BASELINE
    if level == RESTRICTED:
        checks = (*(check for check in _OF_BASELINE if not check.is_replaced), *_OF_RESTRICTED)
    found = (check.find(pod) for check in checks if pod.version >= check.since)
    return [each for each in found if each is not None]
