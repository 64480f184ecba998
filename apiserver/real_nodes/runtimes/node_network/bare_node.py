"""A node without namespaces: containers are plain processes, each with a supervisor that kills its descendants.

It is for systems that forbid namespaces, such as Docker containers and Ubuntu's default for unprivileged users.
Landlock keeps workloads from changing the user's files. BareNode has the NodeNamespace methods that the runtime
`process` needs; `limitations` describes the differences.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import json
import os
import signal
import socket
import tempfile
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import NamedTuple

from apiserver.nodes.stdio import StdioFds
from apiserver.protocols.forwarding import POD_CLIENTS, connect_local_datagrams
from apiserver.real_nodes.runtimes.node_network.namespace import RunningProcess, finish_start
from apiserver.sandbox.home_dir import inspect_home
from apiserver.sandbox.host_token import ACCOUNT_DIR, has_host_token
from apiserver.sandbox.launch import AllowedPaths, ProcessSpec
from apiserver.sandbox.rootfs import Volume
from apiserver.sandbox.safe_open import make_dir, open_beneath, path_of, set_group
from apiserver.sandbox.usage import read_private_memory, read_usage
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.files.hidden_paths import private_paths
from kvcluster.support.files.private_dir import PrivateDir
from kvcluster.support.files.removal import remove_dir
from kvcluster.support.process.interpreter import python_command
from kvcluster.support.sockets.dialing import dial_streams

_SUPERVISOR = python_command("apiserver.real_nodes.runtimes.isolation.supervisor", is_isolated=True)
_DEVICES = ("/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty")
"""The devices that workloads may write to. /dev/pts is excluded, because it contains the user's terminals."""


class _Environment(NamedTuple):
    """The environment variables and the allowed files that the processes of a container share."""

    variables: dict[str, str]
    allowed: AllowedPaths


class BareNode:
    """A node without namespaces. Call `start` first and `close` last.

    `reason` is the system's error, and `limitations` describes what does not work. Each pod has its own address in
    127.0.0.0/8, which is in the environment variables HOST and POD_IP.
    """

    def __init__(self, reason: str = "no namespaces") -> None:
        self.limitations = (
            f"Pods run as plain processes ({reason}): they can write only to $TMPDIR and their volumes below $POD_ROOT, ports "
            "below 1024 need root, and pods that use the same port have to listen on $POD_IP. Services have no addresses."
        )
        self.address = "127.0.0.1"
        self.only_owner = False  # whether the TCP ports on the host's loopback reject other users
        self.host_ports: set[tuple[str, int, str]] = set()
        self._next_addresses = map(str, itertools.cycle(POD_CLIENTS.hosts()))
        self._directory = PrivateDir()
        self._addresses: dict[str, str] = {}
        self._supervisors: dict[int, asyncio.subprocess.Process] = {}
        self._environments: dict[int, _Environment] = {}
        self._waiting = Tasks(lambda error: None)  # the runtime awaits each task, as `RunningProcess.exited`
        self.is_running = False

    async def start(self) -> None:
        self._lifeline, self._lifeline_writer = os.pipe()
        self.is_running = True

    async def close(self) -> None:
        """Stops the node, and waits until all its processes have exited."""
        if self.is_running:
            self.is_running = False
            os.close(self._lifeline_writer)
            os.close(self._lifeline)
        await self._waiting.wait()
        self._directory.cleanup()

    @contextlib.asynccontextmanager
    async def node_address(self, name: str = "") -> AsyncIterator[str]:
        """Yields the address for an additional node. All nodes share the same one."""
        yield self.address

    async def add_pod(
        self, pod: str, hostname: str, *, host_network: bool = False, settings: Mapping[str, str] = {}
    ) -> str:
        """Allocates and returns the pod's address. The hostname is the host's, and sysctls are ignored."""
        free = (address for address in self._next_addresses if address not in self._addresses.values())
        self._addresses[pod] = self.address if host_network else next(free)
        return self._addresses[pod]

    async def remove_pod(self, pod: str) -> None:
        self._addresses.pop(pod, None)

    async def connect(self, host: str, port: int, pod: str = "") -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return await dial_streams(host, port)

    def connect_datagrams(self, host: str, port: int) -> socket.socket:
        """Returns a non-blocking UDP socket that is connected to this address."""
        return connect_local_datagrams(host, port)

    async def mount_memory(self, directory: str, options: str, sub_path: str = "") -> str:
        """Mounts nothing: the directory stays on the disk."""
        return make_dir(directory, sub_path)

    async def set_group(self, volume: str, group: int, sub_path: str = "") -> bool:
        return set_group(volume, group, sub_path)

    async def remove_dir(self, path: str) -> None:
        await asyncio.to_thread(remove_dir, path)

    async def start_process(
        self, spec: ProcessSpec, streams: StdioFds, *, pod: str = "", pid_namespace_of: int = 0, container_of: int = 0
    ) -> RunningProcess:
        """Starts a process, or raises OSError. `pid_namespace_of` is ignored, because there are no PID namespaces."""
        if not self.is_running:
            raise ConnectionResetError("the node stopped")
        environment = self._environments.get(container_of) or self._make_dir(
            spec, self._addresses.get(pod, self.address)
        )
        error_pipe, error_pipe_writer = os.pipe()
        try:
            with tempfile.TemporaryFile() as file:
                file.write(_adapt_spec(spec, environment.variables).encode())
                file.flush()
                descriptors = self._lifeline, file.fileno(), error_pipe_writer
                allowed = environment.allowed
                supervisor = await asyncio.create_subprocess_exec(
                    *_SUPERVISOR,
                    *map(str, descriptors),
                    json.dumps(allowed),
                    pass_fds=(*descriptors, *allowed.opened),
                    stdin=streams.stdin,
                    stdout=streams.stdout,
                    stderr=streams.stderr,
                    start_new_session=True,
                )
        except BaseException:
            os.close(error_pipe)
            if not container_of:
                _close_all(environment.allowed.opened)
            raise
        finally:
            os.close(error_pipe_writer)
        self._supervisors[supervisor.pid] = supervisor
        self._environments[supervisor.pid] = environment
        exited = self._waiting.start(self._wait(supervisor), "exit of a process")
        return await finish_start(RunningProcess(supervisor.pid, exited), error_pipe)

    def _make_dir(self, spec: ProcessSpec, address: str) -> _Environment:
        """Creates a container's directory, with symlinks to its volumes. Raises OSError if one cannot be linked."""
        root = tempfile.mkdtemp(dir=self._directory.name)
        host_paths, writable = {"/": root}, [root, *filter(os.path.exists, _DEVICES)]
        readable: list[str] = []
        with contextlib.ExitStack() as opened:
            for volume in sorted(spec.volumes or (), key=lambda volume: volume.target):
                path = f"{os.path.realpath(volume.source)}/{volume.sub_path}"
                source = path_of(opened.enter_context(open_beneath("/", path)))
                _link_volume(volume, host_paths)
                host_paths[volume.target] = source
                (readable if volume.read_only else writable).append(source)
            os.makedirs(root + "/tmp", exist_ok=True)
            kept, read = ([os.open(path, os.O_PATH) for path in paths] for paths in (writable, readable))
        variables = {"POD_ROOT": root, "TMPDIR": root + "/tmp", "POD_IP": address, "HOST": address}
        home = inspect_home()
        # In a directory with a hidden path, even a missing one, Landlock allows only the entries that exist now.
        hidden = [*home.hidden, *(f"{directory}/.later" for directory in home.sealed), *private_paths(), "/dev/pts"]
        if has_host_token():  # a workload would take it for its own, and reach the cluster that the host belongs to
            hidden.append(os.path.realpath(ACCOUNT_DIR))
        return _Environment(variables, AllowedPaths(kept, read, hidden))

    async def _wait(self, supervisor: asyncio.subprocess.Process) -> int:
        """Returns the exit code of a workload. The container's directory is deleted after its last workload."""
        code = await supervisor.wait()
        del self._supervisors[supervisor.pid]
        environment = self._environments.pop(supervisor.pid)
        if environment not in self._environments.values():
            _close_all(environment.allowed.opened)
            await self.remove_dir(environment.variables["POD_ROOT"])
        return code if code >= 0 else 128 - code

    async def send_signal(self, process: int, number: int) -> None:
        """Signals a workload. SIGKILL kills all its processes."""
        if process in self._supervisors:
            with contextlib.suppress(ProcessLookupError):
                self._supervisors[process].send_signal(signal.SIGQUIT if number == signal.SIGKILL else number)

    async def read_usage(self, *processes: int) -> dict[int, tuple[int, int]]:
        return read_usage(processes or self._supervisors)

    async def read_private_memory(self, process: int) -> int:
        return read_private_memory(process)


def _link_volume(volume: Volume, host_paths: dict[str, str]) -> None:
    """Creates the symlink to a volume. The link may be inside another volume, which workloads can change.

    `host_paths` maps the targets that are already linked to their host paths.
    """
    outer = max(
        (target for target in host_paths if (volume.target + "/").startswith(target.rstrip("/") + "/")), key=len
    )
    directory, name = os.path.split(os.path.relpath(volume.target, outer))
    source = os.path.join(volume.source, volume.sub_path) if volume.sub_path else volume.source
    with open_beneath(host_paths[outer], directory, make="directory") as parent:
        try:
            os.symlink(source, name, dir_fd=parent)
        except FileExistsError:
            if os.path.isdir(source) and not os.path.islink(f"{path_of(parent)}/{name}"):
                reason = "without namespaces, a volume cannot hide a directory of another one"
                raise OSError(errno.EOPNOTSUPP, reason, volume.target) from None


def _close_all(descriptors: Iterable[int]) -> None:
    for descriptor in descriptors:
        os.close(descriptor)


def _adapt_spec(spec: ProcessSpec, variables: dict[str, str]) -> ProcessSpec:
    """Adapts a spec to run without namespaces. A working directory missing on the host is looked up under $POD_ROOT."""
    directory = spec.directory if os.path.isdir(spec.directory) else variables["POD_ROOT"] + spec.directory
    env = {**variables, **spec.env}
    return spec._replace(user=0, group=0, volumes=None, files={}, directory=directory, env=env)
