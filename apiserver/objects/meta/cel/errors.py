"""Compile errors and evaluation errors of CEL expressions.

Upstream: cel-go's common/errors.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import itemgetter

Problem = tuple[int, str]
"""The position and the message of a compile error."""

MAX_ERRORS = 100
"""The maximum number of errors that are reported for one expression. As in cel-go, further ones are counted."""
MAX_SNIPPET = 16_384
"""The length of the longest line that an error shows. As in cel-go, a longer line is left out."""


class CompileError(ValueError):
    """An expression has a syntax error or a type error. The message shows the position, like cel-go's."""

    stage = "compilation"

    def __init__(self, message: str, source: str, at: int) -> None:
        """Formats the message. `at` is the offset in the source, in characters."""
        before = source[:at].split("\n")
        line, column = len(before), len(before[-1])
        shown = source.split("\n")[line - 1].replace("\t", " ")
        where = f"{line}:{column + 1}: {message}" if source else f"1:0: {message}"
        if source and len(shown) <= MAX_SNIPPET:
            dots = "".join("." if char.isascii() else "\uff0e" for char in shown[:column])
            pointer = "^" if shown[column : column + 1].isascii() else "\uff3e"
            where += f"\n | {shown}\n | {dots}{pointer}"
        super().__init__(f"ERROR: <input>:{where}")


class InstantiationError(CompileError):
    """A constant of a well-typed expression is invalid, as in `int('a')`. The message has no position."""

    stage = "program instantiation"

    def __init__(self, message: str) -> None:
        ValueError.__init__(self, message)


def join_errors(problems: Sequence[Problem], source: str) -> CompileError:
    """Returns one error for the problems of an expression, in the order of their positions."""
    errors = [CompileError(message, source, at) for at, message in sorted(problems[:MAX_ERRORS], key=itemgetter(0))]
    messages = list(map(str, errors))
    if len(problems) > MAX_ERRORS:
        messages.append(f"{len(problems) - MAX_ERRORS} more errors were truncated")
    errors[0].args = ("\n".join(messages),)
    return errors[0]


class EvaluationError(ValueError):
    """An evaluation failed, for example on a missing key or a division by zero. `||` and `&&` may absorb the error."""


class CostError(Exception):
    """An expression has exceeded its cost limit. `||` and `&&` never absorb this error."""

    def __init__(self) -> None:
        super().__init__("operation cancelled: actual cost limit exceeded")
