"""Parses the options of container log requests (PodLogOptions). Upstream: pkg/kubelet/server/server.go."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from apiserver.objects.meta import parse_time


class RejectedError(Exception):
    """An HTTP error response of the kubelet API. With status 0, the connection is closed without a response."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status, self.message = status, message


_PULL_FAILURES = {"ErrImagePull": "image can't be pulled", "ImagePullBackOff": "trying and failing to pull image"}


def waiting_error(pod: str, container: str, reason: str) -> RejectedError:
    """Returns the error for a log request for a waiting container.

    `reason` is the waiting reason in its status, or "" while it is being created.
    """
    cause = _PULL_FAILURES.get(reason, reason or "ContainerCreating")
    return RejectedError(400, f'container "{container}" in pod "{pod}" is waiting to start: {cause}')


def unavailable_error(pod: str, container: str) -> RejectedError:
    """Returns the error for a log request for a pod that the kubelet has rejected."""
    return RejectedError(400, f'container "{container}" in pod "{pod}" is not available')


def terminated_error(pod: str, container: str) -> RejectedError:
    """Returns the error for a log request for a container whose pod has ended before the container could start."""
    return RejectedError(400, f'container "{container}" in pod "{pod}" is terminated')


def removed_error(container_id: str) -> RejectedError:
    """Returns the response for a container that the runtime no longer has. A kubelet has sent the code 200 by then."""
    return RejectedError(200, f"unable to retrieve container logs for {container_id}")


class LogQuery(NamedTuple):
    """The fields of PodLogOptions.

    Attributes:
        since_s: The time of the earliest line to return.
        tail: The number of lines from the end, or -1 for all.
        limit_bytes: The maximum size, or -1 for no limit.
        stream: "stdout", "stderr", or "" for both.
    """

    follow: bool = False
    previous: bool = False
    timestamps: bool = False
    since_s: float = 0.0
    tail: int = -1
    limit_bytes: int = -1
    stream: str = ""


def read_log_query(query: Mapping[str, str], now_s: float) -> LogQuery:
    """Parses the query parameters. Raises RejectedError for an invalid number or time."""
    try:
        return _read(query, now_s)
    except ValueError as error:
        raise RejectedError(400, str(error)) from error


def _read(query: Mapping[str, str], now_s: float) -> LogQuery:
    since_s = 0.0
    if query.get("sinceSeconds"):
        since_s = now_s - int(query["sinceSeconds"])
    elif query.get("sinceTime"):
        since_s = parse_time(query["sinceTime"])
    return LogQuery(
        follow=query.get("follow") == "true",
        previous=query.get("previous") == "true",
        timestamps=query.get("timestamps") == "true",
        since_s=since_s,
        tail=int(query.get("tailLines") or -1),
        limit_bytes=int(query.get("limitBytes") or -1),
        stream=(query.get("stream") or "").removeprefix("All").lower(),
    )
