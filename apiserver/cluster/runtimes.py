"""The ways in which the pods of a cluster can run."""

from collections.abc import Iterable
from pathlib import Path
from typing import TypeVar, get_args

from apiserver.config import AccessConfig, Cloud, Runtime
from apiserver.nodes.runtimes import can_protect_files, missing_packages

T = TypeVar("T")

CLOUDS = get_args(Cloud)
RUNTIMES = get_args(Runtime)
"""Internally, a runtime is named by one of these, or by "cri:PATH" for a container runtime that listens on this unix socket."""


def name_runtime(runtime: Runtime, socket: str | Path | None) -> str:
    """The internal name of a runtime, see `RUNTIMES`. Raises ValueError for a socket without the runtime cri."""
    if socket is None:
        return runtime
    if runtime != "cri":
        raise ValueError(f"runtime_socket is for the runtime cri, not for {runtime}")
    return f"cri:{Path(socket).absolute()}"


def check_runtime(name: str) -> str:
    """Raises ValueError for an unknown one, and for one that this machine cannot run."""
    kind, _, socket = name.partition(":")
    if kind not in RUNTIMES or (socket and kind != "cri"):
        raise ValueError(f"runtime is {name!r}; it must be one of: {', '.join(RUNTIMES)}")
    if socket and not Path(socket).is_socket():
        raise ValueError(f"no container runtime listens at {socket}: there is no such socket")
    if name == "process" and not can_protect_files():
        raise ValueError(
            "with the runtime process, pods could change your files on this machine: it rejects namespaces, and has no Landlock, "
            "which Linux 6.2 and newer have"
        )
    if name == "cri" and (missing := missing_packages("cri")):
        from apiserver.nodes.runtimes.cri import find_engine  # here, because few clusters have this runtime

        hint = "" if find_engine() else "; to build images, also buildah"
        raise ValueError(
            f"the runtime cri needs programs that are not installed: apt-get install {' '.join(missing)}{hint}"
        )
    return name


def choose_parts(controllers: Iterable[T], nodes: int, runtime: str, access: AccessConfig) -> tuple[T | str, ...]:
    """The controllers for a cluster with these nodes: simulated ones have no volumes of their own, and machines need more."""
    from apiserver.controllers import FOR_MACHINES, SIMULATED_VOLUMES  # here, because the nodes' own process has none

    chosen: tuple[T | str, ...] = tuple(controllers)
    if "*" in chosen and nodes and runtime == "simulated":
        chosen = *chosen, SIMULATED_VOLUMES
    if "*" in chosen and "Node" in access.authorization_modes:
        chosen = *chosen, *FOR_MACHINES
    return chosen


def check_cloud(name: str, nodes: int, runtime: str) -> bool:
    """Whether the cluster has a simulated cloud, which belongs to simulated nodes. Raises ValueError for an unknown one."""
    if name not in CLOUDS:
        raise ValueError(f"cloud is {name!r}; it must be one of: {', '.join(CLOUDS)}")
    return name == "simulated" and nodes > 0 and runtime == "simulated"


def protect(access: AccessConfig, runtime: str) -> AccessConfig:
    """Access control for a cluster with this runtime.

    Pods that are programs have the rights of the user who started the cluster, so nobody else may create them: an open API
    server gets TLS and roles, unless `is_exposed` allows everybody everything.
    """
    if runtime == "simulated" or access.is_exposed or not access.is_open:
        return access
    return access._replace(tls=True, authorization_modes=("RBAC",))
