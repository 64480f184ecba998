"""Finds the stack traces in an operator's log. They are the only part of the log that can change a verdict.

Frameworks such as kopf and controller-runtime catch the crash of a reconcile, and log its stack. Nothing else may show
that crash. The stack that zap appends to every error of a Go operator is no crash, and is not recognized here.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise, takewhile
from typing import Any, NamedTuple

from apiserver.server.interception import LoggedRequest

_PYTHON_START = "Traceback (most recent call last):"
_PYTHON_CHAINS = ("During handling of the above exception", "The above exception was the direct cause")
_PYTHON_FRAME = re.compile(r'File ".*", line \d+.*')
_PYTHON_ERROR = re.compile(r"([\w<>]+\.)*[A-Z]\w*[a-z]\w*(: .*)?")
_GO_START = re.compile(r"goroutine \d+ \[running\]:$")
_GO_ERROR = re.compile(r"\b(panic|fatal error): .*")
_GO_FRAME = re.compile(r"\s+(\S+\.go:\d+)")
_JVM_OR_NODE_FRAME = re.compile(r"\s+(at (\S+:\d+:\d+|.*\(.*\)))")
_JVM_OR_NODE_ERROR = re.compile(r"\b[\w.]*(Error|Exception)\b.*")
_RUST_START = re.compile(r"thread '.*panicked at (\S+\.rs:\d+)")
_ERROR_TYPE = re.compile(r"[A-Za-z][\w.<>]*(?=: |$)")
ERROR_LINES = 8
"""How far above its first frame the error of a stack trace may be. Its message can have several lines."""
HANDLER_LINES = 24
"""How many lines a Go stack may have above the frame of `panic`. These are the frames of the handler that has recovered."""

_REQUEST_ERROR = re.compile(r"(?i)(api|http|client|connect|protocol|retry)\w*(error|exception)\b|disconnected")
"""The types of the errors that client libraries raise for a request, such as ApiException or ConnectionResetError."""
_NODE_MESSAGES = ("socket hang up", "fetch failed")
"""The messages of failed requests in Node, which has no special types for these errors."""
_QUOTED = re.compile(r"'[^']*'|\"[^\"]*\"")


class StackTrace(NamedTuple):
    """A stack trace.

    Attributes:
        error: The line with the error, such as "KeyError: 'color'".
        frame: The innermost frame. It is the signature by which two runs have the same stack trace.
        callers: The other frames, from the inside out. Rust logs none by default.
    """

    error: str
    frame: str
    callers: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"the operator logs a stack trace that no reference has: {self.error} ({self.frame})"

    @property
    def error_type(self) -> str:
        """The type of the error, such as "KeyError"; "" if the error is only a message, as in Rust."""
        match = _ERROR_TYPE.match(self.error)
        return match[0] if match else ""

    def reports_failure_of(self, requests: Iterable[LoggedRequest]) -> bool:
        """Returns whether the error is that of one of these requests, and not a crash of the operator's own code."""
        error_type, _, message = self.error.partition(": ")
        if _REQUEST_ERROR.search(error_type) or message.startswith(_NODE_MESSAGES):
            return True
        # A status counts only as a word of its own. It does not in quotes, or in a name such as `shop-500`.
        statuses = {str(request.status) for request in requests if request.status >= 400}
        return not statuses.isdisjoint(re.findall(r"[\w.-]*\w", _QUOTED.sub("", message)))


def find_stack_traces(log: Sequence[str]) -> list[StackTrace]:
    """Returns the stack traces of Python, Go, Rust, Node and the JVM, each once."""
    lines = [line for entry in log for text in _unquote(entry) for line in text.splitlines()]
    traces = [*_find_in_python(lines), *_find_in_go(lines), *_find_in_jvm_or_node(lines), *_find_in_rust(lines)]
    return list({(trace.error, trace.frame): trace for trace in traces}.values())


def _find_in_python(lines: Sequence[str]) -> list[StackTrace]:
    """Returns the Python tracebacks in a log, each with its innermost frame, which Python prints last.

    Of chained exceptions only the last counts, since the others were handled.
    """
    traces: list[StackTrace] = []
    frames: list[str] | None = None  # None outside of a traceback
    for line in lines:
        if line.endswith(_PYTHON_START):
            frames = []
        elif line.startswith(_PYTHON_CHAINS):
            del traces[-1:]
        elif frames is not None and (match := _PYTHON_FRAME.search(line)):
            frames.append(match[0])
        elif frames and _PYTHON_ERROR.fullmatch(error := line.removeprefix("  | ")):  # the prefix of an ExceptionGroup
            traces.append(StackTrace(error, frames[-1], tuple(reversed(frames[:-1]))))
            frames = None
    return traces


def _find_in_go(lines: Sequence[str]) -> Iterator[StackTrace]:
    for position, line in enumerate(lines):
        if not _GO_START.search(line):
            continue
        stack = lines[position + 1 : position + 1 + HANDLER_LINES]
        for offset, call in enumerate(stack):
            if call.lstrip().startswith("panic("):
                stack = lines[position + offset + 3 :][:HANDLER_LINES]  # each frame has two lines
                break
        if frame := next(filter(None, map(_GO_FRAME.match, stack)), None):
            callers = _read_frames(stack[stack.index(frame.string) + 2 :: 2], _GO_FRAME)
            yield StackTrace(_find_above(lines, position, _GO_ERROR) or "panic", frame[1], callers)


def _find_in_jvm_or_node(lines: Sequence[str]) -> Iterator[StackTrace]:
    previous_frame = -1
    for position, line in enumerate(lines):
        if frame := _JVM_OR_NODE_FRAME.match(line):
            above = lines[previous_frame + 1 : position]
            if error := _find_above(above, len(above), _JVM_OR_NODE_ERROR):
                yield StackTrace(error, frame[1], _read_frames(lines[position + 1 :], _JVM_OR_NODE_FRAME))
            previous_frame = position


def _find_in_rust(lines: Sequence[str]) -> Iterator[StackTrace]:
    for line, following in pairwise([*lines, ""]):
        if start := _RUST_START.search(line):
            yield StackTrace(following, start[1])


def _read_frames(lines: Iterable[str], pattern: re.Pattern[str]) -> tuple[str, ...]:
    """Returns the frames with which these lines begin."""
    return tuple(match[1] for match in takewhile(bool, map(pattern.match, lines)) if match)


def _find_above(lines: Sequence[str], position: int, pattern: re.Pattern[str]) -> str:
    for line in reversed(lines[max(0, position - ERROR_LINES) : position]):
        if match := pattern.search(line):
            return match[0]
    return ""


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
