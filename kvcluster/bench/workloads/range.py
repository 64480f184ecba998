"""The `range` workload: reads one key, or a prefix with range_keys keys; linearizable or serializable.

Upstream: etcd's tools/benchmark/cmd/range.go.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvcluster import pb
from kvcluster.bench.plan import Plan
from kvcluster.bench.workloads import BenchWorkload, WorkerContext
from kvcluster.bench.workloads.unary import (
    RANGE,
    Unary,
    cycle_requests,
    key_numbers,
    make_key,
    prebuilt_request_count,
    put_template,
)


def make(context: WorkerContext) -> BenchWorkload:
    plan = context.plan
    ring = cycle_requests(RANGE, range_requests(plan, context.index))
    return Unary(context, "ranges", ring, check=_check_found, fill=fill_requests(plan))


def range_requests(plan: Plan, index: int) -> list[bytes]:
    serializable = plan.consistency == "s"
    requests = []
    for number in key_numbers(plan, index, prebuilt_request_count(plan)):
        range_end = b""
        if plan.range_keys:
            number = min(number, max(plan.key_space_size - plan.range_keys, 0))
            range_end = make_key(plan, number + plan.range_keys - 1) + b"\x00"
        requests.append(
            pb.RangeRequest(
                key=make_key(plan, number), range_end=range_end, limit=plan.range_limit, serializable=serializable
            ).SerializeToString()
        )
    return requests


def fill_requests(plan: Plan) -> Iterator[bytes]:
    """Returns one put request for each key."""
    template = put_template(plan)
    return (template.fill(make_key(plan, number)) for number in range(plan.key_space_size))


def _check_found(caller: int, payload: bytes) -> str | None:
    """Checks that the response has kvs (field 2, after the header). Parsing it would take longer than the read."""
    at = payload[1] + 2
    return None if payload[at : at + 1] == b"\x12" else "the response does not contain the key"
