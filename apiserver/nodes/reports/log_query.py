"""The options of a request for a container's log."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from apiserver.objects.meta import parse_time


class RejectedError(Exception):
    """status, text: the HTTP response, with a kubelet's text. status 0: the connection is closed without a response."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status, self.text = status, text


_PULL_FAILURES = {"ErrImagePull": "image can't be pulled", "ImagePullBackOff": "trying and failing to pull image"}


def reject_waiting(pod: str, container: str, reason: str) -> RejectedError:
    """The error for the log of a container that has not started. reason: from its status; "" while it is being created."""
    why = _PULL_FAILURES.get(reason, reason or "ContainerCreating")
    return RejectedError(400, f'container "{container}" in pod "{pod}" is waiting to start: {why}')


class LogQuery(NamedTuple):
    """The fields of PodLogOptions.

    since_s      only lines from this time on
    tail         only the last lines, at most this many; -1: all
    limit_bytes  -1: no limit
    stream       only "stdout" or "stderr"; "": both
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
