"""Waits for objects to reach a desired state, with list and watch instead of polling."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter, defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterable, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial

from apiserver.client import (
    Client,
    LoopClock,
    Object,
    ResourceLike,
    ServerUnreachableError,
    TimerClock,
    find_condition,
    is_finished,
    is_ready,
)
from apiserver.controllers import Controller
from apiserver.diagnosis.dependents import NO_BALANCER
from apiserver.diagnosis.known_objects import RESOURCES
from apiserver.diagnosis.loading import diagnose
from apiserver.diagnosis.readiness import SCALED, describe_unready_state
from apiserver.diagnosis.verdicts import Problem, Severity
from apiserver.errors import StatusError
from apiserver.nodes.simulated import DeviceSource

log = logging.getLogger(__name__)

STALL_S = 60.0
"""How long to wait without progress before giving up. In total, thousands of nodes may take minutes."""
SETTLED_S = 3.0
"""How long `wait_workloads` continues while no pod is starting. An unscheduled pod may be waiting for a volume."""


async def wait_for(
    client: Client,
    resource: ResourceLike | str,
    done: Callable[[Collection[Object]], bool],
    namespace: str | None = None,
    *,
    label_selector: str = "",
    field_selector: str = "",
) -> list[Object]:
    """Lists and watches until `done(objects)` is true. Returns those objects, sorted by namespace and name.

    It has no timeout of its own: use asyncio.timeout. Raises StatusError from the server.
    """
    changes = watch_objects(client, resource, namespace, label_selector=label_selector, field_selector=field_selector)
    async with aclosing(changes):
        async for by_key in changes:
            if done(by_key.values()):
                return [by_key[key] for key in sorted(by_key)]
    raise AssertionError("unreachable")


async def watch_objects(
    client: Client,
    resource: ResourceLike | str,
    namespace: str | None = None,
    *,
    label_selector: str = "",
    field_selector: str = "",
) -> AsyncGenerator[Mapping[tuple[str, str], Object]]:
    """Yields the objects, keyed by namespace and name, now and after each change. It always yields the same mapping.

    It relists if the watch fails or expires. Raises StatusError from the server.
    """
    while True:
        items, version = await client.list_all(
            resource, namespace, label_selector=label_selector, field_selector=field_selector
        )
        by_key = {_key(item): item for item in items}
        yield by_key
        stream = await client.watch(
            resource, namespace, resource_version=version, label_selector=label_selector, field_selector=field_selector
        )
        try:
            async for event in stream:
                if event.type == "DELETED":
                    by_key.pop(_key(event.object), None)
                elif event.type != "BOOKMARK":
                    by_key[_key(event.object)] = event.object
                yield by_key
        except ServerUnreachableError as error:
            log.info("%s: %s: listing again", resource, error)
        except StatusError as error:
            if error.code != 410:
                raise
        finally:
            await stream.close()


def _key(obj: Object) -> tuple[str, str]:
    return obj["metadata"].get("namespace", ""), obj["metadata"]["name"]


@asynccontextmanager
async def stall_timeout(
    stall_s: float = STALL_S, clock: TimerClock = LoopClock()
) -> AsyncIterator[Callable[[int], None]]:
    """A timeout that progress resets. Yields a function to call with a progress counter.

    Raises TimeoutError if the counter reaches no new maximum for `stall_s` seconds of the clock.
    """
    async with asyncio.timeout(None) as limit:
        highest, timer = 0, clock.call_later(stall_s, limit.reschedule, 0.0)

        def report_progress(number: int) -> None:
            nonlocal highest, timer
            if number > highest:
                highest = number
                timer.cancel()
                timer = clock.call_later(stall_s, limit.reschedule, 0.0)

        try:
            yield report_progress
        finally:
            timer.cancel()


async def wait_nodes(
    client: Client,
    count: int,
    controllers: Iterable[str | type[Controller]],
    *,
    stall_s: float = STALL_S,
    clock: TimerClock = LoopClock(),
) -> None:
    """Waits until the first `count` nodes (node-0, node-1, …) are Ready and accept pods.

    `controllers` are the enabled controllers. Other nodes, such as those from a snapshot, are ignored. Raises
    TimeoutError as `stall_timeout` does.
    """
    from apiserver.controllers import choose_controllers  # noqa: PLC0415 - it loads all controllers

    untaints = "node-lifecycle-controller" in choose_controllers(controllers)

    pending = [f"node-{index}" for index in range(count)]

    def is_usable(node: Object | None) -> bool:
        return node is not None and is_ready(node) and not (untaints and node["spec"].get("taints"))

    async with stall_timeout(stall_s, clock) as report_progress, aclosing(watch_objects(client, "nodes")) as changes:
        async for by_key in changes:
            while pending and is_usable(by_key.get(("", pending[-1]))):
                pending.pop()
            report_progress(len(by_key) + count - len(pending))
            if not pending:
                return


async def wait_devices(client: Client, count: int, devices: DeviceSource) -> None:
    """Waits until the first `count` nodes have published the ResourceSlices for `devices`.

    Raises TimeoutError as `stall_timeout` does.
    """
    specs = [spec for index in range(count) for spec in devices.for_node(f"node-{index}", index).slices()]
    pools = {(spec["driver"], spec["pool"]["name"]) for spec in specs}

    def are_published(slices: Collection[Object]) -> bool:
        report_progress(len(slices))
        if len(slices) < len(specs):
            return False
        found = [(each["spec"]["driver"], each["spec"]["pool"]) for each in slices]
        present = Counter((driver, pool["name"]) for driver, pool in found)
        complete = {
            (driver, pool["name"]) for driver, pool in found
            if present[driver, pool["name"]] == pool["resourceSliceCount"]
        }  # fmt: skip
        return pools <= complete

    if pools:
        async with stall_timeout() as report_progress:
            await wait_for(client, "resource.k8s.io/v1/resourceslices", are_published)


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
            waited = [each for each in objects if each["metadata"]["uid"] in uids_by_kind[kind]]
            ready[kind] = sum(map(_count_ready, waited))
            report_progress(ready.total())
            return not any(describe_unready_state(kind, each) for each in waited)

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

    waiting = [asyncio.ensure_future(each) for each in (until_ready(), until_settled())]
    done, _ = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
    for each in waiting:
        each.cancel()
    await asyncio.wait(waiting)
    for each in done:
        each.result()  # propagates its exception
    diagnosis = await diagnose(client, uids=set().union(*uids_by_kind.values()))
    unready = diagnosis.without_progress().select(Severity.PROBLEM)
    # A cloud provider may need minutes for a load balancer, or there may be no provider.
    return [each for each in unready if each.obstacle.state != NO_BALANCER]


def _count_ready(workload: Object) -> int:
    """Returns the number of a workload's ready pods; for a pod, 0 or 1."""
    status = workload.get("status") or {}
    return int(status.get("readyReplicas") or status.get("numberReady") or is_ready(workload))


def _are_settled(pods: Collection[Object]) -> bool:
    """Whether no pod is starting, and some will never be ready because they have terminated or are unschedulable."""
    found = False
    for pod in reversed(pods):  # type: ignore[call-overload]  # the values of a dict; the newest is the last to start
        if not is_ready(pod):
            if not is_finished(pod) and (find_condition(pod, "PodScheduled") or {}).get("status") != "False":
                return False
            found = True
    return found
