"""Load tester: puts, reads, transactions, watches and leases on any etcd v3 server, and watches on any Kubernetes API server.

    result = asyncio.run(run_plan(Plan(workload="put", endpoints=["127.0.0.1:2379"], clients=32, conns=4, total=40_000)))

plan          the settings            workloads/        the requests            arrivals    closed loop, open loop
connections   to the servers          worker, workers   the processes           recorder    latencies and errors
watching/     checks of watches       kube/             Kubernetes watches      result      the merged figures

Servers are accessed only through kvcluster.client and kvcluster.wire; no server code is imported.
"""

from kvcluster.bench.connections import LoadError
from kvcluster.bench.dask import run_on_dask
from kvcluster.bench.plan import Plan, PlanError
from kvcluster.bench.progress import follow
from kvcluster.bench.result import build_result
from kvcluster.bench.workers import Progress, run_plan
