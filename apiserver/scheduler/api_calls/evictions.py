"""Gracefully deletes preemption victims, with a DisruptionTarget condition and an Event.

Upstream: pkg/scheduler/framework/preemption.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from apiserver.client import Client, EventRecorder
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import build_conditions_patch
from apiserver.scheduler.api_calls.reports import build_condition
from apiserver.scheduler.cache.pod_info import PodInfo
from kvcluster.support.timing.clock import Clock

log = logging.getLogger(__name__)


def select_evicted(victims: Iterable[PodInfo]) -> list[PodInfo]:
    """Returns the victims that a preemption deletes. Since 1.35, it leaves alone those that are already terminating."""
    skips_terminating = is_enabled("TerminatingVictimsSkipped")
    return [victim for victim in victims if not (skips_terminating and victim.is_terminating)]


async def evict(
    client: Client, recorder: EventRecorder, clock: Clock, victim: PodInfo, preemptor: PodInfo, node_name: str
) -> bool:
    """Deletes a victim, and returns whether it is terminating or gone. Errors are logged, not raised."""
    key = victim.key
    condition_message = f"{preemptor.scheduler_name}: preempting to accommodate a higher priority pod"
    condition = build_condition(
        victim, "DisruptionTarget", "True", "PreemptionByScheduler", condition_message, clock.now_s()
    )
    try:
        patch = {"status": build_conditions_patch(victim.pod, [condition])}
        await client.patch_status(api.PODS, key.name, patch, namespace=key.namespace)
        await client.delete(api.PODS, key.name, key.namespace, uid=key.uid)
    except (StatusError, ServerUnreachableError) as failure:
        if isinstance(failure, StatusError) and failure.reason == "NotFound":
            return True
        log.warning("pod %s: preemption by %s: %s", victim.name, preemptor.name, failure)
        return False
    message = f"Preempted by pod {preemptor.key.uid} on node {node_name}"
    recorder.event(victim.pod, "Normal", "Preempted", message, action="Preempting", related=preemptor.pod)
    return True
