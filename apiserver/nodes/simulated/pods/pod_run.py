"""A fake container runtime for one simulated pod.

    pod, rules ─► Behavior of each container ─► container exits ─┐
                                                                 ├─► PodStateMachine ─► PodActions ─► … ─► status
    time ────────────────────────────────────────────────────────┘

The kubelet's state machine (apiserver/nodes/pods) makes the decisions. Its actions take no time, unless a container's
Behavior says otherwise. Between them, the pod waits until clients can see its state (pacing.py).

On real nodes, kubelet/pod_worker.py does this job.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine, Hashable, Iterator, Mapping
from functools import partial
from math import inf
from typing import Final, NamedTuple

from apiserver.client import (
    Client,
    EventRecorder,
    Informer,
    ServerUnreachableError,
    TimerClock,
    TimerHandle,
)
from apiserver.errors import ORDINARY_ERRORS, StatusError
from apiserver.features import is_enabled
from apiserver.features.delays import DelayTable, StateGate
from apiserver.nodes.pods import (
    IMAGE,
    PROBE_ERROR,
    RESOURCES,
    ActionFailure,
    DownwardApiSource,
    HostInfo,
    PodAction,
    PodStateMachine,
    StatusWriter,
    VolumeError,
    build_status,
    check_user,
    find_port,
    is_finished_early,
    mount_failure,
)
from apiserver.nodes.pods.container_fields import (
    STATUS_FIELDS,
)
from apiserver.nodes.pods.probing import PROBE_FIELDS, hook_of
from apiserver.nodes.reports.admit import ResizeRejection
from apiserver.nodes.reports.assumptions import (
    Assumption,
    AssumptionRecord,
    Outcome,
    build_assumption,
)
from apiserver.nodes.reports.pod_conditions import preserve_timestamps
from apiserver.nodes.reports.termination_messages import build_termination_message
from apiserver.nodes.runtime import Container, RuntimeFailure, Sandbox
from apiserver.nodes.simulated.annotations import TERMINATION_MESSAGE, annotation_of
from apiserver.nodes.simulated.containers.behaviors import (
    FAILED_MOUNT,
    FAILED_SANDBOX,
    SUCCESS,
    Behavior,
    explain_unknown_outcome,
    is_repaired,
)
from apiserver.nodes.simulated.containers.command_outcomes import (
    COMMAND,
    NO_INPUTS,
    START_ERROR,
    Exit,
    Predictions,
    environment_of,
    expand_command,
    find_probe_failure,
    predict_message,
)
from apiserver.nodes.simulated.containers.image_names import not_found
from apiserver.nodes.simulated.containers.node_images import NEVER_PULL, find_image_failure
from apiserver.nodes.simulated.faults.rule_effects import Effect
from apiserver.nodes.simulated.node.addresses import AddressesExhaustedError
from apiserver.nodes.simulated.node.nodes import SimulatedNode
from apiserver.nodes.simulated.pods.container_inputs import ContainerInputs
from apiserver.nodes.simulated.pods.pacing import Pace, Stage, exits_before_ready, plan_stages
from apiserver.nodes.simulated.pods.pod_references import PodReferenceChecker
from apiserver.objects import api
from apiserver.objects.meta import format_time, is_condition_true, parse_time
from apiserver.objects.placement.restarts import OUTCOME_UNKNOWN, should_restart
from kvcluster.support.configuration.settings import format_duration
from kvcluster.support.process.tasks import Tasks
from kvcluster.support.timing.steady_time import SteadyTime

RUNTIME = "simulated"
EXIT_VISIBLE_S = 0.1
"""How long a container's exit is visible at least, before the container is restarted."""
SHORT_S = 1.0
"""A later step of a pod, such as a restart after its backoff, is routine: a virtual clock does not skip ahead to it."""
LONG_S = 3600.0
"""A container that runs this long counts as a service: a virtual clock does not skip ahead to its exit.

`sleep 3600` is the usual way to keep a pod running.
"""
KILLED = 137
IMAGE_USER = "1000"
"""The assumed user of every image. The real user is unknown, and most images meant for runAsNonRoot set one."""
UNHEALTHY = "Readiness probe failed: HTTP probe failed with statuscode: 503"


class RunContext(NamedTuple):
    """The dependencies that the simulations of all pods share."""

    client: Client
    clock: TimerClock
    # All times of a simulation are steady, so that a step of the wall clock does not change a duration.
    steady: SteadyTime
    recorder: EventRecorder
    references: PodReferenceChecker
    # Limits the number of concurrent requests.
    requests: asyncio.Semaphore
    # Returns why a pod cannot be resized now.
    find_resize_rejection: Callable[[api.Pod], ResizeRejection | None]
    # Returns why the node rejects a pod.
    find_rejection: Callable[[api.Pod], ActionFailure | None]
    delays: DelayTable
    assumptions: AssumptionRecord
    nodes: Informer[api.Node]
    inputs: ContainerInputs
    # Returns the log of a running container, given its pod and its name.
    read_log: Callable[[api.Pod, str], bytes]
    # Called when something that a rule may have caused happens to a container with this behavior.
    on_effect: Callable[[Effect, Behavior], None]
    # Called with a pod and the name of a container that is about to get SIGTERM. Returns whether its behavior has changed.
    before_sigterm: Callable[[api.Pod, str], bool]
    gate: StateGate | None = None


RELEVANT_METADATA: Final = ("generation", "deletionTimestamp", "deletionGracePeriodSeconds")
"""The metadata fields whose change makes a pod update relevant to its node."""


class Due(NamedTuple):
    """The time of a scheduled step. `is_routine` means that nothing waits for it (TimerClock.routine)."""

    at_s: float
    is_routine: bool = False


class SlowPull(NamedTuple):
    """An image pull that a rule delays. It ends when the container's present `pull_s` has passed."""

    action: PodAction
    since_s: float


class PodRun:
    """The simulation of one pod. It recovers earlier progress from the pod's status.

    Args:
        pod: The latest version of the pod.
        node: The pod's node.
        context: The dependencies that all pods share.
        find_behaviors: Returns the behavior of each container by name.
        done: Receives (rule, container) when a one-time rule has made a container exit.
        on_written: Called after the status was written.
        jitter_s: Returns how long a container takes to stop.
    """

    def __init__(
        self, pod: api.Pod, node: SimulatedNode, context: RunContext, find_behaviors: Callable[[api.Pod], Mapping[str, Behavior]],
        done: set[object], on_written: Callable[[PodRun], None], jitter_s: Callable[[], float],
    ) -> None:  # fmt: skip
        now_s = context.steady.now_s()
        self._context = context
        self.state_machine = PodStateMachine(pod, now_s, partial(_read_time, context.steady))
        self._node = node
        self._find_behaviors = find_behaviors
        self._done = done
        self._behaviors = find_behaviors(pod)
        self._on_written = on_written
        self._jitter_s = jitter_s
        self._unready: set[str] = set()
        self._sandboxes: list[Sandbox] = []
        self._containers: dict[str, Container] = {}
        self._stops: dict[str, tuple[float, int]] = {}  # exit time and exit code of the containers that got SIGTERM
        self._hooks: list[tuple[float, PodAction, ActionFailure | None]] = []
        self._mount: PodAction | None = None  # waits until the pod may start
        self._slow_pull: SlowPull | None = None
        self._pulled: set[str] = set()  # the containers whose slow pull is over
        self._announced: set[str] = set()  # those whose next start has its Events about the image already
        self._exited_by: dict[str, Hashable] = {}  # the rule that has caused the last exit of each container, or None
        self._has_checked_references = False  # for `_report_waiting`, since the last change of a referenced object
        self._are_references_found = False  # whether that check has found them all
        self._pace = Pace()
        self._stages: dict[str, list[Stage]] = {}  # the current and the remaining stages of containers, by ID
        self._devices: Mapping[str, list[api.ResourceStatus]] = {}
        self._tasks: set[asyncio.Task[None]] = set()  # the actions whose requests are in flight
        self._timers: list[TimerHandle] = []
        self._is_closed = False
        self._is_held = False  # whether the next step waits for the StateGate
        self._next_step_s = now_s
        self._status = StatusWriter(context.client, context.clock, pod, context.requests)
        if self.state_machine.is_over:
            return
        if is_condition_true(pod, "PodReadyToStartContainers"):
            self._restore(pod)
        else:
            self._begin(pod)

    def _begin(self, pod: api.Pod) -> None:
        rejection = self._context.find_rejection(pod)
        if rejection is not None:
            self.state_machine.reject(rejection)
        may_fail = self._context.references.has_volumes(pod) or self._find_setup_failure(FAILED_MOUNT)
        self.state_machine.has_volumes = not (self._start_delay_s or may_fail)

    def _restore(self, pod: api.Pod) -> None:
        """Restores the containers from the status that an earlier run has written."""
        metadata, status = pod["metadata"], pod["status"]
        uid, address = metadata["uid"], status.get("podIP") or ""
        self._sandboxes = [
            Sandbox(uid, metadata["name"], metadata["namespace"], uid, address, True, self.state_machine.started_s)
        ]
        known = {
            container_status["name"]: container_status
            for field in STATUS_FIELDS
            for container_status in status.get(field) or ()
        }
        for tracker in self.state_machine.trackers.values():
            if tracker.current is not None:
                image, image_id = known[tracker.name].get("image", ""), known[tracker.name].get("imageID", "")
                container = tracker.current._replace(sandbox_id=uid, image=image_id, annotations={IMAGE: image})
                self._containers[container.id] = container
                if container.state == "running" and not known[tracker.name]["ready"]:
                    self._unready.add(tracker.name)
        self._devices = {
            name: container_status["allocatedResourcesStatus"]
            for name, container_status in known.items()
            if "allocatedResourcesStatus" in container_status
        }
        self.state_machine.has_volumes = True
        self._report_containers(self._now_s)

    # ------------------------------------------------------------------------------------------------ for PodRuns

    def update(self, pod: api.Pod) -> None:
        """Handles a change of the pod or the rules."""
        before = self.state_machine.pod["metadata"]
        metadata = pod["metadata"]
        behaviors = self._find_behaviors(pod)
        is_same = all(before.get(field) == metadata.get(field) for field in RELEVANT_METADATA)
        self.state_machine.update(pod)
        self._status.observe(pod)
        has_new_status = self._status.is_overwritten or pod["spec"].get("readinessGates") or is_finished_early(pod)
        if is_same and behaviors == self._behaviors and not has_new_status and not self._is_held:
            return
        if behaviors != self._behaviors:
            self._change_behaviors(behaviors)
        self.settle()

    def _change_behaviors(self, behaviors: Mapping[str, Behavior]) -> None:
        """Applies new behaviors. A backoff ends only if its own cause is gone, and all other timers keep running."""
        previous, self._behaviors = self._behaviors, behaviors
        for name, before in previous.items():
            after, tracker = behaviors[name], self.state_machine.trackers[name]
            if after.predictions != before.predictions:
                self._update_post_start_hook(name)
            if is_repaired(before, after, self._exited_by.get(name)):
                tracker.retry_start()
            if tracker.pull_failure is not None and self._find_image_failure(name) is None:
                tracker.retry_pull()
            if before.setup_failure is not None and after.setup_failure != before.setup_failure:
                self.state_machine.retry_setup()
        self._report_containers(self._now_s)

    def settle(self) -> None:
        """Runs all steps that are due, writes the status, and sets timers for the next steps."""
        if self._is_closed:
            return
        gate = self._context.gate
        if gate is not None:
            self._is_held = not self._is_status_stored or gate("pod", self.state_machine.pod, self.settle)
            if self._is_held:
                return
        now_s, machine = self._now_s, self.state_machine
        size = machine.size
        size.rejection = self._context.find_resize_rejection(machine.pod) if size.has_pending_resize else None
        self._pace.is_waiting = False
        while self._advance(now_s):
            pass
        for at_s, name in self._list_abandoned():
            if at_s <= now_s:
                self._record_assumption(name, Outcome.NEVER_EXITS)
        for event in machine.events:
            self._record(event.type, event.reason, event.message, event.container)
        machine.events.clear()
        if self._shows_every_state and self._is_loading_inputs:
            return  # A kubelet reports containers that start together in one status. The task settles the pod again.
        if self._shows_every_state and not self._pace.is_waiting and self._is_within_sync():
            self._set_timers(now_s)
            return
        self._pace.is_published = True
        writing = self._status.update(self._build_status())
        if writing is not None:
            writing.add_done_callback(self._on_write_done)
        self._set_timers(now_s)

    @property
    def is_sending(self) -> bool:
        return bool(self._tasks) or self._status.is_writing

    @property
    def is_idle(self) -> bool:
        """Whether no work is pending, and the last observed pod contains the written status."""
        if self._mount is not None and self._has_checked_references and not self._are_references_found:
            return False  # A stopped run would not learn that the missing object has appeared.
        if self._slow_pull is not None:
            return False  # No status shows since when the pull has been running.
        return not (self._timers or self._tasks or self._pace.is_waiting or self._is_held) and self._is_status_stored

    @property
    def _is_status_stored(self) -> bool:
        """Whether the last observed pod contains the latest status."""
        if self._status.is_writing:
            return False
        return int(self.state_machine.pod["metadata"]["resourceVersion"]) >= self._status.version

    def stop(self) -> None:
        """Stops the simulation and leaves the pod as it is. Call `close` afterward if requests are in flight."""
        self._is_closed = True
        for timer in self._timers:
            timer.cancel()
        self._context.references.unregister_pod(self.state_machine.pod["metadata"]["uid"])

    async def close(self, *, is_gone: bool) -> None:
        """Waits for the requests of a stopped simulation if the pod `is_gone`, and cancels them otherwise.

        Often one of those requests has deleted the pod and is still waiting for its response.
        """
        if is_gone:
            self._status.on_pod_delete()
            await self._status.finish()
        else:
            for task in self._tasks:
                task.cancel()
            await self._status.close()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def _on_write_done(self, _: asyncio.Task[None]) -> None:
        if self._pace.is_waiting or self._is_held:
            self.settle()
        if not self._is_closed:
            self._on_written(self)

    # ------------------------------------------------------------------------------------------------ time

    @property
    def _now_s(self) -> float:
        """The time of the pod. After a StateGate has held the pod, it catches up with the clock one step at a time.

        Otherwise all overdue steps would share one status. For example, a backoff would be over before it was reported.
        """
        now_s = self._context.steady.now_s()
        return now_s if self._context.gate is None else min(now_s, self._next_step_s)

    @property
    def _is_before_first_run(self) -> bool:
        """Whether the pod is on its way to starting its main containers, and nothing has failed so far.

        Such a pod has no backoff to report, so it catches up with the clock at once. Otherwise its containers would start
        in the past, and the time for which the pod was held would be missing from their run.
        """
        machine = self.state_machine
        if machine.is_terminating or any(tracker.current is not None for tracker in machine.of_role("main")):
            return False
        for tracker in machine.trackers.values():
            if tracker.waiting is not None or (tracker.has_exited and tracker.may_start):
                return False
        return True

    @property
    def _start_delay_s(self) -> float:
        """How long the pod waits before it gets its sandbox; inf while a rule holds it."""
        return max(self._context.delays.pod_start_s, *(behavior.start_s for behavior in self._behaviors.values()))

    @property
    def _shows_every_state(self) -> bool:
        """Whether the pod has all states of a real one. Otherwise it only shows that containers run and exit."""
        return self._context.delays.pod_state_s > 0

    def _try_leave_state(self, now_s: float) -> bool:
        if self.state_machine.is_deleted:
            self._pace.until_s = now_s  # The grace period has begun, so only the write may delay SIGTERM.
        return self._pace.try_leave_state(now_s, is_writing=self._status.is_writing)

    def _advance(self, now_s: float) -> bool:
        """Runs the next step. Returns whether there was one."""
        machine = self.state_machine
        exits, probed = self._find_exits(now_s), self._find_probed()
        is_paused = self._pace.is_paused or (self._shows_every_state and self._status.is_writing)
        # A container that could not be started has never run, so its exit does not wait.
        start_errors = [container for container in exits if self._exit_of(container)[2] == START_ERROR.reason]
        if start_errors:
            self._exit_containers(start_errors, now_s)
            return True
        evicted = [behavior for at_s, behavior in self._list_evictions() if at_s <= now_s]
        if (is_paused or exits or probed or evicted) and not self._try_leave_state(now_s):
            return False
        if exits:
            self._exit_containers(exits, now_s)
            return True
        if probed:
            self._pass_probes(probed, now_s)
            return True
        if evicted:
            eviction = evicted[0].eviction
            assert eviction is not None
            machine.evict(eviction.message, eviction.grace_s, now_s)
            self._context.on_effect(Effect.IS_EVICTED, evicted[0])
            return True
        if self._slow_pull is not None and self._try_end_slow_pull(self._slow_pull, now_s):
            return True
        machine.slow_pulls = [name for name in machine.trackers if self._is_pull_slow(name)]
        for name, tracker in machine.trackers.items():
            if name in machine.slow_pulls:
                tracker.image = ""
            elif not tracker.image and self._find_image_failure(name) is None:
                tracker.image = f"{RUNTIME}://{tracker.spec.get('image', '')}"
        hooks = [hook for hook in self._hooks if hook[0] <= now_s]
        self._hooks = [hook for hook in self._hooks if hook[0] > now_s]
        for _, action, result in hooks:
            machine.finish(action, now_s, result)
            if action.detail == "postStart":
                self._show_running(action.name, now_s)
                if result is not None:
                    self._record_failed_post_start(action.name)
        if hooks:
            return True
        if self._mount is not None and (machine.is_deleted or now_s >= machine.started_s + self._start_delay_s):
            mount, self._mount = self._mount, None
            self._prepare(mount, now_s)
        elif self._mount is not None:
            self._report_waiting()
        actions = machine.advance(now_s)
        for action in actions:
            self._execute(action, now_s)
        return bool(actions) or (self._slow_pull is not None and machine.is_terminating)

    def _report_waiting(self) -> None:
        """Reports the containers that keep the pod from starting. A shorter delay of another container has no effect.

        Neither has a finite delay while the pod could not start anyway, because an image or an object that it needs is missing.
        The cluster's usual delay is left out, so that a verdict does not depend on `delays`.
        """
        delay_s = max(behavior.start_s for behavior in self._behaviors.values())
        waiting = [
            behavior
            for behavior in self._behaviors.values()
            if behavior.start_s == delay_s and "start_s" in behavior.set_by
        ]
        if not waiting or delay_s == 0:
            return

        def report() -> None:
            for behavior in waiting:
                self._context.on_effect(Effect.WAITS, behavior)

        if delay_s == inf:  # `hold` counts once a pod has taken it
            report()
            return
        for name in self.state_machine.trackers:
            # A pull that a rule makes fail is the next step of the test, and no obstacle.
            if "pull_failure" not in self._behaviors[name].set_by and self._find_image_failure(name) is not None:
                return

        async def check() -> None:
            try:
                await references.check_references(pod, self.retry)
            except RuntimeFailure:
                pass  # `retry` is called when the missing object appears.
            except (StatusError, ServerUnreachableError):
                self._has_checked_references = False
                return
            else:
                self._are_references_found = True
                report()
            finally:
                self._tasks.discard(task)
            self.settle()

        pod, references = self.state_machine.pod, self._context.references
        specs = [tracker.spec for tracker in self.state_machine.trackers.values()]
        needs_objects = references.has_volumes(pod) or any(map(references.has_env_references, specs))
        if self._are_references_found or not needs_objects:
            report()
        elif not self._has_checked_references:
            self._has_checked_references = True
            task = Tasks(self.show_failure, expected=ORDINARY_ERRORS).start(check(), "check of a waiting pod")
            self._tasks.add(task)

    def _set_timers(self, now_s: float) -> None:
        for timer in self._timers:
            timer.cancel()
        self._timers = []
        due = list(self._due(now_s))
        if self._context.gate is not None:
            next_s = min((deadline.at_s for deadline in due), default=now_s if self._pace.is_waiting else inf)
            self._next_step_s = inf if self._is_before_first_run else max(next_s, now_s)
            now_s = self._context.steady.now_s()
            if due and next_s <= now_s:
                due = [Due(now_s)]  # an overdue step is not routine
        for is_routine, clock in ((False, self._context.clock), (True, self._context.clock.routine)):
            first_s = min((deadline.at_s for deadline in due if deadline.is_routine == is_routine), default=inf)
            if first_s < inf:
                self._timers.append(clock.call_later(first_s - now_s, self.settle))

    def _due(self, now_s: float) -> Iterator[Due]:
        machine = self.state_machine
        if self._pace.is_waiting:  # All steps wait, even if the pod's deadline passes.
            if not self._status.is_writing:
                yield Due(max(self._pace.until_s, now_s))
            return
        if self._mount is not None:
            yield Due(machine.started_s + self._start_delay_s)
        if self._slow_pull is not None:
            yield Due(self._end_of(self._slow_pull))
        for at_s, _, _ in self._hooks:
            yield Due(at_s)
        for container in self._containers.values():
            if container.state == "running":
                at_s, exit_code, _ = self._exit_of(container)
                tracker = machine.trackers[container.name]
                will_restart = should_restart(tracker.spec, exit_code, tracker.restart_policy)
                is_service = self._behaviors[container.name].end.after_s >= LONG_S
                yield Due(at_s, is_routine=container.id not in self._stops and (will_restart or is_service))
        for at_s, _ in self._list_evictions():
            yield Due(at_s)
        for at_s, _ in self._list_abandoned():
            if at_s > now_s:
                yield Due(at_s, is_routine=True)
        if machine.due_s is not None:
            yield Due(machine.due_s, is_routine=not machine.is_terminating and machine.due_s - now_s > SHORT_S)
        active_deadline_s = machine.pod["spec"].get("activeDeadlineSeconds")
        if active_deadline_s is not None and not machine.is_terminating:
            yield Due(machine.started_s + active_deadline_s)

    # ------------------------------------------------------------------------------------------------ containers

    def _exit_of(self, container: Container) -> tuple[float, int, str]:
        """Returns the exit time, exit code and status reason of a running container."""
        end = self._behaviors[container.name].end
        at_s = self._own_exit_s(container)
        stop_s, exit_code = self._stops.get(container.id, (inf, 0))
        return (at_s, end.exit_code, end.reason) if at_s <= stop_s else (stop_s, exit_code, "")

    def _own_exit_s(self, container: Container) -> float:
        """Returns the time at which a running container exits unless it is stopped."""
        end = self._behaviors[container.name].end
        at_s = container.started_s + end.after_s
        if at_s < inf and end.reason != START_ERROR.reason and self._is_starting(container):
            return inf
        return at_s

    def _is_starting(self, container: Container) -> bool:
        """Returns whether a running container has a postStart hook or probes to pass before it may exit by itself."""
        tracker = self.state_machine.trackers[container.name]
        if tracker.post_start == "due":
            return True
        if tracker.post_start:
            return any(action.id == container.id and at_s < inf for at_s, action, _ in self._hooks)
        return bool(self._stages.get(container.id)) and not self._exits_before_ready(container.name)

    def _exits_before_ready(self, name: str) -> bool:
        tracker = self.state_machine.trackers[name]
        return exits_before_ready(tracker, self._behaviors[name], shows_every_state=self._shows_every_state)

    def _find_exits(self, now_s: float) -> list[Container]:
        """Returns the running containers whose exit time has come."""
        running = [container for container in self._containers.values() if container.state == "running"]
        return [container for container in running if self._exit_of(container)[0] <= now_s]

    def _list_evictions(self) -> Iterator[tuple[float, Behavior]]:
        """Yields the time of the eviction and the behavior of each running container for which a rule has set one."""
        machine = self.state_machine
        if machine.is_terminating or machine.is_deleted:
            return
        for container in self._containers.values():
            eviction = self._behaviors[container.name].eviction
            # During its postStart hook, clients do not see a container as running yet.
            if (
                eviction is not None
                and container.state == "running"
                and not machine.trackers[container.name].post_start
            ):
                yield container.started_s + eviction.after_s, self._behaviors[container.name]

    def _list_abandoned(self) -> Iterator[tuple[float, str]]:
        """Yields the time from which it is only a guess that a container still runs, and its name, if the pod waits for it."""
        for container in self._containers.values():
            behavior = self._behaviors[container.name]
            if behavior.assumed is Outcome.NEVER_EXITS and container.state == "running":
                yield container.started_s + behavior.abandoned_s, container.name

    def _find_probed(self) -> list[Container]:
        """Returns the containers that can move on to their next stage."""
        if not self._stages or self.state_machine.is_terminating:
            return []
        containers = [self._containers[id] for id, stages in self._stages.items() if stages]
        return [container for container in containers if not self.state_machine.trackers[container.name].post_start]

    def _pass_probes(self, containers: list[Container], now_s: float) -> None:
        for container in containers:
            del self._stages[container.id][0]
            self._show_running(container.name, now_s)
        self._report_containers(now_s)

    def _show_running(self, name: str, now_s: float) -> None:
        """Begins a new state of a running container. After a sidecar, the next container would start at once."""
        is_sidecar = self.state_machine.trackers[name].role == "sidecar"
        self._pace.enter_state(now_s + self._context.delays.pod_state_s, pauses=is_sidecar and self._shows_every_state)

    def _exit_containers(self, containers: list[Container], now_s: float) -> None:
        """Marks running containers as exited."""
        was_terminating = self.state_machine.is_terminating
        for container in containers:
            at_s, exit_code, reason = self._exit_of(container)
            self._exited_by[container.name] = None
            if at_s == self._own_exit_s(container):
                self._context.on_effect(Effect.EXITS, self._behaviors[container.name])
                self._exited_by[container.name] = self._behaviors[container.name].set_by.get("end", (None,))[-1]
            self._stages.pop(container.id, None)
            if reason == START_ERROR.reason:
                message = _describe_missing_program(self.state_machine.trackers[container.name].spec["command"])
            else:
                message = self._build_termination_message(container, exit_code, now_s)
            assumed = self._behaviors[container.name].assumed
            has_exited_by_itself = now_s >= container.started_s + self._behaviors[container.name].end.after_s
            if assumed is not None and has_exited_by_itself:
                assumption = self._record_assumption(container.name, assumed)
                if reason == OUTCOME_UNKNOWN:
                    message = explain_unknown_outcome(assumption)
                    self.state_machine.fail(ActionFailure(reason, message), now_s)
            self._containers[container.id] = container._replace(
                state="exited", finished_s=now_s, exit_code=exit_code, reason=reason, message=message
            )
            self._context.inputs.stop(self.state_machine.pod, container.name)
            once_for = self._behaviors[container.name].once_for
            if once_for is not None and container.id not in self._stops:
                self._done.add((once_for, container.name))
        self._behaviors = self._find_behaviors(self.state_machine.pod)
        self._report_containers(now_s)
        visible_s = self._context.delays.pod_state_s
        if any(self.state_machine.trackers[container.name].may_start for container in containers):
            visible_s = max(visible_s, EXIT_VISIBLE_S)
        if visible_s and not was_terminating:
            self._pace.enter_state(now_s + visible_s, pauses=True)

    def _build_termination_message(self, container: Container, exit_code: int, now_s: float) -> str:
        """Returns the message of a container that exits now. The annotation replaces what its command has written."""
        pod, name = self.state_machine.pod, container.name
        spec, prediction = self.state_machine.trackers[name].spec, self._behaviors[name].predictions.get(COMMAND)
        written = annotation_of(pod, TERMINATION_MESSAGE)
        if not written and prediction is not None and prediction.writes_message:
            inputs = self._context.inputs.find(pod).get(name, NO_INPUTS)
            started_s = self._context.steady.to_wall_s(container.started_s)
            written = predict_message(
                pod, spec, prediction, inputs, started_s, started_s + (now_s - container.started_s)
            )

        def read_log() -> bytes:
            # The informer may not have the status yet in which the container runs.
            return self._context.read_log({**pod, "status": self._status.status}, name)

        return build_termination_message(spec, exit_code, "", written.encode("utf-8", "replace"), read_log)

    def _report_containers(self, now_s: float) -> None:
        """Reports the containers and their probe results to the state machine."""
        self.state_machine.on_runtime_change(self._sandboxes, list(self._containers.values()), now_s)
        for name, tracker in self.state_machine.trackers.items():
            if tracker.is_running and tracker.current is not None:
                self._record_running(name)
                stages = self._stages.get(tracker.current.id, ())
                is_started = Stage.NOT_STARTED not in stages
                if stages and self._exits_before_ready(name):
                    tracker.set_probe_results(is_started=is_started, is_ready=False)
                    continue
                is_ready, predictions = self._behaviors[name].is_ready, self._behaviors[name].predictions
                if is_ready and _find_exec_failure(tracker.spec, predictions, "liveness"):
                    tracker.resume_liveness_probe(now_s)  # It may have succeeded until a Service or a file has changed.
                if is_ready and any(
                    _find_probe_failure(tracker.spec, predictions, probe.kind) for probe in tracker.probes
                ):
                    continue  # The state machine runs the probe and gets the error.
                tracker.set_probe_results(is_started=is_started, is_ready=is_ready and not stages)
                if not is_ready and _find_probe_failure(tracker.spec, predictions, "readiness") is None:
                    self._context.on_effect(Effect.IS_UNREADY, self._behaviors[name])
                if not is_ready and name not in self._unready:
                    failure = _find_exec_failure(tracker.spec, predictions, "readiness")
                    message = UNHEALTHY if failure is None else f"Readiness probe failed: {failure.message}"
                    self._record("Warning", "Unhealthy", message, name)
                (self._unready.discard if is_ready else self._unready.add)(name)

    # ------------------------------------------------------------------------------------------------ actions

    def _execute(self, action: PodAction, now_s: float) -> None:
        result: ActionFailure | None = None
        match action.verb:
            case "mount":
                self._mount = action
                return
            case "run_sandbox":
                result = self._run_sandbox(action, now_s)
            case "pull" if action.name in self.state_machine.slow_pulls:
                self._begin_slow_pull(action, now_s)
                return
            case "pull":
                result = self._pull(action)
            case "start":
                spec = self.state_machine.trackers[action.name].spec
                self._report_image(spec)
                try:
                    check_user(self.state_machine.pod, spec, IMAGE_USER)
                    _check_expansion(self.state_machine.pod, spec)
                except RuntimeFailure as error:
                    self.state_machine.finish(action, now_s, ActionFailure(error.reason, error.message))
                    return
                predictions = self._behaviors[action.name].predictions
                if self._context.inputs.are_needed(self.state_machine.pod, spec, predictions):
                    self._spawn(action, self._load_inputs(spec))
                    return
                self._start(action, now_s)
            case "probe":
                spec = self.state_machine.trackers[action.name].spec
                result = _find_probe_failure(spec, self._behaviors[action.name].predictions, action.detail)
            case "stop":
                self._stop(action, now_s)
            case "hook":
                self._run_hook(action, now_s)
                return
            case "stop_sandbox" | "remove_sandbox":
                self._sandboxes = [
                    sandbox._replace(is_ready=sandbox.is_ready and sandbox.id != action.id)
                    for sandbox in self._sandboxes
                ]
                if (
                    self._shows_every_state
                    and self._list_signaled("init", "sidecar")
                    and not self._list_signaled("main")
                ):
                    # In the recording, only such pods have a status between this and the final phase.
                    self._pace.enter_state(now_s, pauses=True)
            case "remove_container":
                del self._containers[action.id]
            case "remove_pod":
                self._spawn(action, self._remove())
                return
        if action.verb not in ("pull", "probe", "stop", "resize"):
            self._report_containers(now_s)
        self.state_machine.finish(action, now_s, result)

    def _list_signaled(self, *roles: str) -> list[Container]:
        """Returns the latest runs of the containers with these roles, if they have got SIGTERM."""
        runs = [tracker.current for tracker in self.state_machine.of_role(*roles)]
        return [run for run in runs if run is not None and run.id in self._stops]

    async def _remove(self) -> None:
        """Removes the terminated pod from the API, once the StateGate has released its last status."""
        if self._context.gate is not None:
            await self._status.finish()
            # The informer may not have the last status yet.
            pod = self.state_machine.pod
            metadata: api.ObjectMeta = {**pod["metadata"], "resourceVersion": str(self._status.version)}
            pod = {**pod, "metadata": metadata, "status": self._status.accepted}
            released = asyncio.Event()
            if self._context.gate("pod", pod, released.set):
                await released.wait()
        await self._status.remove()

    def retry(self) -> None:
        """Retries the failed actions, after an object that the pod needs has changed."""
        self._has_checked_references = False
        self.state_machine.retry()
        self.settle()

    def retry_pulls(self) -> None:
        """Retries at once if a container waits for an image that its node now has."""
        for name, tracker in self.state_machine.trackers.items():
            if tracker.waiting is not None and not tracker.image and self._find_image_failure(name) is None:
                self.retry()
                return

    def _prepare(self, mount: PodAction, now_s: float) -> None:
        """Simulates mounting the pod's volumes and preparing its devices, if it has any."""
        machine, references = self.state_machine, self._context.references
        volumes = machine.pod["spec"].get("volumes")
        if volumes and not machine.is_deleted and (cause := self._fail_setup(FAILED_MOUNT)):
            error = mount_failure(volumes[0], VolumeError(cause))
            machine.finish(mount, now_s, ActionFailure(error.reason, error.message))
            return
        if machine.is_deleted or not references.has_volumes(machine.pod):
            machine.finish(mount, now_s)
            return

        async def check() -> None:
            self._devices = await references.check_volumes(machine.pod, self._node, self.retry)

        self._spawn(mount, check())

    def _find_setup_failure(self, reason: str) -> Behavior | None:
        """Returns a behavior by which the step fails whose Event has this reason, or None."""
        for behavior in self._behaviors.values():
            if behavior.setup_failure is not None and behavior.setup_failure.reason == reason:
                return behavior
        return None

    def _fail_setup(self, reason: str) -> str:
        """Returns the cause if a rule makes this step fail, and reports that as the rule's effect. Otherwise returns ""."""
        behavior = self._find_setup_failure(reason)
        if behavior is None or behavior.setup_failure is None:
            return ""
        self._context.on_effect(Effect.SETUP_FAILS, behavior)
        return behavior.setup_failure.message

    async def _load_inputs(self, container: api.Container) -> None:
        """Reads what the cluster holds for a container that is about to start. Raises as `ContainerInputs.load` does."""
        status = (self._context.nodes.get(self._node.name) or {}).get("status") or {}
        address, allocatable = self._sandboxes[-1].ip, status.get("allocatable") or {}
        downward = DownwardApiSource(self.state_machine.pod, address, self._node.address, allocatable)
        await self._context.inputs.load(downward, container, self.retry)
        self._behaviors = self._find_behaviors(self.state_machine.pod)

    def _run_sandbox(self, action: PodAction, now_s: float) -> ActionFailure | None:
        if cause := self._fail_setup(FAILED_SANDBOX):
            return ActionFailure("", cause)
        metadata = self.state_machine.pod["metadata"]
        uid, is_on_host = metadata["uid"], self.state_machine.pod["spec"].get("hostNetwork")
        try:
            address = self._node.address if is_on_host else self._node.pods.allocate(uid)
        except AddressesExhaustedError as error:
            return ActionFailure("", str(error))
        sandbox = Sandbox(uid, metadata["name"], metadata["namespace"], uid, address, True, now_s, action.attempt)
        self._sandboxes = [sandbox]
        for behavior in self._behaviors.values():
            if len(behavior.set_by.get("start_s", ())) > 1:
                self._context.on_effect(Effect.IS_RELEASED, behavior)
            if len(behavior.set_by.get("pull_s", ())) > 1 and not behavior.pull_s:
                self._context.on_effect(Effect.PULL_IS_RELEASED, behavior)
        return None

    def _find_image_failure(self, name: str) -> ActionFailure | None:
        spec = self.state_machine.trackers[name].spec
        node = self._context.nodes.get(self._node.name) or {}
        return find_image_failure(node, spec, self._behaviors[name].pull_failure)

    def _is_pull_slow(self, name: str) -> bool:
        """Returns whether a rule delays the pull of a container's image. Later runs find the image on the node."""
        if not self._behaviors[name].pull_s or name in self._pulled:
            return False
        if self._slow_pull is not None and self._slow_pull.action.name == name:
            return True
        tracker, failure = self.state_machine.trackers[name], self._find_image_failure(name)
        is_rejected = failure is not None and bool(failure.reason)  # such as an invalid name, which is never pulled
        return tracker.current is None and not tracker.is_busy and not is_rejected

    def _begin_slow_pull(self, action: PodAction, now_s: float) -> None:
        assert self._slow_pull is None
        self._slow_pull = SlowPull(action, now_s)
        spec = self.state_machine.trackers[action.name].spec
        if spec.get("imagePullPolicy") != "Never":
            self._record("Normal", "Pulling", f'Pulling image "{spec.get("image", "")}"', action.name)

    def _end_of(self, pull: SlowPull) -> float:
        return pull.since_s + self._behaviors[pull.action.name].pull_s

    def _try_end_slow_pull(self, pull: SlowPull, now_s: float) -> bool:
        """Ends a pull whose time has come, or whose pod terminates. Returns whether it has ended."""
        machine, name = self.state_machine, pull.action.name
        behavior, spec = self._behaviors[name], machine.trackers[name].spec
        if not machine.is_terminating and now_s < self._end_of(pull):
            self._context.on_effect(Effect.PULL_WAITS, behavior)
            return False
        self._slow_pull = None
        self._pulled.add(name)
        if machine.is_terminating:
            machine.finish(pull.action, now_s, ActionFailure("", "context canceled"))
            return True
        self._context.on_effect(Effect.PULL_IS_RELEASED, behavior)
        if self._find_image_failure(name) is not None:
            machine.finish(pull.action, now_s, self._pull(pull.action, has_begun=True))
            return True
        if spec.get("imagePullPolicy") != "Never":
            self._record("Normal", "Pulled", _describe_pull(spec.get("image", ""), now_s - pull.since_s), name)
            self._announced.add(name)
        machine.finish(pull.action, now_s)
        return True

    def _pull(self, action: PodAction, *, has_begun: bool = False) -> ActionFailure:
        """Simulates a failed image pull. Other images count as already present, unless their pull is slow."""
        failure = self._find_image_failure(action.name)
        image = self.state_machine.trackers[action.name].spec.get("image", "")
        assert failure is not None
        if failure == self._behaviors[action.name].pull_failure:
            self._context.on_effect(Effect.PULL_FAILS, self._behaviors[action.name])
        message = failure.message or not_found(image)
        if failure.reason == NEVER_PULL:
            self._record("Warning", NEVER_PULL, message, action.name)
        elif failure.reason:
            self._record("Warning", "InspectFailed", message, action.name)
        else:
            if not has_begun:
                self._record("Normal", "Pulling", f'Pulling image "{image}"', action.name)
            self._record("Warning", "Failed", f'Failed to pull image "{image}": {message}', action.name)
        return ActionFailure(failure.reason, message)

    def _start(self, action: PodAction, now_s: float) -> None:
        tracker, uid = self.state_machine.trackers[action.name], self.state_machine.pod["metadata"]["uid"]
        id = f"{uid}/{action.name}/{action.attempt}" if action.attempt else f"{uid}/{action.name}"
        granted, image = self.state_machine.size.allocated_resources(tracker), tracker.spec.get("image", "")
        differs_from_spec = granted != (tracker.spec.get("resources") or {})
        self._containers[id] = Container(
            id, uid, action.name, action.attempt, "running", action.detail, now_s, now_s,
            annotations={IMAGE: image, RESOURCES: json.dumps(granted)} if differs_from_spec else {IMAGE: image},
        )  # fmt: skip
        if stages := plan_stages(tracker, self._behaviors[action.name], shows_every_state=self._shows_every_state):
            self._stages[id] = stages
        if "postStart" not in (tracker.spec.get("lifecycle") or {}):
            self._show_running(action.name, now_s)
        if self._has_start_events:
            if is_enabled("ContainerEventsWithoutName"):
                created, started = "Container created", "Container started"
            else:
                created, started = f"Created container: {action.name}", f"Started container {action.name}"
            self._record("Normal", "Created", created, action.name)
            self._record("Normal", "Started", started, action.name)

    @property
    def _has_start_events(self) -> bool:
        """Whether Pulled, Created and Started are recorded. A cluster without delays saves these three writes."""
        return self._context.delays.pod_start_s > 0

    def _report_image(self, container: api.Container) -> None:
        """Records the events for the image of a container that is about to start."""
        name, image = container["name"], container.get("image", "")
        if name in self._announced:
            self._announced.remove(name)
            return
        if not self._has_start_events:
            return
        if container.get("imagePullPolicy") == "Always":
            self._record("Normal", "Pulling", f'Pulling image "{image}"', name)
            message = _describe_pull(image, 0.0)
        else:
            message = f'Container image "{image}" already present on machine'
            if is_enabled("PulledEventNamesAccess"):
                message += " and can be accessed by the pod"
        self._record("Normal", "Pulled", message, name)

    def _stop(self, action: PodAction, now_s: float) -> None:
        if self._context.before_sigterm(self.state_machine.pod, action.name):
            self._behaviors = self._find_behaviors(self.state_machine.pod)
        self._context.on_effect(Effect.GETS_SIGTERM, self._behaviors[action.name])
        end = self._behaviors[action.name].on_term
        after_s = end.after_s or self._jitter_s()
        exit_code = end.exit_code if after_s < action.time_s else KILLED
        after_s = max(after_s, self._context.delays.pod_stop_s)
        self._stops[action.id] = now_s + min(after_s, action.time_s), exit_code

    def _update_post_start_hook(self, name: str) -> None:
        """Predicts the running postStart hook of a container again, because it may wait for a Service."""
        hooks = (action for _, action, _ in self._hooks if action.name == name and action.detail == "postStart")
        running = [action for action in hooks if action.id in self._containers]
        self._hooks = [hook for hook in self._hooks if hook[1] not in running]
        for action in running:
            self._run_hook(action, self._containers[action.id].started_s)

    def _run_hook(self, action: PodAction, now_s: float) -> None:
        """Simulates a hook.

        A sleep action takes its configured time, a command that is predicted to fail returns an error, and other hooks succeed at
        once.
        """
        container = self.state_machine.trackers[action.name].spec
        handler, end = hook_of(container, action.detail), SUCCESS
        if prediction := self._behaviors[action.name].predictions.get(action.detail):
            end = prediction.end
        if "sleep" in handler:
            end = Exit(float(handler["sleep"].get("seconds") or 0))
        timeout_s = action.time_s or inf
        has_failed = end.exit_code != 0 or end.after_s > timeout_s
        self._hooks.append((now_s + min(end.after_s, timeout_s), action, ActionFailure("", "") if has_failed else None))

    def _spawn(self, action: PodAction, work: Coroutine[object, object, None]) -> None:
        """Starts a task for an action that sends API requests."""

        async def run() -> None:
            failure: ActionFailure | None = None
            try:
                await work
            except RuntimeFailure as error:
                failure = ActionFailure(error.reason, error.message)
            except (StatusError, ServerUnreachableError) as error:
                failure = ActionFailure("", str(error))
            finally:
                self._tasks.discard(task)
            if action.verb == "remove_pod":
                return
            now_s = self._now_s
            if action.verb == "start" and failure is None:
                self._start(action, now_s)
                self._report_containers(now_s)
            self.state_machine.finish(action, now_s, failure)
            self.settle()

        task = Tasks(self.show_failure, expected=ORDINARY_ERRORS).start(run(), f"{action.verb} of a simulated pod")
        self._tasks.add(task)

    def show_failure(self, error: Exception) -> None:
        """Records an error of the simulation as an Event of the pod. One pod must not stop the others."""
        self._context.recorder.event(self.state_machine.pod, "Warning", "FailedSync", f"error syncing pod: {error!r}")

    # ------------------------------------------------------------------------------------------------ reporting

    @property
    def _is_loading_inputs(self) -> bool:
        """Whether the start of a container waits for a task that reads its ConfigMaps, Secrets or Services."""
        machine = self.state_machine
        if not self._tasks or machine.is_terminating:
            return False
        return self._slow_pull is None and any(tracker.is_busy for tracker in machine.trackers.values())

    def _is_within_sync(self) -> bool:
        """Returns whether a kubelet would report nothing now, because it is starting or stopping the pod's containers."""
        machine = self.state_machine
        if machine.is_terminating:
            has_exits = any(run.state == "exited" for run in self._list_signaled("main", "sidecar"))
            return has_exits and any(tracker.is_running for tracker in machine.trackers.values())
        if self._slow_pull is not None:
            # `_build_status` keeps the status, so that the containers which run need not wait for a write.
            return False
        if any(tracker.is_busy for tracker in machine.trackers.values()):
            return True
        # A pod with an endless hook becomes idle, and its status is then the only record of its sandbox.
        return any(action.detail == "postStart" and at_s < inf for at_s, action, _ in self._hooks)

    @property
    def _is_status_frozen(self) -> bool:
        """Whether a slow pull keeps the status as it is.

        A kubelet writes the status before it starts containers, and not again until it has handled them all. So neither a
        new sandbox shows, nor a container that it has just started. But an ephemeral container has yet to get its status.
        """
        if self._slow_pull is None or not self._shows_every_state:
            return False
        return self.state_machine.trackers[self._slow_pull.action.name].role != "ephemeral"

    def _build_status(self) -> api.PodStatus:
        written = self._status.status
        if self.state_machine.has_final_status:
            return written
        if self.state_machine.eviction_message and not self.state_machine.is_over:
            return written  # A kubelet reports an eviction only when the containers have stopped.
        if self._is_status_frozen:
            return written
        host = HostInfo(self._node.address, RUNTIME)
        status = build_status(self.state_machine, host, self._now_s, partial(_write_time, self._context.steady))
        if self._devices and "containerStatuses" in status and is_enabled("ResourceHealthStatus"):
            statuses: list[api.ContainerStatus] = [
                {**container_status, "allocatedResourcesStatus": self._devices[container_status["name"]]}
                if self._devices.get(container_status["name"])
                else container_status
                for container_status in status["containerStatuses"]
            ]
            status["containerStatuses"] = self._node.devices.with_health(statuses)
        preserve_timestamps(status, written)
        return status

    def _record_running(self, name: str) -> None:
        """Records the assumption about a running container, unless that is the exit code which it will soon have.

        Such an exit code is recorded at the exit, because until then a test can still state it with a rule.
        """
        behavior = self._behaviors[name]
        if behavior.assumed is Outcome.NEVER_EXITS and behavior.abandoned_s < SHORT_S:
            return  # `settle` records that outcome.
        decides_pod = behavior.assumed in (Outcome.COMPLETES, Outcome.UNKNOWN)
        exits_soon = behavior.end.after_s < (LONG_S if decides_pod else SHORT_S)
        if behavior.assumed is not None and not exits_soon:
            self._record_assumption(name, Outcome.KEEPS_RUNNING)

    def _record_failed_post_start(self, name: str) -> None:
        """Records the failure of a postStart hook, which stops its container, if that failure rests on an assumption."""
        prediction = self._behaviors[name].predictions.get("postStart")
        if prediction is not None and prediction.assumptions:
            pod, spec = self.state_machine.pod, self.state_machine.trackers[name].spec
            hook: api.Container = {**spec, "command": spec["lifecycle"]["postStart"]["exec"]["command"], "args": []}
            self._context.assumptions.add(build_assumption(pod, hook, Outcome.FAILS), pod["metadata"]["name"])

    def _record_assumption(self, name: str, outcome: Outcome) -> Assumption:
        pod = self.state_machine.pod
        assumption = build_assumption(pod, self.state_machine.trackers[name].spec, outcome)
        self._context.assumptions.add(assumption, pod["metadata"]["name"])
        return assumption

    def _record(self, type: str, reason: str, message: str, container: str = "") -> None:
        path = self.state_machine.path_of(container) if container else ""
        self._context.recorder.event(self.state_machine.pod, type, reason, message, field_path=path)


def _read_time(steady: SteadyTime, timestamp: str) -> float:
    return steady.from_wall_s(parse_time(timestamp))


def _write_time(steady: SteadyTime, time_s: float) -> str:
    return format_time(steady.to_wall_s(time_s))


def _describe_pull(image: str, seconds: float) -> str:
    """Returns the message of the Event Pulled. A kubelet shows milliseconds."""
    milliseconds = round(seconds * 1000)
    took = f"{milliseconds}ms" if 0 < milliseconds < 1000 else format_duration(milliseconds / 1000)
    return f'Successfully pulled image "{image}" in {took} ({took} including waiting). Image size: 0 bytes.'


def _check_expansion(pod: api.Pod, container: api.Container) -> None:
    """Raises RuntimeFailure if `$(NAME)` makes the container's variables or its command too large, as on a real node."""
    if container.get("env") or container.get("command") or container.get("args"):
        expand_command(pod, container, environment_of(pod, container).variables)


def _find_probe_failure(container: api.Container, predictions: Predictions, kind: str) -> ActionFailure | None:
    """Returns the failure of a probe that cannot succeed, whatever the image contains, or None."""
    return _find_unknown_port(container, kind) or _find_exec_failure(container, predictions, kind)


def _find_exec_failure(container: api.Container, predictions: Predictions, kind: str) -> ActionFailure | None:
    """Returns the failure of a probe whose command is known to fail, or None."""
    end = find_probe_failure(container, predictions, kind)
    if end is None:
        return None
    if end == START_ERROR:
        return ActionFailure(PROBE_ERROR, _describe_missing_program(container[PROBE_FIELDS[kind]]["exec"]["command"]))
    return ActionFailure("", f"command exited with code {end.exit_code}" if end.exit_code else "command timed out")


def _describe_missing_program(command: list[str]) -> str:
    return f'exec: "{command[0]}": executable file not found in $PATH'


def _find_unknown_port(container: api.Container, kind: str) -> ActionFailure | None:
    """Returns the failure of a probe that names an unknown port, or None."""
    probe = container.get(PROBE_FIELDS[kind]) or {}
    try:
        for action in (probe.get("httpGet"), probe.get("tcpSocket")):
            if action is not None:
                find_port(container, action)
    except ValueError as error:
        return ActionFailure(PROBE_ERROR, str(error))
    return None
