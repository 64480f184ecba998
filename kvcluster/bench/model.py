"""The model of a watch test, for etcd and for Kubernetes: a data set, writers, readers, watchers and incidents.

The flags of `watch`, `watch-latency` and `kube-watch` describe simple models (plan.py), and a YAML file describes any model
(model_file.py). The engine runs a model, and a driver translates it into one protocol (driver.py).

The model numbers its keys from 0, through all of its parts.
For Kubernetes, a key is an object, and a revision is a resourceVersion.
A field that only one protocol has is marked in its metadata, and the other protocol rejects it.
"""

from __future__ import annotations

import math
import re
from bisect import bisect_right
from dataclasses import dataclass, field, fields, replace
from functools import cached_property
from itertools import combinations, pairwise
from typing import Any, Literal, NamedTuple

from kvcluster.errors import ConfigError
from kvcluster.support.configuration.argument_types import check_choices
from kvcluster.support.wording import join_first

ProtocolName = Literal["etcd", "kubernetes"]
Watched = Literal["prefix", "key", "overlapping", "label", "field", "namespace"]
Action = Literal["disconnect", "slow", "catch-up", "drop", "relist", "compaction", "leader-change", "restart"]
Sync = Literal["list", "watch-list"]
Encoding = Literal["json", "protobuf"]

SERVER_ACTIONS = ("compaction", "leader-change")
"""The incidents that happen to the server. All others happen to watchers."""
MAX_LEASE_TTL_S = 9_000_000_000
"""The longest TTL that etcd grants."""
MAX_KEYS = 100_000_000
"""The most keys of a test, and the most updates in its history. More are rejected."""
MAX_COUNT = 5_000_000
"""The most watchers, clients, connections, shards or namespaces of a test. More are rejected."""
MAX_VALUE_BYTES = 64 * 1024 * 1024
"""Far above what etcd accepts by default (1.5 MiB). A larger size is taken for a mistake, and rejected."""
MAX_GROUPS = 1000
"""The most entries in each list of a model, such as `watchers`. More are rejected."""
ETCD_ONLY = {"protocol": "etcd"}
KUBERNETES_ONLY = {"protocol": "kubernetes"}
_VALUES_OF_ONE_PROTOCOL = {
    ("watched", "overlapping"): "etcd",
    ("watched", "label"): "kubernetes",
    ("watched", "field"): "kubernetes",
    ("watched", "namespace"): "kubernetes",
    ("action", "leader-change"): "etcd",
    ("action", "relist"): "kubernetes",
}


class PlanError(ConfigError, ValueError):
    """An invalid setting of a load test."""


@dataclass(frozen=True, kw_only=True)
class DataSet:
    """The keys of a test, and what is written before the watchers start.

    Attributes:
        keys: The number of different keys.
        preloaded: How many of the keys, from key 0, are written before the test.
        history: The number of further updates of the preloaded keys before the test.
        shards: The number of values of the label and of the field that selectors use. The objects of a kind take
            the values in turn.
        namespaces: The number of namespaces, which the objects of a kind also take in turn.
        resource: The kind of the objects, such as "configmaps", if there is no manifest.
        manifest: The object from which all objects are made. In a file, it may also be the path of a YAML file.
        kinds: Several kinds, each a `resource` or a `manifest`, instead of these two fields. The keys take them in turn.
        field_path: The field that `watched: field` selects by.
    """

    keys: int = 1000
    preloaded: int = 0
    history: int = 0
    shards: int = field(default=1, metadata=KUBERNETES_ONLY)
    namespaces: int = field(default=1, metadata=KUBERNETES_ONLY)
    resource: str = field(default="configmaps", metadata=KUBERNETES_ONLY)
    manifest: dict[str, Any] | None = field(default=None, repr=False, metadata=KUBERNETES_ONLY)
    kinds: tuple[str | dict[str, Any], ...] = field(default=(), repr=False, metadata=KUBERNETES_ONLY)
    field_path: str = field(default="spec.nodeName", metadata=KUBERNETES_ONLY)

    def __post_init__(self) -> None:
        _require_positive(self, "keys", "shards", "namespaces")
        require_at_most(self, MAX_KEYS, "keys", "history")
        require_at_most(self, MAX_COUNT, "shards", "namespaces")
        if isinstance(self.kinds, str | dict):
            raise PlanError("kinds must be a tuple of resources and manifests")
        if self.kinds and (self.manifest is not None or self.resource != DataSet.resource):
            raise PlanError("kinds replaces resource and manifest; list all kinds in it")
        if self.keys < self.kind_count * self.namespaces:
            needed = self.kind_count * self.namespaces
            raise PlanError(f"each kind needs an object in each namespace: that is {needed} objects, not {self.keys}")
        if self.preloaded > self.keys:
            raise PlanError(f"preloaded must be at most keys ({self.keys}), not {self.preloaded}")
        if self.history and not self.preloaded:
            raise PlanError("history needs preloaded keys, because it consists of their updates")

    @property
    def kind_count(self) -> int:
        """The number of kinds. Key k has the kind k % kind_count."""
        return len(self.kinds) or 1

    def select(self, number: int, parts: int = 1) -> range:
        """Returns the keys of one kind in one of `parts` shards or namespaces. Successive numbers take them in turn."""
        step = self.kind_count * parts
        return range(number % step, self.keys, step)

    def find_part(self, key: int, parts: int) -> int:
        """Returns in which of `parts` shards or namespaces a key is."""
        return key // self.kind_count % parts


@dataclass(frozen=True, kw_only=True)
class Part:
    """A part of the key space of an etcd, such as the registrations of services. It has keys that no other part has.

    Attributes:
        keys: The number of different keys, in all prefixes together.
        prefixes: The number of prefixes, which the keys take in turn.
        val_size: The size of a value in bytes. None: the `val_size` of the plan.
        preloaded: How many of the keys are written before the test.
        history: The number of further updates of the preloaded keys before the test.
    """

    keys: int = 1000
    prefixes: int = 1
    val_size: int | None = None
    preloaded: int = 0
    history: int = 0

    def __post_init__(self) -> None:
        _require_positive(self, "prefixes")
        if self.prefixes > self.data.keys:
            raise PlanError(f"each prefix needs a key: keys must be at least {self.prefixes}, not {self.keys}")
        if not 0 <= (self.val_size or 0) <= MAX_VALUE_BYTES:
            raise PlanError(f"val_size must be from 0 to {MAX_VALUE_BYTES:,}, not {self.val_size:,}")

    @property
    def data(self) -> DataSet:
        """The part as a data set of its own."""
        return DataSet(keys=self.keys, preloaded=self.preloaded, history=self.history)


class Span(NamedTuple):
    """Where the keys of a part lie among those of the test. The part "" stands for all keys.

    Attributes:
        first: The number in the test of the key 0 of `data`.
    """

    part: str
    first: int
    data: DataSet
    prefixes: int = 1
    val_size: int | None = None

    @property
    def keys(self) -> range:
        """The numbers of all keys."""
        return range(self.first, self.first + self.data.keys)

    def place(self, keys: range) -> range:
        """Returns the numbers that these keys of `data` have in the test."""
        if not self.first:
            return keys
        return range(self.first + keys.start, self.first + keys.stop, keys.step)

    def select(self, number: int) -> range:
        """Returns the keys of one prefix, or of one kind of Kubernetes. Successive numbers take them in turn."""
        return self.place(self.data.select(number, self.prefixes))


@dataclass(frozen=True, kw_only=True)
class Writers:
    """Clients that write a range of the keys, one key after the other.

    Attributes:
        part: The name of the part whose keys they write; `first_key` then counts from its first key. "": all keys.
        rate: Writes per second, in an open loop. 0: a closed loop of `clients` callers.
        conns: The number of connections. 0: the driver's default.
        first_key: The first key of the range.
        keys: The number of keys in the range. 0: up to the last key.
        transactions: Whether to send the transactions of a Kubernetes API server instead of puts.
        delete_after: A key is deleted after this many updates, and created again by its next write. None: never.
            For example, 2 gives a mix of 25 % creates, 50 % updates and 25 % deletes.
        lease_ttl_s: Each put attaches its key to a lease with this TTL, which is never renewed. 0: no leases.
        keys_per_lease: The number of successive puts that share a lease. A lease takes puts for half of its TTL at most.
    """

    part: str = field(default="", metadata=ETCD_ONLY)
    rate: float = 0.0
    clients: int = 1
    conns: int = 0
    first_key: int = 0
    keys: int = 0
    transactions: bool = field(default=False, metadata=ETCD_ONLY)
    delete_after: int | None = None
    lease_ttl_s: int = field(default=0, metadata=ETCD_ONLY)
    keys_per_lease: int = field(default=1, metadata=ETCD_ONLY)

    def __post_init__(self) -> None:
        _require_positive(self, "clients", "keys_per_lease")
        if self.lease_ttl_s < 0:
            raise PlanError(f"lease_ttl_s must not be negative: {self.lease_ttl_s}")
        if self.lease_ttl_s > MAX_LEASE_TTL_S:
            raise PlanError(f"lease_ttl_s must be at most {MAX_LEASE_TTL_S}, as in etcd, not {self.lease_ttl_s}")
        if self.keys_per_lease > 1 and not self.lease_ttl_s:
            raise PlanError("keys_per_lease needs lease_ttl_s")
        if self.lease_ttl_s and self.transactions:
            raise PlanError("lease_ttl_s needs puts; use a separate entry in writers for the transactions")

    def key_range(self, data: DataSet) -> range:
        """Returns the keys that these writers write."""
        if self.keys:
            return range(self.first_key, self.first_key + self.keys)
        return range(self.first_key, data.keys)


@dataclass(frozen=True, kw_only=True)
class Readers:
    """Clients that read while the writers write.

    Attributes:
        part: The name of the part whose keys they read; a list then reads one of its prefixes after the other. "": all keys.
        rate: Reads per second, in an open loop. 0: a closed loop of `clients` callers.
        request: "get" reads one key after the other. "list" reads all keys, as one range or one list. "watch" is watch
            churn: it watches one key after the other, and cancels each watch as soon as the server has confirmed it.
        page_size: A list is read in pages of this many keys. 0: in one response.
        consistent: False permits a stale response: a serializable range, or resourceVersion=0.
        connections_of: The name of a group of watchers, whose connections these readers use instead of their own.
    """

    part: str = field(default="", metadata=ETCD_ONLY)
    rate: float = 0.0
    clients: int = 1
    conns: int = 1
    request: Literal["get", "list", "watch"] = "get"
    page_size: int = 0
    consistent: bool = True
    connections_of: str = field(default="", metadata=ETCD_ONLY)
    encoding: Encoding = field(default="json", metadata=KUBERNETES_ONLY)

    def __post_init__(self) -> None:
        check_choices(self, PlanError)
        _require_positive(self, "clients", "conns")


@dataclass(frozen=True, kw_only=True)
class Watchers:
    """A group of watchers that behave alike. Each group has its own processes, connections and latencies.

    Attributes:
        name: The name of the group in incidents and in the report.
        part: The name of the part whose keys they watch; with "prefix", they take its prefixes in turn. "": all keys.
        watched: What watcher i selects: all keys ("prefix"), key i % keys ("key"), half of the keys from that key
            ("overlapping"), one shard, with a "label" selector or a "field" selector, or one "namespace". A watcher of
            Kubernetes has one kind. The watchers take the kinds in turn, and then the shards or the namespaces.
        connected: False: the watchers connect only at the incident "catch-up".
        since: The first event that the watchers ask for: the next one when they connect ("now"), the first one of the
            measurement ("start"), or the first one of the preloaded data ("history").
        read_rate: The events per second that each watcher reads during the whole test. 0: none. None: no limit.
        per_stream: The number of watchers on each gRPC stream. The last stream has the remainder.
        per_connection: The number of watchers that share an HTTP/2 connection, as the informers of one process do.
        progress_notify: Whether the watchers ask for progress notifications. Kubernetes watchers always ask for bookmarks.
        progress_request_s: Each stream requests a progress notification at this interval. 0: never.
        sync: How a watcher reads the initial state: with a "list" in pages of `page_size` (0: one page), or "watch-list".
    """

    name: str = "watchers"
    part: str = field(default="", metadata=ETCD_ONLY)
    count: int = 1
    watched: Watched = "prefix"
    connected: bool = True
    since: Literal["now", "start", "history"] = "now"
    read_rate: float | None = None
    per_stream: int = field(default=1, metadata=ETCD_ONLY)
    conns: int = field(default=1, metadata=ETCD_ONLY)
    prev_kv: bool = field(default=False, metadata=ETCD_ONLY)
    progress_notify: bool = field(default=False, metadata=ETCD_ONLY)
    progress_request_s: float = field(default=0.0, metadata=ETCD_ONLY)
    per_connection: int = field(default=1, metadata=KUBERNETES_ONLY)
    sync: Sync = field(default="list", metadata=KUBERNETES_ONLY)
    page_size: int = field(default=500, metadata=KUBERNETES_ONLY)
    encoding: Encoding = field(default="json", metadata=KUBERNETES_ONLY)

    def __post_init__(self) -> None:
        check_choices(self, PlanError)
        _require_positive(self, "count", "per_stream", "per_connection", "conns")
        if self.since == "start" and self.connected:
            raise PlanError("since: start needs connected: false, because connected watchers also get the warm-up")

    @property
    def streams(self) -> int:
        """The number of gRPC streams, or of HTTP requests."""
        return math.ceil(self.count / self.per_stream)

    def key_range(self, watcher: int, data: DataSet) -> range:
        """Returns the keys that the watcher with this number selects."""
        first = watcher % data.keys
        if self.watched == "prefix":
            return data.select(watcher)
        if self.watched == "namespace":
            return data.select(watcher, data.namespaces)
        if self.watched == "key":
            return range(first, first + 1)
        if self.watched == "overlapping":
            return range(first, min(first + max(data.keys // 2, 1), data.keys))
        return data.select(watcher, data.shards)


@dataclass(frozen=True, kw_only=True)
class Incident:
    """Something that happens during the measurement. An incident begins when the one before it is complete.

    Attributes:
        at: The time in seconds, or a share of the measurement such as "50%".
        action: "disconnect" closes the watchers' connections, and "slow" limits them to `read_rate`. "catch-up" ends both,
            and measures how long the watchers need for their backlog. "drop" is a disconnect with an immediate catch-up.
            "relist" is a drop after which the watchers list again, as after a 410. "compaction" discards the history of
            the whole store, and "leader-change" transfers the leadership. "restart" kills the client of
            `apiserver load` and starts it again; a `Model` does not have it.
        watchers: The name of the affected group. "": all groups.
        read_rate: For "slow": the events per second that each watcher reads. 0: none.
    """

    at: float | str
    action: Action
    watchers: str = ""
    read_rate: float = 10.0

    def __post_init__(self) -> None:
        check_choices(self, PlanError)
        if isinstance(self.at, str) and not (re.fullmatch(r"\d+(\.\d+)?%", self.at) and float(self.at[:-1]) <= 100):
            raise PlanError(f'at must be a number of seconds, or a share up to "100%", not {self.at!r}')

    @property
    def share(self) -> float | None:
        """The time as a fraction of the measurement, or None if `at` is in seconds."""
        if isinstance(self.at, str):
            return float(self.at[:-1]) / 100
        return None

    def find_time_s(self, duration_s: float) -> float:
        """Returns the seconds from the start of a measurement of this duration until the incident."""
        if self.share is None:
            return float(self.at)
        return self.share * duration_s

    def affects(self, group: Watchers) -> bool:
        """Returns whether the incident happens to this group of watchers."""
        return self.action not in SERVER_ACTIONS and self.watchers in ("", group.name)


@dataclass(frozen=True, kw_only=True)
class Model:
    """What a watch test does. The `Plan` that contains it says against which server, and for how long.

    Attributes:
        parts: For etcd, instead of `data`: the parts of the key space, by their names.

    Raises:
        PlanError: The settings contradict each other, or the protocol does not have one of them.
    """

    protocol: ProtocolName = "etcd"
    data: DataSet = field(default_factory=DataSet)
    parts: dict[str, Part] = field(default_factory=dict)
    writers: tuple[Writers, ...] = ()
    readers: tuple[Readers, ...] = ()
    watchers: tuple[Watchers, ...] = ()
    incidents: tuple[Incident, ...] = ()

    def __post_init__(self) -> None:
        check_choices(self, PlanError)
        if not (self.writers or self.readers or self.watchers):
            raise PlanError("a test needs writers, readers or watchers")
        self._check_sizes()
        for entry in (self.data, *self.writers, *self.readers, *self.watchers, *self.incidents):
            self._check_protocol(entry)
        self._check_parts()
        if any(incident.action == "restart" for incident in self.incidents):
            raise PlanError("action: restart needs `apiserver load`; for the watchers of this test, use drop or relist")
        self._check_keys()
        self._check_groups()
        for earlier, later in pairwise(self.incidents):
            is_comparable = (earlier.share is None) == (later.share is None)
            if is_comparable and float(str(later.at).rstrip("%")) < float(str(earlier.at).rstrip("%")):
                raise PlanError(f"incidents must be in the order of their times, but {later.at} follows {earlier.at}")

    @property
    def rate(self) -> float:
        """The writes per second, or the reads per second of a test without writers. 0 if one of them is a closed loop."""
        rates = [clients.rate for clients in self.writers or self.readers]
        return sum(rates) if all(rates) else 0.0

    def with_rate(self, rate: float) -> Model:
        """Returns the model with this `rate`. Open loops keep their proportions, and closed loops get equal shares."""
        paced: Any = self.writers or self.readers
        weights = [clients.rate if self.rate else 1.0 for clients in paced]
        scaled: Any = tuple(
            replace(clients, rate=rate * weight / sum(weights)) for clients, weight in zip(paced, weights, strict=True)
        )
        return replace(self, writers=scaled) if self.writers else replace(self, readers=scaled)

    def scale(self, factor: float) -> Model:
        """Returns the model with `factor` times the rates, the watchers and their connections, on the same keys."""

        def multiply(count: int) -> int:
            return max(round(count * factor), 1)

        def scale_clients[T: (Writers, Readers)](entry: T) -> T:
            if entry.rate:
                return replace(entry, rate=entry.rate * factor)
            return replace(entry, clients=multiply(entry.clients))

        watchers = []
        for group in self.watchers:
            conns = multiply(group.conns) if self.protocol == "etcd" else group.conns
            watchers.append(replace(group, count=multiply(group.count), conns=conns))
        writers, readers = tuple(map(scale_clients, self.writers)), tuple(map(scale_clients, self.readers))
        return replace(self, writers=writers, readers=readers, watchers=tuple(watchers))

    @cached_property
    def spans(self) -> dict[str, Span]:
        """The keys of each part, by its name, and all keys, by the name ""."""
        spans = {}
        first = 0
        for name, part in self.parts.items():
            spans[name] = Span(name, first, part.data, part.prefixes, part.val_size)
            first += part.keys
        spans[""] = Span("", 0, DataSet(keys=first) if self.parts else self.data)
        return spans

    @cached_property
    def disjoint_spans(self) -> list[Span]:
        """The spans that have each key once, in the order of the keys."""
        return [self.spans[name] for name in self.parts or [""]]

    def find_span(self, key: int) -> Span:
        """Returns the one of `disjoint_spans` that has this key."""
        return self.disjoint_spans[bisect_right(self._first_keys, key) - 1]

    @cached_property
    def _first_keys(self) -> list[int]:
        return [span.first for span in self.disjoint_spans]

    @property
    def key_count(self) -> int:
        """The number of different keys, in all parts."""
        return self.spans[""].data.keys

    @property
    def preload_writes(self) -> int:
        """The number of writes before the test."""
        return sum(span.data.preloaded + span.data.history for span in self.disjoint_spans)

    @property
    def uses_plan_val_size(self) -> bool:
        """Whether some values have the `val_size` of the plan, and not that of their part."""
        return any(span.val_size is None for span in self.disjoint_spans)

    def find_written_keys(self, writers: Writers) -> range:
        """Returns the keys that an entry of `writers` writes."""
        span = self.spans[writers.part]
        return span.place(writers.key_range(span.data))

    def find_watched_keys(self, group: Watchers, watcher: int) -> range:
        """Returns the keys that the watcher with this number selects."""
        span = self.spans[group.part]
        if group.watched == "prefix":
            return span.select(watcher)
        return span.place(group.key_range(watcher, span.data))

    def is_conditional(self, writers: Writers) -> bool:
        """Returns whether the writers create, update and delete, which depends on a key's state. Otherwise they put."""
        return self.protocol == "kubernetes" or writers.transactions

    def _check_sizes(self) -> None:
        for name in ("writers", "readers", "watchers", "incidents"):
            groups = getattr(self, name)
            if len(groups) > MAX_GROUPS:
                raise PlanError(f"{name} must have at most {MAX_GROUPS:,} entries, not {len(groups):,}")
            for setting in ("count", "clients", "conns"):
                total = sum(getattr(group, setting, 0) for group in groups)
                if total > MAX_COUNT:
                    raise PlanError(f"{setting} of all {name} must be at most {MAX_COUNT:,}, not {total:,}")

    def _check_parts(self) -> None:
        if self.parts and self.protocol != "etcd":
            raise PlanError("parts is a setting for etcd; for Kubernetes, use kinds, namespaces and shards in data")
        if self.parts and self.data != DataSet():
            raise PlanError("parts replaces data; set keys, preloaded and history in each part")
        if len(self.parts) > MAX_GROUPS:
            raise PlanError(f"parts must have at most {MAX_GROUPS:,} entries, not {len(self.parts):,}")
        for name in self.parts:
            # The name becomes a segment of the keys. With a slash, the prefix of one part could contain another part.
            if not re.fullmatch(r"[\w.-]+", name):
                raise PlanError(f"the name of a part may have only letters, digits, '_', '.' and '-', not {name!r}")
        if (keys := sum(part.keys for part in self.parts.values())) > MAX_KEYS:
            raise PlanError(f"keys of all parts must be at most {MAX_KEYS:,}, not {keys:,}")
        for name in ("writers", "readers", "watchers"):
            for index, entry in enumerate(getattr(self, name)):
                if entry.part not in self.spans:
                    known = f"the parts are {join_first(list(self.parts), 10)}" if self.parts else "add it to parts"
                    raise PlanError(f"{name}[{index}] has the unknown part {entry.part!r}; {known}")
        for group in self.watchers:
            # Only the keys of one prefix are in the order of their numbers.
            has_one_prefix = group.part and self.spans[group.part].prefixes == 1
            if group.watched == "overlapping" and self.parts and not has_one_prefix:
                raise PlanError(f"watched: overlapping of the group {group.name!r} needs a part with one prefix")

    def _check_protocol(self, entry: Any) -> None:
        for setting in fields(entry):
            value = getattr(entry, setting.name)
            owner = setting.metadata.get("protocol", self.protocol)
            if owner != self.protocol and value != setting.default:
                raise PlanError(f"{setting.name} is a setting for {owner}, but this test is for {self.protocol}")
            if isinstance(value, str):
                owner = _VALUES_OF_ONE_PROTOCOL.get((setting.name, value), self.protocol)
                if owner != self.protocol:
                    raise PlanError(f"{setting.name}: {value} needs {owner}, but this test is for {self.protocol}")

    def _check_keys(self) -> None:
        for writers in self.writers:
            data = self.spans[writers.part].data
            keys = writers.key_range(data)
            if not keys or keys.stop > data.keys:
                owner = "the part's" if writers.part else "the data set's"
                raise PlanError(f"first_key and keys of writers must be within {owner} {data.keys} keys")
            if writers.delete_after is not None and not self.is_conditional(writers):
                raise PlanError("delete_after needs transactions: true")
        for one, other in combinations(self.writers, 2):
            ours, theirs = self.find_written_keys(one), self.find_written_keys(other)
            is_overlapping = ours.start < theirs.stop and theirs.start < ours.stop
            if is_overlapping and (self.is_conditional(one) or self.is_conditional(other)):
                raise PlanError("writers that create and update need keys of their own: set first_key and keys")

    def _check_groups(self) -> None:
        names = [group.name for group in self.watchers]
        if len(set(names)) < len(names):
            raise PlanError("each group of watchers needs a name of its own")
        references = [incident.watchers for incident in self.incidents]
        references += [readers.connections_of for readers in self.readers]
        for name in references:
            if name and name not in names:
                raise PlanError(f"no group of watchers has the name {name!r}")
        for group in self.watchers:
            actions = [incident.action for incident in self.incidents if incident.affects(group)]
            if not group.connected and "catch-up" not in actions:
                raise PlanError(f"the watchers {group.name!r} never connect: add an incident catch-up")
            is_shared = any(readers.connections_of == group.name for readers in self.readers)
            if is_shared and (not group.connected or {"disconnect", "drop"}.intersection(actions)):
                raise PlanError(f"readers use the connections of {group.name!r}, so these watchers must stay connected")


def require_at_most(part: object, limit: int, *names: str) -> None:
    """Raises PlanError if one of these attributes is above the limit."""
    for name in names:
        if getattr(part, name) > limit:
            raise PlanError(f"{name} must be at most {limit:,}, not {getattr(part, name):,}")


def _require_positive(part: object, *names: str) -> None:
    for name in names:
        if getattr(part, name) < 1:
            raise PlanError(f"{name} must be at least 1, not {getattr(part, name)}")
