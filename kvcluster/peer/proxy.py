"""Fault injection proxy between member processes: partitions them, and delays or drops their messages.

    python -m kvcluster.peer.proxy DIR

    a member ──▶ the proxy, at the peer's advertised URL ──▶ the peer's listen URL

DIR/links.wanted.json has the settings (links.py). After changing it, send SIGHUP: the proxy renames it to links.json once
the settings apply. If it cannot apply them, it logs the reason and removes the file.
The proxy identifies the dialer from the handshake (protocol.py), so members must use a secret and no TLS.

A cut link is silent, as when a cable is pulled: it passes no messages, and new connections wait. links.py says
which messages arrive after the partition.

Upstream: pkg/proxy.
"""

from __future__ import annotations

import asyncio
import signal
import sys
from collections import deque
from functools import partial
from pathlib import Path

from kvcluster.config import parse_url
from kvcluster.links import MAX_HELD_MESSAGES, Links
from kvcluster.member import decode_peer_message, is_for_client
from kvcluster.peer.handshake import HANDSHAKE_S
from kvcluster.peer.protocol import HELLO_BYTES, KEEPALIVE_KIND, LENGTH, URLS_KIND, decode_hello, encode_join
from kvcluster.peer.secret import NONCE_BYTES, PROOF_BYTES
from kvcluster.support.concurrency.tasks import race
from kvcluster.support.files.own_dir import read_own_file
from kvcluster.support.sockets.dialing import dial_streams
from kvcluster.support.sockets.listening import BACKLOG

CHUNK_BYTES = 64 * 1024
"""The size of one read: the default buffer limit of asyncio's streams."""


class Proxy:
    """Serves one port for each member."""

    def __init__(self, directory: Path) -> None:
        self._wanted = directory / "links.wanted.json"
        self._applied = directory / "links.json"
        self._links = Links()
        self._links_changed = asyncio.Condition()
        self._names: dict[int, str] = {}
        """Names of the members by id, learned from the connections to their ports."""
        self._servers: dict[str, asyncio.Server] = {}
        self._held: dict[tuple[str, str, asyncio.StreamWriter], list[bytes]] = {}
        """The messages that wait for the end of a partition, by sender, receiver and connection."""

    async def apply(self) -> None:
        """Applies the settings in links.wanted.json. Raises OSError if a port is in use."""
        links = Links.from_json(read_own_file(self._wanted).decode())
        for name in self._servers.keys() - links.routes.keys():
            self._servers.pop(name).close()
        for name in links.routes.keys() - self._servers.keys():
            host, port = parse_url("routes", links.routes[name][0])
            self._servers[name] = await asyncio.start_server(partial(self._serve, name), host, port, backlog=BACKLOG)
        self._links = links
        self._release_held()
        self._wanted.rename(self._applied)
        async with self._links_changed:
            self._links_changed.notify_all()

    def _release_held(self) -> None:
        """Forwards the held messages of the links that have been healed."""
        for sender, target, writer in list(self._held):
            if not self._links.is_cut(sender, target):
                messages = self._held.pop((sender, target, writer))
                if not writer.is_closing():
                    writer.writelines(messages)

    def reject(self) -> None:
        """Discards the settings in links.wanted.json. The previous settings stay in links.json."""
        self._wanted.unlink(missing_ok=True)

    async def _serve(self, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serves a connection to `target` until either side closes it."""
        writers = [writer]
        try:
            hello = await reader.readexactly(HELLO_BYTES)
            sender = 0
            if hello != encode_join():
                sender, self._names[decode_hello(hello).to] = decode_hello(hello).sender, target
            async with asyncio.timeout(2 * HANDSHAKE_S):  # the dialer gives up first
                await self._wait_healed(sender, target)
            target_reader, target_writer = await dial_streams(*parse_url("routes", self._links.routes[target][1]))
            writers.append(target_writer)
            target_writer.write(hello)
            await race(self._forward_messages(sender, target, reader, target_writer), _copy(target_reader, writer))
        except OSError, ValueError, KeyError, asyncio.IncompleteReadError:
            pass  # a member that is not running, or a client that is not a member
        finally:
            for open_writer in writers:
                open_writer.close()

    async def _wait_healed(self, sender: int, target: str) -> None:
        async with self._links_changed:
            await self._links_changed.wait_for(lambda: not self._links.is_cut(self._names.get(sender, ""), target))

    async def _forward_messages(
        self, sender: int, target: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        loop = asyncio.get_running_loop()
        due_s = 0.0
        delayed: deque[bytes] = deque()
        writer.write(await reader.readexactly(NONCE_BYTES + PROOF_BYTES))
        while True:
            try:
                header = await reader.readexactly(LENGTH.size)
                message = header + await reader.readexactly(LENGTH.unpack(header)[0])
            except OSError, asyncio.IncompleteReadError:
                # The end of the connection arrives only after the held messages.
                await self._wait_healed(sender, target)
                return
            links, name = self._links, self._names.get(sender, "")
            kind = message[LENGTH.size] if len(message) > LENGTH.size else None
            # A slow or lossy link is still alive. And no member sends its URLs again, because TCP loses nothing.
            if kind == URLS_KIND or (kind == KEEPALIVE_KIND and not links.is_cut(name, target)):
                writer.write(message)
                continue
            if links.is_cut(name, target) and _is_for_client(message):
                held = self._held.setdefault((name, target, writer), [])
                if len(held) < MAX_HELD_MESSAGES:
                    held.append(message)
            if links.should_drop(name, target):
                continue
            delay_s = links.delay_s(name, target)
            if delay_s or delayed:  # never overtakes a message that is still delayed
                due_s = max(loop.time() + delay_s, due_s)
                delayed.append(message)
                loop.call_at(due_s, lambda: writer.write(delayed.popleft()))
            else:
                writer.write(message)
                await writer.drain()


def _is_for_client(frame: bytes) -> bool:
    try:
        return is_for_client(decode_peer_message(frame[LENGTH.size :]))
    except ValueError:  # a frame of the transport itself, such as a ping or a chunk of a snapshot
        return False


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(CHUNK_BYTES):
        writer.write(data)
        await writer.drain()


async def main(directory: Path) -> None:
    proxy = Proxy(directory)
    changed = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, changed.set)
    await proxy.apply()
    while True:
        await changed.wait()
        changed.clear()
        try:
            await proxy.apply()
        except OSError as error:
            # The port of a new member is in use. Exiting would cut the links between all other members.
            print(error, file=sys.stderr, flush=True)
            proxy.reject()


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
