"""The `range` workload: reads one key, or a prefix with range_keys keys; linearizable or serializable.

It writes its keys first. With a range_key, it reads only that key or range, which need not exist, and writes nothing.

Upstream: etcd's tools/benchmark/cmd/range.go.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

from kvcluster import pb
from kvcluster.bench.channels.connections import RANGE
from kvcluster.bench.plan import Plan
from kvcluster.bench.workload import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.unary import Unary, draw_keys, make_key, put_template


def make(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    if plan.range_key:
        request = build_read(plan, os.fsencode(plan.range_key), os.fsencode(plan.range_end)).SerializeToString()
        return Unary(context, "ranges", lambda caller: (RANGE, request))
    requests = draw_keys(plan, context.index, build_range_request)
    check = None if plan.count_only else _check_found
    return Unary(context, "ranges", lambda caller: (RANGE, next(requests)), check=check, fill=fill_requests(plan))


def build_range_request(plan: Plan, number: int) -> bytes:
    """Builds the request that reads the key with this number, or `range_keys` keys from it on."""
    range_end = b""
    if plan.range_keys:
        number = min(number, max(plan.key_space_size - plan.range_keys, 0))
        range_end = make_key(plan, number + plan.range_keys - 1) + b"\x00"
    return build_read(plan, make_key(plan, number), range_end).SerializeToString()


def build_read(plan: Plan, key: bytes, range_end: bytes) -> pb.RangeRequest:
    return pb.RangeRequest(
        key=key,
        range_end=range_end,
        limit=plan.range_limit,
        serializable=plan.consistency == "s",
        count_only=plan.count_only,
        keys_only=plan.keys_only,
    )


def fill_requests(plan: Plan) -> Iterator[bytes]:
    """Returns one put request for each key."""
    template = put_template(plan)
    return (template.fill(make_key(plan, number)) for number in range(plan.key_space_size))


def _check_found(caller: int, payload: bytes) -> str | None:
    """Checks that the response has kvs (field 2, after the header). Parsing it would take longer than the read."""
    at = payload[1] + 2
    return None if payload[at : at + 1] == b"\x12" else "the response does not contain the key"
