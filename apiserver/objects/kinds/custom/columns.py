"""Printer columns of custom resources for `kubectl get`: the name, then additionalPrinterColumns or the age.

Upstream: apiextensions-apiserver/pkg/registry/customresource/tableconvertor.
"""

from __future__ import annotations

import contextlib
from typing import Any

from apiserver.objects.kinds.tables import AGE, NAME, Cell, Table, object_age, table_of
from apiserver.objects.meta import (
    Column,
    Object,
    go_float,
    go_format,
    human_duration,
    parse_time,
    reencode,
    shown_as_json,
)
from apiserver.objects.meta.structural import PathError, compile_path, to_int64

INVALID_DATE = "<invalid>"
_ZERO_TIME_S = -62_135_596_800
_MAX_DURATION_S = 2**63 / 1e9

_ONLY_AGE = table_of(NAME, Cell(Column("Age", "date", description=AGE.column.description), object_age))


def custom_table(declared: list[Object]) -> Table:
    """Builds the table. As in Kubernetes, it omits the first column with an invalid path and all after it."""
    if not declared:
        return _ONLY_AGE
    columns = []
    with contextlib.suppress(PathError):
        for printer_column in declared:
            columns.append(_column(printer_column))
    return table_of(NAME, *columns)


def _column(printer_column: Object) -> Cell:
    """Builds one printer column. Raises PathError if its JSONPath is invalid."""
    path, column_type = printer_column["jsonPath"], printer_column.get("type", "string")
    description = printer_column.get("description") or f"Custom resource definition column (in JSONPath format): {path}"
    column = Column(
        printer_column["name"],
        column_type,
        printer_column.get("format", ""),
        description,
        printer_column.get("priority", 0),
    )
    find = compile_path(path)

    def cell(obj: Object, now: float) -> Any:
        matches = find(obj)
        return _to_cell(matches, column_type, now) if matches else None

    return Cell(column, cell)


def _to_cell(matches: list[Any], column_type: str, now: float) -> Any:
    """Returns the first JSONPath match as a cell value, or None if it is not of the column's type."""
    value = matches[0]
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    if column_type == "integer":
        return to_int64(value) if is_number else None
    if column_type == "number":
        return go_float(value) if is_number else None
    if column_type == "boolean":
        return value if isinstance(value, bool) else None
    if column_type == "date":
        return _age(value, now) if isinstance(value, str) else None
    if value is None:
        return "<no value>"
    return shown_as_json(reencode(value)) if isinstance(value, dict | list) else go_format(value)


def _age(text: str, now: float) -> str:
    """Returns the age of a timestamp. As in Go, the zero time is "<unknown>", and ages are capped at 292 years."""
    try:
        seconds = _ZERO_TIME_S if text in ("", "null") else parse_time(text)
    except ValueError:
        return INVALID_DATE
    return "<unknown>" if seconds == _ZERO_TIME_S else human_duration(min(now - seconds, _MAX_DURATION_S))
