"""StorageVersionMigration (storagemigration.k8s.io/v1): a request to rewrite all objects of a resource.

controllers/storage_migration.py carries it out.

Upstream: pkg/apis/storagemigration/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import conditions, immutable_fields, unchanged
from apiserver.objects.kinds.strategy import empty_status, replace_only_status
from apiserver.objects.kinds.tables import NAME, column, table_of
from apiserver.objects.meta import check_dns1035_label, check_dns1123_subdomain, invalid, missing

_STATES = ("Running", "Failed", "Succeeded")


def _validate(migration: api.StorageVersionMigration) -> list[Cause]:
    resource = (migration.get("spec") or {}).get("resource") or {}
    plural, group = resource.get("resource", ""), resource.get("group", "")
    causes = [] if plural else [missing("spec.resource.resource", "resource is required to be set")]
    for field, value, check in (("resource", plural, check_dns1035_label), ("group", group, check_dns1123_subdomain)):
        problems = check(value) if value else []
        causes += [invalid(f"spec.resource.{field}", value, ",".join(problems))] if problems else []
    return causes


def _is_true(migration: api.StorageVersionMigration, condition_type: str) -> bool:
    reported = (migration.get("status") or {}).get("conditions") or ()
    return any((condition.get("type"), condition.get("status")) == (condition_type, "True") for condition in reported)


def _validate_status(migration: api.StorageVersionMigration, old: api.StorageVersionMigration) -> Causes:
    """Validates the status. A migration finishes once, as Succeeded or as Failed."""
    status, path = migration.get("status") or {}, "status.conditions"
    version, before = status.get("resourceVersion", ""), (old.get("status") or {}).get("resourceVersion", "")
    if version and not (version.isascii() and version.isdigit()):
        yield invalid("status.resourceVersion", version, f"resource version is not well formed: {version}")
    yield from conditions(status.get("conditions"), path)
    if before:
        yield from unchanged(version, "status.resourceVersion", before)
    if _is_true(migration, "Succeeded") and _is_true(migration, "Failed"):
        yield invalid(path, status["conditions"], "Both success and failed conditions cannot be true at the same time")
    for condition_type, name in (("Succeeded", "Success"), ("Failed", "Failed")):
        if _is_true(old, condition_type) and not _is_true(migration, condition_type):
            yield invalid(path, status.get("conditions"), f"{name} condition cannot be set to false once it is true")


def _format_resource(resource: api.GroupResource) -> str:
    return ".".join(filter(None, (resource.get("resource"), resource.get("group"))))


def _format_state(reported: list[api.Condition]) -> str:
    """Returns the type of the last true condition that says how far the migration is."""
    states = [each["type"] for each in reported if each["status"] == "True" and each["type"] in _STATES]
    return states[-1] if states else "Unknown"


RESOURCE = declare(
    "storagemigration.k8s.io/v1 storageversionmigrations",
    api.StorageVersionMigration,
    table=table_of(
        NAME._replace(column=NAME.column._replace(format="")),
        column("Resource", "spec.resource", {}, show=_format_resource, description="GroupResource to migrate"),
        column("Status", "status.conditions", [], show=_format_state, description="Status of the migration"),
    ),
    unconditional_update=False,
    prepare_create=empty_status,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    prepare_status_update=replace_only_status,
    validate=_validate,
    validate_update=immutable_fields("spec"),
    validate_status=_validate_status,
)
