"""`declare` builds the Resource of a built-in kind from its name and whatever differs from the defaults.

    RESOURCE = declare("apps/v1 daemonsets", table=table_of(NAME, AGE), tracks_generation=True, defaults=_default)

Its names, verbs and storage come from index.py. All other arguments are fields of `Resource`; strategy.py has the
default hooks.

Upstream: the rest.Storage and strategy of each resource in pkg/registry.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from apiserver.errors import Causes
from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds.features import drop_on_create, drop_on_update, has_gated_fields
from apiserver.objects.kinds.index import read_index
from apiserver.objects.kinds.metadata import CheckName, Validator, update_validator
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.strategy import drop_status, keep_status, no_causes, no_update_causes, replace_status
from apiserver.objects.kinds.tables import ONLY_NAME, Table
from apiserver.objects.meta import Object, check_dns1123_subdomain, deep_copy

_ANY_FINALIZER = frozenset((
    "admissionregistration.k8s.io", "apiextensions.k8s.io", "apiregistration.k8s.io", "coordination.k8s.io", "node.k8s.io",
    "policy",
))  # fmt: skip
"""The groups whose objects may have finalizers without a domain."""
_ANY_PREFIX_ON_UPDATE = frozenset((
    "CertificateSigningRequest", "CronJob", "CSIDriver", "CustomResourceDefinition", "DaemonSet", "Deployment",
    "Event", "HorizontalPodAutoscaler", "Lease", "PodDisruptionBudget", "PodTemplate", "PriorityClass", "ReplicaSet",
    "ResourceQuota", "ResourceSlice", "Service", "ServiceCIDR", "StatefulSet",
))  # fmt: skip
"""The kinds whose rule for names does not apply to a generateName that an update sets."""
_RULES_FIRST = ("policy/v1 poddisruptionbudgets", "v1 events")
"""The resources whose strategy leaves metadata to the generic check, which upstream runs only after the strategy's."""


def declare(
    name: str,
    *,
    table: Table = ONLY_NAME,
    check_name: CheckName = check_dns1123_subdomain,
    validate: Callable[[Object], Causes] = no_causes,
    validate_update: Callable[[Object, Object], Causes] = no_update_causes,
    any_finalizer: bool = False,
    **overrides: Any,
) -> Resource:
    """Builds the Resource of a built-in kind.

    Args:
        name: "<group>/<version> <plural>", or "<version> <plural>" for the core group.
        table: The columns of `kubectl get`.
        check_name: Returns the errors of an object's name.
        validate: The kind's validation. Validation of metadata is added.
        validate_update: The kind's validation of updates. Validation of metadata is added.
        any_finalizer: Whether finalizers may lack a domain. Implied for the groups in `_ANY_FINALIZER`.

    Raises:
        KeyError: Kubernetes has no such resource, or it is not in KINDS of index.py.
    """
    indexed = read_index(name, DEFAULT_VERSION)
    group, version, kind, namespaced = (indexed[field] for field in ("group", "version", "kind", "namespaced"))
    fields: dict[str, Any] = {
        **indexed,
        "schema_name": f"{group.partition('.')[0] or 'core'}.{version}.{kind}",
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
    }
    overrides |= _with_dropped_fields(kind, overrides)
    if "hub" in overrides:
        stored: Resource = overrides["hub"].resource
        to_hub = overrides["hub"].to_hub
        fields["columns"], fields["row"] = stored.columns, lambda obj, now: stored.row(to_hub(deep_copy(obj)), now)
    return Resource(**{**fields, **overrides})


def _with_dropped_fields(kind: str, overrides: dict[str, Any]) -> dict[str, Any]:
    """Returns the kind's prepare hooks, extended to drop the fields of disabled feature gates."""
    if not has_gated_fields(kind):
        return {}
    return {
        "prepare_create": drop_on_create(overrides.get("prepare_create", drop_status), kind),
        "prepare_update": drop_on_update(overrides.get("prepare_update", keep_status), kind),
        "prepare_status_update": drop_on_update(overrides.get("prepare_status_update", replace_status), kind),
        "subresource_strategies": {
            name: strategy._replace(prepare=drop_on_update(strategy.prepare, kind))
            for name, strategy in overrides.get("subresource_strategies", {}).items()
        },
    }
