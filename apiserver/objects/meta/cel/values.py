"""CEL runtime values that JSON does not have, and CEL equality.

Lists are Python lists, maps and objects are dicts, null is None. Values of other types have classes with a `cel_type`.

Upstream: cel-go's package common/types.
"""

from __future__ import annotations

from typing import Any

from apiserver.objects.meta.cel.errors import CostError, EvaluationError
from apiserver.objects.meta.cel.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    DYN,
    INT,
    LIST,
    MAP,
    NULL,
    OPTIONAL,
    STRING,
    TIMESTAMP,
    TYPE,
    UINT,
    CelType,
)


class Uint(int):
    """An unsigned integer."""

    cel_type = UINT


class Timestamp(int):
    """A timestamp, in nanoseconds since 1970."""

    cel_type = TIMESTAMP


class Duration(int):
    """A duration, in nanoseconds."""

    cel_type = DURATION


class Optional:
    """A value that may be missing. NONE is the missing value."""

    __slots__ = ("value",)
    cel_type = CelType(OPTIONAL, DYN)

    def __init__(self, value: Any) -> None:
        self.value = value


NONE = Optional(None)

_TYPES: dict[type, CelType] = {
    bool: BOOL, int: INT, float: DOUBLE, str: STRING, bytes: BYTES, type(None): NULL, list: CelType(LIST, DYN),
    dict: CelType(MAP, DYN, DYN), CelType: TYPE,
}  # fmt: skip
_NUMBERS = (int, float, Uint)


def class_type(kind: type) -> CelType:
    """Returns the CEL type of the values of a Python class."""
    found: CelType | None = _TYPES.get(kind) or getattr(kind, "cel_type", None)
    return found or next(type_ for base, type_ in _TYPES.items() if issubclass(kind, base))


def go_name(kind: type) -> str:
    """Returns the name of a class in cel-go's messages, such as "types.Int" or "cel.Quantity"."""
    package, _, name = class_type(kind).name.rpartition(".")
    return f"cel.{name}" if package else f"types.{name.capitalize()}"


class Evaluation:
    """The state of one evaluation of an expression.

    Attributes:
        data: The variables by name.
        slots: The variables of macros.
        left: The remaining cost budget, which calls and loops check.
        patterns: The first regular expressions that were used.
    """

    __slots__ = ("data", "left", "patterns", "slots")

    def __init__(self, data: dict[str, Any], slots: int, left: int) -> None:
        self.data = data
        self.slots: list[Any] = [None] * slots
        self.left = left
        self.patterns: set[str] = set()

    def spend(self, cost: float) -> None:
        """Charges a cost to the budget. Raises CostError if the budget is exceeded."""
        self.left -= int(cost) + 1
        if self.left < 0:
            raise CostError


def equal(left: Any, right: Any, run: Evaluation) -> bool:
    """Compares two values with CEL's rules: 1 == 1.0, but 1 != true. Costs 0.1 for each character, 1 for each value in lists."""
    kind, other = left.__class__, right.__class__
    if kind is not other and not (kind in _NUMBERS and other in _NUMBERS):
        is_map = isinstance(left, dict) and isinstance(right, dict)  # some maps are subclasses of dict
        if not is_map:
            run.spend(0)
            return False
    if kind is str or kind is bytes:
        run.spend(min(len(left), len(right)) / 10)
        return bool(left == right)
    if kind is list:
        run.spend(len(left))
        return len(left) == len(right) and all(equal(one, two, run) for one, two in zip(left, right, strict=True))
    if isinstance(left, dict):
        run.spend(len(left))
        return len(left) == len(right) and all(
            key in right and equal(value, right[key], run) for key, value in left.items()
        )
    if kind is Optional:
        return left is right or (left is not NONE and right is not NONE and equal(left.value, right.value, run))
    run.spend(0)
    return bool(left == right)


def no_overload() -> EvaluationError:
    return EvaluationError("no such overload")
