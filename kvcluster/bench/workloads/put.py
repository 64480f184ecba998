"""The `put` workload: puts of val_size bytes to key_space_size keys.

Upstream: etcd's tools/benchmark/cmd/put.go.
"""

from __future__ import annotations

from itertools import cycle

from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.unary import (
    PUT,
    Unary,
    key_numbers,
    make_key,
    prebuilt_request_count,
    put_template,
)


def make(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    template = put_template(plan)
    if plan.sequential_keys:  # there may be millions of keys, so requests are built on demand
        start = context.index * plan.key_space_size // plan.workers
        number = start - 1

        def source(caller: int) -> tuple[str, bytes]:
            nonlocal number
            number += 1
            return PUT, template.fill(make_key(plan, number % plan.key_space_size))

        return Unary(context, "puts", source)
    numbers = key_numbers(plan, context.index, prebuilt_request_count(plan))
    # Only the keys are built in advance: thousands of requests with large values would not fit in memory.
    keys = cycle([make_key(plan, number) for number in numbers])
    return Unary(context, "puts", lambda caller: (PUT, template.fill(next(keys))))
