"""The handle of the request log, which LocalCluster returns. node_handles.py has those of nodes and pods.

Like the cluster's own methods, its methods block until they are done and can be called from any thread.
"""

from __future__ import annotations

from apiserver.server.fault_injection import LoggedRequest, RequestLog
from apiserver.testing.aio import AsyncLocalCluster
from kvcluster.support.faults.handles import LogHandle
from kvcluster.support.process.loop_thread import LoopThread, blocking


class Requests(LogHandle[LoggedRequest]):
    """The API server's request log, as returned by `kube.requests`.

    Use it to assert which requests the code under test has sent. Iterating yields the requests, oldest first. Printing
    shows the most recent ones as a table.

    Example:

        patches = kube.requests.count(verb="patch")
        print(kube.requests)
    """

    def __init__(self, thread: LoopThread, cluster: AsyncLocalCluster) -> None:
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
