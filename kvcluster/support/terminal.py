"""Sanitizes terminal and log output, against injected escape sequences and CI commands.

Much of the output is untrusted: names and messages of objects, files, responses of servers. Everything that the
commands print goes through `sanitize`: by `echo`, by `new_console` for tables and colors, and by `LogFormatter` for logs.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Container, Sequence
from typing import Any, TextIO

_CONTROL_CHARACTERS = re.compile(
    "[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]|\r(?!\n)"
)
"""Characters that control a terminal, hide or reorder text, or cannot be encoded. Tabs and newlines are not among them."""
_CI_COMMAND = re.compile(r"^\s*:(?=:)|#(?=#\w*\[)", re.M)
"""The first character of a CI workflow command in a job's output.

The commands are "::error …" at the beginning of a line (GitHub), and "##vso[…]", "##[…]" (Azure, GitHub) and
"##teamcity[…]" anywhere.
"""


def sanitize(text: str) -> str:
    """Escapes control characters, as in "\\x1b", and breaks CI commands by inserting a space."""
    text = _CONTROL_CHARACTERS.sub(lambda match: match[0].encode("unicode_escape").decode(), text)
    return _CI_COMMAND.sub(r"\g<0> ", text)


def sanitize_line(text: str) -> str:
    """Like `sanitize`, for a value within a line: newlines and tabs are escaped too."""
    return sanitize(text.replace("\r", r"\r")).replace("\n", r"\n").replace("\t", r"\t")


def echo(text: object = "", *, file: TextIO | None = None, end: str = "\n", flush: bool = False) -> None:
    """Like `print`, but sanitizes the string, which may have several lines."""
    print(sanitize(str(text)), file=file, end=end, flush=flush)


def align(rows: Sequence[Sequence[str]], right: Container[int] = ()) -> list[str]:
    """Returns the rows of a table as plain lines, with two spaces between the columns and none at the end.

    Args:
        rows: The cells. All rows have the same length.
        right: The positions of the columns that are aligned to the right, such as those with numbers.
    """
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = []
    for row in rows:
        cells = [cell.rjust(widths[at]) if at in right else cell.ljust(widths[at]) for at, cell in enumerate(row)]
        lines.append("  ".join(cells).rstrip())
    return lines


def new_console(**options: Any) -> Any:
    """Returns a rich.console.Console that sanitizes its output and ignores markup. `options` go to its constructor."""
    from rich.console import Console, ConsoleOptions, RenderableType  # noqa: PLC0415 - rich is slow to load
    from rich.segment import Segment  # noqa: PLC0415 - rich is slow to load

    class SanitizingConsole(Console):
        def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Any:
            for text, style, control in super().render(renderable, options):
                yield Segment(text if control else sanitize(text), style, control)

    return SanitizingConsole(**{"markup": False, "emoji": False, **options})


class LogFormatter(logging.Formatter):
    """Formats and sanitizes log records."""

    def __init__(self) -> None:
        super().__init__("%(asctime)s %(levelname)s %(name)s: %(message)s")

    def format(self, record: logging.LogRecord) -> str:
        return sanitize(super().format(record))


def log_to_terminal(level: str) -> None:
    """Configures logging to stderr, with a minimum level of the `logging` module."""
    handler = logging.StreamHandler()
    handler.setFormatter(LogFormatter())
    logging.basicConfig(level=level, handlers=[handler])
