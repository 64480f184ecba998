"""Decodes requests; a malformed request fails the call with the error that grpc-go returns.

Upstream: server/etcdserver/api/v3rpc/codec.go and interceptor.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from google.protobuf.message import DecodeError

from kvcluster.errors import NoLeaderError
from kvcluster.member import Member
from kvcluster.rpc.status import status_of
from kvcluster.wire import ServiceCall, codes

UnaryHandler = Callable[[ServiceCall, bytes], None]
"""The handler of a unary RPC, called with the call and its payload."""


def fail_undecodable(call: ServiceCall, error: DecodeError) -> None:
    call.fail(codes.INTERNAL, f"grpc: error unmarshalling request: {error}")


def decode(message_class: Any, payload: bytes, call: ServiceCall) -> Any:
    """Decodes a message of a stream. Returns None after failing the call if the message is invalid."""
    try:
        return message_class.FromString(payload)
    except DecodeError as error:
        fail_undecodable(call, error)
        return None


def decode_unary(parse: Callable[[bytes], Any], payload: bytes, call: ServiceCall, member: Member) -> Any:
    """Decodes a unary request. Fails the call and returns None if the request is invalid, or if `is_required_leader_missing`."""
    try:
        request = parse(payload)
    except DecodeError as error:
        fail_undecodable(call, error)
        return None
    if not member.leader and is_required_leader_missing(call, member):
        call.fail(*status_of(NoLeaderError()))
        return None
    return request


def build_unary_handler(
    member: Member, message_class: Any, handler: Callable[[ServiceCall, Any], object]
) -> UnaryHandler:
    """Builds the handler of a unary RPC: it calls handler(call, request) with a request that decode_unary accepts."""

    def handle(call: ServiceCall, payload: bytes) -> None:
        request = decode_unary(message_class.FromString, payload, call, member)
        if request is not None:
            handler(call, request)

    return handle


def is_required_leader_missing(call: ServiceCall, member: Member) -> bool:
    """Returns whether the client requires a leader (metadata `hasleader: true`) and this member has none.

    As in etcd this applies to every call, serializable reads included (v3rpc/interceptor.go).
    """
    return not member.leader and requires_leader(call)


def requires_leader(call: ServiceCall) -> bool:
    """Returns whether the call was made with clientv3's WithRequireLeader."""
    return call.metadata.get("hasleader") == "true"
