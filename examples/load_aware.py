"""A scheduler plugin that prefers the nodes with the least real load, which it gets from a metrics service over HTTP.

The service responds with the busy share of each node's CPUs, such as {"node-0": 0.85, "node-1": 0.1}.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Sequence

import aiohttp

from apiserver.scheduler import (
    MAX_NODE_SCORE,
    SUCCESS,
    CycleState,
    Handle,
    NodeInfo,
    PodInfo,
    PreparePlugin,
    ScorePlugin,
    Status,
)

log = logging.getLogger(__name__)

UNKNOWN_LOAD = 0.5
"""A node without a measurement is neither preferred nor avoided."""


class LoadAware(PreparePlugin, ScorePlugin):
    """Scores nodes by their measured load. While the service fails, pods are scheduled without it.

    Args:
        url: The URL of the metrics service.
        max_age_s: For how many seconds a response, or a failure, is used for further pods.
        timeout_s: The timeout of a request. No pod is scheduled meanwhile.
    """

    name = "LoadAware"

    def __init__(self, url: str, max_age_s: float = 15, timeout_s: float = 2) -> None:
        self.url = url
        self.max_age_s = max_age_s
        self.timeout_s = timeout_s

    def start(self, handle: Handle) -> None:
        # The session belongs to the scheduler's event loop, so `__init__` cannot create it.
        self.session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=self.timeout_s), raise_for_status=True)
        self.clock = handle.clock
        self.loads: dict[str, float] = {}
        self.fetched_s = -math.inf

    async def prepare(self, pod: PodInfo, nodes: Sequence[NodeInfo]) -> Status:
        if self.clock.monotonic_s() - self.fetched_s < self.max_age_s:
            return SUCCESS
        try:
            async with self.session.get(self.url) as response:
                self.loads = {name: float(load) for name, load in dict(await response.json()).items()}
        except (aiohttp.ClientError, TimeoutError, TypeError, ValueError) as error:
            log.warning("no loads from %s: %r", self.url, error)
            self.loads = {}
        self.fetched_s = self.clock.monotonic_s()
        return SUCCESS

    def score(self, state: CycleState, pod: PodInfo, node: NodeInfo) -> int:
        load = self.loads.get(node.name, math.nan)  # a service may report NaN too, for 0 / 0
        load = UNKNOWN_LOAD if math.isnan(load) else min(max(load, 0), 1)
        return round((1 - load) * MAX_NODE_SCORE)

    async def close(self) -> None:
        await self.session.close()
