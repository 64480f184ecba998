"""What the containers of one pod share: the directory of its volumes, and its namespaces."""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

from apiserver.client import is_finished
from apiserver.objects import api
from kvcluster.support.files.removal import remove_dir

if TYPE_CHECKING:
    from apiserver.testing.local_backend import LocalBackend


class PodHome:
    """It outlasts the pod's processes, as a pod's sandbox does. Each user calls `acquire` first and `release` last.

    Attributes:
        directory: Has the volumes of the type emptyDir.
        starting: Held during the start of a container, because the first one creates the namespaces.
    """

    def __init__(self, cluster: LocalBackend, pod: api.Pod) -> None:
        self._metadata = pod["metadata"]
        self.directory = cluster.operators.storage.make_dir("pods", self._metadata["uid"])
        self.starting = asyncio.Lock()
        self._users = 0
        self._namespaces: list[int] = []
        self._network: object = None

    @classmethod
    async def acquire(cls, cluster: LocalBackend, pod: api.Pod) -> PodHome:
        """Returns the home of a pod. It also frees what the pods that have ended no longer need."""
        homes = cluster.operators.storage.homes
        home = homes[pod["metadata"]["uid"]] = homes.get(pod["metadata"]["uid"]) or cls(cluster, pod)
        assert isinstance(home, PodHome)
        for uid, other in list(homes.items()):
            assert isinstance(other, PodHome)
            if other is home or other._users:
                continue
            stored = await cluster.api_server.registry.find_cached(
                "pods", other._metadata["namespace"], other._metadata["name"]
            )
            is_over = stored is None or stored["metadata"]["uid"] != uid or is_finished(stored)
            if is_over and not other._users and homes.pop(uid, None) is not None:
                other.close()
                remove_dir(str(other.directory))
        home._users += 1
        return home

    def release(self) -> None:
        self._users -= 1

    def find_namespaces(self, network: object) -> list[int]:
        """Returns the `shared` of a HostPodSpec. A pod that has got another network, as after a reboot, starts anew."""
        if network is not self._network:
            self.close()
            self._network = network
        return self._namespaces

    def keep_namespaces(self, descriptors: list[int]) -> None:
        self.close()
        self._namespaces = descriptors

    def close(self) -> None:
        """Closes the namespaces. This method is idempotent."""
        while self._namespaces:
            os.close(self._namespaces.pop())
