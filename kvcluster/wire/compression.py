"""Decompresses the requests of a call with `grpc-encoding: gzip`, the only compression that etcd accepts.

Responses are never compressed: gRPC leaves that to each sender, and their bytes are shared between clients.

Upstream: grpc-go's rpc_util.go (recvAndDecompress).
"""

from __future__ import annotations

import zlib
from typing import Final

from kvcluster.wire import codes
from kvcluster.wire.messages import InvalidMessage

MAX_GZIP_MEMBERS: Final = 16
"""The limit on concatenated gzip members (RFC 1952 §2.2). Clients send one; each further one copies the rest of the input."""
_GZIP_FORMAT: Final = 16 + zlib.MAX_WBITS


def decompress_message(prefixed: bytes, max_bytes: int) -> bytes:
    """Returns the content of a message, given with gRPC's five-byte prefix, which says whether it is compressed.

    Raises InvalidMessage if the data is corrupt, or if the content exceeds `max_bytes`. No more than that is allocated.
    """
    data = prefixed[5:]
    if not prefixed[0]:
        return data
    content = b""
    for _ in range(MAX_GZIP_MEMBERS):
        decompressor = zlib.decompressobj(_GZIP_FORMAT)
        try:
            content += decompressor.decompress(data, max_bytes + 1 - len(content))
        except zlib.error as error:
            raise InvalidMessage(codes.INTERNAL, f"grpc: failed to decompress the message: {error}") from error
        if len(content) > max_bytes:
            details = f"grpc: received message after decompression larger than max {max_bytes}"
            raise InvalidMessage(codes.RESOURCE_EXHAUSTED, details)
        if not decompressor.eof:
            raise InvalidMessage(codes.INTERNAL, "grpc: failed to read decompressed data: unexpected EOF")
        data = decompressor.unused_data
        if not data:
            return content
    raise InvalidMessage(codes.INTERNAL, "grpc: failed to decompress the message: too many gzip members")
