"""Evaluates `$((…))`: integers, variables, parentheses, `+ - * / %` and comparisons.

Every intermediate result must be an INTEGER, so no operation handles a large number.
"""

from __future__ import annotations

import operator
import re
from collections import deque
from collections.abc import Callable

from apiserver.nodes.simulated.shell.process import UNKNOWN, Process
from apiserver.nodes.simulated.shell.syntax import NAME

INTEGER = re.compile(r"[-+]?(?:0|[1-9][0-9]{0,17})")
"""The numbers on which all shells agree: they fit in 64 bits, and cannot be octal."""
MAX_EXPRESSION = 100
"""The value of a longer arithmetic expression is unknown. The limit protects Python's stack."""

_HEXADECIMAL = re.compile(r"0[xX][0-9A-Fa-f]{1,14}")
_TOKEN = re.compile(r"[A-Za-z0-9_]+|\+\+|--|[<>=!]=|[^ ]")


def _divide(left: int, right: int) -> int:
    """Rounds toward zero, as C does."""
    quotient = abs(left) // abs(right)
    return quotient if (left < 0) == (right < 0) else -quotient


_OPERATORS: dict[str, tuple[int, Callable[[int, int], int]]] = {
    "==": (1, operator.eq),
    "!=": (1, operator.ne),
    "<": (2, operator.lt),
    "<=": (2, operator.le),
    ">": (2, operator.gt),
    ">=": (2, operator.ge),
    "+": (3, operator.add),
    "-": (3, operator.sub),
    "*": (4, operator.mul),
    "/": (4, _divide),
    "%": (4, lambda left, right: left - right * _divide(left, right)),
}
"""The precedence and the function of each binary operator. A higher precedence binds more tightly."""


class _UnknownValueError(Exception):
    """The expression has an operator that is not understood, or an operand or a result that is no INTEGER."""


def calculate(process: Process, expression: str) -> str:
    """Returns the value of an expression whose `$` expansions are done, or UNKNOWN.

    Raises ExitError after a division by zero, and LimitError.
    """
    budget = process.run.budget
    if len(expression) <= MAX_EXPRESSION:
        tokens = deque(_TOKEN.findall(expression))
        budget.spend(items=1 + 2 * len(tokens))
        try:
            value = _read_expression(process, tokens)
            if not tokens:
                return str(value)
        except ZeroDivisionError:
            raise process.abort("division by zero") from None
        except _UnknownValueError:
            pass
    # The expression may assign to its variables, as `i += 1` does, so they become unknown too.
    process.run.assume(f"the expansion {process.run.quote(f'$(({expression}))')} succeeds")
    process.forget_variables_in(expression)
    return UNKNOWN


def _read_expression(process: Process, tokens: deque[str], min_precedence: int = 1) -> int:
    """Consumes operands and operators, up to an operator with a precedence below `min_precedence`."""
    value = _read_operand(process, tokens)
    while tokens and tokens[0] in _OPERATORS:
        precedence, function = _OPERATORS[tokens[0]]
        if precedence < min_precedence:
            break
        tokens.popleft()
        right = _read_expression(process, tokens, precedence + 1)
        value = _to_integer(str(int(function(value, right))))
    return value


def _read_operand(process: Process, tokens: deque[str]) -> int:
    if not tokens:
        raise _UnknownValueError
    token = tokens.popleft()
    if token == "-":
        return -_read_operand(process, tokens)
    if token == "(":
        value = _read_expression(process, tokens)
        if not tokens or tokens.popleft() != ")":
            raise _UnknownValueError
        return value
    if NAME.fullmatch(token):
        return _to_integer(process.variable(token) or "0")
    if _HEXADECIMAL.fullmatch(token):
        return int(token, 16)
    return _to_integer(token)


def _to_integer(text: str) -> int:
    if not INTEGER.fullmatch(text):
        raise _UnknownValueError
    return int(text)
