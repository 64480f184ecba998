"""The scheduler of a simulation. It decides like any other, but changes only its own informers, and records each outcome."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from apiserver.objects import api
from apiserver.scheduler.api_calls.reports import FailureReport, Reporter
from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.config.config import SchedulerConfig
from apiserver.scheduler.cycle.cycle import ScheduleResult
from apiserver.scheduler.decisions import Decision
from apiserver.scheduler.framework import SUCCESS, Status, error
from apiserver.scheduler.profile_builder import build_profiles
from apiserver.scheduler.queue.queue import QueuedPod
from apiserver.scheduler.runtime.plugin_calls import PluginFailure
from apiserver.scheduler.runtime.profile import SchedulingProfile
from apiserver.scheduler.scheduler import Reservation, Scheduler
from apiserver.scheduler.simulation.offline import OfflineInformers, ResourceKey, build_offline_client
from apiserver.scheduler.simulation.simulated_claims import allocate_claims, free_claims
from kvcluster.support.timing.timers import TimerClock

MAX_ERRORS = 3
"""A pod is given up after this many errors in a row. Each may cost real time, such as the timeout of an extender."""
MAX_ATTEMPTS = 200
"""A pod is given up after this many attempts during which no pod was bound, because plugins can retry it without a delay.

A pod that is polled until the end of a simulation has about 35.
"""
MAX_PREEMPTIONS = 10
"""A pod is not scheduled again after it was preempted this often, because a plugin can let two pods preempt each other."""


class Outcome:
    """What has happened to a pod since it became pending.

    Attributes:
        key: The pod.
        node_name: Its node, once it is bound.
        rejection: The result of its last attempt that failed.
        waits_for: The plugins that held it in `permit` during its current attempt.
        scores: The weighted scores of its last chosen node and the runners-up, by node and plugin.
        why: The explanation of that choice.
        victims: The pods that it has preempted.
        devices: The devices of its ResourceClaims, as "pool/device".
    """

    __slots__ = ("key", "node_name", "rejection", "waits_for", "scores", "why", "victims", "devices")

    def __init__(self, key: PodKey) -> None:
        self.key = key
        self.node_name = ""
        self.rejection: ScheduleResult | None = None
        self.waits_for: Collection[str] = ()
        self.scores: dict[str, dict[str, int]] = {}
        self.why = ""
        self.victims: list[PodKey] = []
        self.devices: tuple[str, ...] = ()


class Progress(NamedTuple):
    """Counters that change whenever a simulation gets closer to its result."""

    bindings: int
    evictions: int


class _NoReports(Reporter):
    def report(self, pod: PodInfo, report: FailureReport) -> None:
        pass

    def nominate(self, key: PodKey, node_name: str) -> None:
        pass


class SimulatedScheduler(Scheduler):
    """A Scheduler whose bindings and evictions take effect at once. It calls no `pre_bind`, `bind` or `post_bind`.

    Attributes:
        informers: Its view of the objects.
        outcomes: Each pending pod's outcome, in the order of the decisions. A victim gets another one.
        longest_wait_s: The longest timeout that a Permit plugin has returned.
        calls_in_progress: How many pods are in `prepare` or `preempt`.
    """

    def __init__(
        self, config: SchedulerConfig, clock: TimerClock, version: str, objects: Mapping[ResourceKey, list[Any]]
    ) -> None:
        super().__init__(build_offline_client(), config, clock=clock, version=version)
        self._informers = self.informers = OfflineInformers(self._client, clock, objects)
        self.outcomes: dict[Outcome, None] = {}
        self.progress = Progress(0, 0)
        self.longest_wait_s = 0.0
        self.calls_in_progress = 0
        self._pending: dict[PodKey, Outcome] = {}
        self._attempts: Counter[PodKey] = Counter()
        self._preemptions: Counter[PodKey] = Counter()
        self._victims: list[api.Pod] = []

    def _build_profiles(self) -> dict[str, SchedulingProfile]:
        return build_profiles(self._config, None, self._clock)

    def _build_reporter(self) -> Reporter:
        return _NoReports(self._client, self._recorder, self._clock, self._failure.set)

    def find_outcome(self, key: PodKey) -> Outcome:
        """Returns the outcome of a pending pod. A new one is the last of `outcomes`."""
        outcome = self._pending.get(key)
        if outcome is None:
            outcome = self._pending[key] = Outcome(key)
            self.outcomes[outcome] = None
        return outcome

    def is_waiting(self, key: PodKey) -> bool:
        """Returns whether a pod waits in `permit`."""
        return key in self._permits

    def recreate_victims(self) -> bool:
        """Makes the preempted pods pending again, as their controllers would. Returns False if there are none."""
        victims, self._victims = self._victims, []
        for victim in victims:
            self.informers.write(api.PODS, victim)
        return bool(victims)

    # ---- the steps of the scheduler that are recorded ----

    async def _prepare(self, queued: QueuedPod) -> bool:
        key = queued.info.key
        self._attempts[key] += 1
        if queued.errors >= MAX_ERRORS or self._attempts[key] > MAX_ATTEMPTS:
            self.queue.remove(key)
            self._handlers.set_nomination(queued.info, "")
            return False
        self.calls_in_progress += 1
        try:
            return await super()._prepare(queued)
        finally:
            self.calls_in_progress -= 1

    def _decide(self, info: PodInfo) -> ScheduleResult:
        cycle = self._cycles[info.scheduler_name]
        decision = cycle.schedule_pod(info)
        if decision.node_name is not None:
            outcome = self.find_outcome(info.key)
            del self.outcomes[outcome]
            self.outcomes[outcome] = None
            outcome.scores = {decision.node_name: {}}
            with suppress(PluginFailure):  # a nominated node is scored only for this explanation
                outcome.scores |= cycle.explain(info, decision.node_name)
        return decision

    def _remember(self, info: PodInfo, decision: Decision) -> None:
        """Explains the decision at once, because a simulation must not forget any."""
        if decision.node:
            self.find_outcome(info.key).why = decision.explain()

    def _reserve(self, profile: SchedulingProfile, decision: ScheduleResult, info: PodInfo) -> Reservation:
        reservation = super()._reserve(profile, decision, info)
        if reservation.timeouts_s:
            self.find_outcome(info.key).waits_for = list(reservation.timeouts_s)
            self.longest_wait_s = max(self.longest_wait_s, *reservation.timeouts_s.values())
        return reservation

    def _handle_unschedulable(self, queued: QueuedPod, profile: SchedulingProfile, decision: ScheduleResult) -> None:
        if queued.info.key in self.queue:
            self.find_outcome(queued.info.key).rejection = decision
        super()._handle_unschedulable(queued, profile, decision)

    async def _run_preempt_plugins(
        self, queued: QueuedPod, profile: SchedulingProfile, decision: ScheduleResult
    ) -> None:
        self.calls_in_progress += 1
        try:
            await super()._run_preempt_plugins(queued, profile, decision)
        finally:
            self.calls_in_progress -= 1

    # ---- the steps that would write to the API server ----

    async def _run_binding(
        self,
        profile: SchedulingProfile,
        decision: ScheduleResult,
        info: PodInfo,
        node_name: str,
        skip_pre_bind: Collection[str],
    ) -> Status:
        assumed = self.cache.pods.all.get(info.key)
        if assumed is None:
            return error("it was preempted before its binding")
        outcome = self._pending.pop(info.key)
        outcome.node_name = node_name
        outcome.devices = tuple(allocate_claims(self.informers, decision.state, info))
        self.progress = Progress(self.progress.bindings + 1, self.progress.evictions)
        self._attempts.clear()
        self.informers.write(
            api.PODS, {**assumed.pod, "metadata": {**assumed.pod["metadata"], "labels": assumed.labels}}
        )
        return SUCCESS

    def _record_binding(self, info: PodInfo, node_name: str) -> None:
        pass

    async def _evict(self, victim: PodInfo, preemptor: PodInfo, node_name: str) -> bool:
        deleted = self.informers.delete(api.PODS, victim.key.namespace, victim.key.name)
        if deleted is None:
            return True
        self.progress = Progress(self.progress.bindings, self.progress.evictions + 1)
        self.find_outcome(preemptor.key).victims.append(victim.key)
        free_claims(self.informers, victim)
        if victim.is_terminating:
            return True
        self._preemptions[victim.key] += 1
        if self._preemptions[victim.key] <= MAX_PREEMPTIONS:
            self._victims.append(make_pending(deleted))
        else:
            self.find_outcome(victim.key).rejection = ScheduleResult(None, {}, f"preempted again, by {preemptor.name}")
        return True


def make_pending(pod: api.Pod) -> api.Pod:
    """Returns a pod without its node and its nomination."""
    spec, status = pod["spec"].copy(), (pod.get("status") or {}).copy()
    spec.pop("nodeName", None)
    status.pop("nominatedNodeName", None)
    return {**pod, "spec": spec, "status": status}
