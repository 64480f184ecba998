"""The result of applying a request, which the member hands from the applier to the RPC layer.

Upstream: Result in server/etcdserver/apply.
"""

from __future__ import annotations

from kvcluster.errors import EtcdError


class Applied:
    """The result of an applied request.

    Attributes:
        revision: The store's revision, for the response header.
        body: The encoded response without its header (field 1). Header + body is the whole response.
        error: Set if the request was rejected. Nothing has changed then, and `body` is empty.
    """

    __slots__ = ("revision", "body", "error")

    def __init__(self, revision: int, body: bytes = b"", error: EtcdError | None = None) -> None:
        self.revision = revision
        self.body = body
        self.error = error

    def __repr__(self) -> str:
        return f"Applied(revision={self.revision}, body={self.body!r}, error={self.error!r})"
