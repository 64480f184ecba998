"""`apiserver watch` goes on as soon as an outage has ended."""

from __future__ import annotations

import asyncio
from contextlib import aclosing

from apiserver import AsyncLocalCluster
from apiserver.cli import watching
from apiserver.client import reflector
from kvcluster.support.concurrency.tasks import Nursery
from tests.helpers.builders import pod
from tests.helpers.waiting import WAIT_S


async def test_the_end_of_an_outage_reopens_the_watches(monkeypatch):
    """From the second failure on, the backoff would outlast the test."""
    printed, on_recovery = asyncio.Queue(), []
    monkeypatch.setattr(reflector, "backoff_s", lambda failures, *_: 0.0 if failures == 1 else 3600.0)
    monkeypatch.setattr(watching, "HEALTH_CHECK_S", 0.02)
    monkeypatch.setattr(watching, "echo", lambda line, **_: printed.put_nowait(line))

    async def print_changes(client):
        async with aclosing(watching._stream_changes(client, watching.Filter("pods", None, ""), on_recovery)) as lines:
            async for line in lines:
                printed.put_nowait(str(line))

    async def read_until(text):
        while text not in await printed.get():
            pass

    async with asyncio.timeout(WAIT_S), AsyncLocalCluster(nodes=1) as kube, kube.client() as client, Nursery() as tasks:
        tasks.start(print_changes(client), "changes", is_daemon=True)
        tasks.start(watching._report_health(client, on_recovery), "health", is_daemon=True)
        await read_until("Ctrl-C")
        async with await kube.outage():
            await read_until("unreachable")
            await kube.apply(pod("missed"))
        await read_until("pod/missed")
