"""The end of the network that belongs to one pod."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from apiserver.objects import api
from apiserver.sandbox.pod_link import PodLink
from apiserver.sandbox.pod_link_init import build_hardware_address
from apiserver.testing.pod_network.packets import ETHERNET


class Link:
    """The network of one pod, of the pods with `hostNetwork` on one node, or of the gateway.

    Attributes:
        pod: The pod as it was when its last process joined; None for the gateway.
        users: The number of containers that have joined and not left.
        containers: The names of the containers that have ever joined. The pod's others are only simulated.
        searches: The search domains of the pod's resolver.
        is_down: Whether the node has failed. Then no packet passes.
        is_waiting: Whether the pod's last connection or lookup has failed.
        on_warning: Gets the warning for a connection that only some clusters would allow.
    """

    def __init__(self, opened: PodLink, address: str, pod: api.Pod | None) -> None:
        self.opened = opened
        self.address = address
        self.pod = pod
        self.users = 0
        self.containers: set[str] = set()
        self.searches: list[str] = []
        self.is_down = False
        self.is_waiting = False
        self.on_warning: Callable[[str], object] = lambda message: None
        self._hardware_address = build_hardware_address(address)

    @property
    def node(self) -> str:
        return "" if self.pod is None else self.pod["spec"].get("nodeName") or ""

    @property
    def name(self) -> str:
        return "the cluster" if self.pod is None else name_object("pod", self.pod)

    def send(self, frame: bytearray | memoryview) -> None:
        """Passes a frame to the pod. If its queue is full, the frame is lost, as on any network."""
        frame[ETHERNET : ETHERNET + 6] = self._hardware_address
        with suppress(OSError):
            self.opened.wire.send(frame)


def name_object(kind: str, obj: api.Pod | api.Service) -> str:
    """Returns a name such as "pod/web", with the namespace unless that is the default one."""
    name, namespace = obj["metadata"]["name"], obj["metadata"]["namespace"]
    return f"{kind}/{name}" if namespace == "default" else f"{kind}/{name} in {namespace}"
