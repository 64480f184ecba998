"""The store's CPU time for watchers that start at an old revision, as the informers of a restarted API server do.

The values have the size of a pod, and each key has four versions. The store has compressed the older ones.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from typing import NamedTuple

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.load import call_all
from benchmarks.meters import cpu_s
from benchmarks.servers import Server, etcd_name, start_store
from kvcluster import connect

CHANGES, QUICK_CHANGES = 8000, 200
VERSIONS, TEAMS = 4, 100
TIMEOUT_S = 600


class Readers(NamedTuple):
    """Watchers that start together, each on its own connection. They read the last `1 / share` of the changes."""

    watchers: int
    prefix: bytes = b"/pods/"
    prev_kv: bool = False
    share: int = 1


READERS = {
    "one watcher": Readers(1),
    "one watcher with `prev_kv`": Readers(1, prev_kv=True),
    "one watcher of a hundredth of the keys": Readers(1, prefix=b"/pods/team-99/"),
    "100 watchers, of the last quarter": Readers(100, share=4),
}


def build_value(number: int) -> bytes:
    """Returns 6 KB of JSON, of which a quarter differs from that of any other number."""
    variables = []
    for position in range(60):
        digest = hashlib.sha256(b"%d/%d" % (number, position)).hexdigest()[:25]
        variables.append(
            {"name": f"SETTING_{position}", "valueFrom": {"secretKeyRef": {"name": digest, "key": "value"}}}
        )
    return json.dumps(variables, separators=(",", ":")).encode()


async def read_history(server: Server, readers: Readers, first_revision: int, expected_events: int) -> None:
    """Reads as one watcher. Raises RuntimeError if an event is repeated or out of order."""
    async with (
        await connect(f"http://{server.endpoint}") as client,
        client.watch(prefix=readers.prefix, start_revision=first_revision, prev_kv=readers.prev_kv) as watcher,
    ):
        revisions: list[int] = []
        while len(revisions) < expected_events:
            revisions += [event.kv.mod_revision for event in (await anext(watcher)).events]
        if revisions != sorted(set(revisions)) or len(revisions) != expected_events:
            raise RuntimeError("a watcher's events were repeated or out of order")


async def measure_readers(server: Server, changes: int, max_watchers: int = 100) -> Figures:
    written: list[tuple[int, bytes]] = []
    async with await connect(f"http://{server.endpoint}") as client:

        async def put(number: int) -> None:
            key = b"/pods/team-%02d/web-%05d" % (number % TEAMS, number % max(changes // VERSIONS, TEAMS))
            written.append(((await client.put(key, build_value(number))).revision, key))

        await call_all(put, range(changes), server.pids)
    written.sort()

    figures = {}
    for title, readers in READERS.items():
        history = written[-changes // readers.share :]
        expected_events = sum(key.startswith(readers.prefix) for _, key in history)
        before_s = cpu_s(server.pids)
        async with asyncio.timeout(TIMEOUT_S), asyncio.TaskGroup() as watchers:
            for _ in range(min(readers.watchers, max_watchers)):
                watchers.create_task(read_history(server, readers, history[0][0], expected_events))
        figures[title] = (cpu_s(server.pids) - before_s) * 1000
    return figures


def measure(side: Side) -> Figures:
    with start_store(side.packages) as server:
        if side.is_quick:
            return asyncio.run(measure_readers(server, QUICK_CHANGES, max_watchers=2))
        return asyncio.run(measure_readers(server, CHANGES))


CASE = Case(
    "catch-up",
    "What does a watcher that starts in the past cost the store?",
    measure,
    etcd_name,
    rows=[Row(title, f"CPU time of a catch-up with {CHANGES:,} changes of 6 KB: {title}", "ms") for title in READERS],
)
