"""Cluster: an in-process etcd for tests and scripts, usable from any thread or event loop.

    with Cluster(members=3) as etcd:             # or `async with`
        etcd.url                                 # http://127.0.0.1:PORT, for any etcd client
        etcd.put("greeting", "hello")            # shortcuts for a test's setup and assertions
        etcd.partition("m0", "m1,m2")
        etcd.lose_response(method="Txn", probability=0.1)
        etcd.advance(seconds=10)                 # leases expire

Calls block until they are done; `await etcd.aio.lose_leader()` is the same for coroutines.
"""

from __future__ import annotations

from typing import Any

from kvcluster.cluster.in_process.aio import AsyncCluster
from kvcluster.cluster.in_process.methods import InProcessMethods, Requests
from kvcluster.support.configuration.arguments import with_arguments_of
from kvcluster.support.faults.handles import check_faults_and_stop
from kvcluster.support.process.loop_thread import AsyncFacade, LoopThread, SyncFacade, blocking
from kvcluster.support.reprs import format_repr
from kvcluster.support.timing.virtual_clock import Time, build_clock


class ClusterFacade(InProcessMethods, SyncFacade):
    """The methods of `Cluster` and of its awaitable form."""

    _inner: AsyncCluster

    def __repr__(self) -> str:
        return format_repr(self, lambda: self._inner._summary)

    def __exit__(self, *error: object) -> None:
        check_faults_and_stop(self, error[1])

    @property
    def urls(self) -> list[str]:
        """The client URL of each member."""
        return self._inner.urls

    @property
    def url(self) -> str:
        """The client URL of the first member."""
        self._check_started()
        return super().url

    status = blocking(AsyncCluster.status)
    leader = blocking(AsyncCluster.leader)
    wait_leader = blocking(AsyncCluster.wait_leader)
    move_leader = blocking(AsyncCluster.move_leader)
    stop_member = blocking(AsyncCluster.stop_member)
    start_member = blocking(AsyncCluster.start_member)
    restart_member = blocking(AsyncCluster.restart_member)
    add_member = blocking(AsyncCluster.add_member)
    promote = blocking(AsyncCluster.promote)
    remove_member = blocking(AsyncCluster.remove_member)

    @property
    def requests(self) -> Requests:
        """The requests to the client ports since the start or the last `reset`. `put`, `get` and `keys` send none."""
        self._check_started()
        return Requests(self._thread, self._inner._intercepted.log)

    @property
    def aio(self) -> AwaitableCluster:
        """The same methods as coroutines. `await etcd.aio.lose_leader()` does not block the caller's event loop."""
        return AwaitableCluster(self._thread, self._inner)


class Cluster(ClusterFacade):
    """An in-process etcd cluster in a background thread. `with` or `async with` starts and stops it.

    Use it as the etcd of a test or script: any etcd client can connect to `url`. It can be started only once. Methods
    block, and take a member as its number (from 0), its name, such as "m0", or as "leader" or "follower".

    Example:

        with Cluster(members=3) as etcd:
            etcd.put("greeting", "hello")
            etcd.lose_leader()
            assert etcd.get("greeting") == "hello"
    """

    @with_arguments_of(AsyncCluster)
    def __init__(
        self, *, time: Time = "real", port: int | None = None, intercept_requests: bool = True, **options: Any
    ) -> None:
        clock = build_clock(time)
        inner = AsyncCluster(time=clock, port=port or 0, intercept_requests=intercept_requests, **options)
        super().__init__(LoopThread("the cluster", clock.new_event_loop), inner)


class AwaitableCluster(AsyncFacade, ClusterFacade):
    """A Cluster whose methods are coroutines.

    Example:

        async with Cluster(members=1) as etcd:
            await etcd.aio.put("greeting", "hello")
    """
