"""Snapshot and restore for an AsyncCluster, so that a test can roll back its state in milliseconds."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager

from kvcluster.client import KeyValue, prefix_end
from kvcluster.cluster.faults import HasLeader
from kvcluster.cluster.in_process.members import LocalMember, LocalMembers
from kvcluster.embedded import EmbeddedClient
from kvcluster.errors import CompactedError
from kvcluster.member import Keyspace, Member, read_keyspace, replace_keyspace
from kvcluster.mvcc import Fragmentation
from kvcluster.raft import HardState, LogStorage, MemoryStorage, Snapshot, chunks_of
from kvcluster.support.process.gc_tuning import GcTuner

MAX_FROZEN_BYTES = 64 << 20
"""Garbage that `restore` may leave behind. It spreads one full collection over up to 128 restores."""
MEMBER_BYTES = 512 << 10
"""The estimated size of a member without its data.

Each `restore` replaces the members, whose objects may be exempt from garbage collection (gc.freeze; see GcTuner). These
objects are collected when the replaced members add up to about MAX_FROZEN_BYTES.
"""


class SnapshotWithPeaks(Snapshot):
    """The replicated state, and what each member had besides it. A copy from `_replace` has only the replicated state."""

    peak_bytes: Mapping[int, int] | None = None
    """The peak of each member's store, by ID. A member that a client has added has no entry until it is started."""


def _restore_storage(storage: LogStorage, snapshot: Snapshot) -> LogStorage:
    """Returns the storage from which a stopped member starts with the state of a snapshot."""
    if isinstance(storage, MemoryStorage):
        return MemoryStorage.from_snapshot(snapshot)
    from kvcluster.wal import DiskStorage  # noqa: PLC0415 - a member in memory needs no WAL

    # The only member of envtest's store has a WAL, which cannot go back. So the snapshot gets the next position in it.
    assert isinstance(storage, DiskStorage)
    index, term = storage.last_index() + 1, storage.initial_state()[0].term
    storage.apply_snapshot(Snapshot(index, term, snapshot.conf_state, snapshot.data))
    storage.set_hard_state(HardState(term, 0, index))
    storage.sync()
    return storage


class Snapshots:
    """Saves and restores the state of a cluster.

    Args:
        clients: The embedded clients, whose watches fail on `restore`.
        gc_tuner: The GC tuner, or None if no objects are frozen.
        restoring: Encloses each restore, to end what belongs to the state before it.
    """

    def __init__(
        self,
        cluster: HasLeader[int],
        members: LocalMembers,
        clients: Collection[EmbeddedClient],
        gc_tuner: GcTuner | None,
        restoring: Callable[[], AbstractContextManager[None]],
    ) -> None:
        self._cluster = cluster
        self._members = members
        self._clients = clients
        self._gc_tuner = gc_tuner
        self._restoring = restoring
        self._lock = asyncio.Lock()
        self._frozen_bytes = 0
        self._baseline: Snapshot | None = None

    async def create(self) -> Snapshot:
        """Takes a snapshot of the whole state for `restore`: keys, history, revision, leases and users."""
        leader = self._members[await self._cluster.wait_leader()]
        source = self._members.find_unstalled() or leader  # a stalled leader lacks writes that others have acknowledged
        source.running.member.finish_applying()
        source.running.member.log.snapshot_now()
        self._members.keep_for_snapshot()
        snapshot = SnapshotWithPeaks(*source.storage.snapshot())
        snapshot.peak_bytes = {member.config.id: member.measure_peak_bytes() for member in self._members}
        return snapshot

    async def restore(self, snapshot: Snapshot) -> None:
        """Restores a snapshot on all members, starts stopped members, ends all faults, and clears the request log.

        See `Cluster.restore`.
        """
        self._members.check_loop()
        ids = {*snapshot.conf_state.voters, *snapshot.conf_state.learners}
        peak_bytes = dict.fromkeys(ids, 0)
        if isinstance(snapshot, SnapshotWithPeaks) and snapshot.peak_bytes is not None:
            peak_bytes = {id: size_bytes for id, size_bytes in snapshot.peak_bytes.items() if id in ids}
        members = self._members.find_by_ids(peak_bytes.keys())
        async with self._lock:
            with self._restoring():
                await self._restore(snapshot, members, peak_bytes)

    async def _restore(self, snapshot: Snapshot, members: list[LocalMember], peak_bytes: Mapping[int, int]) -> None:
        for member in self._members.all:
            if member.driver is not None:
                await self._members.stop(member)
        self._members.network.links.heal()
        for client in list(self._clients):
            client.fail_watches(CompactedError())
        self._members.replace_all(members)
        for member in self._members:
            member.storage = _restore_storage(member.storage, snapshot)
            member.fragmentation = Fragmentation(peak_bytes[member.config.id])
            self._members.start(member)
        self._frozen_bytes += len(self._members) * (MEMBER_BYTES + snapshot.size_bytes)
        if self._gc_tuner is not None and self._frozen_bytes > MAX_FROZEN_BYTES:
            self._frozen_bytes = 0
            self._gc_tuner.collect_frozen()
        next(iter(self._members)).running.member.campaign()
        await self._cluster.wait_leader()
        for member in self._members:
            await member.reopen_ports()

    async def load(self, backup: bytes) -> None:
        """Restores a backup in etcd's format on all members. Read the file with kvcluster.server.extract_database.

        Raises CorruptSnapshotError, without changing anything.
        """
        leader = self._members[await self._cluster.wait_leader()].running.member
        from kvcluster.member.restore import convert_backup  # noqa: PLC0415 - most clusters need no bbolt

        data = list(convert_backup(backup, tuple(leader.members())).chunks())  # several members read it at once
        await self.restore((await self.create())._replace(data=data))

    async def read_keyspace(self) -> Keyspace:
        """Returns the live keys and the leases for `restore_keyspace`. It copies no value, and needs no quorum."""
        return read_keyspace(self._find_newest())

    def peek_prefix(self, prefix: bytes) -> list[KeyValue]:
        """Returns the live keys with a prefix, for an error message. It does not wait, and needs no quorum."""
        kvs = self._find_newest().store.range(prefix, prefix_end(prefix)).kvs
        return [KeyValue(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease) for kv in kvs]

    def _find_newest(self) -> Member:
        members = [member.newest for member in self._members.all if member.newest is not None]
        return max(members, key=lambda member: member.store.revision)

    async def restore_keyspace(self, keyspace: Keyspace) -> None:
        """Restores the baseline with these keys, as `restore` does, but so that no revision goes back."""
        assert self._baseline is not None, "the cluster is not started"
        data = replace_keyspace(chunks_of(self._baseline.data), keyspace, await self.read_keyspace())
        await self.restore(self._baseline._replace(data=data))

    async def reset(self) -> None:
        """Restores the baseline, which by default is the empty store after the start."""
        assert self._baseline is not None, "the cluster is not started"
        await self.restore(self._baseline)

    async def set_baseline(self) -> None:
        """Makes the current state the one that `reset` restores."""
        self._baseline = await self.create()
