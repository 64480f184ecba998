"""A view of the watch caches that has stopped at an earlier revision, for the fault `lag`.

This is what kube-apiserver 1.34.3 does while a proxy holds back its watches of etcd:

    resourceVersion     get             list                        watch with initial events
    "0", or an old one  the old state   the old state               the old state
    a newer one         504 after 3 s   504 after 3 s               an ERROR event with 504 after 3 s
    none                the newest      the newest, after 3 s       an ERROR event with 504 after 3 s

A continue token counts as its resourceVersion. No watch gets a newer change until the cache catches up.

Upstream: waitUntilFreshAndBlock in apiserver/pkg/storage/cacher.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from apiserver.errors import too_large_resource_version
from apiserver.server.storage.object_store import ObjectStore
from apiserver.server.storage.watch_cache import WAIT_S, PageRequest


class CacheLag(NamedTuple):
    """The lag of the cache that serves a request.

    Attributes:
        revision: The revision at which the cache has stopped.
        caught_up: Is set when the lag ends.
        on_effect: Is called for a read that is stale or has to wait.
    """

    revision: int
    caught_up: asyncio.Event
    on_effect: Callable[[], None]

    async def resolve(self, request: PageRequest, store: ObjectStore, *, may_use_store: bool = False) -> PageRequest:
        """Returns the read that gives the result of `request` on the lagging cache.

        Raises 504 if the cache does not reach the required revision within WAIT_S of real time. With `may_use_store`, a
        read of the newest state succeeds after that time.
        """
        named = request.exact_revision or request.revision
        required = await store.revision() if named is None else named
        if self.caught_up.is_set():
            return request

        if required > self.revision:
            self.on_effect()
            with suppress(TimeoutError):
                await asyncio.wait_for(self.caught_up.wait(), WAIT_S)
            if self.caught_up.is_set() or (named is None and may_use_store):
                return request
            raise too_large_resource_version(required, self.revision)

        if named is None or request.exact_revision:
            return request
        self.on_effect()
        limit = request.limit if named else 0  # resourceVersion 0 ignores the limit
        return PageRequest(self.revision, is_exact=True, limit=limit)
