"""The store's CPU time for a watch event, with 500 watchers that all receive every put.

The rate of puts is low and constant, so that a put is rarely delivered together with another.
"""

from __future__ import annotations

from dataclasses import replace

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.load import run_load
from benchmarks.servers import etcd_name, start_store
from kvcluster.bench import Plan

EVENTS = Plan(workload="watch", rate=20, duration_s=4, warm_up_s=0.5)
SHAPES = {
    "ten on each stream, on four connections": replace(EVENTS, conns=4, streams=50, watch_per_stream=10),
    "each on its own connection": replace(EVENTS, conns=500, streams=500, watch_per_stream=1),
}
"""The ways in which the watchers are connected. A connection of its own costs each event a system call."""


def measure(side: Side) -> Figures:
    figures = {}
    for shape, plan in SHAPES.items():
        if side.is_quick:
            plan = replace(plan, duration_s=0.5, warm_up_s=0)
        with start_store(side.packages) as server:
            figures[shape] = run_load(server, plan).cpu_us
    return figures


CASE = Case(
    "watchers",
    "What does a watch event cost the store?",
    measure,
    etcd_name,
    rows=[Row(shape, f"CPU time of an event for 500 watchers, {shape}", "µs", is_common=True) for shape in SHAPES],
    headlines=["each on its own connection"],
)
