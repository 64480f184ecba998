"""The cluster DNS server: resolves Services and pods, and forwards other queries to the host's resolvers.

Upstream: CoreDNS.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype

from apiserver.nodes.cluster_dns.names import ClusterNames
from apiserver.protocols.forwarding import serve_connections, write_and_drain
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.sockets.dialing import dial_streams

MAX_QUERIES = 1000
"""The maximum number of concurrent queries.

Further ones are dropped, and clients retry them. It equals max_concurrent in the Corefile of kubeadm.
"""
MAX_ALIASES = 8
"""The maximum length of a CNAME chain. ExternalName Services can form a loop; a longer chain is returned unresolved."""
MAX_CACHED, MAX_CACHED_QUERY_BYTES = 1000, 512
"""The maximum number of cached responses, and the largest query whose response is cached.

The cache is cleared when it is full, or when a Service or its endpoints change. 512 bytes is the size limit of plain
DNS over UDP.
"""
RESOLVER_TIMEOUT_S = 2.0
"""The time for one of the host's resolvers. Two can be tried within the 5 s that glibc waits for us."""
IDLE_S = 10.0
"""The idle timeout of a TCP connection (RFC 7766, section 6.2.3)."""


class _NoNames:
    """Takes the place of ClusterNames in a server that knows no Services."""

    changes = 0

    def resolve(self, query: dns.message.Message) -> dns.message.Message | None:
        return None


class DnsServer:
    """Serves DNS queries.

    Args:
        names: The names of the cluster. With None, all queries are forwarded, as the resolver of a node does.
        resolvers: Returns the (address, port) of the upstream servers, best first. With None, no other name exists.
        on_response: Called with the IP address of a client, and the response that it is sent.
    """

    def __init__(
        self,
        names: ClusterNames | None,
        resolvers: Callable[[], Sequence[tuple[str, int]]] | None,
        on_response: Callable[[str, bytes], object] = lambda client, response: None,
    ) -> None:
        self.on_response = on_response
        self._names = names or _NoNames()
        self._resolvers = resolvers
        self._tasks = Tasks(on_failure=lambda error: None)  # the client times out, as after a lost datagram
        self._cache: dict[bytes, bytes] = {}
        self._changes = 0

    async def serve(self, datagrams: socket.socket, listener: socket.socket) -> None:
        """Serves queries until cancelled, and then closes the sockets. They must be bound and non-blocking."""
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(lambda: _Datagrams(self), sock=datagrams)
        try:
            async with await serve_connections(listener, self._serve_connection, "DNS connection"):
                await loop.create_future()
        finally:
            transport.close()
            await self._tasks.stop()

    def start(self, work: Coroutine[None, None, None]) -> None:
        """Runs a task in the background; drops it if there are too many."""
        if len(self._tasks) >= MAX_QUERIES:
            work.close()
            return
        self._tasks.start(work, "DNS query")

    async def _serve_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while True:
            async with asyncio.timeout(IDLE_S):
                payload = await _read_message(reader)
            reply = await self.resolve(payload, over_tcp=True)
            if reply is None:
                return
            self.on_response(writer.get_extra_info("peername")[0], reply)
            await write_and_drain(writer, struct.pack("!H", len(reply)) + reply)

    async def resolve(self, payload: bytes, *, over_tcp: bool = False) -> bytes | None:
        """Returns the response to a DNS message, or None if the message is not a valid query."""
        id, key = payload[:2], payload[2:]
        if self._changes != self._names.changes or len(self._cache) >= MAX_CACHED:
            self._cache.clear()
            self._changes = self._names.changes
        if key in self._cache:
            return id + self._cache[key]
        try:
            query = dns.message.from_wire(payload)
        except dns.exception.DNSException:
            return None
        if len(query.question) != 1 or query.flags & dns.flags.QR:  # QR marks a response.
            return None
        try:
            response = self._names.resolve(query)
        except dns.exception.DNSException:  # the query or a Service contains a name that cannot exist
            return _build_failure(query).to_wire()
        if response is None:
            relayed = await self._forward(payload, over_tcp)
            if relayed is not None:
                return relayed
            response = _build_failure(query)
            if self._resolvers is None:
                response.set_rcode(dns.rcode.NXDOMAIN)
        elif all(len(rrset) == 1 and rrset.rdtype != dns.rdatatype.CNAME for rrset in response.answer):
            reply = response.to_wire()
            if len(key) <= MAX_CACHED_QUERY_BYTES:
                self._cache[key] = reply[2:]
            return reply
        await self._follow_cnames(query, response)
        return response.to_wire(max_size=65535 if over_tcp else max(512, query.payload), prefer_truncation=True)

    async def _follow_cnames(self, query: dns.message.Message, response: dns.message.Message) -> None:
        """Adds the records of the name to which a CNAME record points: clients do not query it themselves."""
        rdtype = query.question[0].rdtype
        for _ in range(MAX_ALIASES):
            last = response.answer[-1] if response.answer else None
            if last is None or last.rdtype != dns.rdatatype.CNAME or rdtype == dns.rdatatype.CNAME:
                return
            onward = dns.message.make_query(last[0].target, rdtype)
            resolved = self._names.resolve(onward)
            if resolved is None:
                relayed = await self._forward(onward.to_wire(), over_tcp=False)
                with contextlib.suppress(dns.exception.DNSException):  # the resolver sent garbage
                    resolved = dns.message.from_wire(relayed) if relayed else None
            if resolved is None or not resolved.answer:
                return
            response.answer += resolved.answer

    async def _forward(self, payload: bytes, over_tcp: bool) -> bytes | None:
        """Forwards the query unchanged, and returns the first response."""
        for address in self._resolvers() if self._resolvers else ():
            with contextlib.suppress(OSError, TimeoutError, asyncio.IncompleteReadError):
                async with asyncio.timeout(RESOLVER_TIMEOUT_S):
                    return await (_query_tcp if over_tcp else _query_udp)(address, payload)
        return None


def _build_failure(query: dns.message.Message) -> dns.message.Message:
    response = dns.message.make_response(query, recursion_available=True)
    response.set_rcode(dns.rcode.SERVFAIL)
    return response


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, server: DnsServer) -> None:
        self._server = server

    def connection_made(self, transport: Any) -> None:
        self._transport: asyncio.DatagramTransport = transport

    def datagram_received(self, data: bytes, address: tuple[str, int]) -> None:
        self._server.start(self._respond(data, address))

    async def _respond(self, payload: bytes, address: tuple[str, int]) -> None:
        reply = await self._server.resolve(payload)
        if reply is not None:
            self._server.on_response(address[0], reply)
            self._transport.sendto(reply, address)


async def _query_udp(address: tuple[str, int], payload: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        sock.connect(address)
        sock.send(payload)
        return await loop.sock_recv(sock, 65535)


async def _query_tcp(address: tuple[str, int], payload: bytes) -> bytes:
    reader, writer = await dial_streams(*address)
    with contextlib.closing(writer):
        writer.write(struct.pack("!H", len(payload)) + payload)
        return await _read_message(reader)


async def _read_message(reader: asyncio.StreamReader) -> bytes:
    """Reads a length-prefixed message from a TCP stream (RFC 1035, section 4.2.2)."""
    (size,) = struct.unpack("!H", await reader.readexactly(2))
    return await reader.readexactly(size)
