"""Authenticates the load tester's calls, and renews the auth token when the server rejects it.

A call with an expired token has no effect, so it is retried with the new token. Its latency includes the renewal, as
with etcd's client.

Upstream: client/v3/retry_interceptor.go (refreshToken).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from kvcluster import pb
from kvcluster.client import TOKEN_ERRORS, error_of
from kvcluster.errors import AuthNotEnabledError
from kvcluster.wire import ClientConnection, Outcome

AUTHENTICATE = "/etcdserverpb.Auth/Authenticate"
MAX_RETRIES = 5
"""The maximum number of retries of one call. A new token can expire, or permissions can change, before the call arrives.

That rarely happens twice in a row. After the last retry, the call counts as an error.
"""

Done = Callable[[Outcome], object]


def is_token_error(outcome: Outcome) -> bool:
    """Returns whether a call has failed because the server rejected its token."""
    return isinstance(error_of(outcome.code, outcome.details), TOKEN_ERRORS)


class Token:
    """A user's auth token, shared by the connections to one endpoint.

    Attributes:
        metadata: The gRPC metadata for calls. A renewal replaces the object. It is empty without a user, or if the
            server has authentication disabled.
    """

    def __init__(self, user: str, password: str) -> None:
        self.metadata: dict[str, str] = {}
        self._request = pb.AuthenticateRequest(name=user, password=password).SerializeToString()
        self._waiting: list[Done] = []

    def renew(self, connection: ClientConnection, done: Done) -> None:
        """Fetches a new token, and calls `done` with the outcome. Concurrent renewals share one request."""
        self._waiting.append(done)
        if len(self._waiting) == 1:
            connection.call_unary(AUTHENTICATE, self._request, self._on_response)

    def _on_response(self, outcome: Outcome) -> None:
        if outcome.ok:
            self.metadata = {"token": pb.AuthenticateResponse.FromString(outcome.payload).token}
        elif outcome.details == AuthNotEnabledError.message:
            self.metadata, outcome = {}, Outcome(0, "")
        waiting, self._waiting = self._waiting, []
        for done in waiting:
            done(outcome)


class MetadataConnection(Protocol):
    """A transport for requests with metadata: a ClientConnection, or one stream of it (workloads/lease.py)."""

    def call_unary(self, path: str, payload: bytes, done: Done, metadata: Any = None, /) -> object: ...


class AuthenticatedConnection:
    """A UnaryConnection that sends the token with each call on `transport`, and renews it on `connection`."""

    def __init__(self, transport: MetadataConnection, connection: ClientConnection, token: Token) -> None:
        self._transport = transport
        self._connection = connection
        self._token = token

    def call_unary(self, path: str, payload: bytes, done: Done, retries: int = MAX_RETRIES) -> None:
        metadata = self._token.metadata

        def on_response(outcome: Outcome) -> None:
            if not outcome.code or not retries or not is_token_error(outcome):
                done(outcome)
            elif self._token.metadata is metadata:
                self._token.renew(self._connection, partial(self._retry, path, payload, done, retries - 1))
            else:  # another call has already renewed the token
                self.call_unary(path, payload, done, retries - 1)

        self._transport.call_unary(path, payload, on_response, metadata)

    def _retry(self, path: str, payload: bytes, done: Done, retries: int, renewal: Outcome) -> None:
        if renewal.ok:
            self.call_unary(path, payload, done, retries)
        else:
            done(renewal)
