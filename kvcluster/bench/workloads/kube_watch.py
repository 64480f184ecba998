"""The `kube-watch` workload: the model of a watch test (model.py), on a Kubernetes API server.

Its driver is in apiserver/load/driver, which the engine loads by name (engine/preparation.py).
"""

from kvcluster.bench.engine.workload import make, merge, processes

__all__ = ["make", "merge", "processes"]
