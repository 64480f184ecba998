"""Polls the kinds that the dashboard does not watch, such as custom resources, so that it can diagnose them.

A cluster may serve hundreds of kinds, and gains new ones while it runs. A watch on each would hold as many connections.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Mapping
from contextlib import suppress

from apiserver.client import Client, Object
from apiserver.diagnosis.known_objects import NO_TARGETS, KnownObjects
from apiserver.diagnosis.loading import OtherObjects, load_other_objects
from apiserver.diagnosis.progress import ReadinessExplainer
from apiserver.diagnosis.targets import load_targets
from apiserver.diagnosis.verdicts import Diagnosis
from apiserver.errors import ServerUnreachableError, StatusError

MIN_INTERVAL_S, MAX_INTERVAL_S = 5.0, 60.0
IDLE_FACTOR = 20
"""A rate limit: between those bounds, polling takes at most 1/IDLE_FACTOR of the time."""


class UnwatchedObjects:
    """Polls in the background until `close` is called. During an outage, it keeps the last result.

    It also polls the objects that references name, such as Secrets.

    Args:
        watched: The watched objects, by kind and key. The caller keeps them up to date.

    Attributes:
        has_changed: Whether a poll has found a change since the last call of `diagnose`.
    """

    def __init__(self, client: Client, namespace: str | None, watched: Mapping[str, Mapping[str, Object]]) -> None:
        self.has_changed = False
        self._client = client
        self._namespace = namespace
        self._watched = watched
        self._others, self._targets = OtherObjects(), NO_TARGETS
        self._polling = asyncio.create_task(self._poll_forever())

    def diagnose(self) -> Diagnosis:
        """Diagnoses the watched objects together with those of the last poll."""
        self.has_changed = False
        problems = ReadinessExplainer(self._list_watched(), self._others.objects, self._targets).diagnose().problems
        return Diagnosis(problems, self._others.unlisted)

    def _list_watched(self) -> dict[str, Collection[Object]]:
        return {kind: objects.values() for kind, objects in self._watched.items()}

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
        referrers = KnownObjects(self._list_watched(), others.objects)
        targets = await load_targets(self._client, self._namespace, referrers)
        self.has_changed |= (others, targets) != (self._others, self._targets)
        self._others, self._targets = others, targets
