"""The event stream after an outage: when it is live again, and the times of the changes that it has missed."""

from __future__ import annotations

import asyncio
from contextlib import aclosing

from apiserver import AsyncLocalCluster
from apiserver.client import reflector
from apiserver.dashboard import events
from apiserver.dashboard.liveness import CATCHING_UP
from tests.helpers.builders import pod
from tests.helpers.waiting import WAIT_S


async def test_the_end_of_an_outage_wakes_the_informers(monkeypatch):
    """From the second failure on, the backoff would outlast the test."""
    monkeypatch.setattr(reflector, "backoff_s", lambda failures, *_: 0.0 if failures == 1 else 3600.0)
    monkeypatch.setattr(events, "HEARTBEAT_S", 0.02)
    lines = {}

    async def read_until(is_done):
        while not is_done(message := await anext(stream)):
            lines.update(
                {(each["verb"], each["object"]): each for each in message.get("changes", ()) if "verb" in each}
            )

    async with (
        asyncio.timeout(WAIT_S),
        AsyncLocalCluster(nodes=1) as kube,
        kube.client() as client,
        aclosing(events.stream_events(client)) as stream,
    ):
        await read_until(lambda message: message.get("outage") == "")
        outage = await kube.outage()
        await read_until(lambda message: "unreachable" in message.get("outage", ""))
        await kube.apply(pod("missed"))
        await outage.end()
        await read_until(lambda message: message.get("outage") == CATCHING_UP)
        await read_until(lambda _: ("creates", "pod/missed") in lines)
        await read_until(lambda message: message.get("outage") == "")
    assert lines["creates", "pod/missed"]["actor"] != "unknown client"
