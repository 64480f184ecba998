"""The duplicate-key check of transactions, compared with a reference implementation on random input."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from kvcluster import pb
from kvcluster.apply import plan_txn
from kvcluster.errors import DuplicateKeyError
from kvcluster.member import check_txn
from tests.helpers.call_counter import calls_of

MAX_OPS = 128

Branch = list[Any]
"""Operations: ("put", key), ("delete", key, range_end) or ("txn", success, failure)."""

KEYS = [b"a", b"b", b"bb", b"c", b"d"]
ENDS = [b"", b"", b"b", b"c", b"z", b"\0"]


def draw(random: Random, depth: int) -> Branch:
    """Returns a random branch with at most `depth` levels of nested transactions."""
    branch: Branch = []
    for _ in range(random.randint(0, 4)):
        kind = random.choice(["put", "delete", "txn"] if depth else ["put", "delete"])
        if kind == "put":
            branch.append((kind, random.choice(KEYS)))
        elif kind == "delete":
            branch.append((kind, random.choice(KEYS), random.choice(ENDS)))
        else:
            branch.append((kind, draw(random, depth - 1), draw(random, depth - 1)))
    return branch


def build(branch: Branch) -> list[pb.RequestOp]:
    ops = []
    for kind, *rest in branch:
        if kind == "put":
            ops.append(pb.RequestOp(request_put=pb.PutRequest(key=rest[0])))
        elif kind == "delete":
            ops.append(pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=rest[0], range_end=rest[1])))
        else:
            ops.append(pb.RequestOp(request_txn=pb.TxnRequest(success=build(rest[0]), failure=build(rest[1]))))
    return ops


def is_deleted(key: bytes, deleted: list[tuple[bytes, bytes]]) -> bool:
    return any(begin <= key < (end or begin + b"\0") for begin, end in deleted)


def check_slowly(branch: Branch) -> tuple[list[bytes], list[tuple[bytes, bytes]]]:
    """Returns (keys put, ranges deleted), or raises DuplicateKeyError.

    Checks in etcd's order: the branch's own deletes, nested transactions, its own puts.
    """
    put: list[bytes] = []
    deleted = [(op[1], op[2]) for op in branch if op[0] == "delete"]

    def add(more: list[bytes]) -> None:
        if any(key in put or is_deleted(key, deleted) for key in more):
            raise DuplicateKeyError
        put.extend(more)

    for op in branch:
        if op[0] == "txn":
            (success_puts, success_deletes), (failure_puts, failure_deletes) = check_slowly(op[1]), check_slowly(op[2])
            add(list(dict.fromkeys(success_puts + failure_puts)))
            deleted += success_deletes + failure_deletes
    for op in branch:
        if op[0] == "put":
            add([op[1]])
    return put, deleted


def is_rejected(check: Any, *arguments: Any) -> bool:
    try:
        check(*arguments)
    except DuplicateKeyError:
        return True
    return False


@pytest.mark.integration
def test_duplicate_keys_are_found_in_random_transactions() -> None:
    random = Random(1)
    rejected = 0
    for number in range(2000):
        success, failure = draw(random, number % 4), draw(random, number % 3)
        request = pb.TxnRequest(success=build(success), failure=build(failure))
        expected = is_rejected(check_slowly, success) or is_rejected(check_slowly, failure)
        assert is_rejected(check_txn, plan_txn(request), MAX_OPS) == expected, (success, failure)
        rejected += expected
    assert 500 < rejected < 1500, "nearly all random transactions are valid, or nearly all invalid"


def test_cost_of_the_check_grows_linearly() -> None:
    """With nested transactions, a request of the permitted size can put and delete tens of thousands of keys."""

    def nest(kind: str, width: int) -> Branch:
        """Builds `width` transactions with `width` operations each, all on different keys."""
        end = () if kind == "put" else (b"",)
        return [("txn", [(kind, b"%s%d" % (kind.encode(), at * width + n), *end) for n in range(width)], [])
                for at in range(width)]  # fmt: skip

    def calls_per_op(width: int) -> float:
        request = pb.TxnRequest(success=build([*nest("delete", width), *nest("put", width)]))
        return len(calls_of(lambda: check_txn(plan_txn(request), MAX_OPS), "kvcluster")) / (2 * width * width)

    assert calls_per_op(40) <= calls_per_op(10) < 8
