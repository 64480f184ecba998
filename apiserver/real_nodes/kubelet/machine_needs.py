"""Finds what a pod expects of a machine, and does not get from these nodes. Pure functions.

Such a pod may become Ready all the same: a node exporter that reads an empty /proc only serves fewer metrics.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from apiserver.nodes.reports.assumptions import Assumption, Outcome, build_assumption
from apiserver.objects import api
from apiserver.objects.semantics.port_conflicts import have_conflict, host_ports

MACHINE_PATHS = tuple(map(PurePosixPath, ("/proc", "/sys", "/var/log/pods", "/var/log/containers")))
"""The directories that the kernel and the kubelet fill on a machine."""


def list_unmet_needs(
    pod: api.Pod, others: Sequence[api.Pod], extra_mounts: Sequence[PurePosixPath]
) -> Iterator[Assumption]:
    """Yields an assumption for each hostPath and each port of the pod that does not behave as on a machine.

    Args:
        pod: A pod that its node has admitted.
        others: The active pods of all nodes in the same network namespace.
        extra_mounts: The paths of the node at which it has files of the host.
    """
    spec = pod["spec"]
    for container in (*(spec.get("initContainers") or ()), *spec["containers"]):
        for detail in (*_check_mounts(spec, container, extra_mounts), *_check_ports(spec, container, others)):
            yield build_assumption(pod, container, Outcome.NEEDS_NO_MACHINE)._replace(detail=detail)


def _check_mounts(spec: api.PodSpec, container: api.Container, extra_mounts: Sequence[PurePosixPath]) -> Iterator[str]:
    sources = {volume["name"]: volume.get("hostPath") for volume in spec.get("volumes") or ()}
    for mount in container.get("volumeMounts") or ():
        source = sources.get(mount["name"])
        if source is None:
            continue
        written = f"{source['path']}/{mount.get('subPath') or ''}"
        path = PurePosixPath(posixpath.normpath("/" + written.lstrip("/")))
        missing = []
        for machine_path in MACHINE_PATHS:
            if path.is_relative_to(machine_path):
                needed = path
            elif machine_path.is_relative_to(path):
                needed = machine_path
            else:
                continue
            if not any(needed.is_relative_to(extra_mount) for extra_mount in extra_mounts):
                missing.append(str(machine_path))
        if missing:
            yield f"it mounts the hostPath {path}, but the node has nothing in {', '.join(missing)}"


def _check_ports(spec: api.PodSpec, container: api.Container, others: Sequence[api.Pod]) -> Iterator[str]:
    # With hostNetwork, the API server has made a hostPort of each containerPort.
    for port in host_ports({"containers": [container]}):
        for other in others:
            # Two plain hostPorts do not collide, because each is opened only at the address of its own node.
            can_collide = spec.get("hostNetwork") or other["spec"].get("hostNetwork")
            is_elsewhere = other["spec"]["nodeName"] != spec["nodeName"]
            if can_collide and is_elsewhere and have_conflict([port], host_ports(other["spec"])):
                _, protocol, number = port
                yield f"a pod on another node also uses port {number}/{protocol}, and all nodes share one hostNetwork"
                break
