"""The `watch-latency` workload: the time from a put to its event, with one key for all watchers.

It sends one put at a time, or `rate` puts per second. It uses the writer and readers of `watch`. Latency is
measured from when the put is sent; etcd's `benchmark watch-latency` measures it from the put's response.

Upstream: etcd's tools/benchmark/cmd/watch_latency.go.
"""

from __future__ import annotations

from kvcluster.bench.watching import KeySelection, merge
from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.watch import make_reader_or_writer, processes

__all__ = ["make", "merge", "processes"]


def make(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    selection = KeySelection(plan.prefix.encode(), "key", 1, plan.key_size - len(plan.prefix))
    return make_reader_or_writer(context, selection)
