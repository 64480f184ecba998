"""VolumeAttributesClass (storage.k8s.io/v1): volume attributes that can be modified while a volume is in use.

Upstream: pkg/apis/storage/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import forbid_change, label_name
from apiserver.objects.kinds.storage.storage_class import name_column_with_default_marker, validate_parameters
from apiserver.objects.kinds.tables import AGE, column, table_of
from apiserver.objects.meta import missing


def _validate(attributes_class: api.VolumeAttributesClass) -> list[Cause]:
    name, parameters = attributes_class.get("driverName", ""), attributes_class.get("parameters") or {}
    causes = label_name(name.lower(), "driverName") if name else [missing("driverName")]
    if not parameters:
        return [*causes, missing("parameters", "must contain at least one key/value pair")]
    return causes + validate_parameters(parameters)


def _validate_update(attributes_class: api.VolumeAttributesClass, old: api.VolumeAttributesClass) -> list[Cause]:
    return [
        cause
        for field in ("driverName", "parameters")
        for cause in forbid_change(
            attributes_class.get(field), field, old.get(field), f"updates to {field} are forbidden."
        )
    ]


RESOURCE = declare(
    "storage.k8s.io/v1 volumeattributesclasses",
    api.VolumeAttributesClass,
    table=table_of(
        name_column_with_default_marker("volumeattributesclass.alpha.kubernetes.io/is-default-class"),
        column("DriverName", "driverName"),
        AGE,
    ),
    returns_deleted=True,
    validate=_validate,
    validate_update=_validate_update,
)
