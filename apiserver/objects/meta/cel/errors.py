"""Compile errors and evaluation errors of CEL expressions.

Upstream: cel-go's common/errors.go.
"""

from __future__ import annotations

from collections.abc import Sequence

MAX_ERRORS = 10
"""The maximum number of errors that are reported for one expression."""


class CompileError(ValueError):
    """An expression has a syntax error or a type error. The message shows the position, like cel-go's."""

    def __init__(self, message: str, source: str, at: int) -> None:
        """Formats the message. `at` is the offset in the source, in characters."""
        self.at = at
        before = source[:at].split("\n")
        line, column = len(before), len(before[-1])
        shown = source.split("\n")[line - 1]
        where = f"{line}:{column + 1}: {message}\n | {shown}\n | {'.' * column}^" if source else f"1:0: {message}"
        super().__init__(f"ERROR: <input>:{where}")


def join_errors(errors: Sequence[CompileError]) -> CompileError:
    """Joins the messages of several errors into one error, in the order of their positions."""
    messages = [str(error) for error in sorted(errors, key=lambda error: error.at)[:MAX_ERRORS]]
    if len(errors) > MAX_ERRORS:
        messages.append(f"{len(errors) - MAX_ERRORS} more errors were truncated")
    joined = errors[0]
    joined.args = ("\n".join(messages),)
    return joined


class EvaluationError(ValueError):
    """An evaluation failed, for example on a missing key or a division by zero. `||` and `&&` may absorb the error."""


class CostError(Exception):
    """An expression has exceeded its cost limit. No operator ignores it."""

    def __init__(self) -> None:
        super().__init__("operation cancelled: actual cost limit exceeded")
