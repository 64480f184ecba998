"""The settings of a load test, as one flat record that is sent to the workers and stored in the result.

Upstream: the flags of etcd's tools/benchmark.
"""

from __future__ import annotations

import json
import math
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Final, Literal

from kvcluster.bench.model import (
    MAX_COUNT,
    MAX_KEYS,
    MAX_VALUE_BYTES,
    DataSet,
    Encoding,
    Incident,
    Model,
    Sync,
    Watchers,
    Writers,
    require_at_most,
)
from kvcluster.bench.model import PlanError as PlanError  # noqa: PLC0414 - it is part of this module's interface
from kvcluster.client import TlsConfig
from kvcluster.support.configuration.argument_types import check_choice, check_choices

DEFAULT_DURATION_S = 10.0
"""Ten rows of the timeline: enough to show a trend, and short enough to wait for."""
MAX_OUTAGE = 0.5
"""Outages end in the middle of a run."""
_NOT_GIVEN: Final[list[str]] = []
"""Tells omitted endpoints from an empty list, which is a mistake without a kubeconfig."""

WorkloadName = Literal["put", "range", "txn", "mixed", "watch", "watch-latency", "lease", "kube-watch"]
Selector = Literal["none", "label", "field", "namespace"]
CLIENT_WORKLOAD: Final = "client"
"""The workload in the results of `apiserver load`. It has no workers, so `run_plan` cannot run it."""
AnyWorkloadName = Literal[WorkloadName, "client"]
WATCH_WORKLOADS = ("watch", "watch-latency", "kube-watch")
Consistency = Literal["l", "s"]
TxnMode = Literal["create", "cas", "put"]
Watched = Literal["prefix", "key", "overlapping"]
Scenario = Literal["old-revision", "reconnect", "slow", "compaction", "leader-change"]
WATCHER_SCENARIOS = ("old-revision", "reconnect", "slow")
ClockName = Literal["perf_counter", "time"]


@dataclass(frozen=True, kw_only=True)
class Plan:
    """The settings of a load test, for `run_plan`.

    Names follow etcd's `benchmark` where the meaning is the same. Sizes are in bytes, times in seconds, and rates per
    second for all workers together. 0 means "not set".

    Raises:
        PlanError: A setting is invalid. The message names the field.

    Example:

        plan = Plan(workload="put", clients=100, conns=10, total=10_000)
    """

    # The workload, which determines the other fields that apply.
    workload: AnyWorkloadName
    # The server URLs. "host:port" means https if there are TLS settings. Default: the server of `kubeconfig`, or else
    # 127.0.0.1:2379. With a `token_file`, there is no default.
    endpoints: list[str] = field(default_factory=lambda: _NOT_GIVEN)
    # The TLS settings, as in TlsConfig. "kube-watch" uses only `ca_file`.
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    insecure_skip_verify: bool = False
    # The credentials of an etcd user. They are in neither the result's JSON nor the `repr`.
    user: str = field(default="", repr=False)
    password: str = field(default="", repr=False)
    # Whether all requests go to the member that is the leader at the start.
    target_leader: bool = False
    conns: int = 1
    # Number of concurrent callers of the closed loop. Ignored if there is a `rate`.
    clients: int = 1
    # Number of operations to measure, or the time to measure for. Default: DEFAULT_DURATION_S.
    total: int = 0
    duration_s: float = 0.0
    # Operations (for watches: puts) per second of the open loop, sent regardless of response latency.
    rate: float = 0.0
    # Unmeasured warm-up before the measurement.
    warm_up_s: float = 1.0
    # The random seed for the choice of keys.
    seed: int = 1
    # Number of processes that send requests.
    workers: int = 1
    # The run fails after this time without a response.
    timeout_s: float = 30.0
    # The clock for latencies. Use "time" if the workers run on several hosts.
    clock: ClockName = "perf_counter"

    # The prefix of all keys.
    prefix: str = "bench/"
    key_size: int = 16
    # A value is never shorter than the mark that shows its origin: 8 bytes, or 24 in a watch test.
    val_size: int = 256
    # Number of different keys.
    key_space_size: int = 1000
    # Whether keys are used in order instead of at random.
    sequential_keys: bool = False
    # The consistency of reads: "l" (linearizable) or "s" (serializable).
    consistency: Consistency = "l"
    # Number of keys that a read of a prefix returns. 0: reads of single keys.
    range_keys: int = 0
    range_limit: int = 0
    count_only: bool = False
    keys_only: bool = False
    # For the workload "range": the one key to read, or the range up to `range_end`. The run then writes nothing.
    range_key: str = ""
    range_end: str = ""
    # The kind of transaction: "create" (new keys), "cas" (compare and swap), or "put" (`txn_ops` puts, no comparison).
    mode: TxnMode = "create"
    txn_ops: int = 1
    # The fraction of reads in the workload "mixed", from 0 to 1.
    read_ratio: float = 0.5

    # Number of watch streams, and of watchers on each.
    streams: int = 10
    watch_per_stream: int = 10
    # What each watcher watches: the whole "prefix", one "key", or "overlapping" ranges.
    watched: Watched = "prefix"
    # Number of different keys that are written for the watchers.
    watched_keys: int = 1000
    # Number of puts for the watchers (ignored if `duration_s` is set).
    put_total: int = 1000
    prev_kv: bool = False
    progress_notify: bool = False
    leases: int = 100
    # For the workload "watch": the TTL of the leases with which the keys expire (0: none), and the puts that share one.
    lease_ttl_s: int = 0
    keys_per_lease: int = 1

    # For the workload "watch": what happens during the run. At most one of "old-revision", "reconnect" and "slow".
    scenarios: list[Scenario] = field(default_factory=list)
    # Number of streams that "old-revision", "reconnect" or "slow" affects. 0: all.
    affected_streams: int = 0
    # The fraction of the run for which "reconnect" or "slow" lasts. It ends in the middle of the run.
    outage: float = 0.25
    # Events per second that each watcher reads during "slow". 0: none.
    read_rate: float = 10.0

    # For the workload "kube-watch": the objects to write, and the number of informers. Commas separate several resources.
    resource: str = "configmaps"
    namespace: str = "bench"
    namespaces: int = 1
    objects: int = 100
    informers: int = 10
    # The object from which all objects are made, instead of `resource`; and whether all exist before the informers start.
    manifest: dict[str, Any] | None = field(default=None, repr=False)
    preload: bool = False
    # Whether each informer selects its own share of the objects, by a "label", the "field" spec.nodeName or a "namespace".
    selector: Selector = "none"
    # How an informer reads the initial state, and in which encoding it receives all objects.
    sync: Sync = "list"
    encoding: Encoding = "json"
    # The informers that share an HTTP/2 connection; and whether to use HTTP/1.1 even if the server offers HTTP/2.
    watches_per_conn: int = 1
    http1: bool = False
    # The most writes in flight, each of which needs a connection in HTTP/1.1. 0: the driver's default.
    max_conns: int = 0
    # Files with the API server's address and credentials.
    kubeconfig: str = ""
    token_file: str = ""

    # For "watch" and "kube-watch": a model that replaces the settings of writers, watchers and scenarios above.
    model: Model | None = None
    # Whether the test may do what can harm a server's other users, such as overwrite their keys or compact the store.
    yes: bool = False
    # Marks the values and objects of one run of a watch test. The coordinator sets it.
    run_id: str = field(default="0" * 16, repr=False, compare=False)
    # Whether an earlier run has said on stderr where the test writes. A sweep sets it for all steps after the first.
    is_announced: bool = field(default=False, repr=False, compare=False)

    # PIDs of local servers whose CPU time and memory are reported.
    server_pids: list[int] = field(default_factory=list)
    # Whether to read the servers' /metrics during the run. The commands do so unless they get --no-server-metrics.
    server_metrics: bool = False

    def __post_init__(self) -> None:
        if self.endpoints is _NOT_GIVEN:  # Kubernetes credentials must not go to whatever listens on etcd's port
            has_credentials = self.kubeconfig or self.token_file
            object.__setattr__(self, "endpoints", [] if has_credentials else ["127.0.0.1:2379"])
        check_choices(self, PlanError)
        for name in (
            "conns",
            "clients",
            "workers",
            "key_size",
            "key_space_size",
            "streams",
            "watch_per_stream",
            "watched_keys",
            "put_total",
            "leases",
            "objects",
            "informers",
            "txn_ops",
            "watches_per_conn",
        ):
            if getattr(self, name) < 1:
                raise PlanError(f"{name} must be at least 1, not {getattr(self, name)}")
        for name in ("total", "duration_s", "rate", "warm_up_s", "val_size", "range_keys", "range_limit", "max_conns"):
            if getattr(self, name) < 0:
                raise PlanError(f"{name} must not be negative: {getattr(self, name)}")
            if not math.isfinite(getattr(self, name)):
                raise PlanError(f"{name} must be a finite number, not {getattr(self, name)}")
        require_at_most(self, MAX_COUNT, "conns", "clients", "workers", "streams", "leases", "informers", "txn_ops")
        require_at_most(self, MAX_KEYS, "range_keys")
        require_at_most(self, MAX_VALUE_BYTES, "key_size")
        if 0 < self.total < self.workers:  # a worker without a share would never finish
            raise PlanError(f"total must be at least the number of workers ({self.workers}), not {self.total}")
        if not self.timeout_s > 0:
            raise PlanError(f"timeout_s must be above 0, not {self.timeout_s}")
        if not 0 <= self.read_ratio <= 1:
            raise PlanError(f"read_ratio must be from 0 to 1, not {self.read_ratio}")
        if self.val_size > MAX_VALUE_BYTES:
            raise PlanError(f"val_size must be at most {MAX_VALUE_BYTES}, not {self.val_size}")
        for name in ("endpoints", "scenarios"):
            if isinstance(getattr(self, name), str):
                raise PlanError(f"{name} must be a list, such as [{getattr(self, name)!r}]")
        if not self.endpoints and not self.kubeconfig:
            raise PlanError("endpoints must name at least one server; kube-watch also takes it from a kubeconfig")
        if not self.prefix:
            raise PlanError("prefix must not be empty: a run only writes keys under it")
        self._check_requests()
        self._check_scenarios()
        if self.model is not None:
            self._check_model(self.model)
        elif self.workload in WATCH_WORKLOADS:
            self.build_model()  # the model checks its own settings

    def _check_requests(self) -> None:
        if self.workload == "txn" and self.mode == "cas" and self.rate:
            raise PlanError("mode cas cannot run at a fixed rate: each transaction needs the previous one's response")
        if self.txn_ops > 1 and self.mode != "put":
            raise PlanError(f"txn_ops needs the mode put, not {self.mode}")
        if self.txn_ops > self.key_space_size:
            raise PlanError(f"txn_ops must be at most key_space_size ({self.key_space_size}), not {self.txn_ops}")
        if self.count_only and self.keys_only:
            raise PlanError("count_only and keys_only exclude each other")
        if self.range_end and not self.range_key:
            raise PlanError("range_end needs a range_key")
        if self.range_key and self.workload != "range":
            raise PlanError(f"range_key needs the workload range, not {self.workload}")
        if self.http1 and self.workload != "kube-watch":
            raise PlanError("http1 needs an API server: gRPC always uses HTTP/2")
        if self.target_leader and self.workload == "kube-watch":
            raise PlanError("target_leader needs an etcd: API servers have no leader")

    def _check_scenarios(self) -> None:
        for scenario in self.scenarios:
            check_choice("scenario", scenario, Scenario, PlanError)
        if self.scenarios and self.workload != "watch":
            raise PlanError(f"scenarios need the workload watch, not {self.workload}")
        if len(set(self.scenarios).intersection(WATCHER_SCENARIOS)) > 1:
            raise PlanError(f"scenarios may include only one of {', '.join(WATCHER_SCENARIOS)}")
        if self.affected_streams and not self.watcher_scenario:
            raise PlanError(f"affected_streams needs one of the scenarios {', '.join(WATCHER_SCENARIOS)}")
        if not 0 <= self.affected_streams <= self.streams:
            raise PlanError(f"affected_streams must be from 0 to streams ({self.streams}), not {self.affected_streams}")
        if not 0 <= self.outage <= MAX_OUTAGE:
            raise PlanError(f"outage is a fraction of the run and must be from 0 to {MAX_OUTAGE}, not {self.outage}")
        if not self.read_rate >= 0:
            raise PlanError(f"read_rate must not be negative: {self.read_rate}")

    def _check_model(self, model: Model) -> None:
        workload = "watch" if model.protocol == "etcd" else "kube-watch"
        if self.workload != workload:
            raise PlanError(f"a test with the protocol {model.protocol} needs the workload {workload}")
        if not self.duration_s and len(model.writers) != 1:
            raise PlanError("put_total needs exactly one entry in writers; set duration_s instead")
        if self.rate and not (model.writers or model.readers):
            raise PlanError("a rate needs writers or readers")
        for incident in model.incidents:
            if incident.share is None and self.duration_s and float(incident.at) > self.duration_s:
                raise PlanError(
                    f"the incident at {incident.at:g} s is after the end of the run ({self.duration_s:g} s)"
                )

    def build_model(self) -> Model:
        """Returns the model of a watch test: `model` at the plan's rate, or the one that the other settings describe."""
        if self.model is not None:
            return self.model.with_rate(self.rate) if self.rate else self.model
        if self.workload == "kube-watch":
            return self._build_kubernetes_model()
        is_one_key = self.workload == "watch-latency"
        watchers = Watchers(
            count=self.streams * self.watch_per_stream,
            per_stream=self.watch_per_stream,
            conns=self.conns,
            watched="key" if is_one_key else self.watched,
            prev_kv=self.prev_kv,
            progress_notify=self.progress_notify,
        )
        writers = Writers(
            rate=self.rate,
            clients=self.clients,
            conns=0 if self.rate else self.conns,
            lease_ttl_s=self.lease_ttl_s,
            keys_per_lease=self.keys_per_lease,
        )
        return Model(
            data=DataSet(keys=1 if is_one_key else self.watched_keys),
            writers=(writers,),
            watchers=self._divide_for_scenarios(watchers) if self.scenarios else (watchers,),
            incidents=self._list_incidents(),
        )

    def _build_kubernetes_model(self) -> Model:
        resources = tuple(name.strip() for name in self.resource.split(","))
        has_several = len(resources) > 1
        data = DataSet(
            keys=self.objects,
            preloaded=self.objects if self.preload else 0,
            shards=math.ceil(self.informers / len(resources)) if self.selector in ("label", "field") else 1,
            namespaces=self.namespaces,
            resource=DataSet.resource if has_several else self.resource,
            kinds=resources if has_several else (),
            manifest=self.manifest,
        )
        writers = Writers(rate=self.rate, clients=self.clients, conns=self.max_conns, delete_after=2)
        watchers = Watchers(
            count=self.informers,
            watched="prefix" if self.selector == "none" else self.selector,
            per_connection=self.watches_per_conn,
            sync=self.sync,
            encoding=self.encoding,
        )
        return Model(protocol="kubernetes", data=data, writers=(writers,), watchers=(watchers,))

    def _divide_for_scenarios(self, watchers: Watchers) -> tuple[Watchers, ...]:
        streams = self.affected_streams or self.streams
        conns = max(self.conns * streams // self.streams, 1)
        affected = replace(watchers, name="affected", count=streams * self.watch_per_stream, conns=conns)
        if "old-revision" in self.scenarios:
            affected = replace(affected, connected=False, since="start")
        if streams == self.streams:
            return (affected,)
        others = watchers.count - affected.count
        return (affected, replace(watchers, name="unaffected", count=others, conns=max(self.conns - conns, 1)))

    def _list_incidents(self) -> tuple[Incident, ...]:
        """An outage ends in the middle of the run. A compaction happens just before that, while the watchers are behind."""
        outage, middle = f"{(MAX_OUTAGE - self.outage) * 100:f}%", f"{MAX_OUTAGE:.0%}"
        incidents = []
        if "reconnect" in self.scenarios:
            incidents.append(Incident(at=outage, action="disconnect", watchers="affected"))
        if "slow" in self.scenarios:
            incidents.append(Incident(at=outage, action="slow", watchers="affected", read_rate=self.read_rate))
        if "compaction" in self.scenarios:
            incidents.append(Incident(at=middle, action="compaction"))
        if "leader-change" in self.scenarios:
            incidents.append(Incident(at=middle, action="leader-change"))
        if self.scenarios:
            incidents.append(Incident(at=middle, action="catch-up", watchers="affected"))
        return tuple(incidents)

    @property
    def watcher_scenario(self) -> str:
        """The scenario that makes watchers fall behind, or "" if there is none."""
        return next((scenario for scenario in self.scenarios if scenario in WATCHER_SCENARIOS), "")

    @property
    def limit_s(self) -> float:
        """The duration of the measurement in seconds, or 0 if `total` limits it."""
        return self.duration_s or (0.0 if self.total else DEFAULT_DURATION_S)

    @property
    def sending_s(self) -> float:
        """The seconds for which an open loop sends measured requests, or 0 for a closed loop."""
        if not self.rate:
            return 0.0
        if self.workload in WATCH_WORKLOADS:
            return self.duration_s or self.put_total / self.rate
        return min(seconds for seconds in (self.limit_s, self.total / self.rate) if seconds)

    @property
    def tls(self) -> TlsConfig:
        """The TLS settings of connections to etcd."""
        return TlsConfig(self.ca_file, self.cert_file, self.key_file, self.insecure_skip_verify)

    def to_json(self) -> dict[str, Any]:
        """Returns the settings as plain JSON values, without the user, the password and the id of the run.

        Of a manifest, only the kind and the size are kept. It may be a Secret, or a pod with a password in its environment.
        """
        left_out = ("user", "password", "run_id", "is_announced")
        content = {name: value for name, value in asdict(self).items() if name not in left_out}
        content["manifest"] = _summarize_manifest(self.manifest)
        if self.model is not None:
            content["model"]["data"]["manifest"] = _summarize_manifest(self.model.data.manifest)
            content["model"]["data"]["kinds"] = [
                kind if isinstance(kind, str) else _summarize_manifest(kind) for kind in self.model.data.kinds
            ]
        return content

    def count_key_digits(self, key_count: int) -> int:
        """Returns the length of the zero-padded number that follows the prefix, if the run has `key_count` keys."""
        return max(self.key_size - len(self.prefix.encode()), len(str(key_count - 1)))

    def worker_share(self, amount: int, index: int) -> int:
        """Returns worker `index`'s share of `amount`. The shares add up, and differ by at most one."""
        return (amount + self.workers - 1 - index) // self.workers


def _summarize_manifest(manifest: dict[str, Any] | None) -> dict[str, Any] | None:
    if manifest is None:
        return None
    # A plan that was read from a result already has the summary.
    size_bytes = manifest.get("size_bytes") or len(json.dumps(manifest, default=str, skipkeys=True))
    return {"apiVersion": manifest.get("apiVersion"), "kind": manifest.get("kind"), "size_bytes": size_bytes}
