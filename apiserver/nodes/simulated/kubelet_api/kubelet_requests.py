"""Tells open log and exec requests what happens to their container and their node. Other pods cost one lookup."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from apiserver.nodes.simulated.containers.container_logs import find_running
from apiserver.objects import api


class KubeletRequest:
    """An open request for a container.

    Attributes:
        container: The name of the container.
        run: The run of the container when the request arrived; None if it was not running.
        container_exit: Done when that run has ended, or the pod is gone.
        node_failure: Done when the node has failed.
        node_recovery: Done when the node has recovered from that failure.
    """

    def __init__(self, pod: api.Pod, container: str) -> None:
        loop = asyncio.get_running_loop()
        self.container = container
        self.run = find_running(pod, container)
        self.container_exit: asyncio.Future[None] = loop.create_future()
        self.node_failure: asyncio.Future[None] = loop.create_future()
        self.node_recovery: asyncio.Future[None] = loop.create_future()


class KubeletRequests:
    """The open requests of all nodes of a fleet."""

    def __init__(self) -> None:
        self._by_pod: dict[str, list[KubeletRequest]] = {}
        self._by_node: dict[str, list[KubeletRequest]] = {}

    @contextmanager
    def track(self, pod: api.Pod, container: str) -> Iterator[KubeletRequest]:
        request = KubeletRequest(pod, container)
        indexes = ((self._by_pod, pod["metadata"]["uid"]), (self._by_node, pod["spec"]["nodeName"]))
        for index, key in indexes:
            index.setdefault(key, []).append(request)
        try:
            yield request
        finally:
            for index, key in indexes:
                index[key].remove(request)
                if not index[key]:
                    del index[key]

    def pod_changed(self, pod: api.Pod) -> None:
        for request in self._by_pod.get(pod["metadata"]["uid"], ()):
            if find_running(pod, request.container) != request.run:
                _signal(request.container_exit)

    def on_pod_deleted(self, pod: api.Pod) -> None:
        for request in self._by_pod.get(pod["metadata"]["uid"], ()):
            _signal(request.container_exit)

    def node_failed(self, name: str) -> None:
        for request in self._by_node.get(name, ()):
            _signal(request.node_failure)

    def node_recovered(self, name: str) -> None:
        for request in self._by_node.get(name, ()):
            if request.node_failure.done():
                _signal(request.node_recovery)


def _signal(event: asyncio.Future[None]) -> None:
    if not event.done():
        event.set_result(None)
