"""Records the environment of a load test: the generator's host, its load average, and the server's version.

Without these, results from different days cannot be compared.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import json
import os
import platform
from collections.abc import AsyncIterator

from kvcluster import pb
from kvcluster.bench.channels.connections import STATUS, open_channels
from kvcluster.bench.engine.preparation import DRIVERS
from kvcluster.bench.measurements import Host
from kvcluster.bench.plan import Plan
from kvcluster.bench.server_metrics import ReadMetrics, etcd_sources
from kvcluster.client import STATUS_MARKER
from kvcluster.support.errors import STORE_ERRORS

VERSION_TIMEOUT_S = 5.0
"""As the timeout for connecting. The version is only for the report, so it must not hold up the run."""


def describe_host() -> Host:
    """Describes this host. `load` has the current one-minute load average, which is None on systems without one."""
    return Host(
        system=f"{platform.system()} {platform.release()} {platform.machine()}",
        cpus=os.cpu_count() or 1,
        python=platform.python_version(),
        load=[round(os.getloadavg()[0], 2) if hasattr(os, "getloadavg") else None],
    )


async def find_server_version(plan: Plan) -> str:
    """Names the first endpoint's server, as in "etcd 3.5.1" or "kvcluster". Returns "" if it does not respond."""
    try:
        async with asyncio.timeout(VERSION_TIMEOUT_S):
            if plan.workload == "kube-watch":
                return await _kubernetes_version(plan)
            return await _store_version(plan)
    except STORE_ERRORS:
        return ""


@contextlib.asynccontextmanager
async def metrics_sources(plan: Plan) -> AsyncIterator[dict[str, ReadMetrics]]:
    """Yields a reader of /metrics for each server, or none if the plan does not ask for them."""
    if not plan.server_metrics:
        yield {}
    elif plan.workload == "kube-watch":
        async with open_api_server_readers(plan, "/metrics") as readers:
            yield readers
    else:
        yield etcd_sources(plan)


async def _store_version(plan: Plan) -> str:
    (channel,) = await open_channels(plan, 1)
    try:
        outcome = await channel.call(STATUS, b"", VERSION_TIMEOUT_S)
    finally:
        channel.close()
    if not outcome.ok:
        return ""
    if outcome.payload.endswith(STATUS_MARKER):
        return "kvcluster"
    return f"etcd {pb.StatusResponse.FromString(outcome.payload).version}"


async def _kubernetes_version(plan: Plan) -> str:
    async with open_api_server_readers(plan, "/version") as readers:
        text = await next(iter(readers.values()))()
    try:
        return str(json.loads(text)["gitVersion"])
    except ValueError, KeyError, TypeError:
        return ""


def open_api_server_readers(plan: Plan, path: str) -> contextlib.AbstractAsyncContextManager[dict[str, ReadMetrics]]:
    """Returns a reader of `path` for each API server. Only the driver for Kubernetes knows their credentials."""
    driver = importlib.import_module(DRIVERS["kubernetes"])
    readers: contextlib.AbstractAsyncContextManager[dict[str, ReadMetrics]] = driver.open_readers(plan, path)
    return readers
