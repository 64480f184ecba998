"""Encodes the response header, and caches it until the revision or term changes.

Upstream: server/etcdserver/api/v3rpc/header.go.
"""

from __future__ import annotations

from kvcluster.support.encoding.varints import encode_varint


class HeaderCache:
    """Field 1 of a response: tag, length, ResponseHeader {1 cluster_id, 2 member_id, 3 revision, 4 raft_term}.

    The member sets `term`.
    """

    __slots__ = ("term", "_identity", "_revision", "_term", "_size", "_prefix", "_suffix", "_bytes")

    def __init__(self, cluster_id: int, member_id: int) -> None:
        self.term = 0
        self._identity = b"\x08" + encode_varint(cluster_id) + b"\x10" + encode_varint(member_id)
        self._revision = -1
        self._term = -1
        self._size = -1
        """Size of the encoded revision. `_prefix` and `_suffix` are the bytes around it, which rarely change."""
        self._prefix = b""
        self._suffix = b""
        self._bytes = b""

    def encode(self, revision: int) -> bytes:
        if revision == self._revision and self.term == self._term:
            return self._bytes
        number = encode_varint(revision) if revision else b""
        if len(number) != self._size or self.term != self._term:
            self._size, self._term = len(number), self.term
            self._suffix = b"\x20" + encode_varint(self.term) if self.term else b""
            content = self._identity + b"\x18" if revision else self._identity
            self._prefix = b"\x0a" + encode_varint(len(content) + len(number) + len(self._suffix)) + content
        self._revision = revision
        self._bytes = self._prefix + number + self._suffix
        return self._bytes
