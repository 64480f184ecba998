"""Validates the well-known annotations of pods and pod templates.

Upstream: pkg/apis/core/validation (ValidatePodSpecificAnnotations, ValidatePodSpecificAnnotationUpdates).
"""

from __future__ import annotations

import re

import orjson

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.fields import MAX_INT32
from apiserver.objects.kinds.pod_template.placement import validate_tolerations
from apiserver.objects.kinds.pod_template.security import APP_ARMOR, validate_profile_annotations
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import DecodeError, decode_typed, forbidden, invalid
from apiserver.objects.semantics.references import DELETION_COST, MIRROR

_TOLERATIONS = "scheduler.alpha.kubernetes.io/tolerations"
_OBSOLETE = frozenset(
    f"pod.{stage}.kubernetes.io/{name}"
    for stage in ("alpha", "beta")
    for name in ("init-containers", "init-container-statuses")
)
_COST = re.compile(r"0|-[0-9]{1,20}|[1-9][0-9]{0,9}")


def drop_obsolete_annotations(metadata: api.ObjectMeta) -> None:
    """Removes the annotations that held the init containers before a pod had fields for them."""
    annotations = metadata.get("annotations")
    if annotations and not _OBSOLETE.isdisjoint(annotations):
        del metadata["annotations"]
        if kept := {key: value for key, value in annotations.items() if key not in _OBSOLETE}:
            metadata["annotations"] = kept


def validate_pod_annotations(annotations: dict[str, str], spec: api.PodSpec, path: str) -> Causes:
    """Validates the well-known annotations of a pod. `path` is the field path of the annotations."""
    if MIRROR in annotations and not spec.get("nodeName"):
        yield invalid(
            f"{path}[{MIRROR}]", annotations[MIRROR], "must set spec.nodeName if mirror pod annotation is set"
        )
    if annotations.get(_TOLERATIONS):
        yield from _validate_tolerations(annotations[_TOLERATIONS], path)
    cost = annotations.get(DELETION_COST)
    if cost is not None and not (_COST.fullmatch(cost) and -MAX_INT32 - 1 <= int(cost) <= MAX_INT32):
        yield invalid(f"{path}[{DELETION_COST}]", cost, "must be a 32bit integer")
    yield from validate_profile_annotations(annotations, spec, path)


def _validate_tolerations(annotation: str, path: str) -> Causes:
    try:
        spec = {"tolerations": orjson.loads(annotation)}
        decode_typed(spec, find_type("core.v1.PodSpec"))
    except (ValueError, DecodeError) as error:
        return [invalid(path, _TOLERATIONS, str(error))]
    return validate_tolerations(spec.get("tolerations") or [], f"{path}.{_TOLERATIONS}")


def validate_annotation_changes(annotations: dict[str, str], old: dict[str, str], path: str) -> Causes:
    """Rejects changes of the annotations that decide whether and how a pod runs.

    A node may create only mirror pods, which no kubelet runs. Without this rule it could turn them into ordinary pods.
    """
    for key in {**old, **annotations}:
        if annotations.get(key) != old.get(key) and (key == MIRROR or key.startswith(APP_ARMOR)):
            change = "remove or update" if key in old else "add"
            what = "mirror pod annotation" if key == MIRROR else "AppArmor annotations"
            yield forbidden(f"{path}[{key}]", f"may not {change} {what}")
