"""The kubelet of one node: a client of the API server that runs the pods bound to the node.

    pods of the node (watch) ─► PodWorker, one for each pod ─► Runtime
                                      ▲                          │
                                      └─── RuntimeView ◄─────────┘

After a restart, the kubelet adopts the pods that are still running. Containers without a pod in the API are removed.

Upstream: pkg/kubelet/kubelet.go.
"""

# ruff: noqa: PLC0415 - the kubelet's server is slow to load, and is built for its first request

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from apiserver.client import (
    Client,
    EventRecorder,
    InformerFactory,
    LoopClock,
    TimerClock,
    is_deleting,
    is_finished,
    is_mirror,
    key_of,
)
from apiserver.config import ExtraMount
from apiserver.errors import ORDINARY_ERRORS
from apiserver.nodes.node_files import DIR_ANNOTATION, NodeFiles
from apiserver.nodes.pods import MIN_GRACE_S, ActionFailure, ClusterDns, HostInfo, Sources
from apiserver.nodes.reports.admit import find_rejection, find_resize_rejection
from apiserver.nodes.reports.assumptions import AssumptionRecord
from apiserver.nodes.reports.resizing import resize_rank
from apiserver.nodes.runtime import Runtime, RuntimeFailure
from apiserver.nodes.standard_files import StandardFiles
from apiserver.objects import api
from apiserver.objects.meta import format_time
from apiserver.objects.semantics.resizing import allocated_spec
from apiserver.objects.semantics.resources import is_extended_resource
from apiserver.protocols.kubelet_socket import ConnectionServer, KubeletSocket, socket_annotations
from apiserver.real_nodes.devices import DeviceManager
from apiserver.real_nodes.kubelet.configs import find_unsupported
from apiserver.real_nodes.kubelet.host_facts import MAX_PODS, read_capacity
from apiserver.real_nodes.kubelet.log_files import MAX_FILE_BYTES, rotate
from apiserver.real_nodes.kubelet.machine_needs import list_unmet_needs
from apiserver.real_nodes.kubelet.node_agent import NodeAgent, NodeIdentity
from apiserver.real_nodes.kubelet.pod_worker import PodWorker, PodWorkerContext, WaitForRules
from apiserver.real_nodes.kubelet.runtime_view import PodContents, RuntimeView
from apiserver.real_nodes.kubelet.secure_port import Check, SecurePort
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Nursery, run_all
from kvcluster.support.files.own_dir import make_own_dir

log = logging.getLogger(__name__)

LOG_CHECK_S = 10.0
"""The kubelet's default containerLogMonitorInterval. A log can exceed its size limit by the output of this long."""
KUBELET_ERRORS = (RuntimeFailure, *ORDINARY_ERRORS)
"""The errors with which the API server, the runtime or the host can end a kubelet. Any other error is a bug."""


class Kubelet:
    """The kubelet of one node. `run` registers the node and runs until it is cancelled. Pods keep running after that.

    Args:
        client: A client of the API server.
        runtime: The container runtime.
        identity: The properties of the Node.
        root: The directory for volumes and logs. A restarted kubelet needs the same one.
        clock: Supplies delays and timestamps.
        dns: The cluster DNS. With None, pods use the host's resolver.
        extra_mounts: The paths of the host that hostPath volumes can reach.
        storage: The directory for the node's file system, if that must outlast `root`. Its parent must exist.
        capacity: Resource quantities that override those of the host.
        max_log_bytes: The size at which a log file is rotated (containerLogMaxSize).
        assumptions: The record for containers that need more of a machine than the node has.
        list_network_pods: Returns the active pods of all nodes that share this node's network namespace.
        wait_for_rules: Awaited before each start of a container, so that no packet escapes the pod's NetworkPolicies.
    """

    def __init__(
        self,
        client: Client,
        runtime: Runtime,
        identity: NodeIdentity,
        root: Path,
        clock: TimerClock | None = None,
        *,
        dns: ClusterDns | None = None,
        extra_mounts: Sequence[ExtraMount] = (),
        storage: Path | None = None,
        capacity: Mapping[str, str] | None = None,
        max_log_bytes: int = MAX_FILE_BYTES,
        assumptions: AssumptionRecord | None = None,
        list_network_pods: Callable[[], Sequence[api.Pod]] = tuple,
        wait_for_rules: WaitForRules | None = None,
    ) -> None:
        self.workers: dict[str, PodWorker] = {}  # by pod UID
        self.registered = asyncio.Event()  # set when the Node exists
        self._client = client
        self.runtime = runtime
        self._identity = identity
        self._root = root
        self._clock: TimerClock = clock if clock is not None else LoopClock()
        self._dns = dns or ClusterDns()
        standard_files = StandardFiles(identity.name, identity.address, self._dns)
        self._files = NodeFiles(root, identity.name, extra_mounts, standard_files, storage=storage)
        self._capacity = capacity or {}
        self._max_log_bytes = max_log_bytes
        self._assumptions = assumptions or AssumptionRecord()
        self._list_network_pods = list_network_pods
        self._wait_for_rules = wait_for_rules
        self._node: api.Node = {"metadata": {"name": identity.name, "labels": dict(identity.labels)}}  # as last seen
        self._contents: dict[str, PodContents] = {}
        self._mirrors: set[str] = set()  # The UIDs of mirror pods, which never run, even if they lose their annotation.

    async def run(self) -> None:
        """Runs the kubelet until cancelled.

        Raises StatusError if the node is rejected, and OSError if `identity.host` is not a local address.
        """
        socket, identity = KubeletSocket(), self._identity
        port = SecurePort(self._client, identity.name, identity.host) if identity.host else None
        try:
            await self._run(str(await socket.open(self._build_server)), port)
        finally:
            await socket.close()
            if port is not None:
                port.close()

    def _build_server(self, check: Check | None = None) -> ConnectionServer:
        from apiserver.nodes.streaming import KubeletServer
        from apiserver.real_nodes.kubelet.monitoring import Monitoring
        from apiserver.real_nodes.kubelet.pod_access import KubeletPodAccess

        settings = {
            "clusterDNS": [self._dns.server] if self._dns.server else [],
            "clusterDomain": self._dns.domain,
            "containerLogMaxSize": str(self._max_log_bytes),
            "maxPods": MAX_PODS,
        }
        pods = KubeletPodAccess(self.runtime, self.workers, self._clock)
        monitoring = Monitoring(self._identity.name, self.runtime, self.workers, settings)
        return KubeletServer(pods, self.find_pod, monitoring.handlers(), check)

    async def _run(self, socket: str, port: SecurePort | None) -> None:
        make_own_dir(self._root)  # it will contain Secrets
        self._files.make_dirs()
        self._files.update_address()
        capacity = {**read_capacity(self._root), **self._capacity}
        recorder = EventRecorder(self._client, component="kubelet", clock=self._clock)
        if port is not None and not port.is_local:
            socket = ""  # the API server runs on another host
        annotations = {**socket_annotations(socket), DIR_ANNOTATION: str(self._files.drivers)}
        identity = self._identity._replace(
            annotations={**self._identity.annotations, **annotations}, port=port.number if port else 0
        )
        devices = DeviceManager(self._client, self._clock, identity.name, self._files, self.list_active_pods)
        agent = NodeAgent(self._client, self.runtime, self._clock, recorder, identity, capacity, devices.capacity)

        def report_devices(uids: set[str]) -> None:
            agent.report_soon()
            for worker in [self.workers[uid] for uid in uids if uid in self.workers]:
                worker.reconcile()

        devices.on_change = report_devices
        await agent.register()
        self.registered.set()
        informers = InformerFactory(self._client, self._clock)
        self._pods = informers.informer(api.PODS, field_selector=f"spec.nodeName={self._identity.name}")
        nodes = informers.informer(api.NODES, field_selector=f"metadata.name={self._identity.name}")
        nodes.add_handler(on_change=self._node_changed)
        services = informers.informer(api.SERVICES)
        view = RuntimeView(self.runtime, self._clock, self._runtime_changed)
        runtime_name, _ = await self.runtime.version()
        async with (
            Sources(self._client, self._clock) as sources,
            informers,
            Nursery(expected=KUBELET_ERRORS) as nursery,
        ):
            self._context = PodWorkerContext(
                self._client,
                self.runtime,
                self._clock,
                recorder,
                sources,
                services,
                view,
                self._root,
                self._files,
                HostInfo(self._identity.address, runtime_name),
                self._dns,
                devices,
                capacity,
                self._wait_for_rules,
            )
            self._nursery = nursery
            nursery.start(view.run(), "container list")
            nursery.start(agent.run(), "node heartbeat")
            nursery.start(self._rotate_logs(), "log rotation")
            nursery.start(devices.run(), "device manager")
            if port is not None:
                nursery.start(port.serve(self._build_server, self._root / "pki"), "kubelet API")
            try:
                await informers.synced()
                await view.refresh()
                self._pods.add_handler(on_change=self._pod_changed, on_delete=self._pod_deleted)
                self._remove_orphans()
                nursery.start(devices.cleanup_loop(), "device cleanup")
                await informers.wait_failed()
            finally:
                await run_all(*(worker.close() for worker in self.workers.values()))
                await recorder.close()

    def find_pod(self, namespace: str, name: str) -> PodWorker | None:
        """Returns the pod's worker, or None if the pod is not on this node."""
        pod = self._pods.get(name, namespace)
        return None if pod is None else self.workers.get(pod["metadata"]["uid"])

    # ------------------------------------------------------------------------------------------------ changes

    def _node_changed(self, node: api.Node) -> None:
        self._node = node

    def _pod_changed(self, pod: api.Pod) -> None:
        uid = pod["metadata"]["uid"]
        worker = self.workers.get(uid)
        if worker is not None:
            self._check_resize(worker, pod)
            worker.update(pod)
            self._retry_resizes()  # The pod's requests may have decreased.
            return
        if is_mirror(pod) or uid in self._mirrors:
            self._mirrors.add(uid)
            return
        worker = PodWorker(pod, self._context, self._pod_removed)
        if uid in self._contents:
            self._check_resize(worker, pod)
        elif not worker.state_machine.is_over:
            others = self._other_pods(uid)
            rejection = find_unsupported(pod) or find_rejection(pod, self._node, others, self._allocatable())
            if rejection is not None:
                worker.state_machine.reject(ActionFailure(*rejection))
            else:
                self._warn_of_unmet_needs(pod)
        self.workers[uid] = worker
        worker.on_runtime_change(self._contents.get(uid) or PodContents([], []))

    def _warn_of_unmet_needs(self, pod: api.Pod) -> None:
        for assumption in list_unmet_needs(pod, self._list_network_pods(), self._files.list_extra_mounts()):
            self._assumptions.add(assumption, pod["metadata"]["name"])
            message = f"Container {assumption.container} may not work: {assumption.detail}"
            self._context.recorder.event(pod, "Warning", "NodeIsNotAMachine", message)

    def _allocatable(self) -> dict[str, str]:
        stored = (self._node.get("status") or {}).get("allocatable") or {}
        extended = {name: quantity for name, quantity in stored.items() if is_extended_resource(name)}
        return {**extended, **self._context.allocatable, **self._context.devices.capacity()[1]}

    def list_active_pods(self) -> list[api.Pod]:
        """Returns the pods of the node that have not terminated."""
        return [worker.state_machine.pod for worker in self.workers.values() if not worker.state_machine.is_over]

    def _other_pods(self, uid: str) -> list[api.Pod]:
        """Returns the other pods that use resources of the node."""
        machines = [worker.state_machine for worker in self.workers.values() if worker.uid != uid]
        others = [machine.size.allocated_pod for machine in machines if not machine.is_over and not machine.is_deleted]
        without_worker = self._contents.keys() - self.workers.keys() - {uid}
        if without_worker:  # after a restart of the kubelet, some running pods have no worker yet
            unclaimed = [pod for pod in self._pods.list() if pod["metadata"]["uid"] in without_worker]
            unclaimed = [pod for pod in unclaimed if not is_finished(pod) and not is_deleting(pod)]
            others += [{**pod, "spec": allocated_spec(pod)} for pod in unclaimed]
        return others

    def _check_resize(self, worker: PodWorker, pod: api.Pod) -> None:
        """Admits, defers or rejects a pending resize of the pod."""
        size = worker.state_machine.size
        size.update(pod)
        size.rejection = None
        if size.has_pending_resize:
            size.rejection = find_resize_rejection(pod, self._other_pods(worker.uid), self._allocatable())

    def _pod_deleted(self, pod: api.Pod) -> None:
        self._mirrors.discard(pod["metadata"]["uid"])
        worker = self.workers.get(pod["metadata"]["uid"])
        if worker is not None:
            worker.on_pod_delete()

    def _pod_removed(self, worker: PodWorker) -> None:
        self.workers.pop(worker.uid, None)

    def _runtime_changed(self, contents: dict[str, PodContents]) -> None:
        before, self._contents = self._contents, contents
        for uid, worker in list(self.workers.items()):
            if contents.get(uid) != before.get(uid):
                try:
                    worker.on_runtime_change(contents.get(uid) or PodContents([], []))
                except Exception as error:  # one pod must not stop the others
                    report_bug(f"pod {key_of(worker.state_machine.pod)}", error)
        self._retry_resizes()  # Another pod may have terminated.

    def _retry_resizes(self) -> None:
        waiting = [worker for worker in self.workers.values() if worker.state_machine.size.rejection is not None]
        for worker in sorted(waiting, key=lambda worker: resize_rank(worker.state_machine.pod)):
            self._check_resize(worker, worker.state_machine.pod)
            worker.reconcile()

    # ------------------------------------------------------------------------------------------------ cleanup

    async def _rotate_logs(self) -> None:
        while True:
            await self._clock.routine.sleep(LOG_CHECK_S)
            for worker in list(self.workers.values()):
                for tracker in list(worker.state_machine.trackers.values()):
                    run = worker.find_run(tracker.name) if tracker.is_running else None
                    with suppress(RuntimeFailure, OSError):  # The container may have exited meanwhile.
                        if run is not None and rotate(run[1], format_time(self._clock.now_s()), self._max_log_bytes):
                            await self.runtime.reopen_log(run[0])

    def _remove_orphans(self) -> None:
        """Removes the pods that were deleted while no kubelet was running."""
        for uid, contents in self._contents.items():
            if uid not in self.workers:
                self._nursery.start(self._remove(contents), "removal of an orphaned pod")
        for directory in [*self._root.glob("pods/*"), *self._root.glob("logs/*")]:
            if directory.name.rpartition("_")[2] not in self.workers:  # Both names end with the pod's UID.
                self._nursery.start(self.runtime.remove_dir(str(directory)), "removal of an orphaned directory")

    async def _remove(self, contents: PodContents) -> None:
        try:
            running = [container.id for container in contents.containers if container.state == "running"]
            await run_all(*(self.runtime.stop_container(id, MIN_GRACE_S) for id in running), expected=(RuntimeFailure,))
            for sandbox in contents.sandboxes:
                await self.runtime.remove_sandbox(sandbox.id)
        except RuntimeFailure as error:
            log.warning("failed to remove an orphaned pod: %s", error)
