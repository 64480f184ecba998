"""Polls the kinds that the dashboard does not watch, such as custom resources, so that it can diagnose them.

A cluster may serve hundreds of kinds, and gains new ones while it runs. A watch on each would hold as many connections.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Mapping
from contextlib import suppress

from apiserver.client import Client, Object
from apiserver.diagnosis.loading import OtherObjects, load_other_objects
from apiserver.diagnosis.progress import ReadinessExplainer
from apiserver.diagnosis.verdicts import Diagnosis
from apiserver.errors import ServerUnreachableError, StatusError

MIN_INTERVAL_S, MAX_INTERVAL_S = 5.0, 60.0
IDLE_FACTOR = 20
"""A rate limit: between those bounds, polling takes at most 1/IDLE_FACTOR of the time."""


class UnwatchedObjects:
    """Polls in the background until `close` is called. During an outage, it keeps the last result.

    Attributes:
        has_changed: Whether a poll has found a change since the last call of `diagnose`.
    """

    def __init__(self, client: Client, namespace: str | None) -> None:
        self.has_changed = False
        self._client = client
        self._namespace = namespace
        self._others = OtherObjects()
        self._polling = asyncio.create_task(self._poll_forever())

    def diagnose(self, watched: Mapping[str, Collection[Object]]) -> Diagnosis:
        """Diagnoses the watched objects, which are keyed by kind, together with those of the last poll."""
        self.has_changed = False
        problems = ReadinessExplainer(watched, self._others.objects).diagnose().problems
        return Diagnosis(problems, self._others.unlisted)

    def close(self) -> None:
        self._polling.cancel()

    async def _poll_forever(self) -> None:
        while True:
            started_s = time.monotonic()
            with suppress(StatusError, ServerUnreachableError):
                await self._poll()
            await asyncio.sleep(min(MAX_INTERVAL_S, max(MIN_INTERVAL_S, IDLE_FACTOR * (time.monotonic() - started_s))))

    async def _poll(self) -> None:
        others = await load_other_objects(self._client, self._namespace)
        self.has_changed |= others != self._others
        self._others = others
