"""Benchmarks KV and watch workloads on kvcluster and etcd: `python -m benchmarks.workloads [NAME [PAIRS]]`

WORKLOADS lists the workloads. Most have 32 clients on 4 connections and values of 256 bytes; reads are
linearizable. The load comes from kvcluster.bench, like that of `kvcluster bench`, which can measure any server.
"""

from __future__ import annotations

import sys
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from benchmarks.pairs import Figures, measure_plan, run_pairs
from benchmarks.servers import Server, etcd_server, kvcluster_server
from kvcluster.bench import Plan

UNARY = Plan(
    workload="put", endpoints=["127.0.0.1:0"], conns=4, clients=32, total=40_000, warm_up_s=0.5,
    key_size=16, val_size=256, key_space_size=1000,
)  # fmt: skip
WATCH = replace(
    UNARY, workload="watch", total=0, warm_up_s=0.0, workers=2, streams=50, watch_per_stream=10, put_total=1600
)


class Workload(NamedTuple):
    """A workload, and the cluster that it runs against."""

    name: str
    title: str
    plan: Plan
    members: int
    on_disk: bool = False


WORKLOADS = [
    Workload("put", "put, 1 member", UNARY, 1),
    Workload("range", "range, linearizable, 1 member", replace(UNARY, workload="range"), 1),
    Workload("txn_create", "txn create, 1 member", replace(UNARY, workload="txn", mode="create"), 1),
    Workload("watch", "watch, 500 watchers of a prefix on 50 streams", WATCH, 1),
    Workload(
        "watch_keys",
        "put, 10,000 watchers of distinct keys on 100 streams",
        replace(
            WATCH, streams=100, watch_per_stream=100, watched="key", watched_keys=10_000, put_total=30_000, workers=1
        ),
        1,
    ),
    Workload("put_disk", "put, 1 member, fsync", UNARY, 1, on_disk=True),
    Workload(
        "put_disk_1",
        "put, 1 member, fsync, concurrency 1",
        replace(UNARY, clients=1, conns=1, total=4_000),
        1,
        on_disk=True,
    ),
    Workload("put_3", "put, 3 members", UNARY, 3),
    Workload("range_3", "range, linearizable, 3 members", replace(UNARY, workload="range"), 3),
    Workload("watch_3", "watch, 500 watchers of a prefix on 50 streams, 3 members", WATCH, 3),
]


async def measure(work: Workload, server: Server) -> Figures:
    plan = replace(work.plan, endpoints=list(server.endpoints), server_pids=list(server.pids))
    return await measure_plan(plan, by_puts=work.name == "watch_keys")


def run(work: Workload, pairs: int = 5) -> dict[str, Any]:
    return run_pairs(
        work.name,
        work.title,
        partial(measure, work),
        pairs,
        partial(kvcluster_server, work.members, on_disk=work.on_disk),
        partial(etcd_server, work.members, on_disk=work.on_disk),
    )


def main(name: str = "", pairs: str = "5") -> None:
    for work in WORKLOADS:
        if not name or work.name == name:
            run(work, int(pairs))


if __name__ == "__main__":
    main(*sys.argv[1:3])
