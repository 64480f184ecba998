"""Builds the controllers, the scheduler and the nodes of an InProcessCluster. Each restore builds new instances."""

# ruff: noqa: PLC0415 - a cluster loads only the components that it starts

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from apiserver.client import Client, TimerClock
from apiserver.cluster.components import Component, Components
from apiserver.controllers import Controller
from apiserver.nodes.simulated import DeviceSource, Fleet, NodeSpec
from apiserver.protocols.kubelet_socket import KubeletSocket
from apiserver.scheduler import Scheduler, SchedulerConfig
from apiserver.server.fault_injection import ApiFaultInjector

if TYPE_CHECKING:
    from apiserver.cluster.real_nodes import RealNodes
    from apiserver.controllers import ControllerManager
    from apiserver.server import ApiServer

NODES_AGENT = "kubelet/kvcluster"
COLLECT_AFTER_S = 0.5
"""The startup delay of the garbage collector controller. Its watches on every resource are half of the startup work.

Most tests end earlier, and never pay for them. A longer delay keeps the dependents of a deleted object for longer.
"""


class ComponentSettings(NamedTuple):
    """The validated arguments of AsyncLocalCluster that configure its components."""

    controllers: Sequence[str | type[Controller]] | None
    scheduler: SchedulerConfig | None
    nodes: int
    runtime: str
    devices: DeviceSource
    seed: int | None
    has_cloud: bool
    signs_certificates: bool


@dataclass(eq=False)
class BuiltinComponents:
    """The components of one API server, and the newest instances of its nodes. `supervisor` runs them."""

    settings: ComponentSettings
    supervisor: Components
    server: ApiServer
    clock: TimerClock
    kubelet_socket: KubeletSocket
    fault_injector: ApiFaultInjector | None = field(default=None, init=False)
    fleet: Fleet | None = field(default=None, init=False)
    real_nodes: RealNodes | None = field(default=None, init=False)
    _manager: ControllerManager | None = field(default=None, init=False)

    def start(self, node_specs: Sequence[NodeSpec] | None = None) -> None:
        """Builds and runs all components. `node_specs` replaces the initial simulated nodes."""
        settings = self.settings
        builders: dict[str, Callable[[], Component]] = {}
        if settings.controllers is not None:
            builders["controllers"] = partial(self._build_controllers, settings.controllers)
        if settings.scheduler is not None:
            builders["scheduler"] = partial(self._build_scheduler, settings.scheduler)
        if settings.nodes:
            is_simulated = settings.runtime == "simulated"
            builders["nodes"] = partial(self._build_fleet, node_specs) if is_simulated else self._build_real_nodes
        self.supervisor.start(builders)

    def intercept_requests(self) -> ApiFaultInjector:
        """Returns the server's request log and faults. The first call attaches them to the server."""
        if self.fault_injector is None:
            seed = self.settings.seed or 0
            self.fault_injector = ApiFaultInjector(self.server, self.clock, seed, self._start_garbage_collector)
        return self.fault_injector

    def _start_garbage_collector(self) -> None:
        if self._manager is not None:
            self._manager.start_garbage_collector()

    def _connect(self, name: str, user_agent: str) -> Client:
        """Returns a client for a component. Its informers share the server's objects and never mutate them."""
        transport = self.server.in_process_transport(shares_objects=True, running=self.supervisor.running[name])
        return Client(transport, clock=self.clock, user_agent=user_agent)

    def _build_controllers(self, names: Iterable[str | type[Controller]]) -> ControllerManager:
        from apiserver.controllers import ControllerManager
        from apiserver.controllers.clouds import simulated_cloud

        features = self.server.registry.features
        self._manager = ControllerManager(
            self._connect("controllers", "kube-controller-manager/kvcluster"),
            self.clock,
            names=names,
            root_ca=self.server.ca.decode(),
            signing=self.server.signing_key_pair if self.settings.signs_certificates else None,
            sign_account_token=self.server.sign_account_token,
            collect_after_s=0.0 if self.fault_injector is None else COLLECT_AFTER_S,
            others=simulated_cloud() if self.settings.has_cloud else {},
            version=features.version,
            feature_gates=features.overrides,
        )
        return self._manager

    def _build_scheduler(self, config: SchedulerConfig) -> Scheduler:
        if self.settings.seed is not None:
            config = config._replace(seed=self.settings.seed)
        client, features = self._connect("scheduler", "kube-scheduler/kvcluster"), self.server.registry.features
        return Scheduler(client, config, clock=self.clock, version=features.version, feature_gates=features.overrides)

    def _build_fleet(self, node_specs: Sequence[NodeSpec] | None) -> Fleet:
        features = self.server.registry.features
        self.fleet = Fleet(
            self._connect("nodes", NODES_AGENT),
            self.settings.nodes,
            clock=self.clock,
            seed=self.settings.seed or 0,
            devices=self.settings.devices,
            socket=self.kubelet_socket,
            node_specs=node_specs,
            renew_leases=self._renew_leases,
            version=features.version,
            feature_gates=features.overrides,
        )
        return self.fleet

    async def _renew_leases(self, namespace: str, names: Iterable[str]) -> set[str]:
        """Renews the Leases of simulated nodes in bulk, unless an injected fault might apply to individual requests."""
        if self.fault_injector is not None and self.fault_injector.faults.are_active:
            return set()
        return await self.server.renew_leases(namespace, names, NODES_AGENT)

    def _build_real_nodes(self) -> RealNodes:
        from apiserver.cluster.real_nodes import RealNodes

        client = self._connect("nodes", NODES_AGENT)
        self.real_nodes = RealNodes(
            client,
            self.settings.nodes,
            self.clock,
            runtime=self.settings.runtime,
            features=self.server.registry.features,
        )
        return self.real_nodes
