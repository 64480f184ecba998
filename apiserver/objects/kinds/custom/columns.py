"""Printer columns of custom resources for `kubectl get`: the name, then additionalPrinterColumns or the age.

Upstream: apiextensions-apiserver/pkg/registry/customresource/tableconvertor.
"""

from __future__ import annotations

import contextlib
import json
from typing import Any

from apiserver.objects.kinds.tables import AGE, NAME, Cell, Table, object_age, table_of
from apiserver.objects.meta import Column, Object, age
from apiserver.objects.meta.structural import PathError, compile_path

INVALID_DATE = "<invalid>"
MAX_INTEGER = 1 << 63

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
        found = find(obj)
        return _convert(found, column_type, now) if found else None

    return Cell(column, cell)


def _convert(found: list[Any], column_type: str, now: float) -> Any:
    """Returns the first JSONPath match as a cell value, or None if it is not of the column's type."""
    value = found[0]
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    if column_type == "integer":
        return int(value) if is_number and abs(value) < MAX_INTEGER else None
    if column_type == "number":
        return value if is_number else None
    if column_type == "boolean":
        return value if isinstance(value, bool) else None
    if column_type != "date":
        return "<no value>" if value is None else printed(value)
    try:
        return age(value, now) if isinstance(value, str) else None
    except ValueError:
        return INVALID_DATE


def printed(value: Any) -> str:
    """Formats a value as Kubernetes prints it."""
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if value is None:
        return "<nil>"
    return str(value) if isinstance(value, int | float) else json.dumps(value, separators=(",", ":"), sort_keys=True)
