"""Tells the keys that load tests have written from other keys. The name of a key proves nothing, so only its value counts.

Every value of a load test ends with MARK. The checks here keep a run from overwriting a key without that mark, and from
compacting a store that has one. cleanup.py deletes only keys with the mark.

A plain put has no condition, and a transaction in its place would be another measurement. So the keys of puts are checked
once, before the run. The writers that use conditions also recognize a key that another client writes during the run.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable

from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.key_names import KeyNames
from kvcluster.bench.plan import WATCH_WORKLOADS, Plan
from kvcluster.client import RangeResult, RemoteClient, connect
from kvcluster.errors import PermissionDeniedError
from kvcluster.support.errors import STORE_ERRORS

MARK = b"\xffkvbench"
"""The end of every value. No UTF-8 text has the first byte, and 8 bytes fit the default value of etcd's `benchmark`."""
NOT_OURS = "another client wrote the key; pass --yes to overwrite it"
"""The error of a conditional write that has found a value without the mark."""

FIRST_PAGE_KEYS = 16
PAGE_KEYS = 5000
PAGE_BYTES = 4 * 1024 * 1024
"""The size of the values is unknown, so the first page is small. Pages then grow until they reach one of the two limits.

Larger pages need fewer requests, but reading or deleting each stalls the server for longer.
"""


def is_marked(value: bytes) -> bool:
    """Returns whether a load test has written a value, in this run or an earlier one."""
    return value.endswith(MARK)


async def connect_client(plan: Plan) -> RemoteClient:
    return await connect(plan.endpoints, user=plan.user, password=plan.password, tls=plan.tls, timeout_s=plan.timeout_s)


async def read_pages(client: RemoteClient, start: bytes, end: bytes) -> AsyncIterator[RangeResult]:
    """Yields the keys from `start` up to `end` with their values. Each page is read at the newest revision."""
    limit = FIRST_PAGE_KEYS
    while True:
        page = await client.range(start, end, limit=limit)
        yield page
        if not page.more or not page.kvs:
            return
        start = page.kvs[-1].key + b"\0"
        largest_bytes = max(len(kv.key) + len(kv.value) for kv in page.kvs)
        limit = max(min(2 * limit, PAGE_KEYS, PAGE_BYTES // largest_bytes), 1)


async def check_overwrites(plan: Plan) -> None:
    """Raises LoadError if the run may overwrite a key that no load test has written, unless the plan has `yes`."""
    is_creating = plan.workload == "txn" and plan.mode == "create"  # it puts a key only if the key does not exist
    if plan.yes or is_creating or plan.workload == "lease" or plan.range_key:
        return
    first, last, is_written = _describe_written_keys(plan)
    try:
        key = await _find_unmarked_key(plan, first, last + b"\0", is_written)
    except PermissionDeniedError:
        raise LoadError(
            f'the user may not read the keys with the prefix "{plan.prefix}", so the run may overwrite keys that no '
            "load test wrote; pass --yes to allow that"
        ) from None
    if key is not None:
        raise LoadError(
            f"the run would overwrite the key {key!r}, which no load test wrote; "
            "choose another --prefix, or pass --yes to overwrite it"
        )


def _describe_written_keys(plan: Plan) -> tuple[bytes, bytes, Callable[[bytes], bool]]:
    """Returns the first and the last key that a run may write, and a test for the keys between them."""
    if plan.workload in WATCH_WORKLOADS:
        names = KeyNames(plan, plan.build_model())
        return *names.find_bounds(), lambda key: names.find_number(key) is not None
    key_count = plan.key_space_size
    prefix, digits = plan.prefix.encode(), plan.count_key_digits(key_count)
    suffixes = {b""}
    if plan.workload == "txn" and plan.mode == "cas":  # each caller has one key, which ends with its worker's number
        key_count = min(key_count, plan.clients)
        suffixes = {b"/%d" % index for index in range(plan.workers)}

    def is_written(key: bytes) -> bool:
        name = key.removeprefix(prefix)
        return len(name) >= digits and name[:digits].isdigit() and name[digits:] in suffixes

    return b"%s%0*d" % (prefix, digits, 0), b"%s%0*d%s" % (prefix, digits, key_count - 1, max(suffixes)), is_written


async def check_compaction(plan: Plan) -> None:
    """Raises LoadError if the store may have a key that no load test has written, unless the plan has `yes`."""
    if plan.yes:
        return
    try:
        key = await _find_unmarked_key(plan, b"\0", b"\0", lambda key: True)
    except PermissionDeniedError:
        reason = "the user may not read whether this store has others"
    else:
        if key is None:
            return
        reason = f"this store has others, such as {key!r}"
    raise LoadError(f"a compaction discards the history of all keys, and {reason}; pass --yes to compact it")


async def _find_unmarked_key(plan: Plan, start: bytes, end: bytes, is_affected: Callable[[bytes], bool]) -> str | None:
    """Returns the first affected key of a range whose value has no mark. Raises PermissionDeniedError and LoadError."""
    try:
        async with await connect_client(plan) as client:
            async for page in read_pages(client, start, end):
                for kv in page.kvs:
                    if not is_marked(kv.value) and is_affected(kv.key):
                        return kv.key.decode(errors="backslashreplace")
    except PermissionDeniedError:
        raise
    except STORE_ERRORS as error:
        raise LoadError(f"the keys of the store could not be listed: {error}") from error
    return None
