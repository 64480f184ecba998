"""The servers that are no pods: DNS, the API server, and the relay to the URLs of `route_service`.

Their sockets belong to this process, but to a network of their own. So they take no port from any pod.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Mapping
from contextlib import AsyncExitStack

from apiserver.nodes.cluster_dns import ClusterNames, DnsServer
from apiserver.nodes.network_view import NetworkView
from apiserver.objects.semantics.network_policies import DNS_PORT
from apiserver.protocols.forwarding import relay, serve_connections
from apiserver.sandbox.pod_link_init import GATEWAY
from apiserver.server import Listener
from apiserver.testing.pod_network.attempts import Attempts
from apiserver.testing.pod_network.decisions import API_PORT, RELAY_PORT
from apiserver.testing.pod_network.links import Link
from apiserver.testing.pod_network.lookups import AAAA, explain_lookup, list_spellings, read_question
from apiserver.testing.pod_network.packets import TCP, pack_ends
from apiserver.testing.pod_network.router import Router
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.sockets.dialing import dial_streams
from kvcluster.support.sockets.listening import set_connection_options

PORTS = (
    (socket.SOCK_DGRAM, DNS_PORT),
    (socket.SOCK_STREAM, DNS_PORT),
    (socket.SOCK_STREAM, API_PORT),
    (socket.SOCK_STREAM, RELAY_PORT),
)


class Gateway:
    """Serves the `PORTS` of the gateway's link. `links` has all links by their addresses."""

    def __init__(self, links: Mapping[str, Link], router: Router, view: NetworkView, attempts: Attempts) -> None:
        self._links = links
        self._router = router
        self._view = view
        self._attempts = attempts
        self._relays: set[asyncio.StreamWriter] = set()

    async def open(self, api_server: Listener, cleanup: AsyncExitStack) -> None:
        """Serves until `cleanup` is closed."""
        datagrams, dns_listener, api_listener, relay_listener = self._links[GATEWAY].opened.sockets
        tasks = Tasks(lambda error: None)  # it reports the error, which fails the test
        cleanup.push_async_callback(tasks.stop)
        dns = DnsServer(ClusterNames(self._view), resolvers=None, on_response=self._record_lookup)
        tasks.start(dns.serve(datagrams, dns_listener), "DNS server for processes")

        await api_server.open_tls()
        set_connection_options(api_listener)
        cleanup.callback((await api_server.serve_socket(api_listener)).close)
        cleanup.callback(self._abort_relays)
        cleanup.callback((await serve_connections(relay_listener, self._relay, "relay to a routed Service")).close)

    def _record_lookup(self, address: str, response: bytes) -> None:
        client = self._links.get(address)
        queried, query_type = read_question(response)
        # A program that tries IPv6 first also asks for the names in /etc/hosts, and then finds their IPv4 address there.
        if client is None or query_type == AAAA or queried.endswith(".arpa"):
            return
        spellings = list_spellings(queried, client.searches)
        # All queries of one lookup belong to the name under which its first query has failed.
        failed = [name for name in spellings if self._attempts.has_failed(client.name, f"the name {name}")]
        for name in failed or spellings[:1]:
            self._router.record(client, f"the name {name}", explain_lookup(self._view, name, client.searches))

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        leg = self._router.flows.legs[TCP].get(pack_ends((GATEWAY, RELAY_PORT), writer.get_extra_info("peername")))
        if leg is None or (delivery := leg.flow.delivery).relay is None:
            return
        try:
            other_reader, other_writer = await dial_streams(*delivery.relay)
        except OSError:
            self._router.record(leg.flow.client, delivery.destination, delivery.refusal)
            raise
        self._relays |= {writer, other_writer}
        try:
            await relay(reader, writer, other_reader, other_writer)
        finally:
            self._relays -= {writer, other_writer}

    def _abort_relays(self) -> None:
        for writer in self._relays:
            writer.transport.abort()
