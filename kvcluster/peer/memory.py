"""In-process peer transport: passes messages on without encoding them, and can inject network faults."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

from kvcluster.links import MAX_HELD_MESSAGES, Links
from kvcluster.member import PeerMessage, is_for_client

Deliver = Callable[[PeerMessage], object]


class LinkObserver(Protocol):
    """Is told which members have stopped or started, as a TCP transport learns it from its connections."""

    def unreachable(self, member_id: int) -> None: ...

    def reachable(self, member_id: int) -> None: ...


class MemoryNetwork:
    """An in-memory network. It delivers in order, in the next event loop iteration, unless `links` injects a fault.

    Messages to a missing member are lost, even if the member rejoins while they are in flight: it may have reverted to
    an earlier state, and the old messages would make it conclude that it has lost data.
    """

    def __init__(self) -> None:
        self._deliver: dict[int, Deliver] = {}
        self._names: dict[int, str] = {}
        self._observers: dict[int, LinkObserver] = {}
        self._held: dict[tuple[str, str], list[tuple[PeerMessage, Deliver | None]]] = {}
        """The messages that wait for the end of a partition, by the names of sender and receiver."""
        self.links = Links()
        """Faults of the links between members, by the names given to `register`."""

    def register(
        self, member_id: int, deliver: Deliver, name: str = "", observer: LinkObserver | None = None
    ) -> MemoryTransport:
        """Registers the function that receives messages to `member_id`."""
        self._deliver[member_id] = deliver
        self._names[member_id] = name
        if observer is not None:
            for other_id, other in self._observers.items():
                other.reachable(member_id)
                asyncio.get_running_loop().call_soon(observer.reachable, other_id)  # once the member has started
            self._observers[member_id] = observer
        return MemoryTransport(self, member_id)

    def unregister(self, member_id: int) -> None:
        self._deliver.pop(member_id, None)
        self._observers.pop(member_id, None)
        for other in self._observers.values():
            other.unreachable(member_id)

    def forget(self, member_id: int) -> None:
        """Drops the name of an unregistered member that was removed, and the messages that wait for it or come from it."""
        name = self._names.pop(member_id, None)
        self._held = {names: held for names, held in self._held.items() if name not in names}

    def _send(self, sender: int, messages: Sequence[PeerMessage]) -> None:
        loop = asyncio.get_running_loop()
        for message in messages:
            loop.call_soon(self._on_arrival, sender, message, self._deliver.get(message.to))

    def _on_arrival(self, sender: int, message: PeerMessage, deliver: Deliver | None) -> None:
        if self._held:
            self._release_held()
        if message.to not in self._deliver and sender in self._observers:
            self._observers[sender].unreachable(message.to)
        if not self.links.are_healthy and message.to in self._names:
            if sender not in self._names:  # forgotten, so the faults of its links are unknown
                return
            names = self._names[sender], self._names[message.to]
            if self.links.is_cut(*names) and is_for_client(message):
                held = self._held.setdefault(names, [])
                if len(held) < MAX_HELD_MESSAGES:
                    held.append((message, deliver))
            if self.links.should_drop(*names):
                return
            if delay_s := self.links.delay_s(*names):
                asyncio.get_running_loop().call_later(delay_s, self._deliver_if_joined, message, deliver)
                return
        self._deliver_if_joined(message, deliver)

    def _release_held(self) -> None:
        """Delivers the held messages of the links that have been healed."""
        for names in list(self._held):
            if not self.links.is_cut(*names):
                for message, deliver in self._held.pop(names):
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
