"""Deletes the keys that load tests have written, for `--delete`. ownership.py says which keys these are."""

from __future__ import annotations

from itertools import groupby

from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.ownership import connect_client, is_marked, read_pages
from kvcluster.bench.plan import Plan
from kvcluster.client import Compare, DeleteOp, DeleteResult, RemoteClient, prefix_end
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.shell import format_command

MAX_ATTEMPTS = 5
"""How often the prefix is read and deleted. If another test keeps writing the same keys, no attempt can succeed."""


async def delete_keys(plan: Plan) -> int:
    """Deletes the keys with the plan's prefix whose values show that a load test has written them.

    Other keys are kept, even if another client writes them during the deletion.

    Args:
        plan: The settings of the load test.

    Returns:
        The number of deleted keys.

    Raises:
        LoadError: The server is unreachable or rejects a request, or another client keeps changing the keys.
    """
    if plan.workload in ("lease", "kube-watch"):  # they always delete what they have created
        return 0
    problem = f'the keys with the prefix "{plan.prefix}" were not all deleted'
    total = 0
    try:
        async with await connect_client(plan) as client:
            for _ in range(MAX_ATTEMPTS):
                deleted, is_complete = await _delete_unchanged_keys(client, plan.prefix.encode())
                total += deleted
                if is_complete:
                    return total
    except STORE_ERRORS as error:
        raise LoadError(f"{problem}: {error}") from error
    raise LoadError(f"{problem}: another client keeps writing among them")


async def _delete_unchanged_keys(client: RemoteClient, prefix: bytes) -> tuple[int, bool]:
    """Deletes each range of adjacent marked keys. Returns the number of deleted keys, and whether no range was left out."""
    deleted = 0
    is_complete = True
    async for page in read_pages(client, prefix, prefix_end(prefix)):
        for are_marked, adjacent in groupby(page.kvs, lambda kv: is_marked(kv.value)):
            if not are_marked:
                continue
            keys = [kv.key for kv in adjacent]
            start, end = keys[0], keys[-1] + b"\0"
            # Since the read, another client may have changed one of these keys, or created a key between them.
            is_unchanged = Compare(start, "mod", "<", page.revision + 1, range_end=end)
            result = await client.txn([is_unchanged], success=[DeleteOp(start, end)])
            if result.succeeded:
                (deletion,) = result.results
                assert isinstance(deletion, DeleteResult)
                deleted += deletion.deleted
            else:
                is_complete = False
    return deleted, is_complete


def describe_removal(plan: Plan) -> str | None:
    """Returns a sentence with the command that removes the keys of a load test, or None if the workload leaves none."""
    if plan.workload in ("lease", "kube-watch") or plan.range_key:
        return None
    # `etcdctl del` would delete by name. This is the shortest run, of the one workload that can overwrite nothing.
    command = ["kvcluster", "bench", "txn", f"--endpoints={','.join(plan.endpoints)}", f"--prefix={plan.prefix}"]
    command += ["--total=1", "--warm-up=0", "--delete"]
    tls_files = {"--cacert": plan.ca_file, "--cert": plan.cert_file, "--key": plan.key_file}
    command += [f"{flag}={path}" for flag, path in tls_files.items() if path]
    if plan.insecure_skip_verify:
        command.append("--insecure-skip-tls-verify")
    subject = "With the same --user, this command" if plan.user else "This command"  # credentials are never printed
    advice = f"{subject} deletes them, and no others: {format_command(*command)}"
    return f"The keys of the test are still in the store. {advice}"
