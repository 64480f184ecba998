"""The `txn` workload: `create` puts keys that do not exist yet; `cas` does a compare-and-swap on each caller's key.

`put` writes the next txn_ops keys of the key space without a comparison, as etcd's `benchmark txn-put`.

Upstream: etcd's tools/benchmark/cmd/txn_put.go.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import count

from kvcluster import pb
from kvcluster.bench.ownership import NOT_OURS, is_marked
from kvcluster.bench.workload import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.unary import TXN, Template, Unary, draw_keys, make_key, make_value

CREATE_REVISION, MOD_REVISION = pb.Compare.CREATE, pb.Compare.MOD
SUCCEEDED = b"\x10\x01"
"""The encoding of TxnResponse.succeeded = true, which follows the header."""


def make(context: WorkerContext) -> BenchWorkload:
    return {"create": _make_create, "cas": _make_cas, "put": _make_put}[context.plan.mode](context)


def build_put_if(key: bytes, value: bytes, target: int, revision: int) -> bytes:
    compare = pb.Compare(key=key, target=target)
    if target == MOD_REVISION:
        compare.mod_revision = revision
    else:
        compare.create_revision = revision
    put = pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))
    # A failed compare-and-swap reads the key, to learn its revision and who has written it.
    failure = [pb.RequestOp(request_range=pb.RangeRequest(key=key))] if target == MOD_REVISION else []
    return pb.TxnRequest(compare=[compare], success=[put], failure=failure).SerializeToString()


def has_succeeded(payload: bytes) -> bool:
    """Reads TxnResponse.succeeded from the raw bytes, because parsing would take longer than sending the next request."""
    at = payload[1] + 2
    return payload[at : at + 2] == SUCCEEDED


def _make_create(context: WorkerContext) -> BenchWorkload:
    """Builds the `create` workload. Its keys contain the worker's number and start time, so each run creates new ones."""
    plan = context.plan
    run = context.now_ns() % 10**9
    value = make_value(plan)
    numbers = count()

    def key() -> bytes:
        return b"%snew/%09d/%03d/%012d" % (plan.prefix.encode(), run, context.index, next(numbers))

    template = Template(lambda key: build_put_if(key, value, CREATE_REVISION, 0), len(key()))
    return Unary(context, "txns", lambda caller: (TXN, template.fill(key())), check=_check_created)


def _check_created(caller: int, payload: bytes) -> str | None:
    return None if has_succeeded(payload) else "the key already exists"


def _make_put(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    value = make_value(plan)
    keys = draw_keys(replace(plan, sequential_keys=True), context.index)  # a transaction may put a key only once

    def build(key: bytes) -> bytes:
        return pb.TxnRequest(
            success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))]
        ).SerializeToString()

    template = Template(build, len(make_key(plan, 0)))
    # The concatenation of serialized messages has the operations of all.
    return Unary(
        context, "txns", lambda caller: (TXN, b"".join([template.fill(next(keys)) for _ in range(plan.txn_ops)]))
    )


def _make_cas(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    value = make_value(plan)
    revisions: dict[int, int] = {}

    def source(caller: int) -> tuple[str, bytes]:
        key = b"%s/%d" % (make_key(plan, caller % plan.key_space_size), context.index)
        revision = revisions.get(caller)
        if revision is None:  # the caller's first put replaces the value of an earlier run
            put = pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))
            return TXN, pb.TxnRequest(success=[put]).SerializeToString()
        return TXN, build_put_if(key, value, MOD_REVISION, revision)

    def check(caller: int, payload: bytes) -> str | None:
        response = pb.TxnResponse.FromString(payload)
        if response.succeeded:
            revisions[caller] = response.header.revision
            return None
        kvs = [kv for operation in response.responses for kv in operation.response_range.kvs]
        if kvs and not is_marked(kvs[0].value) and not plan.yes:
            return NOT_OURS  # the caller keeps its old revision, so its further transactions fail too
        revisions[caller] = kvs[0].mod_revision if kvs else 0
        return "another client wrote the key"

    return Unary(context, "txns", source, check=check)
