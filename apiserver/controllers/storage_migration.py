"""Carries out StorageVersionMigrations: writes each object of a resource again, so that it is stored in today's version.

    Running ─► note the resourceVersion ─► patch each older object ─► Succeeded or Failed ─► no longer Running

The migrations of one resource run one after another, the oldest first. Since 1.36, a CRD has the condition StorageMigrating
meanwhile. Its storedVersions are trimmed at the end, unless its spec has changed, which may have changed the storage version.

Upstream (the messages are the same): the three controllers in pkg/controller/storageversionmigrator.
"""

from __future__ import annotations

from typing import NamedTuple, cast

from apiserver.client import Object, ServerUnreachableError, discover, find_condition
from apiserver.client.discovery import ServedResource
from apiserver.controllers.controller import Controller, ControllerContext, find_object
from apiserver.errors import StatusError, ignoring
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.meta import format_time, is_condition_true, parse_time, set_condition, storage_version_hash

DISCOVERY_GRACE_S = 60.0
"""How long a migration waits for its resource to be served, because the CRD may be new."""
DISCOVERY_PERIOD_S = 5.0
_VERBS = ("update", "patch", "list")
_TRANSIENT_CODES = (429, 500, 503, 504)
_RUNNING = "The migration is running"


class MigratedResource(NamedTuple):
    """A key of the queue."""

    group: str
    plural: str


def _resource_of(migration: api.StorageVersionMigration) -> MigratedResource:
    resource = migration["spec"]["resource"]
    return MigratedResource(resource.get("group", ""), resource["resource"])


def _has_ended(migration: api.StorageVersionMigration) -> bool:
    return _is_true(migration, "Succeeded") or _is_true(migration, "Failed")


def _is_true(migration: api.StorageVersionMigration, condition_type: str) -> bool:
    return is_condition_true(cast(Object, migration), condition_type)


def _turn_of(migration: api.StorageVersionMigration) -> tuple[bool, str, str]:
    metadata = migration["metadata"]
    return not _is_true(migration, "Running"), metadata["creationTimestamp"], metadata["name"]


def _storage_versions(crd: Object) -> list[str]:
    return [version["name"] for version in crd["spec"]["versions"] if version["storage"]]


def _condition(kind: str, reason: str, message: str, status: str = "True") -> Object:
    return {"type": kind, "status": status, "reason": reason, "message": message}


def _running(message: str = _RUNNING) -> Object:
    if not is_enabled("MigrationUpdatesDefinition"):
        return _condition("Running", "StorageVersionMigrationInProgress", "")
    return _condition("Running", "MigrationRunning", message)


def _failed(message: str) -> Object:
    return _condition("Failed", "StorageVersionMigrationFailed", message)


class StorageMigrationController(Controller[MigratedResource]):
    """Migrates the objects of one resource for each key."""

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        version = "v1" if is_enabled("MigrationsInV1") else "v1beta1"
        name = f"storagemigration.k8s.io/{version}/storageversionmigrations"
        self._migrations = cast("api.Resource[api.StorageVersionMigration]", name)
        if is_enabled("StorageVersionMigrator") and is_enabled("MigrationsInV1beta1"):
            informer = context.informers.informer(self._migrations)
            # The controller's own writes must not queue a key, or a failing migration would skip its backoff.
            informer.add_handler(on_add=self._enqueue_resource, on_delete=self._enqueue_resource)

    def _enqueue_resource(self, migration: api.StorageVersionMigration) -> None:
        self.queue.add(_resource_of(migration))

    async def reconcile(self, key: str | MigratedResource) -> None:
        assert isinstance(key, MigratedResource)
        # With a stale cache, a migration that has just ended would mark its CRD as migrating again.
        migrations, _ = await self._client.list_all(self._migrations)
        for migration in sorted((listed for listed in migrations if _resource_of(listed) == key), key=_turn_of):
            if not _has_ended(migration):
                migration = await self._run(key, migration)
            if not _has_ended(migration):
                self.queue.add_after(key, DISCOVERY_PERIOD_S)
                return
            if _is_true(migration, "Running"):
                await self._finish(key, migration)

    async def _run(self, key: MigratedResource, migration: api.StorageVersionMigration) -> api.StorageVersionMigration:
        """Returns the migration with its result, or without one if the resource is not served as specified yet."""
        if not _is_true(migration, "Running"):
            crd = await self._find_crd(key)
            if crd is not None:
                message = f"Migration {migration['metadata']['name']} is running"
                await self._mark_crd(crd, _condition("StorageMigrating", "MigrationRunning", message))
            migration = await self._report(migration, _running())

        resources = (await discover(self._client)).resources
        served = next((resource for resource in resources if (resource.name.group, resource.name.plural) == key), None)
        if served is None:
            if self._clock.now_s() < parse_time(migration["metadata"]["creationTimestamp"]) + DISCOVERY_GRACE_S:
                return migration
            return await self._report(migration, _failed("resource does not exist in discovery"))
        if not served.verbs.issuperset(_VERBS):
            name = f"{key.group}/{served.name.version}, Resource={key.plural}"
            message = f'resource "{name}" does not support discovery operations: [{" ".join(_VERBS)}]'
            return await self._report(migration, _failed(message))
        if not await self._uses_storage_version(key, served):
            return migration
        return await self._rewrite_objects(served, migration)

    async def _uses_storage_version(self, key: MigratedResource, served: ServedResource) -> bool:
        """Returns whether the server has acted on the CRD. Before that, a patch would leave an object in the old version."""
        crd = await self._find_crd(key)
        if crd is None:
            return True
        (version,) = _storage_versions(crd)
        expected = storage_version_hash(key.group, version, served.kind)
        document = await self._client.raw(f"/apis/{served.api_version}")
        hashes = [entry.get("storageVersionHash") for entry in document["resources"] if entry["name"] == key.plural]
        return hashes in ([expected], [None])  # A server may publish no hashes.

    async def _rewrite_objects(
        self, served: ServedResource, migration: api.StorageVersionMigration
    ) -> api.StorageVersionMigration:
        """Patches the objects that are older than the migration. Raises the errors after which a retry can succeed."""
        objects, listed_version = await self._client.list_all(served.name, metadata_only=True)
        if not migration["status"].get("resourceVersion"):
            status = {**migration["status"], "resourceVersion": listed_version}
            migration = await self._client.update_status(self._migrations, {**migration, "status": status})
        checkpoint = int(migration["status"]["resourceVersion"])
        older = [obj["metadata"] for obj in objects if int(obj["metadata"]["resourceVersion"]) <= checkpoint]

        shows_progress = is_enabled("MigrationReportsProgress")
        for done, metadata in enumerate(older):
            patch = {"metadata": {"resourceVersion": metadata["resourceVersion"]}}
            try:
                with ignoring("NotFound", "Conflict"):  # whoever has written the object since has migrated it
                    await self._client.patch(served.name, metadata["name"], patch, metadata.get("namespace"))
            except (StatusError, ServerUnreachableError) as error:
                left = f"{len(older) - done}/{len(objects)}"
                if isinstance(error, StatusError) and error.code not in _TRANSIENT_CODES:
                    prefix = f"{left} not yet migrated. " if shows_progress else ""
                    message = f"{prefix}migration encountered unhandled error: {error}"
                    return await self._report(migration, _failed(message))
                if shows_progress:
                    message = f"{_RUNNING}, {left} objects not yet migrated; transient error: {error}"
                    await self._report(migration, _running(message))
                raise
        message = "Migration completed" if shows_progress else ""
        return await self._report(migration, _condition("Succeeded", "StorageVersionMigrationSucceeded", message))

    async def _finish(self, key: MigratedResource, migration: api.StorageVersionMigration) -> None:
        """Reports the result in the CRD, and ends the condition Running."""
        crd = await self._find_crd(key)
        if crd is not None:
            reason, message, stored_versions = "MigrationSucceeded", "The migration has succeeded", None
            started = find_condition(crd, "StorageMigrating") or {}
            if not _is_true(migration, "Succeeded"):
                reason, message = "MigrationFailed", "The migration has failed"
            elif started.get("observedGeneration") == crd["metadata"]["generation"]:
                message += " and the stored versions have been updated"
                stored_versions = _storage_versions(crd)
            else:
                message += " but the stored versions have not been updated due to a generation mismatch"
            # A retry must not repeat this: the condition then has the generation at the end, not that at the start.
            if started.get("status") == "True":
                await self._mark_crd(crd, _condition("StorageMigrating", reason, message, "False"), stored_versions)
        ended = {**_running(), "status": "False"}
        if is_enabled("MigrationUpdatesDefinition"):
            ended = _condition("Running", "MigrationCompleted", "Migration completed", "False")
            if "generation" in migration["metadata"]:
                ended["observedGeneration"] = migration["metadata"]["generation"]
        await self._report(migration, ended)

    async def _report(self, migration: api.StorageVersionMigration, condition: Object) -> api.StorageVersionMigration:
        """Sets a condition, and returns the migration as stored. Raises StatusError if it has changed or is gone."""
        status: Object = {**(migration.get("status") or {})}
        if not set_condition(status, condition, format_time(self._clock.now_s())):
            return migration
        return await self._client.update_status(self._migrations, {**migration, "status": status})

    async def _find_crd(self, key: MigratedResource) -> Object | None:
        """Returns the CRD that shows the state of a migration; None for a built-in resource, and before 1.36."""
        if not key.group or not is_enabled("MigrationUpdatesDefinition"):
            return None
        return await find_object(self._client, str(api.CUSTOM_RESOURCE_DEFINITIONS), f"{key.plural}.{key.group}")

    async def _mark_crd(self, crd: Object, condition: Object, stored_versions: list[str] | None = None) -> None:
        """Sets the condition StorageMigrating. Raises StatusError Conflict if the CRD has changed since it was read."""
        metadata, status = crd["metadata"], dict(crd["status"])
        set_condition(
            status, {**condition, "observedGeneration": metadata["generation"]}, format_time(self._clock.now_s())
        )
        if stored_versions is not None:
            status["storedVersions"] = stored_versions
        await self._client.update_status(api.CUSTOM_RESOURCE_DEFINITIONS, {**crd, "status": status})
