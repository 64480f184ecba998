"""Opens the load tester's gRPC channels, with TLS and authentication. Their calls need no task or future.

Upstream: etcd's tools/benchmark/cmd/util.go.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from google.protobuf.message import DecodeError

from kvcluster import pb
from kvcluster.bench.channels.tokens import AuthenticatedConnection, Done, MetadataConnection, Token
from kvcluster.bench.plan import Plan
from kvcluster.client import Channel, Endpoint, open_channel, parse_endpoints
from kvcluster.errors import AuthFailedError, ConnectionLostError, KvClusterError
from kvcluster.support.encoding.varints import read_varint
from kvcluster.support.security.tls import build_grpc_client_context
from kvcluster.wire import CLIENT_LIMITS, ClientStream, Outcome, Pipeline, WireLimits

PUT = "/etcdserverpb.KV/Put"
RANGE = "/etcdserverpb.KV/Range"
STATUS = "/etcdserverpb.Maintenance/Status"
MEMBER_LIST = "/etcdserverpb.Cluster/MemberList"
CONNECT_TIMEOUT_S = 5.0
"""It allows for two retransmitted SYNs (after 1 and 3 s), when many connections open at once. Then the attempt fails."""
_REVISION_TAG = b"\x18"


class LoadError(KvClusterError):
    """The load test cannot start, or cannot continue."""


class UnaryConnection(Protocol):
    """Sends requests, and calls `done` once for each."""

    def call_unary(self, path: str, payload: bytes, done: Done, /) -> object: ...


class BenchChannel:
    """A channel whose calls carry the auth token of the plan's user, if it has one.

    Attributes:
        channel: The underlying channel, for its callbacks. Calls made directly on it have no token.
        connection: Sends unary calls.
        endpoint_index: The place of its endpoint in the plan.
        opened_s: When it was opened, on the clock of the event loop.
        tls_context: The context for further connections of the run, or None if no endpoint has TLS.
    """

    def __init__(
        self, channel: Channel, token: Token | None, endpoint_index: int, tls_context: ssl.SSLContext | None
    ) -> None:
        self.opened_s = asyncio.get_running_loop().time()
        self.tls_context = tls_context
        self.endpoint_index = endpoint_index
        self.channel = channel
        self._token = token
        self.connection = self.authenticate(channel.connection)

    @property
    def ends_gracefully(self) -> bool:
        """Whether the connection accepts no more calls, without an error. A proxy may only want to replace it."""
        connection = self.channel.connection
        return connection.is_draining and not connection.has_goaway_error

    def has_refused(self, outcome: Outcome) -> bool:
        """Returns whether a call was above the last ID of a GOAWAY. It then had no effect (RFC 9113, section 8.7)."""
        return not outcome.was_sent and self.channel.connection.is_draining

    def authenticate(self, transport: MetadataConnection) -> UnaryConnection:
        """Returns a connection that sends calls with the token over `transport`, which belongs to this channel."""
        if self._token is None:
            return transport
        return AuthenticatedConnection(transport, self.channel.connection, self._token)

    def open_pipeline(
        self,
        path: str,
        on_responses: Callable[[list[int], list[bytes]], object],
        on_failure: Callable[[int, Outcome], object],
    ) -> Callable[[Sequence[int], Sequence[bytes]], object]:
        """Returns the cheapest function that starts calls of one method: (tickets, requests). The callbacks get the tickets.

        Calls with a token are ordinary calls, because they are retried when the token expires.
        """
        if self._token is None:
            return Pipeline(self.channel.connection, path, on_responses, on_failure).call

        def on_outcome(ticket: int, outcome: Outcome) -> None:
            if outcome.ok:
                on_responses([ticket], [outcome.payload])
            else:
                on_failure(ticket, outcome)

        def call(tickets: Sequence[int], requests: Sequence[bytes]) -> None:
            for ticket, request in zip(tickets, requests, strict=True):
                self.connection.call_unary(path, request, partial(on_outcome, ticket))

        return call

    def open_stream(self, path: str, on_message: Callable[[bytes], object], on_end: Done) -> ClientStream:
        """Opens a stream with the current token. Call `log_in` first if that may have expired."""
        metadata = None if self._token is None else self._token.metadata
        return self.channel.connection.open_stream(path, on_message, on_end, metadata)

    async def log_in(self, timeout_s: float) -> None:
        """Fetches a new token, if the plan has a user. Raises LoadError."""
        token = self._token
        if token is None:
            return
        outcome = await self.wait_for(lambda done: token.renew(self.channel.connection, done), timeout_s)
        if outcome.details == AuthFailedError.message:
            raise LoadError(f"{self.channel.endpoint}: authentication failed: the user name or the password is wrong")
        if not outcome.ok:
            raise LoadError(f"{self.channel.endpoint}: authentication failed: {outcome.details} (code {outcome.code})")

    async def call(self, path: str, request: bytes, timeout_s: float) -> Outcome:
        """Sends one request and returns its outcome. Raises LoadError if no response arrives in time."""
        return await self.wait_for(lambda done: self.connection.call_unary(path, request, done), timeout_s)

    async def wait_for(self, start: Callable[[Done], object], timeout_s: float) -> Outcome:
        """Returns the outcome of the call that `start` begins. Raises LoadError if no response arrives in time."""
        completed: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()

        def done(outcome: Outcome) -> None:
            if not completed.done():
                completed.set_result(outcome)

        start(done)
        try:
            async with asyncio.timeout(timeout_s):
                return await completed
        except TimeoutError:
            raise LoadError(f"{self.channel.endpoint} did not respond within {timeout_s:g} s") from None

    def close(self) -> None:
        self.channel.close()


class RevisionReader:
    """Reads the revisions of etcd's responses.

    A member's responses are equal up to their revision. Reading only that costs half as much as protobuf.
    """

    def __init__(self) -> None:
        self._before_revision = b""

    def read(self, response: bytes) -> int:
        """Returns the revision in the header of a response, or 0 if it has none."""
        try:
            if self._before_revision and response.startswith(self._before_revision):
                return read_varint(response, len(self._before_revision))[0]
            header = pb.CompactionResponse.FromString(response).header  # it has only the field that all responses have
        except DecodeError, IndexError, OverflowError:
            return 0
        ids = pb.ResponseHeader(cluster_id=header.cluster_id, member_id=header.member_id).SerializeToString()
        if header.revision:
            self._before_revision = response[:2] + ids + _REVISION_TAG
        return int(header.revision)


def build_tls_context(plan: Plan) -> ssl.SSLContext | None:
    """Returns None if no endpoint has TLS. It blocks the event loop for up to 100 ms, so retries must not repeat it."""
    endpoints = parse_endpoints(plan.endpoints, is_tls=any(plan.tls))
    if not any(endpoint.is_tls for endpoint in endpoints):
        return None
    context: ssl.SSLContext = build_grpc_client_context(**plan.tls._asdict())
    return context


async def open_channels(
    plan: Plan,
    count: int,
    *,
    offset: int = 0,
    limits: WireLimits = CLIENT_LIMITS,
    tls_context: ssl.SSLContext | None = None,
) -> list[BenchChannel]:
    """Opens `count` connections, round-robin over the plan's endpoints from index `offset`, and logs in once at each.

    Raises:
        ConfigError: An endpoint or a TLS file is invalid.
        LoadError: A connection or the authentication failed. The other connections are closed.
    """
    endpoints = parse_endpoints(plan.endpoints, is_tls=any(plan.tls))
    context = tls_context or build_tls_context(plan)
    tokens: dict[Endpoint, Token] = {endpoint: Token(plan.user, plan.password) for endpoint in endpoints if plan.user}
    channels: list[BenchChannel] = []
    try:
        for number in range(count):
            index = (offset + number) % len(endpoints)
            endpoint = endpoints[index]
            channel = await open_channel(endpoint, context, timeout_s=CONNECT_TIMEOUT_S, limits=limits)
            channel.ping_timeout_s = plan.timeout_s  # the keepalive must not end a stall before the timeout does
            channels.append(BenchChannel(channel, tokens.get(endpoint), index, context))
        for first in channels[: len(endpoints)]:
            await first.log_in(plan.timeout_s)
    except BaseException as error:
        for opened in channels:
            opened.close()
        if isinstance(error, ConnectionLostError):
            raise LoadError(str(error)) from error
        raise
    return channels
