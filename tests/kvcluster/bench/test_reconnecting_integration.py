"""Every workload through freezes, failovers and restarts. The cluster is a stub, in virtual time."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, NamedTuple

import pytest

from kvcluster import pb
from kvcluster.bench import Incident, Model, Plan, Readers, Result, Sweep, Watchers, Writers, run_sweep
from kvcluster.bench.metrics import parse_condition
from kvcluster.bench.report import build_text
from kvcluster.errors import CompactedError, NotSupportedForLearnerError, PermissionDeniedError
from kvcluster.wire import codes, frames
from kvcluster.wire.method import ServiceCall
from tests.kvcluster.bench.stub import Queue, Stub, _Connection, in_virtual_time, run_workers

REQUEST_TIMEOUT_S = 7
PLAN = Plan(workload="put", duration_s=10, warm_up_s=0, key_space_size=1, leases=1, streams=1, watch_per_stream=2)
MODEL = Model(writers=(Writers(rate=3),), readers=(Readers(rate=2),), watchers=(Watchers(count=2),))
CHURN = replace(MODEL, readers=(Readers(request="watch", rate=2),))
WORKLOADS = {
    **{name: replace(PLAN, workload=name) for name in ("put", "range", "txn", "mixed", "lease", "watch-latency")},
    "put at a rate": replace(PLAN, rate=3, conns=3),
    "watch with a reader": replace(PLAN, workload="watch", model=MODEL),
    "watch with churn": replace(PLAN, workload="watch", model=CHURN),
}


class Connection(_Connection):
    """While its member is frozen, it neither reads nor writes."""

    def __init__(self, cluster: StubCluster, member: int) -> None:
        super().__init__(cluster._methods)
        self.member = member
        self._frozen = cluster.frozen
        self._unread = b""
        self._cluster = cluster
        self.is_expired = False
        """Whether it refuses the next call with a GOAWAY, as a proxy does at its limit of requests."""

    def data_received(self, data: bytes) -> None:
        if self.is_expired:
            self._grpc.start_draining()
        self._cluster.serving = self.member
        self._unread += data
        if self.member not in self._frozen:
            unread, self._unread = self._unread, b""
            super().data_received(unread)
            self._flush()

    def _flush(self) -> None:
        if self.member not in self._frozen and not self._transport.is_closing():
            super()._flush()


class StubCluster(Stub):
    """Members with one history. A member's port is its number, from 1."""

    def __init__(self) -> None:
        super().__init__(Queue(0.23))
        self.frozen: set[int] = set()
        self.history: list[Any] = []
        self._stopped: set[int] = set()
        self._connections: list[Connection] = []
        self._has_leader = True
        self._revision = 100  # the writes of earlier users
        self._has_leases = True
        self._learners: set[int] = set()
        self._may_read = True
        self._compact_revision = 0
        self._lost_revisions = range(0)
        self.serving = 0
        """The member that handles the current request."""
        self.served: list[int] = []
        """The member of each request."""

    def count_streams(self) -> Counter[int]:
        """Returns the number of open calls of each member."""
        counts: Counter[int] = Counter()
        for connection in self._connections:
            counts[connection.member] += connection._grpc.call_count
        return counts

    def accept(self, port: int = 0) -> asyncio.Protocol:
        if port in self._stopped:
            raise ConnectionRefusedError("Connection refused")
        self._connections.append(Connection(self, port))
        return self._connections[-1]

    def act(self, action: str, member: int = 1) -> None:
        connections = [connection for connection in self._connections if connection.member == member]
        if action == "freeze":
            self.frozen.add(member)
        elif action == "thaw":
            self.frozen.remove(member)
            for connection in connections:
                connection.data_received(b"")
        elif action == "drain":
            self._stopped.add(member)
            goaway = frames.frame_header(frames.GOAWAY, 0, 0, 8) + frames.MAX_STREAM_ID.to_bytes(4) + bytes(4)
            for connection in connections:
                connection._transport.write(goaway)
        elif action == "expire":
            for connection in connections:
                connection.is_expired = True
        elif action in ("recycle", "reject"):
            code = frames.NO_ERROR if action == "recycle" else frames.ENHANCE_YOUR_CALM
            for connection in connections:
                connection._transport.write(frames.goaway(frames.MAX_STREAM_ID, code, ""))
        elif action == "break the watches":
            for call, _ in self._watchers:
                call.fail(codes.INTERNAL, "the response ended without trailers")
        elif action == "break the keep-alives":
            self._keep_alive_call.fail(codes.INTERNAL, "a proxy lost its upstream")
        elif action == "kill":
            self._stopped.add(member)
            for connection in connections:
                connection._transport.abort()
        elif action == "start":
            self._stopped.remove(member)
        elif action == "start as a learner":
            self._stopped.remove(member)
            self._learners.add(member)
        elif action == "promote":
            self._learners.remove(member)
        elif action == "forbid reads":
            self._may_read = False
        elif action == "hide a loss":  # by the writes of another client
            self._lost_revisions = range(self._revision + 1)
            self._revision += 1000
        elif action == "restore with a bump":
            self._revision += 1000
            self._compact_revision, self.history = self._revision, []
        elif action == "wipe":
            self._revision, self.history = 1, []
            self._has_leases = False
        else:
            self._has_leader = {"elect": True, "lose the leader": False}[action]

    def _time_out(self, call: ServiceCall) -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(REQUEST_TIMEOUT_S, call.fail, codes.UNAVAILABLE, "etcdserver: request timed out")

    def _rejects_as_learner(self, call: ServiceCall) -> bool:
        if self.serving in self._learners:
            call.fail(codes.FAILED_PRECONDITION, NotSupportedForLearnerError.message)
        return self.serving in self._learners

    def _range(self, call: ServiceCall, payload: bytes) -> None:
        request = pb.RangeRequest.FromString(payload)
        if not request.serializable and self._rejects_as_learner(call):
            return
        if not self._may_read:
            call.fail(codes.PERMISSION_DENIED, PermissionDeniedError.message)
        elif 0 < request.revision < self._compact_revision:
            call.fail(codes.OUT_OF_RANGE, CompactedError.message)
        elif request.revision or self._compact_revision:  # only the read-back of a write names a revision
            is_kept = request.revision and request.revision not in self._lost_revisions
            kvs = [{"key": request.key, "mod_revision": request.revision}] if is_kept else []
            self._respond(pb.RangeResponse(header={"revision": self._revision}, kvs=kvs), call, payload)
        else:
            super()._range(call, payload)

    def _respond(self, response: Any, call: ServiceCall, payload: bytes) -> None:
        if not isinstance(response, pb.RangeResponse) and self._rejects_as_learner(call):
            return
        self.served.append(self.serving)
        if isinstance(response, pb.TxnResponse):
            self._revision += 1
            response.header.revision = self._revision
        if self._has_leader:
            super()._respond(response, call, payload)
        else:
            self._time_out(call)

    def _keep_alive(self, call: ServiceCall, payload: bytes) -> None:
        self.served.append(self.serving)
        self._keep_alive_call = call
        response = pb.LeaseKeepAliveResponse(ID=1, TTL=600 if self._has_leases else 0)
        self._requests.add(lambda: call.send(response.SerializeToString()))

    def _put(self, call: ServiceCall, payload: bytes) -> None:
        if self._rejects_as_learner(call):
            return
        self.served.append(self.serving)
        if self._has_leader:
            super()._put(call, payload)
        else:
            self._time_out(call)

    def _watch(self, call: ServiceCall, payload: bytes) -> None:
        super()._watch(call, payload)
        _, watch_id = self._watchers[0]
        start = pb.WatchRequest.FromString(payload).create_request.start_revision
        if events := [{"kv": kv} for kv in self.history if kv.mod_revision >= start]:
            call.send(pb.WatchResponse(watch_id=watch_id, events=events).SerializeToString())

    def _publish(self, kv: Any) -> None:
        self.history.append(kv)
        super()._publish(kv)


class Case(NamedTuple):
    """`actions` has the arguments of `StubCluster.act` by their time in seconds. The timeout is 30 s."""

    members: int
    actions: dict[float, tuple[Any, ...]]
    outcome: str = "passed"
    incidents: int = 0


ROLLING = {2: ("kill", 1), 3: ("start", 1), 4: ("kill", 2), 5: ("start", 2), 6: ("kill", 3), 7: ("start", 3)}
CASES = {
    "frozen for good": Case(1, {3: ("freeze",)}, "failed"),
    "frozen beyond the timeout": Case(1, {3: ("freeze",), 36: ("thaw",)}, "failed"),
    "frozen within the timeout": Case(1, {3: ("freeze",), 31: ("thaw",)}),
    "all frozen": Case(2, {3: ("freeze", 1), 3.01: ("freeze", 2), 30: ("thaw", 1), 30.01: ("thaw", 2)}),
    "one of three frozen": Case(3, {3: ("freeze",)}, incidents=1),
    "failover": Case(3, {3: ("kill",)}, incidents=1),
    "restart": Case(1, {3: ("kill",), 25: ("start",)}, incidents=1),
    "graceful restart": Case(1, {3: ("drain",), 5: ("kill",), 6: ("start",)}, incidents=1),
    "rolling restart": Case(3, ROLLING, incidents=3),
    "a member without clients killed": Case(3, {3: ("kill", 3)}, incidents=1),
    "refused by a proxy": Case(1, {3: ("expire",), 6: ("expire",)}),
    "recycled by proxies": Case(2, {3: ("recycle", 1), 4: ("recycle", 2)}),
    "GOAWAY with an error": Case(1, {3: ("reject",)}, incidents=1),
    "GOAWAY, then frozen": Case(3, {3: ("recycle",), 3.1: ("freeze",)}, incidents=1),
    "killed for good": Case(1, {3: ("kill",)}, "failed", incidents=1),
    "quorum lost": Case(3, {3: ("kill",), 2.99: ("lose the leader",)}, "failed", incidents=1),
}


def run(plan: Plan, case: Case, cluster: StubCluster | None = None) -> Result:
    cluster = cluster or StubCluster()

    async def main() -> Result:
        for time_s, action in case.actions.items():
            asyncio.get_running_loop().call_later(time_s, cluster.act, *action)
        return await run_workers(replace(plan, endpoints=[f"127.0.0.1:{port + 1}" for port in range(case.members)]))

    result = in_virtual_time(cluster, main())
    assert result.outcome == case.outcome, result.claims
    assert len(result.incidents) == case.incidents == build_text(result).count("Incident at")
    assert bool(parse_condition("incidents > 0").claim(result).wrong) == bool(case.incidents)
    if result.watch is not None:
        assert len({kv.value for kv in cluster.history}) == len(cluster.history), "a write was sent twice"
    return result


@pytest.mark.parametrize("case", CASES)
@pytest.mark.parametrize("workload", WORKLOADS)
def test_all_workloads_have_one_rule_for_an_outage(workload: str, case: str):
    result = run(WORKLOADS[workload], CASES[case])
    assert result.operations > 0
    assert bool(result.interrupted) == (result.outcome == "failed")
    if case in (
        "frozen within the timeout",
        "all frozen",
        "graceful restart",
        "refused by a proxy",
        "recycled by proxies",
    ):
        assert result.error_messages == {}
    if case in ("frozen within the timeout", "all frozen", "restart"):
        assert result.latency_ms.max > 20_000
    if result.watch is not None:
        assert result.watch.violations == 0
        assert result.watch.delivered == result.watch.expected


EMPTY_RESTART = Case(1, {3: ("kill",), 4: ("wipe",), 5: ("start",)}, "failed", incidents=1)
LOSSES = {
    "restart": EMPTY_RESTART,
    "restart at the end": Case(1, {9.9: ("kill",), 13: ("wipe",), 14: ("start",)}, "failed", incidents=1),
    "behind a graceful GOAWAY": Case(1, {3: ("recycle",), 3.001: ("wipe",)}, "failed"),
}
READING = {
    "serializable range": replace(PLAN, workload="range", consistency="s"),
    "range of a given key": replace(PLAN, workload="range", range_key="k"),
}


@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("workload", WORKLOADS | READING)
def test_a_store_that_comes_back_empty_fails_every_workload(workload: str, loss: str):
    result = run((WORKLOADS | READING)[workload], LOSSES[loss])
    assert "the store lost writes" in result.interrupted


@pytest.mark.parametrize("workload", ["put", "watch-latency", "watch with a reader"])
def test_a_loss_during_the_warm_up_fails_the_run(workload: str):
    result = run(replace(WORKLOADS[workload], warm_up_s=5), EMPTY_RESTART)
    assert "the store lost writes" in result.interrupted


UNWATCHED = {
    "only writers": replace(PLAN, workload="watch", model=replace(MODEL, readers=(), watchers=())),
    "only readers": replace(PLAN, workload="watch", model=replace(MODEL, writers=(), watchers=())),
}


@pytest.mark.parametrize("workload", ["put", "txn", "mixed", "range", "watch-latency", *READING, *UNWATCHED])
def test_responses_show_a_loss_behind_a_proxy_that_keeps_the_connection(workload: str):
    result = run((WORKLOADS | READING | UNWATCHED)[workload], Case(1, {3: ("wipe",)}, "failed"))
    assert "the store lost writes" in result.interrupted


@pytest.mark.parametrize("workload", UNWATCHED)
def test_a_model_without_watchers_notices_the_crash_of_a_member_without_clients(workload: str):
    run(UNWATCHED[workload], CASES["a member without clients killed"])


def test_a_lease_that_is_gone_after_its_stream_broke_is_a_loss():
    result = run(WORKLOADS["lease"], Case(1, {3: ("break the keep-alives",), 3.001: ("wipe",)}, "failed"))
    assert "the store lost writes" in result.interrupted


def test_a_loss_fails_a_sweep_that_has_sustained_a_step():
    cluster = StubCluster()

    async def run_step(plan: Plan) -> Result:
        if plan.rate > 5:
            asyncio.get_running_loop().call_later(3, cluster.act, "wipe")
        return await run_workers(plan)

    curve = in_virtual_time(cluster, run_sweep(PLAN, Sweep(start=5, slo=("p99_ms < 1000",)), run=run_step))
    assert (curve.knee, curve.outcome) == (5, "failed")


@pytest.mark.parametrize("workload", ["range", "mixed"])
def test_the_older_revision_of_a_serializable_read_is_no_loss(workload: str):
    class Lagging(StubCluster):
        def _range(self, call: ServiceCall, payload: bytes) -> None:
            if pb.RangeRequest.FromString(payload).serializable:
                self._respond(pb.RangeResponse(header={"revision": 2}, kvs=[{"key": b"k"}]), call, payload)
            else:
                super()._range(call, payload)

    run(replace(WORKLOADS[workload], consistency="s"), CASES["rolling restart"], Lagging())


def test_responses_out_of_order_are_no_loss():
    cluster = StubCluster()
    cluster._requests.jitter_s = partial(Random(0).uniform, 0, 0.2)
    run(replace(WORKLOADS["txn"], rate=20, conns=3), CASES["rolling restart"], cluster)


@pytest.mark.parametrize("workload", ["put", "range", "txn", "mixed", "lease"])
def test_clients_return_to_their_member_without_an_error(workload: str):
    cluster = StubCluster()
    actions = {2: ("drain", 1), 3: ("start", 1), 4: ("drain", 2), 5: ("start", 2)}
    result = run(replace(WORKLOADS[workload], rate=15, conns=3), Case(3, actions, incidents=2), cluster)
    assert result.error_messages == {}
    assert Counter(cluster.served[-35:-5]) == {1: 10, 2: 10, 3: 10}


@pytest.mark.parametrize("consistency", ["l", "s"])
@pytest.mark.parametrize("workload", ["put", "range", "txn", "mixed", "watch with a reader"])
def test_clients_return_to_a_learner_only_after_its_promotion(workload: str, consistency: str):
    cluster = StubCluster()
    actions = {2: ("drain",), 3: ("start as a learner",), 7: ("promote",)}
    plan = replace(WORKLOADS[workload], consistency=consistency)
    result = run(plan, Case(2, actions, incidents=1), cluster)
    assert result.error_messages == {}
    assert set(cluster.served[-3:]) == {1}


def test_serializable_reads_reconnect_to_a_learner():
    run(READING["serializable range"], Case(1, {2: ("kill",), 3: ("start as a learner",)}, incidents=1))


WRITING = WORKLOADS | UNWATCHED | READING


@pytest.mark.parametrize(
    "workload", ["put", "txn", "mixed", "range", "serializable range", "watch-latency", "only writers"]
)
def test_a_loss_fails_the_run_although_the_revision_has_risen(workload: str):
    result = run(WRITING[workload], Case(1, {3: ("kill",), 4: ("hide a loss",), 5: ("start",)}, "failed", incidents=1))
    assert result.interrupted.startswith("the store lost writes: it acknowledged the write of the key 'bench/")


BUMPED_RESTORE = {3: ("kill",), 4: ("restore with a bump",), 5: ("start",)}


@pytest.mark.parametrize("workload", ["put", "txn", "only writers"])
def test_a_restore_that_bumps_the_revision_does_not_pass(workload: str):
    result = run(WRITING[workload], Case(1, BUMPED_RESTORE, "inconclusive", incidents=1))
    assert result.interrupted is None
    assert "is compacted, and the key is gone" in build_text(result)


def test_a_user_who_may_only_write_gets_an_inconclusive_result_only_after_a_reconnection():
    plan = replace(PLAN, yes=True)
    run(plan, Case(3, {0: ("forbid reads",), 0.001: ("freeze", 3), 2: ("thaw", 3)}))
    result = run(plan, Case(1, {0: ("forbid reads",), 3: ("kill",), 5: ("start",)}, "inconclusive", incidents=1))
    assert "the user may not read the keys" in build_text(result)


def test_a_sweep_does_not_pass_if_a_step_may_have_lost_writes():
    cluster = StubCluster()

    async def run_step(plan: Plan) -> Result:
        if plan.rate > 5:
            for time_s, action in BUMPED_RESTORE.items():
                asyncio.get_running_loop().call_later(time_s, cluster.act, *action)
        return await run_workers(replace(plan, endpoints=["127.0.0.1:1"]))

    curve = in_virtual_time(cluster, run_sweep(PLAN, Sweep(start=5, slo=("p99_ms < 1000",)), run=run_step))
    assert (curve.knee, curve.outcome) == (5, "inconclusive")


def test_a_call_on_a_frozen_member_ends_although_its_client_has_returned():
    actions = {2: ("kill", 1), 4: ("freeze", 2), 4.1: ("start", 1)}
    assert run(WORKLOADS["put"], Case(2, actions, incidents=1)).errors == 2


def test_keep_alives_leave_no_stream_on_the_member_that_stood_in():
    cluster = StubCluster()
    streams: Counter[int] = Counter()

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(2, cluster.act, "kill")
        loop.call_later(4, cluster.act, "start")
        loop.call_later(8, lambda: streams.update(cluster.count_streams()))
        await run_workers(replace(WORKLOADS["lease"], endpoints=["127.0.0.1:1", "127.0.0.1:2"]))

    in_virtual_time(cluster, main())
    assert streams == {1: 1, 2: 0}


def test_writers_and_readers_return_and_the_report_says_where_the_watchers_stayed():
    cluster = StubCluster()
    result = run(WORKLOADS["watch with a reader"], Case(2, {3: ("kill",), 5: ("start",)}, incidents=1), cluster)
    assert set(cluster.served[-10:]) == {1}
    assert "Watchers at the end: 2 on http://127.0.0.1:2." in build_text(result)


@pytest.mark.parametrize("workload", ["range", "lease"])
def test_the_preparation_survives_a_graceful_goaway(workload: str):
    plan = replace(WORKLOADS[workload], key_space_size=600, leases=600, yes=True, duration_s=1)
    assert run(plan, Case(1, {0.1: ("expire",)})).error_messages == {}


@pytest.mark.parametrize("clients", [1, 5])
@pytest.mark.parametrize("workload", ["put", "watch-latency"])
def test_a_closed_loop_that_ends_with_timeouts_passes_only_if_the_server_recovered(workload: str, clients: int):
    plan = replace(WORKLOADS[workload], clients=clients)
    run(plan, Case(1, {6: ("lose the leader",), 7: ("elect",)}))
    run(plan, Case(1, {6: ("lose the leader",)}, "failed"))


def test_a_shutdown_that_serves_its_watches_for_long_is_one_incident():
    run(WORKLOADS["watch with a reader"], Case(3, {2: ("drain",), 9: ("kill",)}, incidents=1))


def test_two_shutdowns_of_a_member_are_two_incidents():
    run(WORKLOADS["put"], Case(3, {2: ("drain",), 3: ("start",), 9: ("drain",)}, incidents=2))


def test_watchers_resume_after_the_shutdown_of_an_etcd_with_tls():
    actions = {3: ("drain",), 4: ("break the watches",), 5: ("kill",), 6: ("start",)}
    result = run(WORKLOADS["watch with a reader"], Case(1, actions, incidents=1))
    assert result.watch.delivered == result.watch.expected == 60


def test_churn_opens_watches_at_its_rate_and_leaves_none_open():
    cluster = StubCluster()
    result = in_virtual_time(cluster, run_workers(WORKLOADS["watch with churn"]))
    assert (result.outcome, result.errors, result.series["watch_opens"].operations) == ("passed", 0, 20)
    assert len(cluster._watchers) == 3, "only the two steady watchers were open beside the last one"
    assert result.operations == result.series["healthy_events"].operations == 60
    assert "opening a watch" in build_text(result)


def test_churn_fails_the_run_if_the_server_rejects_its_watches():
    class Rejecting(StubCluster):
        def _watch(self, call: ServiceCall, payload: bytes) -> None:
            call.send(pb.WatchResponse(created=True, canceled=True, cancel_reason="too many").SerializeToString())

    plan = replace(PLAN, workload="watch", model=replace(CHURN, watchers=()))
    result = in_virtual_time(Rejecting(), run_workers(plan))
    assert (result.outcome, result.error_messages) == ("failed", {"too many (code 2)": 20})


def test_a_failover_does_not_end_an_incident_of_the_model():
    model = replace(MODEL, incidents=(Incident(at=1, action="disconnect"), Incident(at=8, action="catch-up")))
    result = run(replace(PLAN, workload="watch", model=model), CASES["failover"])
    assert result.latency_ms.max > 6000
