"""The message in the status of a container that has exited. Pure functions.

    the file at terminationMessagePath ─► if it is empty, with FallbackToLogsOnError and after a failure: the end of the log

Upstream: pkg/kubelet/kuberuntime (getTerminationMessage) and pkg/kubelet/status (normalizeStatus).
"""

from __future__ import annotations

from collections.abc import Callable
from io import BytesIO

from apiserver.objects import api

MAX_FILE_BYTES = 4096
MAX_LOG_BYTES = 2048
MAX_LOG_LINES = 80
MAX_POD_BYTES = 12 * 1024
"""The kubelet's MaxContainerTerminationMessageLength, …LogLength and …LogLines, and MaxPodTerminationMessageLogLength."""


def build_termination_message(
    container: api.Container, exit_code: int, from_runtime: str, from_file: bytes, read_log: Callable[[], bytes]
) -> str:
    """Returns the message of a container that has exited, or "".

    Args:
        container: The container's spec.
        exit_code: Its exit code.
        from_runtime: The runtime's own message, such as why the container could not start.
        from_file: The content of the file at terminationMessagePath. Its last MAX_FILE_BYTES are enough.
        read_log: Returns the log of this run. Its last MAX_LOG_BYTES are enough.
    """
    message = from_file[-MAX_FILE_BYTES:]
    if not message and exit_code and container.get("terminationMessagePolicy") == "FallbackToLogsOnError":
        lines = BytesIO(read_log()[-MAX_LOG_BYTES:]).readlines()  # `splitlines` would also split at a carriage return
        message = b"".join(lines[-MAX_LOG_LINES:])
    return ": ".join(part for part in (from_runtime, message.decode("utf-8", "replace")) if part)


def limit_to_share(message: str, container_count: int) -> str:
    """Returns the beginning of a message that fits into a container's equal share of MAX_POD_BYTES."""
    return message.encode()[: MAX_POD_BYTES // container_count].decode("utf-8", "replace")
