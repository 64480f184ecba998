"""The transport between members in one process: delivery, and links that are cut, slow or lossy."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest import mock

from kvcluster.peer import MemoryNetwork
from kvcluster.raft import Message, MessageType


def heartbeat(sender: int, to: int, index: int = 0) -> Message:
    return Message(MessageType.HEARTBEAT, to, sender, 1, 0, index)


async def settle() -> None:
    """Returns after all messages so far were delivered, which happens in the next turn of the event loop."""
    await asyncio.sleep(0)
    await asyncio.sleep(0)


async def test_messages_arrive_in_order_in_the_next_turn_of_the_loop():
    network = MemoryNetwork()
    received: dict[int, list[Any]] = {1: [], 2: [], 3: []}
    transports = {id: network.register(id, received[id].append) for id in received}
    sent = [heartbeat(1, 2, index) for index in range(5)] + [heartbeat(1, 3)]
    transports[1].send(sent)
    assert received == {1: [], 2: [], 3: []}
    await settle()
    assert received == {1: [], 2: sent[:5], 3: sent[5:]}


async def test_a_cut_link_loses_all_messages_even_those_in_flight():
    network = MemoryNetwork()
    received: dict[int, list[Any]] = {1: [], 2: []}
    transports = {id: network.register(id, received[id].append, f"m{id}") for id in received}
    transports[1].send([heartbeat(1, 2)])
    network.links.groups = [["m1"], ["m2"]]
    transports[2].send([heartbeat(2, 1)])
    await settle()
    assert received == {1: [], 2: []}
    network.links.heal()
    transports[1].send([heartbeat(1, 2, 7)])
    await settle()
    assert received[2] == [heartbeat(1, 2, 7)]


async def test_messages_to_missing_members_are_lost():
    network = MemoryNetwork()
    received: list[Any] = []
    link = network.register(1, lambda message: None)
    network.register(2, received.append)
    link.send([heartbeat(1, 2), heartbeat(1, 9)])
    network.unregister(2)
    await settle()
    assert received == []


async def test_messages_to_a_member_do_not_reach_its_successor():
    network = MemoryNetwork()
    received: list[Any] = []
    link = network.register(1, lambda message: None)
    network.register(2, lambda message: None)
    link.send([heartbeat(1, 2)])
    network.unregister(2)
    network.register(2, received.append)
    await settle()
    assert received == []


async def test_slow_links_delay_messages_and_lossy_links_lose_them():
    network = MemoryNetwork()
    received: asyncio.Queue[Any] = asyncio.Queue()
    transports = {id: network.register(id, received.put_nowait, f"m{id}") for id in (1, 2, 3, 4)}
    network.links.losses["m1"] = 1.0
    network.links.delays_s["m2"] = 0.01
    transports[1].send([heartbeat(1, 2)])
    transports[3].send([heartbeat(3, 2), heartbeat(3, 2, 1), heartbeat(3, 4)])
    assert [await received.get() for _ in range(3)] == [heartbeat(3, 4), heartbeat(3, 2), heartbeat(3, 2, 1)]


async def test_a_sender_learns_only_of_missing_members_that_they_are_unreachable():
    network, observer = MemoryNetwork(), mock.Mock()
    link = network.register(1, lambda message: None, observer=observer)
    network.register(2, lambda message: None)
    link.send([heartbeat(1, 2), heartbeat(1, 9)])
    await settle()
    observer.unreachable.assert_called_once_with(9)
