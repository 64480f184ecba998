"""The watch cache: the objects of one resource and their recent changes, in memory.

    unlisted ──start──▶ listing ──▶ listed: each change goes into the objects, into the ring of recent changes and to the watches
        ▲                                │
        └── the store watch was lost ◀───┘   every watch terminates with 410; the next read or `keep_listed` relists

The cache has exactly the objects that the store had at `revision`, because the store watch (store_watch.py) delivers every
change, in order. Each version of an object is decoded only once, whether it comes from the store watch, from a list (`known`) or
from a write of this server (`add`). Reads and watches with equality selectors use indexes (indexes.py).

The resourceVersion and resourceVersionMatch of a read determine which state it returns:

    ""              the newest: the cache, once it is as new as the store
    "0"             the cache as it is
    N               not older than N: the cache, once it has reached N; 504 after WAIT_S
    N, exact        the cache if nothing has changed since N, else the store's history (410 if it is compacted);
                    with an equality selector, the cache without its changes since N
    continue        exact, at the revision of the first page; -1 = the newest

"Exact" means resourceVersionMatch=Exact, or N with a limit and no match. If the store cannot confirm that the cache is
up to date, the objects are read from the store.

Upstream: apiserver/pkg/storage/cacher.
"""

from __future__ import annotations

import asyncio
import heapq
import logging
from collections import deque
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from itertools import filterfalse, islice
from operator import attrgetter
from typing import NamedTuple

from sortedcontainers import SortedList

from apiserver.errors import StatusError, expired, expired_watch, service_unavailable, too_large_resource_version
from apiserver.objects.meta import Object
from apiserver.server.storage import indexes
from apiserver.server.storage.changes import Accepts, CacheEvent
from apiserver.server.storage.indexes import BY_NAMESPACE, Indexes, Term
from apiserver.server.storage.long_work import LongWork
from apiserver.server.storage.object_store import ObjectStore
from apiserver.server.storage.pagination import ListPosition, Page, SharedChunks, encode_continue
from apiserver.server.storage.store_watch import RETRY_S, StoreWatch
from apiserver.server.storage.stored import Stored, decoding
from apiserver.server.storage.watches import (
    NullRenderer,
    Render,
    SharedRender,
    Subscriber,
    WatchCacheLimits,
    WatchGroups,
)
from kvcluster.client import Event, KeyValue, prefix_end
from kvcluster.errors import CompactedError
from kvcluster.support.concurrency.tasks import Tasks, cancel_tasks
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

WAIT_S = 3.0
"""The timeout of a read for a revision that the store has not reached.

It is upstream's blockTimeout; then the client gets 504.
"""
MAX_WRITTEN = 1000
"""Maximum number of decoded objects that wait for the store watch after a write; after that, all are dropped.

It is five times the default limit on writes in flight. A dropped object is only decoded again.
"""
MAX_PAGES = 8
"""Maximum number of complete lists that are kept; after that, all are dropped.

There is one for each namespace that was listed since the last change, and building it again only walks the keys.
"""
LIST_KEYS = 10_000
"""The batch size for listing.

One response with 100,000 objects would block the event loop. The value is upstream's storageWatchListPageSize.
"""

DECODING_WEIGHT = 64
"""A byte that a scan decodes counts this many times more toward its step, so a step decodes 64 KiB.

For pods, that takes about 2 ms on the host of the benchmarks, which is the length of a step in long_work.py.
"""


class PageRequest(NamedTuple):
    """The page of a list to read, and its revision.

    Attributes:
        revision: None for the newest, 0 for any, or the minimum revision.
        is_exact: Whether exactly `revision` is required.
        limit: The page size, or 0 for no limit.
        position: The start of the page.
    """

    revision: int | None = None
    is_exact: bool = False
    limit: int = 0
    position: ListPosition | None = None

    @property
    def exact_revision(self) -> int:
        """The only revision at which the page may be read; 0 if a newer one is accepted."""
        if self.position is not None:
            return max(self.position.revision, 0)
        if self.is_exact and self.revision:
            return self.revision
        return 0


NEWEST = PageRequest()
_key_of = attrgetter("key")


class WatchCache:
    """The objects of one resource, in memory.

    With `keeps_decoded`, objects stay decoded, at five times the memory. Use it for resources that are often read.
    `long_work` is that of the server, if the cache serves requests.
    """

    def __init__(
        self,
        store: ObjectStore,
        store_watch: StoreWatch,
        limits: WatchCacheLimits = WatchCacheLimits(),
        *,
        keeps_decoded: bool = True,
        long_work: LongWork | None = None,
    ) -> None:
        self.long_work = long_work or LongWork()
        self.store = store
        self.store_watch = store_watch
        self.changed_revision = 0
        """The revision of the newest change, or of the list if nothing has changed since."""
        self.listings = 0
        """The number of times that the objects were listed. `changes_after` only has changes since the last list."""
        self.is_listed = False
        """Whether the cache has the objects. `subscribe` fails between the loss of the store watch and the next list."""
        self.events_sent = 0
        self.watches = WatchGroups()
        self.limits = limits
        """The limits. Those of the ring may be changed at any time."""
        self._keeps_decoded = keeps_decoded
        self._prefix = store.prefix.encode()
        # A SortedDict would take five times as many objects, and most caches stay empty.
        self._objects: dict[bytes, Stored] = {}
        self.last_objects: Mapping[bytes, Stored] = self._objects
        """The objects by key. With `keep_listed`, they stay between the loss of the store watch and the next list."""
        self._relists: Tasks | None = None  # exists after `keep_listed`
        self._keys: SortedList[bytes] = SortedList()
        self._ring: deque[CacheEvent] = deque()
        self._ring_bytes = 0
        self.indexes = Indexes(self._objects, self._keys, self._ring, limits.indexes, self.long_work)
        self._oldest = 0  # the ring has all changes after this revision
        self._listed_revision = 0
        self._listing: asyncio.Task[None] | None = None
        self._flush_timer: asyncio.TimerHandle | None = None
        self._flush_due_s = 0.0
        self._held: list[Event] | None = None  # changes that arrive while the objects are listed
        self._written: dict[bytes, Stored] = {}
        self._expected: dict[bytes, tuple[bytes, Object]] = {}  # values that are being written, and their objects
        self._pages: dict[str, Page] = {}  # complete lists by namespace, until something changes

    # ---- lifecycle ----

    async def start(self) -> None:
        """Fills the cache if it is not filled yet. Raises store errors, and ServiceUnavailable after `stop`."""
        while not self.is_listed:
            if self._listing is None:
                owner = Tasks(on_failure=lambda _: None, expected=(StatusError, *STORE_ERRORS))  # raised below
                self._listing = owner.start(self._list(), f"listing {self.store.prefix}")
                self._listing.add_done_callback(self._on_listing_done)
            listing = self._listing
            # All readers share one listing. Unlike `await listing`, this does not cancel it if one of them is
            # cancelled.
            await asyncio.wait({listing})
            if listing.cancelled():
                raise service_unavailable("the resource is no longer served")
            listing.result()

    def _on_listing_done(self, task: asyncio.Task[None]) -> None:
        if self._listing is task:
            self._listing = None

    def keep_listed(self, on_failure: Callable[[Exception], None]) -> None:
        """Makes a listed cache relist as soon as a lost store watch reopens, and keep its `last_objects` until then.

        It is for readers that cannot wait for `start`, such as authorizers. `on_failure` is as in `Tasks`.
        """
        if self._relists is None:
            self._relists = Tasks(on_failure=on_failure)

    async def _relist(self) -> None:
        while not self.is_listed and not self.store_watch.has_failed:
            try:
                await self.start()
            except (StatusError, *STORE_ERRORS) as error:
                log.info("relisting %s: %s", self.store.prefix, error)
                await unpatched.sleep(RETRY_S)

    async def stop(self) -> None:
        """Closes every watch."""
        relists, self._relists = self._relists, None
        if relists is not None:
            await relists.stop()
        self.store_watch.remove(self._prefix, self)
        if self._listing is not None:
            await cancel_tasks([self._listing])
        self.is_listed = False
        self.watches.terminate_all()
        self._clear()

    async def _list(self) -> None:
        while True:
            await self.store_watch.start()
            generation = self.store_watch.generation
            # The cache subscribes before it lists, and holds the events back. A change during the list is then never
            # lost.
            self._held = []
            self.store_watch.add(self._prefix, self)
            try:
                items, revision = await self.store.list_all(LIST_KEYS)
            except CompactedError:
                continue
            except BaseException:
                self._held = None
                raise
            # If the watch was lost meanwhile, the held events have a gap.
            if generation == self.store_watch.generation and self.store_watch.is_open:
                break
        self.fill(items, revision)

    def fill(self, items: Sequence[Stored], revision: int) -> None:
        """Starts an unlisted cache from a list. The store watch must not have dropped a later change of its objects."""
        self.store_watch.add(self._prefix, self)
        self.indexes.clear()  # a read may have indexed the empty cache
        self.last_objects = self._objects
        if items:
            self._objects.update((stored.key, stored) for stored in items)  # an unlisted cache is empty
            self._keys.update(self._objects)
        self._listed_revision = self._oldest = self.changed_revision = revision
        self.listings += 1
        held, self._held = self._held, None
        self.is_listed = True
        for event in held or ():
            self.on_event(event)
        self.flush()

    def reset(self) -> None:
        """Discards the objects and terminates all watches, because changes were missed."""
        was_listed = self.is_listed
        self.expire()
        if was_listed and self._relists is not None:
            self._relists.keep_running(self._relist, f"relisting {self.store.prefix}")

    def expire(self) -> None:
        """Discards the objects, and terminates all watches with 410. Unlike `reset`, it starts no relist."""
        if self.is_listed:
            self.is_listed = False
            self.watches.terminate_all(expired_watch())
            if self._relists is not None:
                self.last_objects = self._objects.copy()
            self._clear()

    def restart(self) -> None:
        """Closes every watch and forgets the recent changes, after the resource's CRD has changed.

        A client that resumes its watch gets 410 and lists again. That is because kube-apiserver builds a new watch cache.
        """
        self.watches.terminate_all()
        self.indexes.clear()  # the selectable fields and their defaults may have changed
        self.evict_changes(self.revision)
        self._oldest = self.revision
        for stored in self._objects.values():
            stored.drop_views()

    def forget_history(self) -> None:
        """Lets no client resume a watch from before now, like a cache that has just listed. Open watches continue.

        The changes stay for the cluster's own clients: the dashboard still shows what led to an outage.
        """
        self._listed_revision = self.revision

    @property
    def oldest_for_clients(self) -> int:
        """The oldest revision from which a client can resume a watch."""
        return max(self._oldest, self._listed_revision)

    def _clear(self) -> None:
        for stored in self._objects.values():
            stored.drop_views()
        self.indexes.clear()
        self._objects.clear()
        self._keys.clear()
        while self._ring:
            self._evict_oldest()
        self._written.clear()
        self._invalidate_pages()

    def _invalidate_pages(self) -> None:
        for page in self._pages.values():
            if page.shared is not None:
                page.shared.invalidate()
        self._pages.clear()

    # ---- reading ----

    @property
    def revision(self) -> int:
        """The store revision that the cached objects reflect."""
        # A list can be newer than the last event that the store watch has delivered.
        return max(self.store_watch.revision, self._listed_revision)

    def __len__(self) -> int:
        return len(self._objects)

    async def read(self, namespace: str, name: str, revision: int | None = None) -> Stored | None:
        """Returns an object, or None.

        `revision` is as in PageRequest. Raises 504 if the store does not reach it in time.
        """
        stored = self.find_newest(namespace, name) if revision is None else None
        if stored is not None:
            return stored
        if await self._wait_until_fresh(revision):
            return self.find(namespace, name)
        return await self.store.find(namespace, name)

    def find_newest(self, namespace: str, name: str) -> Stored | None:
        """Returns an object that is known to be current despite concurrent writes, or None if `read` is needed."""
        stored = self.find(namespace, name) if self.is_listed else None
        return stored if stored is not None and self.store_watch.is_current(stored.key, stored.revision) else None

    def guess_newest(self, namespace: str, name: str) -> Stored | None:
        """Returns an object that is probably current, without asking the store; None if there is no good guess."""
        if not (self.is_listed and self.store_watch.is_open):
            return None
        stored = self.find(namespace, name)
        return None if stored is None else self._written.get(stored.key, stored)

    def as_uncached(self, request: PageRequest) -> PageRequest:
        """Returns the request that gets what a read of the store would. Kubernetes reads Events that way.

        The store serves "any" and "not older than" with its newest state, and keeps to the limit. The revision of an idle
        cache would not do: it may be compacted, so that no watch could start from it.
        """
        if request.revision is None or request.exact_revision or request.revision > self.revision:
            return request
        return request._replace(revision=None)

    async def read_page(
        self, namespace: str, accepts: Accepts | None, request: PageRequest = NEWEST, terms: Sequence[Term] = ()
    ) -> Page:
        """Returns a page of the objects that `accepts` selects. Each such object must satisfy all `terms`.

        Raises 410 for a compacted revision, or 504 like `read`.
        """
        revision = request.revision
        position = request.position
        limit = request.limit
        if position is not None:
            revision = None if position.revision < 0 else position.revision
        if revision == 0:
            limit = 0  # resourceVersion 0 ignores the limit, as in Kubernetes
        at = request.exact_revision
        if namespace:  # the keys of a namespace are adjacent, so they need no index
            terms = [term for term in terms if term.indexer is not BY_NAMESPACE]
        if terms:
            await self.build_indexes(terms)
        if await self._wait_until_fresh(revision):
            # The cache has only the newest state, which equals an older one if this resource has not changed since.
            if not at or self.changed_revision <= at:
                if accepts is None:
                    return self.page(namespace, revision=at, limit=limit, position=position)
                return await self._select(namespace, accepts, terms, at or self.revision, limit, position)
            # The store has no indexes, so undoing the changes in the ring costs less. But the store decides whether the
            # revision has expired, because any of its clients may have compacted it.
            if accepts is not None and terms:
                is_compacted = await self.store.is_compacted(at)
                if not is_compacted and self.has_history(at):
                    page = await self._select(namespace, accepts, terms, at, limit, position)
                    self._count_selected_values(*self.indexes.find_changes((), at))
                    return page
        return await self.store.list(
            namespace, revision=at, limit=limit, position=position, accepts=accepts, known=self.known
        )

    async def _wait_until_fresh(self, revision: int | None) -> bool:
        """Waits for a revision. Returns False if the store has reached it, but the cache may not have. Raises 504."""
        if revision is None:
            is_fresh = await self.store_watch.catch_up()
        elif revision <= self.revision:
            is_fresh = True
        else:
            is_fresh = await self.store_watch.wait_for_revision(revision, WAIT_S)
            if not is_fresh:
                # Only the store can tell whether the revision is in the future, or the watch is behind.
                newest = await self.store_watch.newest_revision()
                if newest < revision:
                    raise too_large_resource_version(revision, newest)
        if not self.is_listed:  # the store watch may have been lost during the wait
            await self.start()
        return is_fresh

    def find(self, namespace: str, name: str) -> Stored | None:
        """Returns an object in the cache, which may be slightly behind the store."""
        path = f"{namespace}/{name}" if namespace else name
        return self._objects.get(self._prefix + path.encode())

    def find_last(self, namespace: str, name: str) -> Stored | None:
        """Works like `find`, but on `last_objects`."""
        path = f"{namespace}/{name}" if namespace else name
        return self.last_objects.get(self._prefix + path.encode())

    async def build_indexes(self, terms: Sequence[Term]) -> None:
        """Builds the indexes of these terms in steps, as far as the limits allow."""
        await self.indexes.cover_objects(terms, self._keep_to_budget)

    def find_candidates(self, term: Term) -> list[Stored] | None:
        """Returns the objects that may satisfy a term; None if the cache is unlisted, or the index is not complete."""
        if not self.is_listed or not self.indexes.covers_objects(term.indexer):
            return None
        keys = self.indexes.find_keys([term], self._prefix, prefix_end(self._prefix))
        return [self._objects[key] for key in keys if key in self._objects]

    def known(self, kv: KeyValue) -> Stored | None:
        """Returns this version of the object if it is cached, and so may already be decoded."""
        stored = self._objects.get(kv.key)
        return stored if stored is not None and stored.revision == kv.mod_revision else None

    def objects(self, namespace: str = "") -> list[Object]:
        """Returns all objects in the cache, or those of a namespace. They are read-only."""
        return [stored.obj for stored in (self._pages.get(namespace) or self.page(namespace)).items]

    def page(
        self, namespace: str = "", *, revision: int = 0, limit: int = 0, position: ListPosition | None = None
    ) -> Page:
        """Returns a page of the cached objects. The arguments are as in `ObjectStore.list`; `revision` labels the page."""
        objects = self._objects
        revision = revision or self.revision
        is_unpaginated = not limit and position is None
        if is_unpaginated:
            cached = self._pages.get(namespace)
            if cached is not None:
                return cached._replace(revision=revision)
        prefix = self.store.key_prefix(namespace)
        range_start, end = prefix if position is None else prefix + position.start.encode(), prefix_end(prefix)
        keys = self._keys.irange(range_start, end, (True, False))
        if not limit:
            all_items = [objects[key] for key in keys]
            return (
                self._cache_page(namespace, Page(all_items, revision, shared=SharedChunks()))
                if is_unpaginated
                else Page(all_items, revision)
            )
        first = list(islice(keys, limit))
        items = [objects[key] for key in first]
        left = self._keys.bisect_left(end) - self._keys.bisect_right(first[-1]) if first else 0
        return (
            Page(items, revision, _continue_token(revision, prefix, first[-1]), left) if left else Page(items, revision)
        )

    async def _select(
        self,
        namespace: str,
        accepts: Accepts,
        terms: Sequence[Term],
        revision: int,
        limit: int,
        position: ListPosition | None,
    ) -> Page:
        """Returns a page of the objects that `accepts` selects, yielding to the event loop every STEP_BYTES.

        The ring must have all changes after `revision`.
        """
        prefix = self.store.key_prefix(namespace)
        range_start = prefix if position is None else prefix + position.start.encode()
        end = prefix_end(prefix)

        # An object that has changed since the revision is taken from its first change. None means that it did not exist.
        former: dict[bytes, Stored | None] = {}
        for change in self.indexes.find_changes((), revision):
            if range_start <= change.key < end:
                former.setdefault(change.key, change.before)
        restored = sorted(filter(None, former.values()), key=_key_of)
        keys = filterfalse(former.__contains__, self.indexes.find_keys(terms, range_start, end))
        candidates: Iterator[Stored] = filter(None, map(self._objects.get, keys))
        if restored:
            candidates = iter(heapq.merge(candidates, restored, key=_key_of))

        # As in the store, a full page has a continue token if any object follows, even one that is not selected.
        last_key = b""
        if limit:
            backwards = self._keys.irange(range_start, end, (True, False), reverse=True)
            last_key = next(filterfalse(former.__contains__, backwards), b"")
            if restored:
                last_key = max(last_key, restored[-1].key)

        is_snapshot = False
        items: list[Stored] = []
        left_bytes, decoded_before = indexes.STEP_BYTES, decoding.total_bytes
        while (stored := next(candidates, None)) is not None:
            if accepts(stored):
                items.append(stored)
                if len(items) == limit and stored.key != last_key:
                    return Page(items, revision, _continue_token(revision, prefix, stored.key))
            left_bytes -= stored.size_bytes
            if left_bytes <= DECODING_WEIGHT * (decoding.total_bytes - decoded_before):
                if not is_snapshot:  # the cache may change from now on
                    candidates = iter(list(candidates))
                    is_snapshot = True
                await self.long_work.finish_step()
                left_bytes, decoded_before = indexes.STEP_BYTES, decoding.total_bytes
        return Page(items, revision)

    def changes_after(self, revision: int) -> list[CacheEvent] | None:
        """Returns the changes after a revision, the oldest first; None if the ring no longer has all of them."""
        if not self.has_history(revision):
            return None
        return self.indexes.find_changes((), revision)

    def _cache_page(self, namespace: str, page: Page) -> Page:
        """Caches a complete list until something changes: after a restart, many clients request the same list."""
        if len(self._pages) >= MAX_PAGES:
            self._invalidate_pages()
        self._pages[namespace] = page
        return page

    def expect(self, key: bytes, value: bytes, obj: Object) -> None:
        """Registers `obj` as the decoded `value` of a pending write, whose event often arrives before the response.

        `add` or `cancel_expected` must follow. The object is read-only afterward.
        """
        if self._keeps_decoded:
            self._expected[key] = value, obj

    def cancel_expected(self, key: bytes) -> None:
        """Cancels `expect` for a key. It is idempotent."""
        self._expected.pop(key, None)

    def add(self, stored: Stored, obj: Object) -> Stored:
        """Caches the decoded object of a write, which saves decoding it. Returns `stored` or its cached equivalent."""
        known = self._objects.get(stored.key)
        if known is not None and known.revision == stored.revision:
            if not self._keeps_decoded:
                return stored
            known.set_decoded(obj)
            return known
        stored.set_decoded(obj)
        # Only the store watch changes `_objects`, so that they change in revision order. It takes the object from here.
        if self.is_listed and stored.revision > self.changed_revision:
            if len(self._written) >= MAX_WRITTEN:
                self._written.clear()
            self._written[stored.key] = stored
        return stored

    # ---- watches ----

    async def subscribe(
        self,
        after: int,
        key: Hashable,
        accepts: Accepts | None,
        render: Render | SharedRender,
        *,
        is_first: bool,
        terms: Sequence[Term] = (),
    ) -> Subscriber:
        """Starts a watch of the changes after a revision. Raises 410 if the ring no longer has all of them.

        Args:
            after: The revision after which the watch starts.
            key: The identity of `accepts`: equal keys mean equal selectors.
            accepts: The predicate that selects objects, or None for all.
            render: The encoder of events.
            is_first: Whether the client has received no lines yet.
            terms: Conditions that each selected object satisfies. If in doubt, the first one is used to dispatch events.
        """
        self._check_history(after)
        if after < self.changed_revision:
            await self.indexes.cover_changes(terms, after, self._count_selected_values)

        # Select the changes that the watch has missed. More may arrive while that yields to the event loop, so it is
        # repeated until there are none.
        missed: list[tuple[str, Stored]] = []
        position = after
        self._check_history(position)
        while position < self.changed_revision:
            changes = self.indexes.find_changes(terms, position)
            position = self.changed_revision
            left_bytes = indexes.STEP_BYTES
            for change in changes:
                selected = change.filter(accepts)
                if selected is not None:
                    missed.append(selected)
                left_bytes -= change.read_bytes
                if left_bytes <= 0:
                    left_bytes = indexes.STEP_BYTES
                    await unpatched.sleep(0)
            if accepts is not None:
                self._count_selected_values(*changes)
            self._check_history(position)

        group = self.watches.join(key, accepts, render, terms)
        subscriber = Subscriber(self.limits, group, after, is_first, missed)
        # Members all get the same bytes. This watch cannot yet: its first event is encoded differently, or it must skip
        # the events up to `after`.
        if subscriber.is_first or after > self.revision:
            group.newcomers[subscriber] = None
        else:
            group.members[subscriber] = None
        return subscriber

    def subscribe_to_changes(self) -> Subscriber:
        """Returns a subscriber that is notified of future changes, without their content. Raises 410 if not `is_listed`."""
        self._check_history(self.revision)
        group = self.watches.join(NullRenderer.key, None, NullRenderer())
        subscriber = Subscriber(self.limits, group, self.revision, is_first=False)
        group.members[subscriber] = None
        return subscriber

    def has_history(self, after: int) -> bool:
        """Returns whether a watch can start after a revision."""
        return self.is_listed and after >= self._oldest

    def _check_history(self, after: int) -> None:
        """Raises 410 unless the ring has all changes after a revision."""
        if not self.is_listed:
            raise expired("the watch cache is relisting")
        if after < self._oldest:
            raise expired(f"too old resource version: {after} ({self._oldest})")

    def unsubscribe(self, subscriber: Subscriber) -> None:
        """Removes a watch. It is idempotent, and safe for a terminated watch."""
        group = subscriber.group
        group.remove(subscriber)
        # The client has left. A delivery of its waiting lines would fail, and would count the client as too slow.
        subscriber.waiting = None
        subscriber.terminate()
        self.watches.remove_if_empty(group)

    # ---- changes from the store watch (store_watch.Receiver) ----

    def on_event(self, event: Event) -> None:
        if not self.is_listed:
            if self._held is not None:
                self._held.append(event)
            return
        key, revision = event.kv.key, event.kv.mod_revision
        if revision <= self._listed_revision:
            return  # the list already includes this change
        before = self._objects.get(key)
        written = self._written.pop(key, None) if self._written else None
        now = None
        if not event.is_delete:
            expected = self._expected.get(key)
            if written is not None and written.revision == revision:
                now = written
            elif expected is not None and expected[0] == event.kv.value:
                now = Stored(key, expected[0], revision)
                now.set_decoded(expected[1])
            else:
                now = self.store.read(event.kv)
        if now is not None:
            if before is None:
                self._keys.add(key)
            else:
                now.share_subtrees_with(before)
            self._objects[key] = now
            self.store_watch.current.add(now)
        elif before is None:
            return  # the key had no readable object before either
        else:
            del self._objects[key]
            self._keys.remove(key)
        self.changed_revision = revision
        if self._pages:
            self._invalidate_pages()
        change = CacheEvent(key, revision, now, before)
        self.indexes.add_change(change)
        self.watches.publish(change)
        if now is None:
            # After `publish`, whose selectors and encoders need the decoded object. The ring keeps only bytes.
            change.drop_decoded()
        elif not self._keeps_decoded:
            now.drop_decoded()
        self._append_to_ring(change)

    def _append_to_ring(self, change: CacheEvent) -> None:
        self._ring.append(change)
        if change.before is not None:
            change.label_bytes = change.before.label_bytes
            change.before.drop_decoded()
            self.store_watch.replaced.add(change.before)
        self._ring_bytes += change.size_bytes + change.label_bytes
        self._keep_to_budget()

    def _count_selected_values(self, *changes: CacheEvent) -> None:
        """Counts the labels and field values that a read has decoded for earlier changes, unless they were evicted meanwhile."""
        for change in changes:
            if change.before is None or change.revision <= self._oldest:
                continue
            if not change.label_bytes:
                change.label_bytes = change.before.label_bytes
                self._ring_bytes += change.label_bytes
            field_bytes = change.before.field_bytes
            self._ring_bytes += field_bytes - change.field_bytes
            change.field_bytes = field_bytes
        self._keep_to_budget()

    def _keep_to_budget(self) -> None:
        """Evicts the oldest changes until the ring and the indexes are within their limits."""
        ring, limits = self._ring, self.limits
        while len(ring) > limits.ring:
            self._evict_oldest()
        index_bytes = self.indexes.count_bytes() if self.indexes.by_name else 0  # most caches have no index
        if self._ring_bytes + index_bytes <= limits.ring_bytes:
            return
        # Evictions do not free the entries of the current objects. These must leave room for watches to resume.
        self.indexes.drop_oversized(limits.ring_bytes // 2)
        while ring and self._ring_bytes + self.indexes.count_bytes() > limits.ring_bytes:
            self._evict_oldest()

    def _evict_oldest(self) -> None:
        oldest = self._ring.popleft()
        self.indexes.evict_oldest()
        oldest.drop_decoded()
        self._ring_bytes -= oldest.size_bytes + oldest.label_bytes + oldest.field_bytes
        self._oldest = oldest.revision

    def evict_changes(self, revision: int) -> None:
        """Drops the cached lists, and the changes up to this revision. Afterward no watch can start before it."""
        self._invalidate_pages()
        while self._ring and self._ring[0].revision <= revision:
            self._evict_oldest()

    def flush(self) -> None:
        """Delivers the published events. It runs after each batch of changes, and after a group's batching delay."""
        if not self.watches.published and not self.watches.waiting:
            return
        loop = asyncio.get_running_loop()
        self.events_sent += self.watches.flush(loop.time())
        next_s = self.watches.next_flush_s()
        if next_s is None:
            return
        due_s = max(next_s, loop.time())
        if self._flush_timer is not None:
            if self._flush_due_s <= due_s:
                return
            self._flush_timer.cancel()  # it belongs to a group with a longer delay
        self._flush_timer, self._flush_due_s = loop.call_at(due_s, self._run_scheduled_flush), due_s

    def _run_scheduled_flush(self) -> None:
        self._flush_timer = None
        self.flush()


def _continue_token(revision: int, prefix: bytes, last: bytes) -> str:
    """Returns the continue token for the page whose last key is `last`."""
    return encode_continue(ListPosition(revision, f"{last[len(prefix) :].decode()}\0"))
