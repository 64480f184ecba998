"""Defines the tables of `kubectl get`: their columns, and the functions that compute the cells.

    table_of(NAME, column("Holder", "spec.holderIdentity"), AGE)

The columns and their descriptions are those of Kubernetes. The server always sends all columns; kubectl shows those
with a `priority` only for `-o wide`.

A function that computes a cell takes the type of its kind, such as `api.Lease`.

Upstream: pkg/printers/internalversion.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, NamedTuple

from apiserver.errors import StatusError
from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Column, age, find_field, parse_path, serialize_label_selector

_NAME_DESCRIPTION = (
    "Name must be unique within a namespace. Is required when creating resources, although some resources may allow a "
    "client to request the generation of an appropriate name automatically. Name is primarily intended for creation "
    "idempotence and configuration definition. Cannot be updated. More info: "
    "https://kubernetes.io/docs/concepts/overview/working-with-objects/names#names"
)
_AGE_DESCRIPTION = (
    "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed "
    "to be set in happens-before order across separate operations. Clients may not set this value. It is represented "
    "in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More info: "
    "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata"
)

NONE = "<none>"
UNSET = "<unset>"
UNKNOWN = "<unknown>"

SHOWN = 3
"""The number of items that a cell shows before it truncates a list, as in upstream's printers."""


class Table(NamedTuple):
    """The table of a kind. row(object, now) returns a cell for each column."""

    columns: tuple[Column, ...]
    row: Callable[[Any, float], list[Any]]


class Cell(NamedTuple):
    """A column, and the function `value(object, now)` that computes its cell. `now` is in seconds since the epoch."""

    column: Column
    value: Callable[[Any, float], Any]


def table_of(*cells: Cell) -> Table:
    """Builds a table with these columns."""
    values = [cell.value for cell in cells]
    return Table(tuple(cell.column for cell in cells), lambda obj, now: [value(obj, now) for value in values])


def column(
    name: str,
    value: str | Callable[[Any], Any],
    default: Any = "",
    type: str = "string",
    *,
    show: Callable[[Any], Any] | None = None,
    format: str = "",
    description: str = "",
    priority: int = 0,
) -> Cell:
    """Builds a column.

    `value` is the path of a field, or a function that computes the cell from the object. `default` is the value of a
    missing field, and `show` converts the field's value to the cell.
    """
    header = Column(name, type, format, description, priority)
    if not isinstance(value, str):
        return Cell(header, lambda obj, now: value(obj))
    path = parse_path(value)
    if show is None:
        return Cell(header, lambda obj, now: find_field(obj, path, default))
    return Cell(header, lambda obj, now: show(find_field(obj, path, default)))


wide = partial(column, priority=1)
"""A column that is shown only for `-o wide`."""


def name_of(obj: AnyObject) -> str:
    return str(obj["metadata"].get("name", ""))


def object_age(obj: AnyObject, now: float) -> str:
    return age(obj["metadata"].get("creationTimestamp"), now)


NAME = column("Name", name_of, format="name", description=_NAME_DESCRIPTION)
AGE = Cell(Column("Age", description=_AGE_DESCRIPTION), object_age)

ONLY_AGE = table_of(NAME, AGE)
CREATED_AT = column("Created At", "metadata.creationTimestamp", None, "date", description=_AGE_DESCRIPTION)
ONLY_NAME = table_of(NAME, CREATED_AT)
"""The default table, for kinds without printer columns in Kubernetes."""


def format_labels(labels: Mapping[str, str] | None) -> str:
    return ",".join(f"{key}={value}" for key, value in sorted((labels or {}).items())) or NONE


def format_selector(selector: api.LabelSelector | None) -> str:
    try:
        return serialize_label_selector(selector) or NONE
    except StatusError:
        return "<error>"


def truncated_list(items: list[str], empty: str = NONE, shown: int = SHOWN, separator: str = ",") -> str:
    head = separator.join(items[:shown]) or empty
    return f"{head} + {len(items) - shown} more..." if len(items) > shown else head


def joined(field: str) -> Callable[[Iterable[AnyObject]], str]:
    """Returns a `show` function that joins one field of each object in a list with commas."""
    return lambda objects: ",".join(obj.get(field, "") for obj in objects)


def join_with_slashes(*fields: str, missing: str = "") -> Callable[[AnyObject | None], str]:
    """Returns a `show` function that joins fields of an object with slashes, or gives `missing` for None."""
    return lambda obj: missing if obj is None else "/".join(obj.get(field, "") for field in fields)


def container_columns(template: str = "spec.template", *, priority: int = 1) -> tuple[Cell, Cell]:
    """Returns the columns for container names and images. `template` is the path of the pod template."""
    path, names = f"{template}.spec.containers", "Names of each container in the template."
    images = "Images referenced by each container in the template."
    return (
        column("Containers", path, show=joined("name"), description=names, priority=priority),
        column("Images", path, show=joined("image"), description=images, priority=priority),
    )


def workload_columns(spec: str = "spec") -> tuple[Cell, ...]:
    """Returns the Containers, Images and Selector columns. `spec` is the path of the field with template and selector."""
    return *container_columns(f"{spec}.template"), wide("Selector", f"{spec}.selector", None, show=format_selector)


def _ready_replicas(workload: AnyObject) -> str:
    return f"{find_field(workload, 'status.readyReplicas', 0)}/{find_field(workload, 'spec.replicas', 0)}"


READY = column("Ready", _ready_replicas, description="Number of the pod with ready state")
