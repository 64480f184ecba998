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
from urllib.parse import urlsplit

from kvcluster.cluster.in_process import shortcuts
from kvcluster.cluster.in_process.aio import AsyncCluster
from kvcluster.cluster.in_process.faults import LocalFaults
from kvcluster.cluster.in_process.request_faults import RequestFaults
from kvcluster.cluster.in_process.request_log import LoggedRequest, RequestLog
from kvcluster.cluster.in_process.snapshots import Snapshots
from kvcluster.support.configuration.arguments import with_arguments_of
from kvcluster.support.faults.handles import Fault, LogHandle, check_faults_and_stop
from kvcluster.support.process.loop_thread import AsyncFacade, LoopThread, SyncFacade, blocking
from kvcluster.support.reprs import format_repr
from kvcluster.support.timing.virtual_clock import Time, VirtualClock, build_clock


class Requests(LogHandle[LoggedRequest]):
    """The request log of the store, as returned by `etcd.requests`.

    Use it to assert which requests the code under test has sent. Iterating yields the requests, oldest first. Printing
    shows the most recent ones as a table.

    Example:

        with Cluster() as etcd:
            assert etcd.requests.count(method="Put", prefix="locks/") == 0
    """

    count = blocking(RequestLog.count)
    filter = blocking(RequestLog.filter)
    wait = blocking(RequestLog.wait)
    tail = blocking(RequestLog.tail)
    clear = blocking(RequestLog.clear)


class ClusterFacade(SyncFacade):
    """The methods of `Cluster` and of its awaitable form."""

    _inner: AsyncCluster

    def __repr__(self) -> str:
        return format_repr(self, lambda: self._inner.summary)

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
        return self.urls[0]

    @property
    def host(self) -> str:
        """The host of `url`, for clients that take no URL."""
        return str(urlsplit(self.url).hostname)

    @property
    def port(self) -> int:
        """The port of `url`."""
        return int(self.url.rpartition(":")[2])

    # -- members ------------------------------------------------------------------------------------------------------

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

    # -- faults of members and the store --------------------------------------------------------------------------------

    kill = blocking(LocalFaults.kill, of="faults")
    pause = blocking(LocalFaults.pause, of="faults")
    resume = blocking(LocalFaults.resume, of="faults")
    lose_leader = blocking(LocalFaults.lose_leader, of="faults")
    partition = blocking(LocalFaults.partition, of="faults")
    heal = blocking(LocalFaults.heal, of="faults")
    delay_member = blocking(LocalFaults.delay_member, of="faults")
    drop = blocking(LocalFaults.drop, of="faults")
    fill_quota = blocking(LocalFaults.fill_quota, of="faults")
    free_quota = blocking(LocalFaults.free_quota, of="faults")
    compact = blocking(LocalFaults.compact, of="faults")
    expire = blocking(LocalFaults.expire, of="faults")

    # -- requests and their faults ------------------------------------------------------------------------------------

    @property
    def requests(self) -> Requests:
        """The requests to the client ports since the start or the last `reset`. `put`, `get` and `keys` send none."""
        self._check_started()
        return Requests(self._thread, self._inner.requests)

    fail = blocking(RequestFaults.fail, of="request_faults", handle=Fault)
    delay = blocking(RequestFaults.delay, of="request_faults", handle=Fault)
    hang = blocking(RequestFaults.hang, of="request_faults", handle=Fault)
    lose_response = blocking(RequestFaults.lose_response, of="request_faults", handle=Fault)
    drop_watches = blocking(RequestFaults.drop_watches, of="request_faults", handle=Fault)
    end_faults = blocking(RequestFaults.clear, of="request_faults")

    # -- state and time -----------------------------------------------------------------------------------------------

    snapshot = blocking(Snapshots.create, of="snapshots")
    restore = blocking(Snapshots.restore, of="snapshots")
    reset = blocking(Snapshots.reset, of="snapshots")
    advance = blocking(VirtualClock.advance, of="clock")

    # -- shortcuts for setup and assertions --------------------------------------------------------------------------

    put = blocking(shortcuts.put)
    get = blocking(shortcuts.get)
    keys = blocking(shortcuts.keys)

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
