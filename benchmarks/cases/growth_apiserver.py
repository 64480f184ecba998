"""How the costs of the API server and its store grow with the number of objects and of watchers.

The objects are ConfigMaps of 256 bytes. The client is our own, and speaks JSON over HTTP/1.1 with TLS.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

from apiserver.client import Client
from benchmarks.case import Case, Curve, Figures, Row, Side
from benchmarks.control_planes import ControlPlane, kubernetes_name, start_api_server
from benchmarks.load import STRIDE, call_all
from benchmarks.meters import Meter
from benchmarks.servers import rss_mb

CPU = "µs of CPU"
OBJECTS = (1_000, 4_000, 16_000)
CREATE = Curve("create", CPU, "objects", OBJECTS)
GET = Curve("get", CPU, "objects", OBJECTS)
PATCH = Curve("patch", CPU, "objects", OBJECTS)
PAGE = Curve("page of 500 objects", CPU, "objects", OBJECTS)
MEMORY = Curve("memory", "MB", "objects", OBJECTS)
WATCHED_PATCH = Curve("patch that all watchers receive", CPU, "watchers", (1, 10, 100, 1_000))

RESOURCE = "configmaps"
NAMESPACE = "default"
REQUESTS = 800
TIMEOUT_S = 600


async def measure_objects(
    plane: ControlPlane, meter: Meter, client: Client, size: int, previous_size: int, requests: int
) -> Figures:
    """Raises the number of objects from `previous_size` to `size`, and measures the requests at that size."""
    objects = size // meter.size_divisor
    existing = previous_size // meter.size_divisor

    async def create(number: int) -> None:
        await client.create(RESOURCE, {"metadata": {"name": f"m{number}"}, "data": {"key": "x" * 256}}, NAMESPACE)

    async def get(number: int) -> None:
        await client.get(RESOURCE, f"m{number * STRIDE % objects}", NAMESPACE)

    async def patch(number: int) -> None:
        data = {"key": f"{objects + number:0256}"}
        await client.patch(RESOURCE, f"m{number * STRIDE % objects}", {"data": data}, NAMESPACE)

    async def list_page(_: int) -> None:
        await client.list(RESOURCE, NAMESPACE, limit=500)

    await call_all(create, range(existing, objects - requests), plane.pids())
    workloads = [
        (CREATE, create, range(objects - requests, objects)),
        (GET, get, range(requests)),
        (PATCH, patch, range(requests)),
        (PAGE, list_page, range(requests // 10)),
    ]
    figures = {}
    for curve, request, numbers in workloads:
        figures[curve.figure(size)] = await call_all(request, numbers, plane.pids(), meter)
    figures[MEMORY.figure(size)] = rss_mb(plane.pids())
    return figures


async def measure_watchers(plane: ControlPlane, meter: Meter, client: Client, watchers: int, patches: int) -> float:
    """Returns the CPU time of a patch that all watchers receive, in microseconds.

    Each patch waits until all watchers have the previous one, so that no events are delivered together.
    """
    name = f"watched-by-{watchers}"
    created = await client.create(RESOURCE, {"metadata": {"name": name}, "data": {"key": ""}}, NAMESPACE)
    version = created["metadata"]["resourceVersion"]
    watches = []
    async with AsyncExitStack() as stack:
        for _ in range(max(watchers // meter.size_divisor, 1)):
            stream = await client.watch(RESOURCE, NAMESPACE, resource_version=version, bookmarks=False)
            watches.append(aiter(await stack.enter_async_context(stream)))
        work_before = meter.read(plane.pids())
        for number in range(patches):
            data = {"key": f"{number:0256}"}
            await client.patch(RESOURCE, name, {"data": data}, NAMESPACE)
            for watch in watches:
                event = await anext(watch)
                assert event.object["data"] == data
        return (meter.read(plane.pids()) - work_before) / patches * 1e6


async def measure_curves(plane: ControlPlane, meter: Meter, is_quick: bool) -> Figures:
    requests = 20 if is_quick else REQUESTS // meter.size_divisor
    points = 1 if is_quick else None
    figures: Figures = {}
    async with asyncio.timeout(TIMEOUT_S), plane.connect() as client:
        existing = 0
        for objects in OBJECTS[:points]:
            figures |= await measure_objects(plane, meter, client, objects, existing, requests)
            existing = objects
        for watchers in WATCHED_PATCH.sizes[:points]:
            # Few watchers need many patches, or the server's background work would dominate the time.
            patches = requests // 2 if watchers < 100 else requests // 20
            figures[WATCHED_PATCH.figure(watchers)] = await measure_watchers(plane, meter, client, watchers, patches)
    return figures


def measure(side: Side) -> Figures:
    with start_api_server(side.packages, side.meter) as plane:
        return asyncio.run(measure_curves(plane, side.meter, side.is_quick))


CPU_CURVES = [CREATE, GET, PATCH, PAGE, WATCHED_PATCH]
CPU_FIGURES = [curve.figure(size) for curve in CPU_CURVES for size in curve.sizes]
CASE = Case(
    "growth-apiserver",
    "How do the costs of the API server grow with objects and watchers?",
    measure,
    kubernetes_name,
    metered_rows=[Row(figure, figure, "µs") for figure in CPU_FIGURES],
    curves=[*CPU_CURVES, MEMORY],
    pairs=1,
)
