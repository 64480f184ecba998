"""The workloads: one module each, named like the workload, and imported on use.

Each worker process creates the workload from a WorkerContext and calls:

    make(context) ─▶ prepare() ─▶ ready ─▶ [go] ─▶ run() ─▶ extra() ─▶ close()
                     connects, writes keys          until it is finished, or context.stop is set

The module may also define `processes(plan)`, the number of worker processes (default: plan.workers), and
`merge(partial_results)`, which combines the results of `extra()` from all workers into the "watch" block of the result.

`watch`, `watch-latency` and `kube-watch` differ only in their model (plan.py) and their driver, so engine/workload.py runs all
three. They measure latency from when a put is due; etcd's `benchmark watch-latency` measures it from the put's response.

Upstream: etcd's tools/benchmark/cmd.
"""

from __future__ import annotations

import importlib
from types import ModuleType

from kvcluster.bench.plan import CLIENT_WORKLOAD, Plan, PlanError


def import_workload(workload: str) -> ModuleType:
    """Imports the module of a Plan's workload, which defines `make(context) -> BenchWorkload`."""
    if workload == CLIENT_WORKLOAD:
        raise PlanError("the workload client has no workers; apiserver.run_client_load runs it")
    if workload in ("watch", "watch-latency", "kube-watch"):
        return importlib.import_module("kvcluster.bench.engine.workload")
    return importlib.import_module(f"kvcluster.bench.workloads.{workload}")


def count_processes(plan: Plan) -> int:
    processes = getattr(import_workload(plan.workload), "processes", None)
    return int(processes(plan)) if processes is not None else plan.workers
