"""The `put` workload: puts of val_size bytes to key_space_size keys.

Upstream: etcd's tools/benchmark/cmd/put.go.
"""

from __future__ import annotations

from kvcluster.bench.workload import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.unary import PUT, Unary, draw_keys, put_template


def make(context: WorkerContext) -> BenchWorkload:
    template = put_template(context.plan)
    keys = draw_keys(context.plan, context.index)
    return Unary(context, "puts", lambda caller: (PUT, template.fill(next(keys))))
