"""The TCP peer transport: delivery, reconnects, limits, rejected members, foreign processes, the peer secret."""

from __future__ import annotations

import asyncio
import errno
import socket
import unittest.mock
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kvcluster.apply import Membership
from kvcluster.errors import ConfigError, PeerRejectedError
from kvcluster.member import LeaseRequest, encode_peer_message
from kvcluster.peer import snapshots, tcp
from kvcluster.peer.handshake import fetch_membership
from kvcluster.peer.protocol import (
    FIRST_OPTIONAL_KIND,
    HELLO_BYTES,
    LENGTH,
    RECEIPT,
    RESPONSE_BYTES,
    URLS_KIND,
    VERSIONS,
    Hello,
    ResponseKind,
    Versions,
    decode_hello,
    encode_hello,
    encode_join,
    encode_response,
)
from kvcluster.peer.secret import PeerSecret, read_secret
from kvcluster.peer.silence import ACCEPTOR_SILENT_PERIODS, SILENT_PERIODS
from kvcluster.peer.tcp import PeerLimits, TcpPeerTransport
from kvcluster.raft import ConfState, Entry, EntryType, Message, MessageType, Snapshot, chunks_of
from kvcluster.support.timing.histogram import Histogram
from tests.helpers.ports import free_ports
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.peer.gatekeepers import CLUSTER, HISTORY, build_gatekeeper, build_members

WELCOME_BYTES = RESPONSE_BYTES + HELLO_BYTES

SkipTime = Callable[[int], Awaitable[None]]


def hello(sender: int, to: int, log_id: int = 100) -> bytes:
    return encode_hello(Hello(CLUSTER, sender, to, HISTORY, log_id))


class Member:
    """A transport, and everything that it reports to its member."""

    def __init__(
        self,
        id: int,
        addresses: dict[int, tuple[str, int]],
        secret: PeerSecret | None,
        limits: PeerLimits,
        **identity: Any,
    ) -> None:
        self.inbox: asyncio.Queue[Any] = asyncio.Queue()
        self.unreachable: asyncio.Queue[int] = asyncio.Queue()
        self.reachable: asyncio.Queue[int] = asyncio.Queue()
        self.rejection: asyncio.Future[PeerRejectedError] = asyncio.get_running_loop().create_future()
        self.transport = TcpPeerTransport(
            build_gatekeeper(id, addresses, stop=self._on_stopped, **identity),
            deliver=self.inbox.put_nowait,
            unreachable=self.unreachable.put_nowait,
            reachable=self.reachable.put_nowait,
            on_failure=self._on_stopped,
            describe=lambda: b"the members",
            secret=secret,
            limits=limits,
        )

    def _on_stopped(self, error: Any) -> None:
        if not self.rejection.done():
            self.rejection.set_result(error)

    def apply_membership(self, addresses: dict[int, tuple[str, int]], removed: tuple[int, ...] = ()) -> None:
        membership = Membership()
        membership.version = self.transport.gatekeeper.identity.membership.version + 1
        membership.members, membership.removed = build_members(addresses), dict.fromkeys(removed)
        self.transport.gatekeeper.on_membership(membership)
        self.transport.update_links()


class Net:
    """The members of a cluster of `size`. Their addresses accept connections before the members start (`sockets`)."""

    def __init__(self, size: int = 2) -> None:
        self.addresses = {id: ("127.0.0.1", port) for id, port in enumerate(free_ports(size), 1)}
        self.sockets = {id: socket.create_server(address) for id, address in self.addresses.items()}
        self.members: list[Member] = []
        self.limits = PeerLimits(retry_s=0.01, handshake_s=WAIT_S, silence_s=WAIT_S)

    async def start(self, id: int, secret: PeerSecret | None = None, **identity: Any) -> Member:
        """Starts a member. `identity` has further arguments of `build_gatekeeper`."""
        member = Member(id, self.addresses, secret, self.limits, **identity)
        self.members.append(member)
        listening = self.sockets.pop(id, None)
        if listening is not None:
            await member.transport.serve(listening)
        member.transport.start()
        return member

    def url(self, id: int) -> str:
        return build_members(self.addresses)[id].peer_urls[0]

    async def dial(self, id: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connects to a member like any other client."""
        return await asyncio.open_connection(*self.addresses[id])


@pytest.fixture
async def net() -> AsyncIterator[Net]:
    net = Net()
    yield net
    for member in net.members:
        await member.transport.stop()
    for listening in net.sockets.values():
        listening.close()


def append(sender: int, to: int, index: int = 0, size: int = 0) -> Message:
    entries = [Entry(1, index + 1, EntryType.NORMAL, bytes(size))] if size else []
    return Message(MessageType.APP, to, sender, 1, 1, index, entries)


async def exchange(sender: Member, receiver: Member, message: Message) -> None:
    """Waits for the link between the members, sends a message, and checks that it arrives."""
    await sender.transport.connected(receiver.transport.member_id)
    sender.transport.send([message])
    assert await receiver.inbox.get() == message


async def test_messages_arrive_in_order(net: Net):
    one, two = await net.start(1), await net.start(2)
    await exchange(one, two, append(1, 2))
    await exchange(two, one, append(2, 1))
    sent = [append(1, 2, index, size=index * 100) for index in range(1, 200)] + [LeaseRequest(1, 2, 1, 5, 77)]
    one.transport.send(sent[:100])
    one.transport.send(sent[100:])
    assert [await two.inbox.get() for _ in sent] == sent
    assert one.transport.sent_bytes[2] == two.transport.received_bytes[1]


async def test_round_trips_are_measured(net: Net, monkeypatch: pytest.MonkeyPatch):
    times: asyncio.Queue[float] = asyncio.Queue()
    net.limits = net.limits._replace(silence_s=0.05)
    monkeypatch.setattr(Histogram, "add", lambda durations, taken_s: times.put_nowait(taken_s))
    await net.start(1)
    await net.start(2)
    assert min([await times.get() for _ in range(5)]) > 0


async def test_messages_sent_while_connecting_are_kept(net: Net):
    """So members that start together lose no messages, although the other one already listens and does not respond yet."""
    one = await net.start(1)
    one.transport.send([append(1, 2, 1), append(1, 2, 2)])
    one.transport.send([append(1, 2, 3)])
    two = await net.start(2)
    await one.transport.connected(2)
    one.transport.send([append(1, 2, 4)])
    assert [(await two.inbox.get()).index for _ in range(4)] == [1, 2, 3, 4]
    assert not one.transport.dropped_sends and one.unreachable.empty()


async def test_messages_kept_while_connecting_have_a_size_limit(net: Net):
    net.limits = net.limits._replace(max_held_bytes=2000)
    one = await net.start(1)
    one.transport.send([append(1, 2, 1, size=1500)])
    one.transport.send([append(1, 2, 2, size=1500)])
    assert one.unreachable.get_nowait() == 2 and one.transport.dropped_sends[2] == 1
    two = await net.start(2)
    assert (await two.inbox.get()).index == 1
    await exchange(one, two, append(1, 2, 3))


async def test_a_member_connects_at_once_to_one_that_has_connected_to_it(net: Net):
    """Without waiting for the next attempt."""
    net.limits = net.limits._replace(retry_s=10 * WAIT_S)
    net.sockets.pop(2).close()
    one = await net.start(1)
    assert await one.unreachable.get() == 2
    net.sockets[2] = socket.create_server(net.addresses[2])
    two = await net.start(2)
    await exchange(one, two, append(1, 2))


async def test_a_message_of_20_megabytes_arrives(net: Net):
    one, two = await net.start(1), await net.start(2)
    await exchange(one, two, append(1, 2))
    snapshot = append(1, 2, 9, size=20_000_000)
    one.transport.send([snapshot])
    assert await two.inbox.get() == snapshot


async def test_a_small_snapshot_waits_for_a_member_that_is_being_dialed(net: Net):
    one = await net.start(1)
    data = [bytes([number]) * 1003 for number in range(20)]
    snapshot = Snapshot(9, 1, ConfState((1, 2)), data)
    one.transport.send([Message(MessageType.SNAP, 2, 1, 1, snapshot=snapshot), append(1, 2, 9)])
    two = await net.start(2)
    chunks = chunks_of((await two.inbox.get()).snapshot.data)
    assert b"".join(chunks) == b"".join(data)
    assert await two.inbox.get() == append(1, 2, 9)
    assert two.transport.received_snapshots == {1: 1}


async def begin_transfer(net: Net, data: list[bytes]) -> tuple[Member, Member, Any]:
    """Sends a snapshot, and waits until the window is full. Returns both members and the IncomingSnapshot."""
    one, two = await net.start(1), await net.start(2)
    await exchange(one, two, append(1, 2))
    arrived = asyncio.Semaphore(0)
    two.transport.chunk_arrived = arrived.release
    one.transport.send([Message(MessageType.SNAP, 2, 1, 1, snapshot=Snapshot(9, 1, ConfState((1, 2)), data))])
    for _ in range(snapshots.WINDOW_CHUNKS):
        await arrived.acquire()
    return one, two, (await two.inbox.get()).snapshot.data


async def test_a_snapshot_above_the_largest_message_is_sent_as_fast_as_it_is_consumed(net: Net):
    net.limits = net.limits._replace(max_message_bytes=1 << 20)
    data = [bytes([number]) * 1_000_003 for number in range(6)]
    one, two, incoming = await begin_transfer(net, data)
    await exchange(one, two, append(1, 2, 9))  # other messages pass the waiting snapshot
    assert incoming.size_bytes - incoming.missing_bytes == snapshots.WINDOW_CHUNKS * snapshots.CHUNK_BYTES
    arrived = asyncio.Semaphore(0)
    two.transport.chunk_arrived = arrived.release
    received = []
    for chunk in incoming.take_chunks():
        if chunk is None:
            await arrived.acquire()
        else:
            received.append(chunk)
    assert b"".join(received) == b"".join(data)
    assert two.transport.received_snapshots == {1: 1}


async def test_a_new_transfer_cancels_the_unfinished_one(net: Net):
    one, two, old = await begin_transfer(net, [b"o" * (6 << 20)])
    arrived = asyncio.Semaphore(0)
    two.transport.chunk_arrived = arrived.release
    data = b"n" * (6 << 20)
    one.transport.send([Message(MessageType.SNAP, 2, 1, 1, snapshot=Snapshot(10, 1, ConfState((1, 2)), data))])
    new = (await two.inbox.get()).snapshot.data
    assert old.is_discarded

    # Chunks do not name their snapshot, so the rest of the old one would arrive as a part of the new one.
    for chunk in new.take_chunks():
        if chunk is None:
            await arrived.acquire()
        else:
            assert set(chunk) == set(b"n")
    assert two.transport.received_snapshots == {1: 1}


async def test_a_transfer_ends_on_both_sides_if_the_snapshot_is_not_consumed(net: Net):
    net.limits = net.limits._replace(snapshot_stall_s=0.2)
    one, two, incoming = await begin_transfer(net, [bytes(6 << 20)])
    assert await one.unreachable.get() == 2
    await exchange(one, two, append(1, 2, 9))
    assert incoming.is_discarded and not two.transport.received_snapshots


async def test_a_stopped_member_is_unreachable_until_it_starts(net: Net):
    net.sockets.pop(2).close()
    one = await net.start(1)
    one.transport.send([append(1, 2), append(1, 2)])
    assert await one.unreachable.get() == 2
    assert one.transport.dropped_sends[2] == 1 and one.reachable.empty()
    net.sockets[2] = socket.create_server(net.addresses[2])
    two = await net.start(2)
    assert await one.reachable.get() == 2
    await exchange(one, two, append(1, 2, 5))
    await two.transport.stop()
    while not one.unreachable.empty():
        one.unreachable.get_nowait()
    assert await one.unreachable.get() == 2, "the lost connection was not reported"


async def test_a_member_that_restarts_without_its_log_is_rejected(net: Net):
    """A member that has lost its log must not vote again. Members remember the first log ID, whoever has connected."""
    one, two = await net.start(1), await net.start(2, log_id=100)
    await exchange(two, one, append(2, 1))
    await two.transport.stop()
    again = await net.start(2, log_id=101)
    rejection = await again.rejection
    assert "member 2 lost its log and its vote" in str(rejection)
    assert isinstance(rejection, PeerRejectedError)
    again.transport.send([append(2, 1)])
    assert one.inbox.empty()
    assert not one.rejection.done()


async def test_no_message_passes_before_the_log_id_of_the_peer_is_stored(net: Net, caplog):
    save = unittest.mock.Mock(side_effect=OSError(errno.ENOSPC, "No space left on device"))
    one, two = await net.start(1, save=save), await net.start(2)
    for _ in range(3):
        one.transport.send([append(1, 2)])
        two.transport.send([append(2, 1)])
        assert (await one.unreachable.get(), await two.unreachable.get()) == (2, 1)
    save.side_effect = None
    await exchange(one, two, append(1, 2, 9))
    await exchange(two, one, append(2, 1, 9))
    assert save.call_args.args[0].peer_log_ids == {2: 100}
    assert sum("disk is full" in message for message in caplog.messages) == 1


async def test_members_meet_if_only_one_of_them_knows_the_other(net: Net):
    """Member 1 was down while member 2 was added, and learns of it only from member 2 if that one leads."""
    everybody, net.addresses = net.addresses, {1: net.addresses[1]}
    one = await net.start(1)
    net.addresses = everybody
    two = await net.start(2)
    await exchange(two, one, append(2, 1))
    await exchange(one, two, append(1, 2))
    one.apply_membership({1: everybody[1]})
    await exchange(one, two, append(1, 2))
    one.apply_membership({1: everybody[1]}, removed=(2,))
    assert "permanently removed" in str(await two.rejection)


@pytest.mark.parametrize("addresses", [b"nonsense", b"7", b"[1, []]", b'[1, ["host"]]'])
async def test_a_member_that_sends_no_valid_address_is_not_met(net: Net, addresses: bytes):
    await net.start(1)
    reader, writer = await net.dial(1)
    writer.write(hello(9, 1) + LENGTH.pack(1 + len(addresses)) + bytes([URLS_KIND]) + addresses)
    assert len(await reader.read()) == WELCOME_BYTES
    writer.close()


async def test_members_of_consecutive_releases_exchange_messages(net: Net):
    one = await net.start(1)
    two = await net.start(2, versions=Versions(VERSIONS.newest, VERSIONS.newest + 1))
    await exchange(one, two, append(1, 2))
    await exchange(two, one, append(2, 1))


async def test_a_member_without_a_common_protocol_version_stops_and_the_others_continue(caplog):
    net = Net(3)
    one, two = await net.start(1), await net.start(2)
    await exchange(one, two, append(1, 2))
    await exchange(two, one, append(2, 1))
    three = await net.start(3, versions=Versions(8, 9))
    assert "of the peer protocol, and this member 8 to 9. Upgrade by one release" in str(await three.rejection)
    for _ in range(3):
        assert await one.unreachable.get() == 3
    assert sum(message.startswith("member 1 cannot use member 3 at http://") for message in caplog.messages) == 1
    assert not (one.rejection.done() or two.rejection.done())
    await exchange(one, two, append(1, 2))
    for member in net.members:
        await member.transport.stop()


async def test_unknown_optional_messages_are_skipped(net: Net):
    one = await net.start(1)
    _, writer = await net.dial(1)
    messages = [bytes([FIRST_OPTIONAL_KIND]) + b"of a newer release", encode_peer_message(append(2, 1))]
    writer.write(hello(2, 1) + b"".join(LENGTH.pack(len(data)) + data for data in messages))
    assert await one.inbox.get() == append(2, 1)
    writer.close()


async def test_a_member_of_another_cluster_stops_only_if_a_majority_rejects_it():
    net = Net(3)
    one, stranger = await net.start(1), await net.start(3, cluster_id=0xC2)
    for _ in range(3):
        assert (await one.unreachable.get(), await stranger.unreachable.get()) == (3, 1)
    assert not (one.rejection.done() or stranger.rejection.done())
    two = await net.start(2)
    assert "cluster ID mismatch: that URL belongs to cluster c1, and this member to c2" in str(await stranger.rejection)
    await exchange(one, two, append(1, 2))
    assert not (one.rejection.done() or two.rejection.done())
    for member in net.members:
        await member.transport.stop()


@pytest.mark.parametrize(("sender", "to"), [(2, 3), (1, 1)])
async def test_a_handshake_with_wrong_ids_is_rejected(net: Net, sender: int, to: int):
    one = await net.start(1)
    reader, writer = await net.dial(1)
    message = encode_peer_message(append(sender, 1))
    writer.write(hello(sender, to) + LENGTH.pack(len(message)) + message)
    response = await reader.read()
    assert decode_hello(response[RESPONSE_BYTES:]).sender == 1
    assert one.inbox.empty()
    writer.close()


async def test_unknown_members_cannot_grow_the_identity_without_limit(net: Net):
    one = await net.start(1)
    for sender in range(100, 100 + tcp.MAX_LINKS + 5):
        reader, writer = await net.dial(1)
        writer.write(hello(sender, 1))
        await reader.read(1)
        writer.close()
    assert len(one.transport.gatekeeper.identity.peer_log_ids) == tcp.MAX_LINKS
    two = await net.start(2)
    await exchange(two, one, append(2, 1))


@pytest.mark.parametrize(
    "data",
    [
        b"GET / HTTP/1.1\r\nHost: example.\r\nAccept: */*\r\nUser-Agent: longer than a HELLO\r\n\r\n",
        hello(2, 1) + LENGTH.pack(2**32 - 1) + b"x",
        hello(2, 1) + LENGTH.pack(5) + b"\x00noise",
        hello(2, 1) + LENGTH.pack(1) + b"\x07",
    ],
)
async def test_invalid_data_closes_only_its_own_connection(net: Net, data: bytes):
    one = await net.start(1)
    reader, writer = await net.dial(1)
    writer.write(data)
    assert len(await reader.read()) in (0, WELCOME_BYTES)
    writer.close()
    assert one.inbox.empty()
    two = await net.start(2)
    await exchange(two, one, append(2, 1))


@pytest.mark.parametrize("error", [ValueError("no sense"), RuntimeError("two leaders in a term")])
@pytest.mark.logs_errors("two leaders in a term")
async def test_an_error_while_handling_a_message_closes_only_its_connection(net: Net, error: Exception):
    one, two = await net.start(1), await net.start(2)
    await exchange(two, one, append(2, 1))
    take, one.transport.deliver = one.transport.deliver, unittest.mock.Mock(side_effect=error)
    two.transport.send([append(2, 1, 1)])
    assert await two.unreachable.get() == 1
    one.transport.deliver = take
    await exchange(two, one, append(2, 1, 2))


async def test_a_message_with_the_id_of_another_sender_is_rejected(net: Net):
    one, two = await net.start(1), await net.start(2)
    await exchange(two, one, append(2, 1))
    two.transport.send([append(3, 1)])
    assert await two.unreachable.get() == 1
    assert one.inbox.empty()


async def test_unauthenticated_connections_cannot_lock_members_out(net: Net):
    one = await net.start(1, secret=SECRET)
    silent = [await net.dial(1) for _ in range(tcp.MAX_UNAUTHENTICATED + 1)]
    assert await silent[0][0].read() == b"", "the oldest connection was not closed"
    two = await net.start(2, secret=SECRET)
    await exchange(two, one, append(2, 1))
    for _, writer in silent:
        writer.close()


async def test_a_connection_without_a_complete_handshake_is_closed(net: Net):
    net.limits = net.limits._replace(handshake_s=0.05)
    await net.start(1)
    reader, writer = await net.dial(1)
    writer.write(b"kvpeer1")
    with suppress(ConnectionResetError):  # on a busy host, the timer fires before the bytes are read
        assert await reader.read() == b""
    writer.close()


async def test_another_process_on_a_members_port_does_not_stop_the_others(net: Net):
    """Another process may have taken the port. The link retries, and the member continues."""
    responded = asyncio.Event()

    def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
        writer.close()
        responded.set()

    other_process = await asyncio.start_server(respond, sock=net.sockets.pop(2))
    one = await net.start(1)
    for _ in range(2):
        responded.clear()
        await responded.wait()
    assert await one.unreachable.get() == 2
    assert not one.rejection.done()
    other_process.close()


async def test_messages_to_a_member_that_does_not_read_are_dropped(net: Net):
    net.limits = net.limits._replace(max_buffer_bytes=1_000_000)
    welcomed = asyncio.Event()

    async def welcome(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readexactly(HELLO_BYTES)
        writer.write(encode_response(ResponseKind.RESPONSE, hello(2, 1)))
        welcomed.set()

    silent_server = await asyncio.start_server(welcome, sock=net.sockets.pop(2), limit=1024)
    one = await net.start(1)
    await welcomed.wait()
    await one.transport.connected(2)
    for _ in range(40):
        one.transport.send([append(1, 2, 1, size=1_000_000)])
    assert one.transport.dropped_sends[2] > 10
    silent_server.close()


@pytest.mark.logs_errors("too large")
async def test_a_message_above_the_size_limit_is_dropped(net: Net):
    net.limits = net.limits._replace(max_message_bytes=1000)
    one, two = await net.start(1), await net.start(2)
    await exchange(one, two, append(1, 2))
    one.transport.send([append(1, 2, 1, size=2000), append(1, 2, 2)])
    assert await two.inbox.get() == append(1, 2, 2)


async def test_a_transport_can_be_stopped_twice(net: Net):
    one, two = await net.start(1), await net.start(2)
    await exchange(one, two, append(1, 2))
    await one.transport.stop()
    await one.transport.stop()
    one.transport.send([append(1, 2)])


async def send_until_lost(net: Net) -> None:
    """Stops member 2 while member 1 sends in every turn of the event loop, also in the one in which the connection is lost."""
    one, two = await net.start(1), await net.start(2)
    await exchange(one, two, append(1, 2))
    stopping = asyncio.ensure_future(two.transport.stop())
    while one.unreachable.empty():
        one.transport.send([append(1, 2)])
        await asyncio.sleep(0)
    await stopping


@pytest.mark.parametrize("module", ["asyncio", "uvloop"])
def test_sending_on_a_lost_connection_raises_no_error(module: str):
    """uvloop raises RuntimeError for a write to a closed connection, asyncio does not."""
    loops = pytest.importorskip(module)

    async def main() -> None:
        async with asyncio.timeout(WAIT_S):
            net = Net()
            await send_until_lost(net)
            for member in net.members:
                await member.transport.stop()

    with asyncio.Runner(loop_factory=loops.new_event_loop) as runner:
        runner.run(main())


async def test_a_new_address_is_used_for_the_next_connection(net: Net):
    """After `member update` the member listens at its old address until it restarts."""
    one, two = await net.start(1), await net.start(2)
    await exchange(one, two, append(1, 2))
    new_socket = socket.create_server(("127.0.0.1", 0))
    one.apply_membership({1: net.addresses[1], 2: new_socket.getsockname()[:2]})
    await exchange(one, two, append(1, 2, 1))
    await two.transport.stop()
    assert await one.unreachable.get() == 2
    net.sockets[2] = new_socket
    restarted = await net.start(2)
    await exchange(one, restarted, append(1, 2, 2))


async def test_a_member_that_missed_a_move_dials_the_announced_url(net: Net):
    net.sockets.pop(2).close()
    one = await net.start(1)
    net.sockets[2] = socket.create_server(("127.0.0.1", 0))
    new_address = net.sockets[2].getsockname()[:2]
    two = await net.start(2)
    await two.transport.connected(1)
    two.apply_membership({1: net.addresses[1], 2: new_address})
    await exchange(one, two, append(1, 2))


# ---- silence ----


@pytest.fixture
async def skip_time(net: Net, monkeypatch: pytest.MonkeyPatch) -> SkipTime:
    """Returns a function that moves the event loop's clock by some periods at once, and lets the members react."""
    net.limits = net.limits._replace(silence_s=SILENT_PERIODS * WAIT_S)  # no period ends by itself
    loop = asyncio.get_running_loop()
    real_time, skipped_s = loop.time, 0.0
    monkeypatch.setattr(loop, "time", lambda: real_time() + skipped_s)

    async def skip(periods: int) -> None:
        nonlocal skipped_s
        skipped_s += periods * net.limits.period_s
        for _ in range(10):  # more turns than a timer, a write and a read need
            await asyncio.sleep(0)

    return skip


async def test_a_link_lives_while_receipts_arrive_and_is_redialed_when_they_end(net: Net, skip_time: SkipTime):
    """No PING gets its PONG here, as on a slow link during a catch-up."""
    connections: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
    server = await asyncio.start_server(lambda _, writer: connections.put_nowait(writer), sock=net.sockets.pop(2))
    one = await net.start(1)
    first = await connections.get()
    first.write(encode_response(ResponseKind.RESPONSE, hello(2, 1)))
    await one.transport.connected(2)
    for _ in range(3 * SILENT_PERIODS):
        first.write(RECEIPT)
        await skip_time(1)
    assert not one.transport.lost_links[2]

    for _ in range(SILENT_PERIODS + 1):
        await skip_time(1)
    assert "was silent" in one.transport.describe_failure(2)
    second = await connections.get()

    # What is sent meanwhile outlasts a failed dial.
    one.transport.send([append(1, 2)])
    second.close()
    third = await connections.get()
    assert not one.transport.dropped_sends
    for opened in (first, third, server):
        opened.close()


async def test_a_part_of_a_message_gets_a_receipt_and_a_silent_dialer_is_dropped(net: Net, skip_time: SkipTime):
    await net.start(1)
    reader, writer = await net.dial(1)
    writer.write(hello(2, 1) + LENGTH.pack(1000))
    await reader.readexactly(WELCOME_BYTES)
    for _ in range(3 * SILENT_PERIODS):
        writer.write(b"x")
        await skip_time(1)
    for _ in range(ACCEPTOR_SILENT_PERIODS + 1):
        await skip_time(1)
    assert (await reader.read()).count(RECEIPT) > SILENT_PERIODS
    writer.close()


async def test_a_message_still_arrives_after_its_dialer_has_given_up(net: Net, skip_time: SkipTime):
    """So a forwarded write that timed out during a partition is applied after it, as in etcd."""
    one = await net.start(1)
    reader, writer = await net.dial(1)
    writer.write(hello(2, 1))
    await reader.readexactly(WELCOME_BYTES)
    for _ in range(3 * SILENT_PERIODS):
        await skip_time(1)
    message = encode_peer_message(append(2, 1))
    writer.write(LENGTH.pack(len(message)) + message)
    assert await one.inbox.get() == append(2, 1)
    writer.close()


async def test_idle_members_do_not_blame_each_other_for_a_stalled_event_loop(net: Net, skip_time: SkipTime):
    one, two = await net.start(1), await net.start(2)
    await exchange(one, two, append(1, 2))
    await exchange(two, one, append(2, 1))
    for _ in range(3 * SILENT_PERIODS):
        await skip_time(100)
    assert not one.transport.lost_links[2] and not two.transport.lost_links[1]


async def test_a_link_that_stays_down_is_logged_once(net: Net, skip_time: SkipTime, caplog):
    net.sockets.pop(2).close()
    one = await net.start(1)
    await one.unreachable.get()
    assert not caplog.messages, "a restart of the peer is worth no warning"
    for _ in range(3):
        await skip_time(SILENT_PERIODS)
        await one.unreachable.get()
    (warning,) = caplog.messages
    assert warning.startswith(f"member 1 cannot reach member 2 at {net.url(2)}: Connection refused")


# ---- with a secret ----


SECRET, OTHER_SECRET = PeerSecret(b"s" * 32), PeerSecret(b"a" * 32)


async def test_members_with_the_same_secret_exchange_messages(net: Net):
    one, two = await net.start(1, secret=SECRET), await net.start(2, secret=SECRET)
    await exchange(one, two, append(1, 2))
    await exchange(two, one, append(2, 1))
    assert await fetch_membership(net.url(1), secret=SECRET) == b"the members"


@pytest.mark.parametrize(
    ("secret", "wrong_secret"),
    [(SECRET, OTHER_SECRET), (SECRET, None), (None, SECRET)],
    ids=["other", "missing", "extra"],
)
async def test_a_member_with_the_wrong_secret_fails_and_the_others_continue(secret, wrong_secret):
    net = Net(3)
    async with asyncio.timeout(WAIT_S):
        one, other = await net.start(1, secret), await net.start(3, wrong_secret)
        assert await one.unreachable.get() in (2, 3)
        two = await net.start(2, secret)
        assert "Start all members with --peer-secret-file and the same file" in str(await other.rejection)
        await exchange(one, two, append(1, 2))
        await exchange(two, one, append(2, 1))
        assert not (one.rejection.done() or two.rejection.done())
        for member in net.members:
            await member.transport.stop()


@pytest.mark.parametrize(
    "response",
    [
        encode_response(ResponseKind.REJECTION, b"go away"),
        encode_response(ResponseKind.RESPONSE, hello(2, 1)),
        encode_response(ResponseKind.CHALLENGE, bytes(32)),
    ],
)
async def test_another_process_on_a_stopped_members_port_learns_nothing(net: Net, response: bytes):
    """A member never sends messages to a process that cannot prove that it knows the secret, and does not stop because of it."""
    one, two = await net.start(1, secret=SECRET), await net.start(2, secret=SECRET)
    await exchange(one, two, append(1, 2))
    await two.transport.stop()
    received: asyncio.Queue[bytes] = asyncio.Queue()

    async def pretend(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(response + encode_response(ResponseKind.RESPONSE, hello(2, 1)) + bytes(32))
        received.put_nowait(await reader.read())
        writer.close()

    other_process = await asyncio.start_server(pretend, sock=socket.create_server(net.addresses[2]))
    for _ in range(2):
        one.transport.send([append(1, 2, size=1000)])
        assert len(await received.get()) <= HELLO_BYTES + 64
    assert not one.rejection.done()
    other_process.close()


@pytest.mark.parametrize("first", [hello(2, 1), encode_join()])
async def test_a_connection_without_a_proof_can_neither_read_nor_send(net: Net, first: bytes):
    one = await net.start(1, secret=SECRET)
    reader, writer = await net.dial(1)
    message = encode_peer_message(append(2, 1))
    writer.write(first + bytes(64) + LENGTH.pack(len(message)) + message)
    response = await reader.read()
    assert response.count(b"the secrets differ") == 1 and b"the members" not in response
    assert one.inbox.empty()
    writer.close()


async def test_a_proof_is_valid_for_one_connection_only(net: Net):
    """Every connection has a new challenge, so a recorded proof is useless."""
    await net.start(1, secret=SECRET)
    first, nonce = hello(2, 1), bytes(32)
    reader, writer = await net.dial(1)
    writer.write(first)
    challenge = (await reader.readexactly(RESPONSE_BYTES + 32))[RESPONSE_BYTES:]
    proof = nonce + SECRET.prove(b"dialer  ", first, challenge, nonce)
    writer.write(proof)
    assert decode_hello((await reader.readexactly(WELCOME_BYTES))[RESPONSE_BYTES:]).sender == 1
    writer.close()
    reader, writer = await net.dial(1)
    writer.write(first + proof)
    assert b"the secrets differ" in await reader.read()
    writer.close()


def test_an_invalid_secret_file_is_reported(tmp_path: Path):
    file = tmp_path / "my secret"
    with pytest.raises(ConfigError, match=f"--peer-secret-file: {file}: No such file"):
        read_secret(str(file))
    file.write_bytes(bytes(31))
    file.chmod(0o600)
    with pytest.raises(ConfigError, match="has 31 bytes; at least 32 random bytes are required"):
        read_secret(str(file))
    file.write_bytes(bytes(32))
    read_secret(str(file))
    file.chmod(0o640)
    with pytest.raises(ConfigError, match=r"other users can read .* \(mode 0640\).*chmod 600 '.*/my secret'"):
        read_secret(str(file))
