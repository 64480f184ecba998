"""Decides whether the dashboard is live: the cluster is available, and every informer is in sync."""

from __future__ import annotations

from typing import Any

from apiserver.client import Client
from apiserver.diagnosis.changes import Changes
from apiserver.diagnosis.health import Health, check_health

CATCHING_UP = "the dashboard is catching up with the cluster"


class Liveness:
    """Polls the health of the cluster whose `changes` the dashboard shows. `health` is the result of the last poll."""

    def __init__(self, client: Client, changes: Changes) -> None:
        self._client = client
        self._changes = changes
        self._was_catching_up = False
        self.health = Health({})

    async def poll(self) -> dict[str, Any]:
        """Returns the fields `outage` and `store` of the event stream (events.py).

        The informers retry once when the cluster is found available without them. If they fail again, they back off.
        """
        health = self.health = await check_health(self._client)
        is_catching_up = not health.outage and not self._changes.is_live
        if is_catching_up and not self._was_catching_up:
            self._changes.retry_now()
        self._was_catching_up = is_catching_up
        outage = CATCHING_UP if is_catching_up else health.outage
        return {"outage": outage, **({"store": health.store} if health.has_responded else {})}
