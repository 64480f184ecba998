"""IP addresses of simulated nodes and their pods.

Node i has the i-th address of NODE_NETWORK, and the i-th /24 of POD_NETWORK for its pods. A pod gets the next free address;
released addresses are reused as late as possible. The addresses are unique, but not reachable.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv4Network, ip_network

POD_NETWORK = IPv4Network("10.128.0.0/9")
NODE_NETWORK = IPv4Network("172.16.0.0/12")
MAX_NODES = 2 ** (24 - POD_NETWORK.prefixlen)
VARIANT_STRIDE = 84
"""How far apart the first pod addresses of two successive variants are: a third of the 253 addresses of a node."""


class AddressesExhaustedError(Exception):
    """All pod addresses of a node are in use."""


def pod_network(index: int) -> str:
    """Returns the pod CIDR of node `index`, such as "10.128.0.0/24". Raises ValueError beyond MAX_NODES."""
    if not 0 <= index < MAX_NODES:
        raise ValueError(f"a fleet has at most {MAX_NODES} nodes")
    return str(IPv4Network((int(POD_NETWORK.network_address) + (index << 8), 24)))


def node_address(index: int) -> str:
    return str(NODE_NETWORK.network_address + index + 2)


class PodAddresses:
    """The IP allocator for the pods of one node, keyed by pod UID. `variant` selects the address to start at."""

    def __init__(self, cidr: str, variant: int = 0) -> None:
        network = ip_network(cidr)
        # Skip the network address, the bridge's address (the first one) and the broadcast address.
        self._first = int(network.network_address) + 2
        self._count = max(network.num_addresses - 3, 0)
        self._next = variant * VARIANT_STRIDE % max(self._count, 1)
        self._by_uid: dict[str, str] = {}
        self._by_address: dict[str, str] = {}

    def allocate(self, uid: str) -> str:
        """Returns the pod's address, allocating one if it has none. Raises AddressesExhaustedError."""
        known = self._by_uid.get(uid)
        return self.allocate_new(uid) if known is None else known

    def allocate_new(self, uid: str) -> str:
        """Gives the pod another address than the one that it may have. Raises AddressesExhaustedError."""
        for _ in range(self._count):
            address = str(IPv4Address(self._first + self._next))
            self._next = (self._next + 1) % self._count
            if address not in self._by_address:
                self.record(uid, address)
                return address
        raise AddressesExhaustedError("the node has no free pod IP addresses")

    def record(self, uid: str, address: str) -> None:
        """Records an address that the pod already has, for example from an earlier run."""
        self.release(uid)
        self._by_uid[uid] = address
        self._by_address[address] = uid

    def mark_reusable(self, uid: str) -> None:
        """Makes the address of a terminated pod available to other pods. It stays in that pod's status."""
        address = self._by_uid.get(uid, "")
        if self._by_address.get(address) == uid:
            del self._by_address[address]

    def release(self, uid: str) -> None:
        self.mark_reusable(uid)
        self._by_uid.pop(uid, None)
