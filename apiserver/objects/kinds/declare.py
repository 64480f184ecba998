"""`declare` builds the Resource of a built-in kind from its name and whatever differs from the defaults.

    RESOURCE = declare("apps/v1 daemonsets", api.DaemonSet, table=table_of(NAME, AGE), defaults=_default)

Its names, verbs and storage come from index.py. All other arguments are fields of `Resource`; strategy.py has the
default hooks.

This is where an object gets its type. The registry treats each object as an `Object`, and calls a hook only after decoding
has checked the object against the kind's schema. So the hooks can take the type that is generated from that schema.

Upstream: the rest.Storage and strategy of each resource in pkg/registry.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from apiserver.errors import Cause, Causes
from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds.features import drop_on_create, drop_on_update, has_gated_fields
from apiserver.objects.kinds.index import read_index
from apiserver.objects.kinds.metadata import CheckName, Validator, update_validator
from apiserver.objects.kinds.resource import Resource, SubresourceStrategy
from apiserver.objects.kinds.strategy import (
    drop_status,
    keep_status,
    no_causes,
    no_defaults,
    no_update_causes,
    replace_status,
    spec_changed,
)
from apiserver.objects.kinds.tables import ONLY_NAME, Table
from apiserver.objects.meta import AnyObject, check_dns1123_subdomain, deep_copy

_ANY_FINALIZER = frozenset(
    (
        "admissionregistration.k8s.io",
        "apiextensions.k8s.io",
        "apiregistration.k8s.io",
        "coordination.k8s.io",
        "node.k8s.io",
        "policy",
    )
)
"""The groups whose objects may have finalizers without a domain."""
_ANY_PREFIX_ON_UPDATE = frozenset((
    "CertificateSigningRequest", "CronJob", "CSIDriver", "CustomResourceDefinition", "DaemonSet", "Deployment",
    "Event", "HorizontalPodAutoscaler", "Lease", "PodDisruptionBudget", "PodTemplate", "PriorityClass", "ReplicaSet",
    "ResourceQuota", "ResourceSlice", "Service", "ServiceCIDR", "StatefulSet",
))  # fmt: skip
"""The kinds whose rule for names does not apply to a generateName that an update sets."""
_RULES_FIRST = ("policy/v1 poddisruptionbudgets", "v1 events")
"""The resources whose strategy leaves metadata to the generic check, which upstream runs only after the strategy's."""


def declare[Kind: AnyObject](
    name: str,
    object_type: type[Kind],
    *,
    table: Table = ONLY_NAME,
    check_name: CheckName = check_dns1123_subdomain,
    any_finalizer: bool = False,
    validate: Callable[[Kind], Causes] = no_causes,
    validate_update: Callable[[Kind, Kind], Causes] = no_update_causes,
    defaults: Callable[[Kind], None] = no_defaults,
    default_stored: Callable[[Kind], None] | None = None,
    prepare_create: Callable[[Kind], None] = drop_status,
    prepare_update: Callable[[Kind, Kind], None] = keep_status,
    prepare_status_update: Callable[[Kind, Kind], None] = replace_status,
    prepare_delete: Callable[[Kind, str], None] | None = None,
    set_timestamps: Callable[[Kind, Kind | None, str], None] | None = None,
    validate_status: Callable[[Kind, Kind], Causes] = no_update_causes,
    validate_change: Callable[[Kind, Kind], Causes] | None = None,
    validate_kept: Callable[[Kind], list[Cause]] = no_causes,
    generation_changed: Callable[[Kind, Kind], bool] = spec_changed,
    as_encoded: Callable[[Kind], Kind] | None = None,
    canonicalize: Callable[[Kind], None] | None = None,
    warn: Callable[[Kind, Kind | None], list[str]] | None = None,
    warn_before_create: Callable[[Kind], list[str]] | None = None,
    warn_status: Callable[[Kind], list[str]] | None = None,
    grace_s: Callable[[Kind, int | None], int] | None = None,
    subresource_strategies: Mapping[str, SubresourceStrategy[Kind]] | None = None,
    **overrides: Any,
) -> Resource:
    """Builds the Resource of a built-in kind.

    Args:
        name: "<group>/<version> <plural>", or "<version> <plural>" for the core group.
        object_type: The type of its objects. Only mypy uses it, to check that each hook takes this type.
        table: The columns of `kubectl get`.
        check_name: Returns the errors of an object's name.
        any_finalizer: Whether finalizers may lack a domain. Implied for the groups in `_ANY_FINALIZER`.
        validate: The kind's validation. Validation of metadata is added.
        validate_update: The kind's validation of updates. Validation of metadata is added.

    Raises:
        KeyError: Kubernetes has no such resource, or it is not in KINDS of index.py.
    """
    indexed = read_index(name, DEFAULT_VERSION)
    group, kind, namespaced = (indexed[field] for field in ("group", "kind", "namespaced"))
    fields: dict[str, Any] = {
        **indexed,
        "columns": table.columns,
        "row": table.row,
        "validate": Validator(
            validate,
            check_name,
            namespaced,
            any_finalizer or group in _ANY_FINALIZER,
            kind not in _ANY_PREFIX_ON_UPDATE,
            name in _RULES_FIRST,
        ),
        "validate_update": update_validator(validate_update),
        "defaults": defaults,
        "default_stored": default_stored,
        "prepare_create": prepare_create,
        "prepare_update": prepare_update,
        "prepare_status_update": prepare_status_update,
        "prepare_delete": prepare_delete,
        "set_timestamps": set_timestamps,
        "validate_status": validate_status,
        "validate_change": validate_change,
        "validate_kept": validate_kept,
        "generation_changed": generation_changed,
        "as_encoded": as_encoded,
        "canonicalize": canonicalize,
        "warn": warn,
        "warn_before_create": warn_before_create,
        "warn_status": warn_status,
        "grace_s": grace_s,
        "subresource_strategies": subresource_strategies or {},
    }
    fields |= _with_dropped_fields(kind, fields)
    if "hub" in overrides:
        stored: Resource = overrides["hub"].resource
        to_hub = overrides["hub"].to_hub
        fields["columns"], fields["row"] = stored.columns, lambda obj, now: stored.row(to_hub(deep_copy(obj)), now)
    return Resource(**{**fields, **overrides})


def _with_dropped_fields(kind: str, fields: dict[str, Any]) -> dict[str, Any]:
    """Returns the kind's prepare hooks, extended to drop the fields of disabled feature gates."""
    if not has_gated_fields(kind):
        return {}
    return {
        "prepare_create": drop_on_create(fields["prepare_create"], kind),
        "prepare_update": drop_on_update(fields["prepare_update"], kind),
        "prepare_status_update": drop_on_update(fields["prepare_status_update"], kind),
        "subresource_strategies": {
            name: strategy._replace(prepare=drop_on_update(strategy.prepare, kind))
            for name, strategy in fields["subresource_strategies"].items()
        },
    }
