"""Validates numbers against minimum, maximum and multipleOf, with the arithmetic of Go.

A JSON number is an int64 if it has no fraction or exponent and fits; otherwise it is a float64. For an int64, the limit is
truncated to an int64, too: 0 passes `minimum: 0.5`, and no integer passes `multipleOf: 0.5`.

Upstream: kube-openapi/pkg/validation/validate (numberValidator).
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects.meta.causes import invalid
from apiserver.objects.meta.codec import go_format
from apiserver.objects.meta.structural.schema import Schema

MIN_INT64, MAX_INT64 = -(2**63), 2**63 - 1
_MAX_EXACT = 2**53 - 1
_TOLERANCE = 1e-9


def to_int64(value: float) -> int:
    """Converts a float64 as Go does on amd64, where every number that is out of range becomes the lowest int64."""
    return int(value) if MIN_INT64 <= value <= MAX_INT64 else MIN_INT64


def is_integral(value: float) -> bool:
    """Returns whether a float64 counts as an integer. As in IsFloat64AJSONInteger, a tiny fraction is tolerated."""
    if not abs(value) <= _MAX_EXACT:
        return False
    whole = int(value)
    return value == whole or (whole > 0 and (value - whole) / (value + whole) < _TOLERANCE)


def check_number(value: int | float, schema: Schema, path: str) -> Causes:
    def like_value(limit: float) -> int | float:
        return to_int64(float(limit)) if isinstance(value, int) else float(limit)

    if schema.multiple_of is not None:
        factor = like_value(schema.multiple_of)
        if factor <= 0:
            yield invalid(path, factor, f"factor MultipleOf declared for {path} must be positive: {go_format(factor)}")
        elif not _is_multiple(value, factor):
            yield invalid(path, value, f"{path} in body should be a multiple of {go_format(factor)}")
    if schema.minimum is not None:
        limit = like_value(schema.minimum)
        if value < limit or (schema.exclusive_minimum and value == limit):
            how = "greater than" if schema.exclusive_minimum else "greater than or equal to"
            yield invalid(path, value, f"{path} in body should be {how} {go_format(limit)}")
    if schema.maximum is not None:
        limit = like_value(schema.maximum)
        if value > limit or (schema.exclusive_maximum and value == limit):
            how = "less than" if schema.exclusive_maximum else "less than or equal to"
            yield invalid(path, value, f"{path} in body should be {how} {go_format(limit)}")


def _is_multiple(value: int | float, factor: int | float) -> bool:
    if isinstance(value, int):
        return value % factor == 0
    return is_integral(1 / factor * value if factor < 1 else value / factor)
