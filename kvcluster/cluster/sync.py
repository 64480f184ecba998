"""An etcd for tests and scripts: members in a thread of this process, usable from every thread and event loop.

    with Cluster(members=3) as etcd:             # or `async with`
        etcd.url                                 # http://127.0.0.1:PORT, for any etcd client
        etcd.put("greeting", "hello")            # short forms, for a test's preparations and checks
        etcd.partition("m0", "m1,m2")
        etcd.advance(seconds=10)                 # leases expire

Calls block until they are done; `await etcd.aio.lose_leader()` is the same for coroutines.
"""

from __future__ import annotations

from typing import Any

from kvcluster.cluster import short_forms
from kvcluster.cluster.aio import AsyncCluster, LocalFaults
from kvcluster.cluster.snapshots import Snapshots
from kvcluster.configuration.arguments import with_arguments_of
from kvcluster.process.loop_thread import AwaitableFrontEnd, LoopThread, SyncFacade, blocking
from kvcluster.timing.virtual_clock import Time, VirtualClock, build_clock


class Cluster(SyncFacade[AsyncCluster]):
    """An etcd in a thread. `with` or `async with` starts and stops it. It can be started once.

    Arguments of several methods:

    member   a number from 0, or a name such as "m0"
    """

    @with_arguments_of(AsyncCluster)
    def __init__(self, *, time: Time = "real", port: int | None = None, **options: Any) -> None:
        clock = build_clock(time)
        super().__init__(
            LoopThread("the cluster", clock.new_event_loop), AsyncCluster(time=clock, port=port or 0, **options)
        )

    @property
    def urls(self) -> list[str]:
        """The URL of each member, for etcd clients."""
        return self._inner.urls

    @property
    def url(self) -> str:
        """The URL of the first member."""
        self._check_started()
        return self.urls[0]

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

    # -- faults -------------------------------------------------------------------------------------------------------

    kill = blocking(LocalFaults.kill, of="faults")
    pause = blocking(LocalFaults.pause, of="faults")
    resume = blocking(LocalFaults.resume, of="faults")
    lose_leader = blocking(LocalFaults.lose_leader, of="faults")
    partition = blocking(LocalFaults.partition, of="faults")
    heal = blocking(LocalFaults.heal, of="faults")
    delay = blocking(LocalFaults.delay, of="faults")
    drop = blocking(LocalFaults.drop, of="faults")
    fill_quota = blocking(LocalFaults.fill_quota, of="faults")
    free_quota = blocking(LocalFaults.free_quota, of="faults")
    compact = blocking(LocalFaults.compact, of="faults")
    expire = blocking(LocalFaults.expire, of="faults")

    # -- state and time -----------------------------------------------------------------------------------------------

    snapshot = blocking(Snapshots.create, of="snapshots")
    restore = blocking(Snapshots.restore, of="snapshots")
    reset = blocking(Snapshots.reset, of="snapshots")
    advance = blocking(VirtualClock.advance, of="clock")

    # -- short forms, for preparations and checks ---------------------------------------------------------------------

    put = blocking(short_forms.put)
    get = blocking(short_forms.get)
    keys = blocking(short_forms.keys)

    @property
    def aio(self) -> AwaitableCluster:
        """The same methods for coroutines: `await etcd.aio.lose_leader(…)` leaves the caller's event loop free."""
        return AwaitableCluster(self)


class AwaitableCluster(AwaitableFrontEnd, Cluster):
    """A Cluster whose methods are coroutines."""
