"""Hashes and checks passwords with bcrypt. Hashes have etcd's format: base64 of bcrypt's hash string.

bcrypt is slow on purpose, so clients could use it to overload the server. It runs on a few threads; clients take turns, each has
at most one thread, and cancelled calls are skipped.

Upstream: CheckPassword in server/auth/store.go.
"""

from __future__ import annotations

import base64
import binascii
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvcluster.errors import PasswordTooLongError, TooManyRequestsError
from kvcluster.rpc.fair import fail_with_bug
from kvcluster.rpc.status import status_of
from kvcluster.wire import ServiceCall

DEFAULT_COST: Final = 10
"""etcd's --bcrypt-cost: 2**10 rounds, about 50 ms of CPU time."""

MAX_PASSWORD_BYTES: Final = 72
"""Maximum password length. bcrypt ignores the bytes beyond it."""

MAX_CONCURRENT: Final = 2
"""Number of threads that hash or compare.

Each client gets one at a time, so with two, no single client blocks the others. More would let logins take more cores.
"""
MAX_WAITING: Final = 1000
"""Maximum number of waiting calls per client.

That is about 50 s of work at DEFAULT_COST. Further calls fail with "too many requests".
"""

Offload = Callable[[Callable[[], Any], Callable[[Callable[[], Any]], object]], object]
"""A function that runs `work()` on a thread, and then calls `then(result)` on the member's event loop.

`result()` returns the value of `work()`, or raises its exception.
"""


def run_inline(work: Callable[[], Any], then: Callable[[Callable[[], Any]], object]) -> None:
    """Runs the work at once. This is the simplest Offload."""
    then(work)


def check_length(password: str) -> None:
    """Raises PasswordTooLongError for a new password that bcrypt would truncate (etcd 3.5.1 accepts it)."""
    if len(password.encode()) > MAX_PASSWORD_BYTES:
        raise PasswordTooLongError


def hash_password(password: str, cost: int) -> str:
    import bcrypt  # noqa: PLC0415 - only authentication needs it

    bcrypt_hash = bcrypt.hashpw(password.encode()[:MAX_PASSWORD_BYTES], bcrypt.gensalt(cost))
    return base64.b64encode(bcrypt_hash).decode()


def check_password(password: str, hashed: bytes) -> bool:
    """Checks a password against a result of `hash_password`. Returns False for any other value of `hashed`.

    Ignores what exceeds MAX_PASSWORD_BYTES, because the hash may come from an etcd that accepted a longer password.
    """
    import bcrypt  # noqa: PLC0415 - only authentication needs it

    try:
        bcrypt_hash = base64.b64decode(hashed, validate=True)
        return bool(bcrypt.checkpw(password.encode()[:MAX_PASSWORD_BYTES], bcrypt_hash))
    except binascii.Error, ValueError:
        return False


def dummy_hash(cost: int) -> bytes:
    """Returns a dummy hash that no password matches. Comparing with it takes as long as for an existing user."""
    return base64.b64encode(b"$2b$%02d$" % cost + b"." * 53)


class PasswordQueue:
    """Queue for hashing and comparing. `call.peer` identifies the client."""

    def __init__(self, offload: Offload) -> None:
        self._offload = offload
        self._running: set[str] = set()
        """Clients that currently occupy a thread."""
        self._waiting: dict[str, deque[tuple[ServiceCall, Callable[[], Any], Callable[[Any], object]]]] = {}

    def run(self, call: ServiceCall, work: Callable[[], Any], then: Callable[[Any], object]) -> None:
        """Calls then(work()) later, or neither if `call` was cancelled meanwhile.

        Fails the call if its client has too many waiting calls, or if one of the two functions raises an exception.
        """
        waiting = self._waiting.setdefault(call.peer, deque())
        if len(waiting) >= MAX_WAITING:
            call.fail(*status_of(TooManyRequestsError()))
            return
        waiting.append((call, work, then))
        self._next()

    def _next(self) -> None:
        while len(self._running) < MAX_CONCURRENT:
            client = next((client for client in self._waiting if client not in self._running), None)
            if client is None:
                return
            waiting = self._waiting.pop(client)
            call, work, then = waiting.popleft()
            if waiting:
                self._waiting[client] = waiting  # at the end of the queue
            if call.is_active:
                self._running.add(client)
                self._offload(work, partial(self._done, client, call, then))

    def _done(self, client: str, call: ServiceCall, then: Callable[[Any], object], result: Callable[[], Any]) -> None:
        self._running.discard(client)
        _run_queued(call, lambda: then(result()))
        self._next()


def _run_queued(call: ServiceCall, work: Callable[[], object]) -> None:
    try:
        work()
    except Exception as error:
        fail_with_bug(call, error)
