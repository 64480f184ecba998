"""The file format of the CEL cases in testdata/*.txt.

A line is `EXPRESSION  =>  RESULT`, or a comment. In the expression, `self` is `value` of testdata/self.yaml. The result is
the value as `format` writes it in a list, `error: MESSAGE`, or `rejected` if the expression does not compile. In the files
*costs.txt, it is the runtime cost.
"""

from __future__ import annotations

from pathlib import Path

import yaml

TESTDATA = Path(__file__).parent / "testdata"
ARROW = "  =>  "
REJECTED = "rejected"

_SELF = yaml.safe_load((TESTDATA / "self.yaml").read_text(encoding="utf-8"))
SCHEMA, VALUE = _SELF["schema"], _SELF["value"]


def has_costs(path: Path) -> bool:
    return path.stem.endswith("costs")


def _lines(path: Path) -> list[str]:
    return path.read_text(encoding="utf-8").removesuffix("\n").split("\n")


def load(path: Path) -> dict[str, str]:
    """Returns the results by expression. That of a new expression is empty."""
    return dict(line.partition(ARROW)[::2] for line in _lines(path) if line and not line.startswith("#"))


def save(path: Path, results: dict[str, str]) -> None:
    """Replaces the results of these expressions, and keeps all other lines."""
    lines = ((line.partition(ARROW)[0], line) for line in _lines(path))
    text = "".join(f"{key}{ARROW}{results[key]}\n" if key in results else f"{line}\n" for key, line in lines)
    path.write_text(text, encoding="utf-8")
