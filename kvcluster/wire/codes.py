"""gRPC status codes, their encoding in trailers, and their equivalents for HTTP statuses and HTTP/2 errors.

Upstream: grpc-go's package codes, and internal/transport/http_util.go.
"""

from __future__ import annotations

from typing import Final
from urllib.parse import quote, unquote

from kvcluster.wire import frames

OK: Final = 0
CANCELLED: Final = 1
UNKNOWN: Final = 2
INVALID_ARGUMENT: Final = 3
DEADLINE_EXCEEDED: Final = 4
NOT_FOUND: Final = 5
ALREADY_EXISTS: Final = 6
PERMISSION_DENIED: Final = 7
RESOURCE_EXHAUSTED: Final = 8
FAILED_PRECONDITION: Final = 9
ABORTED: Final = 10
OUT_OF_RANGE: Final = 11
UNIMPLEMENTED: Final = 12
INTERNAL: Final = 13
UNAVAILABLE: Final = 14
DATA_LOSS: Final = 15
UNAUTHENTICATED: Final = 16

NAMES: Final = (
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists", "PermissionDenied",
    "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange", "Unimplemented", "Internal", "Unavailable",
    "DataLoss", "Unauthenticated",
)  # fmt: skip
"""Names by code, as grpc-go prints them."""

# Printable ASCII except "%" is sent unchanged; all other UTF-8 bytes as %XX.
_UNQUOTED: Final = "".join(chr(code) for code in range(0x20, 0x7F) if chr(code) != "%")

_OF_HTTP: Final = {
    b"400": INTERNAL,
    b"401": UNAUTHENTICATED,
    b"403": PERMISSION_DENIED,
    b"404": UNIMPLEMENTED,
    b"429": UNAVAILABLE,
    b"502": UNAVAILABLE,
    b"503": UNAVAILABLE,
    b"504": UNAVAILABLE,
}
_OF_RESET: Final = {
    frames.REFUSED_STREAM: UNAVAILABLE,
    frames.CANCEL: CANCELLED,
    frames.ENHANCE_YOUR_CALM: RESOURCE_EXHAUSTED,
    frames.INADEQUATE_SECURITY: PERMISSION_DENIED,
}


def encode_message(message: str) -> bytes:
    """Encodes the value of `grpc-message`."""
    return quote(message, safe=_UNQUOTED, errors="replace").encode("ascii")


def decode_message(value: bytes) -> str:
    """Decodes the value of `grpc-message`. Invalid escapes are kept unchanged, as the specification requires."""
    return unquote(value.decode("latin-1"), errors="replace")


def parse_status(value: bytes) -> int:
    """Parses the value of `grpc-status`. Returns UNKNOWN if it is invalid."""
    return int(value) if value.isdigit() and len(value) <= 3 else UNKNOWN


def from_http_status(status: bytes) -> int:
    """Returns the gRPC code for an HTTP response without a grpc-status."""
    return _OF_HTTP.get(status, UNKNOWN)


def from_http2_error(code: int) -> int:
    """Returns the gRPC code for a stream that was reset with an HTTP/2 error code."""
    return _OF_RESET.get(code, INTERNAL)
