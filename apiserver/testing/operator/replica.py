"""One block of `run_operator` is one replica: its process stops with its pod, and continues in the Deployment's next pod.

    no pod ──a free pod runs──▶ starting ──▶ running ──the node sends SIGTERM──▶ stopping ──the process exits──▶ no pod
                                   ▲            │ kill, terminate, or an exit by itself
                                   └─restart── down, in a pod that is not ready

placement.py decides, and the Supervisor runs the processes. One task follows the cluster, and never waits for a process: each
stop and each start is a task of its own, so that a pod can be terminated while its process is still starting.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from apiserver.client import Object, controller_of, is_deleting, is_finished
from apiserver.errors import ORDINARY_ERRORS
from apiserver.nodes.simulated.pods.pod_runs import MAX_JITTER_S
from apiserver.nodes.stand_ins import StandIn
from apiserver.objects.meta import is_condition_true
from apiserver.testing.operator.errors import OperatorStartError
from apiserver.testing.operator.placement import (
    Candidate,
    Departure,
    Place,
    View,
    choose_candidate,
    choose_departure,
    explain_missing_pod,
)
from apiserver.testing.operator.pod.container import choose_container, with_template
from apiserver.testing.operator.samples import ProcessState
from apiserver.testing.operator.supervisor import KILLED, Supervisor
from kvcluster.client import Event
from kvcluster.support.concurrency.tasks import Tasks, cancel_tasks
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.holds import list_holding_callees, waiting_for_clock
from kvcluster.support.timing.parking import find_parking
from kvcluster.support.timing.process_changes import changing_process

if TYPE_CHECKING:
    from apiserver.testing.local_backend import LocalBackend

log = logging.getLogger(__name__)

POLL_S = 0.01
"""How often a start looks whether the cluster's brief steps are over, and a webhook's call whether the next process listens."""
REVISION = "deployment.kubernetes.io/revision"
_START_ERRORS = (*ORDINARY_ERRORS, OperatorStartError, TimeoutError, AssertionError)


class Replica:
    """Ties the processes of a supervisor to the pods of a Deployment, between `open` and `close`.

    Args:
        cluster: The cluster.
        supervisor: Runs the processes.
        deployment: The operator's Deployment. One that is created again with the same name counts as the same.
        timeout_s: How long a start may wait for the cluster's brief steps.
        wait_started: Waits until a new process watches and serves. It gets whether the test is waiting for that start.
        on_failure: Gets the error of a start for which the test is not waiting.

    Attributes:
        place: The pod that the block has taken, or None.
    """

    def __init__(
        self,
        cluster: LocalBackend,
        supervisor: Supervisor,
        deployment: Object,
        timeout_s: float,
        wait_started: Callable[[bool], Awaitable[None]],
        on_failure: Callable[[Exception], object],
    ) -> None:
        self.place: Place | None = None
        self._cluster = cluster
        self._supervisor = supervisor
        self._timeout_s = timeout_s
        self._wait_started = wait_started
        self._registry = cluster.api_server.registry
        self._stand_ins = cluster.planes.current.builtin.stand_ins
        self._namespace: str = deployment["metadata"]["namespace"]
        self._name: str = deployment["metadata"]["name"]
        self._prefixes = tuple(
            f"/registry/{plural}/{self._namespace}/".encode() for plural in ("pods", "replicasets", "deployments")
        )

        self._view = View(deployment)
        self._stand_in: StandIn | None = None
        self._move: tuple[Object, Object] | None = None
        """Until the supervisor has moved to a new pod: the Deployment with that pod's template, and the pod."""
        self._is_wanted = False  # whether the block should have a process
        self._must_run = True  # whether the next pod must be running
        self._departure_reason = ""
        self._has_changed = asyncio.Event()
        self._tasks = Tasks(on_failure, expected=_START_ERRORS)
        self._awaited_tasks = Tasks(lambda error: None, expected=_START_ERRORS)  # the test's call raises their errors
        self._starting: asyncio.Task[None] | None = None
        self._stopping: asyncio.Task[None] | None = None

    @property
    def deployment_name(self) -> str:
        """The Deployment, as "NAMESPACE/NAME"."""
        return f"{self._namespace}/{self._name}"

    @property
    def is_changing(self) -> bool:
        """Whether a process is stopping or starting, or a change of the cluster has not been looked at yet."""
        return _is_running(self._starting) or _is_running(self._stopping) or self._has_changed.is_set()

    def open(self) -> None:
        """Begins to follow the cluster. It starts no process before `start`."""
        self._registry.observe_changes(self._on_events, on_lost=self._has_changed.set)
        self._cluster.operators.replicas.append(self)
        self._stand_ins.node_listeners.append(self._has_changed.set)
        self._tasks.start(self._follow(), "the operator's pod")

    async def close(self) -> None:
        """Kills the process, and returns its pod to the simulation."""
        self._is_wanted = False
        self._registry.stop_observing_changes(self._on_events, on_lost=self._has_changed.set)
        self._cluster.operators.replicas.remove(self)
        self._stand_ins.node_listeners.remove(self._has_changed.set)
        try:
            await cancel_tasks([*self._tasks, *self._awaited_tasks])
            await self._supervisor.kill()
        finally:
            self._leave(KILLED)

    # ---- the calls of the test ----

    async def start(self) -> None:
        """Starts a process in the block's pod. Without one, it takes the best pod that there is, or invents one.

        Raises:
            RuntimeError: The Deployment is gone.
        """
        await self._registry.catch_up()
        view = await self._look()
        if self.place is not None and choose_departure(self.place, view) is not None:
            self._leave(KILLED)
        if self.place is None:
            view = await self._wait_for_pods()
        deployment = self._require_deployment(view)

        if self.place is None:
            candidate = choose_candidate(view.candidates, must_run=False)
            self._take(deployment, candidate)
            if candidate is None or not candidate.is_running:
                kind = "an invented pod" if candidate is None else "a pod that is not running"
                log.warning("the operator starts in %s. %s", kind, explain_missing_pod(self.deployment_name, view))
        self._is_wanted = True
        starting = self._begin_start(self._awaited_tasks)
        try:
            await asyncio.wait([starting])
        except asyncio.CancelledError:
            await cancel_tasks([starting])
            raise
        if not starting.cancelled():
            starting.result()
        while self.is_changing and starting.cancelled():  # noqa: ASYNC110 - the pod was terminated during the start
            await unpatched.sleep(POLL_S)

    async def check_deployment(self) -> None:
        """Raises RuntimeError if the Deployment is gone."""
        await self._registry.catch_up()
        self._require_deployment(await self._look())

    def _require_deployment(self, view: View) -> Object:
        if view.deployment is None:
            raise RuntimeError(f"the operator cannot start, because its Deployment {self.deployment_name} is gone")
        return view.deployment

    async def stay_down(self) -> None:
        """Keeps further processes from starting until `start`. The caller then kills or terminates the present one."""
        self._is_wanted = False
        if self._starting is not None:
            await cancel_tasks([self._starting])

    async def report_down(self) -> None:
        """Waits until the cluster shows that the block has no process."""
        if self._stopping is not None:
            await asyncio.wait([self._stopping])
        self._update_readiness()
        if (clock := self._cluster.time.virtual_clock) is not None:
            await clock.wait_at_rest()

    def note_exit(self) -> None:
        """Keeps the operator down, because it has exited by itself."""
        self._is_wanted = False
        self._has_changed.set()

    def explain_absence(self) -> str:
        """Returns why the block has lost its pod, and what the next one is waiting for; "" if it is not waiting for a pod."""
        if self.place is not None or not self._is_wanted:
            return ""
        return f"{self._departure_reason}. {explain_missing_pod(self.deployment_name, self._view)}"

    # ---- following the cluster ----

    def _on_events(self, events: Sequence[Event]) -> None:
        prefixes = self._prefixes
        pod = self._view.pod
        if self.place is not None and pod is not None and not is_deleting(pod):
            # Only the pod itself matters now. The namespace may have thousands of others.
            prefixes = (self._prefixes[0] + self.place.name.encode(),)
        if any(event.kv.key.startswith(prefixes) for event in events):
            self._has_changed.set()

    async def _follow(self) -> None:
        while True:
            await self._has_changed.wait()
            self._has_changed.clear()
            view = await self._look()
            if self.place is not None:
                self._follow_own_pod(self.place, view)
            elif self._is_wanted and view.deployment is not None:
                if not self._must_run and view.candidates:
                    view = await self._wait_for_pods()  # a Pending pod may be about to run
                candidate = choose_candidate(view.candidates, must_run=self._must_run)
                if candidate is not None and view.deployment is not None and self._is_wanted and self.place is None:
                    self._take(view.deployment, candidate)
                    self._begin_start(self._tasks)

    def _follow_own_pod(self, place: Place, view: View) -> None:
        departure = choose_departure(place, view)
        if _is_running(self._stopping):
            if self._stand_in is not None and self._stand_in.has_rebooted:
                self._supervisor.shorten_grace(0.0)
            elif departure is not None:
                self._supervisor.shorten_grace(departure.grace_s or 0.0)
        elif departure is not None:
            self._stopping = self._tasks.start(self._depart(departure), "stop of the operator")
        elif self._stand_in is not None and self._stand_in.has_rebooted:
            self._stand_in.has_rebooted = self._stand_in.has_node_failed = False
            if self._is_wanted:
                self._stopping = self._tasks.start(self._restart_after_reboot(), "reboot of the operator's node")
        else:
            self._update_readiness()

    async def _look(self) -> View:
        """Reads the cluster, and notes in `place` what must be remembered when the pod is gone."""
        deployment = await self._registry.find_cached("deployments.apps", self._namespace, self._name)
        replica_sets = await self._registry.list_cached("replicasets.apps", self._namespace)
        pods = await self._registry.list_cached("pods", self._namespace)

        # Nothing below waits, so no other block can take one of the candidates before the caller does.
        if deployment is not None and is_deleting(deployment):
            deployment = None
        view = View(deployment, [] if deployment is None else self._list_candidates(deployment, replica_sets, pods))
        if (place := self.place) is not None:
            pod = next((pod for pod in pods if pod["metadata"]["uid"] == place.uid), None)
            if pod is not None:
                place.node = pod["spec"].get("nodeName") or ""
                place.has_run = place.has_run or self._is_pod_running(pod)
            place.had_replicas = place.had_replicas or (deployment is not None and deployment["spec"]["replicas"] > 0)
            stand_in = self._stand_in
            has_failed = stand_in is not None and stand_in.has_node_failed and not stand_in.has_rebooted
            view = view._replace(
                pod=pod,
                is_node_working=self._stand_ins.is_node_working(place.node) and not has_failed,
                signaled_grace_s=None if self._stand_in is None else self._stand_in.grace_s,
            )
        self._view = view
        return view

    def _list_candidates(self, deployment: Object, replica_sets: list[Object], pods: list[Object]) -> list[Candidate]:
        owned = {
            replica_set["metadata"]["uid"]: replica_set
            for replica_set in replica_sets
            if _find_controller_uid(replica_set) == deployment["metadata"]["uid"]
        }
        is_observed = (deployment.get("status") or {}).get("observedGeneration") == deployment["metadata"]["generation"]
        candidates = []
        for pod in pods:
            replica_set = owned.get(_find_controller_uid(pod))
            is_taken = pod["metadata"]["uid"] in self._stand_ins.by_uid
            if replica_set is None or is_taken or is_deleting(pod) or is_finished(pod):
                continue
            is_current = is_observed and _read_revision(replica_set) == _read_revision(deployment)
            candidates.append(Candidate(pod, replica_set["spec"]["template"], self._is_pod_running(pod), is_current))
        return candidates

    def _is_pod_running(self, pod: Object) -> bool:
        is_running = (pod.get("status") or {}).get("phase") == "Running"
        return is_running and self._stand_ins.is_node_working(pod["spec"].get("nodeName") or "")

    async def _wait_for_pods(self) -> View:
        """Waits until a free pod with the present template runs, or the cluster has no brief step left that could start one."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._timeout_s
        is_at_rest = False
        with find_parking(loop).waiting():
            while True:
                view = await self._look()
                has_best_pod = any(candidate.is_running and candidate.is_current for candidate in view.candidates)
                if has_best_pod or is_at_rest or view.deployment is None or loop.time() >= deadline_s:
                    return view
                is_at_rest = await self._wait_for_step()

    async def _wait_for_step(self) -> bool:
        """Lets the cluster work for a moment. Returns whether it has no brief step left."""
        clock = self._cluster.time.virtual_clock
        if clock is None:
            # A real clock does not know its timers. A pod starts within the jitter after the write that has bound it.
            revision = self._registry.observed_revision
            await unpatched.sleep(MAX_JITTER_S + POLL_S)
            return self._registry.observed_revision == revision
        await clock.wait_at_rest()
        if clock.brief_timers.next_due_s() is None and not list_holding_callees(clock.loop, only_calls=True):
            return True
        await unpatched.sleep(POLL_S)
        return False

    # ---- taking and leaving pods ----

    def _take(self, deployment: Object, candidate: Candidate | None) -> None:
        """Makes a pod the block's own. Without a candidate, it invents one."""
        metadata = deployment["metadata"]
        if candidate is None:
            template = deployment["spec"]["template"]
            identity = {"name": self._invent_name(), "namespace": self._namespace, "uid": metadata["uid"]}
            pod = {"metadata": {**template["metadata"], **identity}, "spec": {}}
        else:
            template, pod = candidate.template, candidate.pod
            self._stand_in = StandIn(choose_container(with_template(pod, template))["name"], self._has_changed.set)
            self._stand_ins.by_uid[pod["metadata"]["uid"]] = self._stand_in
        self.place = Place(
            name=pod["metadata"]["name"],
            uid=None if candidate is None else pod["metadata"]["uid"],
            deployment_uid=metadata["uid"],
            grace_s=template["spec"]["terminationGracePeriodSeconds"],
            node=pod["spec"].get("nodeName") or "",
            has_run=candidate is not None and candidate.is_running,
            had_replicas=deployment["spec"]["replicas"] > 0,
        )
        self._move = {**deployment, "spec": {**deployment["spec"], "template": template}}, pod
        self._has_changed.set()

    def _invent_name(self) -> str:
        taken = {replica.place.name for replica in self._list_peers() if replica.place is not None}
        number = 0
        while f"{self._name}-{number}" in taken:
            number += 1
        return f"{self._name}-{number}"

    def _leave(self, exit_code: int) -> None:
        """Returns the pod to its node, which removes it if it has been waiting for the exit."""
        place, stand_in = self.place, self._stand_in
        self.place = self._stand_in = None
        if place is None:
            return
        self._must_run = place.has_run
        if stand_in is not None and place.uid is not None:
            if stand_in.grace_s is None:
                self._stand_ins.by_uid.pop(place.uid, None)
            stand_in.report_exit(exit_code)
            self._stand_ins.resync(self._namespace, place.name)
        for replica in self._list_peers():  # another block may be waiting for this pod
            replica._has_changed.set()

    def _update_readiness(self) -> None:
        is_down = self._supervisor.state is ProcessState.STOPPED and not _is_running(self._starting)
        if self.place is not None and self._stand_in is not None and self._stand_in.is_down != is_down:
            self._stand_in.is_down = is_down
            self._stand_ins.resync(self._namespace, self.place.name)

    def _list_peers(self) -> list[Replica]:
        """Returns the blocks of this Deployment, including this one unless it is closed."""
        return [
            replica
            for replica in self._cluster.operators.replicas
            if isinstance(replica, Replica) and replica.deployment_name == self.deployment_name
        ]

    # ---- stopping and starting processes ----

    def _begin_start(self, owner: Tasks) -> asyncio.Task[None]:
        starting = self._starting = owner.start(self._start(owner is self._awaited_tasks), "start of the operator")
        starting.add_done_callback(lambda _: self._has_changed.set())
        self._update_readiness()
        return starting

    async def _start(self, is_awaited: bool) -> None:
        with changing_process("the operator, which is starting"):
            if self._move is not None:
                await self._supervisor.move_to(*self._move, self._dial)
                self._move = None
            await self._supervisor.start()
            await self._wait_started(is_awaited)

    async def _depart(self, departure: Departure) -> None:
        with changing_process("the operator, which is stopping"):
            if self._starting is not None:
                await cancel_tasks([self._starting])
            exit_code = await self._supervisor.terminate(departure.grace_s)
        self._departure_reason = departure.reason
        self._leave(KILLED if exit_code is None else exit_code)

    async def _restart_after_reboot(self) -> None:
        if self._starting is not None:
            await cancel_tasks([self._starting])
        await self._supervisor.kill()
        if self._is_wanted:
            self._begin_start(self._tasks)

    # ---- the calls of webhooks ----

    async def _dial(self, port: int) -> socket.socket:
        """Connects to a process of the Deployment, as a Service would. The caller's own timeout ends the wait."""
        while True:
            dial_error: OSError = ConnectionRefusedError("connection refused")
            for replica in self._list_peers():
                try:
                    return await replica._supervisor.pod.dial(port)
                except OSError as error:
                    dial_error = error
            if not any([await replica._expects_process() for replica in self._list_peers()]):
                raise dial_error
            with waiting_for_clock():
                await unpatched.sleep(POLL_S)

    async def _expects_process(self) -> bool:
        """Returns whether a ready pod is about to get this block's next process. In Kubernetes, that pod would serve now."""
        if not self._is_wanted:
            return False
        view = await self._look()
        if self.place is None or choose_departure(self.place, view) is not None:
            return any(
                is_condition_true(candidate.pod, "Ready") for candidate in view.candidates if candidate.is_running
            )
        is_successor = _is_running(self._starting) and self._starting in list(self._tasks)
        return is_successor and view.pod is not None and is_condition_true(view.pod, "Ready")


def _is_running(task: asyncio.Task[None] | None) -> bool:
    return task is not None and not task.done()


def _find_controller_uid(obj: Object) -> str:
    owner = controller_of(obj)
    return "" if owner is None else owner["uid"]


def _read_revision(obj: Object) -> str | None:
    revision: str | None = (obj["metadata"].get("annotations") or {}).get(REVISION)
    return revision
