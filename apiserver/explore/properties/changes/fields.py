"""`Field`, which represents a field of a sample together with its schema. The field may be absent from the sample."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from apiserver.client import Object
from apiserver.diagnosis.differences import join_path
from apiserver.objects.meta.structural import Schema

NOT_DESIRED_STATE = ("apiVersion", "kind", "metadata", "status")
"""The top-level fields that are not part of the desired state.

All other top-level fields are changed, since not every custom resource has a `spec`.
"""


@dataclass(frozen=True, eq=False)
class Field:
    """One field of a sample, such as `spec.replicas`, with its value and its schema. The field may be absent.

    Attributes:
        parent: The map or list that contains it. None for the sample itself.
        key: Its name, or its index in a list.
        path: The way to it as reports print it, such as "spec.containers[web].image".
        value: None if the field is absent.
        schema: None where the CRD has no schema, as below x-kubernetes-preserve-unknown-fields.
    """

    parent: Field | None
    key: str | int
    path: str
    value: Any
    schema: Schema | None

    @property
    def name(self) -> str:
        """The name of the field. An item has that of its list."""
        return self.parent.name if isinstance(self.key, int) and self.parent else str(self.key)

    @property
    def parent_name(self) -> str:
        return self.parent.name if self.parent else ""

    @property
    def lineage(self) -> list[Field]:
        """This field, its parent, that parent's parent and so on, without the sample itself."""
        return [self, *self.parent.lineage] if self.parent else []

    @property
    def is_declared(self) -> bool:
        """Whether the schema lists it by name, unlike an item or the entry of a map."""
        return bool(self.parent and self.parent.schema and self.key in self.parent.schema.properties)

    @property
    def is_leaf(self) -> bool:
        """Whether it is a scalar, a list of scalars, or empty. A list of scalars is changed as one field."""
        if isinstance(self.value, list):
            return not any(isinstance(item, dict | list) for item in self.value)
        return not (isinstance(self.value, dict) and self.value)

    def child(self, key: str | int) -> Field:
        """Returns a field of this map, which may be absent, or an item of this list."""
        schema = self.schema
        if isinstance(key, str):
            value = (self.value or {}).get(key)
            inner = schema and schema.properties.get(key, schema.additional)
            return Field(self, key, join_path(self.path, key), value, inner)
        names = [item.get("name") if isinstance(item, dict) else None for item in self.value]
        label = names[key] if isinstance(names[key], str) and names.count(names[key]) == 1 else key
        return Field(self, key, f"{self.path}[{label}]", self.value[key], schema and schema.items)

    def walk(self) -> Iterator[Field]:
        """Yields the fields below this one that have a value, each before its own fields."""
        if self.is_leaf:
            return
        for key in self.value if isinstance(self.value, dict) else range(len(self.value)):
            child = self.child(key)
            if child.value is not None and (self.parent or key not in NOT_DESIRED_STATE):
                yield child
                yield from child.walk()

    def replace(self, value: Any) -> Object:
        """Returns a copy of the whole sample in which this field has another value. None removes the field.

        The copy is shallow: it shares all unchanged parts with the sample.
        """
        if self.parent is None:
            return dict(value)
        container = self.parent.value.copy() if self.parent.value is not None else {}
        if value is None:
            del container[self.key]
        else:
            container[self.key] = value
        return self.parent.replace(container)
