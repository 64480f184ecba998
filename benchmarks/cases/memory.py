"""The resident memory of a small store: when it is new, and after many changes. growth_store.py measures large stores."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.load import PUTS, run_load
from benchmarks.servers import Server, etcd_name, rss_mb, start_store
from kvcluster import connect

COMPACTIONS = 4
PUTS_PER_COMPACTION = 50_000


async def compact(server: Server) -> None:
    async with await connect(f"http://{server.endpoint}") as client:
        response = await client.get(b"any")
        await client.compact(response.revision, physical=True)


def measure(side: Side) -> Figures:
    plan = replace(PUTS, total=100 if side.is_quick else PUTS_PER_COMPACTION, warm_up_s=0)
    with start_store(side.packages) as server:
        empty_mb = rss_mb(server.pids)
        for _ in range(COMPACTIONS):
            run_load(server, plan)
            asyncio.run(compact(server))
        return {"empty": empty_mb, "compacted": rss_mb(server.pids)}


CASE = Case(
    "memory",
    "How much memory does a small store need?",
    measure,
    etcd_name,
    rows=[
        Row("empty", "memory of an empty store", "MB"),
        Row("compacted", "memory after 200,000 puts on 1,000 keys, compacted", "MB"),
    ],
    pairs=1,  # memory hardly varies
)
