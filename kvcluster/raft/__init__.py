"""The Raft consensus algorithm: takes messages and ticks, returns entries to persist and messages to send.

It has no clock, sockets, threads or dependencies, and can be used without the rest of this project. Rules are from "In Search of
an Understandable Consensus Algorithm" (Ongaro, Ousterhout 2014; "Raft" in comments) and Ongaro's thesis ("Raft thesis"), with
refinements of etcd's raft library: pre-vote, check quorum, conflict hints, flow control by progress states, reads confirmed by
rounds of heartbeats.

    storage = MemoryStorage(voters=[1])
    node = RawNode(Config(id=1, storage=storage, seed=7))
    node.campaign()
    node.propose([b"hello"])
    while node.has_ready():
        ready = node.ready()
        storage.append(ready.entries)              # rawnode.py tells what the caller must do
        node.advance(ready)

Where to read: types (records), rawnode (the interface), raft (the state), step (terms), then one role after the other: follower,
candidate, leader with replication and reads. quorum, inflights, progress, tracker, readonly, log, unstable and storage each
contain one independent concept.
"""

from kvcluster.raft.codec import decode_message, decode_snapshot, encode_message, encode_snapshot
from kvcluster.raft.confstate import build_conf_state
from kvcluster.raft.errors import (
    LogCompacted,
    LogLost,
    LogUnavailable,
    ProposalDropped,
    SnapshotUnavailable,
    StepRejected,
)
from kvcluster.raft.prng import Prng
from kvcluster.raft.progress import ProgressState
from kvcluster.raft.raft import Config
from kvcluster.raft.rawnode import RawNode, Ready
from kvcluster.raft.sanity import check_message
from kvcluster.raft.storage import LogStorage, MemoryStorage
from kvcluster.raft.types import (
    NO_MEMBER,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    Role,
    Snapshot,
    SnapshotData,
    build_entries,
    chunks_of,
    payload_size,
)
