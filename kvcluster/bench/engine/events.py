"""Events and writes in a form that is independent of the protocol."""

from __future__ import annotations

# The verbs are integers, because the log of a writer is an array. An event never has the verb PUT.
PUT = 0
"""A write that creates or updates its key, whichever applies."""
CREATE = 1
UPDATE = 2
DELETE = 3
VERB_NAMES = ("put", "create", "update", "delete")

FOREIGN = 0
"""The stamp of a value that this run has not written, and of a deletion that carries no value."""
DAMAGED = -1
"""The stamp of a value that has the id of this run, but differs from what the run writes."""

Event = tuple[int, int | str, int, int, int, int, int, int]
"""(revision, key, verb, stamp, previous revision, previous stamp, origin, version).

It is a plain tuple, because one is made for each write. An item of a list has the same form, with the verb UPDATE.

The key is its number in the data set. A key outside the data set is its name, such as "bench/other". The previous revision
and stamp describe etcd's `prev_kv`, and are 0 without one.

The origin and the version are the *lineage*: what the server has added to the write. The origin stays the same for as long
as the key exists. In etcd they are `create_revision` and `version`; a deletion has those of its `prev_kv`, or 0. In
Kubernetes they are checksums of metadata such as the `uid` and the `generation`.
"""

Lineage = tuple[int, int]
"""(origin, version)"""
