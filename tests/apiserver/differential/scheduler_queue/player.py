"""Sends the steps of a scenario to an API server, and replays a recording on our API server and scheduler.

A recording is a row [name, steps, preemptions]. Each of its steps is [has_waited, step, pods]: whether all backoffs had expired
before the request, the request, and the `PodState` of each pod when the scheduler was idle again.
"""

from __future__ import annotations

import asyncio
from typing import Any

from apiserver.client import Client, find_condition
from apiserver.config import ApiServerConfig
from apiserver.scheduler import Scheduler, parse_config
from apiserver.server import ApiServer
from apiserver.server.auth import User
from kvcluster import AsyncCluster
from kvcluster.support.concurrency.tasks import cancel_tasks
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.apiserver.differential.fields import differing_fields
from tests.apiserver.differential.scheduler_queue.scenarios import BACKOFF_S, CONFIGURATION, Pods, PodState, Step
from tests.apiserver.differential.versions import compared_version
from tests.apiserver.servers import running
from tests.helpers.clocks import ManualTimerClock

NAMESPACE = "default"
DISABLED_ADMISSION = ("ServiceAccount", "TaintNodesByCondition", "Priority")
"""These plugins would need controllers, or would reject the priority in a pod."""


async def send(client: Client, step: Step) -> None:
    namespace = NAMESPACE if step.resource == "pods" else None
    match step.verb:
        case "create":
            await client.create(step.resource, step.body, namespace)
        case "patch":
            await client.patch(step.resource, step.name, step.body, namespace)
        case "patch_status":
            await client.patch_status(step.resource, step.name, step.body, namespace)
        case "delete":
            await client.delete(step.resource, step.name, namespace)
        case _:
            await client.delete(step.resource, step.name, namespace, grace_period_s=0)


async def read_pods(client: Client) -> Pods:
    pods = {}
    for pod in (await client.list("pods", NAMESPACE))["items"]:
        pods[pod["metadata"]["name"]] = PodState(
            node=pod["spec"].get("nodeName", ""),
            nominated=pod["status"].get("nominatedNodeName", ""),
            is_gated=bool(pod["spec"].get("schedulingGates")),
            is_terminating="deletionTimestamp" in pod["metadata"],
            is_victim=find_condition(pod, "DisruptionTarget") is not None,
            message=(find_condition(pod, "PodScheduled") or {}).get("message", ""),
        )
    return pods


async def read_preemptions(client: Client) -> list[str]:
    """Describes the Events with the reason Preempted, without repetitions."""
    preemptions = set()
    for event in (await client.list("events", NAMESPACE, field_selector="reason=Preempted"))["items"]:
        preemptor = event.get("related", {}).get("name")
        preemptions.add(f"{event['involvedObject']['name']} by {preemptor}")
    return sorted(preemptions)


def replay(recording: list[Any]) -> list[str]:
    """Describes the differences after the first step that has any. Later steps would only show their consequences."""
    clock = VirtualClock("manual")
    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        return runner.run(_replay(clock, *recording))


async def _replay(clock: VirtualClock, name: str, steps: list[Any], preemptions: list[str]) -> list[str]:
    config = ApiServerConfig(version=compared_version(), disabled_admission=DISABLED_ADMISSION)
    async with AsyncCluster(members=1) as store, running(ApiServer(config, store.client(), clock)) as server:
        client = Client(server.in_process_transport(User("admin", groups=("system:masters",))), clock=clock)
        # The virtual clock tells when the event loop is idle, but it would skip the scheduler's backoffs.
        scheduler_clock = ManualTimerClock()
        scheduler_config = parse_config(CONFIGURATION, version=compared_version())
        scheduler = Scheduler(client, scheduler_config, clock=scheduler_clock, version=compared_version())
        task = asyncio.create_task(scheduler.run())
        try:
            await scheduler.is_watching.wait()
            real: Pods = {}
            ours: Pods = {}
            for number, (has_waited, step, recorded) in enumerate(steps):
                if has_waited:
                    scheduler_clock.advance(2 * BACKOFF_S)
                    await clock.settle()
                await send(client, Step(*step))
                await clock.settle()
                real_before, ours_before = real, ours
                real = {pod_name: PodState(*state) for pod_name, state in recorded.items()}
                ours = await read_pods(client)
                new_messages = _new_messages(real_before, real) | _new_messages(ours_before, ours)
                if _may_end_a_nomination(Step(*step), real_before, real):
                    new_messages = set()
                fields = list(differing_fields(_comparable(real, new_messages), _comparable(ours, new_messages)))
                if fields:
                    return [f"scenario {name}, step {number} ({' '.join(step[:3])}): {field}" for field in fields]
            our_preemptions = await read_preemptions(client)
            if compared_version() >= "1.36":  # kube-scheduler has lost the `related` object of these Events
                our_preemptions = sorted({f"{each.partition(' by ')[0]} by None" for each in our_preemptions})
            if our_preemptions != preemptions:
                return [f"scenario {name}, Events: real {preemptions}, ours {our_preemptions}"]
            return []
        finally:
            await cancel_tasks([task])


def _new_messages(before: Pods, after: Pods) -> set[str]:
    """Returns the pods whose message is new or has changed."""
    return {name for name, pod in after.items() if name not in before or before[name].message != pod.message}


def _may_end_a_nomination(step: Step, before: Pods, after: Pods) -> bool:
    """Returns whether a nomination may have ended during a step. The messages of such a step are not compared.

    kube-scheduler retries pods when its watch reports the end of a nomination. That races with the attempts that are under
    way, so a pod may or may not get one more attempt, with another message.
    """
    if step.verb == "patch_status" and step.resource == "pods":
        return True
    for name, pod in before.items():
        if pod.node or not pod.nominated:
            continue
        if name not in after or after[name].node or after[name].nominated != pod.nominated:
            return True
    return False


def _comparable(pods: Pods, with_messages: set[str]) -> dict[str, Any]:
    fields = {name: pod._asdict() for name, pod in pods.items()}
    for name in fields.keys() - with_messages:
        del fields[name]["message"]
    return fields
