"""Lifecycle hooks, probes, resizes and graceful termination of running containers. No I/O.

Upstream: pkg/kubelet/kuberuntime.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator

from apiserver.nodes.pods.actions import RETRY_S, ActionFailure, Agenda, PodAction
from apiserver.nodes.pods.container_life import IMAGE, ContainerLife, Ending
from apiserver.nodes.pods.pod_size import PodSize
from apiserver.nodes.reports import needs_restart

MIN_GRACE_S = 2.0
"""A container has at least this long between TERM and KILL, even if its preStop hook has used up the grace period."""
DEFAULT_GRACE_S = 30.0
MAY_RUN_AGAIN = ("Always", "OnFailure")


class RunningContainers:
    """Handles the running containers of a PodMachine, whose `agenda` it shares. `size` has the pod's latest spec."""

    def __init__(self, agenda: Agenda, size: PodSize) -> None:
        self._agenda = agenda
        self._size = size

    @property
    def grace_s(self) -> float:
        given = self._size.pod["spec"].get("terminationGracePeriodSeconds")
        return DEFAULT_GRACE_S if given is None else float(given)

    def keep(self, life: ContainerLife) -> Iterator[PodAction]:
        """The next steps for a container that should run. It is stopped if it has to be started again."""
        if life.post_start == "due" and life.current is not None:
            life.post_start = "running"
            yield PodAction("hook", life.name, life.current.id, detail="postStart")
        if life.kill_by_s is None:
            self._check_health(life)
        if life.kill_by_s is None:
            yield from self._resize(life)
        if life.kill_by_s is not None:
            yield from self.stop(life, life.kill_by_s)

    def stop(self, life: ContainerLife, by_s: float, *, is_its_turn: bool = True) -> Iterator[PodAction]:
        """The next step of stopping a container: the preStop hook, waiting for its turn, TERM. All within the grace period."""
        if not life.is_running or life.current is None:
            return
        ending = life.ending
        now_s = self._agenda.now_s
        id = life.current.id
        if ending is None:
            ending = life.ending = Ending(by_s)
            if life.kill_by_s is None:
                self._agenda.record("Normal", "Killing", f"Stopping container {life.name}", life)
            if "preStop" in (life.spec.get("lifecycle") or {}) and by_s > now_s:
                ending.step = "hook"
                yield PodAction("hook", life.name, id, detail="preStop", time_s=by_s - now_s)
        ending.by_s = min(by_s, ending.by_s)
        is_late = self._agenda.is_time(ending.by_s)
        if ending.step == "sent":
            if ending.by_s >= ending.sent_by_s:
                return
        elif not is_late and (ending.step == "hook" or not is_its_turn or not self._agenda.is_time(life.not_before_s)):
            return
        ending.step, ending.sent_by_s = "sent", ending.by_s
        yield PodAction("stop", life.name, id, time_s=max(ending.by_s - now_s, MIN_GRACE_S))

    def probe(self, lives: Iterable[ContainerLife], *, is_ending: bool) -> Iterator[PodAction]:
        """Starts the probes that are due. While a pod terminates, only its readiness is probed."""
        for life in lives:
            if not life.is_running or life.current is None or life.post_start or life.kill_by_s is not None:
                continue
            has_started = life.result("startup", default=True)
            for probe in life.probes:
                is_wanted = probe.kind == "readiness" if is_ending else (probe.kind == "startup") != has_started
                if is_wanted and not probe.is_over and not probe.is_running and self._agenda.is_time(probe.next_s):
                    probe.begin(self._agenda.now_s)
                    yield PodAction("probe", life.name, life.current.id, detail=probe.kind, time_s=probe.timeout_s)

    def finish(self, life: ContainerLife, action: PodAction, failure: ActionFailure | None, now_s: float) -> None:
        """Called when a hook, a probe or a resize has ended."""
        if action.verb == "hook":
            self._finish_hook(life, action, failure)
        elif action.verb == "probe":
            self._finish_probe(life, action, failure, now_s)
        elif action.verb == "resize":
            self._finish_resize(life, action, failure, now_s)

    def _check_health(self, life: ContainerLife) -> None:
        """Decides whether a running container has to be restarted."""
        assert life.current is not None
        image, grace_s = life.current.annotations.get(IMAGE), self.grace_s
        if image is not None and image != life.spec.get("image", ""):
            why = "definition changed"
        else:
            failed = next((probe for probe in life.probes if probe.is_over and not probe.result), None)
            if failed is None:
                return
            why = f"failed {failed.kind} probe"
            grace_s = float(failed.spec.get("terminationGracePeriodSeconds") or grace_s)
        again = ", will be restarted" if life.restart_policy in MAY_RUN_AGAIN else ""
        self._kill(life, f"Container {life.name} {why}{again}", grace_s)

    def _resize(self, life: ContainerLife) -> Iterator[PodAction]:
        """Gives a running container the resources of its spec, or restarts it with them."""
        wanted = self._size.granted(life)
        if wanted == life.resources or life.current is None:
            return
        if life.resize_s is None or not self._agenda.is_time(life.resize_s):
            return
        if needs_restart(life.spec, life.resources):
            self._kill(life, f"Container {life.name} resize requires restart", self.grace_s)
            return
        life.resize_s = None
        yield PodAction("resize", life.name, life.current.id, detail=json.dumps(wanted))

    def _kill(self, life: ContainerLife, why: str, grace_s: float) -> None:
        """Ends a container of a pod that continues to run."""
        life.kill_by_s = self._agenda.now_s + grace_s
        self._agenda.record("Normal", "Killing", why, life)

    def _finish_probe(
        self, life: ContainerLife, action: PodAction, failure: ActionFailure | None, now_s: float
    ) -> None:
        """Records a probe's result. The reason of `failure` is "" if the probe failed, and not empty if it could not be
        run.
        """
        probe = next(probe for probe in life.probes if probe.kind == action.detail)
        counts = probe.end(None if failure is not None and failure.reason else failure is None, now_s)
        if failure is not None and counts:
            what = "errored and resulted in unknown state" if failure.reason else "failed"
            self._agenda.record(
                "Warning", "Unhealthy", f"{probe.kind.capitalize()} probe {what}: {failure.message}", life
            )

    def _finish_hook(self, life: ContainerLife, action: PodAction, failure: ActionFailure | None) -> None:
        if action.detail == "preStop":
            if failure is not None:
                self._agenda.record("Warning", "FailedPreStopHook", "PreStopHook failed", life)
            if life.ending is not None and life.ending.step == "hook":
                life.ending.step = "ready"
            return
        life.post_start = ""
        if failure is not None:
            self._agenda.record("Warning", "FailedPostStartHook", "PostStartHook failed", life)
            self._kill(life, "FailedPostStartHook", self.grace_s)

    def _finish_resize(
        self, life: ContainerLife, action: PodAction, failure: ActionFailure | None, now_s: float
    ) -> None:
        life.resize_s = now_s
        if failure is None:
            life.resources = json.loads(action.detail)
        else:
            life.resize_s += RETRY_S
            self._agenda.events.append(self._size.fail(failure.message))
