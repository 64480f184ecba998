"""The documents of a YAML file, with the positions that a message about them needs.

Upstream: none.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, NamedTuple


class DuplicateKey(NamedTuple):
    """A key that a map has twice.

    Attributes:
        line: The line of its second occurrence.
        depth: 1 for a key of the document itself.
        value_line: The line where its value was read, which is what Kubernetes reports.
    """

    key: Any
    line: int
    depth: int
    value_line: int

    def __str__(self) -> str:
        """Returns the error of Kubernetes' strict decoding."""
        return f"line {self.value_line}: key {json.dumps(self.key)} already set in map"


class Document(NamedTuple):
    """A parsed document.

    Attributes:
        line: Its first line, counted from 1; 0 if it was not read from a file.
        item_lines: The first line of each of its `items`, if it is a List.
    """

    value: Any
    line: int = 0
    item_lines: Sequence[int] = ()
    duplicates: Sequence[DuplicateKey] = ()
