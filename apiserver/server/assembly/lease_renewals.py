"""Batched renewal of node Leases: equivalent to one PUT per node, but without decoding, admission or a task for each.

Without batching, 5,000 nodes that renew their Leases every ten seconds would keep half a core busy. A Lease is skipped
if it does not exist, has just changed or has other field managers. All Leases are skipped while webhooks or policies
match them. The holder of a skipped Lease must renew it with an ordinary request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from apiserver.objects.meta import format_micro_time, format_time
from apiserver.server.admission import UPDATE
from apiserver.server.registry import Registry, set_write_author

LEASES = "coordination.k8s.io", "v1", "leases"
MAX_BATCH_SIZE = 128
"""The writes in flight. It is below the API server's own default limit of 200, so other writes do not wait for long."""


async def renew_leases(
    registry: Registry, namespace: str, names: Iterable[str], user: str, user_agent: str
) -> set[str]:
    """Sets `renewTime` of these Leases to the current time. Returns the names of those that were renewed.

    The writes of this task are attributed to `user` and `user_agent`. Propagates store errors.
    """
    resource = registry.catalog.builtin(*LEASES)
    if registry.has_admission_steps(UPDATE, resource):
        return set()
    renew = _renewal(user_agent.partition("/")[0], registry.clock.now_s())
    cache, store = await registry.cache(resource), registry.store(resource)
    changes = {}
    for name in names:
        stored = cache.find(namespace, name)
        renewed = b"" if stored is None else renew(stored.value)
        if stored is not None and renewed:
            changes[name] = stored.key, renewed, stored.revision
    set_write_author(user, user_agent)
    done: set[str] = set()
    for offset in range(0, len(changes), MAX_BATCH_SIZE):
        batch = list(changes)[offset : offset + MAX_BATCH_SIZE]
        revisions = await store.replace_each([changes[name] for name in batch])
        done.update(name for name, revision in zip(batch, revisions, strict=True) if revision)
    return done


def _renewal(manager: str, now_s: float) -> Callable[[bytes], bytes]:
    """Returns a function that renews an encoded Lease without the cost of decoding it.

    That function returns b"" if another field manager owns fields of the Lease.
    """
    owner = (
        f'"managedFields":[{{"manager":"{manager}","operation":"Update","apiVersion":"{LEASES[0]}/{LEASES[1]}","time":'
    )
    fields = (
        (owner.encode(), f'"{format_time(now_s)}"'.encode()),
        (b'"renewTime":', f'"{format_micro_time(now_s)}"'.encode()),
    )

    def renew(value: bytes) -> bytes:
        if value.count(b'"manager":') != 1:
            return b""
        for name, time in fields:
            head, separator, tail = value.partition(name)
            old = tail[: len(time)]
            if not separator or name in tail or old.count(b'"') != 2 or not old.endswith(b'"'):
                return b""
            value = b"".join((head, name, time, tail[len(time) :]))
        return value

    return renew
