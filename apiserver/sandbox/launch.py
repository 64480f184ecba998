"""Sets up a forked process for a container (namespaces, root file system, user, streams) and executes its command.

Upstream: the init step of runc's libcontainer.
"""

from __future__ import annotations

import array  # noqa: F401 - for socket.send_fds, which imports it lazily, when Python's files are no longer visible
import contextlib
import errno
import fcntl
import json
import os
import signal
import sys
import termios
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from typing import NamedTuple, NoReturn

from apiserver.sandbox import kernel
from apiserver.sandbox.owners import ignore_chown_to_unmapped_users
from apiserver.sandbox.rootfs import Volume, change_root
from apiserver.sandbox.seccomp import join_new_keyring
from apiserver.sandbox.terminal import send_terminal

Execute = Callable[[str, list[str], dict[str, str]], object]
"""Gets the path of an executable, its arguments and its environment."""


class ProcessSpec(NamedTuple):
    """The specification of a process to start. It is passed as JSON.

    Attributes:
        user: The UID that the process sees. Its privileges are those of the user who runs the node.
        group: The GID that the process sees.
        volumes: With None, the process keeps the current root directory.
        files: File contents by path, such as /etc/resolv.conf.
        terminal: Allocates a terminal. Stdin is then a unix socket, through which the parent's end is sent.
        read_only: Limits writes to the volumes.
        oom_score: See ContainerConfig. An unprivileged user can only raise it.
        hidden: Paths that the process cannot read, except in volumes; see `private_paths` and `inspect_home`.
        sealed: The directories of which the process sees only these entries, and its volumes.
        layered: The directories that exist and take changes; see `change_root`.
        has_own_processes: Whether the process is in a PID namespace of its own or of its pod.
        has_one_user: Makes its user the only one even if the caller is root, so that no file gets another owner.
    """

    command: list[str]
    env: dict[str, str]
    directory: str = "/"
    user: int = 0
    group: int = 0
    volumes: list[Volume] | None = None
    files: Mapping[str, str] = frozendict()
    terminal: bool = False
    read_only: bool = False
    oom_score: int = 0
    hidden: Sequence[str] = ()
    sealed: Mapping[str, Sequence[str]] = frozendict()
    layered: Sequence[str] = ()
    has_own_processes: bool = True
    has_one_user: bool = False

    def encode(self) -> bytes:
        return json.dumps(self, default=dict).encode()


def decode_spec(data: bytes) -> ProcessSpec:
    spec = ProcessSpec(*json.loads(data))
    return spec._replace(volumes=None if spec.volumes is None else [Volume(*fields) for fields in spec.volumes])


class LaunchFds(NamedTuple):
    """The descriptors of a new process. A start error is written to `error_pipe` as JSON: [errno, message, file]."""

    spec: int
    stdin: int
    stdout: int
    stderr: int
    error_pipe: int


class AllowedPaths(NamedTuple):
    """The files that a workload may use without namespaces.

    It can read all files except the paths in `hidden`. The open files and directories in `readable` and `writable` are
    never hidden.
    """

    writable: Sequence[int]
    readable: Sequence[int]
    hidden: Sequence[str]

    @property
    def opened(self) -> tuple[int, ...]:
        return *self.writable, *self.readable


def run(
    streams: LaunchFds, namespaces: dict[int, int], allowed: AllowedPaths | None = None, execute: Execute = os.execve
) -> NoReturn:
    """Executes the ProcessSpec that `streams.spec` contains, in this process.

    Args:
        streams: The descriptors of the process.
        namespaces: The namespaces to enter first, as descriptors by kind.
        allowed: The files that the command may use. None means no restriction.
        execute: The last step, which does not return.
    """
    try:
        with open(streams.spec, "rb") as file:
            file.seek(0)
            spec = decode_spec(file.read())
        close_inherited_fds(*streams, *namespaces.values(), *(allowed.opened if allowed else ()))
        if spec.oom_score > 0:
            _raise_oom_score(spec.oom_score)
        _redirect_stdio(streams)
        if allowed is None:  # Otherwise the supervisor has already blocked keyrings.
            join_new_keyring()
        sys.meta_path.clear()  # from now on, a container may have replaced the files of Python's modules
        for kinds, descriptor in namespaces.items():
            os.setns(descriptor, kinds)
        if spec.volumes is not None:
            change_root(
                spec.volumes,
                dict(spec.files),
                spec.hidden,
                spec.sealed,
                read_only=spec.read_only,
                layered=spec.layered,
                has_own_processes=spec.has_own_processes,
            )
        if spec.terminal:
            _set_up_terminal()
        if namespaces:
            kernel.drop_admin_capabilities()
        if allowed is not None:
            kernel.drop_host_capabilities()
            terminal = [0] if spec.terminal else []
            kernel.restrict_files(
                [*allowed.writable, *terminal],
                chain(allowed.readable, _open_all_but([*map(os.path.realpath, allowed.hidden)])),
            )
            for descriptor in allowed.opened:
                os.close(descriptor)
        is_other_user = (spec.user, spec.group) != (os.getuid(), os.getgid())
        if spec.has_one_user or (namespaces and is_other_user):
            kernel.unshare_as(spec.user, spec.group)
        if namespaces:
            ignore_chown_to_unmapped_users()
        with contextlib.suppress(OSError):
            os.makedirs(spec.directory, exist_ok=True)
        os.chdir(spec.directory)
        execute(_find_executable(spec.command[0], spec.env.get("PATH", os.defpath)), spec.command, spec.env)
    except BaseException as error:
        if isinstance(error, OSError):
            details = [error.errno, error.strerror, os.fsdecode(error.filename or "")]
        else:
            details = [errno.EINVAL, str(error), ""]
        os.write(streams.error_pipe, json.dumps(details).encode())
    os._exit(128)


def decode_start_error(problem: bytes) -> OSError:
    """Returns the error that a process has written to its `error_pipe`."""
    number, message, name = json.loads(problem)
    return OSError(number, message, name)


def _open_all_but(hidden: Sequence[str], directory: str = "/") -> Iterator[int]:
    """Yields open files and directories that together cover `directory`, except for the `hidden` paths.

    The hidden paths must not contain symlinks.
    """
    for entry in os.scandir(directory):
        if entry.path in hidden or entry.is_symlink():
            continue
        with contextlib.suppress(OSError):  # it was deleted, or this user may not read it either
            if inner := [path for path in hidden if path.startswith(entry.path + "/")]:
                yield from _open_all_but(inner, entry.path)
                continue
            descriptor = os.open(entry.path, os.O_PATH | os.O_NOFOLLOW)
            try:
                yield descriptor
            finally:
                os.close(descriptor)


def close_inherited_fds(*kept: int) -> None:
    """Closes inherited files, such as the terminal in which the cluster was started. The standard streams stay open."""
    for number in map(int, os.listdir("/dev/fd")):
        if number > 2 and number not in kept:
            with contextlib.suppress(OSError):  # The descriptor of the listing itself is already closed.
                os.close(number)


def _raise_oom_score(score: int) -> None:
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "r+") as file:  # only Linux has it
        if int(file.read()) < score:
            file.write(str(score))


def _find_executable(name: str, path: str) -> str:
    if "/" in name:
        return name
    for directory in path.split(":"):
        if os.access(f"{directory}/{name}", os.X_OK) and not os.path.isdir(f"{directory}/{name}"):
            return f"{directory}/{name}"
    raise FileNotFoundError(errno.ENOENT, "executable file not found in $PATH", name)


def _redirect_stdio(streams: LaunchFds) -> None:
    os.setsid()
    for number, descriptor in enumerate((streams.stdin, streams.stdout, streams.stderr)):
        os.dup2(descriptor, number)
    signal.set_wakeup_fd(-1)
    for signal_number in (
        signal.SIGCHLD,
        signal.SIGPIPE,
        signal.SIGXFSZ,
        signal.SIGINT,
    ):  # Python has changed these handlers.
        signal.signal(signal_number, signal.SIG_DFL)


def _set_up_terminal() -> None:
    """Makes the standard streams a terminal, which other workloads of the container can open, too."""
    terminal = send_terminal(0)
    for number in (0, 1, 2):
        os.dup2(terminal, number)
    os.close(terminal)
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
