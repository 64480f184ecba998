"""The methods that `Cluster`, `AsyncCluster` and `ProcessCluster` have in common."""

from __future__ import annotations

from urllib.parse import urlsplit

from kvcluster.cluster.faults import ClusterFaults
from kvcluster.cluster.shortcuts import Shortcuts
from kvcluster.support.process.loop_thread import LoopCaller, blocking


class ClusterMethods(LoopCaller):
    """Declares each method once. The subclass decides whether it blocks, or is a coroutine."""

    @property
    def urls(self) -> list[str]:
        """The client URL of each member."""
        raise NotImplementedError

    @property
    def url(self) -> str:
        """The client URL of the first member. Raises RuntimeError if that member has no port."""
        urls = self.urls
        if not urls or not urls[0]:
            raise RuntimeError("the cluster has no port: it is not running, or it is an AsyncCluster without port=0")
        return urls[0]

    @property
    def host(self) -> str:
        """The host of `url`, for clients that take no URL."""
        return str(urlsplit(self.url).hostname)

    @property
    def port(self) -> int:
        """The port of `url`."""
        return int(self.url.rpartition(":")[2])

    kill = blocking(ClusterFaults.kill, of="faults")
    pause = blocking(ClusterFaults.pause, of="faults")
    resume = blocking(ClusterFaults.resume, of="faults")
    partition = blocking(ClusterFaults.partition, of="faults")
    heal = blocking(ClusterFaults.heal, of="faults")
    delay_member = blocking(ClusterFaults.delay_member, of="faults")
    drop = blocking(ClusterFaults.drop, of="faults")
    fill_quota = blocking(ClusterFaults.fill_quota, of="faults")
    free_quota = blocking(ClusterFaults.free_quota, of="faults")
    compact = blocking(ClusterFaults.compact, of="faults")
    expire = blocking(ClusterFaults.expire, of="faults")

    put = blocking(Shortcuts.put, of="_shortcuts")
    get = blocking(Shortcuts.get, of="_shortcuts")
    keys = blocking(Shortcuts.keys, of="_shortcuts")
