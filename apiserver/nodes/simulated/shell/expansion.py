"""Expands the words of a command. Whatever depends on files or on unknown programs expands to UNKNOWN."""

from __future__ import annotations

import ast
import operator
import re
from collections.abc import Callable, Iterable, Iterator
from glob import escape

from apiserver.nodes.simulated.shell.process import UNKNOWN, LimitError, Process, quote
from apiserver.nodes.simulated.shell.syntax import (
    ALL_ARGUMENTS,
    NAME,
    Arithmetic,
    Commands,
    Literal,
    OtherParameter,
    Parameter,
    Substitution,
    Word,
)

INTEGER = re.compile(r"[-+]?(?:0|[1-9][0-9]{0,17})")
"""The numbers on which all shells agree: they fit in 64 bits, and cannot be octal."""
MAX_EXPRESSION = 100
"""The value of a longer arithmetic expression is unknown. The limit protects Python's stack."""
MAX_FIELDS = 10_000
"""The words that one expansion may yield. A script that needs more is assumed to run forever."""

_SEPARATORS = re.compile(r"[ \t\n]+")
_DEPENDS_ON_FILES = re.compile(r"[*?]|\[[^\[]+\]|^~")
_BRACE_EXPANSION = re.compile(r"\{[^{]*(?:,|\.\.)")
_ARITHMETIC = re.compile(r"[A-Za-z0-9_ +*/%()<>=!-]+")


def _divide(left: int, right: int) -> int:
    """Rounds toward zero, as C does."""
    quotient = abs(left) // abs(right)
    return quotient if (left < 0) == (right < 0) else -quotient


_OPERATORS: dict[type[ast.AST], Callable[[int, int], int]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: _divide,
    ast.Mod: lambda left, right: left - right * _divide(left, right),
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
}


class Expander:
    """Expands words in one process. `substitute` runs commands in a subshell and returns their output."""

    def __init__(self, process: Process, substitute: Callable[[Process, Commands], str]) -> None:
        self._process = process
        self._substitute = substitute

    def text(self, word: Word) -> str:
        """Expands a word that is not split, such as the value of an assignment."""
        self._process.depth += 1  # Expansions call this method for their inner words, which uses Python's stack too.
        try:
            return "".join(text for text, _ in self._pieces(word))
        finally:
            self._process.depth -= 1

    def pattern(self, word: Word) -> str:
        """Expands a pattern of `case`, for fnmatch."""
        return "".join(escape(text) if is_quoted else text for text, is_quoted in self._pieces(word))

    def fields(self, words: Iterable[Word]) -> list[str]:
        """Expands words, and splits the results of unquoted expansions at white space."""
        fields: list[list[str]] = []  # each as its chunks
        for word in words:
            if word == ALL_ARGUMENTS:
                arguments = self._process.arguments[1:]
                self._process.run.spend(characters=sum(map(len, arguments)), items=len(arguments) + 1)
                fields += [[argument] for argument in arguments]
                continue
            is_open = False  # whether the next piece continues the last field
            for text, is_quoted in self._pieces(word):
                chunks = [text] if is_quoted else _SEPARATORS.split(text)
                self._process.run.spend(items=len(chunks) - 1)
                for index, chunk in enumerate(chunks):
                    is_open = is_open and index == 0
                    if not (chunk or is_quoted):
                        continue
                    if not is_open:
                        fields.append([])
                        is_open = True
                    fields[-1].append(chunk)
                    if not is_quoted and (_DEPENDS_ON_FILES.search(chunk) or _BRACE_EXPANSION.search(chunk)):
                        fields[-1].append(UNKNOWN)
        if len(fields) > MAX_FIELDS:
            raise LimitError
        return ["".join(chunks) for chunks in fields]

    def _pieces(self, word: Word) -> Iterator[tuple[str, bool]]:
        """Yields the expanded parts of a word, and whether each is quoted."""
        self._process.run.spend(items=len(word))
        for part in word:
            match part:
                case Literal():
                    text = part.text
                case Substitution():
                    text = self._substitute(self._process, part.body).rstrip("\n")
                case Arithmetic():
                    text = self._calculate(self.text(part.expression).strip())
                case OtherParameter():
                    self._process.run.assume(f"the expansion {quote(part.text)} succeeds")
                    text = UNKNOWN
                case Parameter():
                    value = self._parameter(part)
                    if not isinstance(value, str):
                        yield "", part.is_quoted
                        yield from self._pieces(value)
                        continue
                    text = value
            if not (part.is_quoted or isinstance(part, Literal)) and "IFS" in self._process.variables:
                text += UNKNOWN  # Only the default separators are understood.
            self._process.run.spend(characters=len(text))
            yield text, part.is_quoted

    def _parameter(self, parameter: Parameter) -> str | Word:
        """Returns the value, or the word that replaces it."""
        process, name = self._process, parameter.name
        value = self._look_up(name)
        is_doubtful = value == UNKNOWN and name not in process.variables and NAME.fullmatch(name)
        if is_doubtful and parameter.operator.endswith(("-", "=")):  # The script expects that it may not be set.
            process.run.assume(f"${name} is not set")
            value = None
        elif value and not value.strip(UNKNOWN):
            if parameter.operator.endswith("?") or (is_doubtful and "nounset" in process.options):
                process.run.assume(f"${name} is set")
            return UNKNOWN
        is_missing = value is None or (not value and parameter.operator.startswith(":"))
        match parameter.operator.removeprefix(":"):
            case "+":
                return "" if is_missing else parameter.word
            case "-" if is_missing:
                return parameter.word
            case "=" if is_missing:
                value = process.variables[name] = self.text(parameter.word)
            case "?" if is_missing:
                raise process.abort(f"{name}: {self.text(parameter.word) or 'parameter not set'}")
            case "" if is_missing and "nounset" in process.options:
                raise process.abort(f"{name}: parameter not set")
        return value or ""

    def _look_up(self, name: str) -> str | None:
        process = self._process
        if name.isdigit():
            return process.arguments[int(name)] if int(name) < len(process.arguments) else None
        match name:
            case "?":
                return str(process.status)
            case "#":
                return str(len(process.arguments) - 1)
            case "@" | "*":
                return " ".join(process.arguments[1:])
            case "!":
                return next(reversed(process.jobs), UNKNOWN)
            case "$" | "-":
                return UNKNOWN
        return process.variable(name)

    def _calculate(self, expression: str) -> str:
        """Evaluates `$((expression))`. For the operators in _OPERATORS, Python's grammar agrees with the shell's."""
        is_understood = _ARITHMETIC.fullmatch(expression) and "++" not in expression and "--" not in expression
        if len(expression) > MAX_EXPRESSION or not is_understood:
            return self._unknown_value(expression)
        try:
            return str(self._evaluate(ast.parse(expression, mode="eval").body))
        except ZeroDivisionError:
            raise self._process.abort("division by zero") from None
        except (SyntaxError, ValueError):
            return self._unknown_value(expression)

    def _unknown_value(self, expression: str) -> str:
        """The expression may assign to its variables, as `i += 1` does, so they become unknown too."""
        self._process.run.assume(f"the expansion {quote(f'$(({expression}))')} succeeds")
        for name in re.findall(r"[A-Za-z_]\w*", expression):
            self._process.variables[name] = UNKNOWN
        return UNKNOWN

    def _evaluate(self, node: ast.expr) -> int:
        """Raises ValueError if the value is unknown."""
        match node:
            case ast.Constant(int(number)):
                text = str(number)
            case ast.Name(name):
                text = self._process.variable(name) or "0"
            case ast.UnaryOp(ast.USub(), operand):
                text = str(-self._evaluate(operand))
            case ast.BinOp(left, sign, right) | ast.Compare(left, [sign], [right]) if type(sign) in _OPERATORS:
                text = str(int(_OPERATORS[type(sign)](self._evaluate(left), self._evaluate(right))))
            case _:
                text = UNKNOWN
        if not INTEGER.fullmatch(text):
            raise ValueError(text)
        return int(text)
