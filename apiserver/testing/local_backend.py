"""LocalBackend: a store, API server, scheduler, controllers and nodes in one event loop.

It is the backend of `AsyncLocalCluster` (local_async.py), in the caller's event loop or in the thread of a `LocalCluster`.
Our commands use it directly. It assembles the parts in apiserver/cluster/.

The class itself holds only the *front* of the cluster: the settings, addresses and credentials, which never change. A
restore replaces everything else: the members of the store, and the ControlPlane (apiserver/cluster/control_plane.py). So
a client keeps its URL and its kubeconfig across `reset`, although it then talks to a new API server.

The components call the API server in process; its port is for external clients. A scheduler, controller manager or set
of nodes that fails is restarted (apiserver/cluster/components.py). After repeated failures the component stays down:
`failed` receives its error, and the other components keep running until `stop`.
"""

# ruff: noqa: PLC0415 - importing the class stays fast; a cluster loads the components that it starts

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Protocol, Self, TypeVar, cast
from weakref import WeakKeyDictionary

import orjson

from apiserver.applications import load_hook
from apiserver.client import Client, LoopClock, Manifests, Object, TimerClock, Transport
from apiserver.cluster.builtin_components import ComponentSettings
from apiserver.cluster.components import Components
from apiserver.cluster.control_plane import ControlPlane, Front
from apiserver.cluster.kubeconfig import build_kubeconfig
from apiserver.cluster.readiness import wait_unless_failed
from apiserver.cluster.runtimes import (
    access_control_for,
    add_implied_controllers,
    check_cloud,
    check_runtime,
    parse_extra_mounts,
    runtime_name,
)
from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.cluster.store import ClusterStore, OpenStore, StoreSettings
from apiserver.config import (
    AccessConfig,
    ApiServerConfig,
    AuthorizationMode,
    Cloud,
    ExtraMount,
    Runtime,
    Switches,
    add_features,
    check_observer,
    features_of,
)
from apiserver.controllers import Controller, choose_controllers
from apiserver.errors import ORDINARY_ERRORS, not_found
from apiserver.features.delays import OBSERVER_TIMEOUT_S, REACTION_TIME_S, REALISTIC, Delays
from apiserver.nodes.reports.assumptions import Assumptions
from apiserver.nodes.simulated import Devices, DeviceSource
from apiserver.objects import api
from apiserver.protocols.kubelet_socket import KubeletSocket
from apiserver.scheduler import SchedulerConfig
from apiserver.server import Credentials, InProcessTransport, Listener
from apiserver.server.admission.ignored import INGRESS_WARNING, POLICY_WARNING
from apiserver.server.admission.missing_features import MISSING_FEATURE
from apiserver.server.auth import LOOPBACK_USER, MASTERS, User
from apiserver.server.auth.user import ANONYMOUS
from apiserver.server.fault_injection import ApiFaultInjector
from apiserver.server.http import Request, is_builtin_component
from apiserver.testing.applied import AppliedObjects, load_applied, read_crds, store_crds
from apiserver.testing.backend import check_user
from apiserver.testing.client_files import ClientFiles
from apiserver.testing.installation import InstallingCommands
from apiserver.testing.objects import ObjectCommands
from apiserver.testing.packages import reject_bundles, render_charts
from apiserver.testing.renewed_tokens import RenewedTokens, write_renewed_kubeconfig
from apiserver.testing.service_accounts import AccountUse
from kvcluster.client import Client as KvClient
from kvcluster.client import TlsConfig
from kvcluster.support.concurrency.lifecycle import STOP_TIMEOUT_S, Lifecycle, Step, finish, run_stop_steps
from kvcluster.support.concurrency.tasks import finish_all
from kvcluster.support.configuration.argument_types import check_choices, checked, checked_except
from kvcluster.support.configuration.settings import split_list
from kvcluster.support.faults.ledger import Ledger
from kvcluster.support.faults.rules import FaultRule
from kvcluster.support.files.fake_files import check_real_files
from kvcluster.support.gaps import LogGaps
from kvcluster.support.reprs import format_repr
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.virtual_clock import Time, VirtualClock, find_clock

if TYPE_CHECKING:
    from apiserver.cluster.control import LocalControl
    from apiserver.cluster.hooks import CreateDashboard, Dashboard, RealNodes
    from apiserver.controllers.clouds import Cloud as CloudProvider
    from apiserver.diagnosis.history import History
    from apiserver.nodes.simulated import Fleet
    from apiserver.server import ApiServer
    from apiserver.server.registry import Registry
    from apiserver.server.upstreams import ServiceAddresses
    from kvcluster import AsyncCluster
    from kvcluster.cluster import MemberStatus
    from kvcluster.support.security.pki import PrivateKey
else:
    # The checks of arguments evaluate this annotation, and few clusters load the cloud controllers. See `_check_provider`.
    CloudProvider = object

log = logging.getLogger(__name__)

T = TypeVar("T")

READY_S = 30.0
"""How long `wait_ready` waits for the next node: the default timeout of `kubectl wait`. Then it raises TimeoutError."""
SKIP_TIMEOUT_S = 4.0
"""The real time that skipping one delay may take. All skips of the ledger must fit into the deadline of a stop."""
SETTLE_S = 2.0
"""The maximum real time that controllers get to process the objects of `apply` before the start returns.

They need milliseconds. The limit is for objects that never settle, such as a pod that keeps crashing.
"""
OBSERVED_HINT = 'with delays="observed", each state of a pod waits for your client, for up to `observer_timeout_s`'
MANUAL_TIME_HINT = 'with time="manual", no timer of the cluster fires until you call `advance`'


class AttachedOperator(Protocol):
    """What a cluster needs of an operator that runs against it. `OperatorRunner` (operator/runner.py) implements it."""

    @property
    def is_running(self) -> bool:
        """Whether the test still wants the operator to run, so that a restore must start it again."""

    async def open(self) -> None:
        """Starts the operator's process on the present control plane."""

    async def close(self) -> None:
        """Kills the operator's process. This method is idempotent."""

    async def check_exit(self, *, is_once: bool = False) -> None:
        """Raises AssertionError if the operator has exited; with `is_once`, only if no call has raised it yet."""

    async def describe(self) -> str:
        """Returns the operator's section of a failure report."""


class LocalBackend:
    """A fake Kubernetes cluster with access to its parts. `async with` starts and stops it, and it can be started only once."""

    account_token_s = 365 * 86_400
    """The lifetime of a ServiceAccount's token. It is long, because some clients never read the renewed one."""

    @checked_except("version", "scheduler")
    def __init__(
        self,
        *,
        nodes: int = 1,
        apply: Manifests = (),
        install: Manifests = (),
        version: str | None = None,
        feature_gates: Switches = "",
        runtime_config: Switches = "",
        time: Time = "real",
        reaction_time_s: float = REACTION_TIME_S,
        delays: Delays = "fast",
        observer_user_agent: str = "",
        observer_user: str = "",
        observer_timeout_s: float = OBSERVER_TIMEOUT_S,
        seed: int | None = None,
        devices: Devices = (),
        runtime: Runtime = "simulated",
        runtime_socket: str | Path | None = None,
        extra_mounts: Sequence[str] = (),
        allow_host_namespaces: bool = False,
        members: int = 1,
        host: str = "127.0.0.1",
        port: int = 0,
        store_port: int | None = None,
        socket_dir: str | Path | None = None,
        snapshot: str | Path | None = None,
        etcd_servers: Sequence[str] = (),
        scheduler: SchedulerConfig | None = SchedulerConfig(),
        controllers: Iterable[str | type[Controller[Any]]] | None = ("*",),
        cloud: Cloud | CloudProvider = "simulated",
        tls: bool = False,
        authorization: Literal["", AuthorizationMode, "Node,RBAC"] = "",
        access: AccessConfig = AccessConfig(),
        server: ApiServerConfig = ApiServerConfig(),
        strict_simulation: bool = True,
        tune_gc: bool = False,
        stop_timeout_s: float = STOP_TIMEOUT_S,
    ) -> None:
        """Configures the cluster without starting it.

        Args:
            nodes: The number of nodes, which are named node-0, node-1, and so on.
            apply: Manifests to apply at startup, such as `["config/crd"]`: files, directories, YAML strings or objects.
                CRDs are installed first. The objects are part of the baseline, so they exist again after each `reset`.
            install: The manifests of an operator, such as `["config/default"]`. They are adapted to the cluster as by
                `KubeCluster.install`, precede the objects of `apply`, and are part of the baseline too.
            version: The Kubernetes version to serve, from "1.34" to "1.37", which is the default. A shorthand for
                `server`, whose version it replaces if that is the default. "v1.35", "1.35.0" and "1.35.x" mean "1.35".
            feature_gates: The feature gates to set, such as {"HPAScaleToZero": True} (docs/versions.md).
            runtime_config: The API versions and resources to enable or disable, such as {"batch/v1/cronjobs": False}.
            time: The clock mode. "real" follows the wall clock, "manual" moves only with `advance`, and "auto" skips
                waiting times. `AsyncLocalCluster` has only the real time of its caller's event loop.
            reaction_time_s: After a client's watch was sent a change, `advance` and "auto" move at most 50 s ahead until
                the clients have been quiet for this many seconds of real time. A wait lasts at most 20 times as long; a
                resource that still changes then is ignored until it pauses. 0 turns the waits off.
            delays: With "realistic", effects take as long as in Kubernetes, such as 5 s for deleting a namespace, so that a
                missing wait fails (docs/limits.md). With "observed", a pod also keeps each state until the client under
                test, the observer, has seen it (docs/simulated-pods.md). A shorthand for `server`.
            observer_user_agent: The observer's User-Agent, as `user_agent` of a fault. By default, every client counts.
            observer_user: The observer's user name, as `user` of a fault.
            observer_timeout_s: How long a state waits for the observer, in seconds of real time.
            seed: A random seed that gives the same UIDs, names, addresses and placements in every run. None means
                random.
            devices: The DRA devices of every simulated node: a preset such as "h100", a file, objects, or several of
                these (docs/devices.md).
            runtime: How pods run. "simulated" pods only have a status, "process" runs binaries of the host, and "cri"
                runs containers (docs/nodes.md).
            runtime_socket: The Unix socket of a running container runtime, for "cri". With None, the cluster starts
                containerd.
            extra_mounts: The files and directories of the host that real nodes have, each as `HOST_PATH[:NODE_PATH][:ro]`,
                such as `["./src:/src:ro"]`. All other paths of hostPath volumes belong to the node, and start empty.
            allow_host_namespaces: Whether pods with `hostPID` or `hostIPC` start with the runtime "cri". They can reach
                your processes and files.
            members: The number of store members, 1 or 3.
            host: The address that the API server listens on.
            port: The port of the API server; 0 picks a free port.
            store_port: The TCP port of the store's first member; 0 picks a free port, and None opens no port. With
                `tls` or `authorization`, the port requires mTLS, and `store_tls` names the files.
            socket_dir: A directory for the store's Unix sockets (store.sock for the first member). Only the current
                user can open them.
            snapshot: A snapshot file of etcd or kvcluster to restore at startup. It may be from a real cluster.
            etcd_servers: The URLs of an external etcd v3 to use instead of the embedded store. It cannot be combined
                with `members`, `store_port`, `socket_dir`, `snapshot` or `tune_gc`, which configure the embedded store.
            scheduler: The scheduler's configuration. None disables it, so that another scheduler, such as
                kube-scheduler, can take its place.
            controllers: The controllers to run: names, as for kube-controller-manager's --controllers, and subclasses
                of `Controller`. None disables all controllers.
            cloud: The cloud provider for simulated nodes. With "simulated", Services of type LoadBalancer get an
                address; with "none", they stay pending. It can also be your own `apiserver.controllers.clouds.Cloud`.
            tls: Whether to serve HTTPS, with a certificate that is generated at startup. A shorthand for `access`.
            authorization: An authorization mode such as "RBAC". A shorthand for `access`. It implies TLS, because
                kubectl sends no credentials over plain HTTP.
            access: All TLS, authentication and authorization settings. By default, the server uses plain HTTP and
                allows every request.
            server: The remaining API server settings, such as the audit log.
            strict_simulation: Whether a test fails with `SimulationError` if the simulation could not do what Kubernetes
                does, such as the exec of an unknown program. Otherwise that is only logged (docs/faults.md).
            tune_gc: Whether to tune Python's garbage collector for thousands of pods. This affects the whole process
                until the cluster stops: long-lived objects are frozen (`gc.freeze`), including the caller's, whose
                reference cycles are not freed meanwhile.
            stop_timeout_s: The deadline of the stop, in seconds. If a callback, such as a controller of yours, is still
                running then, the stop releases the ports and files, and raises a TimeoutError that names the callback.

        Raises:
            TypeError: An argument is unknown.
            ValueError: A value is invalid, or conflicts with another argument.
            ManifestError: A manifest of `apply` or `install` is unreadable.
        """
        # These settings can be arguments, or fields of `server`.
        host = _choose_setting("host", host, server)
        port = _choose_setting("port", port, server)
        seed = _choose_setting("seed", seed, server)
        access = _choose_setting("access", access, server)

        # The shorthands become part of `access` and `server`.
        if tls or authorization:
            access = access._replace(tls=True)
        if authorization:
            modes = cast(tuple[AuthorizationMode, ...], split_list(authorization))  # the API server validates them
            if tuple(access.authorization_modes) not in (AccessConfig().authorization_modes, modes):
                raise ValueError("authorization and access.authorization_modes differ; set only one of them")
            access = access._replace(authorization_modes=modes)
        access = access_control_for(access, runtime)
        server = add_features(server, version, feature_gates, runtime_config)
        if delays != "fast":
            server = server._replace(delays=delays)
        server = server._replace(
            observer_user_agent=_choose_setting("observer_user_agent", observer_user_agent, server),
            observer_user=_choose_setting("observer_user", observer_user, server),
            observer_timeout_s=_choose_setting("observer_timeout_s", observer_timeout_s, server),
            reaction_time_s=_choose_setting("reaction_time_s", reaction_time_s, server),
        )
        features = features_of(server)
        check_choices(server)
        check_choices(access)

        # All arguments are validated now, so that a mistake is reported at the line that has made it.
        if nodes < 0:
            raise ValueError(f"nodes must be at least 0, not {nodes}")
        if min(server.max_logged_requests, server.max_log_lines) < 1:
            raise ValueError("server.max_logged_requests and server.max_log_lines must be at least 1")
        if not 0 <= server.reaction_time_s < math.inf:
            raise ValueError(f"reaction_time_s must be at least 0 and finite, not {server.reaction_time_s}")
        check_observer(server, has_simulated_nodes=runtime == "simulated" and nodes > 0)
        self._applied = load_applied(apply)
        reject_bundles(install)
        self._installed = load_applied(render_charts(install, "default", f"v{features.release}"))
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
            extra_mounts=parse_extra_mounts(extra_mounts, runtime),
            allow_host_namespaces=allow_host_namespaces,
            seed=seed,
            has_cloud=isinstance(cloud, str) and check_cloud(cloud, nodes, runtime),
            cloud_provider=None if isinstance(cloud, str) else _check_provider(cloud, controllers),
            signs_certificates=not access.tls_cert_file,
        )
        if controllers is not None:
            choose_controllers(controllers)  # raises for an unknown name
        if scheduler is not None and not components.has_default_scheduler:
            from apiserver.scheduler import check_config  # it loads all plugins

            check_config(scheduler, version=features.version)

        # The front: what the cluster keeps for its whole life.
        self.may_change_port = False
        """Whether the start takes any free port if `port` cannot be bound."""
        sockets = None if socket_dir is None else Path(socket_dir)
        self._store = ClusterStore(StoreSettings(members, store_port, sockets, snapshot, list(etcd_servers), tune_gc))
        self._server_config = server._replace(host=host, port=port, access=access)
        self._version = features.version
        self._virtual_clock = find_clock(time)
        self._clock: TimerClock = self._virtual_clock or LoopClock()
        # Components that start on demand do not send their initial requests, which an audit log would have to show.
        is_audited = bool(server.audit.log_path)
        are_on_demand = self._virtual_clock is not None and self._store.starts_empty and not is_audited
        self._settings = components._replace(are_on_demand=are_on_demand)
        self._front: Front | None = None
        self._files: ClientFiles | None = None
        self._dashboard: Dashboard | None = None
        self._restoring = asyncio.Lock()
        self._is_simulated = runtime == "simulated" and not etcd_servers
        self._account_uses: list[AccountUse] = []
        timers = self._clock if self._virtual_clock is None else self._virtual_clock.deferred_timers
        self.renewed_tokens = RenewedTokens(timers, lambda: self.api_server.account_tokens)
        self.lifecycle = Lifecycle("the cluster", self._list_stop_steps(), stop_timeout_s)
        self.ledger = Ledger(is_strict=strict_simulation, skip_delays=self._skip_pod_delay)
        """The faults that have had no effect yet, and the failures of the simulation."""
        self.baseline: ClusterSnapshot | None = None
        """The state that `reset` restores."""
        self.failed: asyncio.Future[None] | None = None
        """A future, created by `start`, that receives the error of a component that has failed permanently."""
        self.notes: list[str] = []
        """Sentences that say how the cluster has deviated from the manifests of an operator."""
        self.operators: list[AttachedOperator] = []
        """The operators that have run since the start or the last restore."""

        self._taken_assumptions = Assumptions()  # the part of the record that `take_new_assumptions` leaves out
        self._restored_away = Assumptions()  # what it has yet to return from the records of earlier control planes

        # What a restore replaces.
        self._plane: ControlPlane | None = None
        self._commands: WeakKeyDictionary[ControlPlane, ObjectCommands] = WeakKeyDictionary()

    def __repr__(self) -> str:
        return format_repr(self, lambda: self.summary)

    @property
    def summary(self) -> str:
        """The state and the main arguments, for `repr`."""
        if self.lifecycle.is_stopped:
            state = "stopped"
        elif self._front is None or not self._front.listener.bound_url:
            state = "not started"
        else:
            state = f"running at {self._front.listener.bound_url}"
        time = "real" if self._virtual_clock is None else self._virtual_clock.mode
        return f"{state}, version={self._version}, nodes={self._settings.nodes}, time={time}"

    # -- start and stop ------------------------------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    def adopt_store(self, store: OpenStore) -> None:
        """Makes `start` use a store that is already open, instead of starting one."""
        self._store.adopted = store

    def name_nodes(self, names: Sequence[str]) -> None:
        """Makes `start` give the nodes these names, one for each node, instead of node-0, node-1, and so on."""
        assert len(names) in (0, self._settings.nodes)
        self._settings = self._settings._replace(node_names=tuple(names))

    async def start(self) -> None:
        """Starts all components, beginning with the store. If one fails to start, the others are stopped.

        It does not wait for the nodes to become Ready, unless there are objects to apply; `wait_ready` does.

        Raises:
            RuntimeError: The cluster has been started before, or pyfakefs is active.
            ManifestError: The kind of an object in `apply` is unknown.
            StatusError: The server has rejected an object in `apply`.
        """
        await self.lifecycle.start(self._start_components)

    async def start_for_test(self) -> None:
        """Starts all components, waits until the nodes are Ready, and sets the baseline. `lifecycle.start` calls it."""
        await self._start_components()
        await self.wait_ready()
        await self.set_baseline()
        # A reset leaves the request log empty. A new cluster must look the same, so the requests of the start are dropped.
        self.fault_injector.requests.clear()

    async def _start_components(self) -> None:
        check_real_files()
        self._loop = asyncio.get_running_loop()
        self.failed = self._loop.create_future()

        # The front, which a restore keeps.
        config = self._server_config._replace(seed=self._settings.seed, has_own_nodes=self._has_own_nodes())
        listener = Listener(config)
        kv = await self._store.open(self._virtual_clock, self._settings.seed, is_secured=not config.access.is_open)
        self._front = Front(
            server=config,
            components=self._settings,
            clock=self._clock,
            listener=listener,
            kubelet_socket=KubeletSocket(),
            store=self._store.embedded,
            members=self.members,
            on_fail=self._component_failed,
            ledger=self.ledger,
        )

        # The first control plane. Once it exists, the stop closes the client of the store through it.
        try:
            self._plane = self._build_plane(self._front, kv)
        except BaseException:
            await kv.close()
            raise
        listener.bind(may_change_port=self.may_change_port)
        await self._store_crds(self._installed, self._plane)
        await self._store_crds(self._applied, self._plane)
        await self._plane.start(logs_requests=self._virtual_clock is not None)

        await self._apply_initial_objects()

    def _build_plane(self, front: Front, kv: KvClient) -> ControlPlane:
        plane = ControlPlane(front, kv)
        plane.builtin.on_client_request = self._note_client_request
        plane.server.account_tokens.find_first = self.renewed_tokens.find_first
        return plane

    def _has_own_nodes(self) -> bool:
        """Returns the value of `ApiServerConfig.has_own_nodes` for this cluster."""
        if self._settings.nodes > 0:
            return True
        if self._store.adopted is not None:
            return self._server_config.has_own_nodes
        # A cluster that starts without nodes may get some later, from `apiserver nodes`. But if it starts from a
        # snapshot, the Node objects in its store describe the machines of another cluster.
        return self._store.settings.snapshot is None

    async def _store_crds(self, applied: AppliedObjects, plane: ControlPlane) -> None:
        """Writes CRDs into a new store before the API server starts, which is faster than applying them."""
        config = self._server_config
        if not applied.crds or not self._store.starts_empty:
            return
        server = ApiServerConfig(
            version=config.version, feature_gates=config.feature_gates, runtime_config=config.runtime_config
        )
        if server not in applied.stored_crds:
            # The CRDs are validated once in a process, by a scratch cluster. If this cluster validated them, its history and
            # its resourceVersions would differ from those of the later clusters, which only copy the result.
            async with LocalBackend(nodes=0, controllers=None, scheduler=None, server=server) as scratch:
                await scratch.objects.apply(map(orjson.loads, applied.crds))  # a string would be parsed as YAML
                applied.stored_crds[server] = await read_crds(scratch.api_server.registry)
        await store_crds(applied.stored_crds[server], plane.server.registry, plane.kv)

    async def _apply_initial_objects(self) -> None:
        """Writes the objects of `install` and `apply` that `_store_crds` has not stored, and sets the baseline."""
        to_install = self._find_unstored(self._installed)
        to_apply = self._find_unstored(self._applied)
        if to_install or to_apply:
            await self.wait_ready()
            if to_install:
                await self.objects.install(to_install)
            await self.objects.apply(to_apply)
            await self.settle_briefly()
        if to_install or to_apply or self._installed.crds or self._applied.crds:
            await self.set_baseline()

    def _find_unstored(self, given: AppliedObjects) -> Sequence[Object | str]:
        if self._store.starts_empty:
            return given.others
        return [*given.crds, *given.others]

    def _component_failed(self, error: Exception) -> None:
        if self.failed is not None and not self.failed.done():
            self.failed.set_exception(error)

    async def stop(self) -> None:
        """Stops the components, then the API server, then the store, and removes the kubeconfig file. Idempotent.

        Raises:
            TimeoutError: A callback is still running after `stop_timeout_s`. The other steps have run nevertheless.
        """
        await self.lifecycle.stop()

    def _list_stop_steps(self) -> list[Step]:
        """Only `_stop_components` waits for the user's callbacks. If it hangs, the later steps still release everything."""
        return [
            self._close_operators,
            self.renewed_tokens.close,
            self._stop_dashboard,
            self._stop_components,
            self._stop_server,
            self._store.close,
            self._cancel_failed,
            self.remove_files,
        ]

    async def _close_operators(self) -> None:
        await finish_all(*(operator.close() for operator in self.operators), expected=ORDINARY_ERRORS)

    async def _stop_dashboard(self) -> None:
        if self._dashboard is not None:
            await self._dashboard.stop()

    async def _stop_components(self) -> None:
        if self._front is not None:
            self._front.listener.stop_accepting()
        async with self._restoring:  # a restore in progress would start another control plane
            if self._plane is not None:
                await self._plane.stop_components()

    async def _stop_server(self) -> None:
        if self._front is None:
            return
        try:
            if self._plane is not None:
                await self._plane.stop_server()
        finally:
            await self._front.kubelet_socket.close()
            await self._front.listener.close()

    def _cancel_failed(self) -> None:
        if self.failed is not None:
            self.failed.cancel()

    def remove_files(self) -> None:
        """Removes the kubeconfig and kubectl's cache. It is idempotent, and works in any thread."""
        if self._files is not None:
            self._files.close()

    # -- addresses and credentials -------------------------------------------------------------------------------------

    @property
    def _started_plane(self) -> ControlPlane:
        assert self._plane is not None, "the cluster is not started"
        return self._plane

    @property
    def api_server(self) -> ApiServer:
        """The API server. A restore replaces it."""
        return self._started_plane.server

    @property
    def registry(self) -> Registry:
        """The registry of the API server, with its catalog of kinds and its clock. A restore replaces it."""
        return self.api_server.registry

    @property
    def service_addresses(self) -> ServiceAddresses:
        """The addresses at which the API server reaches Services, such as those of webhooks. A restore replaces it."""
        return self.api_server.service_addresses

    @property
    def _listener(self) -> Listener:
        assert self._front is not None, "the cluster is not started"
        return self._front.listener

    @property
    def url(self) -> str:
        """The URL of the API server."""
        return self._listener.url

    @property
    def direct_urls(self) -> list[str]:
        """The URLs that clients must reach without a proxy."""
        return [self._listener.bound_url, *self.store_urls]

    @property
    def store_urls(self) -> list[str]:
        """The URL of each member of the store; empty if the store has neither ports nor sockets."""
        return self._store.urls

    @property
    def store_url(self) -> str:
        """The URL of the store's first member, for etcd clients.

        Raises:
            RuntimeError: The store has neither a port nor a socket. Pass `store_port=0`.
        """
        if not self._store.urls:
            raise RuntimeError("the store has no port; use store_port=0")
        return self._store.urls[0]

    @property
    def store_tls(self) -> TlsConfig:
        """The client certificate files for `store_url`; empty if it requires none."""
        return self._store.client_tls

    @property
    def store(self) -> AsyncCluster:
        """The embedded store, for example for fault injection. Not available with `etcd_servers`."""
        assert self._store.embedded is not None, "the cluster is not started, or it uses an external store"
        return self._store.embedded

    def _add_certificate(
        self, trust: Credentials, user: str, groups: Sequence[str], key: PrivateKey | None = None
    ) -> Credentials:
        """Returns `trust` with a new client certificate for a user, signed by the cluster's certificate authority."""
        from kvcluster.support.security.pki import KeyPair, issue_client, reuse_kubeconfig_key

        authority = KeyPair(*self._listener.signing_key_pair)
        issued = issue_client(authority, user, groups, key=key or reuse_kubeconfig_key(user, *groups))
        return trust._replace(certificate=issued.certificate, key=issued.key)

    async def enforce_rbac(self) -> None:
        """Makes a cluster that allows every request enforce the roles of ServiceAccounts. Snapshots include this."""
        await self.api_server.enforce_rbac()

    async def admit_process(self, name: str, service_account: str, key: PrivateKey | None = None) -> dict[str, Any]:
        """Builds a kubeconfig for one process, so that faults and the request log can tell that process from others.

        The URL in the kubeconfig is always HTTPS, because clients send no credentials over plain HTTP.

        Args:
            name: The name of the process, as in `Match.process`.
            service_account: The ServiceAccount, as "NAMESPACE/NAME", whose token and rights the process gets. With "",
                it gets the client certificate of an administrator.
            key: The private key of that certificate. Processes that share it can authenticate as each other.

        Returns:
            The kubeconfig as a dictionary.

        Raises:
            StatusError: The ServiceAccount does not exist.
        """
        url, trust = await self._listener.open_tls()
        if not service_account:
            return build_kubeconfig(url, self._add_certificate(trust, name, [MASTERS], key))
        namespace, _, account_name = service_account.partition("/")
        await self.enforce_rbac()
        account = await self.registry.find_cached("serviceaccounts", namespace, account_name)
        if account is None:
            raise not_found("", "serviceaccounts", account_name)
        token = self.api_server.issue_process_token(account, name)
        return build_kubeconfig(url, trust._replace(token=token), namespace)

    @property
    def trust(self) -> Credentials:
        """The part of the credentials with which a client verifies the API server."""
        return self._listener.trust

    @property
    def credentials(self) -> Credentials:
        """An administrator's credentials for the API server."""
        return self._listener.credentials

    @checked
    def client(self, user: User = LOOPBACK_USER, *, user_agent: str = "") -> Client:
        """Creates a client that calls the API server in process, without sockets.

        Args:
            user: The user that requests are authenticated as. The default is allowed to do everything.
            user_agent: The client's User-Agent, which becomes its field manager in managedFields.

        Returns:
            A client for the cluster's event loop. It keeps working after a restore.
        """
        transport = InProcessTransport(self._listener.switch, self._loop, user, explain_held_pod=self._explain_held_pod)
        return Client(transport, clock=self._clock, user_agent=user_agent)

    def _explain_held_pod(self, pod: Object) -> str:
        return "" if self._plane is None else self._plane.builtin.explain_held_pod(pod)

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

    @checked
    def kubeconfig(self, user: str = "", groups: Sequence[str] = ()) -> dict[str, Any]:
        """Builds the kubeconfig of a user; "" means the administrator. See `KubeCluster.kubeconfig`."""
        check_user(user, groups)
        if not user:
            return build_kubeconfig(self.url, self.credentials)
        if not self._server_config.access.is_open:
            return build_kubeconfig(self.url, self._add_certificate(self.trust, user, groups))
        # A server without access control asks for no certificate, so the client must impersonate the user.
        impersonation: dict[str, Any] = {"as": user}
        if groups:
            impersonation["as-groups"] = list(groups)
        document = build_kubeconfig(self.url)
        document["users"][0]["user"] |= impersonation
        return document

    def connect(self, kubeconfig: Path) -> Transport:
        """Returns a transport that reaches the API server over HTTP, with the credentials in a kubeconfig file."""
        from apiserver.client import HttpTransport, load_kubeconfig

        return HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))

    # -- the components ------------------------------------------------------------------------------------------------

    @property
    def control(self) -> LocalControl:
        """The handler of the control API (control.py)."""
        return self._started_plane.control

    @property
    def components(self) -> Components:
        """The supervisor of the scheduler, the controllers and the nodes. A restore replaces it."""
        return self._started_plane.supervisor

    async def dashboard(self) -> str:
        """Starts the dashboard, unless it is running. It runs until the cluster stops.

        Returns:
            The dashboard's URL. It contains a secret token, and anyone on the host who knows it can control the
            cluster.
        """
        if self._dashboard is None:
            create_dashboard: CreateDashboard = load_hook("dashboard")
            self._dashboard = create_dashboard(self.client(user_agent="dashboard/kvcluster"))
            await self._dashboard.start()
        return self._dashboard.url

    @property
    def fault_injector(self) -> ApiFaultInjector:
        """The request log (`requests`) and the fault injector (`faults`) of the API server.

        With a virtual clock, logging begins at startup; otherwise it begins when this property is first read.
        """
        return self._started_plane.builtin.intercept_requests()

    async def prepare_fault(self, options: Mapping[str, Any]) -> None:
        """Wakes the dormant components that a fault selects. Call it before the fault is injected.

        A dormant component has no watches. So a fault such as `drop_watches(user_agent=…)` would find nothing to drop.

        Args:
            options: The keyword arguments of the fault. Its `user` and `user_agent` select the components.
        """
        await self._started_plane.builtin.wake_clients(options.get("user", ""), options.get("user_agent", ""))

    async def flush_logs(self) -> None:
        """Waits until the clients that follow the log of a simulated container have been sent its lines."""
        from apiserver.testing.log_followers import flush_logs  # noqa: PLC0415 - aiohttp is slow to load

        streams = [stream.log_source for stream in self.fault_injector.faults.watches]
        await flush_logs(streams, self.fleet.log_followers)

    async def begin_outage(self) -> FaultRule[Any]:
        """Takes the API server away from its clients, until the rule ends. See `LocalCluster.outage`."""
        # The listener outlives a control plane, so none may stop while it pauses the listener.
        async with self._restoring:
            return await self.fault_injector.faults.outage()

    def write_account_kubeconfig(self, path: Path, kubeconfig: dict[str, Any]) -> None:
        """Writes the kubeconfig of a ServiceAccount, and renews its token until the cluster stops."""
        write_renewed_kubeconfig(path, kubeconfig, self.renewed_tokens.keep(kubeconfig["users"][0]["user"]["token"]))

    def expect_use(self, service_account: str) -> AccountUse:
        """Begins to check that clients use a ServiceAccount, which is given as "NAMESPACE/NAME"."""
        use = AccountUse(service_account, self.ledger)
        self._account_uses = [earlier for earlier in self._account_uses if not earlier.is_over] + [use]
        return use

    def _note_client_request(self, user: str, request: Request) -> None:
        # A client without valid credentials is no administrator. It may be a health check, or have a revoked token.
        if not self._account_uses or user in ("", ANONYMOUS):
            return
        user_agent = request.headers.get("user-agent", "")
        if is_builtin_component(user_agent):  # also the commands of `kube`
            return
        summary = f"{request.method} {request.path} by {user_agent.partition('/')[0] or 'a client'} as {user}"
        for use in self._account_uses:
            use.note_request(user, summary)

    def check_simulated(self, method: str) -> None:
        """Raises ValueError if the cluster has real nodes or an external store. The message names `method`."""
        if not self._is_simulated:
            raise ValueError(f"{method} needs a cluster with simulated nodes and its own store")

    @property
    def fleet(self) -> Fleet:
        """The simulated nodes.

        Raises:
            RuntimeError: The cluster has no simulated nodes.
        """
        from apiserver.nodes.simulated import Fleet

        nodes = self.nodes
        if not isinstance(nodes, Fleet):
            raise RuntimeError('the cluster has no simulated nodes; it needs nodes=1 or more, and runtime="simulated"')
        return nodes

    @property
    def real_nodes(self) -> RealNodes:
        """The nodes that run pods as processes or containers.

        Raises:
            RuntimeError: The cluster has no real nodes.
        """
        if self._plane is None or self._plane.builtin.real_nodes is None:
            raise RuntimeError("the cluster has no real nodes")
        return self._plane.builtin.real_nodes

    @property
    def limitations(self) -> str:
        """The features that real nodes lack on this host, such as Services; "" if none. Valid after `wait_ready`."""
        if self._plane is None or self._plane.builtin.real_nodes is None:
            return ""
        return self._plane.builtin.real_nodes.limitations

    @property
    def nodes(self) -> Fleet | RealNodes | None:
        """The simulated or the real nodes; None without nodes."""
        if self._plane is None:
            return None
        return self._plane.nodes

    def read_assumptions(self) -> Assumptions:
        """Returns what the nodes have assumed about containers, including those of deleted pods."""
        return self._started_plane.builtin.assumptions.read()

    def describe_seen_states(self) -> str:
        """Returns the lines of a report that say which states of pods the client has seen; "" without such a record."""
        gate = self._started_plane.builtin.gate
        return "" if gate is None else gate.describe()

    def take_observer_warning(self) -> str:
        """Returns a warning, once, if the observer of `delays="observed"` seems to have the wrong name; otherwise ""."""
        if self._plane is None or self._plane.builtin.gate is None:
            return ""
        return self._plane.builtin.gate.take_warning()

    def take_new_assumptions(self) -> Assumptions:
        """Returns what was assumed since the last call, even if a restore has removed it from the record since."""
        if self._plane is None:
            return Assumptions()
        current = self.read_assumptions()
        new = self._restored_away.merge(current.since(self._taken_assumptions))
        self._taken_assumptions, self._restored_away = current, Assumptions()
        return new

    async def members(self) -> Sequence[MemberStatus]:
        """Queries the status of the store's members. This also works with `etcd_servers`.

        Returns:
            One status for each member.
        """
        assert self._plane is not None, "the cluster is not started"
        return await self._store.query_members()

    @property
    def timers(self) -> TimerClock:
        """The cluster's time and timers. Unlike `clock`, it also exists in real time, and it cannot be advanced."""
        return self._clock

    @property
    def is_seeded(self) -> bool:
        return self._settings.seed is not None

    @property
    def clock(self) -> VirtualClock:
        """The virtual clock that all components share.

        Raises:
            RuntimeError: The cluster uses the real clock.
        """
        if self._virtual_clock is None:
            raise RuntimeError(
                "advance and settle need a cluster with an event loop of its own: "
                "use `async with LocalCluster() as kube` and `await kube.aio.settle()`"
            )
        return self._virtual_clock

    def now_s(self) -> float:
        """Returns the time of the cluster's clock, in seconds since the epoch."""
        return self._clock.now_s()

    async def settle(self, timeout_s: float) -> None:
        """Waits until the cluster is idle. Its TimeoutError names the controllers that keep asking for a missing resource."""
        try:
            await self.clock.settle(timeout_s=timeout_s)
        except TimeoutError as error:
            causes = [] if self._plane is None else self._plane.builtin.describe_not_served()
            if not causes:
                raise
            raise TimeoutError("\n".join([str(error), *causes])) from None

    async def settle_briefly(self) -> None:
        """Waits until the components have processed the latest changes, but for at most SETTLE_S."""
        if self._virtual_clock is not None:
            with suppress(TimeoutError):
                await self._virtual_clock.settle(timeout_s=SETTLE_S)

    async def _skip_pod_delay(self) -> None:
        """Lets a new pod start and pass its first state. An advance also ends waits for the observer."""
        if self._plane is None:
            return
        if self._plane.server.config.delays == "fast":
            if self._virtual_clock is not None:
                await self._virtual_clock.wait_at_rest()  # otherwise the check would race with the start
            return
        creation_s = 4 * REALISTIC.controller_reaction_s  # for a chain such as Deployment, ReplicaSet and pod
        delay_s = creation_s + REALISTIC.pod_start_s + REALISTIC.pod_state_s
        if self._virtual_clock is None or self._virtual_clock.is_advancing:
            await unpatched.sleep(delay_s)
            return
        with suppress(TimeoutError):  # a busy cluster is never idle
            async with asyncio.timeout(SKIP_TIMEOUT_S):
                await self._virtual_clock.advance(delay_s)

    async def wait_ready(self, timeout_s: float = READY_S) -> None:
        """Waits until every simulated node is Ready, accepts pods, and has published its devices.

        Args:
            timeout_s: How long to wait for the next node to become ready, in seconds of real time.

        Raises:
            TimeoutError: No further node became ready within `timeout_s`.
            ValueError: Real nodes cannot run pods on this host.
        """
        readiness = self._started_plane.builtin.wait_ready(self.client(user_agent="test/kvcluster"), timeout_s)
        if self._settings.runtime == "simulated":
            await readiness
        else:
            await wait_unless_failed(readiness, self.wait_failed())

    async def wait_failed(self) -> BaseException:
        """Waits until a component has failed permanently, and returns its error."""
        assert self.failed is not None
        await asyncio.wait([self.failed])
        error = self.failed.exception()
        assert error is not None
        return error

    # -- commands ------------------------------------------------------------------------------------------------------

    @property
    def objects(self) -> ObjectCommands:
        """The kubectl-like commands for test setup and assertions, such as apply, patch, wait, logs and why."""
        # The commands cache the discovery documents of an API server, so each control plane needs its own commands.
        plane = self._started_plane
        if plane not in self._commands:
            timeout_hint = ""
            if self._virtual_clock is not None and self._virtual_clock.mode == "manual":
                timeout_hint = MANUAL_TIME_HINT
            if self._server_config.delays == "observed":
                timeout_hint = "; ".join(filter(None, (OBSERVED_HINT, timeout_hint)))
            client = self.client(user_agent="test/kvcluster")
            client.on_warning = self._note_warning
            self._commands[plane] = InstallingCommands(
                client,
                clock=self._clock,
                timeout_hint=timeout_hint,
                settle=self.settle_briefly,
                on_note=self._note,
                find_log_gap=self._find_log_gap,
            )
        return self._commands[plane]

    def _note_warning(self, warning: str) -> None:
        """Keeps the server's warning that an object has no effect. The others, such as deprecations, are the original's."""
        if warning in (POLICY_WARNING, INGRESS_WARNING) or MISSING_FEATURE in warning:
            self.ledger.limits[warning] = None

    def _find_log_gap(self, pod: Object, container: str, previous: bool) -> LogGaps:
        fleet = self._started_plane.builtin.fleet
        if fleet is None:
            return LogGaps()
        # The objects of the test API have no types.
        return fleet.find_log_gap(cast("api.Pod", pod), container, previous=previous)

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
        """Makes the API server send its requests for a Service to a URL. See `LocalCluster.service`."""
        self.service_addresses.set_override(name, url)

    async def history(
        self, reference: str = "", *, namespace: str | None = None, since: float | None = None
    ) -> History:
        """Returns the changes since the start, or the last `restore` or `set_baseline`, with their times and authors.

        See `LocalCluster.history`.
        """
        if namespace is not None and not reference:
            raise ValueError(
                f'namespace {namespace!r} needs a reference, such as "pods/web-0"; without one, a history has all namespaces'
            )
        return await self._started_plane.records.history(reference, namespace or "default", since)

    async def read_kept_history(self) -> History:
        """Returns the changes of all objects for a report, which shows a gap instead of raising."""
        return await self._started_plane.records.kept_history()

    # -- snapshots -----------------------------------------------------------------------------------------------------

    async def snapshot(self) -> ClusterSnapshot:
        """Captures the objects, the clock, the simulated nodes and the routes of `service`, but no faults or pod rules.

        See `LocalCluster.snapshot`.
        """
        state = await self.save()
        return state._replace(pod_rules={}, down_nodes=(), faults=(), kubeconfig=None)

    async def save(self) -> ClusterSnapshot:
        """Captures what `snapshot` does, and also the faults, pod rules, failed nodes and kubeconfig, for a baseline."""
        if self._store.embedded is None:
            raise RuntimeError("a cluster with an external store has no snapshots")
        async with self._restoring:
            state = await self._started_plane.save()
        kubeconfig = b"" if self._files is None else self._files.read()
        return state._replace(kubeconfig=kubeconfig)

    async def restore(self, snapshot: ClusterSnapshot) -> None:
        """Replaces the cluster by a new one with the state of a snapshot. Its address and its credentials stay.

        See `LocalCluster.restore`.
        """
        front = self._front
        store = self._store.embedded
        if front is None or store is None or self.lifecycle.is_stopped:
            raise RuntimeError("the cluster is not running, or it uses an external store")
        if self._virtual_clock is not None:
            self._virtual_clock.stop_advancing("the cluster was restored while the clock was being advanced")

        await self.ledger.wait_for_hits()

        # Operators are restarted, because their tokens and their caches would not fit the restored state.
        for operator in self.operators:
            await operator.check_exit(is_once=True)
        await self._close_operators()
        self.operators[:] = [operator for operator in self.operators if operator.is_running]
        try:
            async with self._restoring:
                if self.lifecycle.is_stopped:
                    raise RuntimeError("the cluster was stopped during the restore")
                front.listener.switch.suspend()  # requests wait from now on, until `_replace_plane` resumes them
                with self.ledger.checking_rules():  # raises UnusedFaultError, after the restore
                    await finish(self._replace_plane(front, store, snapshot))
        finally:
            for operator in self.operators:
                if not self.lifecycle.is_stopped:
                    await operator.open()

    async def _replace_plane(self, front: Front, store: AsyncCluster, snapshot: ClusterSnapshot) -> None:
        """Stops the control plane, and starts a new one from the snapshot. Then it resumes the waiting requests.

        The caller must not cancel it, because a cluster that is half restored has no API server.
        """
        assert self._restoring.locked()
        old_plane = self._started_plane
        switch = front.listener.switch
        try:
            overdue = await self._stop_replaced_plane(old_plane)
            self._restored_away = self.take_new_assumptions()
            self._taken_assumptions = snapshot.components.assumptions
            if self._virtual_clock is not None and snapshot.clock is not None:
                self._virtual_clock.rewind(snapshot.clock)
            await store.snapshots.restore_keyspace(snapshot.store)
            if self._files is not None:
                self._files.restore(snapshot.kubeconfig)
            self._plane = self._build_plane(front, store.client())
            await self._plane.start(snapshot, logs_requests=old_plane.builtin.fault_injector is not None)
            self.renewed_tokens.renew_after_restore()
        finally:
            switch.resume(switch.pipeline)  # after a failure, the waiting requests get the old server's errors
        if overdue is not None:
            raise overdue

    async def _stop_replaced_plane(self, plane: ControlPlane) -> TimeoutError | None:
        """Stops a control plane within the deadline of a stop. Returns the error if a callback is still running then."""
        steps = [plane.stop_components, plane.server.expire, plane.stop_server]
        try:
            await run_stop_steps("the cluster before the restore", steps, self.lifecycle.timeout_s)
        except TimeoutError as error:
            return error
        return None

    async def set_baseline(self) -> None:
        """Makes the current state, with its faults, pod rules and failed nodes, the baseline that `reset` restores.

        See `LocalCluster.set_baseline`.
        """
        if self._store.embedded is not None:
            self.baseline = await self.save()
        await self._started_plane.records.begin()

    async def reset(self) -> None:
        """Restores the baseline as `restore` does, and then the faults, pod rules and failed nodes that it had.

        See `LocalCluster.reset`.
        """
        if self.baseline is None:
            raise RuntimeError(
                "the cluster has no baseline to restore: it uses an external store, or `set_baseline` was not called"
            )
        await self.restore(self.baseline)


def _choose_setting(name: str, argument: T, server: ApiServerConfig) -> T:
    """Returns the value of an argument, or of the field of `server` with its name. Raises ValueError if they conflict."""
    default = ApiServerConfig._field_defaults[name]
    field: T = getattr(server, name)
    if argument == default:
        return field
    if field not in (default, argument):
        raise ValueError(f"{name} and server.{name} differ; set only one of them")
    return argument


def add_extra_mounts(cluster: LocalBackend, mounts: Sequence[ExtraMount]) -> None:
    """Adds mounts to a cluster that has not started. Unlike those of `extra_mounts`, they can be for a single node."""
    cluster._settings = cluster._settings._replace(extra_mounts=(*cluster._settings.extra_mounts, *mounts))


def fail_unknown_outcomes(cluster: LocalBackend) -> None:
    """Makes a cluster that has not started fail each pod that runs to completion, if the pod's outcome is unknown."""
    cluster._settings = cluster._settings._replace(assume_success=False)


def _check_provider(provider: CloudProvider, controllers: object) -> CloudProvider:
    """Returns a user's cloud provider. Raises TypeError or ValueError if none of its methods would be called."""
    from apiserver.controllers.clouds import cloud_controllers  # noqa: PLC0415 - few clusters have their own provider

    if isinstance(provider, type) or not cloud_controllers(provider):
        expected = '"simulated", "none", or an object with the methods of apiserver.controllers.clouds.Cloud'
        raise TypeError(f"cloud is {provider!r}; it must be {expected}")
    if controllers is None:
        raise ValueError(
            "controllers=None disables the cloud provider too; use controllers=[] to run only the provider"
        )
    return provider
