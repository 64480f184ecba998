"""The `watch` workload: the model of a watch test (model.py), on etcd.

Upstream: etcd's tools/benchmark/cmd/watch.go.
"""

from kvcluster.bench.engine.workload import make, merge, processes

__all__ = ["make", "merge", "processes"]
