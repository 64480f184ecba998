"""Tells the keys that load tests have written from other keys, and deletes them for `--delete`."""

from __future__ import annotations

import re
import shlex
from itertools import groupby

from kvcluster.bench.connections import LoadError
from kvcluster.bench.plan import WATCH_WORKLOADS, Plan
from kvcluster.client import connect, prefix_end
from kvcluster.errors import KvClusterError, PermissionDeniedError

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


def describe_removal(plan: Plan) -> str | None:
    """Returns a sentence with the command that removes the keys of a load test, or None if the workload leaves none."""
    if plan.workload in ("lease", "kube-watch") or plan.range_key:
        return None
    if plan.workload == "txn" and plan.mode == "create":
        keys = ["--prefix", f"{plan.prefix}new/"]
    else:
        count = plan.build_model().data.keys if plan.workload in WATCH_WORKLOADS else plan.key_space_size
        digits = max(plan.key_size - len(plan.prefix.encode()), len(str(count - 1)))
        # The end of a range is exclusive, and the colon follows the digits in ASCII.
        keys = [f"{plan.prefix}{0:0{digits}}", f"{plan.prefix}{count - 1:0{digits}}:"]
    command = ["etcdctl", "--endpoints", ",".join(plan.endpoints), "del", *keys]
    return (
        "The keys of the test are still in the store. "
        f"This command deletes them, and any other key in their range: {shlex.join(command)}"
    )


async def find_other_key(plan: Plan) -> str | None:
    """Returns a clause that names a key of the store that no load test has written, or None if there is none.

    Raises:
        LoadError: The server is unreachable, or rejects a request.
    """
    is_test_key = _compile_key_pattern(plan).fullmatch
    start = b"\0"
    try:
        async with await connect(
            plan.endpoints, user=plan.user, password=plan.password, tls=plan.tls, timeout_s=plan.timeout_s
        ) as client:
            while page := (await client.range(start, b"\0", limit=PAGE_KEYS, keys_only=True)).kvs:
                for kv in page:
                    if not is_test_key(kv.key):
                        return f"this store has others, such as {kv.key.decode(errors='backslashreplace')!r}"
                start = page[-1].key + b"\0"
    except PermissionDeniedError:
        return "the user may not read whether this store has others"
    except (KvClusterError, OSError) as error:
        raise LoadError(f"the keys of the store could not be listed: {error}") from error
    return None


def _compile_key_pattern(plan: Plan) -> re.Pattern[bytes]:
    """Matches the zero-padded numbers of all workloads, and the two kinds of keys of workloads/txn.py."""
    prefix = plan.prefix.encode()
    digits = max(plan.key_size - len(prefix), 1)
    return re.compile(re.escape(prefix) + rb"(\d{%d,}(/\d+)?|new/\d{9}/\d{3,}/\d{12})" % digits)
