"""Parses the JSON lines of a Kubernetes watch into batches, once for all informers.

Only events of objects that this run wrote are counted: their write timestamp (in an annotation) is not older than
the run. A deletion carries the timestamp of the last write, so it is recognized but has no latency. Deleting a pod first
sets its deletionTimestamp; that extra event is not counted.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from http import HTTPStatus

from kvcluster.bench.kube.objects import WRITE_TIME_ANNOTATION
from kvcluster.bench.watching import Batch, BatchCache, Deliveries, Watchers, parse_header

EVENTS = ("ADDED", "MODIFIED", "DELETED")


def make_receiver(
    cache: BatchCache, deliveries: Deliveries, watchers: Watchers, number: int, on_non_event: Callable[[bytes], object]
) -> Callable[[bytes], None]:
    """Returns the callback for the bytes that informer `number` receives, in arbitrary chunks.

    `on_non_event` is called with the lines that are not events.
    """
    partial_line = b""
    find, deliver = cache.find, deliveries.deliver

    def on_data(data: bytes) -> None:
        nonlocal partial_line
        lines = data.split(b"\n")
        if partial_line:
            lines[0] = partial_line + lines[0]
        partial_line = lines.pop()
        for line in lines:
            batch = find(line)
            if batch is None:
                on_non_event(line)
            else:
                deliver(watchers, number, batch)
        deliveries.end_turn()

    return on_data


def parse_line(line: bytes, since_ns: int) -> Batch | None:
    """Parses one line of a watch.

    Returns None if it is not an event (bookmark, error, garbage), and an empty batch if this run did not write the
    object.
    """
    try:
        event = json.loads(line)
        if event["type"] not in EVENTS:
            return None
        metadata = event["object"]["metadata"]
        revision = int(metadata["resourceVersion"])
    except (ValueError, KeyError, TypeError):
        return None
    header = parse_header((metadata.get("annotations") or {}).get(WRITE_TIME_ANNOTATION))
    is_terminating = event["type"] == "MODIFIED" and "deletionTimestamp" in metadata
    if header is None or header[0] < since_ns or is_terminating:
        return Batch((), (), ())
    return Batch((revision,), (b"",), () if event["type"] == "DELETED" else (header[0],), len(line))


def is_expired(line: bytes) -> bool:
    """Returns whether a line is the error 410 Gone, which closes a watch whose resourceVersion has been compacted."""
    try:
        event = json.loads(line)
        return bool(event["type"] == "ERROR" and event["object"]["code"] == HTTPStatus.GONE)
    except (ValueError, KeyError, TypeError):
        return False


def parse_bookmark(line: bytes) -> str:
    """Returns the resourceVersion of a bookmark line. Raises ValueError, describing the line, for any other line."""
    try:
        event = json.loads(line)
        if event["type"] == "BOOKMARK":
            return str(event["object"]["metadata"]["resourceVersion"])
        message = event["object"].get("message", "") if event["type"] == "ERROR" else ""
    except (ValueError, KeyError, TypeError, AttributeError):
        message = ""
    raise ValueError(message or f"not an event: {line[:200]!r}")
