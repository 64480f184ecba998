"""Limits the number of stored events: they are kept for an hour, and a busy cluster creates thousands per minute.

This applies to every resource whose objects have a TTL: the oldest objects above the limit are deleted.
"""

from __future__ import annotations

import logging
from operator import attrgetter

from apiserver.errors import StatusError
from apiserver.server.registry.registry import Registry
from kvcluster.client import Client
from kvcluster.support.concurrency.tasks import run_all
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

CHECK_S = 30.0
"""The interval between checks.

The limit can be exceeded by the Events of this long; a check of an idle cluster is wasted work.
"""
CONCURRENT_DELETIONS = 400
"""The deletions that are in flight together. They cannot share a transaction, because each needs its own revision.

It is twice the default of --max-mutating-requests-inflight, so the deletions outpace all clients together.
"""


async def delete_oldest(registry: Registry, kv: Client, limit: int) -> None:
    """Deletes the oldest objects of each resource that exceeds the limit.

    It deletes down to 90% of the limit, so that most checks have nothing to delete.
    """
    for resource, cache in registry.caches():
        if resource.lifetime_s and len(cache) > limit:
            items = sorted(cache.page().items, key=attrgetter("revision"))
            surplus = items[: len(items) - limit * 9 // 10]
            for start in range(0, len(surplus), CONCURRENT_DELETIONS):
                batch = surplus[start : start + CONCURRENT_DELETIONS]
                # The condition spares a newer version of the object, even if the store applies the deletion late.
                await run_all(*(kv.delete_if(stored.key, mod_revision=stored.revision) for stored in batch))


async def enforce_limit_periodically(registry: Registry, kv: Client, limit: int) -> None:
    """Enforces the limit periodically until cancelled. Retries if the store is unreachable."""
    while True:
        await unpatched.sleep(CHECK_S)
        try:
            await delete_oldest(registry, kv, limit)
        except (StatusError, *STORE_ERRORS) as error:
            log.warning("deleting old events: %s", error)
