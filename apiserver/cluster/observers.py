"""Decides which periodic work of the components a client could observe, so that an `advance` must not skip it.

    work that writes      a watch of a client or of a user's controller; a webhook or an admission policy, unless
                          the work is a heartbeat that they have no effect on (admitted_heartbeats.py)
    work that reads       an extension API server or a real kubelet, whose responses may change at any time
    all work              a fault or an audit rule that matches; a paused controller manager

See docs/decisions/0061-skipping-idle-work.md.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING

from apiserver.client import ResourceName
from apiserver.cluster.admitted_heartbeats import HEARTBEAT_RESOURCES, AdmittedHeartbeats
from apiserver.cluster.triggers import CONTROLLERS
from apiserver.server.admission import UPDATE
from apiserver.server.auth import LOOPBACK_USER
from apiserver.server.http import Request, RequestInfo
from kvcluster.client import Event
from kvcluster.virtual_time.skipping import PeriodicWork, Skipper
from kvcluster.virtual_time.virtual_clock import VirtualClock

if TYPE_CHECKING:
    from apiserver.cluster.components import Components
    from apiserver.server import ApiServer
    from apiserver.server.fault_injection.faults import ApiFaults

OPERATOR_HEARTBEATS_S = 3600.0
"""For how long from the start of each `advance` a process of `run_operator` gets all heartbeats.

An hour has 12 status reports and 360 renewals of each node, enough to expose an operator that reconciles at every heartbeat.
"""
_CONFIGURATION_GROUPS = ("admissionregistration.k8s.io", "apiregistration.k8s.io")
"""Their objects add and remove observers."""
_METRICS = "metrics.k8s.io"


class Observers:
    """Owns the Skipper of a cluster's components, and tells it about changes. Call `start` before the components run.

    Args:
        server: The API server.
        faults: Its faults and its open watches.
        supervisor: Runs the components.
        clock: Their clock.
        informers_agent: The user agent of the controllers' informers.
        find_custom_inputs: Returns the resources for which the user's own controllers have informers.
        custom_agents: The user agents of those controllers, for the watches that they open themselves.
        is_from_operator: Returns whether a process of `run_operator` has sent a request.
        has_real_nodes: Whether the metrics come from real kubelets.
    """

    def __init__(
        self,
        server: ApiServer,
        faults: ApiFaults,
        supervisor: Components,
        clock: VirtualClock,
        informers_agent: str,
        find_custom_inputs: Callable[[], set[ResourceName]],
        *,
        custom_agents: Collection[str],
        is_from_operator: Callable[[Request], bool],
        has_real_nodes: bool,
    ) -> None:
        self._server = server
        self._faults = faults
        self._supervisor = supervisor
        self._find_custom_inputs = find_custom_inputs
        self._custom_agents = custom_agents
        self._has_real_nodes = has_real_nodes
        self._informers_agent = informers_agent
        self._is_from_operator = is_from_operator
        self._clock = clock
        self.skipper = Skipper(clock, self._is_observed)
        self._admitted = AdmittedHeartbeats(server.registry, on_change=self.skipper.interrupt)

    def start(self) -> None:
        """Follows the store, the watches, the faults and the states of the components."""
        self._server.registry.observe_changes(self._on_events, on_lost=self._admitted.reset)  # it interrupts too
        self._admitted.start()
        self._faults.watches.on_open = self._on_watch
        self._faults.rules.on_change = self.skipper.interrupt
        self._supervisor.on_change = self.skipper.interrupt

    # -- changes --------------------------------------------------------------------------------------------------------

    def _on_events(self, events: Sequence[Event]) -> None:
        self._admitted.note_events(events)
        if not self.skipper.is_active:
            return
        for event in events:
            resource = self._server.registry.find_stored(event.kv.key)
            if resource is None or resource.plural == "events":
                continue
            is_update = not event.is_delete and event.kv.version > 1
            if resource.group in _CONFIGURATION_GROUPS or (resource.plural == "leases" and event.is_delete):
                self.skipper.interrupt()  # a node creates its deleted Lease again
            elif not (
                is_update and not resource.is_custom and resource.plural in HEARTBEAT_RESOURCES
            ):  # no poll depends on those
                self.skipper.note_change()

    def _on_watch(self, request: Request) -> None:
        if self._is_builtin(request):
            self.skipper.note_change()  # the informer may have been behind
        elif request.info.resource in HEARTBEAT_RESOURCES:
            self.skipper.interrupt()

    # -- observers ------------------------------------------------------------------------------------------------------

    def _is_observed(self, work: PeriodicWork) -> bool:
        if self._supervisor.is_paused(CONTROLLERS):
            return True
        for method, path in work.requests:
            request = Request(method, path, {}, {"user-agent": work.user_agent}, b"", LOOPBACK_USER)
            if self._has_fault(request) or self._server.is_audited(request):
                return True
            if method == "GET":
                if self._is_served_from_outside(request):
                    return True
            elif self._is_watched(request.info) or not work.is_late and self._is_reviewed(request.info):
                return True
        return False

    def _is_builtin(self, request: Request) -> bool:
        return request.is_from_component and request.headers.get("user-agent") not in self._custom_agents

    def _has_fault(self, request: Request) -> bool:
        for rule in self._faults.rules.active:
            matcher = rule.matcher
            # Faults of the controllers' watches delay what a poll reads, and hide heartbeats from their monitor.
            if matcher.covers_request(request) or matcher.covers_client(LOOPBACK_USER.name, self._informers_agent):
                return True
        return False

    def _is_served_from_outside(self, request: Request) -> bool:
        if request.info.group == _METRICS and self._has_real_nodes:
            return True
        return self._server.depends_on_extension(request.path)

    def _is_watched(self, written: RequestInfo) -> bool:
        if ResourceName(written.group, written.version, written.resource) in self._find_custom_inputs():
            return True
        for stream in self._faults.watches:
            info = stream.request.info
            if self._is_builtin(stream.request) or info.verb != "watch":
                continue
            if written.resource in HEARTBEAT_RESOURCES and self._has_enough_heartbeats(stream.request):
                continue
            is_same_resource = (info.group, info.resource) == (written.group, written.resource)
            if is_same_resource and info.namespace in ("", written.namespace):
                return True
        return False

    def _has_enough_heartbeats(self, watch: Request) -> bool:
        """Returns whether a watch is an operator's, and the first hour of the `advance` is over.

        After a cancelled `advance` it counts as over too, so that the last skipped heartbeat is still written.
        """
        is_first_hour = self._clock.is_advancing and self._clock.elapsed_advance_s <= OPERATOR_HEARTBEATS_S
        return not is_first_hour and self._is_from_operator(watch)

    def _is_reviewed(self, written: RequestInfo) -> bool:
        if written.resource in HEARTBEAT_RESOURCES and written.verb == "create":
            return False  # only a deleted Lease is created, and the deletion ends the skip
        registry = self._server.registry
        resource = registry.catalog.builtin(written.group, written.version, written.resource)
        may_be_reviewed = registry.may_be_reviewed(UPDATE, resource, written.subresource)
        return may_be_reviewed and not self._admitted.is_repeatable(written)
