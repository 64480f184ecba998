"""Deletes the keys that load tests have written, for `--delete`."""

from __future__ import annotations

import re
from itertools import groupby

from kvcluster.bench.connections import LoadError
from kvcluster.bench.plan import Plan
from kvcluster.client import connect, prefix_end
from kvcluster.errors import KvClusterError

PAGE_KEYS = 5000
"""The maximum number of keys that one request lists or deletes.

Larger pages need fewer requests, but each deletion stalls the server for longer.
"""


async def delete_keys(plan: Plan) -> int:
    """Deletes the keys that load tests with this plan's prefix and key size write. Other keys with the prefix are kept.

    Args:
        plan: The settings of the load test.

    Returns:
        The number of deleted keys.

    Raises:
        LoadError: The server is unreachable, or rejects a request.
    """
    if plan.workload in ("lease", "kube-watch"):  # they always delete what they have created
        return 0
    is_test_key = _compile_key_pattern(plan).fullmatch
    start, end = plan.prefix.encode(), prefix_end(plan.prefix.encode())
    deleted = 0
    try:
        async with await connect(
            plan.endpoints, user=plan.user, password=plan.password, tls=plan.tls, timeout_s=plan.timeout_s
        ) as client:
            while page := (await client.range(start, end, limit=PAGE_KEYS, keys_only=True)).kvs:
                for is_match, adjacent in groupby((kv.key for kv in page), lambda key: bool(is_test_key(key))):
                    if is_match:
                        keys = list(adjacent)
                        deleted += (await client.delete(keys[0], keys[-1] + b"\0")).deleted
                start = page[-1].key + b"\0"
    except (KvClusterError, OSError) as error:
        raise LoadError(f'the keys with the prefix "{plan.prefix}" were not all deleted: {error}') from error
    return deleted


def _compile_key_pattern(plan: Plan) -> re.Pattern[bytes]:
    """Matches the zero-padded numbers of all workloads, and the two kinds of keys of workloads/txn.py."""
    prefix = plan.prefix.encode()
    digits = max(plan.key_size - len(prefix), 1)
    return re.compile(re.escape(prefix) + rb"(\d{%d,}(/\d+)?|new/\d{9}/\d{3,}/\d{12})" % digits)
