"""Builds Tables, for `kubectl get`, and PartialObjectMetadata, for clients that only need metadata.

Upstream: apimachinery pkg/api/meta/table, and pkg/printers/tablegenerator.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

API_VERSION = "meta.k8s.io/v1"

# Values of the query parameter includeObject.
INCLUDE_NONE = "None"
INCLUDE_METADATA = "Metadata"
INCLUDE_OBJECT = "Object"

RowConditions = Callable[[dict[str, Any]], list[dict[str, str]] | None]


class Column(NamedTuple):
    """A column definition of a Table.

    Attributes:
        format: "name" for the column with the name of the object.
        priority: With 1 or more, only `-o wide` shows the column.
    """

    name: str
    type: str = "string"
    format: str = ""
    description: str = ""
    priority: int = 0


def build_table(
    objects: Iterable[dict[str, Any]],
    columns: Sequence[Column],
    row: Callable[[dict[str, Any], float], list[Any]],
    now: float,
    *,
    metadata: dict[str, Any] | None = None,
    include_object: str = INCLUDE_METADATA,
    with_columns: bool = True,
    conditions: RowConditions | None = None,
) -> dict[str, Any]:
    """Builds a Table object.

    Args:
        objects: The objects, one for each row.
        columns: The column definitions.
        row: A function that returns the cells of an object.
        now: The current time in seconds since the epoch, for ages.
        metadata: The metadata of the list.
        include_object: The value of the query parameter includeObject.
        with_columns: False makes columnDefinitions null, as in all events of a watch but the first.
        conditions: A function that returns the conditions of an object's row, or None.
    """
    return {
        "kind": "Table",
        "apiVersion": API_VERSION,
        "metadata": metadata or {},
        "columnDefinitions": [column._asdict() for column in columns] if with_columns else None,
        "rows": [_row(obj, row(obj, now), include_object, conditions) for obj in objects],
    }


def _row(
    obj: dict[str, Any], cells: list[Any], include_object: str, conditions: RowConditions | None
) -> dict[str, Any]:
    included = None
    if include_object == INCLUDE_METADATA:
        included = partial_object(obj)
    elif include_object == INCLUDE_OBJECT:
        included = obj
    if conditions is not None and (row_conditions := conditions(obj)):
        return {"cells": cells, "conditions": row_conditions, "object": included}
    return {"cells": cells, "object": included}


def partial_object(obj: dict[str, Any]) -> dict[str, Any]:
    """Returns the PartialObjectMetadata of an object."""
    metadata = obj.get("metadata") or {}
    for field in ("labels", "annotations"):  # the maps of a custom resource are sorted only in its JSON
        if len(metadata.get(field) or ()) > 1:
            metadata = {**metadata, field: dict(sorted(metadata[field].items()))}
    return {"kind": "PartialObjectMetadata", "apiVersion": API_VERSION, "metadata": metadata}


def hide_annotations(form: dict[str, Any], names: Sequence[str]) -> dict[str, Any]:
    """Removes annotations from the metadata in a result of this module, and returns it. Whole objects keep them."""
    if not names:
        return form
    for row in form.get("rows") or ():
        hide_annotations(row["object"] or {}, names)
    for item in form.get("items") or ():
        hide_annotations(item, names)
    if form.get("kind") == "PartialObjectMetadata" and "annotations" in form["metadata"]:
        kept = {name: value for name, value in form["metadata"]["annotations"].items() if name not in names}
        form["metadata"] = {**form["metadata"], "annotations": kept}
        if not kept:
            del form["metadata"]["annotations"]
    return form


def partial_object_list(objects: Iterable[dict[str, Any]], metadata: dict[str, Any]) -> dict[str, Any]:
    """Returns a PartialObjectMetadataList with this list metadata."""
    items = [partial_object(obj) for obj in objects]
    return {"kind": "PartialObjectMetadataList", "apiVersion": API_VERSION, "metadata": metadata, "items": items}
