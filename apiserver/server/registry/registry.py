"""The write path: creates, updates and deletes objects, with the same steps for every resource.

    create   metadata → defaults → managedFields → admission → prepare → reserve → validate → admission → store
    update   read → change → metadata → the same steps → store; retried on a conflict
    delete   read → preconditions → admission → decide (deletion.py) → remove, or mark as being deleted

Admission has two phases: mutating, before the object is prepared, and validating, after it is validated. Quotas that count
the object are stored in the same transaction. An update without changes keeps the resourceVersion. An update that removes the
last finalizer of a deleted object removes the object. A dry run does everything except storing.

Objects arrive in the requested version. They are converted to the version of `Resource.rules`, the only one that hooks and
admission plugins get.

Upstream: apiserver/pkg/registry/generic/registry/store.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Protocol
from weakref import WeakValueDictionary

from apiserver.errors import (
    Cause,
    Causes,
    already_exists,
    conflict,
    forbidden,
    ignoring,
    invalid,
    name_not_generated,
    not_found,
    too_large,
)
from apiserver.features import FeatureSet
from apiserver.objects.kinds import Catalog, Resource, Validator
from apiserver.objects.meta import (
    LARGE_BYTES,
    RATCHETED,
    STRICT_ERRORS,
    Object,
    deep_copy,
    format_time,
    offload,
    offload_if_slow,
)
from apiserver.server.admission import (
    CREATE,
    DELETE,
    UPDATE,
    Attributes,
    Chain,
    DeleteOptions,
    Plugin,
    RelatedUpdate,
    Step,
    Steps,
    WriteOptions,
    mutate,
)
from apiserver.server.registry import deletion
from apiserver.server.registry.field_versions import VersionConverter, run_with_conversions
from apiserver.server.registry.leases import Leases
from apiserver.server.registry.metadata import (
    IdentityGenerator,
    build_write_context,
    check_identity,
    check_namespace,
    check_no_resource_version,
    fill_system_fields,
    has_same_content,
    has_same_metadata,
    is_unchanged,
    restore_system_fields,
    track_create,
    track_update,
)
from apiserver.server.registry.resources import ServedResources, as_served
from apiserver.server.registry.writes import Write, changed_to_hub, copy_shared_fields
from apiserver.server.storage import NEWEST, Page, PageRequest, Replacement, Stored, WatchCache, encode_value
from kvcluster.client import Client
from kvcluster.errors import RequestTooLargeError
from kvcluster.timing.clock import Clock

MAX_CONFLICTS = 100
"""The attempts of a write before its client gets 409; upstream retries until the request times out.

Each conflict means that another write has succeeded, so only an object under constant change exhausts them.
"""
NAME_ATTEMPTS = 8
"""Upstream's maxNameGenerationCreateAttempts. If all generated names exist, the client gets 409."""
MANY_LABELS = 1000
"""The number of labels above which an object is validated in a thread, so that other requests do not wait.

Each label is matched against regular expressions, and no real object has as many.
"""


FindCauses = Callable[[Object], list[Cause]]
"""A function that returns the field errors of an object."""


class Reservation:
    """An allocator's reservation for an object. `stored_at` is the revision at which the object was stored, or 0."""

    stored_at = 0


class Allocator(Protocol):
    """Reserves shared resources for the objects of one kind, such as the addresses of services."""

    def reserve(self, obj: Object, old: Object | None, dry_run: bool) -> AbstractAsyncContextManager[Reservation]:
        """Sets the reserved values in the object before validation. `old` is None for a create. Raises StatusError.

        When the context exits, the values are released, unless the object was stored.
        """
        ...

    async def release(self, obj: Object, revision: int) -> None:
        """Releases the reservations of an object that was deleted at `revision`."""
        ...


class Registry(ServedResources):
    """Reads and writes the objects of one store. A `seed` makes UIDs and generated names reproducible."""

    def __init__(
        self,
        catalog: Catalog,
        kv: Client,
        clock: Clock,
        features: FeatureSet,
        *,
        seed: int | None = None,
        lifetime_s: int = 0,
    ) -> None:
        self.identities = IdentityGenerator(seed)
        self._chain = Chain(())
        self._allocators: Mapping[str, Allocator] = {}
        self._quota_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()  # by namespace
        self._update_locks: WeakValueDictionary[tuple[str, str, str], asyncio.Lock] = WeakValueDictionary()  # by object
        self._leases = Leases(kv, clock, lifetime_s)
        super().__init__(catalog, kv, clock, features)

    def extend(
        self, plugins: Sequence[Plugin], allocators: Mapping[str, Allocator], is_empty: Callable[[str], bool]
    ) -> None:
        """Sets the admission plugins and allocators. They need the registry, so the constructor cannot take them.

        `allocators` are keyed by the storage prefix of their resource. `is_empty` is as in Chain.
        """
        self._chain = Chain(plugins, is_empty)
        self._allocators = allocators

    def new_uid(self, resource: Resource, namespace: str, name: str) -> str:
        return self.identities.uid(resource, namespace, name)

    def invalidate_admission_chain(self) -> None:
        """Invalidates the cached admission chain. Call it when webhooks or policies change."""
        self._chain.clear()

    def has_admission_steps(self, operation: str, resource: Resource) -> bool:
        """Returns whether admission plugins, webhooks or policies are called for these requests."""
        return any(self._chain[operation, resource, ""])

    def serve(self, catalog: Catalog) -> list[WatchCache]:
        self.invalidate_admission_chain()
        return super().serve(catalog)

    # ---- create ----

    async def create(
        self, resource: Resource, namespace: str, obj: Object, options: WriteOptions = WriteOptions()
    ) -> Stored:
        """Creates an object, mutating the decoded body `obj`. Raises AlreadyExists, Invalid, Forbidden or BadRequest."""
        # An update or apply of a missing object ends here, and was only authorized for its own verb.
        if options.may_create is not None:
            options.may_create()
        metadata = obj["metadata"]
        if not options.dry_run:
            check_no_resource_version(metadata)
        if resource.namespaced:
            check_namespace(metadata, namespace)
        if resource.uses_hub_hooks:
            obj = resource.to_hub(obj)
        base = metadata.get("generateName")
        is_generated = bool(base) and not metadata.get("name")
        for _ in range(NAME_ATTEMPTS if is_generated else 1):
            # An attempt changes the object, and the next one must start from what the client sent.
            candidate = deep_copy(obj) if is_generated else obj
            if is_generated:
                candidate["metadata"]["name"] = self.identities.generate_name(resource, namespace, base)
            stored = await self._try_create(resource, namespace, candidate, options, is_unnamed=is_generated)
            if stored is not None:
                return stored if resource.hub is None else await self.view(resource, stored)
        reject = name_not_generated if base else already_exists
        raise reject(resource.rules.group, resource.rules.plural, candidate["metadata"].get("name", ""))

    async def _try_create(
        self, served: Resource, namespace: str, obj: Object, options: WriteOptions, *, is_unnamed: bool
    ) -> Stored | None:
        """Makes one attempt to create the object. Returns None if the name exists."""
        resource = served.rules if served.uses_hub_hooks else served
        name, now = obj["metadata"].get("name", ""), format_time(self.clock.now_s())
        if resource.is_terminating:
            message = "create not allowed while custom resource definition is terminating"
            raise forbidden(resource.group, resource.plural, name, message)
        fill_system_fields(resource, obj, namespace, self.identities.uid(served, namespace, name), now)
        resource.defaults(obj)
        if options.tracks_fields:
            # Before admission, so that the client does not own the fields that webhooks add.
            track_create(served, obj, options, now)
        attributes = Attributes(
            operation=CREATE, resource=resource, subresource="", namespace=namespace, name=name, obj=obj, old=None, objects=self,
            options=options, requested=served, is_unnamed=is_unnamed,
        )  # fmt: skip
        steps = self._chain[CREATE, resource, ""]
        await mutate(steps.mutate, attributes)
        if is_unnamed or obj["metadata"].get("name", "") != name:  # a webhook may change the name
            attributes.name, attributes.is_unnamed = obj["metadata"]["name"], False
        # After admission, so that a webhook cannot set what a client may not, such as the status.
        resource.prepare_create(obj)
        if resource.set_timestamps is not None:
            resource.set_timestamps(obj, None, now)
        return await self._reserve_and_store(attributes, resource.validate, steps)

    async def admit(
        self,
        operation: str,
        resource: Resource,
        namespace: str,
        name: str,
        subresource: str,
        obj: Object,
        options: WriteOptions,
        complete: Callable[[Object], object] | None = None,
    ) -> None:
        """Runs admission for an object that is not stored, such as an Eviction. Plugins may change it.

        `operation` is "CREATE" or "CONNECT". The callback `complete` runs between the mutating and validating phases.
        Raises Forbidden and the errors of webhooks.
        """
        attributes = Attributes(operation, resource, subresource, namespace, name, obj, None, self, options, resource)
        await self._admit(attributes, complete)

    async def _admit(self, attributes: Attributes, complete: Callable[[Object], object] | None = None) -> None:
        steps = self._chain[attributes.operation, attributes.resource, attributes.subresource]
        await mutate(steps.mutate, attributes)
        if complete is not None:
            complete(attributes.obj)
        for validate in steps.validate:
            await validate(attributes)

    async def lease_for(self, resource: Resource) -> int:
        """Returns the lease of the store for an object that is written now; 0 if its resource has no TTL."""
        return await self._leases.get(resource.lifetime_s) if resource.lifetime_s else 0

    # ---- update ----

    async def update(self, write: Write) -> Stored:
        """Updates and returns an object. Raises NotFound, Conflict, Invalid, Forbidden, or errors of `write.change`."""
        resource = write.resource.rules
        namespace = write.namespace
        name = write.name
        stored = await self._try_update(write, await self.get(resource, namespace, name))
        if stored is None:
            # Updates that lost a conflict are serialized. Otherwise each would retry once per competing update.
            async with self._update_locks.setdefault((resource.storage_prefix, namespace, name), asyncio.Lock()):
                for _ in range(MAX_CONFLICTS):
                    stored = await self._try_update(write, await self.get(resource, namespace, name))
                    if stored is not None:
                        break
                else:
                    raise conflict(resource.group, resource.plural, name)
        return stored if write.resource.hub is None else await self.view(write.resource, stored)

    async def _try_update(self, write: Write, before: Stored) -> Stored | None:
        """Makes one attempt to update the object. Returns None on a conflict."""
        served = write.resource
        subresource = write.subresource
        options = write.options
        resource = served.rules
        old = before.obj
        now = format_time(self.clock.now_s())
        seen = old if served is resource else as_served(served, before).obj
        shares_fields = served.shares_fields and before.is_checked
        if before.size_bytes > LARGE_BYTES or resource.conversion is not None:
            obj = await run_with_conversions(before.size_bytes, _change, write, seen, shares_fields)
        else:
            obj = _change(write, seen, shares_fields)
        if served is not resource:
            obj = changed_to_hub(write, obj, seen, old)
        check_identity(resource, obj, old, is_replaced=write.is_replaced)
        # After `check_identity`, which needs the UID and resourceVersion that the client sent.
        restore_system_fields(obj, old)
        # A spec that is still the stored one already has its defaults, and is shared with the cache, so it is
        # read-only.
        has_new_spec = not shares_fields or (not write.is_internal and obj.get("spec") is not old["spec"])
        if has_new_spec and write.sets_defaults:
            resource.defaults(obj)
        if options.tracks_fields and not write.is_internal:
            writer = build_write_context(served, subresource, options, now, VersionConverter(self, served, subresource))
            if resource.conversion is None:
                track_update(served, obj, old, writer)
            else:
                await run_with_conversions(0, track_update, served, obj, old, writer)
        attributes = Attributes(
            operation=UPDATE, resource=resource, subresource=subresource, namespace=write.namespace, name=write.name, obj=obj,
            old=old, objects=self, options=options, requested=served,
        )  # fmt: skip
        steps = self._chain[UPDATE, resource, subresource]
        await mutate(steps.mutate, attributes)
        if not subresource:
            old = resource.as_compared(old, obj)
        if not write.is_internal:
            # After admission, so that a webhook cannot change what this subresource may not; and before the generation
            # is decided, so that a discarded change does not raise it.
            _prepare_update(resource, subresource, obj, old)
            if resource.tracks_generation and subresource != "status" and resource.generation_changed(obj, old):
                obj["metadata"]["generation"] = old["metadata"].get("generation", 0) + 1
        if resource.set_timestamps is not None:
            resource.set_timestamps(obj, old, now)
        find_causes = partial(_find_update_errors, write, old, before.is_checked)
        return await self._reserve_and_store(attributes, find_causes, steps, before)

    # ---- the last steps of a create or update ----

    async def _reserve_and_store(
        self, attributes: Attributes, find_causes: FindCauses, steps: Steps, before: Stored | None = None
    ) -> Stored | None:
        """Reserves, validates and stores an object. `before` is the object as it was read, or None for a create.

        Returns None if the name exists, or on a conflict.
        """
        allocator = self._allocators.get(attributes.resource.storage_prefix)
        if allocator is None:
            return await self._check_and_store(attributes, find_causes, steps, before)
        # Before validation, which must see the allocated addresses and ports.
        async with allocator.reserve(attributes.obj, attributes.old, attributes.options.dry_run) as reserved:
            stored = await self._check_and_store(attributes, find_causes, steps, before)
            reserved.stored_at = 0 if stored is None else stored.revision
        return stored

    async def _check_and_store(
        self, attributes: Attributes, find_causes: FindCauses, steps: Steps, before: Stored | None
    ) -> Stored | None:
        resource, obj = attributes.resource, attributes.obj
        if resource.validation_cost is not None:  # schema validation may be slow
            causes = await offload_if_slow(resource.validation_cost(obj), find_causes, obj)
        elif len(obj["metadata"].get("labels") or ()) > MANY_LABELS:
            causes = await offload(LARGE_BYTES + 1, find_causes, obj)
        else:
            causes = find_causes(obj)
        if causes and (errors := _warn_about_ratcheted(causes, attributes.options.warn)):
            raise invalid(resource.stored.group, resource.kind, attributes.name, errors)
        if resource.canonicalize is not None:
            resource.canonicalize(obj)
        if resource.warn is not None and not attributes.subresource:
            for warning in resource.warn(obj, attributes.old):
                attributes.options.warn(warning)
        elif resource.warn_status is not None and attributes.subresource == "status":
            for warning in resource.warn_status(obj):
                attributes.options.warn(warning)
        for validate in steps.validate:
            await validate(attributes)
        # Quotas come last, so that a request that another plugin denies is never charged.
        if steps.account:
            stored = await self._store_with_quotas(attributes, steps.account, before)
        else:
            stored = await self._store(attributes, before)
        if stored is not None:
            stored.is_checked = True
        return stored

    async def _store_with_quotas(
        self, attributes: Attributes, steps: Sequence[Step], before: Stored | None
    ) -> Stored | None:
        """Stores an object together with the other objects that `steps` update, such as ResourceQuotas."""
        # Most writes change no quota, and need not wait for the lock. The others compute their usage again under it.
        if not await self._collect_quota_updates(attributes, steps):
            return await self._store(attributes, before)
        namespace, name = attributes.namespace, attributes.name
        # The lock avoids conflicts between the writes of this server.
        async with self._quota_locks.setdefault(namespace, asyncio.Lock()):
            for _ in range(MAX_CONFLICTS):
                stored = await self._store(attributes, before, await self._collect_quota_updates(attributes, steps))
                # After a failed update, the caller reads the object again. A failed create is retried here, unless the
                # name exists: then only a quota had changed.
                if stored is not None or before is not None:
                    return stored
                if await self.store(attributes.resource).find(namespace, name) is not None:
                    return None
        raise conflict(attributes.resource.group, attributes.resource.plural, name)

    async def _collect_quota_updates(self, attributes: Attributes, steps: Sequence[Step]) -> list[Replacement]:
        return [self._replacement(related) for step in steps for related in await step(attributes)]

    async def _store(
        self, attributes: Attributes, before: Stored | None, related: Sequence[Replacement] = ()
    ) -> Stored | None:
        """Stores a new or changed object, unless it is a dry run or a no-op.

        Removes a deleted object without finalizers.
        """
        resource, namespace, name = attributes.resource, attributes.namespace, attributes.name
        options = attributes.options
        assert isinstance(options, WriteOptions)
        # A mutating webhook may have added fields that the schema does not have.
        if attributes.needs_pruning:
            resource.prune(attributes.obj)
        old = None if before is None else before.origin or before
        obj = attributes.obj if resource.hub is None else await self.to_stored(resource, attributes.obj)
        obj = resource.as_stored(obj, attributes.old if old is before else None)
        if old is None:
            if options.dry_run:
                store = self.store(resource)
                is_taken = await store.find(namespace, name) is not None
                return None if is_taken else Stored(store.key(namespace, name), encode_value(obj), 0)
        else:
            decoded = attributes.old if old is before else None  # because `old.obj` may have to decode it again
            # A write would wake every watcher, and a controller that writes on each event would never rest.
            if is_unchanged(obj, decoded or old.obj):
                return old
            is_gone = deletion.is_ready_for_removal(resource, obj)
            if is_gone and not options.dry_run:
                removed = await self.store(resource).remove(old)
                if removed is None:
                    return None
                await self._release(resource, obj, removed.revision)
            if is_gone or options.dry_run:
                return Stored(old.key, encode_value(obj), old.revision)
        return await self._write(
            resource, namespace, name, old, obj, needs_owners=not options.tracks_fields, related=related
        )

    async def _release(self, resource: Resource, obj: Object, revision: int) -> None:
        """Releases the reservations of an object that was deleted at `revision`."""
        allocator = self._allocators.get(resource.storage_prefix)
        if allocator is not None:
            await allocator.release(obj, revision)

    # ---- delete ----

    async def delete(
        self, resource: Resource, namespace: str, name: str, options: DeleteOptions
    ) -> tuple[Stored, bool]:
        """Deletes an object. Returns it and whether it was removed. Raises NotFound, Conflict or Forbidden."""
        stored, is_gone = await self._delete(resource, namespace, name, options)
        return await self.view(resource, stored), is_gone

    async def _delete(
        self, served: Resource, namespace: str, name: str, options: DeleteOptions, *, is_named: bool = True
    ) -> tuple[Stored, bool]:
        """Works like `delete`, but returns the object in the storage version.

        A custom resource passes through the requested version, as in an update. `is_named` is false if a collection is
        deleted; as upstream, admission then gets no name.
        """
        resource = served if served.is_custom else served.stored
        store = self.store(resource)
        marked: Stored | None = None
        for _ in range(MAX_CONFLICTS):
            old = self.find_newest(resource, namespace, name) or await store.find(namespace, name)
            if old is None and marked is not None:
                return marked, True  # another client finished the deletion
            if old is None:
                raise not_found(resource.group, resource.plural, name)
            known = old.obj if resource.hub is None else (await self.view(resource, old, is_fresh=True)).obj
            # Only before our own write, which changes the resourceVersion that a precondition may name.
            if marked is None:
                deletion.check_preconditions(resource, known, options)
            requested = name if is_named else ""
            await self._admit(
                Attributes(DELETE, resource, "", namespace, requested, None, known, self, options, served)
            )
            obj = deletion.copy_for_deletion(known)
            outcome = deletion.begin_deletion(resource, obj, options, self.clock.now_s())
            is_gone = outcome in (deletion.REMOVE, deletion.MARK_FIRST)
            if outcome == deletion.KEEP or (outcome == deletion.MARK and obj == known):
                return old, False
            if outcome != deletion.REMOVE and resource.hub is not None:
                obj = await self.to_stored(resource, deep_copy(obj))
            if options.dry_run:
                result = old if outcome == deletion.REMOVE else Stored(old.key, encode_value(obj), old.revision)
                return result, is_gone
            if outcome != deletion.REMOVE:
                replaced = await self._write(resource, namespace, name, old, obj, needs_owners=False)
                if replaced is None:
                    continue
                if not is_gone:
                    return replaced, False
                # The object is marked and then removed, as upstream, so that watches see its deletionTimestamp.
                old = marked = replaced
            removed = await store.remove(old)
            if removed is not None:
                # Only after the removal: otherwise another object could get an address that this one still has.
                await self._release(resource, known, removed.revision)
                return removed, True
        raise conflict(resource.group, resource.plural, name)

    async def delete_collection(
        self,
        resource: Resource,
        namespace: str,
        options: DeleteOptions,
        accepts: Callable[[Stored], bool] | None,
        request: PageRequest = NEWEST,
        accepts_view: Callable[[Stored], bool] | None = None,
    ) -> Page:
        """Deletes the objects of a list, or of one page, one after the other. Returns the list. See `list`."""
        page = await self.list(resource, namespace, request, accepts=accepts, accepts_view=accepts_view)
        for stored in page.items:
            metadata = stored.obj["metadata"]
            with ignoring("NotFound"):  # another client may have deleted it
                await self._delete(resource, metadata.get("namespace", ""), metadata["name"], options, is_named=False)
        return page

    # ---- the store ----

    def _replacement(self, related: RelatedUpdate) -> Replacement:
        obj = related.obj
        store, metadata = self.store(self._by_name[related.resource_name]), obj["metadata"]
        key = store.key(metadata.get("namespace", ""), metadata["name"])
        return Replacement(key, encode_value(obj), int(metadata["resourceVersion"]))

    async def _write(
        self,
        resource: Resource,
        namespace: str,
        name: str,
        old: Stored | None,
        obj: Object,
        *,
        needs_owners: bool,
        related: Sequence[Replacement] = (),
    ) -> Stored | None:
        """Stores `obj`, which is read-only afterwards. Returns None if `old` or an object in `related` has changed.

        If the object is too large for the store, it is written without managedFields, unless `needs_owners` is true.
        Raises RequestEntityTooLarge.
        """
        store, lifetime_s = self.store(resource), resource.lifetime_s
        lease = await self._leases.get(lifetime_s) if lifetime_s else 0
        cache, key = self._caches.get(resource.storage_prefix), store.key(namespace, name) if old is None else old.key
        if cache is None:  # hot path: the usual case makes no call
            cache = self._find_cache(resource)
        try:
            value = encode_value(obj)
            if cache is not None:
                # Before the write, because the store watch may deliver the event before the response arrives.
                cache.expect(key, value, obj)
            if old is None:
                stored = await store.create(namespace, name, value, lease=lease, related=related)
            else:
                stored = await store.replace(old, value, lease=lease, related=related)
        except RequestTooLargeError as error:
            # As upstream, an object is worth more than its managedFields, unless the write depends on them.
            if needs_owners or not obj["metadata"].pop("managedFields", None):
                raise too_large(error.message) from None
            return await self._write(resource, namespace, name, old, obj, needs_owners=True, related=related)
        finally:
            if cache is not None:
                cache.cancel_expected(key)
        if stored is None:
            return None
        return stored if cache is None else cache.add(stored, obj)


def _change(write: Write, old: Object, shares_fields: bool) -> Object:
    """Applies the change. The result shares with the old object only fields that later steps do not mutate."""
    obj = write.change(old)
    if not shares_fields:
        copy_shared_fields(obj, old)
    elif not write.is_internal and "spec" in obj and obj["spec"] is not old["spec"]:
        copy_shared_fields(obj["spec"], old["spec"], 1)
    return obj


def _prepare_update(resource: Resource, subresource: str, obj: Object, old: Object) -> None:
    """Restores the fields that an update of the object or of this subresource may not change."""
    strategy = resource.subresource_strategies.get(subresource)
    if strategy is not None:
        strategy.prepare(obj, old)
    elif subresource == "status":
        resource.prepare_status_update(obj, old)
    else:
        resource.prepare_update(obj, old)


def _warn_about_ratcheted(causes: list[Cause], warn: Callable[[str], object]) -> list[Cause]:
    """Reports ratcheted causes (errors in unchanged fields) as warnings, and returns the other causes."""
    for cause in causes:
        if cause.reason == RATCHETED:
            warn(f"{cause.field}: {cause.message}")
    return [cause for cause in causes if cause.reason != RATCHETED]


def _find_update_errors(write: Write, old: Object, is_checked: bool, obj: Object) -> list[Cause]:
    """Returns the field errors of an updated object. `is_checked` is as in Stored."""
    resource = write.resource.rules
    causes = _validate_update(write, old, is_checked, obj)
    if causes and not resource.is_custom:
        # Another Kubernetes version may have stored the object without some defaults. Adding them is not a change.
        known = deep_copy(old)
        resource.defaults(known)
        if known != old:
            return _validate_update(write, known, is_checked, obj)
    return causes


def _new_causes(find_causes: Callable[[Object], Causes], obj: Object, old: Object) -> list[Cause]:
    """Returns the field errors, except strict IP and CIDR errors that the old object already had."""
    causes = [*find_causes(obj)]
    if any(cause.message.endswith(STRICT_ERRORS) for cause in causes):
        known = {cause.message for cause in find_causes(old) if cause.message.endswith(STRICT_ERRORS)}
        return [cause for cause in causes if cause.message not in known]
    return causes


def _validate_update(write: Write, old: Object, is_checked: bool, obj: Object) -> list[Cause]:
    """Validates an update. Unchanged fields are not validated again."""
    resource, subresource = write.resource.rules, write.subresource
    strategy = resource.subresource_strategies.get(subresource)
    if strategy is not None:
        return resource.validate(obj) + strategy.validate_update(obj, old)
    if resource.is_custom and subresource == "status":
        return [*resource.validate_status(obj, old)]
    if resource.validate_change is not None:
        return [*resource.validate_change(obj, old)]
    validate = resource.validate
    if not isinstance(validate, Validator):
        causes = validate(obj)
    else:
        causes = [] if is_checked and has_same_metadata(obj, old) else validate.metadata(obj)
        if subresource == "status":
            causes += resource.validate_status(obj, old)
        elif not write.is_internal and not has_same_content(obj, old):
            causes += _new_causes(validate.rules, obj, old)
    return causes if write.is_internal else causes + resource.validate_update(obj, old)
