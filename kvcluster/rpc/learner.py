"""Restricts a learner to the RPCs that etcd allows it: Status, serializable reads and snapshots.

As in etcd 3.6.6, it rejects gRPC's health check too, so a load balancer with that check sends it no clients.

Upstream: server/etcdserver/api/v3rpc/interceptor.go.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from google.protobuf.message import DecodeError

from kvcluster import pb
from kvcluster.errors import NotSupportedForLearnerError
from kvcluster.rpc.status import status_of
from kvcluster.wire import UNARY, RpcMethod, ServiceCall

_ALLOWED: Final = (b"/etcdserverpb.Maintenance/Status", b"/etcdserverpb.Maintenance/Snapshot", b"/grpc.reflection.")
_RANGE: Final = b"/etcdserverpb.KV/Range"


def restrict_to_learner(methods: Mapping[bytes, RpcMethod]) -> dict[bytes, RpcMethod]:
    """Returns the method table of a learner."""
    return {
        path: method if path.startswith(_ALLOWED) else _build_rejecting_method(path, method)
        for path, method in methods.items()
    }


class _Rejected:
    """Handler of a stream that was rejected at once."""

    def on_message(self, payload: bytes) -> None: ...

    def on_half_close(self) -> None: ...

    def on_cancel(self) -> None: ...

    def on_drain(self) -> None: ...


def _build_rejecting_method(path: bytes, method: RpcMethod) -> RpcMethod:
    status = status_of(NotSupportedForLearnerError())

    def unary(call: ServiceCall, payload: bytes) -> None:
        if path == _RANGE and _is_serializable(payload):
            method.handler(call, payload)
        else:
            call.fail(*status)

    def stream(call: ServiceCall) -> Any:
        call.finish(*status)
        return _Rejected()

    return RpcMethod(method.kind, unary if method.kind == UNARY else stream)


def _is_serializable(payload: bytes) -> bool:
    try:
        return bool(pb.RangeRequest.FromString(payload).serializable)
    except DecodeError:
        return True  # invalid bytes, which the handler rejects
