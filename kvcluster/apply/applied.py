"""The result of a request after it was applied, as passed from apply through member to rpc."""

from __future__ import annotations

from kvcluster.errors import EtcdError


class Applied:
    """`body` is the encoded response without its header (field 1): header + body is the whole response.

    `revision`: the store's, for the header. `error`: the request was rejected and changed nothing; body is then empty.
    """

    __slots__ = ("revision", "body", "error")

    def __init__(self, revision: int, body: bytes = b"", error: EtcdError | None = None) -> None:
        self.revision = revision
        self.body = body
        self.error = error

    def __repr__(self) -> str:
        return f"Applied(revision={self.revision}, body={self.body!r}, error={self.error!r})"
