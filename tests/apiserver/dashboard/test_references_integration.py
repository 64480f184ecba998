"""The dashboard's warnings about dangling references."""

from __future__ import annotations

import asyncio
from contextlib import aclosing

from apiserver.dashboard.events import stream_events
from apiserver.testing.local_backend import LocalBackend
from tests.apiserver.diagnosis.test_references import DATA
from tests.helpers.waiting import WAIT_S


async def test_the_dashboard_warns_about_kinds_that_it_does_not_watch():
    wanted = {
        'warning: rolebinding/read: dangling reference in roleRef: role "raeder" not found',
        'warning: cronjob/nightly: dangling reference in configMapKeyRef: configmap "settings" has no key "levle"',
    }
    async with LocalBackend(nodes=0) as cluster:
        await cluster.objects.apply(DATA / "dangling.yaml")
        async with asyncio.timeout(WAIT_S), aclosing(stream_events(cluster.client())) as messages:
            async for message in messages:
                rows = message.get("problems", {}).get("rows", ())
                wanted -= {each["text"] for row in rows for each in row["objects"]}
                if not wanted:
                    break
    assert not wanted
