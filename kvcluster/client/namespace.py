"""A client wrapper that adds a prefix to every key, and strips it from results.

    jobs = Namespaced(client, b"jobs/")
    await jobs.put(b"1", b"new")          # puts jobs/1

All namespaces share the leases.

Upstream: client/v3/namespace.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, Protocol, Self, Unpack, cast, overload

from kvcluster.client.concurrency import Election, Lock, Origin, Session
from kvcluster.client.holding import Holding
from kvcluster.client.interface import (
    DEFAULT_TTL_S,
    Client,
    Compare,
    DeleteResult,
    Event,
    GetResult,
    KeyValue,
    LeaseInfo,
    MemberInfo,
    Op,
    PutIfResult,
    PutOp,
    PutResult,
    RangeOp,
    RangeOptions,
    RangeResult,
    Status,
    TxnOp,
    TxnResult,
    WatchBatch,
    Watcher,
    prefix_end,
    resolve_deleted_range,
    resolve_range,
)
from kvcluster.client.keepalive import wait_stopped
from kvcluster.client.mirror import Mirror
from kvcluster.client.opening import opening
from kvcluster.client.ownership import find_lease_owner
from kvcluster.client.registration import Registration
from kvcluster.errors import EmptyKeyError
from kvcluster.support.configuration.argument_types import checked

_END_OF_KEYS = b"\x00"


class _BlockingClient[Blocking](Protocol):
    """A client of kvcluster.client.sync, which has its own form of a namespace."""

    def _wrap_in_namespace(self, prefix: bytes) -> Blocking: ...


class _Wrapper:
    """The state of `Namespaced`. It is a base class, because mypy ignores a `__new__` in the class that has `__init__`."""

    def __init__(self, client: Client, prefix: bytes) -> None:
        """Wraps a client. Raises TypeError for anything else, such as a cluster, and ValueError for an empty prefix."""
        if not hasattr(client, "txn"):
            raise TypeError(f"client: expected a client, such as that of `connect`, but got {type(client).__name__}")
        if not prefix:
            raise ValueError("a namespace needs a non-empty prefix")
        self._client = client
        self._lease_owner = find_lease_owner(client)
        self._prefix = prefix


class Namespaced(_Wrapper):
    """Has the key, watch, lease and lock methods of interface.Client, for the keys under `prefix`.

    For a blocking client, the constructor returns a `SyncNamespaced`, whose methods block too.

    Example:

        tenant = Namespaced(client, b"tenants/a/")
        await tenant.put(b"plan", b"free")
        assert (await client.get(b"tenants/a/plan")).kv.value == b"free"
    """

    @overload
    def __new__[Blocking](cls, client: _BlockingClient[Blocking], prefix: bytes) -> Blocking: ...  # type: ignore[misc]
    @overload
    def __new__(cls, client: Client | Namespaced, *arguments: Any, **options: Any) -> Self: ...
    def __new__(cls, client: Any = None, *arguments: Any, **options: Any) -> Any:
        # The blocking client is not imported here, because it imports this module, and starts slower than an embedded one.
        if cls is Namespaced and hasattr(type(client), "_wrap_in_namespace"):
            return client._wrap_in_namespace(*arguments, **options)
        return super().__new__(cls)

    # ---- keys ----

    def _add_prefix(self, key: bytes, range_end: bytes) -> tuple[bytes, bytes]:
        if not key:
            raise EmptyKeyError
        if range_end == _END_OF_KEYS:
            return self._prefix + (b"" if key == _END_OF_KEYS else key), prefix_end(self._prefix)
        return self._prefix + key, self._prefix + range_end if range_end else b""

    def _find_origin(self) -> Origin:
        """All namespaces of a client are one family, so a deadlock is found however each lock was named."""
        inner = self._client._find_origin() if isinstance(self._client, Namespaced) else Origin(self._client)
        return Origin(inner.family, lambda key: inner.resolve(self._add_prefix(key, b"")[0]))

    def _strip_kv(self, kv: KeyValue) -> KeyValue:
        return kv._replace(key=kv.key[len(self._prefix) :])

    def _strip_optional(self, kv: KeyValue | None) -> KeyValue | None:
        return None if kv is None else self._strip_kv(kv)

    def _strip_kvs(self, kvs: Sequence[KeyValue]) -> list[KeyValue]:
        return [self._strip_kv(kv) for kv in kvs]

    def _prefix_op(self, op: Op) -> Op:
        if isinstance(op, TxnOp):
            return TxnOp(*self._prefix_txn(op.compare, op.success, op.failure))
        if isinstance(op, PutOp):
            return op._replace(key=self._add_prefix(op.key, b"")[0])
        key, range_end = self._add_prefix(op.key, op.range_end)
        if isinstance(op, RangeOp):
            return RangeOp(key, range_end, **op.options)
        return op._replace(key=key, range_end=range_end)

    def _prefix_txn(
        self, compare: Sequence[Compare], success: Sequence[Op], failure: Sequence[Op]
    ) -> tuple[Any, Any, Any]:
        compares = []
        for condition in compare:
            key, range_end = self._add_prefix(condition.key, condition.range_end)
            compares.append(condition._replace(key=key, range_end=range_end))
        return compares, [self._prefix_op(op) for op in success], [self._prefix_op(op) for op in failure]

    def _strip_result(self, result: Any) -> Any:
        if isinstance(result, TxnResult):
            return result._replace(results=[self._strip_result(op_result) for op_result in result.results])
        if isinstance(result, RangeResult):
            return result._replace(kvs=self._strip_kvs(result.kvs))
        if isinstance(result, DeleteResult):
            return result._replace(prev_kvs=self._strip_kvs(result.prev_kvs))
        return result._replace(prev_kv=self._strip_optional(result.prev_kv))

    # ---- KV ----

    async def get(self, key: bytes, *, revision: int = 0, serializable: bool = False) -> GetResult:
        """Reads one key of the namespace, like `Client.get`."""
        response = await self._client.get(self._add_prefix(key, b"")[0], revision=revision, serializable=serializable)
        return response._replace(kv=self._strip_optional(response.kv))

    async def range(
        self,
        key: bytes | None = None,
        range_end: bytes = b"",
        *,
        prefix: bytes | None = None,
        **options: Unpack[RangeOptions],
    ) -> RangeResult:
        """Reads a range of keys within the namespace, like `Client.range`."""
        key, range_end = resolve_range(key, range_end, prefix)
        result: RangeResult = self._strip_result(await self._client.range(*self._add_prefix(key, range_end), **options))
        return result

    async def put(self, key: bytes, value: bytes, *, lease: int = 0, prev_kv: bool = False) -> PutResult:
        """Writes a key in the namespace, like `Client.put`."""
        result: PutResult = self._strip_result(
            await self._client.put(self._add_prefix(key, b"")[0], value, lease=lease, prev_kv=prev_kv)
        )
        return result

    async def delete(
        self, key: bytes | None = None, range_end: bytes = b"", *, prefix: bytes | None = None, prev_kv: bool = False
    ) -> DeleteResult:
        """Deletes a key or a range of keys within the namespace, like `Client.delete`."""
        key, range_end = resolve_deleted_range(key, range_end, prefix)
        result: DeleteResult = self._strip_result(
            await self._client.delete(*self._add_prefix(key, range_end), prev_kv=prev_kv)
        )
        return result

    async def txn(
        self, compare: Sequence[Compare] = (), success: Sequence[Op] = (), failure: Sequence[Op] = ()
    ) -> TxnResult:
        """Runs a transaction like `Client.txn`. The keys of all conditions and operations get the prefix."""
        result: TxnResult = self._strip_result(await self._client.txn(*self._prefix_txn(compare, success, failure)))
        return result

    async def put_if(self, key: bytes, value: bytes, *, mod_revision: int, lease: int = 0) -> PutIfResult:
        """Writes a key of the namespace if it is unchanged, like `Client.put_if`."""
        response = await self._client.put_if(
            self._add_prefix(key, b"")[0], value, mod_revision=mod_revision, lease=lease
        )
        return response._replace(kv=self._strip_optional(response.kv))

    async def delete_if(self, key: bytes, *, mod_revision: int) -> PutIfResult:
        """Deletes a key of the namespace if it is unchanged, like `Client.delete_if`."""
        response = await self._client.delete_if(self._add_prefix(key, b"")[0], mod_revision=mod_revision)
        return response._replace(kv=self._strip_optional(response.kv))

    # ---- watches and leases ----

    @opening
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
        """Opens a watch within the namespace, like `Client.watch`. Events have keys without the prefix."""
        key, range_end = resolve_range(key, range_end, prefix)
        watcher = await self._client.watch(
            *self._add_prefix(key, range_end),
            start_revision=start_revision,
            prev_kv=prev_kv,
            progress_notify=progress_notify,
        )
        return NamespacedWatcher(self, watcher)

    def _strip_event(self, event: Event) -> Event:
        return event._replace(kv=self._strip_kv(event.kv), prev_kv=self._strip_optional(event.prev_kv))

    async def grant(self, ttl_s: int, *, id: int = 0) -> LeaseInfo:
        """Grants a lease with a TTL in seconds, like `Client.grant`. All namespaces share the leases."""
        return await self._client.grant(ttl_s, id=id)

    async def revoke(self, id: int) -> None:
        """Revokes a lease and deletes its keys in all namespaces, like `Client.revoke`."""
        await self._client.revoke(id)

    async def keep_alive_once(self, id: int) -> LeaseInfo:
        """Renews a lease for its full TTL, like `Client.keep_alive_once`."""
        return await self._client.keep_alive_once(id)

    async def time_to_live(self, id: int, *, keys: bool = False) -> LeaseInfo:
        """Returns the remaining TTL of a lease, like `Client.time_to_live`. Omits the keys of other namespaces."""
        info = await self._client.time_to_live(id, keys=keys)
        own = [key[len(self._prefix) :] for key in info.keys if key.startswith(self._prefix)]
        return info._replace(keys=own)

    @checked
    def lock(
        self, name: bytes, *, ttl_s: int = DEFAULT_TTL_S, timeout_s: float | None = None
    ) -> AbstractAsyncContextManager[Lock]:
        """Holds a lock of the namespace during an `async with` block, like `Client.lock`."""
        return Holding(cast(Client, self), self._find_origin(), Lock, name, ttl_s=ttl_s, timeout_s=timeout_s)

    @checked
    def lead(
        self, name: bytes, value: bytes, *, ttl_s: int = DEFAULT_TTL_S, timeout_s: float | None = None
    ) -> AbstractAsyncContextManager[Election]:
        """Is the leader of an election of the namespace during an `async with` block, like `Client.lead`."""
        return Holding(cast(Client, self), self._find_origin(), Election, name, value, ttl_s=ttl_s, timeout_s=timeout_s)

    @checked
    def session(self, *, ttl_s: int = DEFAULT_TTL_S) -> AbstractAsyncContextManager[Session]:
        """Keeps a new lease alive during an `async with` block, like `Client.session`."""
        return Session(cast(Client, self), ttl_s=ttl_s)

    @checked
    def mirror(self, prefix: bytes) -> AbstractAsyncContextManager[Mirror]:
        """Keeps a live copy of keys of the namespace during an `async with` block, like `Client.mirror`."""
        return Mirror(cast(Client, self), *resolve_range(None, b"", prefix))

    @checked
    def register(self, key: bytes, value: bytes, *, ttl_s: int = DEFAULT_TTL_S) -> AbstractAsyncContextManager[None]:
        """Keeps a key in the namespace during an `async with` block, like `Client.register`."""
        return Registration(cast(Client, self), key, value, ttl_s)

    @checked
    async def leader(self, name: bytes) -> KeyValue:
        """Returns the key and the value of the leader of an election of the namespace, like `Client.leader`."""
        return await Election(Session(cast(Client, self)), name).leader()

    async def wait_stopped(self) -> None:
        """Waits like `EmbeddedClient.wait_stopped`. With a remote client it never returns."""
        await wait_stopped(self._client)


class Relocated(Namespaced):
    """A complete client whose keys under `source` are stored under `target`. Other keys are stored unchanged.

    Both prefixes are paths without a trailing slash. The API server uses it for --etcd-prefix.
    """

    def __init__(self, client: Client, source: bytes, target: bytes) -> None:
        super().__init__(client, target + b"/")
        self._source = source
        self._target = target

    def _move(self, key: bytes) -> bytes:
        return self._target + key.removeprefix(self._source) if key.startswith(self._source) else key

    def _add_prefix(self, key: bytes, range_end: bytes) -> tuple[bytes, bytes]:
        return self._move(key), self._move(range_end)

    def _strip_kv(self, kv: KeyValue) -> KeyValue:
        if not kv.key.startswith(self._prefix):
            return kv
        return kv._replace(key=self._source + kv.key.removeprefix(self._target))

    async def time_to_live(self, id: int, *, keys: bool = False) -> LeaseInfo:
        info = await super().time_to_live(id, keys=keys)
        return info._replace(keys=[self._source + b"/" + key for key in info.keys])

    async def leases(self) -> list[int]:
        return await self._client.leases()

    async def compact(self, revision: int, *, physical: bool = False) -> None:
        await self._client.compact(revision, physical=physical)

    async def status(self) -> Status:
        return await self._client.status()

    async def members(self) -> list[MemberInfo]:
        return await self._client.members()

    async def close(self) -> None:
        await self._client.close()


class NamespacedWatcher(Watcher):
    """An open watch with keys relative to the namespace."""

    def __init__(self, namespace: Namespaced, watcher: Watcher) -> None:
        self._namespace = namespace
        self._watcher = watcher

    def __aiter__(self) -> AsyncIterator[WatchBatch]:
        return self

    async def __anext__(self) -> WatchBatch:
        batch = await self._watcher.__anext__()
        return batch._replace(events=[self._namespace._strip_event(event) for event in batch.events])

    @property
    def is_established(self) -> bool:
        return self._watcher.is_established

    @property
    def was_interrupted(self) -> bool:
        return self._watcher.was_interrupted

    async def request_progress(self) -> None:
        await self._watcher.request_progress()

    async def close(self) -> None:
        await self._watcher.close()
