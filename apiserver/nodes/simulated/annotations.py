"""Annotations that control the simulation of a pod. docs/reference/annotations.md lists all of them."""

from __future__ import annotations

from contextlib import suppress

from apiserver.objects import api

PREFIX = "nodes.kvcluster/"
EXIT_CODE = "nodes.kvcluster/exit-code"
TERMINATION_MESSAGE = "nodes.kvcluster/termination-message"
SIMULATE = "nodes.kvcluster/simulate"
CPU_USAGE = "nodes.kvcluster/cpu-usage"
MEMORY_USAGE = "nodes.kvcluster/memory-usage"
COMPLETE_AFTER = "nodes.kvcluster/complete-after-seconds"
START_AFTER = "nodes.kvcluster/start-after-seconds"
TERMINATE_AFTER = "nodes.kvcluster/terminate-after-seconds"
TERMINATION_CODE = "nodes.kvcluster/terminate-exit-code"
LOGS = "nodes.kvcluster/logs"

FROM_NODE = "simulated node: "
"""Starts a line in the log of a container that the node has written, and not the container."""
ASSUMING = f"{FROM_NODE}assuming that "
"""Starts a line in the log of a container whose exit is a guess, because no annotation or rule sets it."""


def annotation_of(pod: api.Pod, name: str) -> str:
    """Returns the annotation's value, or "" if it is missing."""
    return str((pod["metadata"].get("annotations") or {}).get(name) or "")


def seconds_of(pod: api.Pod, name: str) -> float | None:
    """Returns the seconds in an annotation, or None if it is missing or invalid."""
    with suppress(ValueError):
        seconds = float(annotation_of(pod, name))
        return seconds if seconds >= 0 else None  # NaN is invalid too
    return None


def exit_code_of(pod: api.Pod, default: int = 0, name: str = EXIT_CODE) -> int:
    """Returns the exit code in an annotation, or `default` if it is missing or invalid."""
    value = annotation_of(pod, name)
    return int(value) if is_exit_code(value) else default


def is_exit_code(value: str) -> bool:
    """Returns whether the value of an annotation is a valid exit code: a number from 0 to 255."""
    return value.isascii() and value.isdigit() and len(value) < 4 and int(value) <= 255
