"""Parses CEL expressions into syntax trees (nodes.py).

Source: the grammar of the Common Expression Language (cel-spec, doc/langdef.md), with the optional syntax and the macros that
Kubernetes supports.

Upstream: cel-go's package parser.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from typing import Any, NoReturn

from apiserver.features import is_enabled
from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.errors import CompileError
from apiserver.objects.meta.cel.nodes import Expr
from apiserver.objects.meta.cel.types import KEYWORDS
from apiserver.objects.meta.cel.values import Uint, integer_bounds

MAX_DEPTH = 250
"""Maximum depth of the tree, as in cel-go."""
MAX_LENGTH = 100_000
"""Maximum length of an expression in characters, as in cel-go."""
MAX_DIGITS = 1000
"""Maximum length of an integer literal. A longer one is out of range, and Python's `int` rejects very long ones."""

_TOKENS = re.compile(
    r"""(?>[ \t\r\n\f]+|//[^\n]*)*+  # spaces and comments
    (?:(?P<string>[bB]?(?:[rR](?:\"{3}.*?\"{3}|'{3}.*?'{3}|"[^"\r\n]*"|'[^'\r\n]*')
                     |\"{3}(?:[^\\]|\\.)*?\"{3}|'{3}(?:[^\\]|\\.)*?'{3}|"(?:[^"\\\r\n]|\\.)*"|'(?:[^'\\\r\n]|\\.)*'))
    |(?P<number>0x[0-9a-fA-F]+[uU]?|\d+\.\d+(?:[eE][+-]?\d+)?|\d+[eE][+-]?\d+|\.\d+(?:[eE][+-]?\d+)?|\d+[uU]?)
    |(?P<name>[_a-zA-Z]\w*)
    |(?P<quoted>`[\w.\-/ ]+`)
    |(?P<symbol>&&|\|\||[=!<>]=|[-+*/%!<>?:.,()\[\]{}])
    |(?P<end>\Z)|(?P<invalid>.))""",
    re.VERBOSE | re.DOTALL | re.ASCII,
)
_ESCAPE = re.compile(r"\\(?:[xX]([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|([0-3][0-7]{2})|(.))", re.DOTALL)
_ESCAPED = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"} | {
    char: char for char in "\\?\"'`"
}
_BINARY = {
    "in": 1, "==": 1, "!=": 1, "<": 1, "<=": 1, ">": 1, ">=": 1, "+": 2, "-": 2, "*": 3, "/": 3, "%": 3,
}  # fmt: skip
_STARTS = frozenset("[{(.-!")
_EXPECTED_STARTS = (
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}"
)
"""The tokens that can begin a value, as cel-go's messages show them."""
_ACCUMULATOR = "__result__"
_CONSTANTS = {"true": True, "false": False, "null": None}
# (macro, number of arguments) → (kind of Fold, number of variables, the other arguments: c = condition, r = result)
_FOLDS: dict[tuple[str, int], tuple[str, int, str]] = {
    ("all", 2): ("all", 1, "c"), ("exists", 2): ("exists", 1, "c"), ("exists_one", 2): ("one", 1, "c"),
    ("exists_one", 3): ("one", 2, "c"), ("map", 2): ("list", 1, "r"), ("map", 3): ("list", 1, "cr"),
    ("filter", 2): ("list", 1, "c"), ("all", 3): ("all", 2, "c"), ("exists", 3): ("exists", 2, "c"),
    ("existsOne", 3): ("one", 2, "c"), ("transformList", 3): ("list", 2, "r"), ("transformList", 4): ("list", 2, "cr"),
    ("transformMap", 3): ("map", 2, "r"), ("transformMap", 4): ("map", 2, "cr"),
    ("transformMapEntry", 3): ("entries", 2, "r"), ("transformMapEntry", 4): ("entries", 2, "cr"),
    ("sortBy", 2): ("sort", 1, "r"),
}  # fmt: skip


class Token:
    """A token. The text includes any quotes, so it suffices to recognize a symbol or keyword."""

    __slots__ = ("at", "kind", "text")

    def __init__(self, kind: str, text: str, at: int) -> None:
        self.kind = kind
        self.text = text
        self.at = at


BIND = "cel.bind"


def parse(source: str, *, allow_bind: bool = False) -> Expr:
    """Parses an expression. `allow_bind` enables the macro `cel.bind`. Raises CompileError."""
    if len(source) > MAX_LENGTH:
        message = f"expression code point size exceeds limit: size: {len(source)}, limit {MAX_LENGTH}"
        raise CompileError(message, "", 0)
    try:
        return _Parser(source, allow_bind).parse()
    except RecursionError:
        raise recursion_limit_error(source) from None


def recursion_limit_error(source: str) -> CompileError:
    """Returns the error for an expression that exceeds the recursion limit."""
    return CompileError(f"expression recursion limit exceeded: {MAX_DEPTH}", source, 0)


def _scan(source: str) -> list[Token]:
    """Splits the source into tokens. The last two are EOF tokens, so that the parser can always look ahead."""
    tokens = []
    for match in _TOKENS.finditer(source):
        kind = match.lastgroup or ""
        if kind == "invalid":
            raise CompileError(f"Syntax error: token recognition error at: '{match[kind]}'", source, match.start(kind))
        if kind != "end":
            tokens.append(Token(kind, match[kind], match.start(kind)))
    return tokens + [Token("end", "<EOF>", len(source))] * 2


class _Parser:
    def __init__(self, source: str, allow_bind: bool) -> None:
        self._source = source
        self._allow_bind = allow_bind
        self._tokens = _scan(source)
        self._next = 0
        self._token = self._tokens[0]
        self._depth = 0

    def parse(self) -> Expr:
        tree = self._expression()
        if self._token.kind != "end":
            self._fail_at_token("<EOF>", self._lookahead.kind == "end")
        return tree

    # ---- tokens ----

    @property
    def _lookahead(self) -> Token:
        return self._tokens[self._next + 1]

    def _take(self) -> Token:
        token = self._token
        self._next += 1
        self._token = self._tokens[self._next]
        return token

    def _rewind(self, index: int) -> None:
        self._next, self._token = index, self._tokens[index]

    def _accept(self, symbol: str) -> bool:
        """Consumes the next token if it is this symbol. Returns whether it did."""
        if self._token.text != symbol:
            return False
        self._take()
        return True

    def _expect(self, symbol: str) -> Token:
        if self._token.text != symbol:
            if self._token.kind == "end":
                raise CompileError(f"Syntax error: missing '{symbol}' at '<EOF>'", self._source, self._token.at)
            self._fail_at_token(f"'{symbol}'", self._lookahead.text == symbol)
        return self._take()

    def _fail_at_token(self, expected: str, is_extraneous: bool) -> NoReturn:
        """Raises a syntax error for the current token. `is_extraneous` is true if the next token is the expected one."""
        what = "extraneous" if is_extraneous and self._token.kind != "end" else "mismatched"
        message = f"Syntax error: {what} input '{self._token.text}' expecting {expected}"
        raise CompileError(message, self._source, self._token.at)

    # ---- expressions ----

    def _expression(self) -> Expr:
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise RecursionError
        expression = self._logic(is_or=True)
        if self._token.text == "?":
            at = self._take().at
            yes = self._logic(is_or=True)
            self._expect(":")
            expression = nodes.Choice(at, expression, yes, self._expression())
        self._depth -= 1
        return expression

    def _logic(self, is_or: bool) -> Expr:
        symbol = "||" if is_or else "&&"
        terms, at = [self._logic(is_or=False) if is_or else self._binary(1)], self._token.at
        while self._accept(symbol):
            terms.append(self._logic(is_or=False) if is_or else self._binary(1))
        return terms[0] if len(terms) == 1 else nodes.Logic(at, is_or, terms)

    def _binary(self, level: int) -> Expr:
        left, chained = self._unary(), 0
        while _BINARY.get(self._token.text, 0) >= level:
            operator = self._take()
            chained += 1
            if chained + self._depth > MAX_DEPTH:
                raise RecursionError
            right = self._binary(_BINARY[operator.text] + 1)
            name = "@in" if operator.text == "in" else f"_{operator.text}_"
            left = nodes.Call(operator.at, name, None, [left, right])
        return left

    def _unary(self) -> Expr:
        if self._token.text not in ("!", "-") or self._is_negative_number():
            return self._members(self._primary())
        operator, count = self._take(), 1
        while self._accept(operator.text):
            count += 1
        operand = self._members(self._primary())  # an even number of operators is dropped, whatever the operand's type
        return nodes.Call(operator.at, f"{operator.text}_", None, [operand]) if count % 2 else operand

    def _is_negative_number(self) -> bool:
        return self._token.text == "-" and self._lookahead.kind == "number" and self._lookahead.text[-1] not in "uU"

    def _members(self, operand: Expr) -> Expr:
        """Parses the fields, methods and indexes after a value."""
        chained = 0
        while self._token.text in (".", "["):
            chained += 1
            if chained + self._depth > MAX_DEPTH:
                raise RecursionError
            at = self._take()
            is_optional = self._accept("?")
            if at.text == "[":
                index = self._expression()
                self._expect("]")
                operand = nodes.Call(at.at, "_[?_]" if is_optional else "_[_]", None, [operand, index])
                continue
            name = self._field_name()
            if self._token.text == "(" and not is_optional and not name.startswith("`"):
                operand = self._method(operand, name)
            else:
                operand = nodes.Select(at.at, operand, name.strip("`"), is_optional)
        return operand

    def _field_name(self) -> str:
        if self._token.kind not in ("name", "quoted") or self._token.text in ("in", *_CONSTANTS):
            self._fail_at_token("IDENTIFIER", self._lookahead.kind == "name")
        return self._take().text

    def _primary(self) -> Expr:
        if self._is_negative_number():
            return nodes.Literal(self._take().at, self._number(self._take(), "-"))
        token = self._take()
        if token.kind == "string":
            return nodes.Literal(token.at, self._string(token))
        if token.kind == "number":
            return nodes.Literal(token.at, self._number(token))
        if token.kind == "name":
            if token.text in _CONSTANTS:
                return nodes.Literal(token.at, _CONSTANTS[token.text])
            return self._named(token)
        if token.text == "(":
            expression = self._expression()
            self._expect(")")
            return expression
        if token.text == "[":
            return nodes.Items(token.at, self._items())
        if token.text == "{":
            return nodes.Entries(token.at, self._entries(self._expression))
        if token.text != "." or self._token.kind != "name":
            self._rewind(self._next - 1)
            following = self._lookahead
            can_start = following.kind in ("string", "number", "name") or following.text in _STARTS
            self._fail_at_token(_EXPECTED_STARTS, can_start)
        return self._named(self._take())  # a leading dot: the name is resolved in the root scope

    def _named(self, token: Token) -> Expr:
        if token.text in KEYWORDS:
            raise CompileError(f"reserved identifier: {token.text}", self._source, token.at)
        if self._token.text == "(":
            at = self._token.at
            arguments = self._arguments()
            if token.text == "has" and len(arguments) == 1:
                return self._has(arguments[0], at)
            return nodes.Call(at, token.text, None, arguments)
        start, name = self._next, token.text
        while self._token.text == "." and self._lookahead.kind == "name":
            self._take()
            name += f".{self._take().text}"
        if self._token.text == "{":
            return nodes.Struct(self._take().at, name, self._entries(lambda: self._field_name().strip("`")))
        self._rewind(start)
        return nodes.Name(token.at, token.text)

    def _items(self) -> list[tuple[Expr, bool]]:
        """Parses items up to the closing bracket. Returns (item, whether it is optional) for each."""
        items = []
        if self._token.text == "," and self._lookahead.text == "]":
            self._take()
        while not self._accept("]"):
            is_optional = self._accept("?")
            items.append((self._expression(), is_optional))
            if self._token.text != "]":
                self._expect(",")
        return items

    def _arguments(self) -> list[Expr]:
        self._expect("(")
        arguments = [] if self._token.text == ")" else [self._expression()]
        while self._accept(","):
            arguments.append(self._expression())
        self._expect(")")
        return arguments

    def _entries[Key](self, parse_key: Callable[[], Key]) -> list[tuple[Key, Expr, bool]]:
        """Parses entries up to the closing brace. Returns (key, value, whether it is optional) for each."""
        entries = []
        if self._token.text == "," and self._lookahead.text == "}":
            self._take()
        while not self._accept("}"):
            is_optional = self._accept("?")
            key = parse_key()
            self._expect(":")
            entries.append((key, self._expression(), is_optional))
            if self._token.text != "}":
                self._expect(",")
        return entries

    # ---- macros ----

    def _has(self, argument: Expr, at: int) -> Expr:
        if not isinstance(argument, nodes.Select) or argument.is_optional:
            raise CompileError("invalid argument to has() macro", self._source, argument.at)
        argument.is_test, argument.at = True, at  # cel-go's errors show the macro
        return argument

    def _method(self, target: Expr, name: str) -> Expr:
        """Parses a method call, a call of a function with a qualified name, or a macro."""
        at = self._token.at
        arguments = self._arguments()
        fold = _FOLDS.get((name, len(arguments)))
        if fold is not None and (name != "sortBy" or is_enabled("CelListExtension")):
            kind, count, rest = fold
            names = self._loop_variables(name, arguments[:count])
            given = dict(zip(rest, arguments[count:], strict=True))
            result = given.get("r")
            if kind == "list" and result is None:  # filter
                result = nodes.Name(arguments[0].at, names[0])
            return nodes.Fold(at, kind, target, names, given.get("c"), result)
        is_cel = isinstance(target, nodes.Name) and target.name == "cel"
        if self._allow_bind and is_cel and name == "bind" and len(arguments) == 3:
            variable = self._variable(arguments[0], "cel.bind() variable names must be simple identifiers")
            return nodes.Bind(at, variable, arguments[1], arguments[2])
        if name in ("optMap", "optFlatMap") and len(arguments) == 2:
            variable = self._variable(arguments[0], f"{name}() variable name must be a simple identifier")
            return nodes.Bind(at, variable, target, arguments[1], optional=name)
        return nodes.Call(at, name, target, arguments)

    def _loop_variables(self, macro: str, arguments: list[Expr]) -> tuple[str, ...]:
        is_mapping = macro in ("map", "filter", "sortBy")
        why = "argument is not an identifier" if is_mapping else "argument must be a simple name"
        names = tuple(self._variable(argument, why) for argument in arguments)
        if len(set(names)) < len(names):
            raise CompileError(f"duplicate variable name: {names[0]}", self._source, arguments[1].at)
        if _ACCUMULATOR in names:
            at = arguments[names.index(_ACCUMULATOR)].at
            raise CompileError("iteration variable overwrites accumulator variable", self._source, at)
        return names

    def _variable(self, node: Expr, why: str) -> str:
        if not isinstance(node, nodes.Name):
            raise CompileError(why, self._source, node.at)
        return node.name

    # ---- literals ----

    def _number(self, token: Token, sign: str = "") -> Any:
        text = sign + token.text
        is_hex = token.text.startswith("0x")
        if not is_hex and any(char in text for char in ".eE"):
            if math.isinf(float(text)):
                raise CompileError("invalid double literal", self._source, token.at - len(sign))
            return float(text)
        is_unsigned = text[-1] in "uU"
        value = int(text.rstrip("uU"), 16 if is_hex else 10) if len(text) <= MAX_DIGITS else 2**64
        low, high = integer_bounds(Uint if is_unsigned else int)
        if not low <= value < high:
            raise CompileError(
                f"invalid {'uint' if is_unsigned else 'int'} literal", self._source, token.at - len(sign)
            )
        return Uint(value) if is_unsigned else value

    def _string(self, token: Token) -> str | bytes:
        body = token.text.lstrip("bBrR")
        prefix = token.text.removesuffix(body).lower()
        quotes = 3 if body[:3] in ('"""', "'''") and len(body) >= 6 else 1
        body = body[quotes:-quotes].replace("\r\n", "\n").replace("\r", "\n")
        is_bytes = "b" in prefix

        def escaped(match: re.Match[str]) -> str:
            short, middle, long, octal, char = match.groups()
            code = int(short or middle or long or "0", 16) if not octal else int(octal, 8)
            is_valid = not (middle or long) if is_bytes else code < 0xD800 or 0xE000 <= code < 0x110000
            if char is None and is_valid:
                return chr(code)
            if char not in _ESCAPED:
                why = "unable to unescape string" if is_bytes else "invalid unicode code point"
                raise CompileError("Syntax error: invalid escape sequence" if char else why, self._source, token.at)
            return _ESCAPED[char]

        if is_bytes:
            body = body.encode().decode("latin-1")  # one character for each byte
        if "r" not in prefix:
            body = _ESCAPE.sub(escaped, body)
        return body.encode("latin-1") if is_bytes else body
