"""Each workload sends the requests that its settings describe. A proxy in front of the server records them."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, get_args

import pytest
from google.protobuf.message import Message

from kvcluster import AsyncCluster, pb
from kvcluster.bench import Plan, run_plan
from kvcluster.bench.ownership import MARK
from kvcluster.bench.plan import WorkloadName
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.client.proxy import Proxy

PLAN = Plan(
    workload="put", prefix="k", key_size=2, val_size=0, key_space_size=1, total=100, put_total=5, warm_up_s=0,
    timeout_s=WAIT_S,
)  # fmt: skip
PUT = pb.PutRequest(key=b"k0", value=MARK)
CAS = pb.TxnRequest(
    compare=[pb.Compare(key=b"k0/0", target=pb.Compare.MOD, mod_revision=100)],
    success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k0/0", value=MARK))],
    failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"k0/0"))],
)
WATCH = pb.WatchCreateRequest(key=b"k", range_end=b"l", start_revision=2, prev_kv=True, progress_notify=True)

CASES: dict[str, tuple[dict[str, Any], list[tuple[Message, Any]]]] = {
    "put": ({}, [(PUT, 100)]),
    "range": (
        {"key_space_size": 3, "range_keys": 3, "range_limit": 2, "consistency": "s"},
        [(pb.RangeRequest(key=b"k0", range_end=b"k2\0", limit=2, serializable=True), 100)],
    ),
    "txn": ({"mode": "cas"}, [(CAS, 1)]),
    "txn put": (
        {"mode": "put", "txn_ops": 2, "key_space_size": 2},
        [(pb.TxnRequest(success=[{"request_put": {"key": key, "value": MARK}} for key in (b"k0", b"k1")]), 100)],
    ),
    "range KEY": (
        {"range_key": "a", "range_end": "b", "count_only": True},
        [(pb.RangeRequest(key=b"a", range_end=b"b", count_only=True), 100), (PUT, 0)],
    ),
    "mixed": (
        {"read_ratio": 0.8, "consistency": "s"},
        [(pb.RangeRequest(key=b"k0", serializable=True), pytest.approx(80, abs=10)), (PUT, pytest.approx(20, abs=10))],
    ),
    "watch": (
        {"streams": 3, "watch_per_stream": 2, "prev_kv": True, "progress_notify": True},
        [(pb.WatchRequest(create_request=WATCH), 6)],
    ),
    "lease": ({"leases": 7}, [(pb.LeaseGrantRequest(TTL=600), 7)]),
}
"""For each workload: its settings, and requests with the number of times that the server must get them."""
TESTED_ELSEWHERE = ("watch-latency", "kube-watch")
"""These have their own tests, in test_watch_runs_integration.py and tests/apiserver/load."""


def count(request: Message, sent: bytes) -> int:
    payload = request.SerializeToString()
    return sent.count(len(payload).to_bytes(5) + payload)  # gRPC's prefix: not compressed, and the length


@pytest.mark.parametrize("case", sorted({*get_args(WorkloadName), *CASES}.difference(TESTED_ELSEWHERE)))
async def test_the_server_gets_the_requests_of_the_workload(case: str):
    settings, requests = CASES[case]
    async with AsyncCluster(members=1) as cluster:
        proxy = Proxy(await cluster.listen())
        await proxy.start()
        try:
            await run_plan(replace(PLAN, workload=case.split()[0], endpoints=[proxy.url], **settings))
        finally:
            await proxy.stop()
    assert [count(request, proxy.forwarded) for request, _ in requests] == [times for _, times in requests]
