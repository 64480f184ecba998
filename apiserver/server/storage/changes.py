"""A change of one object in the watch cache, and the event that it is for a watch.

The event that a watch with a selector gets depends on whether the object matched before the change and matches after it:

                            matches after    does not match after
    matched before          MODIFIED         DELETED (the old object, with the new revision)
    did not match before    ADDED            none

Upstream: watchCacheEvent in apiserver/pkg/storage/cacher.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.server.storage.stored import Stored

ADDED = "ADDED"
MODIFIED = "MODIFIED"
DELETED = "DELETED"
BOOKMARK = "BOOKMARK"

Accepts = Callable[[Stored], bool]
"""A predicate that selects objects."""


class CacheEvent:
    """A change of one object. `now` is None for a deletion, and `before` is None for a creation."""

    __slots__ = ("key", "revision", "now", "before", "size_bytes", "label_bytes", "field_bytes", "_deleted")

    def __init__(self, key: bytes, revision: int, now: Stored | None, before: Stored | None) -> None:
        self.key = key
        self.revision = revision
        self.now = now
        self.before = before
        self.size_bytes = 200 + (0 if before is None else before.size_bytes)  # `now` is in the cache anyway
        self.label_bytes = 0
        """The memory of the decoded labels of `before`, as far as the cache has counted it."""
        self.field_bytes = 0
        """The same for the field values that selectors have read from `before` after it was replaced."""
        self._deleted: Stored | None = None

    @property
    def read_bytes(self) -> int:
        """The size of both versions of the object, which a selector may have to decode."""
        return self.size_bytes + (0 if self.now is None else self.now.size_bytes)

    def filter(self, accepts: Accepts | None) -> tuple[str, Stored] | None:
        """Returns the event type and object for a watch with this predicate, or None if there is no event."""
        now, before = self.now, self.before
        if now is not None and (accepts is None or accepts(now)):
            return (MODIFIED if before is not None and (accepts is None or accepts(before)) else ADDED), now
        if before is not None and (accepts is None or accepts(before)):
            if self._deleted is None:  # shared by all groups, so that it is encoded once
                self._deleted = before.at(self.revision)
            return DELETED, self._deleted
        return None

    def drop_decoded(self) -> None:
        """Frees the decoded forms of a deleted object, which few watches replay. Called after publishing and on eviction."""
        if self._deleted is not None:
            self._deleted.drop_decoded()
