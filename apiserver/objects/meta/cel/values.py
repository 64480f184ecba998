"""CEL runtime values with no JSON equivalent, and CEL equality.

Lists are Python lists, maps and objects are dicts, null is None. Values of other types have classes with a `cel_type`. A
class with its own equality has a method `equals(other, run)`, and a list with its own `+` has `concatenate(other)`.

Upstream: cel-go's package common/types.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from functools import partial
from math import ceil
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
from apiserver.objects.meta.offloading import DIRECT_CALL, AbandonedError, Call


class Uint(int):
    """An unsigned integer."""

    cel_type = UINT


class Timestamp(int):
    """A timestamp, in nanoseconds since 1970. `offset_s` is its offset from UTC, which only formatting uses."""

    cel_type = TIMESTAMP
    offset_s = 0

    @classmethod
    def with_offset(cls, nanoseconds: int, offset_s: int) -> Timestamp:
        made = cls(nanoseconds)
        if offset_s:
            made.offset_s = offset_s
        return made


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


class LazyObject(dict[str, Any]):
    """An object or a map whose values are converted from the JSON object `raw` when they are first read.

    Names without an escape sequence (`__`) are the same in CEL and in `raw`.
    """

    __slots__ = ("raw",)
    raw: dict[str, Any]


class _ListKey(list[Any]):
    """A list used as a map key. It is compared by identity, like a pointer in Go."""

    __hash__ = object.__hash__  # type: ignore[assignment]


class _MapKey(dict[Any, Any]):
    """A map used as a map key. It is compared by identity."""

    __hash__ = object.__hash__  # type: ignore[assignment]


class Invalid:
    """A value in a list or an optional that could not be converted to CEL. Only using the value itself raises its error."""

    __slots__ = ("message",)
    cel_type = CelType("error")

    def __init__(self, message: str) -> None:
        self.message = message


def check_valid(*values: Any) -> None:
    """Raises the EvaluationError of the first value that is Invalid."""
    for value in values:
        if type(value) is Invalid:
            raise EvaluationError(value.message)


_TYPES: dict[type, CelType] = {
    bool: BOOL, int: INT, float: DOUBLE, str: STRING, bytes: BYTES, type(None): NULL, list: CelType(LIST, DYN),
    dict: CelType(MAP, DYN, DYN), CelType: TYPE,
}  # fmt: skip
_NUMBERS = (int, float, Uint)
KEY_TYPES = frozenset((*_NUMBERS, bool, str))
_SCALARS = frozenset((*_NUMBERS, bool, str, bytes, type(None), Timestamp, Duration))
CHARACTER = 0.1
"""The cost of reading one character: cel-go's StringTraversalCostFactor. Most other operations cost 1."""
SEARCH_STEPS_PER_WORK = 25
"""The steps of RE2, one for each instruction and character, that count as one unit of work.

With MAX_WORK, one search has at most 500 million steps. A search that could have more is rejected as too costly.
"""


def integer_bounds(kind: type) -> tuple[int, int]:
    """Returns the inclusive lower bound and the exclusive upper bound of `int` or `Uint`."""
    return (0, 2**64) if kind is Uint else (-(2**63), 2**63)


def class_type(kind: type) -> CelType:
    """Returns the CEL type of the values of a Python class."""
    declared: CelType | None = _TYPES.get(kind) or getattr(kind, "cel_type", None)
    return declared or next(type_ for base, type_ in _TYPES.items() if issubclass(kind, base))


def go_name(kind: type) -> str:
    """Returns the name of a class in cel-go's messages, such as "types.Int" or "cel.Quantity"."""
    package, _, name = class_type(kind).name.removeprefix("google.protobuf.").rpartition(".")
    return f"cel.{name}" if package else f"types.{name.capitalize()}"


def type_name(value: Any) -> str:
    """Returns the name of a value's type without its parameters, as cel-go's runtime errors show it."""
    return "null_type" if value is None else class_type(type(value)).name


def size_of(value: Any) -> int:
    """Returns the size of a value for costs. Upstream: actualSize."""
    if isinstance(value, (str, list, dict, bytes)):
        return len(value)
    return size_of(value.value) if type(value) is Optional and value is not NONE else 1


def comparison_cost(left: Any, right: Any) -> int:
    return ceil(min(size_of(left), size_of(right)) * CHARACTER)


class Evaluation:
    """The state of one evaluation of an expression.

    Attributes:
        left: The remaining cost budget, counted as Kubernetes counts it. Calls and loops check it.
        work_left: The remaining budget for work that Kubernetes does not count, such as comparing nested lists.
        patterns: The regular expressions used so far, up to a limit.
        call: The offloaded call that it is a part of. Loops and `work` raise AbandonedError if that is abandoned.
    """

    __slots__ = ("call", "left", "patterns", "work_left")

    def __init__(self, left: int, work_left: float, call: Call = DIRECT_CALL) -> None:
        self.call = call
        self.left = left
        self.work_left = work_left
        self.patterns: set[str] = set()

    def spend(self, cost: int) -> None:
        """Charges a cost to the budget. Raises CostError if the budget is exceeded."""
        self.left -= cost
        if self.left < 0:
            raise CostError

    def work(self, amount: float) -> None:
        """Charges work that Kubernetes does not count, in units of cost. Raises CostError if `work_left` runs out."""
        self.work_left -= amount
        if self.work_left < 0 or self.call.is_abandoned:
            raise self.interruption()

    def check_search(self, regex: Any, text: str) -> None:
        """Raises CostError if one search could take longer than all the remaining work. RE2 cannot be interrupted.

        Nothing is charged, because RE2 needs only one step for each character of most strings.
        """
        if len(text) * regex.programsize > self.work_left * SEARCH_STEPS_PER_WORK:
            self.work_left = -1
            raise CostError

    def interruption(self) -> Exception:
        """Returns the error that ends an evaluation which is abandoned, or has exceeded a budget."""
        return AbandonedError() if self.call.is_abandoned else CostError()


def equal(left: Any, right: Any, run: Evaluation) -> bool:
    """Compares two values with CEL's rules: 1 == 1.0, but 1 != true. Raises EvaluationError if they cannot be compared."""
    kind, other = type(left), type(right)
    if kind is other and kind in _SCALARS:
        if kind is str or kind is bytes:
            run.work_left -= len(left) / 1000
        return bool(left == right)
    if kind in _NUMBERS and other in _NUMBERS:
        return bool(float(left) == float(right) if float in (kind, other) else left == right)
    check_valid(left, right)
    if kind in _SCALARS or right is None:
        return False
    own = getattr(left, "equals", None)
    if own is not None:
        return bool(own(right, run))
    if isinstance(left, list):
        if not isinstance(right, list) or len(left) != len(right):
            return False
        run.work(len(left))
        return all(_may_equal(one, two, run) for one, two in zip(left, right, strict=True))
    if isinstance(left, dict):
        if not isinstance(right, dict) or len(left) != len(right):
            return False
        run.work(len(left))
        return all(has_key(right, key) and _may_equal(value, right[key], run) for key, value in left.items())
    if kind is not other:
        return False
    if kind is Optional:
        return left is right or (left is not NONE and right is not NONE and equal_items(left.value, right.value, run))
    return bool(left.name == right.name if kind is CelType else left == right)


def equal_items(left: Any, right: Any, run: Evaluation) -> bool:
    """Compares values inside optionals and custom resources, where the left value alone decides.

    Unlike with `==`, it is an error to compare a list or an object of a custom resource with null, and a scalar is
    merely unequal to an Invalid value. Upstream: the method Equal of each value.
    """
    if right is None and hasattr(left, "equals"):
        return bool(left.equals(right, run))
    if type(right) is Invalid and type(left) in _SCALARS:
        return False
    return equal(left, right, run)


def equal_within_type(value: Any, other: Any, run: Evaluation) -> bool:
    """Implements `equals` for the types of Kubernetes' libraries. Raises EvaluationError if the types differ."""
    if type(value) is not type(other):
        raise no_overload()
    return bool(value == other)


def _may_equal(left: Any, right: Any, run: Evaluation) -> bool:
    """Compares items of lists and maps. An error counts as equal. Upstream: baseList.Equal and baseMap.Equal."""
    try:
        return equal(left, right, run)
    except EvaluationError:
        return True


def is_equal(left: Any, right: Any, run: Evaluation) -> bool:
    """Compares two values for `!=` and for searches in lists, where an error counts as unequal."""
    try:
        return equal(left, right, run)
    except EvaluationError:
        return False


def contains(values: list[Any], wanted: Any, run: Evaluation) -> bool:
    """Returns whether a list contains a value.

    For a list in a custom resource, each item's own equality applies, and a comparison error is raised only if no item
    is equal.
    """
    run.work(len(values))
    if type(wanted) is str and wanted in values:
        return True
    if type(values) is list:
        return any(is_equal(wanted, value, run) for value in values)
    return short_circuit(run, (partial(equal_items, value, wanted) for value in values), True)


def has_key(values: dict[Any, Any], key: Any) -> bool:
    """Whether a map has a key. Unlike in Python, the number 1 differs from `true` and from a duration of 1 ns."""
    if type(key) is str:
        return key in values
    if not isinstance(key, Hashable) or key not in values:
        return False
    kind, stored = type(key), type(next(iter(values)))
    return kind is stored or (kind in _NUMBERS and stored in _NUMBERS)


def to_key(value: Any) -> Any:
    """Returns a value as the key of a new map. cel-go allows every type but bytes, which raises EvaluationError."""
    if type(value) is bytes:
        raise EvaluationError("unsupported key type: bytes")
    if isinstance(value, list):
        return _ListKey(value)
    return _MapKey(value.items()) if isinstance(value, dict) else value


def short_circuit(run: Evaluation, steps: Iterable[Callable[[Evaluation], Any]], decisive: bool) -> bool:
    """Returns `decisive` if any step does, otherwise the opposite. Errors only count if no step returns `decisive`."""
    first_error: EvaluationError | None = None
    for step in steps:
        try:
            value = step(run)
        except EvaluationError as error:
            first_error = first_error or error
            continue
        if value is decisive:
            return decisive
        if type(value) is not bool:
            first_error = first_error or no_overload()
    if first_error is not None:
        raise first_error
    return not decisive


def no_overload(details: str = "") -> EvaluationError:
    return EvaluationError(f"no such overload: {details}" if details else "no such overload")
