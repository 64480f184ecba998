"""Plans the transaction that changes an object together with related keys, such as its quotas. It does no I/O.

**A transaction changes at most one key of each resource.** Otherwise two objects would share a resourceVersion, and a client
whose watch breaks between their events would never get the second one.

But a pod may count in two quotas, and a Service may have two IPAddresses. The transaction then checks both keys, changes the
first, and *defers* the second: it stores that change in a key below DEFERRED_PREFIX. Another transaction applies it.

    revision 7    the Service, 10.96.0.5, and /registry/deferred/registry/ipaddresses/fd00::5
    revision 8    fd00::5, and the deletion of the deferred key

A deferred change is as good as committed, because no other write of its key succeeds before it. The writer applies it before it
responds. If the writer cannot, the next writer of that key does so, or the repair loop (decision 0058).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from kvcluster.client import Compare, DeleteOp, PutOp, RangeOp, TxnOp

DEFERRED_PREFIX = b"/registry/deferred"
DEFERRABLE = (b"/registry/resourcequotas/", b"/registry/ipaddresses/")
"""The resources of which one write may change several objects. Each write of these checks for a deferred change."""
_DELETION = b"{}"
"""The value of a deferred key that stands for a deletion. Like the other values, it is a JSON object."""


class Replacement(NamedTuple):
    """A change of a key, on a condition.

    Attributes:
        key: The key to change.
        value: The new value, or None to delete the key.
        revision: The mod_revision that the key must still have, or 0 if it must not exist. Otherwise nothing is written.
    """

    key: bytes
    value: bytes | None
    revision: int


def plan_write(changes: Sequence[Replacement], lease: int) -> TxnOp:
    """Returns the transaction for these changes. The first one is that of the object itself, and gets the `lease`.

    Both branches end with reads of deferred keys, which the caller must apply: its own, or those that were in its way.
    """
    conditions: list[Compare] = []
    writes: list[PutOp | DeleteOp] = []
    reads: list[RangeOp] = []
    changed_resources: set[bytes] = set()
    for key, value, revision in changes:
        deferred_key = DEFERRED_PREFIX + key
        conditions.append(Compare(key, "mod", "==", revision))
        if key.startswith(DEFERRABLE):
            conditions.append(Compare(deferred_key, "mod", "==", 0))
            reads.append(RangeOp(deferred_key))

        resource = key.rpartition(b"/")[0]  # related objects are in one namespace
        if resource in changed_resources:
            assert key.startswith(DEFERRABLE), key
            writes.append(PutOp(deferred_key, _DELETION if value is None else value))
        elif value is None:
            writes.append(DeleteOp(key))
        else:
            writes.append(PutOp(key, value, 0 if writes else lease))
        changed_resources.add(resource)
    return TxnOp(conditions, [*writes, *reads], reads)


def plan_deferred(deferred_key: bytes, value: bytes, revision: int) -> TxnOp:
    """Returns the transaction that applies the change which was deferred at `revision`. It takes effect at most once."""
    key = deferred_key.removeprefix(DEFERRED_PREFIX)
    write = DeleteOp(key) if value == _DELETION else PutOp(key, value)
    # Another program, such as kube-apiserver on the same store, does not know of deferred keys. Its write stays.
    unless_newer = TxnOp([Compare(key, "mod", "<", revision)], [write])
    return TxnOp([Compare(deferred_key, "mod", "==", revision)], [unless_newer, DeleteOp(deferred_key)])
