"""The load tester: benchmarks any etcd v3 server, and the watches of any Kubernetes API server.

    plan = Plan(workload="put", endpoints=["127.0.0.1:2379"], clients=32, conns=4, total=40_000)
    result = asyncio.run(run_plan(plan))

plan                           the settings
workloads/                     the requests of each workload
model, model_file              what a watch test does, and its YAML file
key_names                      the names of its keys in etcd
engine/                        runs and checks a model
driver, etcd/                  the interface of a protocol, and the driver for etcd
channels/                      gRPC channels, auth tokens and reconnects
worker, workers                worker processes
pacer, outage_rule             when an operation is due, and when a client gives up
permissions, clusters, leader  two checks before the run; --target-leader, and the Raft term
recorder, backlog              latencies and errors; the growth of latency
host/, clocks, server_metrics  the host's CPUs, the offsets between hosts, and the servers' /metrics
result, measurements, records  the merged result, its components, and its JSON
metrics, claims, doubts        named metrics and conditions; what a pass asserts; what distorts a result
advice                         how many workers a saturated generator needs
sweep/                         the search for the knee
report/                        text, files and plots
cleanup, ownership             deletes the keys of load tests; tells them from other keys

Further modules:

dask           distributed load generation on a Dask cluster, for `--dask ADDRESS`
durability     decides whether the store has lost acknowledged writes, for every workload and protocol
histogram      a histogram of latencies that can be merged with others, and stored in a result file
interruptions  why a run ends early
observer       notices the failure of a member that has no clients of the run, by an idle connection to it
offered_load   decides whether a run has put its planned load on the server
progress       progress output of a load test: a bar on a terminal, lines in a log, or nothing
workload       the interface between a worker process and its workload

Servers are accessed only through kvcluster.client and kvcluster.wire; no server code is imported.
The load tests for Kubernetes (apiserver/load) import only `driver` and this module, which has more names than `__all__` for them.

Upstream: etcd's tools/benchmark.
"""

from kvcluster.bench.backlog import MAX_GROWTH, LatencyTrend
from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.cleanup import delete_keys
from kvcluster.bench.dask import run_on_dask
from kvcluster.bench.histogram import Histogram
from kvcluster.bench.host.environment import describe_host
from kvcluster.bench.host.usage import CpuUsage, read_waited_s
from kvcluster.bench.measurements import (
    SATURATED,
    STOPPED_BY_USER,
    CpuQuota,
    GeneratorUsage,
    GroupResult,
    Host,
    Latency,
    PartialOutage,
    Percentiles,
    RaftTerms,
    ScenarioResult,
    ScenarioStep,
    Series,
    ServerMetrics,
    ServerProcess,
    ServerSample,
    TimelineRow,
    Violation,
    WatchResult,
    find_tightest_quota,
)
from kvcluster.bench.metrics import METRICS, FailCondition, format_number, is_latency, metrics_of
from kvcluster.bench.model import DataSet, Incident, Model, Part, Readers, Span, Watched, Watchers, Writers
from kvcluster.bench.model_file import read_model_file
from kvcluster.bench.offered_load import MIN_SENT_SHARE
from kvcluster.bench.outage_rule import Outage
from kvcluster.bench.pacer import Pacer
from kvcluster.bench.plan import CLIENT_WORKLOAD, Plan, PlanError
from kvcluster.bench.progress import progress_display
from kvcluster.bench.recorder import Recorder, merge, merge_series
from kvcluster.bench.records import Record
from kvcluster.bench.report.notes import describe_environment
from kvcluster.bench.result import Result, build_result
from kvcluster.bench.sweep import Curve, Step, Sweep, run_sweep
from kvcluster.bench.sweep.settings import build_search, parse_slo
from kvcluster.bench.sweep.steps import evaluate_step
from kvcluster.bench.workers import BenchProgress, run_plan
from kvcluster.harness.claims import Claim, Outcome

__all__ = [
    "BenchProgress",
    "Claim",
    "CpuQuota",
    "Curve",
    "DataSet",
    "Incident",
    "Model",
    "Part",
    "Span",
    "Readers",
    "Watchers",
    "Writers",
    "GeneratorUsage",
    "GroupResult",
    "Histogram",
    "Host",
    "Latency",
    "LoadError",
    "Outcome",
    "PartialOutage",
    "Percentiles",
    "Plan",
    "PlanError",
    "RaftTerms",
    "Record",
    "Result",
    "ScenarioResult",
    "ScenarioStep",
    "Series",
    "ServerMetrics",
    "ServerProcess",
    "ServerSample",
    "Step",
    "Sweep",
    "TimelineRow",
    "Violation",
    "WatchResult",
    "delete_keys",
    "read_model_file",
    "run_on_dask",
    "run_plan",
    "run_sweep",
]


def __dir__() -> list[str]:
    return __all__
