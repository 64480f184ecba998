"""SupervisedCluster: a cluster with one process per component, supervised by the current process.

    kvcluster serve × members  ◀── Unix sockets ── apiserver serve ◀── HTTP ── apiserver scheduler | controllers | nodes

Each child runs this Python interpreter in its own session. Children are stopped in reverse order, with SIGTERM and
after GRACE_S with SIGKILL. They also exit if the supervisor is killed (process/child.py). The scheduler, controllers,
nodes (components.py) and store members are restarted if they exit. `wait_failed` returns if the API server exits,
another process exits repeatedly, or the store's data is lost.

The control API (control.py) can kill, pause and start processes and nodes. A process that it kills is not restarted
automatically.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import ssl
from collections import Counter
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

from apiserver.client import Client, HttpTransport, ServerUnreachableError, load_kubeconfig
from apiserver.cluster.control import COMPONENTS, Control, apply_verb, forward_request, request_decision, serve_control
from apiserver.cluster.data_version import CERT_DIR, NODES_DIR, record_version
from apiserver.cluster.runtimes import add_implied_controllers, check_cloud, check_runtime, parse_extra_mounts
from apiserver.cluster.store_access import HOST, StoreAccess
from apiserver.cluster.triggers import ROLE_AGGREGATION
from apiserver.config import ApiServerConfig, Cloud
from apiserver.controllers import choose_controllers
from apiserver.errors import ORDINARY_ERRORS, StatusError, UnusableHostError
from apiserver.nodes.reports.assumptions import Assumptions
from apiserver.nodes.simulated import DeviceSource
from apiserver.objects.meta import decode_json
from apiserver.scheduler.placement import Explanation
from apiserver.server import Credentials
from apiserver.server.auth import LOOPBACK_USER
from apiserver.server.http import Request
from kvcluster.client import TlsConfig
from kvcluster.cluster import ClusterError, MemberStatus, ProcessCluster
from kvcluster.cluster.status.members import describe_alarms, describe_disks
from kvcluster.support.concurrency.lifecycle import STOP_TIMEOUT_S
from kvcluster.support.concurrency.tasks import FirstFailure, Tasks, finish_all
from kvcluster.support.configuration.settings import arguments_of
from kvcluster.support.files.file_locks import list_kept_locks
from kvcluster.support.files.private_dir import PrivateDir, choose_socket_dir
from kvcluster.support.process.child import Child, child_command, read_log
from kvcluster.support.process.daemon import wait_paused
from kvcluster.support.process.inspection import find_identity, is_paused
from kvcluster.support.sockets.proxies import build_no_proxy
from kvcluster.support.timing import unpatched

GRACE_S = 1.5
"""The time between SIGTERM and SIGKILL.

The components stop one after the other, so a longer one delays Ctrl-C several times over.
"""
READY_S = 120.0
"""The startup timeout of the API server and the store. It matters only for hangs: exits are detected at once."""
USAGE_EXIT_CODE = 2
"""The exit code of `apiserver serve` for an invalid flag."""
POLL_S = 0.05
"""The interval of the checks during startup. It is small beside the start of a Python process, which it prolongs."""
MEMBER_CHECK_S = 0.5
"""Interval of the liveness checks of the store's members.

It is half of etcd's default election timeout, so an exit is known before the failover.
"""
ALARMS_S = 2.0
"""Interval of the checks for alarms and full disks.

An alarm lasts until it is disarmed, so a longer interval only logs it later.
"""

log = logging.getLogger(__name__)


class Component(Child):
    """The process of `apiserver ARGUMENTS`, and its log file."""

    def __init__(self, name: str, arguments: Sequence[str], log: Path, server_url: str = "") -> None:
        log.unlink(missing_ok=True)  # that of the component's previous process
        direct = build_no_proxy(os.environ, [server_url]) if server_url else {}
        super().__init__(
            child_command("apiserver", *arguments), log=log, env=os.environ | direct, locks=list_kept_locks()
        )
        self.name = name
        self.log = log
        self.is_paused = False

    def tail(self, lines: int = 5) -> str:
        return "\n".join(read_log(self.log)[-lines:])


class ProcessFailed(RuntimeError):
    """A process exited unexpectedly. The message contains the tail of its log."""


async def _clear_old_alarm(store: ProcessCluster) -> None:
    """Disarms a NOSPACE alarm from an earlier run or a snapshot. Raises ProcessFailed if a disk is still full.

    The API server cannot start without writing, and no client can disarm the alarm while the cluster is down.
    """
    rows = await store.status()
    if full := describe_disks(rows):
        raise ProcessFailed(f"{full[0]}; free some space, and start the cluster again")
    if any("NOSPACE" in row.alarms for row in rows):
        await store.faults.free_quota()
        log.warning("the disk has space, so the store's alarm NOSPACE was disarmed")


async def _log_alarms(store: ProcessCluster) -> None:
    """Logs alarms and full disks, because the logs of the members are in a temporary directory."""
    logged: list[str] = []
    while True:
        await unpatched.sleep(ALARMS_S)
        rows = await store.status()
        alarms = describe_disks(rows) + describe_alarms(rows)
        if alarms != logged and any(row.id for row in rows):  # if no member responds, the alarms are unknown
            log.warning("%s", "; ".join(alarms) or "the store's alarms cleared")
            logged = alarms


class SupervisedCluster:
    """A multi-process cluster, with the same url, store_urls, store_tls, client, start and stop as LocalBackend.

    Arguments that are not listed here are those of LocalBackend.

    Args:
        may_change_port: Whether the API server takes any free port if it cannot bind `port`.
        socket_dir: The directory for the store's Unix sockets. It is required, because the API server uses them.
        is_store_secured: Whether `store_port` requires client certificates.
        scheduler_args: The arguments for `apiserver scheduler`; None disables the scheduler.
        server: The API server's settings; `port` overrides its port.
        data_dir: The data directory, which persists the store's data, the API server's certificates and keys, and the
            files of real nodes across restarts. With None, the data is in memory.
        assume_success: Whether a simulated pod that runs to completion succeeds if its outcome is unknown.
    """

    def __init__(
        self,
        *,
        nodes: int,
        devices: Sequence[str] = (),
        runtime: str = "simulated",
        extra_mounts: Sequence[str] = (),
        allow_host_namespaces: bool = False,
        members: int,
        port: int,
        may_change_port: bool = False,
        socket_dir: Path,
        store_port: int | None = None,
        is_store_secured: bool = False,
        scheduler_args: Sequence[str] | None = (),
        server: ApiServerConfig = ApiServerConfig(),
        controllers: Sequence[str] = ("*",),
        cloud: Cloud = "simulated",
        data_dir: Path | None = None,
        snapshot: Path | None = None,
        assume_success: bool = True,
    ) -> None:
        self._assume_success = assume_success
        self._starts: Counter[str] = Counter()  # how often each process was started
        self._nodes = nodes
        DeviceSource(devices)  # raises if the devices are invalid
        self._devices = devices
        self._runtime = check_runtime(runtime)
        self._extra_mounts = parse_extra_mounts(extra_mounts, runtime)
        self._allow_host_namespaces = allow_host_namespaces
        self._port = port
        self._may_change_port = may_change_port
        self._scheduler_args = scheduler_args
        names = add_implied_controllers(controllers, nodes, runtime, server.access)
        self._controllers = ",".join(map(str, names))
        self._aggregates_roles = ROLE_AGGREGATION in choose_controllers(names)
        self._cloud = "simulated" if check_cloud(cloud, runtime) and nodes > 0 else "none"
        self._directory = PrivateDir(choose_socket_dir())
        self._data_dir = data_dir
        self._snapshot = snapshot
        access = server.access
        if (data_dir or access.tls) and not access.cert_dir:
            # The controllers need the CA as files, so that they sign with the same CA as the API server.
            access = access._replace(cert_dir=str((data_dir or Path(self._directory.name)) / CERT_DIR))
        self._server = server._replace(access=access)
        if server.feature_gates or server.runtime_config:
            from apiserver.server.assembly.server import build_catalog  # noqa: PLC0415 - the server is slow to load

            build_catalog(server)  # reports errors and warnings here, because the output of the processes is hidden
        self._member_count = members
        self._open_store_access = partial(StoreAccess, members, socket_dir, store_port, is_secured=is_store_secured)
        self._store_access: StoreAccess | None = None
        self._store: ProcessCluster | None = None
        self._children: list[Component] = []
        self._should_run: dict[str, asyncio.Event] = {}
        """An event for each supervised process, by name. It is set unless the control API has killed the process."""
        self._killed_members: set[str] = set()
        self._control = AsyncExitStack()
        self._failure = FirstFailure()
        self._tasks = Tasks(self._failure.set, expected=(ProcessFailed, UnusableHostError, *ORDINARY_ERRORS))
        self._transport: HttpTransport | None = None
        self.url = ""
        self.store_urls: list[str] = []

    async def __aenter__(self) -> SupervisedCluster:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def credentials(self) -> Credentials:
        """An administrator's credentials, which the API server has written into its kubeconfig."""
        loaded = load_kubeconfig(self.kubeconfig_path)
        return Credentials(loaded.authority, loaded.token, loaded.certificate, loaded.key, loaded.server_name)

    @property
    def store_tls(self) -> TlsConfig:
        """The certificate files for `store_urls`; empty if they need none."""
        return TlsConfig() if self._store_access is None else self._store_access.client_tls

    def client(self) -> Client:
        assert self._transport is not None, "the cluster is not started"
        return Client(self._transport)

    async def start(self) -> None:
        """Starts all processes, and returns when the API server responds.

        Raises ValueError if the API server rejects a setting, and ProcessFailed for any other failure of a process.
        """
        try:
            sockets = await self._start_store()
            await self._control.enter_async_context(
                serve_control(self._socket("control"), ProcessControl(self, self._socket("nodes")))
            )
            server = await self._start_server(sockets, self._port)
            if self._data_dir:
                record_version(self._data_dir, self._server.version)
            self._transport = HttpTransport.from_kubeconfig(
                load_kubeconfig(self.kubeconfig_path), uses_proxy_variables=False
            )
            self._tasks.start(self._wait_exited(server), "supervision of the API server")
            if self._scheduler_args is not None:
                self._supervise("scheduler", *self._scheduler_args, f"--control-socket={self._socket('scheduler')}")
            delays = f"--delays={self._server.delays}"
            if self._controllers:
                flags = f"--controllers={self._controllers}", f"--cloud={self._cloud}", delays
                self._supervise("controllers", *flags, *self._signing_args())
            if self._nodes:
                nodes = ["--first", "0", "--count", str(self._nodes), "--runtime", self._runtime, delays]
                nodes += ["--host="]  # no TCP address: the API server uses the kubelets' Unix sockets
                nodes += [f"--devices={source}" for source in self._devices]
                nodes += [f"--extra-mount={mount.argument}" for mount in self._extra_mounts]
                if self._allow_host_namespaces:
                    nodes.append("--allow-host-namespaces")
                if self._server.access.is_exposed:
                    nodes.append("--insecure")
                if self._data_dir:
                    nodes.append(f"--storage={self._data_dir / NODES_DIR}")
                if not self._assume_success:
                    nodes.append("--no-assume-success")
                self._supervise("nodes", *nodes, f"--control-socket={self._socket('nodes')}")
        except BaseException:
            await self.stop()
            raise

    async def _start_server(self, sockets: Sequence[str], port: int) -> Component:
        """Starts the API server on the store's sockets, and sets `url` once it responds."""
        server = self._spawn(
            "apiserver",
            "serve",
            f"--etcd-servers={','.join(sockets)}",
            f"--port={port}",
            f"--admin-kubeconfig={self.kubeconfig_path}",
            "--allow-privileged",  # the default of ApiServerConfig, but not of `serve`
            *(["--default-service-accounts"] if self._server.creates_default_accounts else []),
            *(["--aggregated-roles"] if self._aggregates_roles else []),
            *arguments_of(self._server),
            *(["--node-metrics"] if self._nodes or self._snapshot is None else []),
            f"--control-socket={self._socket('control')}",
        )
        try:
            self.url = await self._wait_url(server)
        except ProcessFailed:
            has_failed_to_bind = f"cannot listen on {self._server.host}:{port}:" in server.tail()
            if not (port and self._may_change_port and has_failed_to_bind):
                raise
            await server.stop(GRACE_S)
            self._children.remove(server)
            return await self._start_server(sockets, 0)
        return server

    async def _start_store(self) -> list[str]:
        """Starts the store. Returns the Unix sockets of its members, as URLs."""
        access = self._store_access = self._open_store_access()
        tls = access.server_tls
        sockets = [f"unix://{path}" for path in access.sockets]
        scheme = "https" if tls.is_on else "http"
        ports = [f"{scheme}://{HOST}:{port}" for port in access.ports]
        flags = ["--cert-file", tls.cert_file, "--key-file", tls.key_file, "--trusted-ca-file", tls.trusted_ca_file]
        self._store = ProcessCluster(
            members=self._member_count,
            base_port=0,
            state_dir=Path(self._directory.name) / "store",
            data_dir=self._data_dir,
            snapshot=self._snapshot,
            client_urls=list(zip(sockets, ports, strict=True)) if ports else [[url] for url in sockets],
            serve_args=[*flags, "--client-cert-auth"] if tls.is_on else [],
            insecure=self._server.access.is_exposed,
            ready_s=READY_S,
        )
        await self._store.start(exit_with_parent=True)
        self.store_urls = [member.flags["listen-client-urls"].split(",")[-1] for member in self._store.members]
        await _clear_old_alarm(self._store)
        self._tasks.start(self._supervise_store(self._store), "supervision of the store")
        self._tasks.keep_running(partial(_log_alarms, self._store), "alarms of the store")
        return sockets

    async def _supervise_store(self, store: ProcessCluster) -> None:
        """Restarts store members that have exited. Raises ClusterError if the data is lost."""
        while (
            self._member_count == 1 and not self._data_dir
        ):  # a sole in-memory member is never restarted, so it must not reach the loop below
            await unpatched.sleep(MEMBER_CHECK_S)
            if not store.member("m0").is_running():
                raise ClusterError("the only member of the store exited, and its data was in memory")
        while True:
            await unpatched.sleep(MEMBER_CHECK_S)
            for name, is_new in (await store.start_exited(exclude=self._killed_members)).items():
                action = "replaced by a new member, because its data was in memory" if is_new else "started again"
                log.warning("member %s of the store had exited, and was %s", name, action)

    def _supervise(self, name: str, *arguments: str) -> None:
        """Keeps `apiserver NAME` running."""

        if self._server.feature_gates:
            arguments += (f"--feature-gates={','.join(self._server.feature_gates)}",)
        should_run = self._should_run[name] = asyncio.Event()
        should_run.set()

        async def run() -> None:
            while await should_run.wait():
                child = self._spawn(name, name, "--kubeconfig", str(self.kubeconfig_path), *arguments)
                try:
                    await self._wait_exited(child)
                except ProcessFailed:
                    if name == "nodes" and child.exit_code == USAGE_EXIT_CODE:  # its flags were validated here
                        raise UnusableHostError(child.tail(1).removeprefix("apiserver: ")) from None
                    if should_run.is_set():
                        raise
                finally:
                    if child.exit_code is not None:
                        self._children.remove(child)

        self._tasks.keep_running(run, name, fatal=(UnusableHostError,))

    async def _wait_exited(self, child: Component) -> None:
        """Waits until the process exits, and then raises ProcessFailed."""
        code = await child.wait()
        raise ProcessFailed(f"{child.name} exited with code {code}:\n{child.tail()}")

    def _spawn(self, name: str, *arguments: str) -> Component:
        child = Component(name, arguments, Path(self._directory.name) / f"{name}.log", self.url)
        self._children.append(child)
        self._starts[name] += 1
        return child

    async def _wait_url(self, server: Component) -> str:
        """Returns the URL that the server prints first, once it responds there. Raises as `start` does."""
        async with asyncio.timeout(READY_S):
            while True:
                if server.exit_code == USAGE_EXIT_CODE:
                    raise ValueError(server.tail(1).removeprefix("apiserver: "))
                if server.exit_code is not None:
                    raise ProcessFailed(f"{server.name} exited:\n{server.tail()}")
                lines = read_log(server.log)
                urls = [line.split()[-1] for line in lines if line.startswith("serving on ")]
                if urls and await self._responds():
                    return urls[0]
                await unpatched.sleep(POLL_S)

    def _signing_args(self) -> list[str]:
        if not self._server.access.cert_dir:
            return []
        from apiserver.server.assembly.cert_dir import CertDir  # noqa: PLC0415 - cryptography is slow to load

        directory = Path(self._server.access.cert_dir)
        certificate, key = CertDir(directory).ca_files()
        files = {
            "--cluster-signing-cert-file": certificate,
            "--cluster-signing-key-file": key,
            "--service-account-private-key-file": directory / "sa.key",
        }
        return [argument for flag, file in files.items() if file.exists() for argument in (flag, str(file))]

    @property
    def kubeconfig_path(self) -> Path:
        """An administrator's kubeconfig, written by the API server; removed by `stop`."""
        return Path(self._directory.name) / "kubeconfig"

    async def _responds(self) -> bool:
        """Whether the API server responds. Raises ProcessFailed for a TLS error, which no retry would fix."""
        transport = HttpTransport.from_kubeconfig(load_kubeconfig(self.kubeconfig_path), uses_proxy_variables=False)
        try:
            await Client(transport).raw("/version")
            return True
        except (StatusError, ServerUnreachableError) as error:
            if isinstance(error.__cause__, ssl.SSLError):
                raise ProcessFailed(f"the TLS handshake with the API server failed: {error}") from error
            return False
        finally:
            await transport.close()

    async def read_assumptions(self) -> Assumptions:
        """Returns the record of the process of the nodes. Raises ServiceUnavailable if that process does not respond."""
        if not self._nodes or self._runtime != "simulated":
            return Assumptions()
        request = Request("GET", "/kvcluster/assumptions", {}, {}, b"", LOOPBACK_USER)
        response = await forward_request(self._socket("nodes"), request)
        assumptions = Assumptions.from_json(decode_json(response.whole_body).obj)
        if self._starts["nodes"] > 1:
            return assumptions._replace(gap="the process of the nodes was restarted, and lost its earlier record")
        return assumptions

    async def explain_decision(self, uid: str, node_name: str) -> Explanation:
        """Asks the process of the scheduler. Raises ServiceUnavailable if that process does not respond."""
        return {} if self._scheduler_args is None else await request_decision(self._socket("scheduler"), uid, node_name)

    def pid_of(self, name: str) -> int:
        """Returns the PID of "apiserver", "scheduler", "controllers", "nodes", or a store member (m0, m1, m2).

        Raises LookupError if the process is not running.
        """
        store = self.store
        running = {process.name: process.pid for process in store.members if store.member(process.name).is_running()}
        return running.get(name) or self._child(name).pid

    def _socket(self, name: str) -> Path:
        """Returns the socket on which a process serves the control API."""
        return Path(self._directory.name) / f"{name}.sock"

    def _child(self, name: str) -> Component:
        """Returns the child process with this name. Raises LookupError if it is not running."""
        for child in self._children:
            if child.name == name:
                return child
        raise LookupError(f"{name} is not running")

    # -- fault injection; the process names are those of `pid_of` --------------------------------------------------------

    @property
    def store(self) -> ProcessCluster:
        assert self._store is not None, "the cluster is not started"
        return self._store

    async def kill(self, name: str) -> None:
        """Kills a process with SIGKILL. It stays down until `restart_or_resume`.

        Raises LookupError if the process is not running. Raises ValueError if the store would lose its data: an
        in-memory member can only rejoin while the others have a quorum.
        """
        if name in self._should_run:
            child = self._child(name)
            self._should_run[name].clear()
            child.kill()
            await child.wait()
            return
        names = [member.name for member in self.store.members]
        remaining = sum(1 for member in names if member != name and self.store.member(member).is_running())
        if not self._data_dir and remaining <= len(names) // 2:
            raise ValueError(
                f"without {name} the data of the store, which is in memory, would be lost; pause {name} instead"
            )
        self._killed_members.add(name)
        await self.store.member(name).kill()

    async def pause(self, name: str) -> None:
        """Pauses a process with SIGSTOP until `restart_or_resume`. Raises LookupError if it is not running."""
        if name not in self._should_run:
            await self.store.member(name).pause()
            return
        child = self._child(name)
        child.is_paused = True
        child.send_signal(signal.SIGSTOP)
        await wait_paused(child.pid)

    async def restart_or_resume(self, name: str) -> None:
        """Restarts a killed process, or resumes a paused one. Raises ValueError if the process is running."""
        paused = [child for child in self._children if child.name == name and child.is_paused]
        if paused:
            paused[0].is_paused = False
            paused[0].send_signal(signal.SIGCONT)
        elif name not in self._should_run:
            if any(row.name == name and row.state == "paused" for row in await self.store.status()):
                await self.store.member(name).resume()
            else:
                await self.store.member(name).start()
                self._killed_members.discard(name)
        elif self._should_run[name].is_set():
            raise ValueError(f"{name} is running")
        else:
            self._should_run[name].set()

    async def wait_failed(self) -> str:
        """Waits until a process has failed permanently, and returns a message for the user."""
        try:
            await self._failure.wait()
        except Exception as error:
            return str(error)

    async def stop(self) -> None:
        """Stops all processes in reverse order. Idempotent."""
        if self._transport is not None:
            await self._transport.close()
            self._transport = None
        await self._tasks.stop()
        children, self._children = self._children, []
        # Real nodes first remove their pods and the files of those, which takes seconds. The other processes stop after them.
        graces_s = {} if self._runtime == "simulated" else {"nodes": STOP_TIMEOUT_S - 2 * GRACE_S}
        clients = [child for child in children if child.name != "apiserver"]
        await finish_all(*(child.stop(graces_s.get(child.name, GRACE_S)) for child in clients))
        await finish_all(*(child.stop(GRACE_S) for child in children))
        await self._control.aclose()
        if self._store is not None:
            await self._store.stop()
        if self._store_access is not None:
            self._store_access.close()
        self._directory.cleanup()


def _is_unpaused(pid: int) -> bool:
    """Returns whether a process is known not to be paused. A system that reports no identity reports no state either."""
    return bool(find_identity(pid)) and not is_paused(pid)


class ProcessControl(Control):
    """Controls a multi-process cluster from its supervisor. `nodes` is the socket of the node process."""

    def __init__(self, cluster: SupervisedCluster, nodes: Path) -> None:
        super().__init__()
        self._cluster = cluster
        self._nodes = nodes

    async def members(self) -> Sequence[MemberStatus]:
        return await self._cluster.store.status()

    async def read_assumptions(self) -> Assumptions:
        return await self._cluster.read_assumptions()

    async def explain_decision(self, uid: str, node_name: str) -> Explanation:
        return await self._cluster.explain_decision(uid, node_name)

    def has_cloud(self) -> bool:
        return self._cluster._cloud != "none"

    def find_alive(self) -> dict[str, str]:
        """Looks at the processes, so that it also sees the effects of signals that the user has sent."""
        states = {}
        for name in COMPONENTS:
            with suppress(LookupError):  # it has exited, or the cluster has no such component
                pid = self._cluster.pid_of(name)
                is_suspended = is_paused(pid) or self.list_stopped().get(name) == "pause"
                states[name] = "paused" if is_suspended else "running"
        return states

    def list_stopped(self) -> dict[str, str]:
        """Leaves out a paused component whose process the user has since continued, or killed so that it was restarted."""
        stopped = dict(super().list_stopped())
        for name in COMPONENTS:
            with suppress(LookupError):  # it is about to be restarted
                if stopped.get(name) == "pause" and _is_unpaused(self._cluster.pid_of(name)):
                    del stopped[name]
        return stopped

    async def change(self, name: str, verb: str) -> None:
        cluster = self._cluster
        if name in (*COMPONENTS, *(member.name for member in cluster.store.members)):
            await apply_verb(
                {"kill": cluster.kill, "pause": cluster.pause, "start": cluster.restart_or_resume}, verb, name
            )
            return
        request = Request("POST", f"/kvcluster/{name}/{verb}", {}, {}, b"", LOOPBACK_USER)
        response = await forward_request(self._nodes, request)
        if response.status != 200:
            raise ValueError(decode_json(response.whole_body).obj["message"])
