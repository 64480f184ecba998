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
    """
    return {
        "kind": "Table",
        "apiVersion": API_VERSION,
        "metadata": metadata or {},
        "columnDefinitions": [column._asdict() for column in columns] if with_columns else None,
        "rows": [_row(obj, row(obj, now), include_object) for obj in objects],
    }


def _row(obj: dict[str, Any], cells: list[Any], include_object: str) -> dict[str, Any]:
    if include_object == INCLUDE_OBJECT:
        return {"cells": cells, "object": obj}
    if include_object == INCLUDE_NONE:
        return {"cells": cells, "object": None}
    return {"cells": cells, "object": partial_object(obj)}


def partial_object(obj: dict[str, Any]) -> dict[str, Any]:
    """Returns the PartialObjectMetadata of an object."""
    metadata = obj.get("metadata") or {}
    for field in ("labels", "annotations"):  # the maps of a custom resource are sorted only in its JSON
        if len(metadata.get(field) or ()) > 1:
            metadata = {**metadata, field: dict(sorted(metadata[field].items()))}
    return {"kind": "PartialObjectMetadata", "apiVersion": API_VERSION, "metadata": metadata}


def partial_object_list(objects: Iterable[dict[str, Any]], metadata: dict[str, Any]) -> dict[str, Any]:
    """Returns a PartialObjectMetadataList with this list metadata."""
    items = [partial_object(obj) for obj in objects]
    return {"kind": "PartialObjectMetadataList", "apiVersion": API_VERSION, "metadata": metadata, "items": items}
