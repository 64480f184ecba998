"""A blocking etcd client for code without an event loop: runs RemoteClient in a thread.

    from kvcluster.client.sync import connect

    with connect("http://127.0.0.1:2379") as client:
        client.put(b"k", b"v")
        with client.watch(b"k", start_revision=1) as watcher:
            for batch in watcher:
                print(batch.events)
                break

The client is thread-safe. It raises the same errors as RemoteClient.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator
from functools import wraps
from typing import Any, ParamSpec, Self

from kvcluster.client.interface import WatchBatch
from kvcluster.client.remote import RemoteClient
from kvcluster.client.remote import connect as connect_async
from kvcluster.client.watch import RemoteWatcher
from kvcluster.support.process.loop_thread import Handle, LoopCaller, LoopThread, blocking

__all__ = [
    "SyncClient",
    "SyncWatcher",
    "connect",
]


P = ParamSpec("P")


class SyncWatcher(Handle):
    """An open watch: iterate over its batches, or call `next` with a timeout.

    Example:

        with connect("http://127.0.0.1:2379") as client, client.watch(b"state") as watcher:
            client.put(b"state", b"ready")
            batch = watcher.next(timeout_s=5)
    """

    _inner: RemoteWatcher

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[WatchBatch]:
        return self

    def __next__(self) -> WatchBatch:
        batch = self.next()
        if batch is None:
            raise StopIteration
        return batch

    def next(self, timeout_s: float | None = None) -> WatchBatch | None:
        """Returns the next batch, or None after `close`. Raises TimeoutError or CompactedError."""

        async def receive() -> WatchBatch | None:
            try:
                batch: WatchBatch = await self._inner.__anext__()
                return batch
            except StopAsyncIteration:
                return None

        batch: WatchBatch | None = self._thread.run_within(timeout_s, receive)
        return batch

    request_progress = blocking(RemoteWatcher.request_progress)
    close = blocking(RemoteWatcher.close)


class SyncClient(LoopCaller):
    """A blocking facade with the methods of RemoteClient. Create it with `connect`.

    Example:

        with connect("http://127.0.0.1:2379") as client:
            client.put(b"greeting", b"hello")
            response = client.get(b"greeting")
            assert response.kv.value == b"hello"
    """

    def __init__(self, thread: LoopThread, client: RemoteClient) -> None:
        self._thread = thread
        self._inner = client

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes all watches and connections. Idempotent."""
        if self._thread.is_running:
            self._thread.run(self._inner.close)
            self._thread.stop()

    watch = blocking(RemoteClient.watch, handle=SyncWatcher)

    get = blocking(RemoteClient.get)
    range = blocking(RemoteClient.range)
    put = blocking(RemoteClient.put)
    delete = blocking(RemoteClient.delete)
    txn = blocking(RemoteClient.txn)
    put_if = blocking(RemoteClient.put_if)
    delete_if = blocking(RemoteClient.delete_if)
    compact = blocking(RemoteClient.compact)

    grant = blocking(RemoteClient.grant)
    revoke = blocking(RemoteClient.revoke)
    keep_alive_once = blocking(RemoteClient.keep_alive_once)
    time_to_live = blocking(RemoteClient.time_to_live)
    leases = blocking(RemoteClient.leases)

    status = blocking(RemoteClient.status)
    members = blocking(RemoteClient.members)
    member_add = blocking(RemoteClient.member_add)
    member_remove = blocking(RemoteClient.member_remove)
    member_update = blocking(RemoteClient.member_update)
    member_promote = blocking(RemoteClient.member_promote)

    alarms = blocking(RemoteClient.alarms)
    arm = blocking(RemoteClient.arm)
    disarm = blocking(RemoteClient.disarm)
    defragment = blocking(RemoteClient.defragment)
    hash_kv = blocking(RemoteClient.hash_kv)
    move_leader = blocking(RemoteClient.move_leader)

    authenticate = blocking(RemoteClient.authenticate)
    auth_enable = blocking(RemoteClient.auth_enable)
    auth_disable = blocking(RemoteClient.auth_disable)
    auth_is_enabled = blocking(RemoteClient.auth_is_enabled)
    users = blocking(RemoteClient.users)
    user_add = blocking(RemoteClient.user_add)
    user_delete = blocking(RemoteClient.user_delete)
    user_change_password = blocking(RemoteClient.user_change_password)
    user_roles = blocking(RemoteClient.user_roles)
    user_grant_role = blocking(RemoteClient.user_grant_role)
    user_revoke_role = blocking(RemoteClient.user_revoke_role)

    roles = blocking(RemoteClient.roles)
    role_add = blocking(RemoteClient.role_add)
    role_delete = blocking(RemoteClient.role_delete)
    role_permissions = blocking(RemoteClient.role_permissions)
    role_grant = blocking(RemoteClient.role_grant)
    role_revoke = blocking(RemoteClient.role_revoke)


def _blocking_form(function: Callable[P, Coroutine[Any, Any, RemoteClient]]) -> Callable[P, SyncClient]:
    @wraps(function)
    def connect(*arguments: P.args, **options: P.kwargs) -> SyncClient:
        thread = LoopThread("kvcluster client")
        try:
            return SyncClient(thread, thread.run(function, *arguments, **options))
        except BaseException:
            thread.stop()
            raise

    return connect


connect = _blocking_form(connect_async)
"""The blocking form of kvcluster.client.connect, with the same arguments and errors."""


def __dir__() -> list[str]:
    return __all__
