"""`declare` builds the Resource of a built-in kind from its name and whatever differs from the defaults.

    RESOURCE = declare("apps/v1 daemonsets", table=table_of(NAME, AGE), tracks_generation=True, defaults=_default)

Kind, scope, verbs, short names, categories and subresources come from `resources.json`, which `make kinds` generates from
published packages. All other arguments are fields of `Resource`; strategy.py has the default hooks.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from importlib.resources import files
from typing import Any

import orjson

from apiserver.errors import Causes
from apiserver.objects.kinds.features import disabled_fields, drop_on_create, drop_on_update
from apiserver.objects.kinds.metadata import CheckName, Validator, update_validator
from apiserver.objects.kinds.resource import Resource, Subresource
from apiserver.objects.kinds.strategy import drop_status, keep_status, no_causes, no_update_causes, replace_status
from apiserver.objects.kinds.tables import ONLY_NAME, Table
from apiserver.objects.meta import Object, check_dns1123_subdomain, deep_copy

_ANY_FINALIZER = frozenset((
    "admissionregistration.k8s.io", "apiextensions.k8s.io", "apiregistration.k8s.io", "coordination.k8s.io", "node.k8s.io",
    "policy",
))  # fmt: skip
"""The groups whose objects may have finalizers without a domain."""


@lru_cache(maxsize=1)
def _discovery() -> dict[str, dict[str, Any]]:
    text = files("apiserver.objects.kinds").joinpath("resources.json").read_bytes()
    resources: dict[str, dict[str, Any]] = orjson.loads(text)["resources"]
    return resources


def declare(
    name: str,
    *,
    table: Table = ONLY_NAME,
    storage_name: str = "",
    check_name: CheckName = check_dns1123_subdomain,
    validate: Callable[[Object], Causes] = no_causes,
    validate_update: Callable[[Object, Object], Causes] = no_update_causes,
    any_finalizer: bool = False,
    **special: Any,
) -> Resource:
    """Builds the Resource of a built-in kind.

    Args:
        name: "<group>/<version> <plural>", or "<version> <plural>" for the core group.
        table: The columns of `kubectl get`.
        storage_name: The resource's name in store keys; by default the plural.
        check_name: Returns the errors of an object's name.
        validate: The kind's validation. Validation of metadata is added.
        validate_update: The kind's validation of updates. Validation of metadata is added.
        any_finalizer: Whether finalizers need no domain, as in all kinds of some groups.

    Raises:
        KeyError: Kubernetes has no such resource.
    """
    group_version, _, plural = name.partition(" ")
    group, _, version = group_version.rpartition("/")
    known = _discovery()[name]
    subresources = tuple(
        Subresource(sub, kind, tuple(verbs), sub_group, sub_version)
        for sub, (kind, verbs, sub_group, sub_version) in known.get("subresources", {}).items()
    )
    namespaced = known.get("namespaced", False)
    fields: dict[str, Any] = {
        "kind": known["kind"],
        "singular": known["singular"],
        "namespaced": namespaced,
        "verbs": tuple(known["verbs"]),
        "short_names": tuple(known.get("shortNames", ())),
        "categories": tuple(known.get("categories", ())),
        "subresources": subresources,
        "has_status": "status" in known.get("subresources", {}),
        "schema_name": f"{group.partition('.')[0] or 'core'}.{version}.{known['kind']}",
        "storage_prefix": f"/registry/{storage_name or plural}",
        "columns": table.columns,
        "row": table.row,
        "validate": Validator(validate, check_name, namespaced, any_finalizer or group in _ANY_FINALIZER),
        "validate_update": update_validator(validate_update),
    }
    unused = disabled_fields(known["kind"])
    if unused:
        special["prepare_create"] = drop_on_create(special.get("prepare_create", drop_status), unused)
        special["prepare_update"] = drop_on_update(special.get("prepare_update", keep_status), unused)
        prepare_status = special.get("prepare_status_update", replace_status)
        special["prepare_status_update"] = drop_on_update(prepare_status, unused)
    if "hub" in special:
        stored: Resource = special["hub"].resource
        to_hub = special["hub"].to_hub
        fields["columns"], fields["row"] = stored.columns, lambda obj, now: stored.row(to_hub(deep_copy(obj)), now)
        fields["storage_prefix"], fields["lifetime_s"] = stored.storage_prefix, stored.lifetime_s
    return Resource(group=group, version=version, plural=plural, **{**fields, **special})
