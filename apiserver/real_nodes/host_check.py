"""Checks that the host can run real nodes, before a cluster starts them."""

from pathlib import Path

from apiserver.real_nodes.runtimes.requirements import can_protect_files, missing_packages


def check_host(runtime: str) -> None:
    """Raises ValueError if this Linux host cannot run a container runtime. The message says what is missing.

    Args:
        runtime: "process", "cri", or "cri:PATH" for a container runtime that listens on that Unix socket.
    """
    _, _, socket = runtime.partition(":")
    if socket and not Path(socket).is_socket():
        raise ValueError(f"no container runtime listens at {socket}: there is no such socket")
    if runtime == "process" and not can_protect_files():
        raise ValueError(
            "with the runtime process, pods could change your files: this host does not allow namespaces, and has no Landlock, "
            "which Linux 6.2 and newer have"
        )
    if runtime == "cri" and (missing := missing_packages("cri")):
        from apiserver.real_nodes.runtimes.cri import find_engine  # noqa: PLC0415 - gRPC is slow to load

        hint = "" if find_engine() else "; to build images, also buildah"
        raise ValueError(
            f"the runtime cri needs binaries that are not installed: apt-get install {' '.join(missing)}{hint}"
        )
