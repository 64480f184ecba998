"""Finds the stack traces in an operator's log. They are the only part of the log that can change a verdict.

Frameworks such as kopf and controller-runtime catch the crash of a reconcile, and log its stack. Nothing else may show
that crash. The stack that zap appends to every error of a Go operator is no crash, and is not recognized here.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from apiserver.server.fault_injection import LoggedRequest

_PYTHON = re.compile(
    r"Traceback \(most recent call last\):\n(?:[ \t].*\n)*?"
    r'[ \t]+(?P<frame>File ".*)\n(?:[ \t]{4}.*\n|[ \t]+\[Previous.*\n)*(?P<error>\w.*)'
    r"(?P<is_cause>(?=\n(?:(?!Traceback).*\n){0,8}?(?:During handling of the above|The above exception was)))?"
)
"""The innermost frame comes last. An exception that has caused the next one is only a part of that stack trace."""
_GO = re.compile(
    r"^(?:(?P<error>(?:panic|fatal error): .*)\n(?:.*\n){0,4}?)?.*goroutine \d+ \[running\]:\n"
    r"(?:(?:.*\n){0,24}?[ \t]*panic\(.*\n.*\n)?[ \t]*.*\n[ \t]*(?P<frame>\S+\.go:\d+)",
    re.MULTILINE,
)
"""In a panic that was recovered, the frames of the handler come first, and the frame of `panic` follows them."""
_JVM_OR_NODE = re.compile(r"^(?![ \t]+at )(?P<error>.*)\n[ \t]+(?P<frame>at .*(?::\d+|\))).*$", re.MULTILINE)
_RUST = re.compile(r"thread '.*panicked at (?P<frame>\S+\.rs:\d+)\S*\n(?P<error>.*)")
_FORMATS = (_PYTHON, _GO, _JVM_OR_NODE, _RUST)

_REQUEST_ERROR = re.compile(
    r"(?i)\b\w*(api|http|client|connect|protocol|retry)\w*(error|exception)\b|disconnected|socket hang up|fetch failed"
)
"""The errors that client libraries raise for a request, such as ApiException or ConnectionResetError."""


class StackTrace(NamedTuple):
    """A stack trace.

    Attributes:
        error: The line with the error, such as "KeyError: 'color'".
        frame: The innermost frame. It is the signature by which two runs have the same stack trace.
    """

    error: str
    frame: str

    def __str__(self) -> str:
        return f"the operator logs a stack trace that no reference has: {self.error} ({self.frame})"

    def reports_failure_of(self, requests: Iterable[LoggedRequest]) -> bool:
        """Returns whether the error is that of one of these requests, and not a crash of the operator's own code."""
        if _REQUEST_ERROR.search(self.error):
            return True
        statuses = {str(request.status) for request in requests if request.status >= 400}
        return not statuses.isdisjoint(re.findall(r"\w+", self.error))


def find_stack_traces(log: Sequence[str]) -> list[StackTrace]:
    """Returns the stack traces of Python, Go, Rust, Node and the JVM, each once."""
    text = "".join(f"{part}\n" for line in log for part in _unquote(line))
    traces: dict[StackTrace, None] = {}
    for pattern in _FORMATS:
        for match in pattern.finditer(text):
            if match.groupdict().get("is_cause") is None:
                traces[StackTrace((match["error"] or "panic").strip(), match["frame"])] = None
    return list(traces)


def _unquote(line: str) -> Iterator[str]:
    """Yields the text of a line. A structured log has a whole stack trace in one quoted string."""
    if "\\n" not in line:
        yield line
        return
    with suppress(ValueError, RecursionError):
        yield from _walk_strings(json.loads(line))
        return
    yield line.replace("\\n", "\n").replace("\\t", "\t").replace('\\"', '"')


def _walk_strings(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict):
        for member in value.values():
            yield from _walk_strings(member)
