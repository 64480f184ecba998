"""Waits until applied workloads have their pods, or cannot get them."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import partial

from apiserver.client import (
    Client,
    Object,
    find_condition,
    is_finished,
    is_ready,
    wait_for,
)
from apiserver.cluster.readiness import stall_timeout
from apiserver.diagnosis.kinds import SCALED
from apiserver.diagnosis.known_objects import RESOURCES
from apiserver.diagnosis.loading import diagnose
from apiserver.diagnosis.readiness import describe_unready_state
from apiserver.diagnosis.verdicts import Problem, Severity, State
from apiserver.errors import ORDINARY_ERRORS
from kvcluster.support.concurrency.tasks import race

SETTLED_S = 3.0
"""How long `wait_workloads` continues while no pod is starting. An unscheduled pod may be waiting for a volume.

Binding one takes a few writes. A longer time delays `up` whenever a pod cannot be scheduled.
"""


async def wait_workloads(client: Client, applied: Iterable[Object]) -> list[Problem]:
    """Waits until the workloads have their desired pods, or until they stop making progress.

    Returns the applied objects that are not ready. Running Jobs are excluded, because they may take hours.
    """
    uids_by_kind: defaultdict[str, set[str]] = defaultdict(set)
    for obj in applied:
        uids_by_kind[obj["kind"]].add(obj["metadata"]["uid"])

    async def until_ready() -> None:
        ready: Counter[str] = Counter()

        def are_ready(kind: str, objects: Iterable[Object]) -> bool:
            waited = [workload for workload in objects if workload["metadata"]["uid"] in uids_by_kind[kind]]
            ready[kind] = sum(map(_count_ready, waited))
            report_progress(ready.total())
            return not any(describe_unready_state(kind, workload) for workload in waited)

        with suppress(TimeoutError):
            async with stall_timeout() as report_progress:
                for kind in (*SCALED, "Pod"):
                    if uids_by_kind[kind]:
                        await wait_for(client, RESOURCES[kind], partial(are_ready, kind))

    async def until_settled() -> None:
        while True:
            await wait_for(client, "pods", _are_settled)
            try:
                async with asyncio.timeout(SETTLED_S):
                    await wait_for(client, "pods", lambda pods: not _are_settled(pods))
            except TimeoutError:
                return

    await race(until_ready(), until_settled(), expected=ORDINARY_ERRORS)
    diagnosis = await diagnose(client, uids=set().union(*uids_by_kind.values()))
    unready = diagnosis.without_progress().select(Severity.PROBLEM)
    # A cloud provider may need minutes for a load balancer, or there may be no provider.
    return [problem for problem in unready if problem.obstacle.state is not State.NO_BALANCER]


def _count_ready(workload: Object) -> int:
    """Returns the number of a workload's ready pods; for a pod, 0 or 1."""
    status = workload.get("status") or {}
    if count := status.get("readyReplicas") or status.get("numberReady"):
        return int(count)
    return 1 if is_ready(workload) else 0


def _are_settled(pods: Collection[Object]) -> bool:
    """Whether no pod is starting, and some will never be ready because they have terminated or are unschedulable."""
    has_stuck_pod = False
    for pod in reversed(pods):  # type: ignore[call-overload]  # the values of a dict; the newest is the last to start
        if not is_ready(pod):
            if not is_finished(pod) and (find_condition(pod, "PodScheduled") or {}).get("status") != "False":
                return False
            has_stuck_pod = True
    return has_stuck_pod
