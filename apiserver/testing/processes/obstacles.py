"""Says beforehand whether a host has what the pod rule `run` needs."""

from __future__ import annotations

from apiserver.sandbox.host_pod import find_host_pod_obstacle, find_host_support
from apiserver.sandbox.pod_link import find_link_obstacle
from apiserver.sandbox.remedies import find_namespace_remedy
from kvcluster.support.configuration.argument_types import checked


@checked
def find_run_obstacle(*, needs_network: bool = True) -> str:
    """Tells why the pod rule `run` does not work on this host. Use it to skip tests on purpose.

    The first call starts a process, and takes a moment.

    Args:
        needs_network: Whether the processes must reach each other. That also needs the kernel's veth devices.

    Returns:
        The reason and its remedy, or "" if the rule works.

    Example:

        from apiserver import find_run_obstacle

        obstacle = find_run_obstacle()
        print(obstacle or "the rule run works here")
    """
    if obstacle := find_host_pod_obstacle():
        need = "the rule run needs user namespaces to give a process the volumes and the ports of its pod"
        return f"{need}: {obstacle}. {find_namespace_remedy()}"
    if needs_network and (obstacle := find_link_obstacle()):
        return f"the processes of the rule run cannot reach each other, because {obstacle}"
    return ""


def describe_fallbacks() -> str:
    """Returns a warning about what a container lacks on this host, although it runs; "" if it lacks nothing."""
    support, clauses = find_host_support(), []
    if not support.has_overlays:
        clauses.append("it has no overlays, so the host's files are read-only, except for /tmp and HOME")
    if not support.has_own_processes:
        clauses.append(
            "it cannot mount /proc, so the host's processes are visible, and postStart and preStop hooks with exec are assumed"
        )
    return f"containers are limited on this host: {'; and '.join(clauses)}." if clauses else ""
