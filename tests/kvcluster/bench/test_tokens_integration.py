"""The load tester renews its auth token, whichever message a version of etcd rejects it with."""

from __future__ import annotations

import pytest

from kvcluster import pb
from kvcluster.bench.channels.tokens import AUTHENTICATE, AuthenticatedConnection, Done, Token
from kvcluster.wire import Outcome


class RejectingConnection:
    """Rejects calls without the token that it issues."""

    def __init__(self, rejection: Outcome) -> None:
        self._rejection = rejection

    def call_unary(self, path: str, payload: bytes, done: Done, metadata: dict[str, str] | None = None) -> None:
        if path == AUTHENTICATE:
            done(Outcome(code=0, details="", payload=pb.AuthenticateResponse(token="new").SerializeToString()))
        else:
            done(Outcome(0, "") if metadata == {"token": "new"} else self._rejection)


@pytest.mark.parametrize(
    ("code", "message", "is_retried"),
    [
        (16, "etcdserver: invalid auth token", True),
        (3, "etcdserver: revision of auth store is old", True),
        (2, "auth: revision in header is old", True),
        (7, "etcdserver: permission denied", False),
    ],
)
def test_a_call_with_a_rejected_token_is_retried(code: int, message: str, is_retried: bool):
    connection = RejectingConnection(Outcome(code, message))
    outcomes: list[Outcome] = []
    AuthenticatedConnection(connection, connection, Token("ada", "secret")).call_unary("/put", b"", outcomes.append)
    assert [outcome.ok for outcome in outcomes] == [is_retried]
