"""The reads that check a new connection, and the read-back of an acknowledged write. durability.py has the rules."""

from __future__ import annotations

from typing import NamedTuple

from kvcluster import pb
from kvcluster.bench.channels.connections import PUT, RANGE, BenchChannel, LoadError
from kvcluster.bench.durability import Fate, Write, judge_current_key, judge_history
from kvcluster.errors import CompactedError, FutureRevisionError, NotSupportedForLearnerError, PermissionDeniedError
from kvcluster.wire import Outcome, codes

OUTAGE_CODES = (codes.UNAVAILABLE, codes.DEADLINE_EXCEEDED, codes.CANCELLED, codes.INTERNAL)
"""A read that fails with one of these may succeed later, so the check must wait for that."""


class Verdict(NamedTuple):
    """The fate of a write, and for a write that is not known to be kept, what the read has shown."""

    fate: Fate
    reason: str = ""


def is_not_serving(outcome: Outcome) -> bool:
    """Returns whether a read has failed because its member cannot serve it yet: there is an outage, or it is a learner."""
    return outcome.code in OUTAGE_CODES or outcome.details == NotSupportedForLearnerError.message


async def read(channel: BenchChannel, request: pb.RangeRequest, timeout_s: float) -> Outcome:
    """Returns the response to a read, or its rejection. Raises LoadError if the member cannot serve the read yet."""
    outcome = await channel.call(RANGE, request.SerializeToString(), timeout_s)
    if is_not_serving(outcome):
        raise LoadError(f"{channel.channel.endpoint}: {outcome.details}")
    return outcome


async def read_back(channel: BenchChannel, write: Write, timeout_s: float, *, serializable: bool) -> Verdict:
    """Finds out whether the store still has a write. Raises LoadError if the member cannot serve the reads yet."""
    key = _find_key(write)
    subject = f"the write of the key {key.decode(errors='backslashreplace')!r} at revision {write.revision}"
    lost = Verdict(Fate.LOST, f"it acknowledged {subject}, and came back without it")

    request = pb.RangeRequest(key=key, revision=write.revision, serializable=serializable)
    outcome = await read(channel, request, timeout_s)
    if outcome.details == FutureRevisionError.message:
        return lost

    # A restore with --bump-revision marks all earlier revisions as compacted, but so does an ordinary compaction.
    is_compacted = outcome.details == CompactedError.message
    if is_compacted:
        outcome = await read(channel, pb.RangeRequest(key=key, serializable=serializable), timeout_s)

    if outcome.details == PermissionDeniedError.message:
        return Verdict(Fate.UNKNOWN, "the user may not read the keys; give it the permission to read them")
    if not outcome.ok:
        return Verdict(Fate.UNKNOWN, f"reading {subject} failed: {outcome.details} (code {outcome.code})")

    kvs = [kv for kv in pb.RangeResponse.FromString(outcome.payload).kvs if kv.key == key]
    mod_revision = kvs[0].mod_revision if kvs else 0
    judge = judge_current_key if is_compacted else judge_history
    fate = judge(write.revision, mod_revision)
    if fate is Fate.KEPT:
        return Verdict(fate)
    if fate is Fate.LOST:
        return lost
    state = "has a newer value" if kvs else "is gone"
    reason = (
        f"{subject} is compacted, and the key {state}; either a restore lost the write, "
        "or the key expired or was changed before a compaction"
    )
    return Verdict(fate, reason)


def _find_key(write: Write) -> bytes:
    """Returns a key that the write has put. Each transaction of a load test that puts a key begins with a put."""
    if write.path == PUT:
        return pb.PutRequest.FromString(write.request).key
    return pb.TxnRequest.FromString(write.request).success[0].request_put.key
