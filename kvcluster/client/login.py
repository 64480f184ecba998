"""The login of a remote client, which all of its calls and watches share.

A login costs the server a bcrypt hash. When a token expires, all calls in flight are rejected at once, and they need only
one new token.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from kvcluster.client.errors import ClientClosedError
from kvcluster.errors import AuthNotEnabledError
from kvcluster.support.concurrency.tasks import Tasks


class Login:
    """Keeps the auth token of one client valid.

    Args:
        authenticate: Sends the user's password, and returns a token.
        metadata: The gRPC metadata of every call, which gets the token.

    Attributes:
        count: How many logins have succeeded. A caller reads it before it sends a request, and passes it to `renew`.
    """

    def __init__(self, authenticate: Callable[[], Awaitable[str]], metadata: dict[str, str]) -> None:
        self.count = 0
        self._authenticate = authenticate
        self._metadata = metadata
        self._tasks = Tasks(on_failure=lambda error: None, expected=(Exception,))  # `renew` raises the error
        self._request: asyncio.Task[None] | None = None

    def has_newer_token(self, count_at_request: int) -> bool:
        """Returns whether a newer token than that of a request has arrived, or is on its way."""
        return self.count != count_at_request or self._is_in_flight

    @property
    def _is_in_flight(self) -> bool:
        return self._request is not None and not self._request.done()

    async def renew(self, count_at_request: int) -> bool:
        """Waits for a token that is newer than the one which the server has rejected.

        The login runs in a task of its own, so a caller that is cancelled does not cancel it for the other callers.

        Args:
            count_at_request: The value of `count` when the rejected request was sent.

        Returns:
            Whether the token is fresh. Otherwise another caller has fetched it earlier, and it may be invalid again.

        Raises:
            AuthFailedError: The user name or password is incorrect. It also raises the errors of any read.
        """
        if not self._is_in_flight:
            if self.count != count_at_request:
                return False
            self._request = self._tasks.start(self._log_in(), "login to the store")
        request = self._request
        assert request is not None
        await asyncio.wait([request])
        if request.cancelled():
            raise ClientClosedError
        request.result()
        return True

    async def close(self) -> None:
        """Cancels a login in flight. Its callers get ClientClosedError."""
        await self._tasks.stop()

    async def _log_in(self) -> None:
        # The old token stays until it is replaced. A server with --client-cert-auth takes a call without a token for one of
        # the certificate's user, and its "permission denied" would never cause another login.
        try:
            self._metadata["token"] = await self._authenticate()
        except AuthNotEnabledError:
            self._metadata.pop("token", None)
        self.count += 1
