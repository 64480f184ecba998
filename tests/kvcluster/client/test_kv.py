"""Reads, writes, transactions and their errors, with every kind of client."""

from __future__ import annotations

import asyncio

import pytest

from kvcluster import errors
from kvcluster.client import Client, Compare, DeleteOp, DeleteResult, PutOp, RangeOp, RangeResult, prefix_end
from kvcluster.client.interface import PutResult, TxnOp, TxnResult

from .conftest import Key


async def test_get_returns_what_was_put(client: Client, key: Key):
    before = (await client.get(key("a"))).revision
    put = await client.put(key("a"), b"1")
    assert put.revision == before + 1 and put.prev_kv is None
    found = await client.get(key("a"))
    assert found.revision == put.revision
    assert found.kv == (key("a"), b"1", put.revision, put.revision, 1, 0)


async def test_get_of_a_missing_key_returns_none(client: Client, key: Key):
    assert (await client.get(key("nothing"))).kv is None


async def test_put_returns_the_previous_value_on_request(client: Client, key: Key):
    first = await client.put(key("a"), b"1", prev_kv=True)
    second = await client.put(key("a"), b"2", prev_kv=True)
    assert first.prev_kv is None
    assert second.prev_kv is not None and second.prev_kv.value == b"1"
    kv = (await client.get(key("a"), serializable=True)).kv
    assert kv is not None and (kv.version, kv.create_revision) == (2, first.revision)


async def test_range_is_sorted_by_key_and_can_be_limited(client: Client, key: Key):
    for name in "cab":
        await client.put(key(name), name.encode())
    everything = await client.range(key(""), prefix_end(key("")))
    assert [kv.value for kv in everything.kvs] == [b"a", b"b", b"c"]
    assert (everything.count, everything.more) == (3, False)
    limited = await client.range(key(""), prefix_end(key("")), limit=2)
    assert ([kv.value for kv in limited.kvs], limited.count, limited.more) == ([b"a", b"b"], 3, True)
    without_end = await client.range(key("a"), key("c"))
    assert [kv.value for kv in without_end.kvs] == [b"a", b"b"]


async def test_range_with_keys_only_or_count_only(client: Client, key: Key):
    await client.put(key("a"), b"1")
    await client.put(key("b"), b"2")
    keys = await client.range(key(""), prefix_end(key("")), keys_only=True)
    assert [(kv.key, kv.value) for kv in keys.kvs] == [(key("a"), b""), (key("b"), b"")]
    count = await client.range(key(""), prefix_end(key("")), count_only=True, serializable=True)
    assert (count.kvs, count.count, count.more) == ([], 2, False)


async def test_range_with_an_invalid_option(client: Client, key: Key):
    with pytest.raises(TypeError, match="did you mean 'keys_only'"):
        await client.range(key("a"), keysonly=True)


async def test_range_in_another_order(client: Client, key: Key):
    for name, value in [("a", b"2"), ("b", b"3"), ("c", b"1")]:
        await client.put(key(name), value)
    everything = key(""), prefix_end(key(""))
    last = await client.range(*everything, sort_order="DESCEND", limit=2)
    assert ([kv.value for kv in last.kvs], last.count, last.more) == ([b"1", b"3"], 3, True)
    by_value = await client.txn(success=[RangeOp(*everything, sort_target="VALUE", sort_order="ASCEND")])
    assert [kv.value for kv in by_value.results[0].kvs] == [b"1", b"2", b"3"]


async def test_range_of_revisions(client: Client, key: Key):
    revisions = [(await client.put(key(name), b"")).revision for name in "abca"]
    everything = key(""), prefix_end(key(""))
    recent = await client.range(*everything, min_mod_revision=revisions[2])
    assert [kv.key for kv in recent.kvs] == [key("a"), key("c")]
    old = await client.range(*everything, max_create_revision=revisions[1])
    assert ([kv.key for kv in old.kvs], old.count) == ([key("a"), key("b")], 3)


async def test_get_at_a_past_revision(client: Client, key: Key):
    first = await client.put(key("a"), b"1")
    await client.put(key("a"), b"2")
    await client.delete(key("a"))
    past = await client.get(key("a"), revision=first.revision)
    assert past.kv is not None and past.kv.value == b"1"
    assert past.revision == first.revision + 2, "the result does not have the current revision"


async def test_future_and_compacted_revisions_are_errors(client: Client, key: Key):
    first = await client.put(key("a"), b"1")
    last = await client.put(key("a"), b"2")
    with pytest.raises(errors.FutureRevisionError):
        await client.get(key("a"), revision=last.revision + 1000)
    await client.compact(last.revision, physical=True)
    with pytest.raises(errors.CompactedError):
        await client.range(key("a"), revision=first.revision)
    with pytest.raises(errors.CompactedError):
        await client.compact(first.revision)
    with pytest.raises(errors.FutureRevisionError):
        await client.compact(last.revision + 1000)
    kv = (await client.get(key("a"), revision=last.revision)).kv
    assert kv is not None and kv.value == b"2", "the revision of the compaction cannot be read"


async def test_delete_range(client: Client, key: Key):
    for name in "abc":
        await client.put(key(name), name.encode())
    first = await client.delete(key("a"), key("c"), prev_kv=True)
    assert first.deleted == 2 and [kv.value for kv in first.prev_kvs] == [b"a", b"b"]
    second = await client.delete(key("a"))
    assert second == DeleteResult(0, first.revision, []), "deleting a missing key created a revision"
    assert (await client.get(key("c"))).kv is not None


async def test_range_end_zero_means_all_following_keys(client: Client, key: Key):
    await client.put(key("z"), b"1")
    found = await client.range(key("z"), b"\x00")
    assert found.kvs[0].key == key("z")


async def test_keys_and_values_may_be_any_bytes(client: Client, key: Key):
    name, value = key("") + bytes(range(256)), bytes(range(256)) * 10
    await client.put(name, value)
    kv = (await client.get(name)).kv
    assert kv is not None and (kv.key, kv.value) == (name, value)
    await client.put(name, b"")
    kv = (await client.get(name)).kv
    assert kv is not None and kv.value == b""


async def test_range_may_exceed_the_size_limit_of_requests(client: Client, key: Key):
    value = b"x" * 1_400_000
    for name in "abc":
        await client.put(key(name), value)
    found = await client.range(key(""), prefix_end(key("")))
    assert [kv.value == value for kv in found.kvs] == [True] * 3


async def test_put_if_writes_only_at_the_expected_revision(client: Client, key: Key):
    created = await client.put_if(key("a"), b"1", mod_revision=0)
    assert created.succeeded and created.kv is None
    again = await client.put_if(key("a"), b"other", mod_revision=0)
    assert not again.succeeded and again.kv is not None and again.kv.value == b"1"
    updated = await client.put_if(key("a"), b"2", mod_revision=created.revision)
    assert updated.succeeded and updated.revision == created.revision + 1
    stale = await client.put_if(key("a"), b"3", mod_revision=created.revision)
    assert not stale.succeeded and stale.kv is not None and stale.kv.mod_revision == updated.revision
    missing = await client.put_if(key("b"), b"1", mod_revision=updated.revision)
    assert (missing.succeeded, missing.kv) == (False, None)


async def test_delete_if_deletes_only_at_the_expected_revision(client: Client, key: Key):
    put = await client.put(key("a"), b"1")
    stale = await client.delete_if(key("a"), mod_revision=put.revision - 1)
    assert not stale.succeeded and stale.kv is not None and stale.kv.value == b"1"
    done = await client.delete_if(key("a"), mod_revision=put.revision)
    assert done.succeeded and done.revision == put.revision + 1
    assert (await client.delete_if(key("a"), mod_revision=put.revision)).kv is None


@pytest.mark.parametrize(
    ("target", "operator", "operand", "is_true"),
    [
        ("version", "==", 2, True),
        ("version", ">", 2, False),
        ("create", "<", 1 << 60, True),
        ("mod", "!=", 0, True),
        ("mod", ">", 1 << 60, False),
        ("value", "==", b"2", True),
        ("value", "!=", b"2", False),
        ("value", "<", b"3", True),
        ("lease", "==", 0, True),
    ],
)
async def test_txn_compares(client: Client, key: Key, target: str, operator: str, operand: int | bytes, is_true: bool):
    await client.put(key("a"), b"1")
    await client.put(key("a"), b"2")
    result = await client.txn([Compare(key("a"), target, operator, operand)], [PutOp(key("yes"), b"")])
    assert result.succeeded is is_true
    assert ((await client.get(key("yes"))).kv is not None) is is_true


async def test_txn_results_are_in_the_order_of_the_operations(client: Client, key: Key):
    await client.put(key("old"), b"0")
    result = await client.txn(
        success=[
            PutOp(key("a"), b"1"),
            RangeOp(key("a")),
            DeleteOp(key("old"), prev_kv=True),
            PutOp(key("b"), b"2", prev_kv=True),
            TxnOp([Compare(key("old"), "version", ">", 0)], [RangeOp(key(""), prefix_end(key("")))], []),
        ]
    )
    assert result.succeeded
    put, read, delete, second, nested = result.results
    assert put == PutResult(result.revision) and second == PutResult(result.revision, None)
    assert isinstance(read, RangeResult) and read.kvs[0].value == b"1", "the range does not see the preceding put"
    assert isinstance(delete, DeleteResult) and delete.deleted == 1 and delete.prev_kvs[0].value == b"0"
    assert isinstance(nested, TxnResult) and nested.succeeded, (
        "the compare does not see the state before the transaction"
    )
    assert isinstance(nested.results[0], RangeResult) and nested.results[0].count == 2


async def test_txn_runs_the_failure_branch_if_a_compare_is_false(client: Client, key: Key):
    result = await client.txn(
        [Compare(key("a"), "create", ">", 0)], [PutOp(key("a"), b"then")], [PutOp(key("a"), b"else")]
    )
    assert not result.succeeded
    kv = (await client.get(key("a"))).kv
    assert kv is not None and kv.value == b"else"


async def test_read_only_txn_creates_no_revision(client: Client, key: Key):
    put = await client.put(key("a"), b"1")
    result = await client.txn(success=[RangeOp(key("a")), RangeOp(key("a"), count_only=True)])
    assert result.revision == put.revision
    first, second = result.results
    assert isinstance(first, RangeResult) and isinstance(second, RangeResult)
    assert (first.kvs[0].value, second.kvs, second.count) == (b"1", [], 1)


async def test_rejected_requests_raise_named_errors_and_change_nothing(client: Client, key: Key):
    before = (await client.get(key("a"))).revision
    with pytest.raises(errors.EmptyKeyError):
        await client.put(b"", b"1")
    with pytest.raises(errors.EmptyKeyError):
        await client.get(b"")
    with pytest.raises(errors.EmptyKeyError):
        await client.range(b"", b"\x00", serializable=True)
    with pytest.raises(errors.EmptyKeyError):
        await client.delete(b"")
    with pytest.raises(errors.EmptyKeyError):
        await client.put_if(b"", b"", mod_revision=0)
    with pytest.raises(errors.LeaseNotFoundError):
        await client.put(key("a"), b"1", lease=123_456_789)
    with pytest.raises(errors.TooManyOpsError):
        await client.txn(success=[PutOp(key(str(number)), b"") for number in range(129)])
    with pytest.raises(errors.DuplicateKeyError):
        await client.txn(success=[PutOp(key("a"), b""), PutOp(key("a"), b"")])
    with pytest.raises(errors.FutureRevisionError):
        await client.txn(success=[PutOp(key("a"), b""), RangeOp(key("a"), revision=before + 1000)])
    with pytest.raises(errors.RequestTooLargeError):
        await client.put(key("a"), b"x" * 1_800_000)
    with pytest.raises(errors.RequestTooLargeError):
        await client.put(key("a"), b"x" * 3_000_000)
    assert (await client.get(key("a"))).revision == before


async def test_invalid_compares_raise_value_error(client: Client, key: Key):
    with pytest.raises(ValueError, match="compare target 'color'"):
        await client.txn([Compare(key("a"), "color", "==", 1)])
    with pytest.raises(ValueError, match="compare result '~'"):
        await client.txn([Compare(key("a"), "mod", "~", 1)])
    with pytest.raises(ValueError, match="has the wrong type"):
        await client.txn([Compare(key("a"), "value", "==", 1)])


async def test_concurrent_puts_all_succeed(client: Client, key: Key):
    puts = await asyncio.gather(*(client.put(key(f"{number:03}"), b"%d" % number) for number in range(300)))
    assert len({put.revision for put in puts}) == 300
    found = await client.range(key(""), prefix_end(key("")))
    assert [int(kv.value) for kv in found.kvs] == list(range(300))


async def test_cancelled_calls_do_not_affect_others(client: Client, key: Key):
    calls = [asyncio.ensure_future(client.put(key(str(number)), b"")) for number in range(20)]
    await asyncio.sleep(0)
    for call in calls[::2]:
        call.cancel()
    await asyncio.gather(*calls, return_exceptions=True)
    assert all(not call.cancelled() for call in calls[1::2])
    await client.put(key("after"), b"1")
    assert (await client.get(key("after"))).kv is not None


async def test_status_and_members_describe_the_server(client: Client):
    status = await client.status()
    members = await client.members()
    assert [member.id for member in members] == [status.member_id]
    assert status.leader == status.member_id and status.raft_term > 0 and not status.errors
    assert status.raft_applied_index <= status.raft_index
    assert [int(part) >= 0 for part in status.version.split(".")] == [True] * 3
    assert members[0].name and members[0].peer_urls and not members[0].is_learner
