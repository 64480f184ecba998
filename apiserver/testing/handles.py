"""The handle of the request log, which LocalCluster and AsyncLocalCluster return. node_handles.py has those of nodes and pods.

Like the cluster's own methods, those of `Requests` block until they are done and can be called from any thread.
"""

from __future__ import annotations

from apiserver.server.fault_injection import LoggedRequest, RequestLog
from apiserver.testing.aio import LocalBackend
from kvcluster.support.faults.handles import LogHandle
from kvcluster.support.process.loop_thread import DirectCaller, LoopThread, blocking


class Requests(LogHandle[LoggedRequest]):
    """The API server's request log, as returned by `kube.requests`.

    Use it to assert which requests the code under test has sent. Iterating yields the requests, oldest first. Printing
    shows the most recent ones as a table.

    Example:

        patches = kube.requests.count(verb="patch")
        print(kube.requests)
    """

    def __init__(self, thread: LoopThread, cluster: LocalBackend) -> None:
        self._thread = thread
        self._cluster = cluster

    @property
    def _inner(self) -> RequestLog:
        return self._cluster.fault_injector.requests  # a restore replaces it

    count = blocking(RequestLog.count)
    filter = blocking(RequestLog.filter)
    wait = blocking(RequestLog.wait)
    tail = blocking(RequestLog.tail)
    clear = blocking(RequestLog.clear)


class AsyncRequests(DirectCaller, Requests):
    """The request log of an `AsyncLocalCluster`. It has the methods of `Requests` as coroutines.

    Example:

        async with AsyncLocalCluster(nodes=0) as cluster:
            patches = await cluster.requests.count(verb="patch")
    """

    def __init__(self, cluster: LocalBackend) -> None:
        self._cluster = cluster
