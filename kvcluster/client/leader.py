"""Keeps writes away from a leader that has failed.

For an election timeout after its leader has failed, a follower still forwards writes to it. Such a write times out, and
cannot be retried, because a frozen leader may pass it on much later. A linearizable read can be retried, and succeeds
only once a leader has a quorum. So a read that precedes the write waits out the election in its place.
"""

from __future__ import annotations

from contextlib import suppress

from kvcluster import pb
from kvcluster.client.interface import Client
from kvcluster.errors import PermissionDeniedError

PROBE_KEY = b"health"
"""The key that `etcdctl endpoint health` reads. It need not exist."""

_READS_THROUGH_LEADER = ("/LeaseKeepAlive", "/LeaseTimeToLive", "/Authenticate")


def needs_leader(path: str, payload: bytes, *, is_read: bool) -> bool:
    """Returns whether a member can serve the request only while it has a leader."""
    if path.endswith("/Range"):
        return not pb.RangeRequest.FromString(payload).serializable
    if path.endswith("/Txn"):
        txn = pb.TxnRequest.FromString(payload)
        return not all(op.request_range.serializable for op in (*txn.success, *txn.failure))
    return path.endswith(_READS_THROUGH_LEADER) if is_read else not path.endswith("/Defragment")


async def confirm_leader(client: Client) -> None:
    """Returns once the client's member has a leader with a quorum. Raises the errors of a read."""
    with suppress(PermissionDeniedError):  # a member checks the permission after the leader has responded
        await client.get(PROBE_KEY)
