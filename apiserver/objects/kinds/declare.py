"""`declare` builds the Resource of a built-in kind from its name and whatever differs from the defaults.

    RESOURCE = declare("apps/v1 daemonsets", table=table_of(NAME, AGE), tracks_generation=True, defaults=_default)

Kind, scope, verbs, short names, categories and subresources come from `resources.json`, which `make kinds` generates
from published packages. All other arguments are fields of `Resource`; strategy.py has the default hooks.

Upstream: the rest.Storage and strategy of each resource in pkg/registry.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import cache
from typing import Any

from apiserver.errors import Causes
from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds.features import drop_on_create, drop_on_update, has_gated_fields
from apiserver.objects.kinds.metadata import CheckName, Validator, update_validator
from apiserver.objects.kinds.resource import Resource, Subresource
from apiserver.objects.kinds.strategy import drop_status, keep_status, no_causes, no_update_causes, replace_status
from apiserver.objects.kinds.tables import ONLY_NAME, Table
from apiserver.objects.meta import Object, check_dns1123_subdomain, deep_copy, load_table

_ANY_FINALIZER = frozenset((
    "admissionregistration.k8s.io", "apiextensions.k8s.io", "apiregistration.k8s.io", "coordination.k8s.io", "node.k8s.io",
    "policy",
))  # fmt: skip
"""The groups whose objects may have finalizers without a domain."""


@cache
def _discovery(kubernetes_version: str) -> dict[str, dict[str, Any]]:
    return load_table("apiserver.objects.kinds", "resources.json", "resources", kubernetes_version)


def _read_discovery(discovery: dict[str, Any]) -> dict[str, Any]:
    """Returns the fields of `Resource` that come from an entry of resources.json."""
    subresources = discovery.get("subresources", {})
    return {
        "kind": discovery["kind"],
        "singular": discovery["singular"],
        "namespaced": discovery.get("namespaced", False),
        "verbs": tuple(discovery["verbs"]),
        "short_names": tuple(discovery.get("shortNames", ())),
        "categories": tuple(discovery.get("categories", ())),
        "subresources": tuple(
            Subresource(name, kind, tuple(verbs), group, version)
            for name, (kind, verbs, group, version) in subresources.items()
        ),
        "has_status": "status" in subresources,
    }


def redeclare(resources: Iterable[Resource], kubernetes_version: str) -> list[Resource]:
    """Returns copies of built-in resources for an older version of Kubernetes, without those that it does not serve.

    A hub must precede its views.
    """
    copies: dict[Resource, Resource] = {}
    for resource in resources:
        name = f"{resource.api_version} {resource.plural}"
        discovery = _discovery(kubernetes_version).get(name)
        if discovery is None:
            continue
        changes = {} if discovery == _discovery(DEFAULT_VERSION)[name] else _read_discovery(discovery)
        hub = resource.hub and resource.hub._replace(resource=copies[resource.stored])
        copies[resource] = replace(resource, kubernetes_version=kubernetes_version, hub=hub, **changes)
    return list(copies.values())


def declare(
    name: str,
    *,
    table: Table = ONLY_NAME,
    storage_name: str = "",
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
        storage_name: The resource's name in store keys; by default the plural.
        check_name: Returns the errors of an object's name.
        validate: The kind's validation. Validation of metadata is added.
        validate_update: The kind's validation of updates. Validation of metadata is added.
        any_finalizer: Whether finalizers may lack a domain. Implied for the groups in `_ANY_FINALIZER`.

    Raises:
        KeyError: Kubernetes has no such resource.
    """
    group_version, _, plural = name.partition(" ")
    group, _, version = group_version.rpartition("/")
    discovery = _discovery(DEFAULT_VERSION)[name]
    namespaced = discovery.get("namespaced", False)
    fields: dict[str, Any] = {
        **_read_discovery(discovery),
        "schema_name": f"{group.partition('.')[0] or 'core'}.{version}.{discovery['kind']}",
        "storage_prefix": f"/registry/{storage_name or plural}",
        "columns": table.columns,
        "row": table.row,
        "validate": Validator(validate, check_name, namespaced, any_finalizer or group in _ANY_FINALIZER),
        "validate_update": update_validator(validate_update),
    }
    overrides |= _with_dropped_fields(discovery["kind"], overrides)
    if "hub" in overrides:
        stored: Resource = overrides["hub"].resource
        to_hub = overrides["hub"].to_hub
        fields["columns"], fields["row"] = stored.columns, lambda obj, now: stored.row(to_hub(deep_copy(obj)), now)
        fields["storage_prefix"], fields["lifetime_s"] = stored.storage_prefix, stored.lifetime_s
    return Resource(group=group, version=version, plural=plural, **{**fields, **overrides})


def _with_dropped_fields(kind: str, overrides: dict[str, Any]) -> dict[str, Any]:
    """Returns the kind's prepare hooks, extended to drop the fields of disabled feature gates."""
    if not has_gated_fields(kind):
        return {}
    return {
        "prepare_create": drop_on_create(overrides.get("prepare_create", drop_status), kind),
        "prepare_update": drop_on_update(overrides.get("prepare_update", keep_status), kind),
        "prepare_status_update": drop_on_update(overrides.get("prepare_status_update", replace_status), kind),
    }
