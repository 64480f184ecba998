"""The embedded client: calls an in-process member without sockets, and mostly without protobuf.

Frequent calls (get, range, put, delete, put_if, delete_if, simple transactions that write, grant, watch) go straight to the
member. The rest go through the method table that also serves the sockets, so that the same code validates them.

`get`, `put` and `put_if` do without protobuf only for plain arguments: exactly bytes, bool, and int within 64 bits. Any
other argument takes the path of the remote client (UnaryCalls), where protobuf converts or rejects it.

For every call the client gets its member from `find`: a fixed one, or the current leader (kvcluster.cluster decides). `find`
returns a MemberHost: the member and the driver that runs it (server.Driver). During an election, a client that follows the
leader waits for the new one (client/leader.py). A client of a fixed member does not, so its write may be lost, as in etcd.

Watches receive their events from the member's watch hub. If a reader is slow, its bounded queue fills up, and the hub serves the
watcher from the history later. `move_watches` moves watchers to another member, from the next revision they need, so nothing is
lost or duplicated. Without another member they wait. When no member will ever return, the owner of the members calls
`on_stopped`, which ends everything that still waits.

If the member is the only voter and leads, reads need no barrier: everything acknowledged is applied there. Such reads never wait,
so one in YIELD_EVERY yields to the event loop; otherwise back-to-back reads would starve the loop.

A client works only in the event loop that runs the member; elsewhere its calls raise WrongLoopError.

If authentication is enabled, the client has the root user's permissions: its process has access to the member's memory anyway.

Upstream: server/etcdserver/api/v3client.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, Unpack

from kvcluster import pb
from kvcluster.auth import SYSTEM
from kvcluster.client import codec
from kvcluster.client.calls import UnaryCalls
from kvcluster.client.errors import ClientClosedError, error_of, is_retryable
from kvcluster.client.interface import (
    DeleteResult,
    Event,
    GetResult,
    KeyValue,
    LeaseInfo,
    PutIfResult,
    PutResult,
    RangeOptions,
    RangeResult,
    WatchBatch,
    Watcher,
    resolve_deleted_range,
    resolve_range,
)
from kvcluster.client.leader import needs_leader
from kvcluster.client.opening import opening
from kvcluster.client.queue import WatchQueue
from kvcluster.errors import (
    CallTimeoutError,
    CompactedError,
    EmptyKeyError,
    EtcdError,
    LeaderChangedError,
    LeaseNotFoundError,
    ProposalDroppedError,
    RequestTimeoutError,
    StoppedError,
    WrongLoopError,
)
from kvcluster.member import (
    MAX_TXN_OPS,
    Applied,
    LeaseResponse,
    Member,
    PutFields,
    check_range,
    check_txn,
    encode_put,
    encode_put_if,
    omits_leases,
    ops,
    parse_txn,
    plan_put_if,
    select_range,
)
from kvcluster.mvcc import DELETE
from kvcluster.mvcc import Event as StoredEvent
from kvcluster.mvcc import KeyValue as StoredKeyValue
from kvcluster.steps import Steps
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.encoding.packed import Packed
from kvcluster.support.timing import unpatched
from kvcluster.watch import Subscription, WatcherState

if TYPE_CHECKING:
    from kvcluster.rpc import RpcServices

YIELD_EVERY = 100
"""A lower value spends more iterations of the event loop on reads; a higher one keeps other tasks waiting longer."""
BACKOFF_S = 0.02
"""The backoff before retrying a request that failed because of a change of the leader.

It only prevents a busy loop, so it is far below an election timeout.
"""
PROGRESS_RETRY_S = 0.1
"""The retry interval of a progress notification, for a watcher that waits for a member or for its start revision.

It is that of the remote client (client/watch.py).
"""
PROGRESS_INTERVAL_S = 600.0
"""etcd's --watch-progress-notify-interval."""

_SUCCEEDED = b"\x10\x01"
"""The first bytes of a successful TxnResponse's body (kvcluster.apply.wire)."""

_MIN_INT64 = -(2**63)
_MAX_INT64 = 2**63 - 1

_new_tuple = tuple.__new__


class MemberHost(Protocol):
    """A member, and the driver that runs it in `loop`."""

    unauthenticated_services: RpcServices | None
    """The services that skip authentication.

    All in-process clients share them, because they live as long as the member.
    """
    build_unauthenticated_services: Callable[[], RpcServices] | None

    @property
    def member(self) -> Member: ...

    @property
    def loop(self) -> asyncio.AbstractEventLoop: ...

    def wake(self) -> None:
        """Schedules an iteration of the driver, to process pending work."""

    async def wait_for_storage(self) -> None:
        """Waits while the member's storage is stalled by a fault. Raises StoppedError."""


class EmbeddedClient(UnaryCalls):
    """Implements interface.Client on an in-process member.

    Args:
        find: Returns the member to use now, or raises StoppedError if there is none.
        follows_leader: Whether `find` returns the leader whenever there is one.
        timeout_s: The timeout of a read, including retries. The member times out writes (request_timeout_ticks).
        progress_interval_s: The interval of progress notifications, for watches that request them.
        max_txn_ops: The member's limit on the operations in one transaction.
        checks_quota: Whether writes go through the method table, which rejects a write that does not fit into the quota.
            Otherwise they are faster, and fail only after a tick has raised the alarm.

    Example:

        from kvcluster import AsyncCluster

        async with AsyncCluster(members=1) as cluster:
            await cluster.client().put(b"greeting", b"hello")
    """

    def __init__(
        self,
        find: Callable[[], MemberHost],
        *,
        follows_leader: bool = False,
        timeout_s: float = 7.0,  # etcd's request timeout, as in the remote client
        progress_interval_s: float = PROGRESS_INTERVAL_S,
        max_txn_ops: int = MAX_TXN_OPS,
        checks_quota: bool = False,
    ) -> None:
        super().__init__()
        self._find = find
        self._follows_leader = follows_leader
        self._timeout_s = timeout_s
        self._progress_interval_s = progress_interval_s
        self._watchers: dict[EmbeddedWatcher, None] = {}
        self._max_txn_ops = max_txn_ops
        self._checks_quota = checks_quota
        self._calls: dict[_Call, None] = {}
        """The calls that wait for a service."""
        self._stopped = asyncio.Event()
        self._reads = 0
        self._closed = False

    async def __aenter__(self) -> EmbeddedClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends the blocks of `lock` and `lead` as `Client.close` describes, and then closes the watches.

        Later calls raise ClientClosedError. The member keeps running. It is idempotent.
        """
        try:
            await self._lease_owner.close()
        finally:
            self._closed = True
            for watcher in list(self._watchers):
                await watcher.close()

    async def wait_stopped(self) -> None:
        """Returns once the `Server` or the whole cluster has stopped, so that no call can succeed any more."""
        await self._stopped.wait()

    def _host(self) -> MemberHost:
        if self._closed:
            raise ClientClosedError
        host = self._find()
        if asyncio.get_running_loop() is not host.loop:
            raise WrongLoopError
        return host

    async def _host_for_call(self) -> MemberHost:
        """Like `_host`, but it yields before it raises, so that a caller that retries at once cannot block the event loop."""
        try:
            return self._host()
        except ClientClosedError, StoppedError:
            await unpatched.sleep(0)
            raise

    async def _wait_for_election(self, host: MemberHost) -> MemberHost:
        """Returns the member for a request that needs the leader. Raises the error of a read, such as its timeout."""
        if not self._follows_leader or host.member.is_leader:
            return host
        error = await _wait_for_read_barrier(host, host.loop.time() + self._timeout_s)
        if error is not None and not isinstance(error, LeaderChangedError):
            raise error
        return self._host()

    # -- infrequent calls: the method table -------------------------------------------------------------------------

    async def _call(self, path: str, payload: bytes, *, is_read: bool) -> bytes:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._timeout_s
        async with _limit_read(self._timeout_s if is_read else None):
            while True:
                host = await self._host_for_call()
                try:
                    return await self._call_once(host, path, payload, is_read)
                except ProposalDroppedError:  # the leader is transferring its leadership
                    if loop.time() >= deadline_s:
                        raise
                except EtcdError as error:
                    if not is_read or not is_retryable(error, is_read=True):
                        raise
                await unpatched.sleep(BACKOFF_S)

    async def _call_once(self, host: MemberHost, path: str, payload: bytes, is_read: bool) -> bytes:
        from kvcluster.rpc import RpcServices  # noqa: PLC0415 - the services are slow to load, and many clients need none

        if not host.member.is_leader and needs_leader(path, payload, is_read=is_read):
            host = await self._wait_for_election(host)
        if is_read and host.member.is_storage_stalled and not path.endswith("/MemberList"):
            await host.wait_for_storage()
        call = _Call()
        if host.unauthenticated_services is None:
            build_default = partial(RpcServices, host.member, trusts_callers=True)
            build = host.build_unauthenticated_services or build_default
            host.unauthenticated_services = build()
        host.unauthenticated_services.methods[path.encode()].handler(call, payload)
        host.wake()
        self._calls[call] = None
        try:
            return await call.response
        finally:
            del self._calls[call]

    @checked
    async def keep_alive_once(self, id: int) -> LeaseInfo:
        request = pb.LeaseKeepAliveRequest(ID=id)  # rejects an ID beyond 64 bits, which a follower could not forward
        host = await self._wait_for_election(await self._host_for_call())
        if host.member.is_storage_stalled:
            async with _limit_read(self._timeout_s):
                await host.wait_for_storage()
        future: asyncio.Future[LeaseResponse | EtcdError] = asyncio.get_running_loop().create_future()
        host.member.leader_requests.renew(request.ID, partial(_settle, future))
        host.wake()
        response = await future
        if isinstance(response, EtcdError):
            raise response
        if response.ttl_s <= 0:
            if host.member.outcomes is not None:
                host.member.outcomes.add_missing_lease("LeaseKeepAlive", id)
            raise LeaseNotFoundError
        return LeaseInfo(id, response.ttl_s, response.ttl_s)

    # -- reads ------------------------------------------------------------------------------------------------------

    async def _wait_readable(self, serializable: bool) -> Member:
        """Returns a member once its store can be read. Raises the read barrier's last error after `timeout_s`."""
        self._reads += 1
        if self._reads % YIELD_EVERY == 0:
            await unpatched.sleep(0)
        try:
            host = self._host()  # hot path: the usual case needs no coroutine
        except ClientClosedError, StoppedError:
            host = await self._host_for_call()
        member = host.member
        if member.is_storage_stalled:
            async with _limit_read(self._timeout_s):
                await host.wait_for_storage()
        if serializable or (member.is_leader and member.is_only_voter and not member.is_write_paused):
            return member
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._timeout_s
        while True:
            error = await _wait_for_read_barrier(host, deadline_s)
            if error is None:
                return member
            if not is_retryable(error, is_read=True) or loop.time() >= deadline_s:
                raise error
            await unpatched.sleep(BACKOFF_S)
            host = self._host()
            member = host.member

    def share_packed(self, key: bytes, revision: int, value: bytes, packed: Packed) -> None:
        """Shares the caller's compressed copy of a value with the store (kvcluster/support/encoding/packed.py)."""
        with suppress(StoppedError):
            self._find().member.store.share_packed(key, revision, value, packed)

    def find_revision(self, key: bytes = b"") -> int | None:
        """Returns the store's current revision, or a key's mod_revision (0 if it does not exist), without a read barrier.

        Returns None unless the member is the only voter and the leader. The caller then needs a read.
        """
        if self._closed:
            return None
        try:
            member = self._find().member
        except StoppedError:
            return None
        if not (member.is_leader and member.is_only_voter):
            return None
        if not key:
            return member.store.revision
        kv = member.store.get(key)
        return 0 if kv is None else kv.mod_revision

    async def get(self, key: bytes, *, revision: int = 0, serializable: bool = False) -> GetResult:
        if not (type(key) is bytes and _is_int64(revision) and type(serializable) is bool):
            return await super().get(key, revision=revision, serializable=serializable)
        if not key:
            raise EmptyKeyError
        member = await self._wait_readable(serializable)
        store = member.store
        if revision > 0:
            try:
                kv = store.view().get(key, revision)
            except EtcdError as error:
                if member.outcomes is not None:
                    member.outcomes.add_rejection("Range", error, key, revision=revision)
                raise
        else:
            kv = store.get(key)
        if kv is None and member.outcomes is not None:
            member.outcomes.add_empty_range(key, revision=revision)
        return GetResult(None if kv is None else _to_key_value(kv), store.revision)

    async def range(
        self,
        key: bytes | None = None,
        range_end: bytes = b"",
        *,
        prefix: bytes | None = None,
        **options: Unpack[RangeOptions],
    ) -> RangeResult:
        key, range_end = resolve_range(key, range_end, prefix)
        request = codec.build_range(key, range_end, options)
        check_range(request)
        member = await self._wait_readable(request.serializable)
        selected: list[KeyValue] = []
        with_lease = not omits_leases(request)

        def collect(kvs: Sequence[StoredKeyValue]) -> int:
            if request.keys_only:
                kvs = [kv.without_value(with_lease=with_lease) for kv in kvs]
            selected.extend(map(_to_key_value, kvs))
            return 0  # the values are shared with the store

        with member.store.view() as view:
            try:
                count, more = await _run_steps(select_range(view, request, collect), member.config.turn_cost)
            except EtcdError as error:
                if member.outcomes is not None:
                    member.outcomes.add_rejection("Range", error, key, range_end, revision=request.revision)
                raise
        if not count and member.outcomes is not None:
            member.outcomes.add_empty_range(key, range_end, request.revision, request.count_only)
        return RangeResult(selected, count, more, view.revision)

    # -- writes -----------------------------------------------------------------------------------------------------

    def _propose(self, op: int, payload: bytes, request: Any) -> asyncio.Future[Applied]:
        """Proposes a change and returns a future for the result.

        This member applies `request`, to save parsing, while the other members parse `payload`. So `request` must be
        what parsing `payload` gives, and must contain nothing that the caller can change. Otherwise the replicas diverge.

        While the leader changes, the error is ProposalDroppedError. The caller then takes the path through `_call`, which
        waits and retries. A coroutine that did so here would slow down every write. With `checks_quota`, the same error
        sends every write along that path. A closed client and a stopped member also take that path, because `_call` yields
        before it raises their error.
        """
        if self._closed:
            raise ProposalDroppedError
        try:
            host = self._find()
        except StoppedError:
            raise ProposalDroppedError from None
        loop = asyncio.get_running_loop()
        if loop is not host.loop:
            raise WrongLoopError
        member = host.member
        if self._checks_quota or (member.leader != member.id and self._follows_leader):
            raise ProposalDroppedError
        future: asyncio.Future[Applied] = loop.create_future()
        auth_info = SYSTEM if member.auth.is_enabled else None
        is_cancelled = None if member.leader else future.cancelled
        member.propose(op, payload, partial(_settle_applied, future), request, auth_info, is_cancelled)
        host.wake()
        return future

    async def put(self, key: bytes, value: bytes, *, lease: int = 0, prev_kv: bool = False) -> PutResult:
        if not (type(key) is type(value) is bytes and _is_int64(lease) and type(prev_kv) is bool):
            return await super().put(key, value, lease=lease, prev_kv=prev_kv)
        if not key:
            raise EmptyKeyError
        # hot path: tuple.__new__ is faster than the NamedTuple constructor
        fields = _new_tuple(PutFields, (key, value, lease, prev_kv, False, False))
        try:
            applied = await self._propose(ops.PUT, encode_put(fields), fields)
        except ProposalDroppedError:
            return await super().put(key, value, lease=lease, prev_kv=prev_kv)
        if not applied.body:
            return _new_tuple(PutResult, (applied.revision, None))
        return codec.decode_put(pb.PutResponse.FromString(applied.body), applied.revision)

    async def delete(
        self, key: bytes | None = None, range_end: bytes = b"", *, prefix: bytes | None = None, prev_kv: bool = False
    ) -> DeleteResult:
        key, range_end = resolve_deleted_range(key, range_end, prefix)
        request = pb.DeleteRangeRequest(key=key, range_end=range_end, prev_kv=prev_kv)
        if not request.key:
            raise EmptyKeyError
        try:
            applied = await self._propose(ops.DELETE_RANGE, request.SerializeToString(), request)
        except ProposalDroppedError:
            return await super().delete(key, range_end, prev_kv=prev_kv)
        return codec.decode_delete(pb.DeleteRangeResponse.FromString(applied.whole_body()), applied.revision)

    async def put_if(self, key: bytes, value: bytes, *, mod_revision: int, lease: int = 0) -> PutIfResult:
        # `_is_int64`, inlined, because the API server calls this for every write.
        is_plain = type(key) is type(value) is bytes and type(mod_revision) is type(lease) is int
        if not (is_plain and _MIN_INT64 <= mod_revision <= _MAX_INT64 and _MIN_INT64 <= lease <= _MAX_INT64):
            return await super().put_if(key, value, mod_revision=mod_revision, lease=lease)
        if not key:
            raise EmptyKeyError
        fields = _new_tuple(PutFields, (key, value, lease, False, False, False))
        payload = encode_put_if(fields, mod_revision)
        try:
            applied = await self._propose(ops.TXN, payload, plan_put_if(fields, mod_revision))
        except ProposalDroppedError:
            return await super().put_if(key, value, mod_revision=mod_revision, lease=lease)
        if applied.body.startswith(_SUCCEEDED):
            return _new_tuple(PutIfResult, (True, applied.revision, None))
        return codec.decode_put_if(pb.TxnResponse.FromString(applied.whole_body()), applied.revision)

    async def put_each_if(self, puts: Sequence[tuple[bytes, bytes, int]]) -> list[int] | None:
        """Does a `put_if` for each (key, value, mod_revision) at once, for the API server. The arguments must be plain.

        Returns the revision of each put, or 0 if its key had changed. Like `find_revision`, it does nothing and returns None
        unless the member is the only voter and the leader. If a put fails, its error is raised; others may have succeeded.
        """
        if not puts or self.find_revision() is None:
            return None
        host = self._host()
        member = host.member
        auth_info = SYSTEM if member.auth.is_enabled else None
        results: dict[int, Applied] = {}
        finished: asyncio.Future[None] = host.loop.create_future()

        def on_applied(index: int, applied: Applied) -> None:
            results[index] = applied
            if len(results) == len(puts):
                _settle(finished, None)

        for index, (key, value, mod_revision) in enumerate(puts):
            fields = _new_tuple(PutFields, (key, value, 0, False, False, False))
            payload, plan = encode_put_if(fields, mod_revision), plan_put_if(fields, mod_revision)
            member.propose(ops.TXN, payload, partial(on_applied, index), plan, auth_info)
        host.wake()
        await finished

        revisions = [0] * len(puts)
        for index, applied in results.items():
            if applied.error is not None:
                raise applied.error
            if applied.body.startswith(_SUCCEEDED):
                revisions[index] = applied.revision
        return revisions

    async def _txn(self, request: pb.TxnRequest) -> pb.TxnResponse:
        payload = request.SerializeToString()
        plan = parse_txn(payload)
        if not plan.writes:  # the service decides how to read. As for any read, the deadline is the client's.
            with suppress(TimeoutError):
                async with asyncio.timeout(self._timeout_s):
                    return await super()._txn(request)
            raise RequestTimeoutError
        if plan.has_nested or plan.ranges:  # the service queues large ranges
            return await super()._txn(request)
        check_txn(plan, self._max_txn_ops)
        try:
            applied = await self._propose(ops.TXN, payload, plan)
        except ProposalDroppedError:
            return await super()._txn(request)
        response = pb.TxnResponse.FromString(applied.whole_body())
        response.header.revision = applied.revision
        return response

    async def grant(self, ttl_s: int, *, id: int = 0) -> LeaseInfo:
        request = pb.LeaseGrantRequest(TTL=ttl_s, ID=id)
        if not request.ID:
            host = await self._host_for_call()
            request.ID = host.member.new_lease_id()
        try:
            applied = await self._propose(ops.LEASE_GRANT, request.SerializeToString(), request)
        except ProposalDroppedError:
            return await super().grant(ttl_s, id=id)
        response = pb.LeaseGrantResponse.FromString(applied.body)
        return LeaseInfo(response.ID, response.TTL, response.TTL)

    # -- watches ----------------------------------------------------------------------------------------------------

    @opening
    @checked
    async def watch(
        self,
        key: bytes | None = None,
        range_end: bytes = b"",
        *,
        prefix: bytes | None = None,
        start_revision: int = 0,
        prev_kv: bool = False,
        progress_notify: bool = False,
    ) -> Watcher:
        key, range_end = resolve_range(key, range_end, prefix)
        # The message rejects a revision beyond 64 bits, as in the remote client.
        request = pb.WatchCreateRequest(key=key or b"\x00", range_end=range_end, start_revision=start_revision)
        watcher = EmbeddedWatcher(self._unregister, request.key, request.range_end, request.start_revision, prev_kv)
        watcher.attach(await self._host_for_call())
        self._watchers[watcher] = None
        if progress_notify:
            watcher.start_progress_notifications(self._progress_interval_s)
        return watcher

    def _unregister(self, watcher: EmbeddedWatcher) -> None:
        self._watchers.pop(watcher, None)

    def move_watches(self, from_member: Member) -> None:
        """Moves the watchers of a stopped, paused or leaderless member to the member that `find` returns, or lets them wait."""
        for watcher in [watcher for watcher in self._watchers if watcher.member is from_member]:
            watcher.detach()
        self.resume_watches()

    def resume_watches(self) -> None:
        """Attaches the watchers that wait for a member. Call it when a member is available again."""
        for watcher in [watcher for watcher in self._watchers if watcher.member is None]:
            try:
                watcher.attach(self._host())
            except StoppedError, ClientClosedError:
                return

    def fail_watches(self, error: Exception) -> None:
        """Fails all watches with this error, when they can no longer be resumed."""
        for watcher in list(self._watchers):
            watcher.fail(error)

    def on_stopped(self) -> None:
        """Ends everything that waits, with StoppedError. The server or cluster calls it when it has stopped for good."""
        self._stopped.set()
        self.fail_watches(StoppedError())
        # A member fails only its own pending requests, and not those that a service works on in steps or in a thread.
        for call in self._calls:
            if not call.response.done():
                call.response.set_exception(StoppedError())


class EmbeddedWatcher(Watcher):
    """An open watch and an EventReceiver of the hub. Created by `EmbeddedClient.watch`."""

    def __init__(
        self,
        on_close: Callable[[EmbeddedWatcher], None],
        key: bytes,
        range_end: bytes,
        start_revision: int,
        prev_kv: bool,
    ) -> None:
        self._on_close = on_close
        self._key = key
        self._range_end = range_end
        self._prev_kv = prev_kv
        self._next_revision = start_revision
        self._host: MemberHost | None = None
        self.member: Member | None = None
        self._subscription: Subscription | None = None
        self._queue: WatchQueue[tuple[list[StoredEvent], int]] = WatchQueue(self._resume)
        self._timer: asyncio.TimerHandle | None = None
        self._ticker: asyncio.TimerHandle | None = None
        self._has_received = False
        self._wants_progress = False
        self._requested_revision = 0  # the hub's revision at the last request for progress
        self._was_interrupted = False

    def __aiter__(self) -> EmbeddedWatcher:
        return self

    async def __anext__(self) -> WatchBatch:
        events, revision = await self._queue.get()
        return WatchBatch([self._event(event) for event in events], revision)

    def _event(self, event: StoredEvent) -> Event:
        prev = event.prev if self._prev_kv else None
        return _new_tuple(
            Event, (event.type == DELETE, _to_key_value(event.kv), None if prev is None else _to_key_value(prev))
        )

    @property
    def is_established(self) -> bool:
        return self._subscription is not None

    @property
    def was_interrupted(self) -> bool:
        return self._was_interrupted

    async def request_progress(self) -> None:
        self._wants_progress = True
        self._requested_revision = 0 if self.member is None else self.member.hub.revision
        self._send_progress()

    async def close(self) -> None:
        self.detach()
        self._stop_timers()
        self._queue.close()
        self._on_close(self)

    # -- called by the client ---------------------------------------------------------------------------------------

    def attach(self, host: MemberHost) -> None:
        """Subscribes at this member, from the next revision on. Raises WatchRangeEmptyError, CompactedError."""
        self.detach()
        hub = host.member.hub
        start_revision = self._next_revision or hub.revision + 1
        subscription = hub.subscribe(self._key, self._range_end, start_revision, as_records=True, receiver=self)
        self._next_revision = start_revision
        self._host = host
        self.member = host.member
        self._subscription = subscription
        host.wake()

    def detach(self) -> None:
        """Unsubscribes from the member; later events are read from the history."""
        if self._subscription is not None and self.member is not None:
            self.member.hub.cancel(self._subscription)
            self._was_interrupted = True
        self._host = self.member = self._subscription = None

    def fail(self, error: Exception) -> None:
        self.detach()
        self._stop_timers()
        self._queue.fail(error)
        self._on_close(self)

    def start_progress_notifications(self, interval_s: float) -> None:
        """Sends a progress notification after each interval without events."""
        self._ticker = asyncio.get_running_loop().call_later(interval_s, self._notify, interval_s)

    # -- the hub's EventReceiver ------------------------------------------------------------------------------------

    def has_room(self, subscription: Subscription) -> bool:
        return not self._queue.is_full

    def deliver(self, subscription: Subscription, revision: int, events: list[StoredEvent], count: int) -> bool:
        if self._queue.is_full:
            return False
        self._queue.put((events, revision), sum([len(event.kv.key) + len(event.kv.value) for event in events]))
        self._next_revision = revision + 1
        self._has_received = True
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        self._subscription = None
        self._stop_timers()
        self._queue.fail(CompactedError(compact_revision=compact_revision))
        self._on_close(self)

    # -- internal ---------------------------------------------------------------------------------------------------

    def _resume(self) -> None:
        """Resumes the subscription. The queue calls it when it has drained."""
        if self._subscription is not None and self._host is not None and self.member is not None:
            self.member.hub.resume(self._subscription)
            self._host.wake()
            self._send_progress()

    def _send_progress(self) -> None:
        """Sends a requested progress notification now, or as soon as the watcher has caught up."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._queue.is_finished or not self._wants_progress:
            return
        self._report_progress(is_requested=True)
        if not self._wants_progress:
            return
        self._timer = asyncio.get_running_loop().call_later(PROGRESS_RETRY_S, self._send_progress)
        subscription, host = self._subscription, self._host
        if host is None or subscription is None:
            return
        if subscription.state is WatcherState.UNSYNCED and not subscription.is_full:
            host.member.deferred_calls.append(self._send_progress)  # runs after the hub's next step through the history
            host.wake()

    def _report_progress(self, *, is_requested: bool) -> None:
        """Queues a notification behind the events that were published so far, unless the watcher is behind then."""
        subscription, member = self._subscription, self.member
        if subscription is None or member is None or member.is_storage_stalled:
            return

        def report(revision: int) -> None:
            if self._queue.is_full or not member.hub.has_reached(subscription, revision):
                return
            if is_requested:
                if not self._wants_progress:  # this is a retry of a request that has its response
                    return
                self._wants_progress = revision < self._requested_revision
            self._queue.put(([], revision), 1)
            self._next_revision = max(self._next_revision, revision + 1)

        member.hub.after_delivery(report)

    def _notify(self, interval_s: float) -> None:
        if not self._has_received:
            self._report_progress(is_requested=False)
        self._has_received = False
        self.start_progress_notifications(interval_s)

    def _stop_timers(self) -> None:
        for timer in (self._timer, self._ticker):
            if timer is not None:
                timer.cancel()
        self._timer = self._ticker = None


class _Call:
    """A unary call (wire.ServiceCall) for the method table. `response` receives the response bytes."""

    __slots__ = ("response",)

    metadata: Mapping[str, str] = {}
    peer = "embedded"
    common_name = ""
    buffered_bytes = 0

    def __init__(self) -> None:
        self.response: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    @property
    def is_active(self) -> bool:
        return not self.response.cancelled()

    def has_room(self, is_large: bool) -> bool:
        return True

    def reserve_room(self, estimated_bytes: int) -> None: ...

    def mark_read_only(self) -> None: ...

    def add_cancel_callback(self, callback: Callable[[], object]) -> None:
        self.response.add_done_callback(lambda response: callback() if response.cancelled() else None)

    def respond(self, *chunks: bytes) -> None:
        _settle(self.response, b"".join(chunks))

    def fail(self, code: int, details: str) -> None:
        if not self.response.done():
            self.response.set_exception(error_of(code, details))


def _is_int64(number: object) -> bool:
    """Returns whether an argument is a plain int that protobuf's int64 can hold."""
    return type(number) is int and _MIN_INT64 <= number <= _MAX_INT64


@asynccontextmanager
async def _limit_read(timeout_s: float | None) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but raises CallTimeoutError."""
    try:
        async with asyncio.timeout(timeout_s) as timeout:
            yield
    except TimeoutError as error:
        if timeout.expired():
            raise CallTimeoutError(may_be_applied=False) from error
        raise


async def _run_steps[T](steps: Steps[T], turn_cost: int) -> T:
    """Runs steps to their end. Whenever they have cost `turn_cost`, the event loop gets a turn."""
    budget = turn_cost
    while True:
        try:
            budget -= next(steps)
        except StopIteration as stop:
            return stop.value
        if budget <= 0:
            await unpatched.sleep(0)
            budget = turn_cost


async def _wait_for_read_barrier(host: MemberHost, deadline_s: float) -> EtcdError | None:
    """Returns None once the member can serve a linearizable read, or else the error.

    The member itself may take two request timeouts (member/reads.py), so the wait also ends at `deadline_s`.
    """
    future: asyncio.Future[EtcdError | None] = host.loop.create_future()
    host.member.read_barrier(partial(_settle, future))
    host.wake()
    timer = host.loop.call_at(deadline_s, _time_out, future)
    try:
        return await future
    finally:
        timer.cancel()


def _time_out(future: asyncio.Future[EtcdError | None]) -> None:
    _settle(future, RequestTimeoutError())


def _settle(future: asyncio.Future[Any], result: Any) -> None:
    """Sets the result, unless the caller was cancelled."""
    if not future.done():
        future.set_result(result)


def _settle_applied(future: asyncio.Future[Applied], applied: Applied) -> None:
    if not future.done():
        if applied.error is None:
            future.set_result(applied)
        else:
            future.set_exception(applied.error)


def _to_key_value(kv: StoredKeyValue) -> KeyValue:
    fields = (kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)
    return _new_tuple(KeyValue, fields)
