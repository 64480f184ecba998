"""Every workload through freezes, failovers and restarts. The cluster is a stub, in virtual time."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any, NamedTuple

import pytest

from kvcluster import pb
from kvcluster.bench import Incident, Model, Plan, Readers, Result, Watchers, Writers
from kvcluster.bench.report import build_text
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

    def data_received(self, data: bytes) -> None:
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
        elif action == "break the watches":
            for call, _ in self._watchers:
                call.fail(codes.INTERNAL, "the response ended without trailers")
        elif action == "kill":
            self._stopped.add(member)
            for connection in connections:
                connection._transport.abort()
        elif action == "start":
            self._stopped.remove(member)
        elif action == "wipe":
            self._revision, self.history = 1, []
        else:
            self._has_leader = {"elect": True, "lose the leader": False}[action]

    def _time_out(self, call: ServiceCall) -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(REQUEST_TIMEOUT_S, call.fail, codes.UNAVAILABLE, "etcdserver: request timed out")

    def _respond(self, response: Any, call: ServiceCall, payload: bytes) -> None:
        if self._has_leader:
            super()._respond(response, call, payload)
        else:
            self._time_out(call)

    def _put(self, call: ServiceCall, payload: bytes) -> None:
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
    "killed for good": Case(1, {3: ("kill",)}, "failed", incidents=1),
    "quorum lost": Case(3, {3: ("kill",), 2.99: ("lose the leader",)}, "failed", incidents=1),
}


def run(plan: Plan, case: Case) -> Result:
    cluster = StubCluster()

    async def main() -> Result:
        for time_s, action in case.actions.items():
            asyncio.get_running_loop().call_later(time_s, cluster.act, *action)
        return await run_workers(replace(plan, endpoints=[f"127.0.0.1:{port + 1}" for port in range(case.members)]))

    result = in_virtual_time(cluster, main())
    assert result.outcome == case.outcome, result.claims
    assert len(result.incidents) == case.incidents == build_text(result).count("Incident at")
    if result.watch is not None:
        assert len({kv.value for kv in cluster.history}) == len(cluster.history), "a write was sent twice"
    return result


@pytest.mark.parametrize("case", CASES)
@pytest.mark.parametrize("workload", WORKLOADS)
def test_all_workloads_have_one_rule_for_an_outage(workload: str, case: str):
    result = run(WORKLOADS[workload], CASES[case])
    assert result.operations > 0
    assert bool(result.interrupted) == (result.outcome == "failed")
    if case in ("frozen within the timeout", "all frozen", "graceful restart"):
        assert result.error_messages == {}
    if case in ("frozen within the timeout", "all frozen", "restart"):
        assert result.latency_ms.max > 20_000
    if result.watch is not None:
        assert result.watch.violations == 0
        assert result.watch.delivered == result.watch.expected


@pytest.mark.parametrize("warm_up_s", [0, 5])
@pytest.mark.parametrize("workload", ["watch-latency", "watch with a reader"])
def test_a_store_that_comes_back_empty_fails_a_watch_test(workload: str, warm_up_s: int):
    plan = replace(WORKLOADS[workload], warm_up_s=warm_up_s)
    result = run(plan, Case(1, {3: ("kill",), 4: ("wipe",), 5: ("start",)}, "failed", incidents=1))
    assert "the store lost writes" in result.interrupted


@pytest.mark.parametrize("clients", [1, 5])
@pytest.mark.parametrize("workload", ["put", "watch-latency"])
def test_a_closed_loop_that_ends_with_timeouts_passes_only_if_the_server_recovered(workload: str, clients: int):
    plan = replace(WORKLOADS[workload], clients=clients)
    run(plan, Case(1, {6: ("lose the leader",), 7: ("elect",)}))
    run(plan, Case(1, {6: ("lose the leader",)}, "failed"))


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
