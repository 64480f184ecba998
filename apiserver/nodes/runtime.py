"""The Runtime protocol and its data types, modeled on the Container Runtime Interface (CRI).

A sandbox is the environment that the containers of one pod share: address, hostname, log directory. The order of calls for a pod:

    pull_image ─► run_sandbox ─► create_container ─► start_container … stop_container ─► remove_container
                                                                    … stop_sandbox   ─► remove_sandbox

The runtime chooses IDs. Times are seconds since the epoch; 0.0 means that the event has not happened yet. Stopping and removing
are idempotent, and do nothing for an ID that no longer exists; every other call raises RuntimeFailure for it.

Upstream: k8s.io/cri-api (runtime.v1).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Literal, NamedTuple, Protocol

from apiserver.sandbox.masked_paths import MASKED_PATHS, READ_ONLY_PATHS


class RuntimeFailure(Exception):
    """A call to the runtime failed.

    Attributes:
        reason: The reason that Kubernetes shows, such as "ErrImagePull" or "RunContainerError". With "", the kubelet
            chooses one for the failed call.
        message: The message for the pod's status and events.
    """

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason
        self.message = message


# Sandboxes ----------------------------------------------------------------------------------------------------------


class DnsConfig(NamedTuple):
    """The lines of /etc/resolv.conf."""

    servers: Sequence[str] = ()
    searches: Sequence[str] = ()
    options: Sequence[str] = ()


class PortMapping(NamedTuple):
    """A hostPort, which maps a port of the node to a port of the pod. `protocol` is "TCP", "UDP" or "SCTP"."""

    container_port: int
    host_port: int
    protocol: str = "TCP"
    host_ip: str = ""


class SandboxConfig(NamedTuple):
    """The configuration of a pod sandbox.

    Attributes:
        log_dir: An absolute path, which the runtime creates.
        attempt: Counts the sandboxes of the pod.
        host_network: The pod has the node's addresses and hostname.
        host_pid: The pod shares the node's PID namespace.
        host_ipc: The pod shares the node's IPC namespace.
        shares_pid_namespace: Its containers share one PID namespace.
        needs_user_namespace: Root in the pod must not be root on the host.
        is_privileged: One of its containers is privileged.
        labels: Returned by `list_sandboxes`, even after a restart.
        annotations: Returned like the labels.
        runtime_handler: The handler of the pod's RuntimeClass; "" is the default. A runtime rejects one that it does not have.
    """

    name: str
    namespace: str
    uid: str
    hostname: str
    log_dir: str
    attempt: int = 0
    host_network: bool = False
    host_pid: bool = False
    host_ipc: bool = False
    shares_pid_namespace: bool = False
    needs_user_namespace: bool = False
    is_privileged: bool = False
    dns: DnsConfig = DnsConfig()
    ports: Sequence[PortMapping] = ()
    sysctls: Mapping[str, str] = frozendict()
    labels: Mapping[str, str] = frozendict()
    annotations: Mapping[str, str] = frozendict()
    runtime_handler: str = ""


class Sandbox(NamedTuple):
    """An existing sandbox. `ip` is "" with host_network. `is_ready` is False after stop_sandbox or a failure.

    In the result of `run_sandbox`, `port_problems` has a message for each hostPort that could not be opened on the host.
    """

    id: str
    name: str
    namespace: str
    uid: str
    ip: str
    is_ready: bool
    created_s: float
    attempt: int = 0
    labels: Mapping[str, str] = frozendict()
    annotations: Mapping[str, str] = frozendict()
    port_problems: Sequence[str] = ()


# Containers ---------------------------------------------------------------------------------------------------------


class Mount(NamedTuple):
    """A host file or directory mounted in a container. The runtime creates missing directories of `container_path`.

    Attributes:
        propagation: "None", "HostToContainer" or "Bidirectional".
        sub_path: A file or directory under `host_path`. Containers may replace it, so the runtime follows no symlinks
            in it.
    """

    host_path: str
    container_path: str
    read_only: bool = False
    propagation: str = "None"
    sub_path: str = ""


class DeviceNode(NamedTuple):
    """A host device in a container. `permissions` consists of "r", "w" and "m" (mknod)."""

    host_path: str
    container_path: str
    permissions: str = "rwm"


class Limits(NamedTuple):
    """The limits and requests of a container. CPU is in millicores, and 0 means no limit or no request.

    `pod_memory_bytes` limits all containers of the pod together.
    """

    cpu_millis: int = 0
    cpu_request_millis: int = 0
    memory_bytes: int = 0
    pod_memory_bytes: int = 0


class SecurityProfile(NamedTuple):
    """A seccomp or AppArmor profile. `name` identifies a "Localhost" profile; for seccomp, it is the file's path."""

    kind: Literal["RuntimeDefault", "Unconfined", "Localhost"]
    name: str = ""


class Security(NamedTuple):
    """The security context of a container. If `user` or `group` is None, the image's value applies.

    If `apparmor` is None, the runtime's default applies on hosts with AppArmor. Privileged containers have no masked or
    read-only paths.
    """

    user: int | None = None
    group: int | None = None
    groups: Sequence[int] = ()
    is_privileged: bool = False
    has_read_only_root: bool = False
    allows_privilege_escalation: bool = True
    added_capabilities: Sequence[str] = ()
    dropped_capabilities: Sequence[str] = ()
    masked_paths: Sequence[str] = MASKED_PATHS
    read_only_paths: Sequence[str] = READ_ONLY_PATHS
    seccomp: SecurityProfile = SecurityProfile("Unconfined")
    apparmor: SecurityProfile | None = None


class ContainerConfig(NamedTuple):
    """The configuration of a new container.

    Attributes:
        image: An ID from `pull_image` or `find_image`.
        log_path: Relative to the sandbox's log directory.
        attempt: The restart count.
        command: Overrides the image's entrypoint, unless it is empty.
        args: Overrides the image's command, unless it is empty.
        stdin_once: Closes stdin when the first `attach` ends, except with a terminal.
        labels: As in SandboxConfig.
        annotations: As in SandboxConfig.
        target: The name of a running container of the pod whose PID namespace this one joins (kubectl debug).
        oom_score: The oom_score_adj, from -1000 to 1000. The kernel kills processes with high scores first. Other host
            processes usually have 0.
    """

    name: str
    image: str
    log_path: str
    attempt: int = 0
    command: Sequence[str] = ()
    args: Sequence[str] = ()
    working_dir: str = ""
    env: Sequence[tuple[str, str]] = ()
    mounts: Sequence[Mount] = ()
    devices: Sequence[DeviceNode] = ()
    limits: Limits = Limits()
    security: Security = Security()
    tty: bool = False
    stdin: bool = False
    stdin_once: bool = False
    labels: Mapping[str, str] = frozendict()
    annotations: Mapping[str, str] = frozendict()
    target: str = ""
    oom_score: int = 0


class Container(NamedTuple):
    """An existing container. `reason` and `message` explain an abnormal exit, such as "OOMKilled", or are ""."""

    id: str
    sandbox_id: str
    name: str
    attempt: int
    state: Literal["created", "running", "exited"]
    image: str = ""
    created_s: float = 0.0
    started_s: float = 0.0
    finished_s: float = 0.0
    exit_code: int = 0
    reason: str = ""
    message: str = ""
    labels: Mapping[str, str] = frozendict()
    annotations: Mapping[str, str] = frozendict()


class ResourceUsage(NamedTuple):
    """The usage of a container: its CPU time since the start (`cpu_ns`) and its working set (`memory_bytes`)."""

    cpu_ns: int
    memory_bytes: int


class AttachedStreams(Protocol):
    """The streams of an exec command, or of a container's main process.

    `stdout` and `stderr` reach EOF when the process closes them. With a terminal, both share one stream and `stderr` is
    None.
    """

    stdout: asyncio.StreamReader
    stderr: asyncio.StreamReader | None

    async def write(self, data: bytes) -> None:
        """Writes to stdin, and waits under backpressure. Raises BrokenPipeError if the reader has closed it."""

    def close_stdin(self) -> None:
        """Closes the stdin of the process.

        After `attach`, that holds only for a container with `stdin_once` and without a terminal. Any other container keeps
        its stdin, and the attachment ends instead: the outputs reach EOF, and `wait` returns.
        """

    def resize(self, columns: int, rows: int) -> None:
        """Changes the size of the terminal; does nothing without one."""

    async def wait(self) -> int:
        """Waits for the process to exit. Returns its exit code, or 128 + the number of the signal that killed it.

        After `attach`, it waits for the end of the attachment, and returns 0.
        """

    async def close(self) -> None:
        """Kills the command if it is still running. After `attach`, it only closes the streams, not the container."""


# Images -------------------------------------------------------------------------------------------------------------


class PullSecret(NamedTuple):
    """Credentials for a registry."""

    username: str
    password: str


class Image(NamedTuple):
    """An image in the runtime. `names` has its tags and digests. `user` is a number, a name, or "" for root."""

    id: str
    names: Sequence[str] = ()
    size_bytes: int = 0
    user: str = ""


def full_name(name: str) -> str:
    """Returns the fully qualified image name, such as "docker.io/library/web:latest" for "web"."""
    first, slash, rest = name.partition("/")
    is_docker_hub = bool(slash) and first in ("docker.io", "index.docker.io")
    if is_docker_hub:
        name = f"docker.io/{rest}" if "/" in rest else f"docker.io/library/{rest}"
    elif not slash or not (first == "localhost" or "." in first or ":" in first):
        name = f"docker.io/{name}" if slash else f"docker.io/library/{name}"
    return name if "@" in name or ":" in name.rpartition("/")[2] else name + ":latest"


def short_name(name: str) -> str:
    """Returns the last path component without tag or digest, such as "nginx" for "docker.io/library/nginx:1.27"."""
    return name.rpartition("/")[2].partition("@")[0].partition(":")[0]


# The runtime --------------------------------------------------------------------------------------------------------


class Runtime(Protocol):
    """A container runtime, as the kubelet uses it. Every call may raise RuntimeFailure.

    The kubelet sets `on_change`. The runtime calls it in the event loop with a sandbox's ID when the sandbox or one of
    its containers changes state.

    Logs are files in CRI's format: `TIME stdout|stderr F|P TEXT`. TIME is RFC 3339 with nanoseconds.
    F marks a full line or the end of one, and P a partial line that continues in the next entry.
    """

    on_change: Callable[[str], None]
    uses_sandbox: bool
    """Whether its containers are those of apiserver/sandbox, in which every user is the one who runs the node."""

    async def version(self) -> tuple[str, str]:
        """Returns the runtime's name and version, such as ("containerd", "1.6.20")."""

    async def problems(self) -> list[str]:
        """Returns the reasons why the node currently cannot run pods, one sentence each."""

    async def run_sandbox(self, config: SandboxConfig) -> Sandbox: ...

    async def stop_sandbox(self, sandbox_id: str) -> None:
        """Kills all processes of the sandbox, and frees its address."""

    async def remove_sandbox(self, sandbox_id: str) -> None:
        """Stops the sandbox and removes it with its containers. Logs stay: the kubelet removes them."""

    async def list_sandboxes(self) -> list[Sandbox]: ...

    async def mount_memory(self, directory: str, options: str, sub_path: str = "") -> str:
        """Mounts a tmpfs for containers on an empty directory, until the directory is deleted. It is idempotent.

        Args:
            directory: The mount point.
            options: As in tmpfs(5), such as "size=1048576,mode=777".
            sub_path: A directory in the tmpfs, which is created if it is missing.

        Returns:
            The sub_path for `Mount`. The tmpfs may not be visible to this process.
        """

    async def mount_image(self, image: str, directory: str, sub_path: str = "") -> str:
        """Mounts an image's files for containers on an empty directory, until the directory is deleted.

        It is idempotent. `image` is an ID from `pull_image`. Returns the sub_path for `Mount`, with its symlinks
        resolved.
        """

    async def set_group(self, volume: str, group: int, sub_path: str = "") -> bool:
        """Gives a directory of a volume a group, as containers number it. New files in the directory inherit the group.

        Returns False if the runtime cannot assign that group. Raises OSError, for example for a symlink in `sub_path`.
        """

    async def remove_dir(self, path: str) -> None:
        """Removes a directory of the node recursively, including files that containers have written as other users."""

    async def create_container(self, sandbox_id: str, config: ContainerConfig) -> str:
        """Creates a container and returns its ID."""

    async def start_container(self, container_id: str) -> None:
        """Starts the container. Raises RuntimeFailure if that fails, for example because its binary does not exist."""

    async def resize_container(self, container_id: str, limits: Limits) -> None:
        """Changes the limits and requests of a running container."""

    async def stop_container(self, container_id: str, grace_s: float) -> None:
        """Sends SIGTERM, and after `grace_s` SIGKILL to all processes. Returns when none is left."""

    async def remove_container(self, container_id: str) -> None:
        """Removes the container, and kills it first if it is running."""

    async def list_containers(self) -> list[Container]: ...

    async def reopen_log(self, container_id: str) -> None:
        """Opens a new log file, after the kubelet has rotated the old one."""

    async def pull_image(self, name: str, secrets: Sequence[PullSecret] = ()) -> str:
        """Pulls an image and returns its ID. The `secrets` are tried in order; without any, the pull is anonymous."""

    async def find_image(self, name: str) -> Image | None: ...

    async def list_images(self) -> list[Image]: ...

    async def exec(
        self, container_id: str, command: Sequence[str], *, tty: bool = False, stdin: bool = False
    ) -> AttachedStreams:
        """Runs a command in the container. With `stdin`, it can receive input."""

    async def attach(self, container_id: str) -> AttachedStreams: ...

    async def connect(
        self, sandbox_id: str, port: int, host: str = "", *, from_inside: bool = False
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connects from the node to a TCP port of the pod, as probes do. Raises OSError.

        `host` overrides the pod's address. `from_inside` connects to localhost in the pod, as port-forward does.
        If nothing listens there, it may be the first read that raises the error.
        """

    async def stats(self) -> dict[str, ResourceUsage]:
        """Returns the usage of each running container, by container ID."""
