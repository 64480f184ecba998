"""Records on which node each pod address is. All nodes share one pod CIDR, so the address itself does not tell.

A pod's status has the same information, but too late: a container can send its first packet before the kubelet has
reported the pod's address.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Iterator, Sequence

from apiserver.objects.semantics.routing import ServicePort


class PodLocations:
    """The pods of the nodes that share a network, except those with `hostNetwork`.

    Attributes:
        on_added: Awaited after a pod was added. The Service proxy sets it, to write the pod's rules before the pod starts.
        host_ports: The hostPorts that other pods can reach, by the address of their pod.
        on_host_ports: Called after they have changed. The Service proxy sets it.
    """

    def __init__(self) -> None:
        self.on_added: Callable[[], Awaitable[None]] | None = None
        self.host_ports: dict[str, Sequence[ServicePort]] = {}
        self.on_host_ports: Callable[[], object] = lambda: None
        self._node_names: dict[str, str] = {}  # by the node's address
        self._pods: dict[str, tuple[str, str]] = {}  # (pod address, node address) by sandbox ID

    @contextlib.contextmanager
    def node(self, name: str, address: str) -> Iterator[None]:
        """Registers a node until the block ends, and then forgets the node and its pods."""
        self._node_names[address] = name
        try:
            yield
        finally:
            del self._node_names[address]
            self._pods = {sandbox: (pod, node) for sandbox, (pod, node) in self._pods.items() if node != address}

    async def add(self, sandbox_id: str, address: str, node_address: str) -> None:
        """Records a pod. Call it before the pod's containers start.

        Does nothing if the node is not registered, or if `address` is "", as for a sandbox that has already stopped.
        """
        if address and node_address in self._node_names:
            self._pods[sandbox_id] = address, node_address
            if self.on_added is not None:
                await self.on_added()

    def remove(self, sandbox_id: str) -> None:
        """Forgets a pod, if it was recorded."""
        self._pods.pop(sandbox_id, None)

    def set_host_ports(self, address: str, ports: Sequence[ServicePort]) -> None:
        """Replaces the hostPorts of the pod with this address."""
        self.host_ports.pop(address, None)
        if ports:
            self.host_ports[address] = ports
        self.on_host_ports()

    def nodes_by_address(self) -> dict[str, str]:
        """Returns the node name for each pod address. If an address was reused, the newest pod counts."""
        return {pod: self._node_names[node] for pod, node in self._pods.values()}

    def list_node_addresses(self) -> dict[str, str]:
        """Returns the address of each node by its name."""
        return {name: address for address, name in self._node_names.items()}
