"""The Raft consensus algorithm: takes messages and ticks, returns entries to persist and messages to send.

It has no clock, sockets, threads or dependencies, and can be used without the rest of this project. Rules are from "In
Search of an Understandable Consensus Algorithm" (Ongaro, Ousterhout 2014; "Raft" in comments) and Ongaro's thesis
("Raft thesis"), with the refinements of etcd's Raft library: PreVote, CheckQuorum, conflict hints, flow control by
progress states, and ReadIndex. Upstream: go.etcd.io/raft.

    storage = MemoryStorage(voters=[1])
    node = RawNode(Config(id=1, storage=storage, seed=7))
    node.campaign()
    node.propose([b"hello"])
    while node.has_ready():
        ready = node.ready()
        storage.append(ready.entries)              # rawnode.py lists what the caller must do
        node.advance(ready)

Reading order: types (records), rawnode (the interface), raft (the state), step (terms), then one role after the other:
follower, candidate, leader with replication and reads. quorum, inflights, progress, tracker, readonly, log, unstable
and storage each contain one independent concept.
"""

from kvcluster.raft.codec import (
    decode_message,
    decode_snapshot,
    decode_snapshot_header,
    encode_message,
    encode_message_chunks,
    encode_snapshot,
    encode_snapshot_header,
)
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
from kvcluster.raft.rawnode import ProgressStatus, RawNode, Ready, Status
from kvcluster.raft.sanity import check_message
from kvcluster.raft.storage import LogStorage, MemoryStorage
from kvcluster.raft.types import (
    COMMIT_ONLY,
    NO_MEMBER,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    ReadState,
    Role,
    Snapshot,
    SnapshotData,
    SnapshotSource,
    build_entries,
    chunks_of,
    limit_size,
    payload_size,
)

__all__ = [
    "NO_MEMBER",
    "ConfState",
    "Config",
    "Entry",
    "EntryType",
    "HardState",
    "LogCompacted",
    "LogLost",
    "LogStorage",
    "LogUnavailable",
    "MemoryStorage",
    "Message",
    "MessageType",
    "Prng",
    "ProgressState",
    "ProgressStatus",
    "ProposalDropped",
    "RawNode",
    "ReadState",
    "Ready",
    "Role",
    "Snapshot",
    "SnapshotSource",
    "SnapshotUnavailable",
    "Status",
    "StepRejected",
    "build_conf_state",
    "build_entries",
    "chunks_of",
    "decode_message",
    "encode_message",
    "limit_size",
]


def __dir__() -> list[str]:
    return __all__
