"""The last step of a write: stores or removes an object that has passed all checks.

The shortcuts are here, below the steps of registry.py. A dry run stores nothing. An update without changes keeps the
resourceVersion. An update that removes the last finalizer of a deleted object removes the object. A write whose deadline
has expired is not stored.

The quotas that count an object, and its allocations such as the node ports of a Service, change in the same transaction as the
object. So a write that fails, or that is applied late, leaves nothing behind.

Upstream: apiserver/pkg/storage/etcd3/store.go and apiserver/pkg/registry/generic/registry/dryrun.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from typing import Protocol
from weakref import WeakValueDictionary

import orjson

from apiserver.errors import StatusError, conflict
from apiserver.features import FeatureSet
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import (
    Object,
    check_deadline,
    deep_copy,
    encode,
    encode_sorted,
    with_zero_values,
    without_deadline,
)
from apiserver.objects.protobuf import encode_object
from apiserver.server.admission import EMPTY_VALUES, Attributes, RelatedUpdate, Step, WriteOptions
from apiserver.server.registry import deletion
from apiserver.server.registry.leases import Leases
from apiserver.server.registry.metadata import clear_storage_fields, is_unchanged, revision_or_zero
from apiserver.server.registry.raw_data import RawTexts, choose_texts, stored_texts, with_texts
from apiserver.server.registry.resources import ServedResources
from apiserver.server.storage import Replacement, Stored, encode_value, escape_like_go
from kvcluster.client import Client
from kvcluster.errors import RequestTooLargeError
from kvcluster.support.timing.clock import Clock

MAX_SENT_BYTES = 2 * 1024 * 1024
"""The largest request that kube-apiserver's etcd client sends, whatever the store accepts (defaultMaxCallSendMsgSize).

Upstream also counts the key and the framing of the transaction, which are about a hundred bytes.
"""
MAX_CONFLICTS = 100
"""The attempts of a write before its client gets 409; upstream retries until the request times out.

Each conflict means that another write has succeeded, so only an object under constant change exhausts them.
"""


class ReservationLostError(Exception):
    """Another write has taken a reserved value before the object was stored. The write must reserve again."""


PlanChanges = Callable[[], Awaitable[list[Replacement]]]


class Reservation:
    """What an allocator has chosen for an object. Nothing is in the store before the object is.

    Attributes:
        plan_changes: Returns the changes of other keys that are stored with the object, based on the store's newest
            state. It raises ReservationLostError. It is None if the write changes no allocations.
        stored_at: The revision at which the object was stored, or 0.
    """

    plan_changes: PlanChanges | None = None
    stored_at = 0


class Allocator(Protocol):
    """Allocates shared resources for the objects of one kind, such as the addresses of Services."""

    def reserve(self, obj: Object, old: Object | None, dry_run: bool) -> AbstractAsyncContextManager[Reservation]:
        """Sets the chosen values in the object before validation. `old` is None for a create. Raises StatusError.

        If the context exits with ReservationLostError, the object loses those values again.
        """
        ...

    async def plan_release(self, obj: Object) -> list[Replacement]:
        """Returns the changes of other keys that release the allocations of an object, for its removal."""
        ...

    async def on_removed(self, obj: Object, revision: int) -> None:
        """Completes the removal of an object, which has happened at `revision`."""
        ...


_NO_RESERVATION = nullcontext(Reservation())


class Persistence(ServedResources):
    """Writes objects to the store, together with their reservations and quotas."""

    def __init__(self, catalog: Catalog, kv: Client, clock: Clock, features: FeatureSet, lifetime_s: int) -> None:
        self._allocators: Mapping[str, Allocator] = {}
        self._quota_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()  # by namespace
        self._conflict_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()  # by storage prefix
        self._leases = Leases(kv, clock, lifetime_s)
        super().__init__(catalog, kv, clock, features)

    async def lease_for(self, resource: Resource) -> int:
        """Returns the lease of the store for an object that is written now; 0 if its resource has no TTL."""
        return await self._leases.get(resource.lifetime_s) if resource.lifetime_s else 0

    # ---- reservations ----

    def _reserve(self, attributes: Attributes) -> AbstractAsyncContextManager[Reservation]:
        """Reserves what the object needs, such as the addresses of a Service. See `Allocator.reserve`."""
        allocator = self._allocators.get(attributes.resource.storage_prefix)
        if allocator is None:
            return _NO_RESERVATION
        return allocator.reserve(attributes.obj, attributes.old, attributes.options.dry_run)

    async def _write_with_related(
        self, resource: Resource, key: bytes, old: Stored | None, attempt: Callable[[], Awaitable[Stored | None]]
    ) -> Stored | None:
        """Repeats a write while only its related keys have changed, such as a quota or the bitmap of node ports.

        Args:
            resource: The resource of the object.
            key: The key of the object.
            old: The state on which the write is based, or None for a create.
            attempt: Reads the related keys, and writes them with the object. It returns None on a conflict.

        Returns:
            The result of `attempt`, or None if the object itself has changed.
        """
        store, revision = self.store(resource), 0 if old is None else old.revision
        stored = await attempt()
        if stored is not None or await store.find_revision(key) != revision:
            return stored
        # Writes that have lost a conflict are serialized. Otherwise each would retry once per competing write.
        async with self._conflict_locks.setdefault(resource.storage_prefix, asyncio.Lock()):
            for _ in range(MAX_CONFLICTS):
                stored = await attempt()
                if stored is not None or await store.find_revision(key) != revision:
                    return stored
        raise conflict(resource.group, resource.plural, key.decode().rpartition("/")[2])

    # ---- create and update ----

    async def _store_with_related(
        self, attributes: Attributes, steps: Sequence[Step], reservation: Reservation, before: Stored | None
    ) -> Stored | None:
        """Stores an object together with its allocations, and with the ResourceQuotas that `steps` update."""
        # Most writes change no quota, and need not wait for the lock. The others compute their usage again under it.
        changes_quotas = bool(await self._collect_quota_updates(attributes, steps))
        if not changes_quotas and reservation.plan_changes is None:
            return await self._store(attributes, before)

        async def attempt() -> Stored | None:
            related = await self._collect_quota_updates(attributes, steps) if changes_quotas else []
            if reservation.plan_changes is not None:
                related += await reservation.plan_changes()
            return await self._store(attributes, before, related)

        resource, namespace = attributes.resource, attributes.namespace
        key = self.store(resource).key(namespace, attributes.obj["metadata"]["name"])
        if not changes_quotas:
            return await self._write_with_related(resource, key, before, attempt)
        # The lock avoids conflicts between the writes of this server.
        async with self._quota_locks.setdefault(namespace, asyncio.Lock()):
            return await self._write_with_related(resource, key, before, attempt)

    async def _collect_quota_updates(self, attributes: Attributes, steps: Sequence[Step]) -> list[Replacement]:
        return [self._replacement(related) for step in steps for related in await step(attributes)]

    async def _store(
        self, attributes: Attributes, before: Stored | None, related: Sequence[Replacement] = ()
    ) -> Stored | None:
        """Stores a new or changed object, unless it is a dry run or a no-op.

        Removes a deleted object without finalizers.
        """
        resource, namespace = attributes.resource, attributes.namespace
        name = attributes.obj["metadata"].get("name", "")  # a webhook may have changed it
        options = attributes.options
        assert isinstance(options, WriteOptions)
        # A mutating webhook may have added fields that the schema does not have.
        if attributes.is_patched:
            resource.prune(attributes.obj)
            metadata = attributes.obj["metadata"]
            attributes.obj["metadata"] = {
                field: value for field, value in metadata.items() if value not in EMPTY_VALUES
            }
        old = None if before is None else before.origin or before
        sent_version = "" if old is not None else clear_storage_fields(attributes.obj["metadata"], options)
        obj = attributes.obj if resource.hub is None else await self.to_stored(resource, attributes.obj)
        if old is not None and deletion.is_ready_for_removal(resource, obj):
            is_removed = options.dry_run or await self._remove(resource, old) is not None
            if not resource.is_custom:
                obj = with_zero_values(obj, resource.stored.schema)
            return Stored(old.key, encode_value(obj, resource.is_custom), old.revision) if is_removed else None
        if "selfLink" in obj["metadata"] and not options.dry_run:
            del obj["metadata"]["selfLink"]
        obj = resource.as_stored(obj, attributes.old if old is before else None)
        raw_texts = choose_texts(self, attributes, obj, before) if resource.raw_fields else None
        if old is None:
            if options.dry_run:
                store = self.store(resource)
                is_taken = await store.find(namespace, name) is not None
                return None if is_taken else _unstored(resource, store.key(namespace, name), obj, sent_version)
        else:
            decoded = attributes.old if old is before else None  # because `old.obj` may have to decode it again
            # A write would wake every watcher, and a controller that writes on each event would never rest.
            if is_unchanged(obj, decoded or old.obj):
                return old
            if options.dry_run:
                return Stored(old.key, encode_value(obj, resource.is_custom), old.revision)
        return await self._write(
            resource,
            namespace,
            name,
            old,
            obj,
            needs_owners=not options.tracks_fields,
            related=related,
            raw_texts=raw_texts,
        )

    # ---- delete ----

    async def _store_marked(self, attributes: Attributes, old: Stored, obj: Object) -> Stored | None:
        """Stores an object that is marked as being deleted. Returns None if `old` has changed."""
        if obj == attributes.old:
            return old
        resource = attributes.resource
        if resource.hub is not None:
            obj = await self.to_stored(resource, deep_copy(obj))
        if attributes.options.dry_run:
            return Stored(old.key, encode_value(obj, resource.is_custom), old.revision)
        raw_texts = stored_texts(resource, old)
        return await self._write(
            resource, attributes.namespace, attributes.name, old, obj, needs_owners=False, raw_texts=raw_texts
        )

    async def _remove(self, resource: Resource, old: Stored) -> Stored | None:
        """Removes an object, and releases its allocations. Returns None if the object has changed."""
        check_deadline()
        store, allocator = self.store(resource), self._allocators.get(resource.storage_prefix)
        if allocator is None:
            return await store.remove(old)
        obj = old.obj

        async def attempt() -> Stored | None:
            related = await allocator.plan_release(obj)
            check_deadline()
            return await store.remove(old, related=related)

        removed = await self._write_with_related(resource, old.key, old, attempt)
        if removed is not None:
            with without_deadline():
                await allocator.on_removed(obj, removed.revision)
        return removed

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
        raw_texts: RawTexts | None = None,
        is_compact: bool = False,
    ) -> Stored | None:
        """Stores `obj`, which is read-only afterward. Returns None if `old` or an object in `related` has changed.

        If an object is too large for the store in JSON, and kube-apiserver stores its kind in protobuf, it is written in
        protobuf (`is_compact`). If it is still too large, it is written without managedFields, unless `needs_owners` is true.
        `raw_texts` are the texts to store for its raw fields. Raises 500 if it is too large, or 504 after the deadline.
        """
        check_deadline()
        store, lifetime_s = self.store(resource), resource.lifetime_s
        lease = await self._leases.get(lifetime_s) if lifetime_s else 0
        cache, key = self._caches.get(resource.storage_prefix), store.key(namespace, name) if old is None else old.key
        if cache is None:  # hot path: the usual case makes no call
            cache = self._find_cache(resource)
        try:
            value = encode_value(with_texts(obj, raw_texts) if raw_texts else obj, resource.is_custom)
            if resource.is_stored_as_json:
                value = escape_like_go(value)
            sent = encode_object(resource.stored.schema_name, orjson.loads(value)) if is_compact else value
            if len(sent) > MAX_SENT_BYTES:
                raise RequestTooLargeError(
                    "rpc error: code = ResourceExhausted desc = "
                    f"trying to send message larger than max ({len(sent)} vs. {MAX_SENT_BYTES})"
                )
            if cache is not None:
                # Before the write, because the store watch may deliver the event before the response arrives.
                cache.expect(key, value, obj)
            if old is None:
                stored = await store.create(namespace, name, sent, lease=lease, related=related)
            else:
                stored = await store.replace(old, sent, lease=lease, related=related)
        except RequestTooLargeError as error:
            write_again = partial(
                self._write, resource, namespace, name, old, obj, related=related, raw_texts=raw_texts
            )
            # Our protobuf has the values of raw fields, but not their texts.
            if not is_compact and not resource.is_stored_as_json and not raw_texts:
                return await write_again(needs_owners=needs_owners, is_compact=True)
            # As upstream, an object is worth more than its managedFields, unless the write depends on them.
            if needs_owners or not obj["metadata"].pop("managedFields", None):
                # kube-apiserver has no reason for the store's error. Only a body that is too large gets 413.
                raise StatusError(500, "", str(error)) from None
            return await write_again(needs_owners=True)
        finally:
            if cache is not None:
                cache.cancel_expected(key)
        if stored is None:
            return None
        if is_compact:
            stored = Stored(key, value, stored.revision)
        if cache is not None:
            stored = cache.add(stored, obj)
        if old is not None and old.spec_message is not None:
            stored.share_spec_message_with(old)
        return stored


def _unstored(resource: Resource, key: bytes, obj: Object, sent_version: str) -> Stored:
    """Returns the result of a create in a dry run, which repeats the resourceVersion that was sent, even an invalid one."""
    revision = revision_or_zero(sent_version)
    if revision or not sent_version:
        return Stored(key, encode_value(obj, resource.is_custom), revision)
    obj = {**obj, "metadata": {**obj["metadata"], "resourceVersion": sent_version}}
    return Stored(key, encode_sorted(obj) if resource.is_custom else encode(obj), 0)
