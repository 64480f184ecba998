"""Tracks the pods of a fleet that have pending work. Pods in a steady state are not simulated and cost nothing."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Mapping
from math import inf

from apiserver.client import TimerClock, TimerHandle, controller_of, is_deleting, is_finished, key_of
from apiserver.nodes.pods import is_finished_early
from apiserver.nodes.pods.container_fields import (
    STATUS_FIELDS,
)
from apiserver.nodes.reports.assumptions import Outcome
from apiserver.nodes.reports.pod_conditions import is_overwritten, is_stale
from apiserver.nodes.runtime import full_name
from apiserver.nodes.simulated.containers.behaviors import Behavior
from apiserver.nodes.simulated.faults.rule_effects import Effect
from apiserver.nodes.simulated.node.nodes import SimulatedNode
from apiserver.nodes.simulated.pods.pod_run import PodRun
from apiserver.nodes.simulated.pods.simulated_pod import RunContext
from apiserver.objects import api
from apiserver.objects.meta import is_condition_true
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing.timers import for_step

FindBehaviors = Callable[[api.Pod, Container[object]], Mapping[str, Behavior]]
"""A callback that returns the behavior of each container by name.

It takes the pod and `done`, the one-time rules that were already applied. See `find_behaviors` in behaviors.py.
"""


JITTER_S, MAX_JITTER_S = 0.001, 0.1
"""The jitter per busy pod, and the maximum jitter. Pod starts and container stops get a random delay within it.

Thousands of pods therefore do not write their status at once, and a test with one pod does not wait.

With a manual clock, each pod starts at once, and each container stops after JITTER_S. A random delay would decide which pods have
reached a deadline at the end of an `advance`. And each pod would need a step of its own, before which the clock waits for
users' code.
"""
REJECT_AFTER_S = 1.0
"""The delay before a rejected pod fails. It prevents a hot loop with a controller that replaces the pod at once."""


class PodRuns:
    """The simulations of all pods with pending work.

    `random` returns a number in [0, 1), and `owned_by` the pods of the owner with a UID.
    """

    def __init__(
        self,
        context: RunContext,
        random: Callable[[], float],
        find_behaviors: FindBehaviors,
        owned_by: Callable[[str], list[api.Pod]],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._owned_by = owned_by
        self._context = context
        self._random = random
        self._find_behaviors = find_behaviors
        self._new: dict[str, tuple[api.Pod, TimerHandle]] = {}  # The pods that are about to start, by UID.
        self._runs: dict[str, PodRun] = {}
        self._done: dict[str, set[object]] = {}  # the one-time rules that were applied, by pod
        self._closing = Tasks(on_failure)
        self._finishing: set[PodRun] = set()  # the runs of deleted pods that still wait for a response

    def update(self, pod: api.Pod, node: SimulatedNode, old: api.Pod | None = None) -> None:
        """Handles a change of the pod or the rules. `old` is the previous version of the pod."""
        uid = pod["metadata"]["uid"]
        if uid in self._runs:
            self._step(self._runs[uid], pod, self._runs[uid].update)
        elif uid in self._new:
            self._new[uid] = pod, self._new[uid][1]
        elif old is not None and _has_started(old) and not is_finished(old) and _hides_containers(pod, old):
            run = self._open(old, node)
            self._step(run, pod, run.update)
        elif not _has_started(pod) and not is_deleting(pod):
            if self._context.find_rejection(pod):
                timer = for_step(self._clock_for_rejection(pod), REJECT_AFTER_S).call_later(
                    REJECT_AFTER_S, self._start, uid, node
                )
            else:
                delay_s = 0.0 if self._context.clock.mode == "manual" else self._jitter_s()
                timer = for_step(self._context.clock, MAX_JITTER_S).call_later(delay_s, self._start, uid, node)
            self._new[uid] = pod, timer
        elif (uid in node.lost_sandboxes and not is_finished(pod)) or not self._keep_steady(pod):
            self.restore(pod, node)

    def _clock_for_rejection(self, pod: api.Pod) -> TimerClock:
        """A controller replaces its rejected pods forever. So a virtual clock skips ahead only to the first rejection."""
        controller = controller_of(pod)
        if controller is not None and any(
            (sibling.get("status") or {}).get("phase") == "Failed" for sibling in self._owned_by(controller["uid"])
        ):
            return self._context.clock.routine
        return self._context.clock

    def _start(self, uid: str, node: SimulatedNode) -> None:
        pod, _ = self._new.pop(uid)
        self.restore(pod, node)

    def restore(self, pod: api.Pod, node: SimulatedNode) -> None:
        """Resumes a pod whose status may have changed while its node was down, or whose node has more free resources."""
        uid = pod["metadata"]["uid"]
        if uid in self._new:
            return
        run = self._runs.get(uid) or self._open(pod, node)
        self._step(run, pod, lambda pod: run.settle())

    def lose_sandbox(self, pod: api.Pod, node: SimulatedNode) -> None:
        """Handles the reboot of a pod's node. The next run of the pod finds its containers dead."""
        uid = pod["metadata"]["uid"]
        run = self._runs.get(uid)
        if run is None:
            if is_condition_true(pod, "PodReadyToStartContainers") and not is_finished(pod):
                node.lost_sandboxes |= {uid}
        elif run.state_machine.sandboxes and not run.state_machine.is_over:
            node.lost_sandboxes |= {uid}
            self.stop(pod)
            self._open(run.latest_pod, node)

    async def wait_for_statuses(self, pods: Iterable[api.Pod]) -> None:
        """Waits for the writes of these pods that are in progress."""
        for pod in pods:
            run = self._runs.get(pod["metadata"]["uid"])
            if run is not None:
                await run.wait_for_status()

    def has_brief_step(self, uid: str) -> bool:
        """Returns whether the pod with a UID waits for a brief step, such as the stop of a container."""
        return uid in self._runs and self._runs[uid].has_brief_step

    def retry_pulls(self, pod: api.Pod) -> None:
        """Handles a change of the images on the pod's node."""
        run = self._runs.get(pod["metadata"]["uid"])
        if run is not None:
            self._step(run, pod, lambda pod: run.retry_pulls())

    def _open(self, pod: api.Pod, node: SimulatedNode) -> PodRun:
        uid = pod["metadata"]["uid"]
        done = self._done.setdefault(uid, set())
        find_behaviors = lambda pod: self._find_behaviors(pod, done)  # noqa: E731
        run = self._runs[uid] = PodRun(pod, node, self._context, find_behaviors, done, self._check_idle, self._jitter_s)
        return run

    def stop(self, pod: api.Pod, *, is_gone: bool = False) -> None:
        """Stops the simulation of a pod that is idle or deleted, or whose node has failed."""
        uid = pod["metadata"]["uid"]
        if uid in self._new:
            self._new.pop(uid)[1].cancel()
        if not self._done.get(uid):
            self._done.pop(uid, None)
        run = self._runs.pop(uid, None)
        if run is None:
            return
        run.stop()
        if run.is_sending:
            closing = self._closing.start(run.close(is_gone=is_gone), "last requests of a pod")
            if is_gone:
                self._finishing.add(run)
                closing.add_done_callback(lambda _: self._finishing.discard(run))

    def remove(self, pod: api.Pod) -> None:
        """Drops all state of a deleted pod."""
        self._done.pop(pod["metadata"]["uid"], None)
        self.stop(pod, is_gone=True)

    async def close(self) -> None:
        """Stops all simulations. It cancels their requests, because the API server may never respond."""
        for pod in [*(pod for pod, _ in self._new.values()), *(run.state_machine.pod for run in self._runs.values())]:
            self.stop(pod)
        for run in self._finishing:
            self._closing.start(run.close(is_gone=False), "last requests of a pod")
        await self._closing.wait()

    def _jitter_s(self) -> float:
        if self._context.clock.mode == "manual":
            return JITTER_S
        return self._random() * min((len(self._new) + len(self._runs)) * JITTER_S, MAX_JITTER_S)

    def _step(self, run: PodRun, pod: api.Pod, act: Callable[[api.Pod], None]) -> None:
        try:
            act(pod)
        except Exception as error:
            report_bug(f"simulation of pod {key_of(pod)}", error)
            run.show_failure(error)
        self._check_idle(run)

    def _check_idle(self, run: PodRun) -> None:
        if run.is_idle:
            self.stop(run.state_machine.pod)

    def _keep_steady(self, pod: api.Pod) -> bool:
        """Returns whether the pod is in a steady state, in which it does not change on its own, and reports its effects."""
        status, spec = pod.get("status") or {}, pod["spec"]
        if is_deleting(pod) or is_finished(pod):
            return not is_deleting(pod) and not is_finished_early(pod)
        if status.get("phase") != "Running" or is_stale(pod) or spec.get("activeDeadlineSeconds") is not None:
            return False
        behaviors = self._find_behaviors(pod, self._done.get(pod["metadata"]["uid"], ()))
        containers = [container_status for field in STATUS_FIELDS[:2] for container_status in status.get(field) or ()]
        running = []
        for container_status in containers:
            behavior = behaviors[container_status["name"]]
            if "running" in container_status["state"]:
                will_stop = behavior.end.after_s < inf or behavior.eviction is not None or behavior.command is not None
                if behavior.assumed is Outcome.NEVER_EXITS:  # Its PodRun records that guess when the time has come.
                    return False
                if will_stop or container_status["ready"] != behavior.is_ready:
                    return False
                if container_status.get("started") is False or _runs_outdated_image(pod, container_status):
                    return False
                running.append(behavior)
            elif "terminated" not in container_status["state"] or not container_status["ready"]:
                return False
        # A steady pod has no PodRun that could report the rules which keep it as it is.
        for behavior in running:
            if not behavior.is_ready:
                self._context.on_effect(Effect.IS_UNREADY, behavior)
        return True


def _hides_containers(pod: api.Pod, old: api.Pod) -> bool:
    """Returns whether only the old version of a pod tells which containers run.

    A client may have overwritten the status. Or it has changed an image, perhaps to another spelling of the name in the status.
    """
    if is_overwritten(pod, old["status"]):
        return True
    return pod["metadata"].get("generation") != old["metadata"].get("generation") and _list_images(pod) != _list_images(
        old
    )


def _runs_outdated_image(pod: api.Pod, status: api.ContainerStatus) -> bool:
    """Returns whether a container must be restarted for a new image. Its pod has `observedGeneration` while it still stops.

    The status has the full name of the image, so another spelling of that name does not count.
    """
    for container in (*pod["spec"]["containers"], *(pod["spec"].get("initContainers") or ())):
        if container["name"] == status["name"]:
            return full_name(status.get("image", "")) != full_name(container.get("image", ""))
    return False


def _list_images(pod: api.Pod) -> list[str]:
    containers = (*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"])
    return [container.get("image", "") for container in containers]


def _has_started(pod: api.Pod) -> bool:
    return (pod.get("status") or {}).get("startTime") is not None
