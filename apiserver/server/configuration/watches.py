"""Watches the stored objects that configure this server, such as webhook configurations.

An object written through this server takes effect before the client gets the response. An object written by another
server on the same store takes effect when the watch cache receives it.

Upstream: apiserver/pkg/admission/configuration.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager

from apiserver.errors import StatusError
from apiserver.features import using_features
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object
from apiserver.server.registry import Allocator, Registry, Reservation
from apiserver.server.storage import EncodedLines, Replacement, Stored, WatchCache
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import BACKOFF_RESET_S, Tasks
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import backoff_s
from kvcluster.support.timing.timers import TimerClock, for_step

log = logging.getLogger(__name__)

RETRY_S = 0.5
"""The backoff between attempts to reach the store.

It is half of etcd's default election timeout, so little time is lost after a failover.
"""
PROPAGATION_TIMEOUT_S = 1.0
"""The maximum time to wait for a write to take effect.

It is only reached if the store watch lags. Then the client gets its response before the change applies, as in
Kubernetes.
"""

OnChange = Callable[[list[Object]], object]


class ConfigurationWatch:
    """Calls `on_change` with all objects of a resource, at the start and after each change.

    With `needed`, the calls begin only when the JSON of an object contains these bytes. Until then nothing is decoded.
    """

    def __init__(self, registry: Registry, resource: Resource, on_change: OnChange, needed: bytes = b"") -> None:
        self._needed = needed
        self.resource = resource
        self._registry = registry
        self._on_change = on_change
        self._seen: tuple[int, int] | None = None
        self._items: dict[bytes, Stored] = {}  # by key, as last passed to `on_change`
        self._is_changed = False
        self._is_closed = False
        self._is_stopped = False
        self._tasks = Tasks(on_failure=registry.mark_failed)
        self._task: asyncio.Task[None] | None = None
        self._retry_task: asyncio.Task[None] | None = None
        self._failures = 0

    async def start(self, on_start: Callable[[Sequence[Stored]], object] | None = None) -> None:
        """Subscribes to the watch cache. Propagates store errors.

        `on_start` replaces the first call of `on_change`, and receives the objects without decoding them.
        """
        if on_start is not None:
            cache = await self._registry.cache(self.resource)
            self._seen = (cache.listings, cache.changed_revision)
            items = cache.page().items
            with self._retrying_after_bugs(items):
                on_start(items)
        await self._subscribe()

    async def stop(self) -> None:
        self._is_stopped = True
        await self._tasks.stop()

    async def wait_for_revision(self, revision: int) -> None:
        """Waits until `on_change` was called with the state at this revision, or PROPAGATION_TIMEOUT_S has passed."""
        cache = await self._registry.cache(self.resource)
        if await cache.store_watch.wait_for_revision(revision, PROPAGATION_TIMEOUT_S):
            self._call_if_changed(cache)

    async def refresh(self) -> None:
        """Calls `on_change` now if the watch cache has a newer state. Propagates store errors."""
        self._call_if_changed(await self._registry.cache(self.resource))

    async def _subscribe(self) -> None:
        cache = await self._registry.cache(self.resource)
        subscriber = cache.subscribe_to_changes()
        self._is_closed = False
        subscriber.attach(self._on_event, self._on_close)
        self._call_if_changed(cache)

    def _call_if_changed(self, cache: WatchCache) -> None:
        state = (cache.listings, cache.changed_revision)
        if state == self._seen or not cache.is_listed:
            return
        self._seen = state
        items = cache.page().items if len(cache) else []
        if self._needed and not any(self._needed in stored.value for stored in items):
            return
        self._needed = b""
        with self._retrying_after_bugs(items):
            self._reuse_decoded(items)
            self._on_change([stored.obj for stored in items])

    @contextmanager
    def _retrying_after_bugs(self, items: Sequence[Stored]) -> Iterator[None]:
        """It never gives up or fails the server, which the user needs to delete the object that causes the error."""
        try:
            yield
        except Exception as error:
            if any(stored.is_malformed() for stored in items):
                log.error("one of the stored %s is unreadable: %r", self.resource.plural, error)
                return
            report_bug(f"watching {self.resource.plural}", error)
            if not self._is_stopped and (self._retry_task is None or self._retry_task.done()):
                self._retry_task = self._tasks.start(self._retry(), f"retrying {self.resource.plural}")
        else:
            self._failures = 0

    async def _retry(self) -> None:
        self._failures += 1
        await unpatched.sleep(backoff_s(self._failures, RETRY_S, BACKOFF_RESET_S))
        self._seen = None
        self._schedule()

    def _reuse_decoded(self, items: Sequence[Stored]) -> None:
        """Reuses the decoded form of objects that are unchanged after a relist. Decoding a large CRD is slow."""
        for stored in items:
            old = self._items.get(stored.key, stored)
            if old is not stored and old.revision == stored.revision and old.value == stored.value:
                stored.set_decoded(old.obj)
        self._items = {stored.key: stored for stored in items}

    def _on_event(self, lines: EncodedLines) -> bool:
        self._schedule()
        return True

    def _on_close(self, error: StatusError | None) -> None:
        self._is_closed = True
        self._schedule()

    def _schedule(self) -> None:
        """Handles a change in a task. Most watches never get one, so the task exists only while it has work."""
        self._is_changed = True
        if not self._is_stopped and (self._task is None or self._task.done()):
            with using_features(self._registry.features):
                self._task = self._tasks.keep_trying(self._run, f"watching {self.resource.plural}")

    async def _run(self) -> None:
        self._is_changed = True  # a restart handles the change again
        while self._is_changed:
            self._is_changed = False
            try:
                if self._is_closed:
                    await self._subscribe()
                await self.refresh()
            except (StatusError, *STORE_ERRORS):
                await unpatched.sleep(RETRY_S)
                self._is_changed = True


class _PropagationHook:
    """Makes the registry wait, at the end of each write of a resource, until the write has taken effect.

    It implements Allocator, because that is the registry's only hook around writes. It allocates nothing.
    """

    def __init__(self, watch: ConfigurationWatch) -> None:
        self._watch = watch

    @asynccontextmanager
    async def reserve(self, obj: Object, old: Object | None, dry_run: bool) -> AsyncIterator[Reservation]:
        write = Reservation()
        yield write
        if write.stored_at:
            await self._watch.wait_for_revision(write.stored_at)

    async def plan_release(self, obj: Object) -> list[Replacement]:
        return []

    async def on_removed(self, obj: Object, revision: int) -> None:
        await self._watch.wait_for_revision(revision)


class ConfigurationWatches:
    """The watches of a server, which start and stop together."""

    def __init__(self, registry: Registry, clock: TimerClock) -> None:
        self._registry = registry
        self._clock = clock
        self._is_started = False
        self._watches: list[ConfigurationWatch] = []

    def add(self, group: str, plural: str, on_change: OnChange, needed: bytes = b"") -> None:
        """Adds a ConfigurationWatch, unless the resource is not served. Call it before `start`."""
        catalog = self._registry.catalog
        resource = catalog.find(group, "v1", plural) or catalog.find(group, "v1beta1", plural)
        if resource is not None:
            self._watches.append(ConfigurationWatch(self._registry, resource.stored, on_change, needed))

    def add_admission(self, plural: str, configure: OnChange, delay_s: float = 0.0) -> None:
        """Adds a watch of objects that determine which writes admission plugins apply to.

        A change takes effect after `delay_s`. The objects that exist at the start take effect at once.
        """
        was_empty = False

        def take_effect(objects: list[Object]) -> None:
            with using_features(self._registry.features):
                configure(objects)
            self._registry.invalidate_admission_chain()

        def on_change(objects: list[Object]) -> None:
            nonlocal was_empty
            if was_empty and not objects:  # most relists find no objects again
                return
            was_empty = False
            if delay_s and self._is_started:
                for_step(self._clock, delay_s).call_later(delay_s, take_effect, objects)
            else:
                take_effect(objects)
            was_empty = not objects  # not earlier, so that a retry after an error is not skipped

        self.add("admissionregistration.k8s.io", plural, on_change)

    def write_hooks(self) -> Mapping[str, Allocator]:
        """Returns the hooks that make writes wait until they take effect, by storage prefix, for `Registry.extend`."""
        return {watch.resource.storage_prefix: _PropagationHook(watch) for watch in self._watches}

    async def start(self) -> None:
        """Starts all watches. Propagates store errors."""
        for watch in self._watches:
            await watch.start()
        self._is_started = True

    async def stop(self) -> None:
        for watch in self._watches:
            await watch.stop()
