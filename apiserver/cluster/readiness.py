"""Waits until the nodes of a cluster are ready and have published their devices."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager
from typing import Any

from apiserver.client import (
    Client,
    LoopClock,
    Object,
    TimerClock,
    is_ready,
    wait_for,
    watch_objects,
)
from apiserver.controllers import Controller, choose_controllers
from apiserver.errors import ORDINARY_ERRORS
from apiserver.nodes.simulated import DeviceSource
from kvcluster.support.concurrency.tasks import race

STALL_S = 60.0
"""How long to wait without progress before giving up. In total, thousands of nodes may take minutes.

Registering one node takes milliseconds, so a minute without progress is a failure even on a busy host. Then
TimeoutError is raised.
"""


def default_node_names(count: int) -> list[str]:
    return [f"node-{index}" for index in range(count)]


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


async def wait_unless_failed(
    readiness: Coroutine[Any, Any, object], failure: Coroutine[Any, Any, BaseException]
) -> None:
    """Waits for `readiness`. If `failure` returns the error of a component first, that error is raised."""
    outcome = await race(readiness, failure, expected=ORDINARY_ERRORS)
    if isinstance(outcome, BaseException):
        raise outcome


async def wait_nodes(
    client: Client,
    count: int,
    controllers: Iterable[str | type[Controller[Any]]],
    *,
    names: Sequence[str] = (),
    stall_s: float = STALL_S,
    clock: TimerClock = LoopClock(),
) -> None:
    """Waits until the first `count` nodes (node-0, node-1, …) are Ready and accept pods; or those with these `names`.

    `controllers` are the enabled controllers. Other nodes, such as those from a snapshot, are ignored. Raises
    TimeoutError as `stall_timeout` does.
    """
    untaints = "node-lifecycle-controller" in choose_controllers(controllers)

    pending = list(names or default_node_names(count))

    def is_usable(node: Object | None) -> bool:
        return node is not None and is_ready(node) and not (untaints and node["spec"].get("taints"))

    async with stall_timeout(stall_s, clock) as report_progress, aclosing(watch_objects(client, "nodes")) as changes:
        async for by_key in changes:
            while pending and is_usable(by_key.get(("", pending[-1]))):
                pending.pop()
            report_progress(len(by_key) + count - len(pending))
            if not pending:
                return


async def wait_devices(client: Client, count: int, devices: DeviceSource, names: Sequence[str] = ()) -> None:
    """Waits until the first `count` nodes, or those with these `names`, have published the ResourceSlices for `devices`.

    Raises TimeoutError as `stall_timeout` does.
    """
    names = names or default_node_names(count)
    specs = [spec for index, name in enumerate(names) for spec in devices.for_node(name, index).slices()]
    pools = {(spec["driver"], spec["pool"]["name"]) for spec in specs}

    def are_published(slices: Collection[Object]) -> bool:
        report_progress(len(slices))
        if len(slices) < len(specs):
            return False
        published = [(resource_slice["spec"]["driver"], resource_slice["spec"]["pool"]) for resource_slice in slices]
        present = Counter((driver, pool["name"]) for driver, pool in published)
        complete = {
            (driver, pool["name"])
            for driver, pool in published
            if present[driver, pool["name"]] == pool["resourceSliceCount"]
        }
        return pools <= complete

    if pools:
        async with stall_timeout() as report_progress:
            await wait_for(client, "resource.k8s.io/v1/resourceslices", are_published)
