"""The proxy between member processes: which messages it loses or delays, and that it keeps their order."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from kvcluster.links import Links, complete_groups
from kvcluster.peer.protocol import KEEPALIVE
from kvcluster.peer.proxy import Proxy
from kvcluster.peer.secret import NONCE_BYTES, PROOF_BYTES, PeerSecret
from kvcluster.peer.tcp import TcpPeerTransport
from kvcluster.raft import Entry, EntryType, Message, MessageType
from kvcluster.support.concurrency.tasks import cancel_tasks
from tests.helpers.ports import free_ports
from tests.kvcluster.peer.gatekeepers import build_gatekeeper

DELAY_S = 0.05
NAMES = {1: "m1", 2: "m2", 3: "m3"}


class Net:
    """Three members that reach each other only through the proxy."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.proxy = Proxy(directory)
        self.links = Links()
        self.transports: dict[int, TcpPeerTransport] = {}
        self.inboxes: dict[int, asyncio.Queue[Any]] = {id: asyncio.Queue() for id in NAMES}

    async def start(self) -> None:
        ports = dict(zip(NAMES, free_ports(len(NAMES)), strict=True))
        for id in NAMES:
            sock = socket.create_server(("127.0.0.1", 0))
            url = f"http://127.0.0.1:{sock.getsockname()[1]}"
            self.links.routes[NAMES[id]] = (f"http://127.0.0.1:{ports[id]}", url)
            transport = self.transports[id] = TcpPeerTransport(
                build_gatekeeper(id, {id: ("127.0.0.1", ports[id]) for id in ports}),
                deliver=self.inboxes[id].put_nowait, unreachable=ignore, reachable=ignore, on_failure=ignore,
                secret=PeerSecret(bytes(32)),
            )  # fmt: skip
            await transport.serve(sock)
        await self.apply()
        for transport in self.transports.values():
            transport.start()
        for id, transport in self.transports.items():
            for other in NAMES.keys() - {id}:
                await transport.connected(other)

    async def apply(self) -> None:
        """Makes the proxy use the settings in `links`."""
        (self.directory / "links.wanted.json").write_text(self.links.to_json())
        await self.proxy.apply()

    def send(self, sender: int, to: int, *indexes: int) -> None:
        self.transports[sender].send([Message(MessageType.APP, to, sender, 1, 1, index) for index in indexes])

    async def receive(self, member: int) -> tuple[int, int]:
        """Returns (sender, index) of the next message."""
        message = await self.inboxes[member].get()
        return message.sender, message.index


def ignore(*_: object) -> None:
    pass


@pytest.fixture
async def net(tmp_path: Path) -> AsyncIterator[Net]:
    net = Net(tmp_path)
    await net.start()
    yield net
    net.links.heal()
    await net.apply()
    for transport in net.transports.values():
        await transport.stop()


async def test_a_partition_loses_only_messages_between_its_sides(net: Net):
    net.links.groups = complete_groups(net.links.routes, [["m1"]])
    await net.apply()
    net.send(1, 2, 1)
    net.send(3, 2, 2)
    assert await net.receive(2) == (3, 2)
    net.links.heal()
    await net.apply()
    net.send(1, 2, 3)
    assert await net.receive(2) == (1, 3), "the message from before `heal` was not lost"


async def test_a_forwarded_write_arrives_after_the_partition(net: Net):
    net.links.groups = complete_groups(net.links.routes, [["m1"]])
    await net.apply()
    net.transports[1].send([Message(MessageType.PROP, 2, 1, entries=[Entry(0, 0, EntryType.NORMAL, b"write")])])
    net.send(3, 2, 2)
    assert await net.receive(2) == (3, 2)
    net.links.heal()
    await net.apply()
    net.send(1, 2, 3)
    assert (await net.inboxes[2].get()).type is MessageType.PROP


async def test_a_forwarded_write_outlasts_its_connection(net: Net):
    net.links.groups = complete_groups(net.links.routes, [["m1"]])
    await net.apply()
    net.transports[1].send([Message(MessageType.PROP, 2, 1, entries=[Entry(0, 0, EntryType.NORMAL, b"write")])])
    for step in range(4):  # each gives the proxy some turns of the event loop
        net.send(3, 2, step)
        assert await net.receive(2) == (3, step)
        await net.transports[1].stop()
    net.links.heal()
    await net.apply()
    assert (await net.inboxes[2].get()).type is MessageType.PROP


async def test_delayed_messages_keep_their_order_when_the_delay_ends(net: Net):
    loop = asyncio.get_running_loop()
    net.links.delays_s["m2"] = DELAY_S
    await net.apply()
    sent_s = loop.time()
    net.send(1, 2, 0)
    assert await net.receive(2) == (1, 0)
    assert loop.time() - sent_s > 0.99 * DELAY_S, "the message was not delayed"
    net.send(1, 2, *range(1, 100))
    net.send(1, 3, 0)
    assert await net.receive(3) == (1, 0)  # the proxy has probably read the messages to member 2 as well
    net.links.heal()
    await net.apply()
    net.send(1, 2, *range(100, 200))
    assert [await net.receive(2) for _ in range(1, 200)] == [(1, index) for index in range(1, 200)]


async def test_a_lossy_member_does_not_affect_others(net: Net):
    net.links.losses["m3"] = 1.0
    await net.apply()
    net.send(3, 2, 1)
    net.send(1, 2, 2)
    assert await net.receive(2) == (1, 2)


@pytest.mark.parametrize("is_cut", [False, True], ids=["lossy", "cut"])
async def test_only_a_partition_loses_keepalives(tmp_path: Path, is_cut: bool):
    proxy = Proxy(tmp_path)
    proxy._names = NAMES
    proxy._links.losses["m1"] = 1.0
    proxy._links.groups = [["m1"], ["m2"]] if is_cut else [["m1", "m2"]]
    reader, writer = asyncio.StreamReader(), mock.Mock()
    reader.feed_data(bytes(NONCE_BYTES + PROOF_BYTES) + KEEPALIVE)
    forwarding = asyncio.create_task(proxy._forward_messages(1, "m2", reader, writer))
    await asyncio.sleep(0)
    await cancel_tasks([forwarding])
    assert (mock.call(KEEPALIVE) in writer.write.call_args_list) == (not is_cut)


def test_partitions_accept_only_known_members():
    links = Links({"m0": ("", ""), "m1": ("", ""), "m2": ("", "")})
    with pytest.raises(ValueError, match="there is no member m7; there are: m0, m1, m2"):
        complete_groups(links.routes, [["m7"]])
    links.groups = complete_groups(links.routes, [["m1"]])
    assert links.is_cut("m0", "m1") and not links.is_cut("m0", "m2")
    links.remove("m1")
    assert not links.is_cut("m0", "m1")


@pytest.mark.parametrize(
    ("groups", "cuts"),
    [("a", "ab ac ad"), ("a b", "ab ac ad bc bd"), ("abd bcd", "ac"), ("ab bc", "ac ad bd cd"), ("abcd b", "")],
)
def test_members_reach_each_other_if_they_share_a_group(groups: str, cuts: str):
    links = Links(groups=complete_groups("abcd", groups.split()))
    assert [a + b for a, b in links.find_cuts()] == cuts.split()
    links.isolate("b", "abcde")  # e was added after the partition
    assert {a + b for a, b in links.find_cuts()} == {*cuts.split(), "ab", "bc", "bd", "be"}
