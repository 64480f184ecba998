"""Field ownership across API versions: a field manager owns paths in the API version that it wrote.

Field sets are never converted. Instead, objects are converted to the version of a manager, and compared or pruned there.

Upstream: structured-merge-diff/merge/update.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from apiserver.errors import StatusError
from apiserver.objects.meta.apply.apply_merge import remove
from apiserver.objects.meta.apply.compare import fields_of, with_struct_parents
from apiserver.objects.meta.apply.field_set import Node, difference, intersection, union
from apiserver.objects.meta.apply.shape import Shape
from apiserver.objects.meta.objects import Object


def _unchanged(obj: Object) -> Object:
    return obj


class FieldVersion(NamedTuple):
    """An API version in which managers own fields.

    Attributes:
        name: The apiVersion.
        shape: The shape of its objects.
        convert: Converts an object of any version to this one, without mutating it. The object may lack any field except
            apiVersion and kind. Raises StatusError.
        is_reset: Whether the reset fields (those that the write cannot change, such as status) are also ignored in this version.
    """

    name: str
    shape: Shape
    convert: Callable[[Object], Object] = _unchanged
    is_reset: bool = True


FindVersion = Callable[[str], FieldVersion | None]
"""A function that returns the FieldVersion of an apiVersion, or None if that is obsolete. It may raise StatusError."""


@contextmanager
def wrap_errors(prefix: str) -> Iterator[None]:
    """Turns a StatusError into a 500 whose message has this prefix."""
    try:
        yield
    except StatusError as error:
        raise StatusError(500, "", f"{prefix}: {error.message}") from None


def prune(
    merged: Object,
    version: FieldVersion,
    last: Node,
    owned_by_version: Sequence[tuple[FieldVersion, Node]],
    result: FieldVersion,
) -> Object:
    """Removes the fields that a manager no longer applies, unless they have another owner (upstream: Updater.prune).

    As in Kubernetes, objects with missing fields are converted along the way. They may even lack their metadata.

    Args:
        merged: The live object with the configuration merged into it.
        version: The version of the manager's previous configuration.
        last: The fields of that configuration.
        owned_by_version: For each version, the fields that its managers own now.
        result: The version to return the object in.
    """
    shape = version.shape
    with wrap_errors("failed to convert merged object to last applied version"):
        whole = start = version.convert(merged)
    last = with_struct_parents(shape, last)
    all_fields = _fields_in(shape, start)
    pruned = remove(shape, start, last)
    # Kubernetes visits the other versions in random order. The order here is the one that fails most often.
    for other, owned in sorted(
        owned_by_version,
        key=lambda version_and_fields: (
            version_and_fields[0].name != version.name,
            version_and_fields[0].name == result.name,
        ),
    ):
        with wrap_errors(f"failed add back owned items: failed to convert merged object at version {other.name}"):
            whole = other.convert(whole)
        with wrap_errors(f"failed add back owned items: failed to convert pruned object at version {other.name}"):
            pruned = other.convert(pruned)
        present = all_fields if whole is start else _fields_in(other.shape, whole)
        kept = union(_fields_in(other.shape, pruned), with_struct_parents(other.shape, owned))
        pruned = remove(other.shape, whole, difference(present, kept))
    with wrap_errors("failed add back dangling items: failed to convert pruned object to last applied version"):
        left = _fields_in(shape, version.convert(pruned))
    return result.convert(remove(shape, start, intersection(difference(all_fields, left), last)))


def _fields_in(shape: Shape, obj: Object) -> Node:
    return with_struct_parents(shape, fields_of(shape, obj))
