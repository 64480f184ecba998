"""Mounts outside a container's root file system: tmpfs volumes, and host mounts that appear while containers run.

The node's init process (node_init.py) stays in the host's mount namespace, where it has no privileges. If it left that
namespace, it could not return. So child processes do all the work in other namespaces.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import stat
from collections.abc import Callable, Collection
from contextlib import suppress

from apiserver.sandbox import kernel
from apiserver.sandbox.rootfs import mount_memory
from apiserver.sandbox.safe_open import open_beneath, path_of


def run_in_child(work: Callable[[], tuple[str, list[int]]]) -> tuple[str, list[int]]:
    """Runs `work` in a child process, and returns its string and its descriptors. Raises its OSError."""
    parent_socket, child_socket = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    child = os.fork()
    if child == 0:
        try:
            result, files = work()
            socket.send_fds(child_socket, [json.dumps([result]).encode()], files)
        except OSError as error:
            child_socket.send(json.dumps([error.errno, error.strerror]).encode())
        finally:
            os._exit(0)
    child_socket.close()
    with parent_socket:
        response, files, _, _ = socket.recv_fds(parent_socket, 65536, 1)
    os.waitpid(child, 0)
    result, *more = json.loads(response or b'[0, "a process of the node exited"]')
    if more:
        raise OSError(result, *more)
    for file in files:
        os.set_inheritable(file, False)
    return result, files


def mount_proc() -> str:
    """Mounts /proc for the processes of this PID namespace. Returns its path, which only this process can use."""

    def work() -> tuple[str, list[int]]:
        os.unshare(os.CLONE_NEWNS)
        kernel.mount("proc", "/proc", "proc")
        return "", [os.open("/proc", os.O_RDONLY)]

    return f"/proc/self/fd/{run_in_child(work)[1][0]}"


class MemoryVolumes:
    """The tmpfs volumes of a node. Each is mounted on a host directory, until that directory is deleted.

    `namespace` is the mount namespace in which containers find them, or None if there are none.
    """

    def __init__(self) -> None:
        self._directories: set[str] = set()
        self._namespace: int | None = None

    @property
    def namespace(self) -> int | None:
        self._directories = {directory for directory in self._directories if os.path.isdir(directory)}
        if self._namespace is not None and not self._directories:
            os.close(self._namespace)
            self._namespace = None
        return self._namespace

    def mount(self, directory: str, options: str, sub_path: str) -> str:
        """Calls `mount_memory` in the mount namespace of the volumes, which is created if necessary."""
        existing = self.namespace

        def work() -> tuple[str, list[int]]:
            if existing is None:
                os.unshare(os.CLONE_NEWNS)
            else:
                os.setns(existing, os.CLONE_NEWNS)
            path = mount_memory(directory, options, sub_path)
            return path, [os.open("/proc/self/ns/mnt", os.O_RDONLY)] if existing is None else []

        path, new = run_in_child(work)
        self._directories.add(os.path.realpath(directory))
        self._namespace = new[0] if new else existing
        return path


def bind(volume: str, sub_path: str, target: str) -> None:
    """Mounts a file or directory of a volume at a new path, where no container can replace it. It follows no symlinks."""
    with open_beneath(volume, sub_path) as source:
        is_dir = stat.S_ISDIR(os.fstat(source).st_mode)
        with open_beneath("/", target, make="directory" if is_dir else "file") as mount_point:
            kernel.mount(path_of(source), path_of(mount_point), flags=kernel.MS_BIND | kernel.MS_REC)


def protect_new_mounts(directory: str, workloads: Collection[int], others: Collection[int | None]) -> None:
    """Makes new host mounts read-only where they propagate into read-only directories of containers.

    A container is killed if the kernel rejects the remount because a file there is already open for writing. A
    container is also killed if this user may execute but not read its binary, because no other process can then enter
    its namespace. A restarted container sees the new mounts read-only.

    Args:
        directory: The /proc of the node's processes.
        workloads: The first process of each container, and other processes that the node has started.
        others: Mount namespaces that belong to no container.
    """
    skipped = [os.stat("/proc/self/ns/mnt"), *(os.fstat(descriptor) for descriptor in others if descriptor is not None)]
    seen = {(status.st_dev, status.st_ino) for status in skipped}
    unprotected = []
    processes = [int(name) for name in os.listdir(directory) if name.isdigit()]
    for process in processes:
        try:
            own = os.stat(f"{directory}/{process}/ns/mnt")
            if (own.st_dev, own.st_ino) not in seen and (mounts := _find_new_mounts(f"{directory}/{process}")):
                unprotected.append((process, os.open(f"{directory}/{process}/ns/mnt", os.O_RDONLY), mounts))
            seen.add((own.st_dev, own.st_ino))
        except PermissionError:
            if process in workloads:
                os.kill(process, signal.SIGKILL)
        except OSError:
            pass  # it has exited
    if not unprotected:
        return

    def work() -> tuple[str, list[int]]:
        writing = []
        for process, namespace, mounts in unprotected:
            os.setns(namespace, os.CLONE_NEWNS)
            for mount in mounts:
                try:
                    kernel.make_read_only(mount.path, mount.flags | kernel.MS_NODEV)
                except OSError as error:
                    if error.errno not in kernel.UNREACHABLE:  # an unreachable mount needs no protection
                        writing.append(process)
        return json.dumps(writing), []

    for process in json.loads(run_in_child(work)[0]):
        _kill_pid_namespace(process, directory, processes)
    for _, namespace, _ in unprotected:
        os.close(namespace)


def _kill_pid_namespace(process: int, directory: str, processes: Collection[int]) -> None:
    """Kills all processes in the PID namespace of a process. The kernel kills any that remain along with PID 1."""
    with suppress(FileNotFoundError):
        namespace = os.stat(f"{directory}/{process}/ns/pid")
        for other in processes:
            with suppress(OSError):
                if os.path.samestat(os.stat(f"{directory}/{other}/ns/pid"), namespace):
                    os.kill(other, signal.SIGKILL)


def _find_new_mounts(process: str) -> list[kernel.MountInfo]:
    mounts = kernel.read_mounts(process)
    protected = {mount.number for mount in mounts if mount.is_slave and mount.flags & kernel.MS_RDONLY}
    new = []
    for mount in mounts:  # a parent comes before its children
        if mount.is_slave and mount.parent in protected and mount.number not in protected:
            protected.add(mount.number)
            new.append(mount)
    return new
