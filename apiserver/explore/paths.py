"""The path of a field in an object.

The role of each segment says who has chosen its name. So a rule about the field `generation` does not apply to a container
or to a key of a ConfigMap with that name.
"""

from __future__ import annotations

from enum import IntEnum, auto
from typing import NamedTuple

from apiserver.diagnosis.differences import join_path


class Role(IntEnum):
    """The kind of a path segment, such as a field of an API, a key of a map, or an item of a list."""

    FIELD = auto()
    """A field of an API. Without a schema, these are the direct members of a spec, a status, or a named list item."""
    KEY = auto()
    """A key of a map, or of the JSON in a string."""
    UNDECLARED = auto()
    """A member of a map without a schema. It may be a field of an API, or a key that a user has chosen."""
    KOPF_KEY = auto()
    """The key of an annotation that kopf has written."""
    ITEM = auto()
    """An item of a list. Its label is its name or type, or else empty."""
    CONDITION = auto()
    """An item of a list of conditions."""
    INPUT = auto()
    """Not a real field: it stands for the version of a ConfigMap or Secret with which a pod has started."""


class Segment(NamedTuple):
    """One element of a path. For example, "spec.containers[main]" has the segments "spec", "containers" and "main"."""

    role: Role
    label: str

    @property
    def is_item(self) -> bool:
        """Whether the member is in a list."""
        return self.role in (Role.ITEM, Role.CONDITION)


Path = tuple[Segment, ...]
"""The segments that lead from an object to one of its fields. The empty path stands for the whole object."""


def fields(*names: str) -> Path:
    """Returns the path for a sequence of API field names, such as `fields("metadata", "labels")`."""
    return tuple(Segment(Role.FIELD, name) for name in names)


UNNAMED_ITEM = Segment(Role.ITEM, "")
METADATA = fields("metadata")
SPEC = fields("spec")
STATUS = fields("status")
ANNOTATIONS = fields("metadata", "annotations")
LABELS = fields("metadata", "labels")


def is_within(path: Path, outer: Path) -> bool:
    """Returns whether a path equals `outer`, or is below it."""
    return path[: len(outer)] == outer


def ends_with_unnamed_item(path: Path) -> bool:
    """Returns whether a path leads to the items of a list that have no label."""
    return bool(path) and path[-1].is_item and not path[-1].label


def is_desired_state(path: Path) -> bool:
    """Returns whether a path leads to a field outside of the metadata and the status."""
    return path[:1] not in ((), METADATA, STATUS)


def format_path(path: Path) -> str:
    """Returns a string such as "spec.containers[main].image"."""
    text = ""
    for segment in path:
        if segment.role is Role.INPUT:
            text = f"its version of {segment.label}"
        elif segment.is_item:
            text += f"[{segment.label}]"
        else:
            text = join_path(text, segment.label)
    return text
