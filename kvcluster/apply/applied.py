"""The result of applying a request, which the member hands from the applier to the RPC layer.

Upstream: Result in server/etcdserver/apply.
"""

from __future__ import annotations

from kvcluster.errors import EtcdError
from kvcluster.steps import STEP_BYTES


class Applied:
    """The result of an applied request.

    Attributes:
        revision: The store's revision, for the response header.
        body: The encoded response without its header (field 1). Header + body + tail is the whole response.
        tail: Pieces that follow `body`, if the response is too large to join in one step.
        error: Set if the request was rejected. Nothing has changed then, and `body` is empty.
    """

    __slots__ = ("revision", "body", "tail", "error")

    def __init__(self, revision: int, body: bytes = b"", error: EtcdError | None = None) -> None:
        self.revision = revision
        self.body = body
        self.tail: tuple[bytes, ...] = ()
        self.error = error

    @staticmethod
    def from_pieces(revision: int, pieces: list[bytes]) -> Applied:
        """Returns the result of a successful request whose body is the concatenation of `pieces`."""
        if sum(map(len, pieces)) <= STEP_BYTES:
            return Applied(revision, b"".join(pieces))
        applied = Applied(revision, pieces[0])
        applied.tail = tuple(pieces[1:])
        return applied

    def whole_body(self) -> bytes:
        """Returns `body` and `tail` in one piece, for a caller that decodes the response."""
        return b"".join((self.body, *self.tail)) if self.tail else self.body

    def __repr__(self) -> str:
        return f"Applied(revision={self.revision}, body={self.body!r}, error={self.error!r})"
