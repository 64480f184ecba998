"""Looks up what the schema, the masks and the tolerances say about each field, and caches that for all runs."""

from __future__ import annotations

from typing import Any

from apiserver.client import Object
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.differences import SECRET, ObjectName
from apiserver.explore.paths import ANNOTATIONS, METADATA, SPEC, STATUS, Path, Role, Segment, fields, is_within
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Type
from apiserver.objects.meta.schema import RAW

_DATA = fields("data")
_ENDPOINTS = fields("endpoints")
_ENDPOINT_SLICE = ("discovery.k8s.io", "EndpointSlice")


class Place:
    """What is known about one field, such as `spec.replicas` of "deployment/web", regardless of its value in a run.

    The constructor returns the place of the whole object, and `enter` leads to the places of its fields.

    Attributes:
        path: The path.
        field_name: The label of the last segment if that is a field of an API; otherwise "".
        exclusion: The mask or tolerance that keeps the field from being compared, if any.
        declared: The places of the members that the schema declares, as far as they have been entered.
        is_secret: Whether it is in the data or the annotations of a Secret.
        is_quantity: Whether it is a quantity in a custom resource.
    """

    def __init__(self, name: ObjectName, resource: Resource | None, tolerances: Tolerances, path: Path = ()) -> None:
        self.name = name
        self.path = path
        self.field_name = path[-1].label if path and path[-1].role is Role.FIELD else ""
        self.exclusion = tolerances.find_exclusion(name, path)
        self.declared: dict[str, Place] = {}
        self.is_secret = name.group_kind == SECRET and (is_within(path, _DATA) or is_within(path, ANNOTATIONS))
        self.is_quantity = False
        self._resource = resource
        self._tolerances = tolerances
        self._members: dict[Segment, Place] = {}
        self._list_type = ""
        self._type: Type | None = None
        self._schema: Object = {}
        if resource is not None and not path:
            self._type = resource.schema
            self._schema = dict(resource.openapi_schema or {})

    def declares(self, key: str) -> bool:
        """Returns whether the schema declares a member with this name in the map at this place."""
        return self._type is not None and key in self._type.fields

    def find_role(self, key: str) -> Role:
        """Returns whether a member of the map at this place is a field of an API, a key chosen by a user, or unknown."""
        type_ = self._type
        if not self.path or self.declares(key):
            return Role.FIELD
        if type_ is not None and type_.item is not None and type_.item.kind != RAW:
            return Role.KEY
        if isinstance(self._schema.get("additionalProperties"), dict):
            return Role.KEY
        if self.path in (METADATA, SPEC, STATUS) or (self.path[-1].is_item and self.path[-1].label):
            return Role.FIELD
        return Role.UNDECLARED

    def enter(self, segment: Segment) -> Place:
        """Returns the place of a member of this map or of an item of this list."""
        if segment in self._members:
            return self._members[segment]
        member = Place(self.name, self._resource, self._tolerances, (*self.path, segment))

        schema: Any = self._schema.get("items")
        if not segment.is_item:
            schema = self._schema.get("properties", {}).get(segment.label) or self._schema.get("additionalProperties")
        if isinstance(schema, dict):
            member._schema = schema
            # In controller-gen's schemas, a port is an int-or-string too, but has no pattern.
            member.is_quantity = "x-kubernetes-int-or-string" in schema and "KMGTPE" in schema.get("pattern", "")

        if self._type is not None and (field := self._type.fields.get(member.field_name)):
            member._type = field.type
            member._list_type = field.list_type
            self.declared[segment.label] = member
        elif self._type is not None and self._type.item is not None:
            member._type = self._type.item
            member._list_type = self._type.item.list_type
        self._members[segment] = member
        return member

    @property
    def has_conditions(self) -> bool:
        """Whether this field is a list named `conditions` in a status, as in Kubernetes' API conventions."""
        return self.field_name == "conditions" and is_within(self.path, STATUS)

    @property
    def is_ordered(self) -> bool:
        """Whether the order of a list counts: whether it is atomic, as lists are by default.

        A status often lists things in the order in which they have happened, which a fault changes. So in the status of a
        custom resource, the schema must say so explicitly.
        """
        if self.field_name == "initContainers":  # they run in this order, although they are merged by name
            return True
        if self.has_conditions:
            return False
        if self.name.group_kind == _ENDPOINT_SLICE and self.path == _ENDPOINTS:  # atomic, but in the order of arrival
            return False
        if is_within(self.path, STATUS) and (self._resource is None or self._resource.is_custom):
            return self._schema.get("x-kubernetes-list-type") == "atomic"
        return self._list_type not in ("map", "set")
