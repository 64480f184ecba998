"""The sysctls that cannot affect other pods. The kubelet and the Pod Security Standards allow only these by default.

Upstream: pkg/kubelet/sysctl/safe_sysctls.go, and policy/check_sysctls.go in k8s.io/pod-security-admission.
"""

from __future__ import annotations

_SAFE_SINCE = {
    "kernel.shm_rmid_forced": 0,
    **dict.fromkeys(("net.ipv4.ip_local_port_range", "net.ipv4.tcp_syncookies", "net.ipv4.ping_group_range"), 0),
    "net.ipv4.ip_unprivileged_port_start": 0,
    "net.ipv4.ip_local_reserved_ports": 27,
    **dict.fromkeys(("net.ipv4.tcp_keepalive_time", "net.ipv4.tcp_fin_timeout"), 29),
    **dict.fromkeys(("net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes"), 29),
    **dict.fromkeys(("net.ipv4.tcp_rmem", "net.ipv4.tcp_wmem"), 32),
    **dict.fromkeys(("net.ipv4.tcp_slow_start_after_idle", "net.ipv4.tcp_notsent_lowat"), 37),
}
"""The first minor version of Kubernetes that allows each sysctl."""


def is_safe_sysctl(name: str, minor_version: int) -> bool:
    """Returns whether a sysctl such as "net.ipv4.tcp_rmem" is safe in a minor version of Kubernetes, such as 34."""
    return name in _SAFE_SINCE and _SAFE_SINCE[name] <= minor_version
