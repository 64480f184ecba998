"""Expands the words of a command. Whatever depends on files or on unknown programs expands to UNKNOWN."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from glob import escape

from apiserver.nodes.simulated.shell.arithmetic import calculate
from apiserver.nodes.simulated.shell.process import UNKNOWN, Process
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

_PLAIN_WORD = re.compile(r"[^ \t\n*?\[{~]+")
_SEPARATORS = re.compile(r"[ \t\n]+")
_DEPENDS_ON_FILES = re.compile(r"[*?]|\[[^\[]+\]|^~")
_BRACE_EXPANSION = re.compile(r"\{[^{]*(?:,|\.\.)")


class Expander:
    """Expands words in one process. `substitute` runs commands in a subshell and returns their output."""

    def __init__(self, process: Process, substitute: Callable[[Process, Commands], str]) -> None:
        self._process = process
        self._budget = process.run.budget
        self._substitute = substitute

    def text(self, word: Word) -> str:
        """Expands a word that is not split, such as the value of an assignment."""
        self._process.depth += 1  # Expansions call this method for their inner words, which uses Python's stack too.
        try:
            return "".join(text for text, _ in self._pieces(word))
        finally:
            self._process.depth -= 1

    def pattern(self, word: Word) -> str:
        """Expands a pattern of `case`. A quoted `*` becomes `[*]`."""
        pieces = []
        for text, is_quoted in self._pieces(word):
            self._budget.spend(items=1 + len(text))
            pieces.append(escape(text) if is_quoted else text)
        return "".join(pieces)

    def fields(self, words: Iterable[Word]) -> list[str]:
        """Expands words, and splits the results of unquoted expansions at white space."""
        fields: list[list[str]] = []  # each as its chunks
        for word in words:
            if len(word) == 1 and isinstance(word[0], Literal):  # Most words are plain, such as `echo` or `1`.
                self._budget.spend(items=1, characters=len(word[0].text))
                if _PLAIN_WORD.fullmatch(word[0].text):
                    fields.append([word[0].text])
                    continue
            if word == ALL_ARGUMENTS:
                arguments = self._process.arguments[1:]
                self._budget.spend(characters=sum(map(len, arguments)), items=len(arguments) + 1)
                fields += [[argument] for argument in arguments]
                continue
            is_open = False  # whether the next piece continues the last field
            for text, is_quoted in self._pieces(word):
                chunks = [text]
                if not is_quoted:
                    self._budget.spend(characters=3 * len(text))  # Three regular expressions search the text.
                    chunks = _SEPARATORS.split(text)
                    self._budget.spend(items=len(chunks))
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
        return ["".join(chunks) for chunks in fields]

    def _pieces(self, word: Word) -> Iterator[tuple[str, bool]]:
        """Yields the expanded parts of a word, and whether each is quoted."""
        self._budget.spend(items=1 + len(word))
        for part in word:
            match part:
                case Literal():
                    text = part.text
                case Substitution():
                    text = self._substitute(self._process, part.body).rstrip("\n")
                case Arithmetic():
                    text = calculate(self._process, self.text(part.expression).strip())
                case OtherParameter():
                    self._budget.spend(characters=len(part.text))
                    self._process.run.assume(f"the expansion {self._process.run.quote(part.text)} succeeds")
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
            self._budget.spend(characters=len(text))
            yield text, part.is_quoted

    def _parameter(self, parameter: Parameter) -> str | Word:
        """Returns the value, or the word that replaces it."""
        process, name = self._process, parameter.name
        value = self._look_up(name)
        self._budget.spend(items=1)
        is_doubtful = value == UNKNOWN and name not in process.variables and NAME.fullmatch(name)
        if is_doubtful and parameter.operator.endswith(("-", "=")):  # The script expects that it may not be set.
            process.run.assume(f"${process.run.mention(name)} is not set")
            value = None
        elif value and self._is_unknown(value):
            if parameter.operator.endswith("?") or (is_doubtful and "nounset" in process.options):
                process.run.assume(f"${process.run.mention(name)} is set")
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

    def _is_unknown(self, value: str) -> bool:
        """Returns whether no part of a value is known, so that the value may be empty."""
        if not value.startswith(UNKNOWN):
            return False
        self._budget.spend(characters=len(value))
        return not value.lstrip(UNKNOWN)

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
                self._budget.spend(entries=len(process.arguments), characters=sum(map(len, process.arguments)))
                return " ".join(process.arguments[1:])
            case "!":
                return next(reversed(process.jobs), UNKNOWN)
            case "$" | "-":
                return UNKNOWN
        return process.variable(name)
