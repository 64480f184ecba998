"""Checks that the host can run real nodes, before a cluster starts them, and explains a start that has failed."""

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


def explain_rejected_namespaces(error: str) -> str:
    """Returns a sentence with the cause and the remedy, given the error with which a node for images has failed to start."""
    if "subuid" in error or "subgid" in error:
        return (
            "the runtime cri needs subordinate IDs, and this user has none: add a range that is free in /etc/subuid and "
            "/etc/subgid, as in `sudo usermod --add-subuids 1000000-1065535 --add-subgids 1000000-1065535 $USER`"
        )
    if "newuidmap" in error or "newgidmap" in error:
        remedy = "newuidmap and newgidmap must be able to run setuid root, and you must have your primary group"
    else:
        remedy = (
            "on Ubuntu, run `sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0`; elsewhere, the sysctl "
            "user.max_user_namespaces must be above 0, and a Docker container needs --privileged"
        )
    return f"the runtime cri cannot create its namespaces ({error}): {remedy}"


def explain_runtime_failure(error: str, directory: Path) -> str:
    """Returns a sentence with the cause and the remedy, given containerd's error and its state directory."""
    if "failed to mount" in error:
        remedy = "set XDG_DATA_HOME to a directory on a local disk, because overlayfs does not work on NFS or on itself"
    elif "failed to setup network" in error:
        remedy = "run `sudo modprobe --all bridge veth`, and install CNI plugins of version 1.0 or newer"
    elif "cgroup" in error:
        remedy = "mount /sys/fs/cgroup writable and with its controllers, or start the cluster as an ordinary user"
    else:
        remedy = f"check that the containerd and runc in PATH work and belong together, and read {directory / 'log'}"
    cause = " ".join(error.split())
    return f"the runtime cri cannot start a pod on this host ({cause}): {remedy}"
