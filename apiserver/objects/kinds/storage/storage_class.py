"""StorageClass (storage.k8s.io/v1): how volumes are provisioned for PVCs of this class.

Upstream: pkg/apis/storage/v1/defaults.go, pkg/apis/storage/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import choice, forbid_change, label_name, unchanged, unique
from apiserver.objects.kinds.selectors import deprecated_label_warning
from apiserver.objects.kinds.strategy import default_fields, without_empty
from apiserver.objects.kinds.tables import AGE, NAME, Cell, column, name_of, table_of
from apiserver.objects.meta import Object, duplicate, invalid, missing, too_long

_MAX_PARAMETERS = 512
_MAX_PARAMETERS_BYTES = 256 * 1024


def _validate(storage_class: api.StorageClass) -> list[Cause]:
    provisioner = storage_class.get("provisioner", "")
    causes = label_name(provisioner.lower(), "provisioner") if provisioner else [missing("provisioner")]
    causes += validate_parameters(storage_class.get("parameters") or {})
    causes += choice(storage_class.get("reclaimPolicy"), "reclaimPolicy", ("Delete", "Retain"), optional=True)
    causes += choice(
        storage_class.get("volumeBindingMode"), "volumeBindingMode", enum("v1.VolumeBindingMode"), nullable=True
    )
    terms = storage_class.get("allowedTopologies") or []
    for index, term in enumerate(terms):
        keys: set[str] = set()
        for position, expression in enumerate(term.get("matchLabelExpressions") or ()):
            where, key = f"allowedTopologies[{index}].matchLabelExpressions[{position}]", expression.get("key", "")
            if not expression.get("values"):
                causes.append(missing(f"{where}.values"))
            values: set[str] = set()
            for value_index, value in enumerate(expression.get("values") or ()):
                causes += unique(value, f"{where}.values[{value_index}]", values)
            causes += label_name(key, f"{where}.key") + unique(key, f"{where}.key", keys)
        # Kubernetes compares each term with the earlier terms, and also with len(terms) empty terms.
        same = [_topology(other) for other in terms[:index]] + [{}] * len(terms)
        where = f"allowedTopologies[{index}].matchLabelExpressions"
        causes += [duplicate(where, "")] * same.count(_topology(term))
    return causes


def _topology(term: api.TopologySelectorTerm) -> dict[str, set[str]]:
    """Returns the set of values for each key in a topology term."""
    return {
        expression.get("key", ""): set(expression.get("values") or ())
        for expression in term.get("matchLabelExpressions") or ()
    }


def validate_parameters(given: dict[str, str]) -> list[Cause]:
    """Validates the `parameters` of a StorageClass or VolumeAttributesClass."""
    path = "parameters"
    if len(given) > _MAX_PARAMETERS:
        return [too_long(path, _MAX_PARAMETERS)]
    causes = [invalid(path, "", "field can not be empty.")] if "" in given else []
    if sum(len(key.encode()) + len(value.encode()) for key, value in given.items()) > _MAX_PARAMETERS_BYTES:
        causes.append(too_long(path, _MAX_PARAMETERS_BYTES))
    return causes


def _validate_update(storage_class: api.StorageClass, old: api.StorageClass) -> Causes:
    for field in ("parameters", "provisioner", "reclaimPolicy"):
        now, before = storage_class.get(field), old.get(field)
        if is_enabled("StorageClassFieldsImmutable"):
            if (now or None) != (before or None):  # Unlike the older rule, this one takes `parameters: {}` for none.
                yield from unchanged(now, field, before)
        else:
            yield from forbid_change(now, field, before, f"updates to {field} are forbidden.")
    yield from unchanged(storage_class.get("volumeBindingMode"), "volumeBindingMode", old.get("volumeBindingMode"))


def _warn(storage_class: api.StorageClass, old: api.StorageClass | None) -> list[str]:
    return [
        f"allowedTopologies[{position}].matchLabelExpressions[{index}].key: "
        f"{deprecated_label_warning(expression['key'])}"
        for position, term in enumerate(storage_class.get("allowedTopologies") or ())
        for index, expression in enumerate(term.get("matchLabelExpressions") or ())
        if deprecated_label_warning(expression.get("key", ""))
    ]


def name_column_with_default_marker(*annotations: str) -> Cell:
    """Returns a NAME column that appends "(default)" if one of `annotations` is "true"."""

    def value(obj: api.PartialObjectMetadata, now: float) -> str:
        values = obj["metadata"].get("annotations") or {}
        is_default = any(values.get(annotation) == "true" for annotation in annotations)
        return f"{name_of(obj)} (default)" if is_default else name_of(obj)

    return NAME._replace(value=value)


def _mark_only_the_newest_default(classes: list[api.StorageClass], rows: list[Object]) -> None:
    """Removes the marker from the default classes that a new PVC would not get."""
    if not is_enabled("OneDefaultStorageClassMarked"):
        return
    marked = [(obj, row) for obj, row in zip(classes, rows, strict=True) if row["cells"][0] != name_of(obj)]
    # The sort is stable and a list is ordered by name, so the first name wins among classes of one second.
    marked.sort(key=lambda pair: pair[0]["metadata"]["creationTimestamp"], reverse=True)
    for obj, row in marked[1:]:
        row["cells"][0] = name_of(obj)


RESOURCE = declare(
    "storage.k8s.io/v1 storageclasses",
    api.StorageClass,
    table=table_of(
        name_column_with_default_marker(
            "storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"
        ),
        column("Provisioner", "provisioner"),
        column("ReclaimPolicy", "reclaimPolicy", "Delete"),
        column("VolumeBindingMode", "volumeBindingMode", "Immediate"),
        column("AllowVolumeExpansion", "allowVolumeExpansion", False),
        AGE,
    ),
    adjust_rows=_mark_only_the_newest_default,
    returns_deleted=True,
    defaults=default_fields({"reclaimPolicy": "Delete", "volumeBindingMode": "Immediate"}),
    validate=_validate,
    as_encoded=without_empty("parameters"),
    validate_update=_validate_update,
    warn=_warn,
)
