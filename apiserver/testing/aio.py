"""AsyncLocalCluster: the fake cluster in the caller's event loop. `LocalCluster` (sync.py) runs it in a thread.

apiserver/cluster/in_process.py assembles and runs its components. This module adds the arguments that users give, and
what only tests need: initial objects, kubectl-like commands, routes of Services and the history of changes.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, cast
from weakref import WeakKeyDictionary

from apiserver.client import Manifests, Object, load_manifests
from apiserver.cluster.builtin_components import ComponentSettings
from apiserver.cluster.control_plane import ControlPlane
from apiserver.cluster.in_process import InProcessCluster, StoreSettings
from apiserver.cluster.kubeconfig import build_kubeconfig
from apiserver.cluster.runtimes import (
    access_control_for,
    add_implied_controllers,
    check_cloud,
    check_runtime,
    runtime_name,
)
from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.config import (
    AccessConfig,
    ApiServerConfig,
    AuthorizationMode,
    Cloud,
    Runtime,
    Switches,
    add_features,
    features_of,
)
from apiserver.controllers import Controller, choose_controllers
from apiserver.features import KubernetesVersion
from apiserver.nodes.simulated import Devices, DeviceSource
from apiserver.scheduler import SchedulerConfig
from apiserver.testing.applied import load_applied, read_crds, store_crds
from apiserver.testing.client_files import ClientFiles
from apiserver.testing.installation import InstallingCommands, OperatorSetup, is_installation
from apiserver.testing.kube import Backend
from apiserver.testing.objects import ObjectCommands
from kvcluster.support.configuration.argument_types import checked_except
from kvcluster.support.configuration.settings import split_list
from kvcluster.support.timing.virtual_clock import Time

if TYPE_CHECKING:
    from apiserver.diagnosis.history import History
    from apiserver.testing.operator.runner import OperatorRunner

log = logging.getLogger(__name__)

SETTLE_S = 2.0
"""The maximum real time that controllers get to process the objects of `apply` before the start returns.

They need milliseconds. The limit is for objects that never settle, such as a pod that keeps crashing.
"""
MANUAL_TIME_HINT = 'with time="manual", no timer of the cluster fires until you call `advance`'


class AsyncLocalCluster(InProcessCluster, Backend):
    """A Kubernetes cluster that runs in the caller's event loop.

    Use it in asyncio applications, or to call the API server in process, without sockets. For tests and scripts, prefer
    `LocalCluster`, which has its own thread and a virtual clock. `async with` starts and stops the cluster; an instance
    can be started only once.

    Example:

        async with AsyncLocalCluster(nodes=3) as cluster:
            await cluster.wait_ready()
            print(cluster.url)  # http://127.0.0.1:PORT, for any Kubernetes client
            nodes, _ = await cluster.client().list_all("nodes")
    """

    @checked_except("version", "scheduler")
    def __init__(
        self,
        *,
        nodes: int = 1,
        apply: Manifests = (),
        version: KubernetesVersion | None = None,
        feature_gates: Switches = "",
        runtime_config: Switches = "",
        time: Time = "real",
        seed: int | None = None,
        devices: Devices = (),
        runtime: Runtime = "simulated",
        runtime_socket: str | Path | None = None,
        members: int = 1,
        host: str = "127.0.0.1",
        port: int = 0,
        store_port: int | None = None,
        socket_dir: str | Path | None = None,
        snapshot: str | Path | None = None,
        etcd_servers: Sequence[str] = (),
        scheduler: SchedulerConfig | None = SchedulerConfig(),
        controllers: Iterable[str | type[Controller]] | None = ("*",),
        cloud: Cloud = "simulated",
        tls: bool = False,
        authorization: Literal["", AuthorizationMode, "Node,RBAC"] = "",
        access: AccessConfig = AccessConfig(),
        server: ApiServerConfig = ApiServerConfig(),
        tune_gc: bool = False,
    ) -> None:
        """Configures the cluster without starting it.

        Args:
            nodes: The number of nodes, which are named node-0, node-1, and so on.
            apply: Manifests to apply at startup, such as `["config/crd"]`: files, directories, YAML strings or objects.
                CRDs are installed first. The objects are part of the baseline, so they exist again after each `reset`.
            version: The Kubernetes version to serve, from "1.34" to "1.37", which is the default. A shorthand for
                `server`.
            feature_gates: The feature gates to set, such as {"HPAScaleToZero": True} (docs/versions.md).
            runtime_config: The API versions and resources to disable, such as {"batch/v1/cronjobs": False}.
            time: The clock mode. "real" follows the wall clock, "manual" moves only with `advance`, and "auto" skips
                waiting times. `AsyncLocalCluster` accepts only "real" or the `VirtualClock` of its event loop.
            seed: A random seed that gives the same UIDs, names, addresses and placements in every run. None means
                random.
            devices: The DRA devices of every simulated node: a preset such as "h100", a file, objects, or several of
                these (docs/devices.md).
            runtime: How pods run. "simulated" pods only have a status, "process" runs binaries of the host, and "cri"
                runs containers (docs/nodes.md).
            runtime_socket: The Unix socket of a running container runtime, for "cri". With None, the cluster starts
                containerd.
            members: The number of store members, 1 or 3.
            host: The address that the API server listens on.
            port: The port of the API server; 0 picks a free port.
            store_port: The TCP port of the store's first member; 0 picks a free port, and None opens no port. With
                `tls` or `authorization`, the port requires mTLS, and `store_tls` names the files.
            socket_dir: A directory for the store's Unix sockets (store.sock for the first member). Only the current
                user can open them.
            snapshot: A snapshot file of etcd or kvcluster to restore at startup. It may be from a real cluster.
            etcd_servers: The URLs of an external etcd v3 to use instead of the embedded store. `members` is then
                ignored.
            scheduler: The scheduler's configuration. None disables it, so that another scheduler, such as
                kube-scheduler, can take its place.
            controllers: The controllers to run: names, as for kube-controller-manager's --controllers, and subclasses
                of `Controller`. None disables all controllers.
            cloud: The cloud provider for simulated nodes. With "simulated", Services of type LoadBalancer get an
                address; with "none", they stay pending.
            tls: Whether to serve HTTPS, with a certificate that is generated at startup. A shorthand for `access`.
            authorization: An authorization mode such as "RBAC". A shorthand for `access`. It implies TLS, because
                kubectl sends no credentials over plain HTTP.
            access: All TLS, authentication and authorization settings. By default, the server uses plain HTTP and
                allows every request.
            server: The remaining API server settings, such as the audit log.
            tune_gc: Whether to tune Python's garbage collector for thousands of pods. This affects the whole process
                until the cluster stops: long-lived objects are frozen (`gc.freeze`), including the caller's, whose
                reference cycles are not freed meanwhile. Ignored with `etcd_servers`.

        Raises:
            TypeError: An argument is unknown.
            ValueError: A value is invalid, or conflicts with another argument.
            ManifestError: A manifest of `apply` is unreadable.
        """
        if tls or authorization:
            access = access._replace(tls=True)
        if authorization:
            modes = cast(tuple[AuthorizationMode, ...], split_list(authorization))  # the API server validates them
            access = access._replace(authorization_modes=modes)
        access = access_control_for(access, runtime)
        server = add_features(server, version, feature_gates, runtime_config)
        features = features_of(server)
        self._applied = load_applied(apply)
        self._expects_operator = isinstance(apply, OperatorSetup)
        if devices and runtime != "simulated":
            raise ValueError(
                f"devices: only for simulated nodes; with the runtime {runtime}, real drivers publish them"
            )
        if controllers is not None:
            controllers = add_implied_controllers(controllers, nodes, runtime, access)
        components = ComponentSettings(
            controllers=controllers,
            scheduler=scheduler,
            nodes=nodes,
            devices=DeviceSource(devices),
            runtime=check_runtime(runtime_name(runtime, runtime_socket)),
            seed=seed,
            has_cloud=check_cloud(cloud, nodes, runtime),
            signs_certificates=not access.tls_cert_file,
        )
        if controllers is not None:
            choose_controllers(controllers)
        if scheduler is not None and not components.has_default_scheduler:
            from apiserver.scheduler import check_config  # noqa: PLC0415 - it loads all plugins

            check_config(scheduler, version=features.version)
        sockets = None if socket_dir is None else Path(socket_dir)
        store = StoreSettings(members, store_port, sockets, snapshot, list(etcd_servers), tune_gc)
        super().__init__(store, server._replace(host=host, port=port, access=access), components, time)
        self._commands: WeakKeyDictionary[ControlPlane, ObjectCommands] = WeakKeyDictionary()
        self._files: ClientFiles | None = None
        self.is_simulated = runtime == "simulated" and not etcd_servers
        """Whether the cluster has simulated nodes, if any, and its own store."""
        self.notes: list[str] = []
        """How the cluster has deviated from the manifests of operators, in sentences."""
        self.operators: list[OperatorRunner] = []
        """The operators that have run since the start or the last restore."""

    async def _fill_store(self, plane: ControlPlane) -> None:
        applied, config = self._applied, self._server_config
        if not applied.crds or not self._starts_empty:
            return
        server = ApiServerConfig(
            version=config.version, feature_gates=config.feature_gates, runtime_config=config.runtime_config
        )
        if server not in applied.stored_crds:
            # Another cluster validates them, so that the first cluster of a process is like the later ones.
            async with AsyncLocalCluster(nodes=0, controllers=None, scheduler=None, server=server) as scratch:
                await scratch.objects.apply(applied.crds)
                applied.stored_crds[server] = await read_crds(scratch._api_server.registry)
        await store_crds(applied.stored_crds[server], plane.server.registry, plane.kv)

    async def _set_up(self) -> None:
        applied = self._applied
        objects: Sequence[Object | str] = applied.others if self._starts_empty else [*applied.crds, *applied.others]
        if objects:
            await self.wait_ready()
            loaded = load_manifests(objects)
            if is_installation(loaded, is_operator_expected=self._expects_operator or bool(applied.crds)):
                await cast(InstallingCommands, self.objects).install(loaded)
            else:
                await self.objects.apply(loaded)
            await self.settle_briefly()
        if applied.crds or applied.others:
            await self.set_baseline()

    async def settle_briefly(self) -> None:
        """Lets the components process the objects, for at most SETTLE_S."""
        if self._virtual_clock is not None:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._virtual_clock.settle(), SETTLE_S)

    async def save(self) -> ClusterSnapshot:
        return (await super().save())._replace(kubeconfig=b"" if self._files is None else self._files.read())

    def _restore_files(self, snapshot: ClusterSnapshot) -> None:
        if self._files is not None:
            self._files.restore(snapshot.kubeconfig)

    @asynccontextmanager
    async def _around_restore(self) -> AsyncIterator[None]:
        """Restarts the operators. Their tokens and their caches would not fit the restored state."""
        for operator in self.operators:
            await operator.check_exit(is_once=True)
        await self._close_operators()
        self.operators[:] = [operator for operator in self.operators if operator.is_running]
        try:
            yield
        finally:
            for operator in self.operators:
                await operator.open()

    async def _close_operators(self) -> None:
        await asyncio.gather(*(operator.close() for operator in self.operators))

    async def stop(self) -> None:
        """Stops the components, then the API server, then the store, and removes the kubeconfig file. Idempotent."""
        try:
            await self._close_operators()
            await super().stop()
        finally:
            self._remove_account_kubeconfigs()
            if self._files is not None:
                self._files.close()

    @property
    def namespace(self) -> str:
        """The namespace of objects that do not specify one."""
        return "default"

    @property
    def kubeconfig_path(self) -> Path:
        """The path of an administrator's kubeconfig, for kubectl and client libraries. It exists until `stop`."""
        if self._files is None:
            self._files = ClientFiles(self.url, self.credentials)
        return self._files.kubeconfig

    def _build_kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        return self.issue_kubeconfig(user, groups) if user else build_kubeconfig(self.url, self.credentials)

    def now_s(self) -> float:
        return self._clock.now_s()

    @property
    def objects(self) -> ObjectCommands:
        """The kubectl-like commands for test setup and assertions, such as apply, patch, wait, logs and why."""
        plane = self._started_plane  # the commands cache the discovery documents of its server
        if plane not in self._commands:
            is_manual = self._virtual_clock is not None and self._virtual_clock.mode == "manual"
            client = self.client(user_agent="test/kvcluster")
            self._commands[plane] = InstallingCommands(
                client,
                timeout_hint=MANUAL_TIME_HINT if is_manual else "",
                settle=self.settle_briefly,
                on_note=self._note,
            )
        return self._commands[plane]

    def _note(self, sentence: str) -> None:
        if sentence not in self.notes:
            self.notes.append(sentence)
            log.warning("%s", sentence)

    def commands_as(self, manager: str, on_warning: Callable[[str], None]) -> ObjectCommands:
        """Creates commands like `objects`, with another field manager. `on_warning` receives the server's warnings."""
        client = self.client(user_agent=f"{manager}/kvcluster")
        client.on_warning = on_warning
        return ObjectCommands(client, manager)

    def service(self, name: str, url: str) -> None:
        """Routes a Service to a URL, until a `reset` to a baseline without it.

        Use it when an APIService refers to a Service, but the server runs in your test. Webhooks have `install_webhooks`.

        Args:
            name: The Service as "NAMESPACE/NAME". It need not exist.
            url: The server's URL, such as "http://127.0.0.1:8080". "" restores the Service's own endpoints.

        Raises:
            ValueError: The name or the URL is malformed.
        """
        self.service_addresses.set_override(name, url)

    async def history(self, reference: str = "", *, namespace: str = "default") -> History:
        """Returns the changes since the start or the last `restore`, with their times and authors.

        Use it to find out which controller changed a field.

        Args:
            reference: One object, such as "pods/web-0". The default is all objects except Events and Leases.
            namespace: The namespace of that object.

        Returns:
            The changes, oldest first. Printing the result shows a diff for each change.

        Raises:
            ValueError: The resource is unknown.
        """
        return await self._started_plane.records.history(reference, namespace)
