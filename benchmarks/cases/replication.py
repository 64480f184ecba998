"""The throughput of the store when it protects its data: with three members, or with an fsync before each response."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.load import PUTS, run_load
from benchmarks.meters import CPU_TIME
from benchmarks.servers import etcd_name, start_store
from kvcluster.bench import Plan


class Setup(NamedTuple):
    """A cluster, and the loads that run on it one after the other, by their titles."""

    members: int
    on_disk: bool
    plans: dict[str, Plan]


SETUPS = [
    Setup(
        members=3,
        on_disk=False,
        plans={
            "a put on three members": PUTS,
            "a linearizable get on three members": replace(PUTS, workload="range"),
        },
    ),
    Setup(
        members=1,
        on_disk=True,
        plans={
            "a put with fsync": PUTS,
            "a put with fsync, from one caller": replace(PUTS, clients=1, conns=1, total=2000),
        },
    ),
    Setup(
        members=3,
        on_disk=True,
        plans={"a put with fsync on three members, from 64 callers": replace(PUTS, clients=64)},
    ),
]


def measure(side: Side) -> Figures:
    figures = {}
    for setup in SETUPS:
        with start_store(side.packages, setup.members, on_disk=setup.on_disk, meter=side.meter) as server:
            for title, plan in setup.plans.items():
                if side.is_quick:
                    plan = replace(plan, total=100, warm_up_s=0)
                elif side.meter is not CPU_TIME:
                    # The count includes the puts that create the keys of the gets, so there are few keys.
                    plan = replace(plan, total=plan.total // side.meter.size_divisor, warm_up_s=0, key_space_size=10)
                load = run_load(server, plan, side.meter)
                figures[f"{title} per_s"] = load.per_s
                figures[f"{title} cpu_us"] = load.cpu_us
    return figures


CASE = Case(
    "replication",
    "How fast is the store with three members, or with a disk?",
    measure,
    etcd_name,
    rows=[Row(f"{title} per_s", title, "/s", f"{title} cpu_us") for setup in SETUPS for title in setup.plans],
    metered_rows=[Row(f"{title} cpu_us", title, "µs") for setup in SETUPS for title in setup.plans],
)
