"""Disaster recovery with --force-new-cluster: makes one member the only member, with all its data.

Upstream: ForceNewCluster in server/etcdserver/bootstrap.go.
"""

from __future__ import annotations

import sys

from kvcluster.apply import Applier, Membership, MembershipChange, RaftAttributes, State, encode_change, ops
from kvcluster.apply.membership import apply_membership
from kvcluster.lease import Lessor
from kvcluster.member.config import MemberConfig
from kvcluster.member.proposals import ENTRY_HEADER_BYTES
from kvcluster.member.snapshot import load_state
from kvcluster.mvcc import Store
from kvcluster.raft import Entry, EntryType, LogStorage, chunks_of
from kvcluster.watch import WatchHub


def remove_other_members(config: MemberConfig, storage: LogStorage) -> Membership | None:
    """Adds an entry to the log that removes all members but `config.id`. Call it before the member is created.

    All entries of the log count as committed. etcd drops the entries after this member's commit index, but they may
    have been acknowledged to clients.

    Returns the membership after that entry, or None if the log is empty, so that nothing was changed.
    """
    if not storage.last_index():
        return None
    state = _replay(config, storage)
    membership = state.membership
    member = membership.members.get(config.id, RaftAttributes(config.record.peer_urls))
    removed = {id: None for id in (*membership.removed, *membership.members) if id != config.id}
    change = MembershipChange(membership.version, {config.id: member._replace(is_learner=False)}, removed)
    hard_state, _ = storage.initial_state()
    index = storage.last_index() + 1
    data = bytes([ops.MEMBERSHIP]).ljust(ENTRY_HEADER_BYTES, b"\0") + encode_change(change)
    storage.append([Entry(hard_state.term, index, EntryType.CONF_CHANGE, data)])
    storage.set_hard_state(hard_state._replace(commit=index))
    apply_membership(state, change)
    return membership


def _replay(config: MemberConfig, storage: LogStorage) -> State:
    """Replays the snapshot and the whole log, and returns the resulting state."""
    store = Store()
    state = State(store, Lessor(), WatchHub(store))
    snapshot = storage.snapshot()
    if snapshot.index:
        load_state(state, chunks_of(snapshot.data))
    elif not config.joins_cluster_id:
        state.membership.members = {record.id: RaftAttributes(record.peer_urls) for record in config.members}
    applier = Applier(state)
    index = snapshot.index + 1
    while entries := storage.entries(index, storage.last_index() + 1, sys.maxsize):
        for entry in entries:
            if entry.data:
                applier.apply(entry.data[0], entry.data[ENTRY_HEADER_BYTES:])
        store.finish_compaction()
        index += len(entries)
    return state
