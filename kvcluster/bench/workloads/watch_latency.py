"""The `watch-latency` workload: how long until a watcher sees a put. One key, one watcher per stream, one put at a time.

With put_rate, that many puts per second. Uses the writer and readers of `watch`. The latency counts from sending the put; in
etcd's `benchmark watch-latency` it counts from the put's response.
"""

from __future__ import annotations

from kvcluster.bench.watching import Selection, merge
from kvcluster.bench.workloads import Context, Workload
from kvcluster.bench.workloads.watch import make_side, processes

__all__ = ["make", "merge", "processes"]


def make(context: Context) -> Workload:
    plan = context.plan
    return make_side(context, Selection(plan.prefix.encode(), "key", 1, plan.key_size - len(plan.prefix)), 1)
