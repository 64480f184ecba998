"""Namespace (v1): a scope for the names of objects.

A deleted namespace stays Terminating until its objects are deleted. A finalizer in its spec ensures this; only the
subresource namespaces/finalize removes that finalizer.

Upstream: pkg/registry/core/namespace.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import check_each
from apiserver.objects.kinds.metadata import is_new, update_validator, validate_finalizer
from apiserver.objects.kinds.resource import SubresourceStrategy, field_reader
from apiserver.objects.kinds.strategy import keep_status, restore, set_missing
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import check_dns1123_label, invalid

_NAME_LABEL = "kubernetes.io/metadata.name"
_FINALIZER = "kubernetes"


def _default(namespace: api.Namespace) -> None:
    """Sets the label kubernetes.io/metadata.name. With generateName, the name is still missing at the first call."""
    name = namespace["metadata"].get("name")
    if name:
        namespace["metadata"].setdefault("labels", {})[_NAME_LABEL] = name
    set_missing(namespace.setdefault("status", {}), "phase", "Active")


def _prepare_create(namespace: api.Namespace) -> None:
    _default(namespace)
    finalizers = namespace.setdefault("spec", {}).setdefault("finalizers", [])
    if _FINALIZER not in finalizers:
        finalizers.append(_FINALIZER)
    namespace["status"] = {"phase": "Active"}


def _prepare_update(namespace: api.Namespace, old: api.Namespace) -> None:
    keep_status(namespace, old)
    restore(namespace.setdefault("spec", {}), old.get("spec") or {}, "finalizers")


def _prepare_delete(namespace: api.Namespace, now: str) -> None:
    namespace.setdefault("status", {})["phase"] = "Terminating"


def _validate(namespace: api.Namespace) -> list[Cause]:
    finalizers = (namespace.get("spec") or {}).get("finalizers") or ()
    if not is_new(namespace):
        return check_each(finalizers, "spec.finalizers", validate_finalizer)
    return [cause for name in finalizers for cause in validate_finalizer(name, "spec.finalizers")]


def _validate_status(namespace: api.Namespace, old: api.Namespace) -> list[Cause]:
    phase = namespace["status"]["phase"]
    wanted, state = (
        ("Terminating", "not empty") if "deletionTimestamp" in namespace["metadata"] else ("Active", "empty")
    )
    why = f"may only be '{wanted}' if `deletionTimestamp` is {state}"
    return [] if phase == wanted else [invalid("status.Phase", phase, why)]


RESOURCE = declare(
    "v1 namespaces",
    api.Namespace,
    is_deleted_by_uid=True,
    table=table_of(NAME, column("Status", "status.phase", description="The status of the namespace"), AGE),
    field_labels={"status.phase": field_reader("status", "phase")},
    check_name=check_dns1123_label,
    has_spec_finalizers=True,
    defaults=_default,
    prepare_create=_prepare_create,
    prepare_update=_prepare_update,
    prepare_delete=_prepare_delete,
    subresource_strategies={"finalize": SubresourceStrategy(keep_status, update_validator(), {"f:status": {}})},
    validate=_validate,
    validate_status=_validate_status,
)
