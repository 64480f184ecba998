"""The `mixed` workload: ranges (read_ratio of the requests) and puts, in seeded random order.

Upstream: etcd's tools/benchmark/cmd/txn_mixed.go.
"""

from __future__ import annotations

from random import Random

from kvcluster.bench.channels.connections import RANGE
from kvcluster.bench.measurements import READS, WRITES
from kvcluster.bench.workload import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.range import build_range_request, fill_requests
from kvcluster.bench.workloads.unary import PUT, Unary, draw_keys, put_template


def make(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    template = put_template(plan)
    random = Random(f"mixed {plan.seed} {context.index}").random
    keys_and_ranges = zip(
        draw_keys(plan, context.index), draw_keys(plan, context.index, build_range_request), strict=True
    )

    def source(caller: int) -> tuple[str, bytes]:
        key, range_request = next(keys_and_ranges)
        return (RANGE, range_request) if random() < plan.read_ratio else (PUT, template.fill(key))

    return Unary(context, "requests", source, fill=fill_requests(plan), series={PUT: WRITES, RANGE: READS})
