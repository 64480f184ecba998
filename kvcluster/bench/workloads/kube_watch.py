"""The `kube-watch` workload: informers on a Kubernetes API server and one writer, with the metrics of `watch`.

The informers are spread over plan.workers processes and over the endpoints; the writer has its own process. Endpoints are URLs of
API servers; token_file and ca_file are used if the servers need them.
"""

from __future__ import annotations

from kvcluster.bench.kube import Informers, ObjectWriter
from kvcluster.bench.plan import Plan
from kvcluster.bench.watching import merge
from kvcluster.bench.workloads import BenchWorkload, WorkerContext

__all__ = ["make", "merge", "processes"]


def processes(plan: Plan) -> int:
    """Returns the number of processes: the readers (at most one per informer) and, last, the writer."""
    return min(plan.workers, plan.informers) + 1


def make(context: WorkerContext) -> BenchWorkload:
    readers = context.processes - 1
    if context.index == readers:
        return ObjectWriter(context, readers)
    return Informers(context, range(context.index, context.plan.informers, readers))
