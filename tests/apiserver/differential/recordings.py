"""The file format of recorded requests and responses: JSON lines, compressed with xz. `xzcat` shows them."""

from __future__ import annotations

import json
import lzma
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any


def save(path: Path, rows: Iterable[Any], *, append: bool = False, preset: int = 9) -> None:
    """Writes one line for each row. `preset` is the compression level of xz, from 0 to 9."""
    with lzma.open(path, "at" if append else "wt", encoding="utf-8", preset=preset) as file:
        file.writelines(json.dumps(row, separators=(",", ":")) + "\n" for row in rows)


def load(path: Path, only: str = "") -> Iterator[Any]:
    """Yields the rows. `only` is a regular expression for the first string of a row, which is tested before it is parsed."""
    with lzma.open(path, "rt", encoding="utf-8") as file:
        yield from (json.loads(line) for line in file if not only or re.search(only, line.split('"', 2)[1]))
