"""The headers of a request to the JSON gateway: its method, timeout and metadata.

Upstream: runtime/context.go and runtime/mux.go of grpc-gateway.
"""

from __future__ import annotations

import re

from kvcluster.server.http.gateway_json import BadRequest, is_base64
from kvcluster.server.http.plain_http import Request
from kvcluster.wire import Metadata, parse_timeout
from kvcluster.wire import codes as grpc_codes

MIN_TIMEOUT_S = 1e-6
"""A shorter timeout expires before etcd's gateway has passed the call on, so nothing is written."""
_TIMEOUT = re.compile(r"([+-]?[0-9]{1,18})([HMSmun])")
_METADATA_PREFIX = "grpc-metadata-"
_FORWARDED_HEADERS = ("authorization", "x-forwarded-for", "x-forwarded-host", "host")
"""The headers that etcd's gateway passes on unchecked. gRPC then fails the call if they are not printable ASCII."""


def check_method(request: Request) -> None:
    """Raises BadRequest unless the method is POST. A form can override its method."""
    override = ""
    if request.headers.get("content-type") == "application/x-www-form-urlencoded":
        override = request.headers.get("x-http-method-override", "").upper()
    if request.method != "POST" or override not in ("", "POST"):
        raise BadRequest("Method Not Allowed", grpc_codes.UNIMPLEMENTED)
    if override:  # etcd consumes the body as a form, and makes the call without its fields
        raise BadRequest("with X-HTTP-Method-Override, the body is a form; send it as application/json")


def extract_timeout(request: Request) -> float | None:
    """Returns the timeout in seconds, or None. Unlike in gRPC, it may have a sign, and 0 means none. Raises BadRequest."""
    header = request.headers.get("grpc-timeout")
    if not header:
        return None
    match = _TIMEOUT.fullmatch(header)
    if match is None:
        raise BadRequest(f"invalid grpc-timeout: {header}")
    unit_s = parse_timeout(f"1{match[2]}".encode())
    return int(match[1]) * unit_s or None


def check_metadata(request: Request) -> None:
    """Raises BadRequest for a header that cannot become the metadata of a gRPC call."""
    for header, value in request.headers.items():
        name = header.lower()
        if name.startswith(_METADATA_PREFIX) and name.endswith("-bin"):
            if "-" in value or "_" in value or not is_base64(value):
                raise BadRequest(f"invalid binary header {header}: illegal base64 data")
        elif name == _METADATA_PREFIX:
            raise BadRequest("there is an empty key in the header", grpc_codes.INTERNAL)
        elif name in _FORWARDED_HEADERS and not (value.isascii() and value.isprintable()):
            message = f'header key "{name}" contains value with non-printable ASCII characters'
            raise BadRequest(message, grpc_codes.INTERNAL)


def extract_metadata(request: Request) -> Metadata:
    """Returns the metadata of a call: Grpc-Metadata-… headers, the token, and the marker of the gateway."""
    metadata: dict[str, str | bytes] = {"grpcgateway-accept": request.headers.get("accept", "*/*")}
    for name, value in request.headers.items():
        lowered = name.lower()
        if lowered.startswith(_METADATA_PREFIX):
            metadata[lowered.removeprefix(_METADATA_PREFIX)] = value
        elif lowered == "authorization":
            metadata[lowered] = value
    return metadata


def extract_websocket_metadata(request: Request) -> Metadata:
    """Returns the metadata of a WebSocket's call. Its token is in the cookie "token", or else in the subprotocols.

    A browser cannot set headers, and etcd passes none of them on, not even Authorization. Upstream: grpc-websocket-proxy.
    """
    metadata: dict[str, str | bytes] = {"grpcgateway-accept": "*/*"}
    if protocols := request.headers.get("sec-websocket-protocol"):
        _, bearer, token = protocols.partition("Bearer,")
        metadata["authorization"] = f"Bearer {token.strip(' ')}" if bearer else ""
    for cookie in request.headers.get("cookie", "").split(";"):
        name, _, value = cookie.strip().partition("=")
        if name == "token":
            metadata["authorization"] = "Bearer " + value.strip('"')
            break
    return metadata
