"""The versions of one key, oldest first, and the functions that search and compact them.

Most keys have one version, for which a list would take as much memory as the record. So `Versions` is either the single KeyValue,
or a list of two or more. Compaction turns a list of one back into the KeyValue.

etcd keeps the revisions of a key in *generations* (etcd: mvcc/key_index.go): a generation begins with the put that creates the
key and ends with a tombstone. Here all generations are in one list, separated by the tombstones; a KeyValue has its
create_revision and version, so a generation needs no record of its own. An example:

    put a=1     revision 2        a@2 v1
    put a=2     revision 4      [ a@2 v1, a@4 v2 ]
    delete a    revision 6      [ a@2 v1, a@4 v2, †6 ]                       the first generation is over
    put a=3     revision 9      [ a@2 v1, a@4 v2, †6, a@9 v1 (create 9) ]    the second begins

    version_at(5)  -> a@4       the newest version whose mod_revision <= 5
    version_at(7)  -> None      that is the tombstone †6
    version_at(1)  -> None      nothing that old

    count_superseded(4) -> 1    compaction at 4 drops a@2; a@4 must stay, a read at 4 sees it
    count_superseded(6) -> 2    compaction at 6 drops both puts and keeps †6: a watch from 6 still sees the delete
    count_superseded(7) -> 3    compaction at 7 drops the tombstone too: the key begins at a@9

Invariants: a list is never empty. mod_revision never decreases; it repeats if one transaction changed the key several times, and
then the last one counts. The last element is the newest state, so reading the newest version needs no search.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from operator import attrgetter

from kvcluster.mvcc.records import KeyValue

Versions = KeyValue | list[KeyValue]

_mod_revision = attrgetter("mod_revision")


def newest_of(versions: Versions) -> KeyValue:
    """Returns the newest version, which may be a tombstone."""
    return versions[-1] if isinstance(versions, list) else versions


def as_list(versions: Versions) -> list[KeyValue]:
    """Returns all versions, oldest first. Read only: it may be the stored list."""
    return versions if isinstance(versions, list) else [versions]


def version_at(versions: Versions, revision: int) -> KeyValue | None:
    """Returns the live version that a read at `revision` returns; None if the key did not exist or was deleted."""
    newest = newest_of(versions)
    if newest.mod_revision > revision:
        if not isinstance(versions, list):
            return None
        position = bisect_right(versions, revision, key=_mod_revision)
        if not position:
            return None
        newest = versions[position - 1]
    return newest if newest.version else None


def version_before(versions: Versions, kv: KeyValue) -> KeyValue | None:
    """Returns the live version that `kv` replaced; None if it created the key. `kv` must be one of `versions`."""
    if not isinstance(versions, list):
        return None
    position = bisect_left(versions, kv.mod_revision, key=_mod_revision)
    while versions[position] is not kv:  # one transaction may have changed the key more than once
        position += 1
    before = versions[position - 1] if position else None
    return before if before is not None and before.version else None


def count_superseded(versions: Versions, revision: int) -> int:
    """Returns the number of versions at the front that no read or watch at `revision` or later can see.

    The newest version at or below `revision` is kept. A tombstone is dropped, unless it is exactly at `revision` (as in
    etcd 3.4.34 and 3.5.16).
    """
    count = 0
    for kv in as_list(versions):  # linear, not binary: the work is proportional to what is dropped
        if kv.mod_revision > revision:
            break
        count += 1
        newest = kv
    if count and (newest.version or newest.mod_revision == revision):
        count -= 1
    return count
