"""The methods that `Cluster` and `AsyncCluster` have in common, but that members in other processes cannot offer."""

from __future__ import annotations

from kvcluster.cluster.in_process.faults import LocalFaults
from kvcluster.cluster.in_process.request_faults import RequestFaults
from kvcluster.cluster.in_process.request_log import LoggedRequest, RequestLog
from kvcluster.cluster.in_process.snapshots import Snapshots
from kvcluster.cluster.methods import ClusterMethods
from kvcluster.support.faults.handles import Fault, LogHandle
from kvcluster.support.process.loop_thread import DirectHandle, blocking
from kvcluster.support.timing.virtual_clock import VirtualClock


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


class AsyncRequests(DirectHandle, Requests):
    """The request log of an `AsyncCluster`. It has the methods of `Requests` as coroutines.

    Example:

        async with AsyncCluster(port=0, intercept_requests=True) as cluster:
            assert await cluster.requests.count(method="Put") == 0
    """


class InProcessMethods(ClusterMethods):
    """Adds the faults of single requests, snapshots and time."""

    lose_leader = blocking(LocalFaults.lose_leader, of="faults")

    fail = blocking(RequestFaults.fail, of="_intercepted", handle=Fault)
    delay = blocking(RequestFaults.delay, of="_intercepted", handle=Fault)
    hang = blocking(RequestFaults.hang, of="_intercepted", handle=Fault)
    lose_response = blocking(RequestFaults.lose_response, of="_intercepted", handle=Fault)
    drop_watches = blocking(RequestFaults.drop_watches, of="_intercepted", handle=Fault)
    end_faults = blocking(RequestFaults.clear, of="_intercepted")

    snapshot = blocking(Snapshots.create, of="snapshots")
    restore = blocking(Snapshots.restore, of="snapshots")
    reset = blocking(Snapshots.reset, of="snapshots")
    advance = blocking(VirtualClock.advance, of="_virtual_clock")
