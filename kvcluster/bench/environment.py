"""Records the environment of a load test: the generator's host, its load average, and the server's version.

Without these, results from different days cannot be compared.
"""

from __future__ import annotations

import asyncio
import os
import platform
from typing import Any

from kvcluster.bench.plan import Plan
from kvcluster.client import connect
from kvcluster.errors import KvClusterError

VERSION_TIMEOUT_S = 5.0


def describe_host() -> dict[str, Any]:
    """Describes this host. `load` is the one-minute load average, or None on systems without one."""
    return {
        "system": f"{platform.system()} {platform.release()} {platform.machine()}",
        "cpus": os.cpu_count() or 1,
        "python": platform.python_version(),
        "load": round(os.getloadavg()[0], 2) if hasattr(os, "getloadavg") else None,
    }


async def find_server_version(plan: Plan) -> str:
    """Returns the version that the first endpoint reports, or "" if it does not respond."""
    try:
        async with asyncio.timeout(VERSION_TIMEOUT_S):
            if plan.workload == "kube-watch":
                return await _kubernetes_version(plan)
            async with await connect(plan.endpoints[0], user=plan.user, password=plan.password, tls=plan.tls) as client:
                return (await client.status()).version
    except (KvClusterError, OSError):  # TimeoutError is an OSError
        return ""


async def _kubernetes_version(plan: Plan) -> str:
    from kvcluster.bench.kube.api import Api  # noqa: PLC0415 - aiohttp is slow to load

    api = Api(plan)
    try:
        return str((await api.request("GET", "/version")).get("gitVersion", ""))
    finally:
        await api.close()
