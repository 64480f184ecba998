"""Validates the pod runtime (simulated, process or cri) and its extra mounts, and derives the settings that depend on it."""

import os
import sys
from collections.abc import Iterable
from pathlib import Path, PurePosixPath
from typing import get_args

from apiserver.applications import load_hook
from apiserver.cluster.hooks import CheckHost
from apiserver.config import AccessConfig, Cloud, ExtraMount, Runtime

CLOUDS = get_args(Cloud)
RUNTIMES = get_args(Runtime)
"""An internal runtime name is one of these, or "cri:PATH" for a container runtime that listens on that Unix socket."""


def runtime_name(runtime: Runtime, socket: str | Path | None) -> str:
    """Returns the internal runtime name (see `RUNTIMES`). Raises ValueError for a socket with a non-CRI runtime."""
    if socket is None:
        return runtime
    if runtime != "cri":
        raise ValueError(f"runtime_socket is for the runtime cri, not for {runtime}")
    return f"cri:{Path(socket).absolute()}"


def check_runtime(name: str) -> str:
    """Validates a runtime name and returns it. Raises ValueError if it is unknown, or if the host cannot run it."""
    kind, _, socket = name.partition(":")
    if kind not in RUNTIMES or (socket and kind != "cri"):
        raise ValueError(f"runtime is {name!r}; it must be one of: {', '.join(RUNTIMES)}")
    if kind == "simulated":
        return name
    if sys.platform != "linux":
        raise ValueError(f"the runtime {kind} needs Linux; the default runtime, simulated, does not")
    check_host: CheckHost = load_hook("check_host")
    check_host(name)
    return name


def add_implied_controllers[T](
    controllers: Iterable[T], nodes: int, runtime: str, access: AccessConfig
) -> tuple[T | str, ...]:
    """Adds implied controllers if "*" is selected.

    Simulated nodes imply the controller for simulated volumes. The Node authorizer implies the controllers that
    external nodes need to join.
    """
    from apiserver.controllers import EXTERNAL_NODE_CONTROLLERS, SIMULATED_VOLUMES  # noqa: PLC0415 - node processes run none

    names: tuple[T | str, ...] = tuple(controllers)
    if "*" in names and nodes and runtime == "simulated":
        names = *names, SIMULATED_VOLUMES
    if "*" in names and "Node" in access.authorization_modes:
        names = *names, *EXTERNAL_NODE_CONTROLLERS
    return names


def check_cloud(name: str, runtime: str) -> bool:
    """Whether the simulated cloud provider runs once the cluster has nodes. Raises ValueError for an unknown name."""
    if name not in CLOUDS:
        raise ValueError(f"cloud is {name!r}; it must be one of: {', '.join(CLOUDS)}")
    return name == "simulated" and runtime == "simulated"


def access_control_for(access: AccessConfig, runtime: str) -> AccessConfig:
    """Returns the access control settings for a cluster with this runtime.

    Real pods run with the permissions of the user who started the cluster, so no one else may create them. The API server
    therefore gets TLS, unless `is_exposed` explicitly allows everything.

    Raises ValueError if AlwaysAllow, in a chain that the user has chosen, could apply to those users or to anonymous
    ones. Raises OSError or ValueError for an unusable authorization file.
    """
    if runtime == "simulated" or access.is_exposed:
        return access
    modes: tuple[str, ...] = tuple(access.authorization_modes)
    admits_outsiders = access.has_external_authentication
    if access.authorization_config:
        from apiserver.server.configuration.authorization_config import read_modes  # noqa: PLC0415 - CEL is slow to load

        modes = read_modes(access.authorization_config)
        access = access._replace(tls=True)
        if "AlwaysAllow" in modes:  # unlike in the flag, it does not turn anonymous requests off
            admits_outsiders = admits_outsiders or bool(access.anonymous_auth)
            access = access._replace(anonymous_auth=False)
    elif not modes:
        return access._replace(tls=True, authorization_modes=("RBAC",))
    if admits_outsiders and "AlwaysAllow" in modes:
        raise ValueError(
            "with the authorizer AlwaysAllow, anonymous users or all users of an OIDC issuer could run programs on this "
            "host: replace it by RBAC"
        )
    return access._replace(tls=True)


def build_extra_mount(host_path: str, node_path: str, *, read_only: bool = False, node: str = "") -> ExtraMount:
    """Returns a mount whose host path is resolved now, before a pod can replace a part of it with a symlink.

    Raises:
        ValueError: The host path does not exist, or the node path is not an absolute path below the root directory.
    """
    if not os.path.exists(host_path):
        raise ValueError(f'the host has no file or directory "{host_path}"')
    names = PurePosixPath(node_path).parts[1:]
    if not node_path.startswith("/") or not names or ".." in names:
        raise ValueError(f'the path on the node must be absolute, below "/" and without "..", but is "{node_path}"')
    return ExtraMount(os.path.realpath(host_path), "/" + "/".join(names), read_only, node)


def parse_extra_mounts(arguments: Iterable[str], runtime: str) -> tuple[ExtraMount, ...]:
    """Parses the values of --extra-mount, such as "./src:/src:ro". Without a node path, the node has the host's path.

    Raises:
        ValueError: A value is invalid, two have the same node path, or `runtime` is "simulated".
    """
    mounts: dict[str, ExtraMount] = {}
    for argument in arguments:
        try:
            if runtime == "simulated":
                raise ValueError("simulated nodes have no files; use the runtime process or cri")
            mount = _parse_extra_mount(argument)
            if mount.node_path in mounts:
                raise ValueError(f"{mount.node_path} has another mount")
        except ValueError as error:
            raise ValueError(f'extra mount "{argument}": {error}') from None
        mounts[mount.node_path] = mount
    return tuple(mounts.values())


def _parse_extra_mount(argument: str) -> ExtraMount:
    paths, _, mode = argument.rpartition(":")
    if mode not in ("ro", "rw") or not paths:
        paths, mode = argument, "rw"
    host_path, separator, node_path = paths.rpartition(":")
    if not separator:
        host_path, node_path = paths, os.path.abspath(paths)
    return build_extra_mount(host_path, node_path, read_only=mode == "ro")
