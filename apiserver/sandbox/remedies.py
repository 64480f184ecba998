"""Says what to change on a host that does not let this user create namespaces."""

from __future__ import annotations

import os
import sys

_BLOCKING_SYSCTLS = (
    ("user.max_user_namespaces", "0", "15000"),
    ("kernel.unprivileged_userns_clone", "0", "1"),  # Debian's kernels
    ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),  # Ubuntu since 23.10
)
"""Each sysctl with the value that forbids user namespaces, and with one that allows them."""
_CONTAINER_FILES = ("/.dockerenv", "/run/.containerenv", "/var/run/secrets/kubernetes.io")
_IN_CONTAINER = (
    "start the container with `--security-opt seccomp=unconfined --security-opt apparmor=unconfined`, or give its pod a "
    "seccompProfile and an appArmorProfile of the type Unconfined"
)


def find_namespace_remedy() -> str:
    """Returns a sentence with the steps that apply to this host."""
    if sys.platform != "linux":
        return "Run the tests on Linux, for example in a container or in a virtual machine."
    steps = [f"run `sudo sysctl {name}={good}`" for name, bad, good in _BLOCKING_SYSCTLS if _read_sysctl(name) == bad]
    if any(os.access(path, os.F_OK) for path in _CONTAINER_FILES):
        steps = [*(f"{step} on the container's host" for step in steps), _IN_CONTAINER]
    if not steps:
        steps = [f"lift the sandbox, chroot or security policy around this process; for example, {_IN_CONTAINER}"]
    return f"To allow them, {', and '.join(steps)}."


def _read_sysctl(name: str) -> str:
    try:
        with open(f"/proc/sys/{name.replace('.', '/')}") as file:
            return file.read().strip()
    except OSError:
        return ""
