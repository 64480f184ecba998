"""Maps gRPC statuses to the errors of kvcluster.errors, and decides which errors are retryable.

As in etcd's clients, the message identifies the error. The code is used only if the message is unknown.
kvcluster/rpc/status.py maps in the opposite direction.

Upstream: api/v3rpc/rpctypes, client/v3/retry.go.
"""

from __future__ import annotations

from kvcluster import errors
from kvcluster.errors import CallTimeoutError, EtcdError, KvClusterError, TransientError

# The gRPC status codes that the client handles (grpc/grpc: doc/statuscodes.md).
CANCELLED = 1
DEADLINE_EXCEEDED = 4
RESOURCE_EXHAUSTED = 8
INTERNAL = 13
UNIMPLEMENTED = 12
UNAVAILABLE = 14


class RpcError(EtcdError):
    """An error without its own class in kvcluster.errors. It has the server's message, and the gRPC code in `code`."""

    def __init__(self, message: str | None = None, *, code: int = 2) -> None:
        super().__init__(message)
        self.code = code


class UnavailableError(EtcdError, TransientError):
    """gRPC code 14 (UNAVAILABLE) with an unknown message. Reads are retried on another endpoint. `code` is the gRPC code."""

    def __init__(self, message: str | None = None, *, code: int = UNAVAILABLE) -> None:
        super().__init__(message)
        self.code = code


class ClientClosedError(EtcdError):
    """The client was used after it was closed."""

    message = "the client is closed"


_BY_MESSAGE: dict[str, type[EtcdError]] = {
    cls.message: cls
    for cls in vars(errors).values()
    if isinstance(cls, type) and issubclass(cls, EtcdError) and cls.message
}
_BY_MESSAGE["auth: revision in header is old"] = errors.AuthOldRevisionError  # etcd 3.5.1 sends its internal message
# etcd 3.4 and 3.5 send their internal messages for a snapshot.
_BY_MESSAGE["auth: invalid auth token"] = errors.InvalidAuthTokenError
_BY_MESSAGE["auth: user name is empty"] = errors.UserEmptyError
_BY_MESSAGE["auth: permission denied"] = errors.PermissionDeniedError

# etcd appends the likely reason: "…, possibly due to previous leader failure" and the like.
_TIMEOUT_PREFIX = errors.RequestTimeoutError.message + ","


def error_of(code: int, message: str) -> KvClusterError | TimeoutError:
    """Returns the exception for a non-zero gRPC status."""
    error_class = _BY_MESSAGE.get(message)
    if error_class is not None:
        return error_class()
    if message.startswith(_TIMEOUT_PREFIX):
        return errors.RequestTimeoutError(message)
    if code == UNIMPLEMENTED:
        return errors.UnimplementedError(message)
    if code == DEADLINE_EXCEEDED:
        return CallTimeoutError(message)
    if code == RESOURCE_EXHAUSTED and "message larger than max" in message:  # the transport's limit on a request
        return errors.RequestTooLargeError(message)
    if code == UNAVAILABLE:
        return UnavailableError(message, code=code)
    return RpcError(message, code=code)


def error_from_cancel_reason(reason: str, compact_revision: int) -> EtcdError:
    """Returns the exception for a cancelled watch, from WatchResponse.compact_revision and cancel_reason.

    The reason is etcd's error message, or a whole gRPC error: "rpc error: code = … desc = (message)".
    """
    if compact_revision or reason == errors.CompactedError.message:
        return errors.CompactedError(compact_revision=compact_revision)
    error_class = _BY_MESSAGE.get(reason.rpartition(" desc = ")[2])
    return error_class() if error_class is not None else errors.WatchCanceledError(reason or None)


TOKEN_ERRORS = (errors.InvalidAuthTokenError, errors.AuthOldRevisionError, errors.UserEmptyError)
"""Errors after which a client with a password must authenticate again: its token expired, or permissions changed."""


def is_endpoint_failure(error: BaseException) -> bool:
    """Returns whether the error concerns the member and not the request, so that another member may succeed.

    The rejection of an overloaded member reaches the caller instead, who can slow down.
    """
    return isinstance(error, TransientError | TimeoutError) and not isinstance(error, errors.TooManyRequestsError)


def is_retryable(error: BaseException, *, is_read: bool) -> bool:
    """Returns whether the client itself may retry the request on another endpoint.

    A read is retried if the server was unavailable (gRPC code 14) or the connection was lost. A write is retried only
    if it certainly had no effect: it was never sent, or the member reported that it never entered the Raft log.
    """
    if not isinstance(error, TransientError) or isinstance(error, TimeoutError | errors.TooManyRequestsError):
        return False
    return is_read or not error.may_be_applied
