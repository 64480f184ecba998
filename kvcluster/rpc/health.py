"""The gRPC health service (grpc.health.v1), for load balancers.

As in etcd it supports only the empty service name, which stands for the whole server, and always reports SERVING.

Upstream: google.golang.org/grpc/health.
"""

from __future__ import annotations

from typing import Final

from kvcluster import pb
from kvcluster.rpc.decoding import decode
from kvcluster.wire import SERVER_STREAM, UNARY, RpcMethod, ServiceCall, codes

SERVING: Final = pb.HealthCheckResponse(status=pb.HealthCheckResponse.SERVING).SerializeToString()
SERVICE_UNKNOWN: Final = pb.HealthCheckResponse(status=pb.HealthCheckResponse.SERVICE_UNKNOWN).SerializeToString()


def check(call: ServiceCall, payload: bytes) -> None:
    request = decode(pb.HealthCheckRequest, payload, call)
    if request is None:
        return
    if request.service:
        call.fail(codes.NOT_FOUND, "unknown service")
    else:
        call.respond(SERVING)


class WatchHealth:
    """The stream of Health.Watch. The status never changes while the stream is open, so it is sent once."""

    def __init__(self, call: ServiceCall) -> None:
        self._call = call

    def on_message(self, payload: bytes) -> None:
        request = decode(pb.HealthCheckRequest, payload, self._call)
        if request is not None:
            self._call.send(SERVICE_UNKNOWN if request.service else SERVING)

    def on_half_close(self) -> None: ...

    def on_cancel(self) -> None: ...

    def on_drain(self) -> None: ...


HEALTH_METHODS: Final = {
    b"/grpc.health.v1.Health/Check": RpcMethod(UNARY, check),
    b"/grpc.health.v1.Health/Watch": RpcMethod(SERVER_STREAM, WatchHealth),
}
