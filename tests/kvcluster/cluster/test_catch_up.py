"""Clients that catch up through the gateway get from the fixture what they get from etcd."""

from __future__ import annotations

import asyncio
import json
from base64 import b64encode
from collections.abc import Callable
from queue import Queue
from typing import Any

import etcd3gw
import pytest
from etcd3gw.watch import Watcher

from kvcluster import Cluster
from tests.helpers.repetitions import integration_after_rows
from tests.helpers.waiting import WAIT_S


def put_many(etcd: Cluster, count: int, value: bytes) -> int:
    """Puts the key "route" many times. Returns the last revision."""

    async def put_all() -> int:
        async with etcd.aio.client() as client:
            results = await asyncio.gather(*(client.put(b"route", value) for _ in range(count)))
        return max(result.revision for result in results)

    return asyncio.run(put_all())


@pytest.mark.integration
def test_etcd3gw_gets_a_catch_up_of_1_mb(etcd: Cluster):
    """etcd3gw parses each HTTP chunk by itself. If one is only a part of a response, its watch ends without an error."""
    last = put_many(etcd, 100, b"v" * 10_000)
    events: Queue[Any] = Queue()
    watcher = Watcher(etcd3gw.client(etcd.host, etcd.port), "route", events.put, start_revision=1)
    try:
        kvs = [events.get(timeout=WAIT_S)["kv"] for _ in range(100)]
    finally:
        watcher.stop()
    assert [int(kv["mod_revision"]) for kv in kvs] == list(range(last - 99, last + 1))
    assert {kv["value"] for kv in kvs} == {b"v" * 10_000}


def revision_of_header(result: Any) -> int:
    """The bug: a catch-up's header has the store's revision, but the response has at most 1,000 revisions."""
    return int(result["header"]["revision"])


def revision_of_last_event(result: Any) -> int:
    return int(result["events"][-1]["kv"]["mod_revision"])


def read_one_response(etcd: Cluster, start_revision: int) -> Any:
    """Watches until the first events arrive, as a client whose connection then breaks."""
    client = etcd3gw.client(etcd.host, etcd.port)
    create = {"key": b64encode(b"route").decode(), "start_revision": start_revision}
    with client.session.post(
        client.get_url("/watch"), json={"create_request": create}, stream=True, timeout=WAIT_S
    ) as stream:
        results = (json.loads(line)["result"] for line in stream.iter_lines(None) if line)
        return next(result for result in results if "events" in result)


@pytest.mark.parametrize(
    ("resume_after", "lost_events"), integration_after_rows(1, [(revision_of_header, 100), (revision_of_last_event, 0)])
)
def test_a_client_that_resumes_from_the_header_loses_events(
    etcd: Cluster, resume_after: Callable[[Any], int], lost_events: int
):
    """gazette/core#336: a client takes the revision in the header for that of the events that it has received."""
    last = put_many(etcd, 1100, b"blue")
    revision = received = 0
    while revision < last:
        result = read_one_response(etcd, revision + 1)
        received += len(result["events"])
        revision = resume_after(result)
    assert 1100 - received == lost_events
