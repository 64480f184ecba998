"""The `mixed` workload: ranges (read_ratio of the requests) and puts, in seeded random order.

Upstream: etcd's tools/benchmark/cmd/txn_mixed.go.
"""

from __future__ import annotations

from itertools import cycle
from random import Random

from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.range import fill_requests, range_requests
from kvcluster.bench.workloads.unary import (
    PUT,
    RANGE,
    Unary,
    key_numbers,
    make_key,
    prebuilt_request_count,
    put_template,
)


def make(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    template = put_template(plan)
    rng = Random(f"mixed {plan.seed} {context.index}")
    keys = [make_key(plan, number) for number in key_numbers(plan, context.index, prebuilt_request_count(plan))]
    requests = [
        (RANGE, range_) if rng.random() < plan.read_ratio else (PUT, key)
        for range_, key in zip(range_requests(plan, context.index), keys, strict=True)
    ]
    next_request = cycle(requests).__next__

    def source(caller: int) -> tuple[str, bytes]:
        """Builds a put only when it is sent, because its value may be large."""
        path, request_or_key = next_request()
        return path, template.fill(request_or_key) if path == PUT else request_or_key

    return Unary(context, "requests", source, fill=fill_requests(plan))
