"""A stub of etcd with one planted bug, and the load tests that meet that bug. They run in virtual time."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass
from typing import Any

from kvcluster import pb
from kvcluster.bench import Curve, LoadError, Plan, Result, Sweep, run_sweep
from kvcluster.bench.model import DataSet, Model, Readers, Watchers, Writers
from kvcluster.wire import codes
from kvcluster.wire.method import ServiceCall
from tests.kvcluster.bench.stub import Queue, Stub, in_virtual_time, run_workers

PUTS = Plan(workload="put", rate=50, duration_s=2, warm_up_s=0)
MIXED = Plan(workload="mixed", rate=50, duration_s=2, warm_up_s=0, read_ratio=0.8, key_space_size=1)
WATCHES = Plan(
    workload="watch", duration_s=2, warm_up_s=0, model=Model(writers=(Writers(rate=50),), watchers=(Watchers(count=5),))
)
LAST_PUT = 100
LISTS = Plan(
    workload="watch",
    duration_s=2,
    warm_up_s=0,
    model=Model(data=DataSet(keys=5), writers=(Writers(rate=10),), readers=(Readers(request="list", rate=50),)),
)


@dataclass(frozen=True)
class Bug:
    """What the stub does wrong. By default, it is correct.

    Attributes:
        rejected_puts: The numbers of the puts that fail, from 1 on.
        rejected_suffixes: The endings of the keys whose puts fail.
        ignored_puts: The numbers of the puts that get no response.
        lost_revision: An event that one watcher does not get.
        repeated_revision: An event that one watcher gets twice.
        starves: Whether one watcher gets no event, and is told in the end that they were all compacted.
        short_list: The number of a list that lacks a key.
        pause: As in Queue.
        lifetime_runs: The number of runs after which the server is dead.
    """

    rejected_puts: Container[int] = ()
    rejected_suffixes: tuple[bytes, ...] = ()
    ignored_puts: Container[int] = ()
    lost_revision: int = 0
    repeated_revision: int = 0
    starves: bool = False
    short_list: int = 0
    pause: tuple[float, float] = (0.0, 0.0)
    lifetime_runs: int = 100


class FaultyStub(Stub):
    def __init__(self, bug: Bug) -> None:
        super().__init__(Queue(0.001, pause=bug.pause))
        self._bug = bug
        self._puts = self._lists = self._runs = 0
        self._kvs: dict[bytes, Any] = {}

    async def run(self, plan: Plan) -> Result:
        self._runs += 1
        if self._runs > self._bug.lifetime_runs:
            raise LoadError("connection refused")
        return await run_workers(plan)

    def _apply(self, call: ServiceCall, put: Any) -> None:
        self._puts += 1
        if self._puts in self._bug.rejected_puts or put.key.endswith(self._bug.rejected_suffixes):
            call.fail(codes.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
        elif self._puts not in self._bug.ignored_puts:
            super()._apply(call, put)

    def _watch(self, call: ServiceCall, payload: bytes) -> None:
        if pb.WatchRequest.FromString(payload).HasField("create_request"):
            super()._watch(call, payload)

    def _range(self, call: ServiceCall, payload: bytes) -> None:
        self._lists += 1
        kvs = [self._kvs[key] for key in sorted(self._kvs)]
        if self._lists == self._bug.short_list:
            kvs.pop()
        header = pb.ResponseHeader(revision=self._revision)
        self._respond(pb.RangeResponse(header=header, kvs=kvs, count=len(kvs)), call, payload)

    def _publish(self, kv: Any) -> None:
        self._kvs[kv.key] = kv
        bug, revision = self._bug, kv.mod_revision
        header = pb.ResponseHeader(revision=revision)
        for position, (call, watch_id) in enumerate(self._watchers):
            is_victim = position == 0
            response = pb.WatchResponse(header=header, watch_id=watch_id, events=[{"kv": kv}])
            if is_victim and bug.starves:
                if self._puts < LAST_PUT:
                    continue
                response = pb.WatchResponse(
                    header=header, watch_id=watch_id, canceled=True, compact_revision=revision + 1
                )
            if is_victim and revision == bug.lost_revision:
                continue
            if is_victim and revision == bug.repeated_revision:
                call.send(response.SerializeToString())
            call.send(response.SerializeToString())


def run_once(plan: Plan, bug: Bug) -> Result:
    stub = FaultyStub(bug)
    return in_virtual_time(stub, stub.run(plan))


def sweep(plan: Plan, bug: Bug) -> Curve:
    stub = FaultyStub(bug)
    return in_virtual_time(stub, run_sweep(plan, Sweep(maximum=100, precision=0.5), run=stub.run))
