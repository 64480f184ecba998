"""Validates numbers against minimum, maximum and multipleOf, with the arithmetic of Go.

A JSON number is an int64 if it has no fraction or exponent and fits; otherwise it is a float64. For an int64, the limit is
truncated to an int64, too: 0 passes `minimum: 0.5`, and no integer passes `multipleOf: 0.5`.

If the schema `has_range`, the value and each limit must also fit its type and format. A limit that does not is an error for
every value.

Upstream: kube-openapi/pkg/validation/validate (numberValidator).
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.features import is_enabled
from apiserver.objects.meta.causes import invalid
from apiserver.objects.meta.codec import go_format
from apiserver.objects.meta.structural.formats import NUMBER_FORMATS
from apiserver.objects.meta.structural.schema import Schema

MIN_INT64, MAX_INT64 = -(2**63), 2**63 - 1
MIN_INT32, MAX_INT32 = -(2**31), 2**31 - 1
_FLOAT32_OVERFLOW = 2**128 - 2**103
"""The lowest number that is rounded to infinity as a float32."""
_MAX_EXACT = 2**53 - 1
_TOLERANCE = 1e-9
"""The relative distance within which a float counts as an integer, as in go-openapi's IsFloat64AJSONInteger."""


def to_int64(value: float) -> int:
    """Converts a float64 as Go does on amd64, where every number that is out of range becomes the lowest int64."""
    return int(value) if MIN_INT64 <= value <= MAX_INT64 else MIN_INT64


def is_integral(value: float) -> bool:
    """Returns whether a float64 counts as an integer. As in IsFloat64AJSONInteger, a tiny fraction is tolerated."""
    if not abs(value) <= _MAX_EXACT:
        return False
    whole = int(value)
    if value == whole:
        return True
    if is_enabled("IntegersAreRounded"):
        return abs(value - round(value)) < _TOLERANCE * abs(round(value))
    return whole > 0 and (value - whole) / (value + whole) < _TOLERANCE


def is_in_range(number: float, schema: Schema) -> bool:
    """Returns whether a value or a limit fits the schema's type and format. Upstream: IsValueValidAgainstRange."""
    if not schema.has_range:
        return True
    if schema.type == "number":
        return schema.format != "float" or abs(number) < _FLOAT32_OVERFLOW
    lowest, highest = (MIN_INT32, MAX_INT32) if schema.format == "int32" else (MIN_INT64, MAX_INT64)
    return lowest <= number <= highest and number == int(number)


def limits_of(schema: Schema) -> dict[str, float]:
    """Returns the limits that the schema has, by their names in errors."""
    limits = {"MultipleOf": schema.multiple_of, "Minimum boundary": schema.minimum, "Maximum boundary": schema.maximum}
    return {name: float(limit) for name, limit in limits.items() if limit is not None}


def check_number(value: int | float, schema: Schema, path: str) -> Causes:
    def convert_limit(limit: float) -> int | float:
        return to_int64(float(limit)) if isinstance(value, int) and is_in_range(float(limit), schema) else float(limit)

    for name, number in {"Checked": value, **limits_of(schema)}.items():
        if not is_in_range(number, schema):
            has_format = schema.format in NUMBER_FORMATS[schema.type]
            format_ = f"with format {schema.format}" if has_format else "(default format)"
            yield invalid("", "", f"{name} value must be of type {schema.type} {format_} in {path}")
    if schema.multiple_of is not None:
        factor = convert_limit(schema.multiple_of)
        if factor <= 0:
            yield invalid(path, factor, f"factor MultipleOf declared for {path} must be positive: {go_format(factor)}")
        elif not _is_multiple(value, factor):
            yield invalid(path, value, f"{path} in body should be a multiple of {go_format(factor)}")
    if schema.minimum is not None:
        limit = convert_limit(schema.minimum)
        if value < limit or (schema.exclusive_minimum and value == limit):
            how = "greater than" if schema.exclusive_minimum else "greater than or equal to"
            yield invalid(path, value, f"{path} in body should be {how} {go_format(limit)}")
    if schema.maximum is not None:
        limit = convert_limit(schema.maximum)
        if value > limit or (schema.exclusive_maximum and value == limit):
            how = "less than" if schema.exclusive_maximum else "less than or equal to"
            yield invalid(path, value, f"{path} in body should be {how} {go_format(limit)}")


def _is_multiple(value: int | float, factor: int | float) -> bool:
    if isinstance(factor, int):
        return value % factor == 0
    return is_integral(1 / factor * value if factor < 1 else value / factor)
