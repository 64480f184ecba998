"""Compile errors and evaluation errors of CEL expressions."""

from __future__ import annotations

from collections.abc import Sequence

MAX_ERRORS = 10
"""The maximum number of errors that are reported for one expression."""


class CompileError(ValueError):
    """An expression has invalid syntax or wrong types. The message shows the position, like cel-go's."""

    def __init__(self, why: str, source: str, at: int) -> None:
        """at: the position in the source, in characters."""
        self.at = at
        before = source[:at].split("\n")
        line, column = len(before), len(before[-1])
        shown = source.split("\n")[line - 1]
        where = f"{line}:{column + 1}: {why}\n | {shown}\n | {'.' * column}^" if source else f"1:0: {why}"
        super().__init__(f"ERROR: <input>:{where}")


def join_errors(errors: Sequence[CompileError]) -> CompileError:
    """One error with the messages of several, in the order of their positions."""
    texts = [str(error) for error in sorted(errors, key=lambda error: error.at)[:MAX_ERRORS]]
    if len(errors) > MAX_ERRORS:
        texts.append(f"{len(errors) - MAX_ERRORS} more errors were truncated")
    joined = errors[0]
    joined.args = ("\n".join(texts),)
    return joined


class EvaluationError(ValueError):
    """An evaluation failed, for example on a missing key or a division by zero. `||` and `&&` may absorb the error."""


class CostError(Exception):
    """An expression has exceeded its cost limit. No operator ignores it."""

    def __init__(self) -> None:
        super().__init__("operation cancelled: actual cost limit exceeded")
