"""The `watch-latency` workload: the model of `watch`, with one key for all watchers (plan.py).

Latency is measured from when the put is due; etcd's `benchmark watch-latency` measures it from the put's response.

Upstream: etcd's tools/benchmark/cmd/watch_latency.go.
"""

from kvcluster.bench.engine.workload import make, merge, processes

__all__ = ["make", "merge", "processes"]
