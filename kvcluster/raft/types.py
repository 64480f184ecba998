"""The data types of Raft: entries, messages and states, as named tuples. Upstream: raftpb.

Members in the same process may share a message, and a network may send it twice: never modify a message.

Which message uses which field (to, sender and term are always filled; term is 0 in PROP, TRANSFER_LEADER):

    type               from → to               fields
    PROP               follower → leader       entries (their term and index are not yet known: 0)
    APP                leader → others         index, log_term of the entry before `entries`; entries; commit;
                                               context COMMIT_ONLY: respond only to reject it
    APP_RESP           others → leader         index: matches up to here; or reject: index rejected, reject_hint and
                                               log_term: the newest index that may match and the term it has there
    PRE_VOTE, VOTE     candidate → others      index, log_term of the last entry; context TRANSFER: the leader requested it
    *_VOTE_RESP        others → candidate      reject
    HEARTBEAT          leader → others         commit; context: the round of reads it confirms, or b""
    HEARTBEAT_RESP     others → leader         context as received; reject: the member has no room for what it was sent, and
                                               reject_hint is the size of the largest snapshot that it accepts
    SNAP               leader → others         snapshot
    READ_INDEX         follower → leader       context: identifies the batch of reads for the sender
    READ_INDEX_RESP    leader → follower       index: safe to read once applied; context
    TRANSFER_LEADER    follower → leader       index: id of the member to become leader
    TIMEOUT_NOW        leader → transferee     (campaign at once)

The codec uses the numbers: never change them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from typing import Final, NamedTuple, Protocol

NO_MEMBER: Final = 0
"""The ID that no member has. It stands for no known leader, or no vote."""

TRANSFER: Final = b"transfer"
"""Context of a VOTE that the leader requested (TIMEOUT_NOW): voters must not reject it for having a live leader."""

COMMIT_ONLY: Final = b"commit"
"""Context of an APP that only announces a new commit index. A member that accepts it need not respond."""


class EntryType(IntEnum):
    """The type of an entry: a command for the state machine, or a configuration change."""

    NORMAL = 0
    CONF_CHANGE = 1


class Entry(NamedTuple):
    """One log entry. A new leader appends one with empty `data`, to commit earlier entries."""

    term: int
    index: int  # type: ignore[assignment]  # the log index; shadows tuple.index
    type: int
    data: bytes


class MessageType(IntEnum):
    """The types of Raft messages, named as in etcd. The numbers are part of the wire format."""

    PROP = 1
    APP = 2
    APP_RESP = 3
    PRE_VOTE = 4
    PRE_VOTE_RESP = 5
    VOTE = 6
    VOTE_RESP = 7
    HEARTBEAT = 8
    HEARTBEAT_RESP = 9
    SNAP = 10
    READ_INDEX = 11
    READ_INDEX_RESP = 12
    TRANSFER_LEADER = 13
    TIMEOUT_NOW = 14


class Role(IntEnum):
    """The role of a member in its current term."""

    FOLLOWER = 0
    PRE_CANDIDATE = 1
    CANDIDATE = 2
    LEADER = 3


class ConfState(NamedTuple):
    """The members of the group, as sorted tuples of ids. Learners receive the log but do not vote."""

    voters: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()


class HardState(NamedTuple):
    """The term, vote and commit index, which must be persisted like the log.

    Losing the term or the vote could lead to two leaders in one term.
    """

    term: int = 0
    vote: int = NO_MEMBER
    commit: int = 0


class SnapshotSource(Protocol):
    """Snapshot data that is produced while it is read, for example from a file, so that it is never in memory as a whole."""

    @property
    def size_bytes(self) -> int:
        """The size of all chunks."""

    def chunks(self) -> Iterator[bytes]:
        """Yields the data from its start."""


SnapshotData = bytes | list[bytes] | SnapshotSource
"""Bytes, a list of chunks of them, or a source of chunks. Large data is never joined. Do not modify the list."""


def chunks_of(data: SnapshotData) -> Iterable[bytes]:
    """Returns the data of a snapshot as chunks, without copying it. Iterate over the result only once."""
    if isinstance(data, bytes):
        return [data]
    if isinstance(data, list):
        return data
    return data.chunks()


class Snapshot(NamedTuple):
    """The state machine at an index of the log. Raft does not interpret `data`. Index 0 means no snapshot."""

    index: int = 0  # type: ignore[assignment]
    term: int = 0
    conf_state: ConfState = ConfState()
    data: SnapshotData = b""

    @property
    def size_bytes(self) -> int:
        """Size of the data."""
        if isinstance(self.data, (bytes, list)):
            return sum(map(len, chunks_of(self.data)))
        return self.data.size_bytes


class ReadState(NamedTuple):
    """The result of a ReadIndex request (Raft thesis 6.4).

    Reads of batch `context` are linearizable once everything up to `index` is applied.
    """

    index: int  # type: ignore[assignment]  # the log index; shadows tuple.index
    context: bytes


class Message(NamedTuple):
    """One message between two members. The type determines which fields are used.

    The transport passes it unchanged to `RawNode.step` of member `to`. It may be lost or reordered, and all types
    except PROP may be duplicated.
    """

    type: MessageType
    to: int
    sender: int = NO_MEMBER
    term: int = 0
    log_term: int = 0
    index: int = 0  # type: ignore[assignment]
    entries: Sequence[Entry] = ()
    commit: int = 0
    reject: bool = False
    reject_hint: int = 0
    context: bytes = b""
    snapshot: Snapshot | None = None


new_tuple = tuple.__new__
"""A fast constructor that takes a named tuple's class and fields. Entry(...) runs Python code, and takes 3x as long."""


def build_entries(term: int, first_index: int, datas: Sequence[bytes], type: int = 0) -> list[Entry]:
    """Builds entries for `datas`, with consecutive indexes from `first_index`."""
    return [new_tuple(Entry, (term, index, type, data)) for index, data in enumerate(datas, first_index)]


def payload_size(entries: Sequence[Entry]) -> int:
    """Returns the size of the entries' data in bytes, without their headers."""
    return sum([len(entry[3]) for entry in entries])


def limit_size(entries: list[Entry], max_bytes: int) -> list[Entry]:
    """Returns the longest prefix with at most `max_bytes` of data, but at least one entry. It may be the same list."""
    if payload_size(entries) <= max_bytes:
        return entries
    size = 0
    for position, entry in enumerate(entries):
        size += len(entry[3])
        if size > max_bytes:
            return entries[: max(position, 1)]
    return entries
