"""The interface of all clients of the store: protocols and records.

`KV`, `Watch` and `Lease` are protocols with two implementations: `client.remote` speaks gRPC to any etcd v3 endpoint,
`kvcluster.embedded` calls a member in the same process. They behave alike: the same tests run on both. The API server
(apiserver/server/storage) uses only this module.

Keys and values are bytes. `range_end` is etcd's: empty for one key, b"\\x00" for every key from `key` on, otherwise the range is
[key, range_end). Revision 0 means the newest. Every method raises errors of kvcluster.errors with etcd's texts; the remote client
also raises TimeoutError, and ConnectionLostError (an OSError) if no endpoint answers.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple, Protocol, Self, TypedDict, Unpack


class KeyValue(NamedTuple):
    """One version of a key."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int = 0


class Event(NamedTuple):
    """A change: a put (kv is the new version) or a delete (kv carries only key and mod_revision)."""

    is_delete: bool
    kv: KeyValue
    prev_kv: KeyValue | None = None


class RangeOptions(TypedDict, total=False):
    """Options of `KV.range` and `RangeOp`, with the names and defaults of etcd's RangeRequest (proto/rpc.proto)."""

    # This is their only declaration: a line here adds an option to all clients.

    revision: int
    """Read the state at this revision. 0: the newest."""
    limit: int
    """Return at most this number of pairs. 0: all."""
    keys_only: bool
    """Return empty values."""
    count_only: bool
    """Return only the number of keys."""
    serializable: bool
    """Read what one member has, which may be old, instead of asking the leader."""
    sort_order: Literal["NONE", "ASCEND", "DESCEND"]
    sort_target: Literal["KEY", "VERSION", "CREATE", "MOD", "VALUE"]
    """What to sort by. The default is the order of the keys."""
    min_mod_revision: int
    max_mod_revision: int
    min_create_revision: int
    max_create_revision: int
    """Return only pairs that were changed or created within these revisions. 0: no limit. `count` ignores them."""


class GetResult(NamedTuple):
    """kv is None if the key does not exist; revision is the store's at the time of the read."""

    kv: KeyValue | None
    revision: int


class RangeResult(NamedTuple):
    """kvs in key order; count ignores the limit; more: the limit left out some pairs."""

    kvs: list[KeyValue]
    count: int  # type: ignore[assignment]  # hides tuple.count, which nobody wants here
    more: bool
    revision: int


class PutResult(NamedTuple):
    """revision: of this write. prev_kv: what was there before, if the call asked for it."""

    revision: int
    prev_kv: KeyValue | None = None


class DeleteResult(NamedTuple):
    """deleted: the number of keys. prev_kvs: what was there before, if the call asked for it."""

    deleted: int
    revision: int
    prev_kvs: list[KeyValue]


class PutIfResult(NamedTuple):
    """Result of put_if and delete_if. succeeded False: the key had another mod_revision, and kv is the current pair (or None)."""

    succeeded: bool
    revision: int
    kv: KeyValue | None = None


class Compare(NamedTuple):
    """A condition of a transaction.

    target: what is compared; "create" and "mod" are revisions. result: the operator.
    operand: int, or bytes for target "value".
    """

    key: bytes
    target: Literal["version", "create", "mod", "value", "lease"]
    result: Literal["==", "!=", ">", "<"]
    operand: int | bytes
    range_end: bytes = b""


class PutOp(NamedTuple):
    """A write in a transaction. Takes the arguments of `KV.put`."""

    key: bytes
    value: bytes
    lease: int = 0
    prev_kv: bool = False


class DeleteOp(NamedTuple):
    """A deletion in a transaction. Takes the arguments of `KV.delete`."""

    key: bytes
    range_end: bytes = b""
    prev_kv: bool = False


@dataclass(init=False, slots=True)
class RangeOp:
    """A range read. Takes the same arguments as `KV.range`."""

    key: bytes
    range_end: bytes
    options: RangeOptions

    def __init__(self, key: bytes, range_end: bytes = b"", **options: Unpack[RangeOptions]) -> None:
        self.key = key
        self.range_end = range_end
        self.options = options


class TxnOp(NamedTuple):
    """A nested transaction."""

    compare: Sequence[Compare] = ()
    success: Sequence[Op] = ()
    failure: Sequence[Op] = ()


Op = PutOp | DeleteOp | RangeOp | TxnOp


class TxnResult(NamedTuple):
    """results: one per operation of the branch that ran, each of the type that the method of that name returns."""

    succeeded: bool
    revision: int
    results: list[PutResult | DeleteResult | RangeResult | TxnResult]


class WatchBatch(NamedTuple):
    """Events of one or more whole revisions, in order. No events: a progress notification.

    Every event with a revision <= `revision` has been delivered once a progress batch carries it.
    """

    events: list[Event]
    revision: int


class _LeaseFields(NamedTuple):
    id: int
    ttl_s: int
    granted_ttl_s: int
    keys: list[bytes]


class LeaseInfo(_LeaseFields):
    """ttl_s is -1 for a lease that does not exist (as in etcd's LeaseTimeToLive). Each result has its own list of keys."""

    __slots__ = ()

    def __new__(cls, id: int, ttl_s: int, granted_ttl_s: int = 0, keys: Iterable[bytes] = ()) -> LeaseInfo:
        return super().__new__(cls, id, ttl_s, granted_ttl_s, list(keys))


class MemberInfo(NamedTuple):
    """A member of the cluster. A learner has no vote. peer_urls: for other members. client_urls: for clients."""

    id: int
    name: str
    peer_urls: list[str]
    client_urls: list[str]
    is_learner: bool = False


class Status(NamedTuple):
    """Status of one member. leader is 0 if it knows none."""

    cluster_id: int
    member_id: int
    revision: int
    raft_term: int
    version: str
    db_size_bytes: int
    leader: int
    raft_index: int
    raft_applied_index: int
    is_learner: bool
    errors: list[str]


class Watcher(Protocol):
    """An open watch: `async for batch in watcher`. Resumes after a lost connection, without missing or repeating events.

    Iteration raises CompactedError if the next revision it needs has been compacted. It ends after close().
    `async with await client.watch(…) as watcher` closes it at the end of the block.
    """

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> AsyncIterator[WatchBatch]: ...

    async def __anext__(self) -> WatchBatch: ...

    async def request_progress(self) -> None:
        """Asks for a progress notification, which comes when the watch has caught up (etcd: WatchProgressRequest)."""

    async def close(self) -> None:
        """Ends the watch."""


class KV(Protocol):
    """Reads and writes keys."""

    async def get(self, key: bytes, *, revision: int = 0, serializable: bool = False) -> GetResult:
        """Reads one key. serializable: reads what one member has, which may be old, instead of asking the leader."""

    async def range(self, key: bytes, range_end: bytes = b"", **options: Unpack[RangeOptions]) -> RangeResult:
        """Reads the keys of a range, in their order."""

    async def put(self, key: bytes, value: bytes, *, lease: int = 0, prev_kv: bool = False) -> PutResult:
        """Writes a key. Raises LeaseNotFoundError if the lease has ended."""

    async def delete(self, key: bytes, range_end: bytes = b"", *, prev_kv: bool = False) -> DeleteResult:
        """Deletes the keys of a range. The result has their number."""

    async def txn(
        self, compare: Sequence[Compare] = (), success: Sequence[Op] = (), failure: Sequence[Op] = ()
    ) -> TxnResult:
        """Does several operations at once: those of `success` if all conditions in `compare` hold, else those of `failure`."""

    async def put_if(self, key: bytes, value: bytes, *, mod_revision: int, lease: int = 0) -> PutIfResult:
        """Puts if the key's mod_revision is still `mod_revision`; 0: if the key does not exist."""

    async def delete_if(self, key: bytes, *, mod_revision: int) -> PutIfResult:
        """Deletes if the key's mod_revision is still `mod_revision`."""

    async def compact(self, revision: int, *, physical: bool = False) -> None:
        """Deletes the versions before a revision that were replaced since. physical: returns when their space is free.

        Raises CompactedError if that was done already, and FutureRevisionError.
        """


class Watch(Protocol):
    """Reports changes."""

    async def watch(
        self,
        key: bytes,
        range_end: bytes = b"",
        *,
        start_revision: int = 0,
        prev_kv: bool = False,
        progress_notify: bool = False,
    ) -> Watcher:
        """Opens a watch; returns once the server has confirmed it, so nothing after this call is missed.

        start_revision: the first change that is reported; 0: the next one. progress_notify: the watch also reports from time to
        time how far it is.
        """


class Lease(Protocol):
    """Leases: their keys are deleted when they end."""

    async def grant(self, ttl_s: int, *, id: int = 0) -> LeaseInfo:
        """Creates a lease that ends after ttl_s seconds, unless it is renewed. id: 0: the server chooses it."""

    async def revoke(self, id: int) -> None:
        """Ends a lease. Raises LeaseNotFoundError if it has ended."""

    async def keep_alive_once(self, id: int) -> LeaseInfo:
        """Renews the lease for its full TTL. Raises LeaseNotFoundError if it has ended."""

    async def time_to_live(self, id: int, *, keys: bool = False) -> LeaseInfo:
        """The seconds that a lease has left. keys: the result also has the keys of the lease."""

    async def leases(self) -> list[int]:
        """The ids of all leases."""


class Client(KV, Watch, Lease, Protocol):
    """A client of an etcd. Every method raises errors of kvcluster.errors, with etcd's texts.

    Arguments of several methods:

    key        bytes
    range_end  the end of a range, which does not belong to it; b"": only the key; b"\\0": all keys from `key` on. See prefix_end
    value      bytes
    revision   the state at this revision; 0: the newest
    lease      id of the lease that the key belongs to; 0: none
    prev_kv    the result also has what was there before
    id         of a lease
    """

    async def status(self) -> Status:
        """The status of one member."""

    async def members(self) -> list[MemberInfo]:
        """All members of the cluster."""

    async def close(self) -> None:
        """Ends watches and connections."""


def prefix_end(prefix: bytes) -> bytes:
    """The range_end for all keys with a prefix; b"\\x00" (every key from `prefix` on) if no key can follow them."""
    for index in range(len(prefix) - 1, -1, -1):
        if prefix[index] < 0xFF:
            return prefix[:index] + bytes([prefix[index] + 1])
    return b"\x00"
