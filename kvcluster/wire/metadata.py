"""Encodes and decodes gRPC metadata and timeouts (gRPC over HTTP/2, "Custom-Metadata" and "Timeout").

A key that ends in "-bin" has a binary value, sent in base64 with or without padding. The values of a repeated key are joined by
commas.

Upstream: grpc-go's package metadata, and internal/transport/http_util.go.
"""

from __future__ import annotations

import base64
import binascii
import math
import re
from collections.abc import Iterable, Mapping
from typing import Final

Metadata = Mapping[str, str | bytes]
"""gRPC metadata. Keys are in lower case. Values are bytes for keys that end in "-bin", otherwise strings."""

RESERVED: Final = frozenset(
    (
        "te",
        "content-type",
        "content-length",
        "user-agent",
        "grpc-timeout",
        "grpc-encoding",
        "grpc-accept-encoding",
        "accept-encoding",
        "grpc-message-type",
        "grpc-status",
        "grpc-message",
    )
)
"""Headers of the protocol itself, which are not metadata."""

_NAME: Final = re.compile(r"[0-9a-z_.\-]+")
_PRINTABLE_ASCII: Final = re.compile(r"[\x20-\x7e]*")
_TIMEOUT: Final = re.compile(rb"([0-9]{1,8})([HMSmun])")
_UNIT_S: Final = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}


def decode_metadata(headers: Iterable[tuple[bytes, bytes]]) -> dict[str, str | bytes]:
    """Returns the metadata in a list of headers. Raises ValueError for a binary value that is not base64."""
    metadata: dict[str, str | bytes] = {}
    for raw_name, raw_value in headers:
        name = bytes(raw_name).decode("latin-1")
        if name.startswith(":") or name in RESERVED:
            continue
        if name.endswith("-bin"):
            metadata[name] = _decode_binary(name, bytes(raw_value))
            continue
        value = bytes(raw_value).decode("utf-8", "replace")
        before = metadata.get(name)
        metadata[name] = f"{before},{value}" if isinstance(before, str) else value
    return metadata


def _decode_binary(name: str, value: bytes) -> bytes:
    try:
        return base64.b64decode(value.rstrip(b"="), validate=True, padded=False)
    except binascii.Error as error:
        raise ValueError(
            f'malformed binary metadata "{value.decode("latin-1")}" in header "{name}": {error}'
        ) from error


def encode_metadata(metadata: Metadata) -> list[tuple[bytes, bytes]]:
    """Encodes metadata as headers. Raises ValueError for an invalid key or value."""
    headers = []
    for key, value in metadata.items():
        name = key.lower()
        if not _NAME.fullmatch(name) or name in RESERVED or name.startswith("grpc-"):
            raise ValueError(f"{key!r} is not a valid metadata key")
        if name.endswith("-bin"):
            raw = value.encode() if isinstance(value, str) else value
            headers.append((name.encode(), base64.b64encode(raw, padded=False)))
        elif isinstance(value, str) and _PRINTABLE_ASCII.fullmatch(value):
            headers.append((name.encode(), value.encode()))
        else:
            raise ValueError(
                f"the value of metadata {key!r} must be printable ASCII; binary values need a key ending in -bin"
            )
    return headers


def parse_timeout(value: bytes) -> float:
    """Parses `grpc-timeout`. Returns seconds. Raises ValueError."""
    match = _TIMEOUT.fullmatch(value)
    if match is None:
        raise ValueError(f'"{value.decode("latin-1")}" is not a timeout')
    return int(match[1]) * _UNIT_S[match[2]]


def encode_timeout(timeout_s: float) -> bytes:
    """Encodes `grpc-timeout` in the smallest unit for which 8 digits suffice, rounded up: a call never gets less time."""
    for unit in (b"n", b"u", b"m", b"S", b"M", b"H"):
        count = max(math.ceil(timeout_s / _UNIT_S[unit]), 0)
        if count < 100_000_000:
            return b"%d%s" % (count, unit)
    return b"99999999H"
