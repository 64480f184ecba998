"""The documents of a YAML or JSON file, with the positions that a message about them needs, and their limits.

Upstream: none.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, NamedTuple, Self

MAX_DEPTH = 200
"""A deeper document is rejected. It stays below the 255 levels that orjson can encode."""
TOO_DEEP = f"exceeded max depth: the limit is {MAX_DEPTH} nested maps and lists"
ITEM_DEPTH = 2
"""The number of collections around an item of a List: the document, and its `items`."""


class DocumentError(ValueError):
    """A document is invalid, or exceeds a limit. The caller names the file.

    The message has the line and the cause. It never quotes a value, because any value may be a secret.
    """

    def __init__(self, line: int, cause: str) -> None:
        super().__init__(line, cause)
        self.line = line
        self.cause = cause

    def __str__(self) -> str:
        return f"line {self.line}: {self.cause}"


class DuplicateKey(NamedTuple):
    """A key that a map has twice.

    Attributes:
        line: The line of its second occurrence.
        depth: 1 for a key of the document itself.
        value_line: The line where its value was read, which is what Kubernetes reports.
        is_merged: Whether the second occurrence comes from a merge key (`<<`).
    """

    key: Any
    line: int
    depth: int
    value_line: int
    is_merged: bool = False

    def __str__(self) -> str:
        """Returns the error of Kubernetes' strict decoding."""
        return f"line {self.value_line}: key {json.dumps(self.key)} already set in map"

    def describe(self) -> str:
        """Returns a sentence for the author of the file."""
        if self.is_merged:
            return f"the merge key << in line {self.line} overrides the key {json.dumps(self.key)} above it"
        return f"duplicate key {json.dumps(self.key)} in line {self.line}: its first value is lost"


class Scalar(str):
    """The text of a boolean or a number, for a caller that knows which type each field has. `1.10` keeps its last digit.

    Attributes:
        value: What the text means in a field that is not a string.
    """

    value: bool | int | float

    def __new__(cls, text: str, value: bool | int | float) -> Self:
        scalar = super().__new__(cls, text)
        scalar.value = value
        return scalar


class Document(NamedTuple):
    """A parsed document.

    Attributes:
        value: What JSON can represent. All keys are strings, and no map or list is in it twice.
        line: Its first line, counted from 1; 0 if it was not read from a file.
        item_lines: The first line of each of its `items`, if it is a List.
    """

    value: Any
    line: int = 0
    item_lines: Sequence[int] = ()
    duplicates: Sequence[DuplicateKey] = ()


def to_number(value: float) -> int | float:
    """Returns 1 for 1.0 and 1000 for 1e3, because Go writes such numbers to JSON without a fraction."""
    return int(value) if value.is_integer() and abs(value) < 2**63 else value
