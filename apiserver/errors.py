"""API errors: one exception with the fields of a Status object, and a constructor for each reason.

Reasons and messages are the same as in Kubernetes 1.36, because clients depend on them. Upstream:
apimachinery/pkg/api/errors.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any, NamedTuple

from kvcluster.support.errors import KvClusterError, SimulationError

__all__ = [
    "AssumedOutcomeWarning",
    "Cause",
    "ServerUnreachableError",
    "SimulationError",
    "StatusError",
]


class Cause(NamedTuple):
    """A field error, as in metav1.StatusCause.

    Attributes:
        reason: The error type, such as FieldValueRequired, FieldValueInvalid or FieldValueNotSupported.
        message: The human-readable description.
        field: The path of the field.
    """

    reason: str
    message: str
    field: str


Causes = Iterable[Cause]
"""The field errors of a value. Most validation functions yield them."""


_DETAIL_FIELDS = ("name", "group", "kind", "uid", "causes", "retryAfterSeconds")
"""The fields of metav1.StatusDetails, in their order."""


class StatusError(Exception):
    """An error response from the API server, with the fields of its Status object.

    Catch it around client calls and branch on `reason`, as Go code does with `errors.IsNotFound`.

    Args:
        code: The HTTP status code.
        reason: The machine-readable reason, such as "NotFound" or "Conflict".
        message: The human-readable description.
        details: The `details` field of the Status object.

    Example:

        from apiserver import AsyncLocalCluster, StatusError

        async with AsyncLocalCluster() as cluster:
            try:
                await cluster.client().get("namespaces", "missing")
            except StatusError as error:
                assert (error.code, error.reason) == (404, "NotFound")
    """

    def __init__(self, code: int, reason: str, message: str, details: dict[str, Any] | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason
        self.message = message
        self.details = details
        self.continue_token = ""  # set if a continue token has expired; it resumes the list at a newer revision

    def to_status(self) -> dict[str, Any]:
        """Converts the error to a Status object.

        Returns:
            The Status object, as the server sends it in a response body. Its fields are in the order of Go's struct,
            because some clients compare the body as a string.
        """
        status: dict[str, Any] = {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {"continue": self.continue_token} if self.continue_token else {},
            "status": "Failure",
            "message": self.message,
            "reason": self.reason,
        }
        if not self.reason:
            del status["reason"]  # some errors have none
        if self.details is not None:
            known = {field: self.details[field] for field in _DETAIL_FIELDS if field in self.details}
            status["details"] = known | self.details
        status["code"] = self.code
        return status


class PatchError(StatusError):
    """A JSON Patch cannot be applied. `operation` is the operation that failed."""

    def __init__(self, operation: dict[str, Any]) -> None:
        super().__init__(422, "Invalid", "the server rejected our request due to an error in our request", {})
        self.operation = operation


class AssumedOutcomeWarning(UserWarning):
    """A test has passed, but a simulated node has only assumed that a run-once pod succeeds, or that a container fails.

    It is also issued if a pod stays Pending or Running only because a script does too much to be interpreted.

    To avoid the warning, state the outcome with a pod rule such as `kube.pods(…).finish()`, or with the annotation
    `nodes.kvcluster/exit-code`. To make it an error, run `pytest -W error::apiserver.AssumedOutcomeWarning`.
    """


class UnusableHostError(ValueError):
    """Real nodes cannot run pods on this host, so they are not started again. The message has the cause and the remedy."""


class ServerUnreachableError(Exception):
    """The server did not respond: the connection was refused, reset or closed, or it timed out.

    The request may have succeeded.
    """


class InvalidNameError(StatusError, ValueError):
    """The client has not sent a request, because a name or a namespace is not one path segment, such as "a/b" or "..".

    To a caller that chose the name, it is a ValueError. To a controller that found the name in a stored reference, it is a
    request that failed with BadRequest, as in client-go. It never says that the object is absent.
    """

    def __init__(self, message: str) -> None:
        super().__init__(400, "BadRequest", message)


class ignoring:
    """Suppresses a StatusError with one of these reasons: `with ignoring("NotFound"): await client.delete(…)`."""

    def __init__(self, *reasons: str) -> None:
        self._reasons = reasons

    def __enter__(self) -> None:
        pass

    # The result type tells type checkers that code after a block with a `return` can run. With `contextmanager`, mypy skips it.
    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> bool:
        return isinstance(error, StatusError) and error.reason in self._reasons


def _details(group: str, kind: str, name: str = "", **extra: Any) -> dict[str, Any]:
    details = {"name": name, "group": group, "kind": kind, **extra}
    return {key: value for key, value in details.items() if value not in ("", None)}


def _qualified(group: str, plural: str) -> str:
    return f"{plural}.{group}" if group else plural


def not_found(group: str, plural: str, name: str) -> StatusError:
    return StatusError(
        404, "NotFound", f'{_qualified(group, plural)} "{name}" not found', _details(group, plural, name)
    )


def already_exists(group: str, plural: str, name: str) -> StatusError:
    message = f'{_qualified(group, plural)} "{name}" already exists'
    return StatusError(409, "AlreadyExists", message, _details(group, plural, name))


def name_not_generated(group: str, plural: str, name: str) -> StatusError:
    """Returns 409 AlreadyExists for a generateName whose generated names were all taken."""
    message = (
        f'{_qualified(group, plural)} "{name}" already exists, the server was not able to generate a unique name for the '
        "object"
    )
    return StatusError(409, "AlreadyExists", message, _details(group, plural, name, retryAfterSeconds=1))


_MODIFIED = "the object has been modified; please apply your changes to the latest version and try again"


def conflict(group: str, plural: str, name: str, why: str = _MODIFIED) -> StatusError:
    message = f'Operation cannot be fulfilled on {_qualified(group, plural)} "{name}": {why}'
    return StatusError(409, "Conflict", message, _details(group, plural, name))


def forbidden(group: str, plural: str, name: str, why: str, causes: list[Cause] | None = None) -> StatusError:
    subject = f'{_qualified(group, plural)} "{name}"' if name else _qualified(group, plural)
    details = _details(group, plural, name, causes=_causes(causes) if causes else None)
    return StatusError(403, "Forbidden", f"{subject} is forbidden: {why}", details)


MAX_CAUSES = 1000
"""The maximum number of causes in one response.

Further causes are omitted. No person reads as many, and a body of 3 MiB could otherwise cause a response of many times
its size.
"""


def _causes(causes: list[Cause]) -> list[dict[str, str]]:
    return [{name: value for name, value in cause._asdict().items() if value} for cause in causes[:MAX_CAUSES]]


def aggregate(messages: Iterable[str]) -> str:
    """Joins the distinct messages that are not empty, as an Aggregate of apimachinery does."""
    distinct = list(dict.fromkeys(filter(None, messages)))
    return f"[{', '.join(distinct)}]" if len(distinct) > 1 else "".join(distinct)


def invalid(group: str, kind: str, name: str, causes: list[Cause]) -> StatusError:
    """Returns 422 Invalid for an object that fails validation. `kind` is a kind such as "Pod", not a plural."""
    summary = aggregate(f"{cause.field}: {cause.message}" for cause in causes[:MAX_CAUSES])
    details = _details(group, kind, name, causes=_causes(causes))
    return StatusError(422, "Invalid", f'{_qualified(group, kind)} "{name}" is invalid: {summary}', details)


# Constructors that take only the message.
bad_request = partial(StatusError, 400, "BadRequest")
not_acceptable = partial(StatusError, 406, "NotAcceptable")
expired = partial(StatusError, 410, "Expired")  # the requested revision was compacted
too_large = partial(StatusError, 413, "RequestEntityTooLarge")
service_unavailable = partial(StatusError, 503, "ServiceUnavailable")
timeout = partial(StatusError, 504, "Timeout")


def unauthorized() -> StatusError:
    return StatusError(401, "Unauthorized", "Unauthorized")


def no_such_resource() -> StatusError:
    """Returns 404 NotFound for a resource that is not served. `not_found` is for objects that do not exist."""
    return StatusError(404, "NotFound", "the server could not find the requested resource", {})


def method_not_allowed() -> StatusError:
    return StatusError(405, "MethodNotAllowed", "the server does not allow this method on the requested resource", {})


def unsupported_media_type(accepted: list[str]) -> StatusError:
    message = f"the body of the request was in an unknown format - accepted media types include: {', '.join(accepted)}"
    return StatusError(415, "UnsupportedMediaType", message)


def expired_watch() -> StatusError:
    """Returns the 410 of a watch whose next changes the store has compacted."""
    return expired("The resourceVersion for the provided watch is too old.")


def too_large_resource_version(requested: int, current: int) -> StatusError:
    """Returns 504 Timeout for a revision that the server has not reached yet."""
    causes = [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}]
    message = f"Timeout: Too large resource version: {requested}, current: {current}"
    return StatusError(504, "Timeout", message, {"causes": causes, "retryAfterSeconds": 1})


def internal_error(message: str) -> StatusError:
    return StatusError(500, "InternalError", f"Internal error occurred: {message}", {"causes": [{"message": message}]})


def __dir__() -> list[str]:
    return __all__


ORDINARY_ERRORS = (StatusError, ServerUnreachableError, KvClusterError, OSError)
"""The errors with which a request or the host can fail. In one of our tasks, any other error is a bug."""
