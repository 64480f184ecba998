"""In-process peer transport: passes messages on without encoding them, and can inject network faults."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from kvcluster.links import Links
from kvcluster.member import PeerMessage

Deliver = Callable[[PeerMessage], object]


class MemoryNetwork:
    """An in-memory network. It delivers in order, in the next event loop iteration, unless `links` injects a fault.

    Messages to a missing member are lost, even if the member rejoins while they are in flight: it may have reverted to
    an earlier state, and the old messages would make it conclude that it has lost data.
    """

    def __init__(self) -> None:
        self._deliver: dict[int, Deliver] = {}
        self._names: dict[int, str] = {}
        self.links = Links()
        """Faults of the links between members, by the names given to `register`."""

    def register(self, member_id: int, deliver: Deliver, name: str = "") -> MemoryTransport:
        """Registers the function that receives messages to `member_id`."""
        self._deliver[member_id] = deliver
        self._names[member_id] = name
        return MemoryTransport(self, member_id)

    def unregister(self, member_id: int) -> None:
        self._deliver.pop(member_id, None)

    def _send(self, sender: int, messages: Sequence[PeerMessage]) -> None:
        loop = asyncio.get_running_loop()
        for message in messages:
            loop.call_soon(self._on_arrival, sender, message, self._deliver.get(message.to))

    def _on_arrival(self, sender: int, message: PeerMessage, deliver: Deliver | None) -> None:
        if not self.links.are_healthy and message.to in self._names:
            names = self._names[sender], self._names[message.to]
            if self.links.should_drop(*names):
                return
            if delay_s := self.links.delay_s(*names):
                asyncio.get_running_loop().call_later(delay_s, self._deliver_if_joined, message, deliver)
                return
        self._deliver_if_joined(message, deliver)

    def _deliver_if_joined(self, message: PeerMessage, deliver: Deliver | None) -> None:
        if deliver is not None and deliver is self._deliver.get(message.to):
            deliver(message)


class MemoryTransport:
    """The PeerTransport of one member."""

    __slots__ = ("_network", "_member_id")

    def __init__(self, network: MemoryNetwork, member_id: int) -> None:
        self._network = network
        self._member_id = member_id

    def send(self, messages: Sequence[PeerMessage]) -> None:
        self._network._send(self._member_id, messages)
